//! States that differ at a marker: the minority fetches the others', and without a majority nobody
//! goes on.

use std::time::Duration;

use quorate_core::{
    Bootstrap, CheckpointPolicy, DivergenceState, GroupEvent, PeerId, Purpose, Random,
};
use quorate_sim::{Action, ClientResult, FaultKind, PeerPlan, Scenario, Storage, World};

use crate::{
    cluster::{Load, events, restores, settle, sound, wait, world, write, write_at_last},
    scaled,
};

/// Three voters and a learner with more than their logs keep; peer 4 comes when it is started.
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
    let leader = world.leader().expect("it has written");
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

/// Has these peers differ, each in its own way and in its checkpoints too, and a late one come.
fn diverge(world: &mut World, peers: &[usize]) {
    peers.iter().for_each(|peer| world.diverge(*peer));
    let leader = world.leader().expect("it has written");
    for _ in 0..3 {
        write(world, leader, 0..110, 100);
        world.run_for(Duration::from_secs(4));
    }
    world.start(4);
}

fn doubt(world: &World, peer: usize) -> Option<DivergenceState> {
    Some(world.view(peer)?.divergence()?.0)
}

fn all_dispute(world: &mut World, peers: &[usize]) {
    let disputes = |world: &World, peer| doubt(world, peer) == Some(DivergenceState::Disputed);
    wait(world, 10, "dispute", |world| {
        peers.iter().all(|peer| disputes(world, *peer))
    });
}

#[test]
fn whoever_differs_from_most_voters_fetches_the_difference_and_nobody_else_does() {
    for seed in 0..scaled(3, 12) {
        let (mut world, leader) = group(seed, |it| {
            if seed % 2 == 0 {
                on_disk(it)
            }
        });
        let odd = [leader, (leader + 1) % 3, 3][seed as usize % 3];
        let member = world.member(odd).unwrap();
        diverge(&mut world, &[odd]);
        wait(&mut world, 10, "finding", |world| {
            doubt(world, odd) == Some(DivergenceState::Outvoted)
        });
        assert_ne!(world.leader(), Some(odd));
        Load::new(&[0, 1, 2]).until(&mut world, 10, "restore", |world| restores(world, odd) > 0);
        settle(&mut world);
        assert_eq!(world.member(odd), Some(member));
        let bytes = events(&world, odd, |event| match event {
            GroupEvent::RestoreProgress { bytes, .. } => Some(*bytes),
            _ => None,
        });
        assert!(bytes.iter().sum::<u64>() < 60_000, "{bytes:?} of 120,000");
        for peer in (0..4).filter(|peer| *peer != odd) {
            assert_eq!((restores(&world, peer), doubt(&world, peer)), (0, None));
            let stopped = |it: &GroupEvent| matches!(it, GroupEvent::InDoubt { .. }).then_some(());
            let named = |event: &GroupEvent| match event {
                GroupEvent::Diverged { peer, .. } => Some(*peer),
                _ => None,
            };
            match odd {
                3 => assert_eq!(events(&world, peer, stopped), [], "for a learner"),
                _ => assert_eq!(events(&world, peer, named), [member.peer]),
            }
        }
    }
}

#[test]
fn a_start_from_a_checkpoint_of_the_wrong_state_does_not_make_it_the_right_one() {
    for seed in 0..scaled(2, 6) {
        let (mut world, leader) = group(seed, on_disk);
        let odd = (leader + seed as usize) % 3;
        diverge(&mut world, &[odd]);
        wait(&mut world, 10, "finding", |world| {
            doubt(world, odd) == Some(DivergenceState::Outvoted)
        });
        assert!(world.crash(odd, Duration::from_millis(300)));
        wait(&mut world, 10, "restore", |world| restores(world, odd) > 0);
        settle(&mut world);
    }
}

#[test]
fn without_a_majority_nobody_applies_until_the_missing_voter_has_spoken() {
    for seed in 0..scaled(2, 6) {
        let (mut world, leader) = group(seed, |_| ());
        let (other, away) = ((leader + 1) % 3, (leader + 2) % 3);
        let odd = [leader, other][seed as usize % 2];
        diverge(&mut world, &[odd]);
        let ways = world.ways_of(away);
        world.cut(&ways);
        all_dispute(&mut world, &[leader, other, 3]);
        let applied = |world: &World| [leader, other, 3].map(|it| world.view(it).unwrap().applied);
        let before = applied(&world);
        let action = Action::Insert { key: 1, size: 32 };
        let asked = world.ask(leader, action, Duration::from_secs(1)).unwrap();
        world.run_for(Duration::from_secs(20));
        sound(&world);
        assert_eq!(applied(&world), before);
        assert!(!matches!(
            world.client_result(asked),
            Some(ClientResult::Written(_))
        ));
        assert_eq!(restores(&world, 4), 0, "one of the two was believed");
        world.mend(&ways);
        wait(&mut world, 20, "restores", |world| {
            restores(world, odd) > 0 && restores(world, 4) > 0
        });
        write_at_last(&mut world, odd, 1);
        settle(&mut world);
    }
}

#[test]
fn of_three_states_the_one_stays_that_an_operator_leaves() {
    for seed in 0..scaled(2, 6) {
        let (mut world, leader) = group(seed, on_disk);
        let right = (leader + seed as usize) % 3;
        let wrong = [(right + 1) % 3, (right + 2) % 3];
        diverge(&mut world, &wrong);
        all_dispute(&mut world, &[0, 1, 2, 3]);
        // To start one again decides nothing.
        let away = Duration::from_millis(100);
        assert!(world.crash(wrong[0], away));
        world.run_for(Duration::from_secs(5));
        all_dispute(&mut world, &[0, 1, 2, 3]);
        for peer in wrong {
            assert_eq!(doubt(&world, right), Some(DivergenceState::Disputed));
            let asked = world.leave(peer, false, Duration::from_secs(20)).unwrap();
            wait(&mut world, 30, "leave", |world| {
                world.granted(asked).is_some()
            });
            world.inject(FaultKind::WipedDisk { peer, away });
        }
        write_at_last(&mut world, right, 1);
        wait(&mut world, 20, "restore", |world| restores(world, 4) > 0);
        sound(&world);
    }
}

/// Who comes back with what it heard long ago once stopped those who had forgotten the rest.
#[test]
fn an_old_dispute_stops_nobody_who_was_borne_out_since() {
    let (mut world, leader) = group(1, |scenario| {
        scenario.profile.reserve_entries = 100_000;
    });
    // A state that is cheaper than its log, so that the late peer restores each time.
    (0..3).for_each(|_| write(&mut world, leader, 0..25, 20_000));
    let (odd, other) = ((leader + 1) % 3, (leader + 2) % 3);
    diverge(&mut world, &[odd]);
    let apart = world.ways_of(other);
    world.cut(&apart);
    all_dispute(&mut world, &[leader, odd]);
    let ways = world.ways_of(odd);
    world.cut(&ways);
    world.mend(&apart);
    for round in 0..=quorate_core::limits::TALLIES + 1 {
        wait(&mut world, 30, "restore", |it| restores(it, 4) > round);
        assert!(world.crash(4, Duration::from_secs(4)));
    }
    assert_eq!(doubt(&world, odd), Some(DivergenceState::Disputed));
    world.mend(&ways);
    wait(&mut world, 20, "restore", |world| {
        assert_eq!([doubt(world, leader), doubt(world, other)], [None; 2]);
        restores(world, odd) > 0
    });
}

/// The deciding digest reaches the odd one through a third voter only, and its owner never returns.
#[test]
fn who_knows_the_majority_by_hearsay_lets_another_lead_and_restores_after_a_recount() {
    for seed in 0..scaled(1, 4) {
        let (mut world, leader) = group(seed, |scenario| {
            scenario.profile.replace_after = Duration::from_secs(15);
        });
        let (odd, witness) = ((leader + 1) % 3, (leader + 2) % 3);
        diverge(&mut world, &[odd]);
        world.cut(&[(witness, odd)]);
        all_dispute(&mut world, &[odd]);
        let ways = world.ways_of(witness);
        world.run_for(Duration::from_millis(20));
        world.cut(&ways);
        world.transfer(leader, Some(odd), Duration::from_millis(100));
        world.run_for(Duration::from_secs(3));
        write(&mut world, leader, 0..1, 100);
        assert_eq!(doubt(&world, odd), Some(DivergenceState::Disputed));
        wait(&mut world, 40, "restore", |world| restores(world, odd) > 0);
        write_at_last(&mut world, odd, 1);
        sound(&world);
    }
}

/// Digests are lost on cut ways and forgotten in crashes while they are compared.
#[test]
fn one_wrong_state_is_replaced_under_cuts_and_crashes() {
    for seed in 0..scaled(1, 4) {
        let mut random = Random::new(seed, PeerId([0; 32]));
        let mut below = |bound| random.draw(Purpose::Run) % bound;
        let (mut world, _) = group(seed, on_disk);
        let odd = below(3) as usize;
        diverge(&mut world, &[odd]);
        for _ in 0..8 {
            let ways = [0; 3]
                .map(|_| below(4) as usize)
                .map(|from| (from, (from + 1 + below(3) as usize) % 4));
            world.cut(&ways);
            let lasts = 4 << below(9);
            world.run_for(Duration::from_millis(lasts));
            world.crash(below(5) as usize, Duration::from_millis(below(500)));
            world.mend(&ways);
        }
        wait(&mut world, 30, "restore", |world| {
            restores(world, odd) > 0 && (0..5).all(|peer| doubt(world, peer).is_none())
        });
        settle(&mut world);
    }
}
