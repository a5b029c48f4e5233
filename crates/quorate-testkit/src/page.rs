//! Writes a run as a page of the simulation viewer, whose record `ui/src/viewer/record.ts` gives.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, Write as _},
    path::PathBuf,
    time::Duration,
};

use serde_json::{Value, json};

use crate::{
    FaultKind,
    fault::Planned,
    limits::PAGE_MESSAGES,
    run::Outcome,
    trace::{Event, Kind},
};

/// Writes the page to a new temporary file, and returns its path.
pub(crate) fn write(outcome: &Outcome, replay: &str) -> io::Result<PathBuf> {
    let (world, failure) = (&outcome.world, outcome.failure.as_ref());
    let violation = failure.map(|failure| {
        // The page shows the detail on one line, and `assert_eq!` writes three.
        let detail = Vec::from_iter(failure.message.lines().map(str::trim)).join("; ");
        let at = micros(failure.at);
        json!({"invariant": failure.kind, "detail": detail, "peer": failure.host, "at": at})
    });
    let record = json!({
        "seed": world.seed.to_string(),
        "subject": null,
        "replay": replay,
        "peers": world.names.len(),
        "names": world.names,
        "groups": 1,
        "events": outcome.trace.count,
        "duration": micros(outcome.end),
        "violation": violation,
        "timeline": timeline(outcome),
    });
    let prefix = format!("quorate-seed-{}-", world.seed);
    let mut builder = tempfile::Builder::new();
    let mut file = builder.prefix(&prefix).suffix(".html").tempfile()?;
    file.write_all(quorate_sim::unstable::page_of(&record).as_bytes())?;
    Ok(file.keep()?.1)
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

fn timeline(outcome: &Outcome) -> Value {
    let names = &outcome.world.names;
    let [mut states, mut links, mut faults, mut messages] = [const { Vec::new() }; 4];
    let (mut hosts, mut linked, mut texts) = (BTreeMap::new(), BTreeSet::new(), BTreeMap::new());
    let mut text = |text: String| {
        let next = texts.len();
        *texts.entry(text).or_insert(next)
    };
    for Event { at, host, kind } in &outcome.trace.events {
        let (at, host) = (micros(*at), *host);
        let state = |role: &str, leader: Option<&usize>, [term, last, commit]: [u64; 3]| {
            json!({"at": at, "peer": host, "role": role, "term": term, "leader": leader,
                "last": last, "commit": commit})
        };
        match kind {
            Kind::Started => states.push(state("running", None, [0; 3])),
            Kind::Stopped => states.push(state("down", None, [0; 3])),
            Kind::Status(it) => {
                hosts.insert(it.peer, host);
                let leader = it.leader.and_then(|leader| hosts.get(&leader));
                states.push(state(it.role, leader, [it.term, it.last, it.commit]));
            }
            Kind::Message(it) => {
                if linked.insert((it.from, host)) {
                    links.push(json!([at, it.from, host, true]));
                }
                let what = text(format!("{:?}, {} bytes", it.priority, it.bytes));
                messages.push(json!([micros(it.sent), at, it.from, host, what]));
            }
            Kind::Fault(planned) => faults.push(fault(outcome, planned)),
            Kind::Log(_) | Kind::LibraryLog(_) => {}
        }
    }
    let log = outcome.trace.log(names.len()).into_iter();
    let log = log.filter(|event| !matches!(event.kind, Kind::Fault(_)));
    let named = outcome.world.namer();
    let mut step =
        |event: &Event| json!([micros(event.at), event.host, text(named(event.text(names)))]);
    let steps = Vec::from_iter(log.clone().map(&mut step));
    let application = Vec::from_iter(log.filter(|event| event.concerns_application()).map(step));
    messages.sort_by_key(|it| it[0].as_u64());
    let dropped = messages.len().saturating_sub(PAGE_MESSAGES);
    let mut texts = Vec::from_iter(texts);
    texts.sort_by_key(|it| it.1);
    let rows = |rows: &[Value]| json!({"dropped": 0, "rows": rows});
    json!({
        "states": rows(&states),
        "links": rows(&links),
        "faults": rows(&faults),
        "messages": {"dropped": dropped, "rows": messages[dropped..]},
        "operations": rows(&[]),
        "steps": steps,
        "application": application,
        "texts": Vec::from_iter(texts.into_iter().map(|it| it.0)),
    })
}

fn fault(outcome: &Outcome, Planned { time, fault }: &Planned) -> Value {
    // The viewer knows these kinds from the simulator of the protocol.
    let kind = match fault.kind {
        FaultKind::Pause | FaultKind::Suspend => "pause".to_owned(),
        FaultKind::Stop => "crash".to_owned(),
        FaultKind::Cut => "link-partition".to_owned(),
        other => format!("{other:?}").to_lowercase(),
    };
    let (at, end, peers) = (
        micros(time.start),
        micros(time.end),
        outcome.world.numbers(fault),
    );
    json!({"at": at, "end": end, "kind": kind, "text": fault.to_string(), "peers": peers})
}
