//! Generated scenarios: seeds run without a violation, and each seed is deterministic.

use std::{
    collections::BTreeMap,
    ops::{ControlFlow, Range},
    process::Command,
};

use quorate_core::unstable::INPUT_KINDS;
use quorate_sim::{
    AnyFamily, Family, Keep, Report, SHORT, World, first_difference, run_batch, run_once,
    run_scenario, run_seed, run_world, unstable::unused_inputs,
};

use crate::scaled;

/// The sizes of the clusters, in turn.
const NODES: [usize; 10] = [5, 3, 4, 5, 2, 5, 3, 7, 1, 5];

/// Runs the seeds with clusters of every size; fails with the first report that has a violation.
fn assert_no_violations(seeds: Range<u64>) {
    let mut faults = 0;
    let mut written = 0;
    let mut marks = BTreeMap::new();
    for seed in seeds {
        let nodes = NODES[seed as usize % NODES.len()];
        let batch = run_batch(seed..seed + 1, nodes, 10, |report| {
            assert!(report.violations.is_empty(), "{report}");
            ControlFlow::Continue(())
        });
        faults += batch.faults.values().sum::<u64>();
        written += batch.operations.written;
        for (mark, count) in batch.marks {
            *marks.entry(mark).or_insert(0) += count;
        }
    }
    assert!(faults > 100, "only {faults} faults: the seeds prove little");
    assert!(
        written > 1_000,
        "only {written} writes: the seeds prove little"
    );
    for mark in [
        "client table: applied",
        "client table: repeated",
        "client table: expired",
        "client table: dropped",
        "client table: full",
        "raft.asks_client_table",
    ] {
        let reached = marks.get(mark).copied().unwrap_or_default();
        assert!(
            reached > 0,
            "{mark}: {reached} times, the seeds prove little"
        );
    }
}

// Two halves, so that two threads of the test runner share the work.

#[test]
fn the_first_batch_of_seeds_has_no_violation() {
    assert_no_violations(0..scaled(30, 120));
}

#[test]
#[ignore = "slow"]
fn the_second_batch_of_seeds_has_no_violation() {
    assert_no_violations(scaled(160..200, 120..240));
}

#[test]
#[ignore = "slow"]
fn machines_with_any_options_keep_the_rules_for_the_voters() {
    // In this seed, a member that is admitted again answers before it has caught up.
    const READMITTED: u64 = 501_009;
    let mut reports = Vec::new();
    for seed in (0..scaled(20, 120)).chain([READMITTED]) {
        let scenario = AnyFamily::MixedMachines.draw(seed, SHORT.0, SHORT.1);
        let report = run_scenario(scenario, SHORT.1, Keep::Nothing);
        assert!(report.violations.is_empty(), "{report}");
        reports.push(report);
    }
    for mark in [
        "stop.vote_kept",
        "stop.voters_removed",
        "machines: a log is lost",
        "machines: a removed voter is reported",
    ] {
        let is_reached = reports.iter().any(|report| report.marks.contains_key(mark));
        assert!(is_reached, "no seed reaches {mark}");
    }
}

/// A new variant of `PeerInput` fails here until a family generates it.
#[test]
#[ignore = "slow"]
fn every_kind_of_input_is_generated() {
    let families = [
        AnyFamily::MixedMachines,
        AnyFamily::ChangeVoters,
        AnyFamily::CrashHints,
        AnyFamily::Access,
        AnyFamily::ThinJoiner,
        AnyFamily::Family(Family::General),
    ];
    let mut unused = INPUT_KINDS.to_vec();
    let mut runs = (0..20).flat_map(|seed| families.map(|family| (family, seed)));
    while !unused.is_empty() {
        let Some((family, seed)) = runs.next() else {
            panic!("no seed generates {unused:?}");
        };
        let mut world = World::new(family.draw(seed, SHORT.0, SHORT.1), Keep::Nothing);
        run_world(&mut world);
        unused.retain(|kind| unused_inputs(&world).any(|other| other == *kind));
    }
}

/// Regression: a late append made a follower abandon a restore that its leader still waited for.
#[test]
#[ignore = "slow"]
fn a_follower_that_abandons_its_restore_is_told_to_restore_again() {
    let report = run_seed(5_270, 5, 20);
    assert!(report.violations.is_empty(), "{report}");
}

const SAMPLE: [(u64, usize); 3] = [(11, 3), (12, 5), (17, 4)];

#[test]
#[ignore = "slow"]
fn two_runs_of_a_seed_have_the_same_trace() {
    for (seed, nodes) in SAMPLE {
        let one = run_once(seed, nodes, 5, Keep::Hashes);
        let other = run_once(seed, nodes, 5, Keep::Hashes);
        if let Some(event) = first_difference(&one.hashes, &other.hashes) {
            panic!("{}", divergence(seed, nodes, event));
        }
        assert_eq!(one.trace_hash, other.trace_hash);
        assert_eq!(one.events, one.hashes.len() as u64);
    }
}

/// Describes the event at which two runs of a seed differed, by running the seed twice more.
fn divergence(seed: u64, nodes: usize, event: usize) -> String {
    let describe = || {
        let report = run_once(seed, nodes, 5, Keep::Event(event as u64));
        report.wanted.unwrap_or_default()
    };
    format!(
        "seed {seed} is two runs:\n  {}\n  {}",
        describe(),
        describe()
    )
}

#[test]
fn a_report_describes_the_event_with_a_given_number() {
    let (seed, nodes) = SAMPLE[0];
    let describe = |event| run_once(seed, nodes, 5, Keep::Event(event)).wanted.unwrap();
    assert!(
        describe(0).contains("event 0 at") && describe(0).contains("starts"),
        "{}",
        describe(0)
    );
    assert_ne!(describe(500), describe(501));
    assert!(describe(500).contains("event 500 at"), "{}", describe(500));
}

/// Prints the hash after each event; the next test runs this one in a process of its own.
#[test]
fn print_trace_hashes() {
    for (seed, nodes) in SAMPLE {
        println!("{}", line(&run(seed, nodes)));
    }
}

#[test]
#[ignore = "slow"]
fn a_seed_has_the_same_trace_in_a_new_process() {
    let output = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "seeds::print_trace_hashes", "--nocapture"])
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    for (seed, nodes) in SAMPLE {
        let report = run(seed, nodes);
        let start = format!("seed {seed}:");
        let fresh = text.lines().find_map(|line| line.split_once(&start));
        let fresh: Vec<u64> = fresh
            .unwrap_or_else(|| panic!("{start} is not in {text}"))
            .1
            .split_whitespace()
            .map(|hash| u64::from_str_radix(hash, 16).unwrap())
            .collect();
        if let Some(event) = first_difference(&report.hashes, &fresh) {
            panic!("{}", divergence(seed, nodes, event));
        }
    }
}

fn run(seed: u64, nodes: usize) -> Report {
    run_once(seed, nodes, 5, Keep::Hashes)
}

fn line(report: &Report) -> String {
    let hashes: Vec<String> = report
        .hashes
        .iter()
        .map(|hash| format!("{hash:x}"))
        .collect();
    format!("seed {}: {}", report.seed, hashes.join(" "))
}
