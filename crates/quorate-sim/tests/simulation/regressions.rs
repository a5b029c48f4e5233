//! Replays the stored scenarios, each of which has failed before.
//!
//! Every seed that fails is stored as a scenario, because a seed means another scenario once the
//! generator changes. `quorate simulate --seed N --shrink` writes the file. Move it to
//! `regressions/`, say in its `story` what went wrong, and add it to [`MARKS`].
//!
//! A scenario is a list of timed faults, so a change of the protocol can move it off its situation.
//! Replace such a scenario with a script in `scenarios/`, which waits for each step.

use std::{fs, path::PathBuf};

use quorate_sim::{Canary, Scenario, ScenarioFile, run_told};

/// Each stored scenario, with the coverage mark of its situation.
const MARKS: &[(&str, &str)] = &[
    (
        "deposed-leader-keeps-what-others-passed-on",
        "proposal.superseded_beyond_the_log",
    ),
    ("disk-fails-unnoticed", "disk: failed under a peer"),
    (
        "dissolved-while-down",
        "liveness: a member of a dissolved history reports it",
    ),
    (
        "equal-revisions-in-two-histories",
        "transactions: equal revision in another history",
    ),
    (
        "large-entries-on-a-thin-link",
        "liveness: a join under load",
    ),
    (
        "left-after-everything-was-mended",
        "operator: left after the faults ended",
    ),
    (
        "misplaced-write-hides-what-is-behind-it",
        "disk.damage_refilled",
    ),
    (
        "no-voter-is-left-to-tell-of-a-dissolve",
        "liveness: a member of a dissolved history reports it",
    ),
    (
        "only-voter-is-too-old",
        "liveness: no peer of a history runs its version",
    ),
    // No mark is specific to this one. The last test shows that it still meets its bug.
    ("quorum-of-two", "event: leader changed"),
    (
        "stuck-voter-replaced-at-the-heal",
        "liveness: too many to stay broken",
    ),
];

#[test]
fn every_stored_scenario_reaches_its_situation_without_a_violation() {
    let directory = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("regressions");
    let files = fs::read_dir(&directory).unwrap().count();
    assert_eq!(files, MARKS.len(), "each file needs one row in MARKS");
    let mut missed = Vec::new();
    for (name, mark) in MARKS {
        let text = fs::read_to_string(directory.join(format!("{name}.json"))).unwrap();
        let file = ScenarioFile::parse(&text).unwrap_or_else(|error| panic!("{name}: {error}"));
        let report = run_told(&file.scenario);
        assert!(
            report.violations.is_empty(),
            "{name}: {}\n{report}",
            file.story
        );
        if !report.marks.contains_key(*mark) {
            missed.push(format!("{name} no longer reaches `{mark}`"));
        }
    }
    assert!(missed.is_empty(), "{}", missed.join("\n"));
}

#[test]
fn a_stored_scenario_fails_if_its_bug_is_reintroduced() {
    let text = include_str!("../../regressions/quorum-of-two.json");
    let stored = ScenarioFile::parse(text).unwrap();
    let report = run_told(&Scenario {
        bug: Canary::named("quorum-off-by-one"),
        ..stored.scenario
    });
    assert_eq!(report.violations[0].invariant, "committed-on-a-quorum");
    assert!(
        report
            .lanes
            .iter()
            .all(|line| line.len() <= 120 || line.starts_with("  "))
    );
    assert!(report.lanes[0].contains("peer 1 (failed)"), "{report}");
}
