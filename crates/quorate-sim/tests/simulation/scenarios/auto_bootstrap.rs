//! Automatic bootstrap produces one genesis, whatever the order in which peers start.

use std::time::Duration;

use quorate_core::{Bootstrap, GroupEvent};
use quorate_sim::World;

use crate::cluster::{assert_no_violation, events, settle, wait, world, write};

const LOCKED: Bootstrap = Bootstrap::Auto { locked: true };

/// Start times in milliseconds: at once, slightly later, during the discovery wait, and after it.
const STARTS: [u64; 4] = [0, 3, 300, 800];

/// Creates a world whose peers have these bootstrap modes and start times.
fn started(seed: u64, modes: &[Bootstrap], starts: &[u64]) -> World {
    world(seed, modes, |scenario| {
        for (peer, start) in scenario.peers.iter_mut().zip(starts) {
            peer.start = Duration::from_millis(*start);
        }
    })
}

/// Returns every combination of start times for `peers` peers.
fn all_starts(peers: u32) -> impl Iterator<Item = Vec<u64>> {
    (0..STARTS.len().pow(peers)).map(move |number| {
        (0..peers)
            .map(|peer| STARTS[number / STARTS.len().pow(peer) % STARTS.len()])
            .collect()
    })
}

/// Checks that the peers have only ever reported one genesis.
#[track_caller]
fn assert_one_genesis(world: &World) {
    let mut formed: Vec<_> = (0..world.peers())
        .flat_map(|peer| {
            events(world, peer, |event| match event {
                GroupEvent::Formed { genesis } => Some(*genesis),
                _ => None,
            })
        })
        .collect();
    formed.sort_unstable();
    formed.dedup();
    assert_eq!(formed.len(), 1, "geneses: {formed:?}");
    assert_no_violation(world);
}

#[test]
fn with_a_lock_one_group_forms_in_every_order_of_starts() {
    for (number, starts) in (0..).zip(all_starts(3)) {
        let mut world = started(number, &[LOCKED; 3], &starts);
        settle(&mut world);
        assert_one_genesis(&world);
    }
}

#[test]
fn without_a_lock_one_group_forms_in_every_order_of_starts() {
    let modes = [Bootstrap::Auto { locked: false }; 3];
    for (number, starts) in (0..).zip(all_starts(3)) {
        let mut world = started(number, &modes, &starts);
        settle(&mut world);
        assert_one_genesis(&world);
    }
}

#[test]
fn a_lone_peer_bootstraps_after_the_discovery_wait() {
    let mut world = started(1, &[LOCKED], &[0]);
    world.run_for(Duration::from_millis(500));
    assert!(world.view(0).is_none_or(|view| view.genesis.is_none()));
    wait(&mut world, 1, "leader", |world| world.leader() == Some(0));
    write(&mut world, 0, 0..5, 20);
}

#[test]
fn the_lock_passes_on_when_its_holder_dies_at_any_moment() {
    let mut passed = 0;
    for moment in 0..60 {
        let starts = [0, moment % 4 * 150, moment % 3 * 250];
        let mut world = started(moment, &[LOCKED; 3], &starts);
        wait(&mut world, 2, "lock holder", |world| {
            world.founder().is_some()
        });
        let first = world.founder().expect("the wait succeeded");
        world.run_for(Duration::from_millis(moment * 12));
        if world.kill(first) {
            passed += 1;
            world.run_for(Duration::from_millis(moment % 7 * 200));
            world.start(first);
        }
        settle(&mut world);
        assert_one_genesis(&world);
        write(&mut world, first, 0..3, 20);
    }
    // Later kills are skipped, because the holder has bootstrapped and has the only copy of the
    // log.
    assert!(passed > 30, "only {passed} holders died");
}

#[test]
fn successive_crashes_of_lock_holders_cause_no_split_brain() {
    for seed in 0..20 {
        let mut world = started(seed, &[LOCKED; 4], &[0, 50, 100, 150]);
        for _ in 0..6 {
            wait(&mut world, 2, "lock holder", |world| {
                world.founder().is_some()
            });
            let holder = world.founder().expect("the wait succeeded");
            world.run_for(Duration::from_millis(100 + seed * 20));
            world.crash(holder, Duration::from_millis(700));
        }
        settle(&mut world);
        assert_one_genesis(&world);
    }
}

#[test]
fn a_lock_holder_joins_peers_that_bootstrap_with_expect() {
    for (number, starts) in (0..).zip(all_starts(3)) {
        let modes = [Bootstrap::Expect(2), LOCKED, Bootstrap::Expect(2)];
        // The lock holder bootstraps alone unless the other peers start during its discovery wait.
        if starts[1] + 300 < starts[0].max(starts[2]) {
            continue;
        }
        let mut world = started(number, &modes, &starts);
        settle(&mut world);
        assert_one_genesis(&world);
        let voters = world.configurations()[0].voters.len();
        assert_eq!(voters, 2, "started at {starts:?}");
    }
}

#[test]
fn peers_with_expect_join_a_group_that_the_lock_holder_has_bootstrapped() {
    let modes = [LOCKED, Bootstrap::Expect(2), Bootstrap::Expect(2)];
    let mut world = started(3, &modes, &[0, 2_000, 2_300]);
    settle(&mut world);
    assert_one_genesis(&world);
    assert_eq!(world.configurations()[0].voters.len(), 1);
}
