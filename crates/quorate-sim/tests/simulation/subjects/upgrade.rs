//! A machine whose new version must cope with the rows of the old one.

use std::ops::RangeInclusive;

use quorate_core::Versions;
use quorate_sim::{Kinds, ScenarioFile, Simulation, Subject};
use quorate_state::{ApplyContext, StateMachine, Table, View};

/// The version that has written each row last.
const ROWS: Table<u8, u32> = Table::new(1);

struct Rewriting;

impl StateMachine for Rewriting {
    type Command = u8;
    type Outcome = ();
    type Query = ();
    type Answer = ();

    fn name(&self) -> &str {
        "test.rewriting"
    }

    fn versions(&self) -> RangeInclusive<u32> {
        1..=2
    }

    fn apply(&self, cx: &mut ApplyContext<'_>, key: u8) {
        ROWS.try_insert(cx, &key, &cx.version()).unwrap();
    }

    fn query(&self, _: View<'_>, (): ()) {}
}

fn subject() -> Subject<Rewriting> {
    Subject::new(|| Rewriting).commands(|rng| rng.below(200) as u8)
}

#[test]
fn new_code_meets_old_rows_and_a_stored_scenario_of_an_earlier_release_runs_as_it_did() {
    let subject = subject().invariant("one-format", |state| {
        let versions = Vec::from_iter(ROWS.try_iter(state).map(|row| row.unwrap().1));
        let is_mixed = versions.contains(&1) && versions.contains(&2);
        if is_mixed {
            Err("mixed".into())
        } else {
            Ok(())
        }
    });
    let simulation = Simulation::of(&subject).peers(3).seconds(10).trials(0);
    let simulation = simulation.faults(Kinds::only(["crash"]));
    let finding = simulation.run(0..10).unwrap().found.remove(0);
    assert_eq!(finding.violation.invariant, "one-format");

    let violations = |file: &ScenarioFile| {
        let report = simulation.replay(&file.to_json());
        report.unwrap().violations.len()
    };
    let mut file = finding.file;
    assert_eq!(violations(&file), 1);
    for plan in &mut file.scenario.peers {
        plan.reads.resize(6, Versions::new(1..=2).unwrap());
    }
    assert_eq!(violations(&file), 0);
}

#[test]
fn an_upgrade_of_a_correct_machine_violates_nothing() {
    let simulation = Simulation::of(&subject()).peers(3).seconds(8);
    let findings = simulation.run(0..16).unwrap();
    assert!(findings.found.is_empty(), "{findings}");
}
