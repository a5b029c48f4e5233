//! Links with little bandwidth or a long delay, under the default profile.

use std::time::Duration;

use quorate_core::{Bootstrap, Role};
use quorate_sim::{Action, ClientResult, DurationRange, FaultKind, World};

use crate::{
    cluster::{assert_no_violation, settle, wait, world, write},
    scaled,
};

const THREE_VOTERS: [Bootstrap; 3] = [
    Bootstrap::Expect(3),
    Bootstrap::Expect(3),
    Bootstrap::Expect(3),
];

/// The timeout of a client's request.
const TIMEOUT: Duration = Duration::from_secs(60);

fn leader(world: &World) -> Option<(usize, u64)> {
    (0..3).find_map(|peer| {
        let view = world.view(peer)?;
        (view.role == Role::Leader).then_some((peer, view.ballot.term.0))
    })
}

#[test]
fn a_burst_of_writes_on_slow_links_does_not_block_a_read() {
    for seed in 0..scaled(1, 10) {
        let mut world = world(seed, &THREE_VOTERS, |scenario| {
            scenario.network.rate = 1 << 20
        });
        settle(&mut world);
        let (peer, term) = leader(&world).expect("a leader");
        // The burst takes six seconds at the link's rate.
        let asked: Vec<usize> = (0..3_000)
            .filter_map(|key| world.ask(peer, Action::Insert { key, size: 2_000 }, TIMEOUT))
            .collect();
        world.run_for(Duration::from_millis(500));
        let read = Action::Read {
            key: 1,
            linearizable: true,
        };
        let (began, read) = (
            world.now(),
            world.ask(peer, read, TIMEOUT).expect("the peer runs"),
        );
        wait(&mut world, 60, "read", |world| {
            world.client_result(read).is_some()
        });
        let took = world.now() - began;
        assert!(took < Duration::from_secs(1), "seed {seed}: {took:?}");
        wait(&mut world, 60, "acknowledged writes", |world| {
            let written =
                |number| matches!(world.client_result(number), Some(ClientResult::Written(_)));
            asked.iter().all(|number| written(*number))
        });
        assert_eq!(leader(&world), Some((peer, term)), "seed {seed}");
        assert_no_violation(&world);
    }
}

/// Writes through `peer` and waits for the acknowledgement; returns how long that took.
#[track_caller]
fn timed_write(world: &mut World, peer: usize, key: u32, size: u32) -> Duration {
    let began = world.now();
    let asked = world.ask(peer, Action::Insert { key, size }, TIMEOUT);
    let asked = asked.expect("the peer runs");
    wait(world, 60, "answer", |world| {
        world.client_result(asked).is_some()
    });
    let result = world.client_result(asked);
    assert!(
        matches!(result, Some(ClientResult::Written(_))),
        "{result:?}"
    );
    world.now() - began
}

#[test]
fn large_writes_on_a_thin_link_are_sent_once_and_keep_the_leader() {
    // 1, 4 and 10 Mbit/s.
    for (seed, rate) in (0..).zip([125_000, 500_000, 1_250_000]) {
        let mut world = world(seed, &THREE_VOTERS, |scenario| scenario.network.rate = rate);
        settle(&mut world);
        let (peer, term) = leader(&world).expect("a leader");
        let on_the_wire = Duration::from_millis(1_000_000 * 1_000 / rate);
        for key in 0..6 {
            let took = timed_write(&mut world, peer, key, 1_000_000);
            assert!(took < on_the_wire * 5 / 4, "{rate} B/s: {took:?}");
        }
        let small = timed_write(&mut world, peer, 9, 16);
        assert!(small < Duration::from_millis(200), "{rate} B/s: {small:?}");
        assert_eq!(leader(&world), Some((peer, term)), "{rate} B/s");
        // The liveness phase ends with the check of bytes sent per byte committed.
        world.come_back();
        assert_no_violation(&world);
    }
}

#[test]
fn a_peer_restores_over_a_thin_link_while_large_writes_go_on() {
    let modes = [
        THREE_VOTERS[0],
        THREE_VOTERS[1],
        THREE_VOTERS[2],
        Bootstrap::Join,
    ];
    let mut world = world(1, &modes, |scenario| {
        scenario.network.rate = 500_000;
        scenario.profile = quorate_core::GroupProfile::lan();
        scenario.profile.reserve_bytes = 1 << 20;
        scenario.peers[3].start = Duration::from_secs(20);
    });
    wait(&mut world, 10, "leader", |world| world.leader().is_some());
    let peer = world.leader().expect("the wait succeeded");
    for key in 0..30 {
        timed_write(&mut world, peer, key % 8, 700_000);
    }
    world.come_back();
    assert_no_violation(&world);
    assert!(world.marks().contains_key("raft.follower_behind"));
}

#[test]
fn a_joiner_on_a_long_link_gets_each_entry_once() {
    for (seed, round_trip) in (0..).zip([300, 500, 800, 1_200]) {
        let modes = [
            THREE_VOTERS[0],
            THREE_VOTERS[1],
            THREE_VOTERS[2],
            Bootstrap::Join,
        ];
        let mut world = world(seed, &modes, |scenario| {
            scenario.network.delay = DurationRange::micros(round_trip * 500, round_trip * 520);
            scenario.profile.keep_log = true;
            scenario.peers[3].start = Duration::from_secs(40);
        });
        wait(&mut world, 30, "leader", |world| world.leader().is_some());
        let peer = world.leader().expect("the wait succeeded");
        write(&mut world, peer, 0..200, 1_000);
        let resent = |world: &World| world.marks().get("raft.entries_sent_again").copied();
        let before = resent(&world);
        world.run_for(Duration::from_secs(40));
        settle(&mut world);
        assert!(world.view(3).is_some_and(|view| view.commit.0 > 200));
        assert_eq!(resent(&world), before, "{round_trip} ms");
    }
}

#[test]
fn distant_peers_replace_their_leader_within_a_few_round_trips() {
    for round_trip in [100, 300, 600, 1_200] {
        for seed in 0..scaled(2, 10) {
            let mut world = world(seed, &THREE_VOTERS, |scenario| {
                scenario.network.delay = DurationRange::micros(round_trip * 500, round_trip * 520);
                scenario.profile.replace_after = Duration::from_secs(600);
            });
            settle(&mut world);
            let (old, term) = leader(&world).expect("a leader");
            write(&mut world, old, 0..3, 16);
            world.run_for(Duration::from_secs(10));
            assert_eq!(leader(&world), Some((old, term)), "{round_trip} ms");
            let away = Duration::from_secs(600);
            world.inject(FaultKind::Crash { peer: old, away });
            let limit = Duration::from_millis(round_trip * 40);
            let elected = world.run_until(limit, |world| leader(world).is_some());
            assert!(elected, "{round_trip} ms, seed {seed}\n{}", world.report(0));
            timed_write(&mut world, (old + 1) % 3, 9, 16);
            assert_no_violation(&world);
        }
    }
}
