//! Digests that differ at a marker: the minority restores the majority's state. Without a majority,
//! all peers stop applying entries.

use std::time::Duration;

use quorate_core::{
    Bootstrap, CheckpointPolicy, DivergenceState, GroupEvent, PeerId, Purpose, Random,
};
use quorate_sim::{Action, ClientResult, FaultKind, PeerPlan, Scenario, Storage, World};

use crate::{
    cluster::{
        Load, assert_no_violation, events, restores, settle, wait, world, write, write_with_retries,
    },
    scaled,
};

/// Returns three voters and a learner after 1,000 writes, and the leader. Peer 4 has not started.
fn group(seed: u64, change: impl FnOnce(&mut Scenario)) -> (World, usize) {
    let three = Bootstrap::Expect(3);
    let mut world = world(seed, &[three, three, three, Bootstrap::Join], |scenario| {
        scenario.profile.reserve_entries = 32;
        scenario.profile.voters = 3;
        scenario.profile.replace_after = Duration::from_secs(600);
        scenario.peers.push(PeerPlan {
            start: Duration::from_secs(1_000_000),
            ..PeerPlan::calm(Bootstrap::Join)
        });
        change(scenario);
    });
    wait(&mut world, 10, "four members", |world| {
        (0..4).all(|peer| world.view(peer).is_some_and(|view| view.is_log_caught_up()))
    });
    write(&mut world, 0, 0..1_000, 100);
    let leader = world.leader().expect("a leader");
    (world, leader)
}

fn on_disk(scenario: &mut Scenario) {
    scenario.storage = Storage::Disk;
    scenario.profile.keep_log = true;
    scenario.profile.checkpoints = Some(CheckpointPolicy {
        entries: Some(100),
        ..CheckpointPolicy::default()
    });
}

/// Gives each of `peers` a different wrong state, and lets it reach any checkpoints. Then starts
/// peer 4, whose restore makes the peers compare digests.
fn diverge(world: &mut World, peers: &[usize]) {
    peers.iter().for_each(|peer| world.diverge(*peer));
    let leader = world.leader().expect("a leader");
    for _ in 0..3 {
        write(world, leader, 0..110, 100);
        world.run_for(Duration::from_secs(4));
    }
    world.start(4);
}

fn divergence(world: &World, peer: usize) -> Option<DivergenceState> {
    Some(world.view(peer)?.divergence()?.0)
}

fn wait_for_dispute(world: &mut World, peers: &[usize]) {
    let disputes = |world: &World, peer| divergence(world, peer) == Some(DivergenceState::Disputed);
    wait(world, 10, "dispute", |world| {
        peers.iter().all(|peer| disputes(world, *peer))
    });
}

#[test]
#[ignore = "slow"]
fn only_the_outvoted_peer_restores_and_it_fetches_only_the_difference() {
    for seed in 0..scaled(3, 12) {
        let (mut world, leader) = group(seed, |it| {
            if seed % 2 == 0 {
                on_disk(it)
            }
        });
        let diverged = [leader, (leader + 1) % 3, 3][seed as usize % 3];
        let member = world.member(diverged).unwrap();
        diverge(&mut world, &[diverged]);
        wait(&mut world, 10, "outvoted peer", |world| {
            divergence(world, diverged) == Some(DivergenceState::Outvoted)
        });
        assert_ne!(world.leader(), Some(diverged));
        Load::new(&[0, 1, 2]).until(&mut world, 10, "restore", |world| {
            restores(world, diverged) > 0
        });
        settle(&mut world);
        assert_eq!(world.member(diverged), Some(member));
        let bytes = events(&world, diverged, |event| match event {
            GroupEvent::RestoreProgress { bytes, .. } => Some(*bytes),
            _ => None,
        });
        assert!(bytes.iter().sum::<u64>() < 60_000, "{bytes:?} of 120,000");
        for peer in (0..4).filter(|peer| *peer != diverged) {
            assert_eq!(
                (restores(&world, peer), divergence(&world, peer)),
                (0, None)
            );
            let stopped = |it: &GroupEvent| matches!(it, GroupEvent::InDoubt { .. }).then_some(());
            let named = |event: &GroupEvent| match event {
                GroupEvent::Diverged { peer, .. } => Some(*peer),
                _ => None,
            };
            match diverged {
                3 => assert_eq!(events(&world, peer, stopped), [], "for a learner"),
                _ => assert_eq!(events(&world, peer, named), [member.peer]),
            }
        }
    }
}

#[test]
#[ignore = "slow"]
fn an_outvoted_peer_still_restores_after_a_restart_from_its_checkpoint() {
    for seed in 0..scaled(2, 6) {
        let (mut world, leader) = group(seed, on_disk);
        let diverged = (leader + seed as usize) % 3;
        diverge(&mut world, &[diverged]);
        wait(&mut world, 10, "outvoted peer", |world| {
            divergence(world, diverged) == Some(DivergenceState::Outvoted)
        });
        assert!(world.crash(diverged, Duration::from_millis(300)));
        wait(&mut world, 10, "restore", |world| {
            restores(world, diverged) > 0
        });
        settle(&mut world);
    }
}

#[test]
#[ignore = "slow"]
fn a_tie_of_digests_stops_applies_until_the_missing_voter_returns() {
    for seed in 0..scaled(2, 6) {
        let (mut world, leader) = group(seed, |_| ());
        let (other, away) = ((leader + 1) % 3, (leader + 2) % 3);
        let diverged = [leader, other][seed as usize % 2];
        diverge(&mut world, &[diverged]);
        let paths = world.ways_of(away);
        world.cut(&paths);
        wait_for_dispute(&mut world, &[leader, other, 3]);
        let applied = |world: &World| [leader, other, 3].map(|it| world.view(it).unwrap().applied);
        let before = applied(&world);
        let action = Action::Insert { key: 1, size: 32 };
        let asked = world.ask(leader, action, Duration::from_secs(1)).unwrap();
        world.run_for(Duration::from_secs(20));
        assert_no_violation(&world);
        assert_eq!(applied(&world), before);
        assert!(!matches!(
            world.client_result(asked),
            Some(ClientResult::Written(_))
        ));
        assert_eq!(restores(&world, 4), 0, "a disputed state was restored");
        world.mend(&paths);
        wait(&mut world, 20, "restores", |world| {
            restores(world, diverged) > 0 && restores(world, 4) > 0
        });
        write_with_retries(&mut world, diverged, 1);
        settle(&mut world);
    }
}

#[test]
#[ignore = "slow"]
fn an_operator_resolves_a_three_way_dispute_by_removing_two_voters() {
    for seed in 0..scaled(2, 6) {
        let (mut world, leader) = group(seed, on_disk);
        let right = (leader + seed as usize) % 3;
        let wrong = [(right + 1) % 3, (right + 2) % 3];
        diverge(&mut world, &wrong);
        wait_for_dispute(&mut world, &[0, 1, 2, 3]);
        // A restart does not resolve the dispute.
        let away = Duration::from_millis(100);
        assert!(world.crash(wrong[0], away));
        world.run_for(Duration::from_secs(5));
        wait_for_dispute(&mut world, &[0, 1, 2, 3]);
        for peer in wrong {
            assert_eq!(divergence(&world, right), Some(DivergenceState::Disputed));
            let asked = world.leave(peer, false, Duration::from_secs(20)).unwrap();
            wait(&mut world, 30, "leave", |world| {
                world.granted(asked).is_some()
            });
            world.inject(FaultKind::WipedDisk { peer, away });
        }
        write_with_retries(&mut world, right, 1);
        wait(&mut world, 20, "restore", |world| restores(world, 4) > 0);
        assert_no_violation(&world);
    }
}

/// Regression: a returning peer's old digests stalled peers that had discarded that tally.
#[test]
fn a_stale_dispute_does_not_stall_peers_whose_digests_have_since_matched() {
    let (mut world, leader) = group(1, |scenario| {
        scenario.profile.reserve_entries = 100_000;
    });
    // The state is smaller than the log, so the late peer restores a snapshot each time.
    (0..3).for_each(|_| write(&mut world, leader, 0..25, 20_000));
    let (diverged, other) = ((leader + 1) % 3, (leader + 2) % 3);
    diverge(&mut world, &[diverged]);
    let apart = world.ways_of(other);
    world.cut(&apart);
    wait_for_dispute(&mut world, &[leader, diverged]);
    let paths = world.ways_of(diverged);
    world.cut(&paths);
    world.mend(&apart);
    for round in 0..=quorate_core::limits::TALLIES + 1 {
        wait(&mut world, 30, "restore", |it| restores(it, 4) > round);
        assert!(world.crash(4, Duration::from_secs(4)));
    }
    assert_eq!(
        divergence(&world, diverged),
        Some(DivergenceState::Disputed)
    );
    world.mend(&paths);
    wait(&mut world, 20, "restore", |world| {
        assert_eq!(
            [divergence(world, leader), divergence(world, other)],
            [None; 2]
        );
        restores(world, diverged) > 0
    });
}

/// The diverged peer gets the deciding digest only through the leader, and the voter that computed
/// that digest never returns.
#[test]
fn a_peer_outvoted_by_a_relayed_digest_blocks_no_writes_and_restores_later() {
    for seed in 0..scaled(1, 4) {
        let (mut world, leader) = group(seed, |scenario| {
            scenario.profile.replace_after = Duration::from_secs(15);
        });
        let (diverged, witness) = ((leader + 1) % 3, (leader + 2) % 3);
        diverge(&mut world, &[diverged]);
        world.cut(&[(witness, diverged)]);
        wait_for_dispute(&mut world, &[diverged]);
        let paths = world.ways_of(witness);
        world.run_for(Duration::from_millis(20));
        world.cut(&paths);
        world.transfer(leader, Some(diverged), Duration::from_millis(100));
        world.run_for(Duration::from_secs(3));
        write(&mut world, leader, 0..1, 100);
        assert_eq!(
            divergence(&world, diverged),
            Some(DivergenceState::Disputed)
        );
        wait(&mut world, 40, "restore", |world| {
            restores(world, diverged) > 0
        });
        write_with_retries(&mut world, diverged, 1);
        assert_no_violation(&world);
    }
}

/// Partitions and crashes lose digests during the comparison.
#[test]
fn a_diverged_state_is_replaced_despite_partitions_and_crashes() {
    for seed in 0..scaled(1, 4) {
        let mut random = Random::new(seed, PeerId([0; 32]));
        let mut below = |bound| random.draw(Purpose::Run) % bound;
        let (mut world, _) = group(seed, on_disk);
        let diverged = below(3) as usize;
        diverge(&mut world, &[diverged]);
        for _ in 0..8 {
            let paths = [0; 3]
                .map(|_| below(4) as usize)
                .map(|from| (from, (from + 1 + below(3) as usize) % 4));
            world.cut(&paths);
            let lasts = 4 << below(9);
            world.run_for(Duration::from_millis(lasts));
            world.crash(below(5) as usize, Duration::from_millis(below(500)));
            world.mend(&paths);
        }
        wait(&mut world, 30, "restore", |world| {
            restores(world, diverged) > 0 && (0..5).all(|peer| divergence(world, peer).is_none())
        });
        settle(&mut world);
    }
}
