//! A gap within the log is filled by whoever has the entries, and by the leader if nobody does.

use std::{collections::BTreeSet, time::Duration};

use quorate_core::{Bootstrap, GroupEvent, PeerId, Refusal};
use quorate_sim::{FaultKind, Storage, World};

use crate::{
    cluster::{events, restores, settle, wait, world, write},
    scaled,
};

const LONG: Duration = Duration::from_secs(600);

/// Five voters, of which one was off while `missed` entries were written, and the three that
/// neither lead nor were.
fn gap(seed: u64, missed: u32) -> (World, usize, [usize; 3]) {
    let mut world = world(seed, &[Bootstrap::Expect(5); 5], |scenario| {
        scenario.storage = Storage::Disk;
        scenario.profile.keep_log = true;
        scenario.profile.batch_bytes = 16 << 10;
    });
    settle(&mut world);
    let leader = world.leader().expect("it has settled");
    let late = (leader + 1) % 5;
    assert!(world.kill(late));
    write(&mut world, leader, 0..missed, 1_000);
    let others = [2, 3, 4].map(|next| (leader + next) % 5);
    world.run_for(Duration::from_millis(100));
    // It has its links to the others by the time that the leader hears it.
    let ways = [(late, leader), (leader, late)];
    world.cut(&ways);
    world.start(late);
    wait(&mut world, 10, "links", |world| {
        let members = world.view(late).map(|view| view.members());
        members.is_some_and(|all| all.iter().filter(|it| it.linked).count() == 3)
    });
    world.mend(&ways);
    (world, late, others)
}

/// Waits until the gap is filled, and returns who but the leader brought how many entries.
fn filled(world: &mut World, late: usize) -> Vec<(PeerId, u64)> {
    let leader = world.leader().expect("nothing has happened to it");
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
fn a_large_gap_comes_from_all_the_others_and_each_entry_once() {
    for seed in 0..scaled(1, 4) {
        let (mut world, late, _) = gap(seed, 600);
        let brought = filled(&mut world, late);
        let from: BTreeSet<_> = brought.iter().map(|(from, _)| *from).collect();
        assert_eq!(from.len(), 3);
        // The first few come with the leader's probe.
        let entries: u64 = brought.iter().map(|(_, entries)| entries).sum();
        assert!((570..=600).contains(&entries), "{entries}");
        settle(&mut world);
    }
}

#[test]
fn who_missed_ten_entries_gets_them_from_the_leader() {
    let (mut world, late, _) = gap(1, 10);
    assert_eq!(filled(&mut world, late), []);
}

#[test]
fn who_replays_other_entries_is_named_and_the_leader_sends_the_right_ones() {
    for seed in 0..scaled(1, 4) {
        let (mut world, late, [_, peer, _]) = gap(seed, 600);
        world.inject(FaultKind::WrongChunks {
            peer,
            chance: 1_000_000,
            lasts: LONG,
        });
        let liar = world.member(peer).unwrap().peer;
        let brought = filled(&mut world, late);
        assert!(brought.iter().all(|(from, _)| *from != liar));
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
        wait(&mut world, 10, "referral", |world| {
            world.marks().contains_key("referral.sent")
        });
        world.cut(&[(silent, late)]);
        let began = world.now();
        filled(&mut world, late);
        let took = world.now() - began;
        assert!((400..800).contains(&took.as_millis()), "{took:?}");
    }
}

#[test]
fn a_gap_is_filled_although_who_referred_it_dies_with_its_answers_under_way() {
    for seed in 0..scaled(1, 4) {
        let (mut world, late, _) = gap(seed, 600);
        wait(&mut world, 10, "referral", |world| {
            world.marks().contains_key("referral.sent")
        });
        let leader = world.leader().expect("it refers");
        assert!(world.view(late).unwrap().applied < world.view(leader).unwrap().applied);
        assert!(world.crash(leader, Duration::from_secs(2)));
        world.run_for(Duration::from_secs(3));
        settle(&mut world);
        assert_eq!(restores(&world, late), 0);
    }
}
