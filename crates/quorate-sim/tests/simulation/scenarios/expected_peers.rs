//! Bootstrap with an expected number of peers, under crashes, pauses and partitions at every step.

use std::{collections::BTreeMap, time::Duration};

use quorate_core::Bootstrap;
use quorate_sim::{FaultKind, Storage, World};

use crate::{
    cluster::{assert_no_violation, settle, wait, world, write_with_retries},
    scaled,
};

const BOTH: [Storage; 2] = [Storage::Memory, Storage::Disk];

/// Creates a world whose peers all start at once. `apart` permits a split brain.
fn start_together(seed: u64, storage: Storage, modes: &[Bootstrap], apart: bool) -> World {
    world(seed, modes, |scenario| {
        scenario.storage = storage;
        scenario.profile.keep_log = storage == Storage::Disk;
        scenario.apart = apart;
    })
}

const THREE: [Bootstrap; 3] = [Bootstrap::Expect(3); 3];

const TWO_OF_FIVE: [Bootstrap; 5] = [
    Bootstrap::Expect(2),
    Bootstrap::Expect(2),
    Bootstrap::Join,
    Bootstrap::Join,
    Bootstrap::Join,
];

fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// Runs until the peers have converged, and each has acknowledged a write.
#[track_caller]
fn assert_available(world: &mut World) {
    settle(world);
    for peer in 0..world.peers() {
        write_with_retries(world, peer, 7);
    }
    settle(world);
}

/// Returns the times of the faults, from the first links to the first elections.
fn moments() -> impl Iterator<Item = Duration> {
    (0..24).map(|step| Duration::from_micros(step * step * 300))
}

#[test]
#[ignore = "slow"]
fn bootstrap_survives_a_crash_between_any_two_effects() {
    for storage in BOTH {
        for (number, moment) in (0..).zip(moments()) {
            for peer in 0..3 {
                let mut world = start_together(number % 5, storage, &THREE, false);
                world.run_for(moment);
                world.inject(FaultKind::CrashWithin {
                    peer,
                    effects: number % 4,
                    away: millis(1 + number * 37 % 700),
                });
                // By then the crash has happened or has been skipped.
                world.run_for(millis(1_000));
                assert_available(&mut world);
            }
        }
    }
}

#[test]
fn bootstrap_survives_two_successive_crashes() {
    for storage in BOTH {
        for (number, moment) in (0..).zip(moments()) {
            let mut world = start_together(number, storage, &THREE, false);
            world.run_for(moment);
            let first = usize::try_from(number % 3).unwrap();
            world.crash(first, millis(20 + number * 11));
            world.run_for(millis(number * 5 % 40));
            world.crash((first + 1) % 3, millis(10 + number * 29 % 300));
            assert_available(&mut world);
        }
    }
}

#[test]
fn bootstrap_survives_a_power_failure_of_all_peers() {
    for (number, moment) in (0..).zip(moments()) {
        let mut world = start_together(number, Storage::Disk, &THREE, false);
        world.run_for(moment);
        for peer in 0..3 {
            world.crash(peer, millis(50 + peer as u64 * number * 13));
        }
        assert_available(&mut world);
    }
}

#[test]
fn bootstrap_survives_a_paused_or_partitioned_peer() {
    for storage in BOTH {
        for (number, moment) in (0..).zip(moments()) {
            let mut world = start_together(number, storage, &THREE, false);
            world.run_for(moment);
            let peer = usize::try_from(number % 3).unwrap();
            let lasts = millis(100 + number * 53);
            world.inject(match number % 2 {
                0 => FaultKind::Pause { peer, lasts },
                _ => FaultKind::Partition {
                    side: vec![peer],
                    lasts,
                },
            });
            assert_available(&mut world);
        }
    }
}

#[test]
#[ignore = "slow"]
fn proposers_that_reach_different_peers_converge_on_one_group() {
    let mut marks: BTreeMap<&str, u64> = BTreeMap::new();
    for storage in BOTH {
        for number in 0..60_u64 {
            let modes = [Bootstrap::Expect(3); 5];
            let mut world = start_together(number, storage, &modes, true);
            // Some pairs of peers are partitioned for a while.
            let pairs = (0..5).flat_map(|one| (one + 1..5).map(move |two| (one, two)));
            for (place, (one, other)) in (0..).zip(pairs) {
                if (number.wrapping_mul(0x9e37_79b9) >> place) & 3 == 0 {
                    let lasts = millis(100 + number * 17 % 900);
                    world.inject(FaultKind::Apart { one, other, lasts });
                }
            }
            if number % 3 == 0 {
                world.run_for(millis(number % 40));
                let peer = usize::try_from(number % 5).unwrap();
                world.crash(peer, millis(200));
            }
            assert_available(&mut world);
            for (mark, count) in world.marks() {
                *marks.entry(*mark).or_default() += count;
            }
        }
    }
    for wanted in ["formation.genesis_dropped", "meeting.dissolved"] {
        assert!(marks.contains_key(wanted), "{wanted} was never reached");
    }
}

#[test]
fn a_stored_genesis_overrides_the_bootstrap_mode() {
    for again in [
        Bootstrap::Alone,
        Bootstrap::Expect(3),
        Bootstrap::Auto { locked: false },
    ] {
        let mut world = world(3, &THREE, |scenario| {
            scenario.storage = Storage::Disk;
            scenario.profile.keep_log = true;
            for peer in &mut scenario.peers {
                peer.again = again;
            }
        });
        // Crash as soon as two peers have stored the genesis.
        wait(&mut world, 5, "held genesis", |world| {
            let holds = |peer: &usize| world.view(*peer).is_some_and(|view| view.durable.0 > 0);
            (0..3).filter(holds).count() >= 2
        });
        let held: Vec<_> = (0..3)
            .filter_map(|peer| world.view(peer)?.genesis)
            .collect();
        for peer in 0..3 {
            world.crash(peer, millis(100 + peer as u64 * 400));
        }
        settle(&mut world);
        assert_no_violation(&world);
        assert_eq!(world.view(0).unwrap().genesis, held.first().copied());
    }
}

#[test]
fn a_peer_that_has_discovered_the_group_does_not_bootstrap_in_a_partition() {
    for seed in 0..scaled(4, 20) {
        let mut world = start_together(seed, Storage::Memory, &TWO_OF_FIVE, false);
        assert_available(&mut world);
        // Peer 0 restarts without data, and is partitioned after discovering the group but before
        // joining it. Peer 1 restarts on the same side of the partition.
        let met = |world: &World| world.marks().get("formation.met_a_history").copied();
        let before = met(&world);
        world.inject(FaultKind::Crash {
            peer: 0,
            away: millis(1),
        });
        let meets = world.run_until(millis(5_000), |world| met(world) > before);
        assert!(meets, "seed {seed}");
        world.inject(FaultKind::Partition {
            side: vec![0, 1],
            lasts: millis(4_000),
        });
        world.inject(FaultKind::Crash {
            peer: 1,
            away: millis(1),
        });
        world.run_for(millis(4_000));
        assert_available(&mut world);
    }
}

/// Two peers without data that reach only each other would correctly bootstrap under `Expect(2)`.
/// The simulated operator must therefore restart the second peer with `Join`.
#[test]
fn initial_voters_that_have_left_do_not_bootstrap_again() {
    for seed in 0..10 {
        let mut world = start_together(seed, Storage::Memory, &TWO_OF_FIVE, false);
        assert_available(&mut world);
        world.run_for(millis(1_000));
        for peer in [0, 1] {
            world.inject(FaultKind::Leave {
                peer,
                away: millis(6_000 - 2_000 * peer as u64),
                patience: millis(2_000),
            });
            wait(&mut world, 3, "end of the peer", |world| {
                world.view(peer).is_none()
            });
        }
        world.inject(FaultKind::Partition {
            side: vec![0, 1],
            lasts: millis(9_000),
        });
        world.run_for(millis(8_000));
        let forgot = |peer| world.view(peer).is_some_and(|view| view.genesis.is_none());
        assert!(forgot(0) && forgot(1), "seed {seed}");
        assert_available(&mut world);
        assert_no_violation(&world);
    }
}
