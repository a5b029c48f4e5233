//! A lost majority, a rebuilt first machine, and the split brains that follow from them.

use std::time::Duration;

use quorate_core::{Bootstrap, CheckpointPolicy, GenesisId, GroupEvent};
use quorate_sim::{Action, Storage, World};

use crate::{
    cluster::{assert_no_violation, events, settle, wait, world, write, write_with_retries},
    scaled,
};

/// Returns a settled group on disks, with a checkpoint and some entries after it.
fn group(seed: u64, modes: &[Bootstrap], checkpoint_every: u64) -> World {
    let mut world = world(seed, modes, |scenario| {
        scenario.apart = true;
        scenario.storage = Storage::Disk;
        scenario.profile.keep_log = true;
        scenario.profile.reserve_entries = 8;
        scenario.profile.checkpoints = Some(CheckpointPolicy {
            entries: Some(checkpoint_every),
            ..CheckpointPolicy::default()
        });
    });
    settle(&mut world);
    write(&mut world, 0, 0..70, 40);
    world.run_for(Duration::from_secs(4));
    write(&mut world, 0, 70..80, 40);
    settle(&mut world);
    world
}

fn history(world: &World, peer: usize) -> Option<GenesisId> {
    world.view(peer)?.genesis
}

fn items(world: &World, peer: usize) -> Vec<(Vec<u8>, Vec<u8>)> {
    let items = world.items(peer).unwrap().prefix(&[]);
    Vec::from_iter(items.map(|(key, value)| (key.to_vec(), value.to_bytes().to_vec())))
}

fn reports(world: &World, peer: usize) -> Vec<GenesisId> {
    let view = world.view(peer);
    view.map_or_else(Vec::new, |view| view.reported_conflicts().collect())
}

/// Checks that within 10 s every peer reports the history that it is not in.
#[track_caller]
fn all_report(world: &mut World, histories: [GenesisId; 2]) {
    wait(world, 10, "conflict on every member", |world| {
        (0..world.peers()).all(|peer| {
            let other = histories[usize::from(history(world, peer) == Some(histories[0]))];
            reports(world, peer) == [other]
        })
    });
}

#[track_caller]
fn none_reports(world: &mut World) {
    wait(world, 10, "end of the conflict", |world| {
        (0..world.peers()).all(|peer| reports(world, peer).is_empty())
    });
}

#[track_caller]
fn joins(world: &mut World, peer: usize, genesis: GenesisId) {
    wait(world, 30, "join", |world| {
        let view = world.view(peer);
        view.is_some_and(|view| view.genesis == Some(genesis) && view.history_status().is_used())
    });
}

/// Recovers a survivor and starts it; returns the new history.
fn recover(world: &mut World, peer: usize) -> GenesisId {
    world.recover_history(peer, None);
    world.start(peer);
    wait(world, 10, "leader", |world| {
        let view = world.view(peer);
        view.is_some_and(|view| view.leader == Some(view.me) && view.applied == view.last)
    });
    history(world, peer).unwrap()
}

#[test]
fn a_survivor_recovers_its_whole_log_and_new_peers_join() {
    for seed in 0..scaled(2, 8) {
        let checkpoint_every = [30, 10_000][seed as usize % 2];
        let mut world = group(seed, &[Bootstrap::Expect(3); 3], checkpoint_every);
        let (old, survivor) = (history(&world, 0).unwrap(), world.leader().unwrap());
        let acknowledged = items(&world, survivor);
        let lost = Vec::from_iter((0..3).filter(|peer| *peer != survivor));
        for peer in &lost {
            world.rebuild_machine(*peer, Bootstrap::Join);
        }
        let insert = Action::Insert { key: 500, size: 40 };
        world.ask(survivor, insert, Duration::from_secs(1));
        world.run_for(Duration::from_secs(2));
        let view = world.view(survivor).unwrap();
        assert_eq!(view.durable.since(view.commit), 1, "seed {seed}");

        let new = recover(&mut world, survivor);
        assert_ne!(new, old);
        let recovered = items(&world, survivor);
        assert!(acknowledged.iter().all(|item| recovered.contains(item)));
        assert_eq!(recovered.len(), acknowledged.len() + 1, "seed {seed}");
        for peer in &lost {
            world.start(*peer);
            joins(&mut world, *peer, new);
        }
        settle(&mut world);
        for peer in 0..3 {
            assert_eq!(items(&world, peer), recovered);
            assert!(world.items(peer).unwrap().epoch() > 0);
        }
        world.power_off(survivor);
        write_with_retries(&mut world, lost[0], 600);
        assert_no_violation(&world);
    }
}

#[test]
#[ignore = "slow"]
fn a_power_failure_during_recovery_leaves_the_old_history_or_the_new_one() {
    let mut outcomes = [0, 0];
    for (seed, syncs) in (0..6).flat_map(|seed| (0..4).map(move |syncs| (seed, syncs))) {
        let mut world = group(seed, &[Bootstrap::Expect(3); 3], 30);
        let (old, before) = (history(&world, 0), items(&world, 0));
        world.power_off(1);
        world.power_off(2);
        world.recover_history(0, Some(syncs));
        world.start(0);
        world.run_for(Duration::from_millis(500));
        outcomes[usize::from(history(&world, 0) == old)] += 1;
        recover(&mut world, 0);
        assert_eq!(items(&world, 0), before, "seed {seed}, {syncs} fsyncs");
        assert_no_violation(&world);
    }
    assert!(outcomes.iter().all(|count| *count > 0), "{outcomes:?}");
}

#[test]
fn an_old_member_without_a_quorum_reports_the_conflict_and_steps_aside() {
    for seed in 0..scaled(2, 6) {
        let checkpoint_every = [30, 10_000][seed as usize % 2];
        let mut world = group(seed, &[Bootstrap::Expect(3); 3], checkpoint_every);
        let old = history(&world, 0).unwrap();
        world.rebuild_machine(1, Bootstrap::Join);
        world.power_off(2);
        let new = recover(&mut world, 0);
        world.start(1);
        joins(&mut world, 1, new);
        let term = world.view(0).unwrap().ballot.term;

        // Peer 1 can learn of the old history only from peer 0.
        world.cut(&[(1, 2), (2, 1)]);
        world.start(2);
        all_report(&mut world, [old, new]);
        write(&mut world, 1, 100..110, 40);
        assert_eq!(world.view(0).unwrap().ballot.term, term, "seed {seed}");
        assert_eq!(history(&world, 2), Some(old));

        world.mend(&[(1, 2), (2, 1)]);
        world.step_aside(2);
        world.start(2);
        joins(&mut world, 2, new);
        none_reports(&mut world);
        settle(&mut world);
        assert_eq!(items(&world, 2), items(&world, 0));
        let ended = events(&world, 1, |event| match event {
            GroupEvent::ConflictEnded { other } => Some(*other),
            _ => None,
        });
        assert_eq!(ended, [old]);
    }
}

#[test]
fn an_unnecessary_recovery_blocks_no_writes_and_can_be_undone() {
    for seed in 0..scaled(2, 6) {
        let mut world = group(seed, &[Bootstrap::Expect(3); 3], 30);
        let (old, voter) = (history(&world, 0).unwrap(), world.member(0));
        let new = recover(&mut world, 0);
        all_report(&mut world, [old, new]);
        write_with_retries(&mut world, 0, 100);
        write_with_retries(&mut world, 1, 200);

        world.step_aside(0);
        world.start(0);
        assert_ne!(world.member(0), voter, "it has forgotten its promises");
        joins(&mut world, 0, old);
        none_reports(&mut world);
        settle(&mut world);
        assert_eq!(items(&world, 0), items(&world, 1));
    }
}

#[test]
fn a_peer_that_stepped_aside_neither_returns_nor_bootstraps_nor_harms_its_old_history() {
    let mut world = group(1, &[Bootstrap::Expect(3); 3], 10_000);
    let old = history(&world, 0);
    world.step_aside(0);
    // After a restart without a quorum, peer 1 does not know that its history is used.
    world.power_off(1);
    world.power_off(2);
    world.start(0);
    world.start(1);
    world.run_for(Duration::from_secs(10));
    assert_eq!(history(&world, 1), old);
    world.start(2);
    write_with_retries(&mut world, 1, 100);
    world.run_for(Duration::from_secs(10));
    assert!(world.view(0).unwrap().has_stepped_aside());
    assert_no_violation(&world);
}

/// Rebuilds the first of five machines, which bootstraps again while it is cut off.
fn rebuilt(seed: u64) -> (World, [GenesisId; 2]) {
    let mut modes = [Bootstrap::Join; 5];
    modes[0] = Bootstrap::Alone;
    let mut world = group(seed, &modes, 30);
    let old = history(&world, 0).unwrap();
    world.rebuild_machine(0, Bootstrap::Alone);
    world.cut(&world.ways_of(0));
    world.start(0);
    wait(&mut world, 10, "second history", |world| {
        world.view(0).is_some_and(|view| view.leader.is_some())
    });
    write_with_retries(&mut world, 1, 100);
    let new = history(&world, 0).unwrap();
    (world, [old, new])
}

#[test]
fn a_rebuilt_first_machine_without_writes_rejoins() {
    for seed in 0..4 {
        let (mut world, [old, _]) = rebuilt(seed);
        world.mend(&world.ways_of(0));
        joins(&mut world, 0, old);
        none_reports(&mut world);
        settle(&mut world);
    }
}

#[test]
fn a_rebuilt_first_machine_with_writes_is_reported_by_members_that_cannot_reach_it() {
    for seed in 0..4 {
        let (mut world, histories) = rebuilt(seed);
        write(&mut world, 0, 200..205, 40);
        // One follower reaches the rebuilt machine, and another one reaches only the leader.
        let leads = |peer: &usize| world.view(*peer).unwrap().leader == world.member(*peer);
        let followers = Vec::from_iter((1..5).filter(|peer| !leads(peer)));
        let (witness, remote) = (followers[0], followers[1]);
        let link = [(0, witness), (witness, 0)];
        world.cut(&[(witness, remote), (remote, witness)]);
        world.mend(&link);
        all_report(&mut world, histories);
        write(&mut world, remote, 300..305, 40);
        write(&mut world, 0, 400..405, 40);

        world.cut(&link);
        none_reports(&mut world);
        assert_no_violation(&world);
    }
}
