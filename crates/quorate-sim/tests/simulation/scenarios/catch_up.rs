//! A new peer, or a peer that lacks compacted entries, restores a snapshot from the other peers.

use std::{collections::BTreeSet, time::Duration};

use quorate_core::{Bootstrap, GroupEvent};
use quorate_sim::{Action, DurationRange, FaultKind, PeerPlan, Scenario, World};

use crate::{
    cluster::{
        Load, assert_no_violation, events, restores, settle, wait, world, write, write_with_retries,
    },
    scaled,
};

const THREE_VOTERS: [Bootstrap; 3] = [Bootstrap::Expect(3); 3];

/// Returns three voters and `late` joiners that the test must start. Log retention is short, and a
/// range has `batch` items.
fn late_joiners(seed: u64, late: usize, batch: u64) -> World {
    world(seed, &THREE_VOTERS, |scenario| {
        scenario.profile.reserve_entries = 64;
        scenario.profile.batch_items = batch;
        scenario.network.delay = DurationRange::micros(2_000, 5_000);
        scenario.profile.voters = 3;
        for _ in 0..late {
            scenario.peers.push(PeerPlan {
                start: Duration::from_secs(1_000_000),
                ..PeerPlan::calm(Bootstrap::Join)
            });
        }
    })
}

/// Waits for a leader, then writes more entries than the logs retain.
fn fill(world: &mut World) {
    wait(world, 10, "leader", |world| world.leader().is_some());
    write(world, 0, 0..1_200, 100);
    assert_no_violation(world);
}

fn caught_up(world: &World, peer: usize) -> bool {
    restores(world, peer) > 0
        && world
            .view(peer)
            .is_some_and(|view| view.session().is_none())
}

/// Returns the providers from which `peer` has received snapshot items.
fn providers(world: &World, peer: usize) -> BTreeSet<quorate_core::PeerId> {
    events(world, peer, |event| match event {
        GroupEvent::RestoreProgress { from, items, .. } if *items > 0 => Some(*from),
        _ => None,
    })
    .into_iter()
    .collect()
}

#[test]
fn a_voter_that_needs_a_snapshot_restores_the_quorum_after_another_dies() {
    for (seed, leader_dies) in [(1, true), (2, false), (3, true), (4, false)] {
        let mut world = world(seed, &THREE_VOTERS, |scenario| {
            scenario.profile.reserve_entries = 32;
            scenario.profile.voters = 3;
        });
        wait(&mut world, 10, "leader", |world| world.leader().is_some());
        let leader = world.leader().expect("the wait succeeded");
        let gone = (leader + 1) % 3;
        let paths = world.ways_of(gone);
        world.cut(&paths);
        let mut load = Load::new(&[leader]);
        load.until(&mut world, 30, "pruned log", |world| {
            let last = world.view(gone).expect("the peer runs").last.index;
            let others = (0..3).filter(|peer| *peer != gone);
            let bases = others.map(|peer| world.view(peer).expect("the peer runs").base.index);
            bases.min().is_some_and(|base| base > last)
        });

        let dies = if leader_dies {
            leader
        } else {
            (leader + 2) % 3
        };
        let stays = 3 - dies - gone;
        assert!(world.kill(dies), "two of three keep their memory");
        world.run_for(Duration::from_secs(2));
        assert_eq!(world.leader(), None, "one of three leads");
        world.mend(&paths);
        write_with_retries(&mut world, stays, 1_000);
        write_with_retries(&mut world, gone, 1_001);
        assert!(
            restores(&world, gone) > 0,
            "the log was pruned: only a restore helps"
        );
        assert_no_violation(&world);
    }
}

#[test]
fn a_late_joiner_during_writes_restores_from_several_providers() {
    for seed in 1..scaled(2, 4) {
        let mut world = late_joiners(seed, 1, 10);
        fill(&mut world);
        let mut load = Load::new(&[0, 1, 2]);
        world.start(3);
        load.until(&mut world, 20, "restored joiner", |world| {
            caught_up(world, 3)
        });
        assert!(
            load.written(&world) > 10,
            "writes stalled during the restore"
        );
        assert!(
            providers(&world, 3).len() >= 2,
            "all came from {:?}",
            providers(&world, 3)
        );
        settle(&mut world);
    }
}

#[test]
#[ignore = "slow"]
fn a_restore_completes_for_any_state_and_batch_size_with_or_without_writes() {
    for (seed, keys) in [0, 1, 40, 600].into_iter().enumerate() {
        for batch in [1, 50, 100_000] {
            for busy in [false, true] {
                let mut world = late_joiners(seed as u64, 1, batch);
                wait(&mut world, 10, "leader", |world| world.leader().is_some());
                // Write more entries than the log retains, even with few keys.
                for _ in 0..(200 / keys.max(1)).max(1) {
                    write(&mut world, 0, 0..keys.max(1), 30);
                }
                if keys == 0 {
                    let action = Action::Remove { key: 0 };
                    let asked = world.ask(0, action, Duration::from_secs(4));
                    let asked = asked.expect("the peer runs");
                    wait(&mut world, 10, "removal", |world| {
                        world.client_result(asked).is_some()
                    });
                }
                world.start(3);
                let joined = |world: &World| caught_up(world, 3);
                if busy {
                    Load::new(&[0, 1, 2]).until(&mut world, 20, "restored joiner", joined);
                } else {
                    wait(&mut world, 20, "restored joiner", joined);
                }
                settle(&mut world);
            }
        }
    }
}

#[test]
fn entries_after_a_snapshot_are_retained_until_it_expires() {
    let mut world = late_joiners(1, 1, 10);
    fill(&mut world);
    world.start(3);
    let mut load = Load::new(&[0, 1, 2]);
    load.until(&mut world, 20, "snapshots", |world| {
        (0..3).all(|peer| snapshot(world, peer).is_some())
    });
    let anchor = snapshot(&world, 0).expect("the wait succeeded");
    let base = |world: &World, peer| world.view(peer).map_or(0, |view| view.base.index.0);
    load.until(&mut world, 60, "end of the snapshots", |world| {
        (0..3).all(|peer| match snapshot(world, peer) {
            Some(oldest) => {
                assert!(base(world, peer) <= oldest, "peer {peer} compacted too far");
                false
            }
            None => true,
        })
    });
    assert!(restores(&world, 3) == 1, "the snapshot was of no use");
    load.until(&mut world, 20, "shorter logs", |world| {
        (0..3).all(|peer| base(world, peer) > anchor)
    });
}

/// Returns the anchor index of a peer's oldest snapshot.
fn snapshot(world: &World, peer: usize) -> Option<u64> {
    let view = world.view(peer)?;
    view.snapshots().map(|anchor| anchor.index.0).min()
}

#[test]
fn concurrent_joiners_share_one_snapshot() {
    let (seeds, mut shared) = (scaled(3, 6), 0);
    for seed in 1..=seeds {
        let mut world = late_joiners(seed, 3, 10);
        fill(&mut world);
        let late = 3..6;
        late.clone().for_each(|peer| world.start(peer));
        let mut load = Load::new(&[0, 1, 2]);
        load.until(&mut world, 20, "restored joiners", |world| {
            late.clone().all(|peer| caught_up(world, peer))
        });
        let anchors = |peer| {
            events(&world, peer, |event| match event {
                GroupEvent::RestoreStarted { anchor, .. } => Some(*anchor),
                _ => None,
            })
        };
        let mut all: Vec<_> = late.clone().flat_map(anchors).collect();
        let restored = all.len();
        all.sort_unstable();
        all.dedup();
        shared += u64::from(all.len() < restored);
        settle(&mut world);
    }
    // A late request gets its own marker, but that must be the exception.
    assert!(
        shared >= seeds * 2 / 3,
        "{shared} of {seeds} times a snapshot was shared"
    );
}

#[test]
fn a_catch_up_survives_a_leader_crash() {
    for seed in 1..scaled(2, 5) {
        let mut world = late_joiners(seed, 1, 10);
        fill(&mut world);
        world.start(3);
        wait(&mut world, 20, "first range", |world| {
            !providers(world, 3).is_empty()
        });
        assert_eq!(restores(&world, 3), 0, "the restore was over too soon");
        let leader = world.leader().expect("a leader");
        assert!(world.kill(leader));
        wait(&mut world, 40, "restored joiner", |world| {
            caught_up(world, 3)
        });
        let other = (leader + 1) % 3;
        write_with_retries(&mut world, other, 5_000);
        write_with_retries(&mut world, 3, 5_001);
        assert_no_violation(&world);
    }
}

#[test]
fn a_catch_up_requests_a_new_snapshot_after_all_have_expired() {
    for seed in 1..scaled(2, 5) {
        let mut world = late_joiners(seed, 1, 10);
        fill(&mut world);
        let ttl = Duration::from_secs(3);
        world.start(3);
        wait(&mut world, 20, "first range", |world| {
            !providers(world, 3).is_empty()
        });
        let first = world.view(3).and_then(|view| view.session()?.anchor);
        assert_eq!(restores(&world, 3), 0, "the restore was over too soon");
        let paths = world.ways_of(3);
        world.cut(&paths);
        let mut load = Load::new(&[0, 1, 2]);
        load.until(&mut world, 20, "expiry of all snapshots", |world| {
            (0..3).all(|peer| {
                world
                    .view(peer)
                    .is_some_and(|view| view.snapshots().next().is_none())
            })
        });
        assert!(world.now() > ttl);
        world.mend(&paths);
        load.until(&mut world, 40, "restored joiner", |world| {
            caught_up(world, 3)
        });
        let anchors = events(&world, 3, |event| match event {
            GroupEvent::RestoreStarted { anchor, .. } => Some(*anchor),
            _ => None,
        });
        assert!(
            anchors.last().copied() > first,
            "restored from {anchors:?}, the first of which had expired"
        );
        settle(&mut world);
    }
}

#[test]
fn a_calm_scenario_has_no_faults_or_operations() {
    let scenario = Scenario::calm(1, quorate_sim::Storage::Memory, &THREE_VOTERS);
    assert!(scenario.faults.is_empty() && scenario.operations.is_empty());
}

/// Regression: a peer that loaded its checkpoint after the first heartbeat reported being caught
/// up.
#[test]
#[ignore = "slow"]
fn a_restarted_peer_is_caught_up_only_once_it_has_the_missed_commits() {
    for seed in 0..12 {
        let mut world = world(seed, &THREE_VOTERS, |scenario| {
            scenario.storage = quorate_sim::Storage::Disk;
            scenario.profile.keep_log = true;
            scenario.profile.reserve_entries = 16;
            scenario.profile.checkpoints = Some(quorate_core::CheckpointPolicy {
                entries: Some(50),
                ..Default::default()
            });
            scenario.network.delay = DurationRange::micros(2_000, 5_000);
            scenario.peers[2].load_delay = Duration::from_millis(seed * 10);
        });
        fill(&mut world);
        world.run_for(Duration::from_secs(4));
        assert!(world.kill(2));
        world.run_for(Duration::from_secs(2));
        write(&mut world, 0, 0..300, 100);
        let committed = world.view(0).unwrap().commit;
        world.start(2);
        wait(&mut world, 20, "catch-up", |world| {
            let view = world.view(2);
            view.is_some_and(|view| view.leader.is_some() && view.is_log_caught_up())
        });
        assert!(world.view(2).unwrap().commit >= committed, "seed {seed}");
    }
}

#[test]
#[ignore = "slow"]
fn a_returning_peer_rebuilds_changed_leaves_from_sketches() {
    let mut world = world(1, &THREE_VOTERS, |scenario| {
        scenario.profile.reserve_entries = 32;
        scenario.profile.voters = 3;
    });
    wait(&mut world, 10, "leader", |world| world.leader().is_some());
    let leader = world.leader().expect("the wait succeeded");
    write(&mut world, leader, 0..12_000, 100);
    world.run_for(Duration::from_secs(1));
    let gone = (leader + 1) % 3;
    let paths = world.ways_of(gone);
    world.cut(&paths);
    // The links must time out, or they would deliver the missed entries later.
    world.run_for(Duration::from_secs(30));
    let last = world.view(gone).expect("the peer runs").last.index;
    while world.view(leader).expect("the peer runs").base.index <= last {
        for key in [2_000, 5_000, 8_000, 11_000] {
            write(&mut world, leader, key..key + 1, 90);
        }
    }
    world.mend(&paths);
    wait(&mut world, 10, "restore", |world| caught_up(world, gone));
    let in_ranges = events(&world, gone, |event| match event {
        GroupEvent::RestoreProgress { bytes, .. } => Some(*bytes),
        _ => None,
    });
    // The four leaves have about 20,000 bytes.
    assert!(in_ranges.iter().sum::<u64>() < 4_000, "{in_ranges:?}");
    settle(&mut world);
}

/// Starts ten joiners at once, in a group that holds `keys` values of `size` bytes.
fn crowd(seed: u64, (keys, size): (u32, u32)) -> World {
    let mut world = world(seed, &THREE_VOTERS, |scenario| {
        scenario.profile.reserve_entries = 8;
        scenario.profile.batch_items = 20;
        scenario.profile.voters = 3;
        scenario.network.delay = DurationRange::micros(2_000, 5_000);
        scenario.peers.extend((0..10).map(|_| PeerPlan {
            start: Duration::from_secs(1_000_000),
            ..PeerPlan::calm(Bootstrap::Join)
        }));
    });
    wait(&mut world, 10, "leader", |world| world.leader().is_some());
    write(&mut world, 0, 0..keys, size);
    (3..13).for_each(|peer| world.start(peer));
    world
}

#[test]
#[ignore = "slow"]
fn members_send_ten_joiners_fewer_than_three_copies_of_the_state() {
    let cases = [(1, (6_000, 100)), (3, (300, 40_000)), (2, (6_000, 100))];
    for (seed, (keys, size)) in cases.into_iter().take(scaled(2, cases.len())) {
        let mut world = crowd(seed, (keys, size));
        wait(&mut world, 20, "restored joiners", |world| {
            (3..13).all(|peer| world.view(peer).is_some_and(|view| view.is_log_caught_up()))
        });
        let members = [0, 1, 2].map(|peer| world.member(peer).unwrap().peer);
        let of_members = |event: &GroupEvent| match event {
            GroupEvent::RestoreProgress { from, bytes, .. } if members.contains(from) => {
                Some(*bytes)
            }
            _ => None,
        };
        let served: u64 = (3..13).flat_map(|it| events(&world, it, of_members)).sum();
        let state = u64::from(keys * (size + 20));
        assert!(
            (state..3 * state).contains(&served),
            "seed {seed}: {served} for {state}"
        );
        settle(&mut world);
    }
}

#[test]
#[ignore = "slow"]
fn joiners_that_lie_stall_or_die_do_not_block_the_others() {
    for seed in 1..scaled(2, 4) {
        let mut world = crowd(seed, (3_000, 100));
        wait(&mut world, 20, "range from a joiner", |world| {
            world.marks().contains_key("session.served_by_a_fellow")
        });
        let (chance, lasts) = (1_000_000, Duration::from_secs(600));
        world.inject(FaultKind::WrongChunks {
            peer: 10,
            chance,
            lasts,
        });
        world.inject(FaultKind::Pause { peer: 11, lasts });
        assert!(world.kill(12));
        wait(&mut world, 2, "restored joiners", |world| {
            (3..11).all(|peer| world.view(peer).is_some_and(|view| view.is_log_caught_up()))
        });
    }
}

#[test]
#[ignore = "slow"]
fn a_snapshot_that_pins_too_many_bytes_is_dropped_early() {
    for (most, stays) in [(1 << 20, true), (50_000, false)] {
        let mut world = world(1, &THREE_VOTERS, |scenario| {
            scenario.profile.reserve_entries = 64;
            scenario.profile.pinned_bytes = most;
            scenario.peers.push(PeerPlan {
                start: Duration::from_secs(1_000_000),
                ..PeerPlan::calm(Bootstrap::Join)
            });
        });
        fill(&mut world);
        world.start(3);
        wait(&mut world, 20, "restore", |world| caught_up(world, 3));
        assert_eq!(world.view(0).unwrap().pinned_bytes(), 0);
        (0..3).for_each(|_| write(&mut world, 0, 0..1_200, 99));
        assert_eq!(snapshot(&world, 0).is_some(), stays);
        let pinned = world.view(0).unwrap().pinned_bytes();
        assert_eq!((120_000..200_000).contains(&pinned), stays, "{pinned}");
    }
}

#[test]
#[ignore = "slow"]
fn a_restore_completes_although_its_providers_keep_running_short_of_memory() {
    for seed in 0..3 {
        let mut world = world(seed, &THREE_VOTERS, |scenario| {
            scenario.profile.reserve_entries = 64;
            scenario.profile.batch_bytes = 8_000;
            scenario.profile.catch_up_rate = Some(20_000);
            scenario.peers.push(PeerPlan {
                start: Duration::from_secs(1_000_000),
                ..PeerPlan::calm(Bootstrap::Join)
            });
        });
        fill(&mut world);
        world.start(3);
        let has_caught_up = (0..100).any(|round| {
            world.run_for(Duration::from_secs(1));
            write(&mut world, 0, round..round + 1, 99);
            (0..3).for_each(|peer| world.report_shortage(peer));
            caught_up(&world, 3)
        });
        assert!(has_caught_up);
        assert!(world.marks()["provider.snapshot_dropped_for_memory"] > 3);
    }
}
