//! Situations in which the simulator must skip a fault, or must not report a violation.

use std::time::Duration;

use quorate_core::{Bootstrap, Reply};
use quorate_sim::{DurationRange, FaultKind, Storage, World};

use crate::cluster::{assert_no_violation, reach, restores, settle, wait, world, write};

const TIMEOUT: Duration = Duration::from_secs(5);

fn has_skipped_a_fault(world: &World) -> bool {
    world.marks().contains_key("fault left out: not survivable")
}

#[track_caller]
fn assert_recovers(world: &mut World) {
    world.come_back();
    assert_no_violation(world);
}

#[test]
fn the_log_that_each_new_incarnation_needs_is_no_amplification() {
    let mut world = world(1, &[Bootstrap::Alone, Bootstrap::Join], |scenario| {
        scenario.profile.keep_log = true;
    });
    settle(&mut world);
    write(&mut world, 0, 0..100, 10_000);
    for _ in 0..3 {
        let before = world.member(1);
        world.stop(1);
        world.start(1);
        settle(&mut world);
        assert_ne!(world.member(1), before);
    }
    assert_eq!(restores(&world, 1), 0, "each must have replayed the log");
    assert_recovers(&mut world);
}

#[test]
fn no_state_machine_fails_while_a_peer_without_a_disk_leaves() {
    for is_leaving in [false, true] {
        let mut world = world(1, &[Bootstrap::Expect(3); 3], |_| {});
        settle(&mut world);
        if is_leaving {
            world.leave(1, false, TIMEOUT).unwrap();
        }
        world.inject(FaultKind::MachineFailure {
            peer: 2,
            times: 1,
            away: Duration::ZERO,
        });
        assert_eq!(has_skipped_a_fault(&world), is_leaving);
        assert_recovers(&mut world);
    }
}

#[test]
fn the_last_peer_with_the_history_is_not_killed_beside_one_whose_disk_will_fail() {
    for will_fail in [false, true] {
        let mut world = world(1, &[Bootstrap::Auto { locked: true }; 2], |scenario| {
            scenario.storage = Storage::Disk;
            scenario.profile.keep_log = true;
        });
        settle(&mut world);
        if will_fail {
            world.inject(FaultKind::SyncError {
                peer: 1,
                power: true,
                away: Duration::ZERO,
            });
        }
        assert!(!has_skipped_a_fault(&world));
        assert_eq!(world.kill(0), !will_fail);
        assert_recovers(&mut world);
    }
}

/// Lets an empty history of `voters` peers meet the used history of one further peer. Links and
/// disks are slow, so that a script sees each step.
fn dissolving(voters: usize, storage: Storage) -> World {
    let mut modes = vec![Bootstrap::Expect(voters); voters];
    modes.push(Bootstrap::Alone);
    let mut world = world(1, &modes, |scenario| {
        scenario.apart = true;
        scenario.storage = storage;
        scenario.profile.keep_log = true;
        scenario.network.delay = DurationRange::micros(40_000, 40_000);
        for plan in &mut scenario.peers {
            plan.disk_delay = DurationRange::micros(15_000, 15_000);
        }
    });
    let paths = world.ways_of(voters);
    world.cut(&paths);
    wait(&mut world, 20, "two histories", |world| {
        (0..=voters).all(|peer| world.view(peer).is_some_and(|view| view.leader.is_some()))
    });
    write(&mut world, voters, 0..1, 8);
    world.mend(&paths);
    world
}

#[test]
fn a_voter_that_has_gone_to_another_history_does_not_count_as_a_copy() {
    for storage in [Storage::Memory, Storage::Disk] {
        let mut world = dissolving(3, storage);
        let history = |world: &World, peer| world.view(peer).unwrap().genesis;
        let empty = history(&world, 0);
        reach(&mut world, "meeting.dissolved");
        let remaining = Vec::from_iter((0..3).filter(|peer| history(&world, *peer) == empty));
        assert_eq!(remaining.len(), 2);
        let (peer, away) = (remaining[0], Duration::ZERO);
        world.inject(match storage {
            Storage::Memory => FaultKind::Crash { peer, away },
            Storage::Disk => FaultKind::LostName { peer, away },
        });
        assert!(has_skipped_a_fault(&world));
        assert_recovers(&mut world);
    }
}

#[test]
fn a_peer_may_leave_between_the_end_of_its_history_and_its_admission_to_another() {
    let mut world = dissolving(1, Storage::Disk);
    reach(&mut world, "meeting.dissolved");
    assert_eq!(world.view(0).unwrap().genesis, None);
    let request = world.leave(0, false, TIMEOUT).unwrap();
    wait(&mut world, 6, "answer", |world| {
        world.granted(request).is_some()
    });
    assert_eq!(world.granted(request), Some(&Reply::Done));
    assert_recovers(&mut world);
}

#[test]
fn a_group_has_not_converged_while_a_leave_may_take_effect() {
    let mut world = world(1, &[Bootstrap::Expect(3); 3], |_| {});
    settle(&mut world);
    let before = world.member(1);
    let request = world.leave(1, false, TIMEOUT).unwrap();
    assert_recovers(&mut world);
    assert_eq!(world.granted(request), Some(&Reply::Done));
    assert_ne!(
        world.member(1),
        before,
        "the operator must have restarted it"
    );
}

#[test]
fn a_dead_learner_is_not_expected_to_replace_a_dead_voter() {
    let voter = Bootstrap::Expect(3);
    let mut world = world(1, &[voter, voter, voter, Bootstrap::Alone], |scenario| {
        scenario.apart = true;
        scenario.profile.replace_after = Duration::from_secs(600);
        scenario.network.delay = DurationRange::micros(20_000, 20_000);
    });
    let members = |world: &World| world.view(0).unwrap().configuration.clone();
    world.cut(&world.ways_of(3));
    world.run_for(Duration::from_secs(3));
    write(&mut world, 0, 0..1, 8);
    write(&mut world, 3, 0..1, 8);
    let dead_voter = world.member(2).unwrap();
    world.stop(2);
    world.start(2);
    wait(&mut world, 10, "learner", |world| {
        !members(world).learners.is_empty()
    });
    let dead_learner = world.member(2).unwrap();

    world.stop(2);
    world.cut(&[(0, 2), (2, 0), (1, 2), (2, 1)]);
    world.mend(&[(2, 3), (3, 2)]);
    world.start(2);
    wait(&mut world, 10, "member of the other history", |world| {
        world
            .view(2)
            .is_some_and(|view| view.configuration.contains(view.me))
    });
    world.heal();
    settle(&mut world);
    assert!(members(&world).voters.contains(&dead_voter));
    assert!(members(&world).learners.contains(&dead_learner));
}

#[test]
fn the_only_peer_that_would_bootstrap_is_not_killed_before_it_has() {
    let mut world = world(1, &[Bootstrap::Alone], |scenario| {
        scenario.peers[0].again = Bootstrap::Join;
    });
    world.run_for(Duration::from_nanos(1));
    assert!(world.view(0).is_none_or(|view| view.genesis.is_none()));
    assert!(!world.kill(0));
    assert!(has_skipped_a_fault(&world));
    assert_recovers(&mut world);
}

/// Returns two durable peers that each bootstrap a history. Peer 1 starts at `start`.
fn two_founders(start: Duration) -> World {
    let mut world = world(1, &[Bootstrap::Expect(1); 2], |scenario| {
        scenario.apart = true;
        scenario.storage = Storage::Disk;
        scenario.profile.keep_log = true;
        scenario.peers[1].start = start;
        scenario.peers[1].disk_delay = DurationRange::micros(10_000, 10_000);
    });
    world.cut(&world.ways_of(1));
    world
}

fn truncate(world: &mut World, peer: usize) {
    let (place, away) = (800_000, Duration::ZERO);
    world.inject(FaultKind::TruncatedFile { peer, place, away });
}

#[test]
fn a_founder_is_not_damaged_before_it_knows_that_its_genesis_is_stored() {
    let start = Duration::from_secs(1);
    for report_micros in [1, 30_000] {
        let mut was_spared = false;
        for millis in (5..100).step_by(10) {
            let mut world = two_founders(start);
            world.inject(FaultKind::LateReports {
                peer: 1,
                delay: DurationRange::micros(report_micros, report_micros),
                lasts: start * 2,
            });
            world.run_for(start + Duration::from_millis(millis));
            let is_unaware = world.view(1).is_some_and(|view| view.genesis.is_none());
            truncate(&mut world, 1);
            was_spared |= is_unaware && has_skipped_a_fault(&world);
            world.run_for(start);
            assert_no_violation(&world);
        }
        assert!(was_spared, "reports after {report_micros} us");
    }
}

#[test]
fn a_lone_voter_that_was_killed_before_it_opened_its_group_still_has_a_log_to_lose() {
    let mut world = two_founders(Duration::ZERO);
    wait(&mut world, 20, "two histories", |world| {
        (0..2).all(|peer| world.view(peer).is_some_and(|view| view.leader.is_some()))
    });
    for _ in 0..2 {
        assert!(world.kill(1));
        world.start(1);
        assert!(world.view(1).is_none());
    }
    assert!(!has_skipped_a_fault(&world));
    truncate(&mut world, 1);
    assert!(has_skipped_a_fault(&world));
    world.run_for(Duration::from_secs(1));
    assert_no_violation(&world);
}

#[test]
fn the_learners_that_a_lone_voter_is_about_to_promote_are_not_damaged() {
    let modes = [Bootstrap::Alone, Bootstrap::Join, Bootstrap::Join];
    let mut world = world(1, &modes, |scenario| {
        scenario.storage = Storage::Disk;
        scenario.profile.keep_log = true;
        scenario.network.delay = DurationRange::micros(20_000, 20_000);
    });
    wait(&mut world, 10, "two learners", |world| {
        let learners = world.view(0).map(|view| view.configuration.learners.len());
        learners == Some(2)
    });
    truncate(&mut world, 1);
    truncate(&mut world, 2);
    assert!(has_skipped_a_fault(&world));
    assert_recovers(&mut world);
}
