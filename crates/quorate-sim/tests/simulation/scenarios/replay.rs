//! A lagging peer replays missing entries from other followers, and falls back to the leader.

use std::{collections::BTreeSet, time::Duration};

use quorate_core::{Bootstrap, GroupEvent, PeerId, Refusal};
use quorate_sim::{FaultKind, Storage, World};

use crate::{
    cluster::{events, restores, settle, wait, world, write},
    scaled,
};

const LONG: Duration = Duration::from_secs(600);

/// Restarts one of five voters after it has missed `missed` entries. Returns the world, that voter
/// and the three other followers.
fn gap(seed: u64, missed: u32) -> (World, usize, [usize; 3]) {
    let mut world = world(seed, &[Bootstrap::Expect(5); 5], |scenario| {
        scenario.storage = Storage::Disk;
        scenario.profile.keep_log = true;
        scenario.profile.batch_bytes = 16 << 10;
    });
    settle(&mut world);
    let leader = world.leader().expect("a leader");
    let late = (leader + 1) % 5;
    assert!(world.kill(late));
    write(&mut world, leader, 0..missed, 1_000);
    let others = [2, 3, 4].map(|next| (leader + next) % 5);
    world.run_for(Duration::from_millis(100));
    // The peer must be linked to the other followers before the leader hears from it.
    let paths = [(late, leader), (leader, late)];
    world.cut(&paths);
    world.start(late);
    wait(&mut world, 10, "links", |world| {
        let members = world.view(late).map(|view| view.members());
        members.is_some_and(|all| all.iter().filter(|it| it.linked).count() == 3)
    });
    world.mend(&paths);
    (world, late, others)
}

/// Waits for the replay. Returns the sender and the entry count of each batch from a follower.
fn wait_for_replay(world: &mut World, late: usize) -> Vec<(PeerId, u64)> {
    let leader = world.leader().expect("a leader");
    let applied = |world: &World, peer| world.view(peer).map(|view| view.applied);
    let wanted = applied(world, leader);
    wait(world, 10, "replay", |world| applied(world, late) >= wanted);
    assert_eq!(restores(world, late), 0);
    events(world, late, |event| match event {
        GroupEvent::Replayed { from, entries, .. } => Some((*from, *entries)),
        _ => None,
    })
}

#[test]
fn a_large_gap_is_replayed_from_all_followers_without_duplicates() {
    for seed in 0..scaled(1, 4) {
        let (mut world, late, _) = gap(seed, 600);
        let batches = wait_for_replay(&mut world, late);
        let from: BTreeSet<_> = batches.iter().map(|(from, _)| *from).collect();
        assert_eq!(from.len(), 3);
        // The leader's probe carries the first entries.
        let entries: u64 = batches.iter().map(|(_, entries)| entries).sum();
        assert!((570..=600).contains(&entries), "{entries}");
        settle(&mut world);
    }
}

#[test]
fn a_small_gap_is_replayed_from_the_leader() {
    let (mut world, late, _) = gap(1, 10);
    assert_eq!(wait_for_replay(&mut world, late), []);
}

#[test]
fn a_provider_of_wrong_entries_is_reported_and_the_replay_completes() {
    for seed in 0..scaled(1, 4) {
        let (mut world, late, [_, peer, _]) = gap(seed, 600);
        world.inject(FaultKind::WrongChunks {
            peer,
            chance: 1_000_000,
            lasts: LONG,
        });
        let liar = world.member(peer).unwrap().peer;
        let batches = wait_for_replay(&mut world, late);
        assert!(batches.iter().all(|(from, _)| *from != liar));
        let named = events(&world, late, |event| match event {
            GroupEvent::ProviderSetAside { peer, reason } => Some((*peer, *reason)),
            _ => None,
        });
        assert_eq!(named, [(liar, Refusal::WrongChunk)]);
        settle(&mut world);
    }
}

#[test]
fn a_silent_provider_costs_one_timeout() {
    for seed in 0..scaled(1, 4) {
        let (mut world, late, [silent, ..]) = gap(seed, 600);
        world.cut(&[(silent, late)]);
        wait(&mut world, 10, "referral", |world| {
            world.marks().contains_key("referral.sent")
        });
        let began = world.now();
        wait_for_replay(&mut world, late);
        let took = world.now() - began;
        assert!((300..800).contains(&took.as_millis()), "{took:?}");
    }
}

#[test]
fn a_short_outage_does_not_restart_the_delegations() {
    let (mut world, late, _) = gap(1, 600);
    world.set_bandwidth(late, None, Some(500_000));
    wait(&mut world, 10, "first entries", |world| {
        world.marks().contains_key("referral.appended")
    });
    let timeouts = |world: &World| world.marks().get("raft.entries_without_an_answer").copied();
    let (before, ways) = (timeouts(&world), world.ways_of(late));
    world.cut(&ways);
    world.run_for(Duration::from_millis(1_500));
    let leader = world.leader().expect("a leader");
    assert!(world.view(late).unwrap().applied < world.view(leader).unwrap().applied);
    assert_eq!(timeouts(&world), before);
    world.mend(&ways);
    wait_for_replay(&mut world, late);
}

#[test]
fn a_delegated_replay_survives_a_leader_crash() {
    for seed in 0..scaled(1, 4) {
        let (mut world, late, _) = gap(seed, 600);
        // Without a limit, the replay can end between two looks at the marks.
        world.set_bandwidth(late, None, Some(2_000_000));
        wait(&mut world, 10, "referral", |world| {
            world.marks().contains_key("referral.sent")
        });
        let leader = world.leader().expect("a leader");
        assert!(world.view(late).unwrap().applied < world.view(leader).unwrap().applied);
        assert!(world.crash(leader, Duration::from_secs(2)));
        world.run_for(Duration::from_secs(3));
        settle(&mut world);
        assert_eq!(restores(&world, late), 0);
    }
}
