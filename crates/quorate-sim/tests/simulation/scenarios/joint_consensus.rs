//! Joint consensus, with faults during the change of voters.

use std::time::Duration;

use quorate_core::{Bootstrap, Reply};
use quorate_sim::{Action, ClientResult, DurationRange, FaultKind, Scenario, Storage, World};

use crate::cluster::{Load, assert_no_violation, settle, wait, world, write, write_with_retries};

const TIMEOUT: Duration = Duration::from_secs(4);

/// Returns `initial` peers that bootstrap a group, and `joiners` that start 3 s later.
fn growing(seed: u64, initial: usize, joiners: usize, change: impl Fn(&mut Scenario)) -> World {
    let mut modes = vec![Bootstrap::Expect(initial); initial];
    if initial == 1 {
        modes = vec![Bootstrap::Alone];
    }
    modes.extend(vec![Bootstrap::Join; joiners]);
    world(seed, &modes, |scenario| {
        for peer in &mut scenario.peers[initial..] {
            peer.start = Duration::from_secs(3);
        }
        change(scenario);
    })
}

/// Runs, in small steps, until the leader's log holds a joint configuration; returns the leader.
#[track_caller]
fn until_joint(world: &mut World) -> usize {
    let end = world.now() + Duration::from_secs(20);
    while world.now() < end {
        let joint = (0..world.peers()).find(|peer| {
            world.view(*peer).is_some_and(|view| {
                view.role == quorate_core::Role::Leader && view.configuration.is_joint()
            })
        });
        if let Some(leader) = joint {
            return leader;
        }
        world.run_for(Duration::from_micros(100));
        assert_no_violation(world);
    }
    panic!("the voters did not change\n{}", world.report(0));
}

fn voters(world: &World) -> usize {
    let committed = world.configurations();
    committed.last().expect("a configuration").voters.len()
}

fn marked(world: &World, mark: &str) -> bool {
    world.marks().contains_key(mark)
}

/// Returns the successive voter counts of the committed, non-joint configurations.
fn voter_counts(world: &World) -> Vec<usize> {
    let committed = world.configurations();
    let settled = committed.iter().filter(|one| !one.is_joint());
    let mut voter_counts: Vec<usize> = settled.map(|one| one.voters.len()).collect();
    voter_counts.dedup();
    voter_counts
}

#[test]
fn an_even_number_of_voters_grows_by_one_and_an_odd_one_by_two() {
    for (initial, joiners, wanted, expected) in [
        (2, 1, 5, vec![2, 3]),
        (2, 3, 5, vec![2, 3, 5]),
        (4, 1, 5, vec![4, 5]),
        (3, 1, 5, vec![3]),
        (3, 2, 3, vec![3]),
        // An even target is rounded down to an odd one.
        (1, 4, 4, vec![1, 3]),
        (1, 6, 7, vec![1, 3, 5, 7]),
    ] {
        let mut world = growing(1, initial, joiners, |scenario| {
            scenario.profile.voters = wanted;
        });
        world.run_for(Duration::from_secs(4));
        settle(&mut world);
        world.run_for(Duration::from_secs(1));
        settle(&mut world);
        assert_eq!(voter_counts(&world), expected, "{initial} and {joiners}");
    }
}

#[test]
fn voters_change_while_an_old_voter_is_partitioned() {
    for seed in 0..4 {
        let mut world = growing(seed, 3, 2, |scenario| {
            scenario.profile.replace_after = Duration::from_secs(30);
        });
        world.run_for(Duration::from_millis(2_500));
        let leader = world.leader().expect("a leader");
        let paths = world.ways_of((leader + 1) % 3);
        world.cut(&paths);
        wait(&mut world, 10, "five voters", |world| voters(world) == 5);
        assert!(marked(&world, "raft.joint_across_partition"), "seed {seed}");
        write(&mut world, (leader + 2) % 3, 0..10, 40);
        world.mend(&paths);
        settle(&mut world);
    }
}

#[test]
fn the_next_leader_completes_a_joint_change_after_a_crash() {
    let mut completed = 0;
    for step in 0..24 {
        let mut world = growing(step % 4, 3, 2, |_| {});
        world.run_for(Duration::from_millis(2_900));
        let leader = until_joint(&mut world);
        world.run_for(Duration::from_micros(step * 120));
        if !world.kill(leader) {
            continue;
        }
        wait(&mut world, 6, "another leader", |world| {
            world.leader().is_some_and(|now| now != leader)
        });
        write_with_retries(&mut world, (leader + 1) % 3, 1);
        world.start(leader);
        settle(&mut world);
        assert_eq!(voters(&world), 5, "step {step}");
        completed += u32::from(marked(&world, "membership.successor_completes_joint"));
    }
    assert!(
        completed > 2,
        "{completed} changes were completed by another"
    );
}

#[test]
fn a_partition_during_a_joint_change_never_leaves_two_quorums() {
    for step in 0..16 {
        let mut world = growing(step % 4, 3, 2, |scenario| {
            scenario.profile.replace_after = Duration::from_secs(30);
        });
        world.run_for(Duration::from_millis(2_900));
        let leader = until_joint(&mut world);
        world.run_for(Duration::from_micros(step * 100));
        // The leader with both new voters: a majority of the new five, not of the old three.
        let rest: Vec<usize> = (0..3).filter(|peer| *peer != leader).collect();
        let apart: Vec<(usize, usize)> = rest
            .iter()
            .flat_map(|one| [leader, 3, 4].map(|other| [(*one, other), (other, *one)]))
            .flatten()
            .collect();
        world.cut(&apart);
        for peer in 0..5 {
            world.ask(peer, Action::Insert { key: 7, size: 32 }, TIMEOUT);
        }
        world.run_for(Duration::from_secs(3));
        assert_no_violation(&world);
        world.mend(&apart);
        settle(&mut world);
        assert_eq!(voters(&world), 5, "step {step}");
    }
}

#[test]
fn a_learner_that_lags_during_its_promotion_does_not_block_commits() {
    for seed in 0..4 {
        let mut world = growing(seed, 3, 2, |scenario| {
            scenario.profile.replace_after = Duration::from_secs(30);
        });
        world.run_for(Duration::from_millis(2_900));
        let leader = until_joint(&mut world);
        let paths = world.ways_of(4);
        world.cut(&paths);
        wait(&mut world, 5, "five voters", |world| voters(world) == 5);
        assert!(marked(&world, "raft.new_voter_lags"), "seed {seed}");
        write(&mut world, leader, 0..200, 40);
        world.mend(&paths);
        settle(&mut world);
    }
}

#[test]
fn a_joint_change_stalls_while_a_majority_of_new_voters_is_unreachable() {
    for seed in 0..4 {
        let mut world = growing(seed, 1, 2, |scenario| {
            scenario.profile.replace_after = Duration::from_secs(30);
        });
        world.run_for(Duration::from_millis(2_900));
        let leader = until_joint(&mut world);
        assert_eq!(leader, 0);
        let mut paths = world.ways_of(1);
        paths.extend(world.ways_of(2));
        world.cut(&paths);
        let number = world
            .ask(
                0,
                Action::Insert { key: 1, size: 32 },
                Duration::from_secs(2),
            )
            .expect("the peer runs");
        wait(&mut world, 3, "answer", |world| {
            world.client_result(number).is_some()
        });
        // The old voter alone is not a quorum of the joint configuration.
        let committed = matches!(world.client_result(number), Some(ClientResult::Written(_)));
        assert!(!committed, "a write committed without a quorum");
        assert!(marked(&world, "raft.leader_without_quorum"));
        world.mend(&paths);
        settle(&mut world);
        assert_eq!(voters(&world), 3);
        write(&mut world, 2, 0..10, 40);
    }
}

#[test]
fn a_replaced_voter_rejoins_as_a_learner() {
    for storage in [Storage::Memory, Storage::Disk] {
        let mut world = growing(2, 3, 1, |scenario| {
            scenario.storage = storage;
            scenario.profile.keep_log = storage == Storage::Disk;
            scenario.profile.voters = 3;
            scenario.profile.replace_after = Duration::from_secs(1);
        });
        world.run_for(Duration::from_secs(4));
        settle(&mut world);
        world.run_for(Duration::from_millis(500));
        let leader = world.leader().expect("a leader");
        let gone = (leader + 1) % 3;
        let member = world.member(gone).expect("the peer runs");
        assert!(world.kill(gone));
        wait(&mut world, 8, "replacement", |world| {
            let committed = world.configurations();
            committed
                .last()
                .is_some_and(|one| !one.is_voter(member) && !one.is_joint())
        });
        assert!(marked(&world, "membership.voter_replaced"));
        assert!(voter_counts(&world).iter().all(|size| *size == 3));
        write(&mut world, leader, 0..50, 40);
        world.start(gone);
        settle(&mut world);
        world.run_for(Duration::from_secs(1));
        settle(&mut world);
        let back = world.member(gone).expect("the peer runs");
        let committed = world.configurations();
        let last = committed.last().expect("a configuration");
        assert!(last.is_learner(back), "{storage:?}: {back:?} in {last:?}");
        assert_eq!(voters(&world), 3);
    }
}

#[test]
fn a_voter_replaced_during_a_partition_does_not_depose_the_leader() {
    let mut world = growing(3, 3, 1, |scenario| {
        scenario.profile.voters = 3;
        scenario.profile.replace_after = Duration::from_secs(1);
    });
    world.run_for(Duration::from_secs(4));
    settle(&mut world);
    world.run_for(Duration::from_millis(500));
    let leader = world.leader().expect("a leader");
    let gone = (leader + 1) % 3;
    let member = world.member(gone).expect("the peer runs");
    let paths = world.ways_of(gone);
    world.cut(&paths);
    wait(&mut world, 8, "replacement", |world| {
        let committed = world.configurations();
        committed
            .last()
            .is_some_and(|one| !one.is_voter(member) && !one.is_joint())
    });
    let term = world.view(leader).expect("the peer runs").ballot.term;
    // The replaced voter keeps campaigning, because its own log still lists it as a voter.
    world.run_for(Duration::from_secs(2));
    world.mend(&paths);
    settle(&mut world);
    assert_eq!(world.leader(), Some(leader));
    let view = world.view(leader).expect("the peer runs");
    assert_eq!(view.ballot.term, term, "the leader was deposed");
    let back = world.member(gone).expect("the peer runs");
    assert!(
        view.configuration.is_learner(back),
        "{:?}",
        view.configuration
    );
}

#[test]
fn readers_stay_learners_and_the_leader_reports_the_reason() {
    let mut world = growing(5, 1, 2, |scenario| {
        scenario.profile.reader = true;
    });
    world.run_for(Duration::from_secs(4));
    assert_no_violation(&world);
    // The bootstrapping peer votes although it is a reader, because a group needs a voter.
    assert_eq!(voter_counts(&world), [1]);
    let view = world.view(0).expect("the peer runs");
    let why: Vec<_> = view
        .members()
        .iter()
        .filter_map(|one| one.followed.and_then(|it| it.learner))
        .collect();
    assert_eq!(why, [quorate_core::LearnerReason::Reader; 2]);
    world.run_for(Duration::from_secs(5));
    write(&mut world, 2, 0..10, 40);
    assert_eq!(voter_counts(&world), [1]);
    assert_no_violation(&world);
}

#[test]
fn a_group_never_shrinks_below_three_voters_automatically() {
    let mut world = growing(4, 3, 0, |scenario| {
        scenario.profile.replace_after = Duration::from_millis(600);
    });
    settle(&mut world);
    let leader = world.leader().expect("a leader");
    let paths = world.ways_of((leader + 1) % 3);
    world.cut(&paths);
    world.run_for(Duration::from_secs(6));
    write(&mut world, leader, 0..10, 40);
    assert_eq!(voter_counts(&world), [3]);
    world.mend(&paths);
    settle(&mut world);
    assert_eq!(voter_counts(&world), [3]);
}

#[test]
fn leadership_transfers_during_a_joint_change() {
    let mut reached = 0;
    for step in 0..16 {
        let mut world = growing(step % 4, 3, 2, |_| {});
        world.run_for(Duration::from_millis(2_900));
        let leader = until_joint(&mut world);
        world.run_for(Duration::from_micros(step * 60));
        // The target is a new voter of the joint configuration.
        let request = world
            .transfer(leader, Some(3), TIMEOUT)
            .expect("the peer runs");
        wait(&mut world, 5, "answer", |world| {
            world.granted(request).is_some()
        });
        let granted = world.granted(request);
        assert_eq!(granted, Some(&Reply::Done), "step {step}");
        reached += u32::from(marked(&world, "transfer.while_joint"));
        settle(&mut world);
        assert_eq!(voters(&world), 5, "step {step}");
    }
    assert!(reached > 2, "only {reached} transfers while joint");
}

#[test]
fn a_lagging_transfer_target_leads_once_it_has_caught_up() {
    let mut lagged = 0;
    for seed in 0..6 {
        let mut world = world(seed, &[Bootstrap::Expect(3); 3], |_| {});
        settle(&mut world);
        let leader = world.leader().expect("a leader");
        let target = (leader + 1) % 3;
        world.inject(FaultKind::SlowDisk {
            peer: target,
            delay: DurationRange::micros(15_000, 40_000),
            lasts: Duration::from_secs(20),
        });
        let mut load = Load::new(&[0, 1, 2]);
        let until = world.now() + Duration::from_millis(300);
        load.until(&mut world, 2, "time", |world| world.now() > until);
        let request = world.transfer(leader, Some(target), TIMEOUT);
        let request = request.expect("the peer runs");
        load.until(&mut world, 5, "answer", |world| {
            world.granted(request).is_some()
        });
        assert_eq!(world.granted(request), Some(&Reply::Done), "seed {seed}");
        lagged += u32::from(marked(&world, "transfer.target_lags"));
        world.heal();
        settle(&mut world);
    }
    assert!(lagged > 2, "{lagged} targets lagged");
}

#[test]
fn a_member_leaves_while_others_become_voters() {
    for step in 0..12 {
        let mut world = growing(step % 4, 3, 2, |_| {});
        world.run_for(Duration::from_millis(2_900));
        let leader = until_joint(&mut world);
        world.run_for(Duration::from_micros(step * 80));
        let leaver = if step % 2 == 0 {
            leader
        } else {
            (leader + 1) % 3
        };
        let request = world.leave(leaver, false, TIMEOUT).expect("the peer runs");
        wait(&mut world, 5, "answer", |world| {
            world.granted(request).is_some()
        });
        assert_eq!(world.granted(request), Some(&Reply::Done), "step {step}");
        assert_eq!(voters(&world), 4, "step {step}");
        world.stop(leaver);
        world.start(leaver);
        settle(&mut world);
        world.run_for(Duration::from_secs(1));
        settle(&mut world);
        assert_eq!(voters(&world), 5, "step {step}");
    }
}
