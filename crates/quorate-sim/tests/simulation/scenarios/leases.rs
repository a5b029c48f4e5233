//! Leases, locks and transactions under the faults that have broken them in other systems.
//!
//! A scenario for a planted bug runs twice: it must be clean without the bug, and fail with it.

use std::time::Duration;

use quorate_core::{Bootstrap, CheckpointPolicy, Versions};
use quorate_sim::{
    AnyFamily, Bug, Fault, FaultKind, Keep, LockEnd, Operation, Report, Scenario, ScenarioFile,
    Storage, Task, World, run_told, run_with_bug,
};

use crate::{cluster::assert_no_violation, scaled};

const TTL_MS: u32 = 3_000;

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// Returns three voters that support version 2.
fn three(seed: u64, seconds: u64) -> Scenario {
    let mut scenario = Scenario::calm(seed, Storage::Disk, &[Bootstrap::Expect(3); 3]);
    scenario.safety = Duration::from_secs(seconds);
    scenario.profile.checkpoints = Some(CheckpointPolicy::default());
    for plan in &mut scenario.peers {
        plan.reads = vec![Versions::new(1..=2).unwrap()];
    }
    scenario
}

fn start(scenario: &mut Scenario, at_ms: u64, peer: usize, task: Task) {
    scenario.operations.push(Operation {
        at: ms(at_ms),
        peer,
        action: task.into(),
        patience: ms(1_000),
        client: None,
    });
}

fn fault(scenario: &mut Scenario, at_ms: u64, kind: FaultKind) {
    let at = ms(at_ms);
    scenario.faults.push(Fault { at, kind });
}

fn lock(hold_ms: u32, end: LockEnd) -> Task {
    Task::Lock {
        lock: 0,
        wait: true,
        ttl_ms: TTL_MS,
        hold_ms,
        end,
    }
}

fn transact(keys: &[u32]) -> Task {
    Task::Transact {
        keys: keys.to_vec(),
        by_cursor: true,
    }
}

/// Returns the leader at a time before the first fault.
fn leader_at(scenario: &Scenario, at_ms: u64) -> usize {
    let mut world = World::new(scenario.clone(), Keep::Nothing);
    world.run_for(ms(at_ms));
    world.leader().unwrap()
}

#[track_caller]
fn clean(scenario: &Scenario) -> Report {
    let report = run_told(scenario);
    assert!(report.violations.is_empty(), "{report}");
    report
}

fn count(report: &Report, mark: &str) -> u64 {
    report.marks.get(mark).copied().unwrap_or(0)
}

#[track_caller]
fn fails(scenario: &Scenario, bug: Bug, invariant: &str) {
    let report = run_with_bug(scenario.clone(), bug, Keep::Nothing);
    let found = report.violations.first().map(|it| it.invariant);
    assert_eq!(found, Some(invariant), "{report}");
}

/// Like [`fails`], for a bug that shows only if a fault falls between the right two ticks.
#[track_caller]
fn some_fail(scenarios: &[Scenario], bug: Bug, invariant: &str) {
    let run = |scenario: &Scenario| run_with_bug(scenario.clone(), bug, Keep::Nothing).violations;
    let found = Vec::from_iter(scenarios.iter().flat_map(run).map(|it| it.invariant));
    assert!(found.contains(&invariant), "{found:?}");
}

#[test]
fn repeated_elections_do_not_keep_a_dead_clients_lock() {
    for seed in 0..3 {
        let mut scenario = three(seed, 25);
        start(&mut scenario, 2_000, 0, lock(10, LockEnd::Crash));
        for second in 3..25 {
            let (peer, to, patience) = (0, None, ms(500));
            fault(
                &mut scenario,
                second * 1_000,
                FaultKind::Transfer { peer, to, patience },
            );
        }
        assert_eq!(
            count(&clean(&scenario), "leases: expired across elections"),
            1
        );
        fails(&scenario, Bug::ElectionRenewsLeases, "leases-expire");
    }
}

#[test]
fn a_stalled_former_leader_revokes_no_live_lease() {
    let stalled = |(seed, stall_ms)| {
        let mut scenario = three(seed, 20);
        start(&mut scenario, 2_000, 0, lock(15_000, LockEnd::Revoke));
        let (peer, lasts) = (leader_at(&scenario, 4_300), ms(stall_ms));
        fault(&mut scenario, 4_300, FaultKind::Pause { peer, lasts });
        let report = clean(&scenario);
        assert_eq!(count(&report, "locks: acquired at once"), 1);
        assert_eq!(count(&report, "leases: expired"), 0);
        scenario
    };
    let stalls = [600, 700, 800, 900, 1_000, 1_200, 1_500, 3_000, 8_000];
    let scenarios = Vec::from_iter((0..).zip(stalls).map(stalled));
    some_fail(&scenarios, Bug::StaleLeaderExpires, "lease-lasts-its-ttl");
}

#[test]
#[ignore = "slow"]
fn a_lease_outlives_an_outage_that_is_longer_than_its_ttl() {
    let outage = |seed: u64| {
        let mut scenario = three(seed, 20);
        start(&mut scenario, 2_000, 0, lock(15_000, LockEnd::Revoke));
        for peer in 0..2 {
            let (side, lasts) = (vec![peer], ms(8_000));
            fault(
                &mut scenario,
                4_000 + seed * 100,
                FaultKind::Partition { side, lasts },
            );
        }
        let report = clean(&scenario);
        assert_eq!(count(&report, "locks: acquired at once"), 1);
        assert_eq!(count(&report, "leases: expired"), 0);

        // The lease of a crashed client keeps its remaining time too, and then expires.
        scenario.operations.clear();
        start(&mut scenario, 3_000, 0, lock(10, LockEnd::Crash));
        assert_eq!(count(&clean(&scenario), "leases: expired"), 1);
        scenario
    };
    let scenarios = Vec::from_iter((0..10).map(outage));
    some_fail(
        &scenarios,
        Bug::ExpiresWithoutQuorum,
        "outage-expires-nothing",
    );
}

#[test]
fn tokens_grow_across_a_recovery_from_a_peer_that_lags() {
    let mut scenario = three(1, 14);
    start(&mut scenario, 2_000, 0, transact(&[1]));
    // The recovered state has this holder, and the recovery releases its lock.
    start(&mut scenario, 2_100, 0, lock(1_500, LockEnd::Revoke));
    let (side, lasts) = (vec![2], ms(6_000));
    fault(&mut scenario, 3_000, FaultKind::Partition { side, lasts });
    for turn in 0..20 {
        start(
            &mut scenario,
            5_000 + turn * 150,
            0,
            lock(10, LockEnd::Revoke),
        );
    }
    start(&mut scenario, 9_000, 2, Task::Recover);
    start(&mut scenario, 11_000, 2, lock(10, LockEnd::Revoke));
    start(&mut scenario, 11_000, 2, transact(&[1]));
    let report = clean(&scenario);
    assert_eq!(count(&report, "locks: token after a recovery"), 1);
    assert_eq!(count(&report, "transactions: committed"), 2);
    fails(&scenario, Bug::TokenWithoutEpoch, "tokens-grow");
}

#[test]
fn a_token_that_equals_the_holders_in_another_history_writes_nothing_there() {
    let mut scenario = three(1, 10);
    scenario.apart = true;
    scenario.peers.truncate(2);
    for peer in 0..2 {
        scenario.peers[peer].form = Bootstrap::Alone;
        start(&mut scenario, 2_000, peer, lock(15_000, LockEnd::Revoke));
    }
    let (side, lasts) = (vec![0], ms(10_000));
    fault(&mut scenario, 0, FaultKind::Partition { side, lasts });
    // The client of this peer fails over to the other history.
    let (peer, away) = (0, ms(5_000));
    fault(&mut scenario, 2_500, FaultKind::Crash { peer, away });
    let report = clean(&scenario);
    assert_eq!(count(&report, "locks: acquired at once"), 2);
    assert!(count(&report, "locks: equal token in another history") > 0);
}

#[test]
fn of_two_transactions_that_read_each_others_key_one_commits() {
    let mut scenario = three(1, 3);
    start(&mut scenario, 2_000, 0, transact(&[1, 2]));
    start(&mut scenario, 2_000, 1, transact(&[2, 1]));
    let report = clean(&scenario);
    assert_eq!(count(&report, "transactions: committed"), 1);
    assert_eq!(count(&report, "transactions: conflict"), 1);
    fails(&scenario, Bug::LastConditionSkipped, "serializable");
}

#[test]
fn a_group_refuses_tasks_until_its_last_member_has_upgraded() {
    let mut scenario = three(1, 14);
    for (peer, plan) in scenario.peers.iter_mut().enumerate() {
        plan.reads.insert(0, Versions::ONLY_THE_FIRST);
        let (at, away) = (ms(3_000 * (peer as u64 + 1)), ms(100));
        let kind = FaultKind::Crash { peer, away };
        scenario.faults.push(Fault { at, kind });
    }
    for at in [2_500, 5_500, 8_500, 12_000] {
        for peer in 0..3 {
            start(&mut scenario, at, peer, transact(&[peer as u32]));
        }
        start(&mut scenario, at, 0, lock(10, LockEnd::Revoke));
    }
    let mut world = World::new(scenario, scaled(Keep::Nothing, Keep::LastEvents(40)));
    world.run_for(ms(8_900));
    let mixed = world.report(0);
    assert_eq!(count(&mixed, "tasks: refused before the upgrade"), 12);
    for peer in 0..3 {
        assert_eq!(world.view(peer).unwrap().version(), 1);
        assert_eq!(world.items(peer).unwrap().prefix(&[]).count(), 0);
    }
    world.run_for(ms(5_000));
    world.come_back();
    assert_no_violation(&world);
    let upgraded = world.report(0);
    assert_eq!(count(&upgraded, "transactions: committed"), 3);
    assert_eq!(count(&upgraded, "locks: acquired at once"), 1);
}

#[test]
fn a_scenario_file_keeps_its_tasks() {
    let scenario = AnyFamily::Recovery.draw(3, 3, 5);
    let story = "tasks".to_owned();
    let file = ScenarioFile { story, scenario };
    assert_eq!(ScenarioFile::parse(&file.to_json()), Ok(file.clone()));

    let mut unfit = file;
    unfit.scenario.operations[0].client = Some(0);
    let error = ScenarioFile::parse(&unfit.to_json()).unwrap_err();
    assert!(error.to_string().contains("with a recovery"), "{error}");
}

#[test]
#[ignore = "slow"]
fn the_families_with_tasks_are_clean() {
    for family in [AnyFamily::Tasks, AnyFamily::Leases, AnyFamily::Recovery] {
        let reports =
            Vec::from_iter((0..scaled(2, 8)).map(|seed| clean(&family.draw(seed, 3, 10))));
        let expired: u64 = reports.iter().map(|it| count(it, "leases: expired")).sum();
        assert!(expired > 0, "{}", family.name());
    }
}
