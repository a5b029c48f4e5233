//! Two histories of one group meet: one dissolves, or both report a split brain.

use std::time::Duration;

use quorate_core::{Bootstrap, GenesisId, GroupEvent, HistoryStatus};
use quorate_sim::{Action, Storage, World};

use crate::{
    cluster::{assert_no_violation, events, settle, wait, world, write},
    scaled,
};

/// Partitions peers 0 to 2 from the rest, and waits until each side has a history and a leader.
fn split_brain(seed: u64, modes: &[Bootstrap], storage: Storage) -> World {
    let mut world = world(seed, modes, |scenario| {
        scenario.apart = true;
        scenario.storage = storage;
        scenario.profile.keep_log = storage == Storage::Disk;
    });
    cut(&mut world, 3);
    wait(&mut world, 20, "two led histories", |world| {
        let led = |peer| world.view(peer).is_some_and(|view| view.leader.is_some());
        (0..world.peers()).all(led) && history(world, 0) != history(world, world.peers() - 1)
    });
    world
}

/// Cuts the first `count` peers off from the rest.
fn cut(world: &mut World, count: usize) {
    let paths = paths(world, count);
    world.cut(&paths);
}

fn heal(world: &mut World, count: usize) {
    let paths = paths(world, count);
    world.mend(&paths);
}

fn paths(world: &World, count: usize) -> Vec<(usize, usize)> {
    let across = |one| (count..world.peers()).flat_map(move |two| [(one, two), (two, one)]);
    (0..count).flat_map(across).collect()
}

fn history(world: &World, peer: usize) -> Option<GenesisId> {
    world.view(peer)?.genesis
}

/// Returns the old and the new history of each `Dissolved` event of a peer.
fn dissolved(world: &World, peer: usize) -> Vec<(GenesisId, GenesisId)> {
    events(world, peer, |event| match event {
        GroupEvent::Dissolved { genesis, into } => Some((*genesis, *into)),
        _ => None,
    })
}

fn marked(world: &World, mark: &str) -> bool {
    world.marks().contains_key(mark)
}

/// Three peers bootstrap on each side.
const TWO_GROUPS: [Bootstrap; 6] = [Bootstrap::Expect(3); 6];

/// One peer bootstraps on each side, and two peers join the first side.
const TWO_ALONE: [Bootstrap; 4] = [
    Bootstrap::Alone,
    Bootstrap::Join,
    Bootstrap::Join,
    Bootstrap::Alone,
];

#[test]
fn the_empty_history_with_the_higher_id_dissolves() {
    for seed in 0..6 {
        for storage in [Storage::Memory, Storage::Disk] {
            let mut world = split_brain(seed, &TWO_GROUPS, storage);
            let (one, two) = (history(&world, 0).unwrap(), history(&world, 5).unwrap());
            heal(&mut world, 3);
            settle(&mut world);
            assert_eq!(history(&world, 0), Some(one.min(two)));
            assert!(marked(&world, "meeting.dissolve_higher_id"));
            let gone = if one < two { 3..6 } else { 0..3 };
            for peer in gone {
                assert_eq!(dissolved(&world, peer), [(one.max(two), one.min(two))]);
            }
        }
    }
}

#[test]
fn an_empty_history_dissolves_into_one_with_writes() {
    for seed in 0..6 {
        let mut world = split_brain(seed, &TWO_ALONE, Storage::Memory);
        let used = usize::try_from(seed % 2 * 3).unwrap();
        write(&mut world, used, 0..20, 30);
        let stays = history(&world, used);
        heal(&mut world, 3);
        settle(&mut world);
        assert_eq!(history(&world, 3 - used), stays);
        assert!(marked(&world, "meeting.dissolve_into_used"));
        assert_eq!(world.view(0).unwrap().history_status(), HistoryStatus::Used);
        write(&mut world, 3 - used, 0..5, 30);
    }
}

#[test]
fn two_histories_with_writes_stay_available_and_report_a_conflict() {
    let mut world = split_brain(3, &TWO_GROUPS, Storage::Memory);
    write(&mut world, 0, 0..10, 30);
    write(&mut world, 5, 0..10, 30);
    let before = (history(&world, 0), history(&world, 5));
    heal(&mut world, 3);
    settle(&mut world);
    assert_eq!((history(&world, 0), history(&world, 5)), before);
    for peer in 0..6 {
        let other = history(&world, if peer < 3 { 5 } else { 0 }).unwrap();
        let reported = events(&world, peer, |event| match event {
            GroupEvent::Conflict { other } => Some(*other),
            _ => None,
        });
        assert_eq!(reported, [other], "peer {peer}");
        write(&mut world, peer, 20..25, 30);
    }
    // The conflict ends when the other history is unreachable.
    cut(&mut world, 3);
    wait(&mut world, 10, "end of the conflict", |world| {
        (0..6).all(|peer| {
            world
                .view(peer)
                .is_some_and(|view| view.conflicts().is_empty())
        })
    });
    assert_no_violation(&world);
}

#[test]
fn a_returning_member_learns_that_its_history_has_dissolved() {
    for storage in [Storage::Memory, Storage::Disk] {
        let mut reported = 0;
        for seed in 0..8 {
            let mut world = split_brain(seed, &TWO_GROUPS, storage);
            let (one, two) = (history(&world, 0).unwrap(), history(&world, 5).unwrap());
            let late = if one < two { 4 } else { 1 };
            let away = world.ways_of(late);
            world.cut(&away);
            heal(&mut world, 3);
            wait(&mut world, 20, "end of one history", |world| {
                (0..6).all(|peer| peer == late || history(world, peer) == Some(one.min(two)))
            });
            assert_eq!(history(&world, late), Some(one.max(two)));
            // Long enough to campaign.
            world.run_for(Duration::from_millis(200 * seed));
            world.mend(&away);
            settle(&mut world);
            reported += u32::from(marked(&world, "meeting.late_member_told"));
        }
        assert!(reported > 0, "nobody was told ({storage:?})");
    }
}

#[test]
fn a_peer_that_crashes_while_its_history_dissolves_joins_the_other_history() {
    for seed in (0..60).step_by(scaled(3, 1)) {
        let mut world = split_brain(seed % 4, &TWO_GROUPS, Storage::Disk);
        let (one, two) = (history(&world, 0).unwrap(), history(&world, 5).unwrap());
        let first = if one < two { 3 } else { 0 };
        heal(&mut world, 3);
        world.run_for(Duration::from_micros(seed * 2_300));
        // Crash one member of the dissolving history, or all of them.
        for peer in first..first + 3 {
            if seed % 4 == 3 || peer == first + usize::try_from(seed % 4).unwrap() {
                world.crash(peer, Duration::from_millis(30 + seed * 7));
            }
        }
        settle(&mut world);
        assert_eq!(history(&world, first), Some(one.min(two)));
    }
}

#[test]
fn three_empty_histories_converge_on_the_lowest_id() {
    for seed in 0..10 {
        let modes = [Bootstrap::Alone; 3];
        let mut world = world(seed, &modes, |scenario| scenario.apart = true);
        let alone = [(0, 1), (1, 0), (1, 2), (2, 1), (0, 2), (2, 0)];
        world.cut(&alone);
        wait(&mut world, 5, "three histories", |world| {
            (0..3).all(|peer| world.view(peer).is_some_and(|view| view.leader.is_some()))
        });
        let mut ids: Vec<_> = (0..3).filter_map(|peer| history(&world, peer)).collect();
        // Two histories meet first. The third may arrive while one of them is dissolving.
        let first = usize::try_from(seed % 3).unwrap() * 2;
        world.mend(&alone[first..first + 2]);
        world.run_for(Duration::from_millis(seed * 30));
        let mut rest = alone.to_vec();
        rest.drain(first..first + 2);
        world.mend(&rest);
        settle(&mut world);
        ids.sort_unstable();
        assert_eq!(history(&world, 0), Some(ids[0]));
    }
}

#[test]
fn no_peer_bootstraps_again_while_the_surviving_history_is_unreachable() {
    let mut world = split_brain(2, &TWO_ALONE, Storage::Disk);
    write(&mut world, 3, 0..5, 30);
    heal(&mut world, 3);
    wait(&mut world, 10, "end of the empty history", |world| {
        (0..3).all(|peer| !dissolved(world, peer).is_empty())
    });
    // The surviving history's only voter becomes unreachable before it promotes another peer.
    cut(&mut world, 3);
    let winner = history(&world, 3);
    world.crash(0, Duration::from_millis(100));
    world.run_for(Duration::from_secs(20));
    for peer in 0..3 {
        let formed = events(&world, peer, |event| match event {
            GroupEvent::Formed { genesis } => Some(*genesis),
            _ => None,
        });
        let other = formed.iter().filter(|one| Some(**one) != winner).count();
        assert!(other <= 2, "peer {peer} formed {formed:?}");
    }
    heal(&mut world, 3);
    settle(&mut world);
    assert_eq!(history(&world, 0), winner);
}

#[test]
fn a_local_read_waits_until_the_state_of_a_dissolved_history_is_replaced() {
    let mut world = world(1, &[Bootstrap::Alone; 2], |scenario| {
        scenario.apart = true;
        scenario.peers[1].load_delay = Duration::from_secs(1);
    });
    cut(&mut world, 1);
    wait(&mut world, 10, "state of the second history", |world| {
        world.view(1).is_some_and(|view| view.applied.index.0 > 1)
    });
    write(&mut world, 0, 0..5, 30);
    heal(&mut world, 1);
    wait(&mut world, 20, "one history", |world| {
        history(world, 0) == history(world, 1)
    });
    assert_eq!(dissolved(&world, 1).len(), 1);

    let read = Action::Read {
        key: 0,
        linearizable: false,
    };
    let read = world.ask(1, read, Duration::from_secs(5)).unwrap();
    world.run_for(Duration::from_millis(500));
    assert_eq!(world.client_result(read), None);
    wait(&mut world, 3, "answer", |world| {
        world.client_result(read).is_some()
    });
    settle(&mut world);
}
