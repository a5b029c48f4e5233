//! Renders a run as one self-contained HTML page.
//!
//! The page is the viewer that `ui/` builds, with the run's record as JSON inside.

use serde_json::json;

use super::run::{Report, run_world};
use crate::{
    scenario::Scenario,
    trace::{Keep, timeline::Timeline},
    util::{clock::nanos, panics},
    world::World,
};

const TEMPLATE: &str = include_str!("../../assets/viewer.html");

/// The text in the template that the record replaces.
const PLACEHOLDER: &str = "\"RECORD\"";

/// Runs a scenario, and returns an HTML page that shows the run and any violation. The page needs
/// no other file and no network. It shows `replay` as the way to repeat the run.
///
/// The scenario runs twice. A long run shows messages and operations only for its last
/// [`limits::PAGE_EVENTS`](crate::limits::PAGE_EVENTS) events. For your own state machine, use
/// [`Simulation::html`](crate::Simulation::html).
pub fn html(scenario: &Scenario, replay: &str) -> String {
    render(|| World::new(scenario.clone(), Keep::Nothing), replay)
}

/// Renders the run of the world that `build` returns, which must be the same each time.
pub(super) fn render(build: impl Fn() -> World, replay: &str) -> String {
    let mut world = build();
    panics::silently(|| run_world(&mut world));
    let length = (world.events(), nanos(world.now()));
    // The peers may run several groups. The page shows the one that failed, or else the main one.
    let mut extra = world
        .beside
        .iter()
        .filter(|_| world.checkers.violation.is_none());
    let failed = extra.find(|it| it.violation().is_some());
    let group = failed.map_or(world.group, |it| it.group);
    world = build();
    let timeline = Timeline::new(group, world.numbers.clone(), world.tested.clone(), length);
    world.trace.timeline = Some(Box::new(timeline));
    panics::silently(|| run_world(&mut world));

    let report = world.report(world.scenario.safety.as_secs());
    let record = json!({
        "seed": report.seed.to_string(),
        "subject": world.scenario.subject,
        "replay": replay,
        "peers": report.nodes,
        "groups": world.beside.len() + 1,
        "events": report.events,
        "duration": report.simulated.as_micros() as u64,
        "violation": violation(&report),
        "timeline": world.trace.timeline.take().map(|timeline| timeline.finish()),
    });
    page_of(&record)
}

/// Returns the viewer with a record inside, whose form `ui/src/viewer/record.ts` gives.
pub fn page_of(record: &serde_json::Value) -> String {
    // Without `<`, no text can close the script element or open a comment in it.
    let record = record.to_string().replace('<', "\\u003c");
    TEMPLATE.replacen(PLACEHOLDER, &record, 1)
}

fn violation(report: &Report) -> Option<serde_json::Value> {
    let violation = report.violations.first()?;
    Some(json!({
        "invariant": violation.invariant,
        "detail": violation.detail,
        "peer": violation.peer,
        "at": violation.at.as_micros() as u64,
    }))
}
