//! Replays the stored scenarios, each of which has failed before.
//!
//! Every seed that fails is stored as a scenario, because a seed means another scenario once the
//! generator changes. `quorate simulate --seed N --shrink` writes the file. Move it to
//! `regressions/`, and say in its `story` what went wrong.

use std::{fs, path::PathBuf};

use quorate_sim::{Canary, Scenario, ScenarioFile, run_told};

fn files() -> Vec<PathBuf> {
    let directory = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("regressions");
    let entries = fs::read_dir(directory).unwrap();
    let mut files: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
    files.sort();
    files
}

#[test]
fn every_stored_scenario_runs_without_a_violation() {
    let files = files();
    assert!(
        !files.is_empty(),
        "the directory of kept scenarios is empty"
    );
    for path in files {
        let text = fs::read_to_string(&path).unwrap();
        let file = ScenarioFile::parse(&text).unwrap_or_else(|error| panic!("{path:?}: {error}"));
        let words = file.story.split_whitespace().count();
        assert!(words >= 8, "{path:?} tells no story: {}", file.story);
        let report = run_told(&file.scenario);
        assert!(
            report.violations.is_empty(),
            "{path:?}: {}\n{report}",
            file.story
        );
    }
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
