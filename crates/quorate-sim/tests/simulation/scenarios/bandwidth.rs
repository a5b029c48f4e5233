//! Catch-up over uplinks and downlinks that a host's links share: thin joiners and crowds.

use std::time::Duration;

use quorate_core::{Bootstrap, CheckpointPolicy, GroupEvent, GroupProfile};
use quorate_sim::{
    Action, AnyFamily, DurationRange, FaultKind, Keep, Operation, PeerPlan, Scenario, Storage,
    World,
};

use crate::{
    cluster::{
        assert_no_violation, events, restores, settle, wait, world, write, write_with_retries,
    },
    scaled, thorough,
};

/// Bytes per second of 1 Mbit/s.
const MBIT: u64 = 125_000;

/// A group that holds a state, and peers that have not started yet.
struct Setup {
    seed: u64,
    members: usize,
    joiners: usize,
    round_trip_ms: u64,
    keys: u32,
    value_bytes: u32,
}

/// The outcome of a join, relative to the state's size and the link's rate.
#[derive(Debug)]
struct Join {
    wire_times: f64,
    copies: f64,
}

impl Setup {
    fn new(members: usize, round_trip_ms: u64, (keys, value_bytes): (u32, u32)) -> Self {
        Self {
            seed: 1,
            members,
            joiners: 1,
            round_trip_ms,
            keys,
            value_bytes,
        }
    }

    fn bytes(&self) -> f64 {
        f64::from(self.keys) * f64::from(self.value_bytes)
    }

    /// Builds the group with the default profile, and a log too short for a replay.
    fn build(&self) -> World {
        self.build_with(|scenario| scenario.profile.reserve_entries = 64)
    }

    fn build_with(&self, change: impl FnOnce(&mut Scenario)) -> World {
        let modes = vec![Bootstrap::Expect(self.members); self.members];
        let mut world = world(self.seed, &modes, |scenario| {
            scenario.profile = GroupProfile::lan();
            let one_way = (self.round_trip_ms * 500).max(50);
            scenario.network.delay = DurationRange::micros(one_way, one_way + 50);
            scenario.network.rate = 10_000 * MBIT;
            scenario.peers.extend((0..self.joiners).map(|_| PeerPlan {
                start: Duration::from_secs(1_000_000),
                reader: true,
                ..PeerPlan::calm(Bootstrap::Join)
            }));
            change(scenario);
        });
        wait(&mut world, 60, "leader", |world| world.leader().is_some());
        world.run_for(Duration::from_secs(10));
        let leader = world.leader().expect("a leader");
        self.fill(&mut world, leader);
        // Small writes move the log's base past a state of few values.
        write(&mut world, leader, 200_000..200_200, 8);
        world.run_for(Duration::from_secs(2));
        world
    }

    /// Writes the state, about half a megabyte at a time.
    fn fill(&self, world: &mut World, peer: usize) {
        let step = (500_000 / self.value_bytes).clamp(1, 2_000);
        for first in (0..self.keys).step_by(step as usize) {
            let keys = first..self.keys.min(first + step);
            write(world, peer, keys, self.value_bytes);
        }
    }

    /// Starts the first joiner on a link of `rate`, and calls `meanwhile` every 10 ms. Fails if the
    /// join causes an election.
    fn join(&self, world: &mut World, rate: u64, meanwhile: impl FnMut(&mut World)) -> Join {
        world.start(self.members);
        self.catch_up(world, rate, meanwhile)
    }

    fn catch_up(
        &self,
        world: &mut World,
        rate: u64,
        mut meanwhile: impl FnMut(&mut World),
    ) -> Join {
        let (joiner, began, term) = (self.members, world.now(), term_of(world));
        let wire = self.bytes() / rate as f64;
        world.set_bandwidth(joiner, Some(rate), Some(rate));
        while !is_current(world, joiner) {
            meanwhile(world);
            world.run_for(Duration::from_millis(10));
            assert_no_violation(world);
            let took = (world.now() - began).as_secs_f64();
            assert!(took < 60.0 + 20.0 * wire, "{}", world.report(0));
        }
        assert_eq!(term_of(world), term, "the join has caused an election");
        Join {
            wire_times: (world.now() - began).as_secs_f64() / wire,
            copies: world.traffic(joiner).1 as f64 / self.bytes(),
        }
    }

    /// Starts `joiners` a quarter of a second apart. Returns the seconds until all are current.
    fn arrive(&self, world: &mut World, joiners: std::ops::Range<usize>) -> f64 {
        let began = world.now();
        for joiner in joiners.clone() {
            world.start(joiner);
            world.run_for(Duration::from_millis(250));
        }
        wait(world, 120, "restored joiners", |world| {
            joiners.clone().all(|joiner| is_current(world, joiner))
        });
        (world.now() - began).as_secs_f64()
    }

    /// Returns the copies of the state that the members have sent.
    fn sent_by_members(&self, world: &World) -> f64 {
        let sent: u64 = (0..self.members).map(|peer| world.traffic(peer).0).sum();
        sent as f64 / self.bytes()
    }
}

fn term_of(world: &World) -> u64 {
    world.view(0).expect("the peer runs").ballot.term.0
}

/// Returns true if `peer` has applied all but the last few of the first member's entries.
fn is_current(world: &World, peer: usize) -> bool {
    let applied = |peer| world.view(peer).map_or(0, |view| view.applied.index.0);
    applied(peer) > 0 && applied(peer) + 2 >= applied(0)
}

fn limit_uplinks(world: &mut World, rate: u64) {
    for peer in 0..world.peers() {
        world.set_bandwidth(peer, Some(rate), None);
    }
}

#[test]
#[ignore = "slow"]
fn a_thin_joiner_receives_one_copy_at_the_rate_of_its_link() {
    let cases = [
        (12, (500, 8_000), 4, 0),
        (5, (4_000, 1_000), 2, 100),
        (5, (8_000, 1_000), 4, 50),
        (3, (5_000, 4_000), 20, 50),
    ];
    for (members, state, mbit, round_trip_ms) in cases.into_iter().take(scaled(2, cases.len())) {
        let setup = Setup::new(members, round_trip_ms, state);
        let join = setup.join(&mut setup.build(), mbit * MBIT, |_| ());
        eprintln!("{members} members, {mbit} Mbit/s: {join:.2?}");
        assert!(join.wire_times < 1.3 && join.copies < 1.2, "{join:?}");
    }
}

#[test]
#[ignore = "slow"]
fn extreme_links_and_values_cost_one_copy_and_no_election() {
    for (kbit, round_trip_ms, state) in [
        (256, 0, (2_000, 1_000)),
        (256, 600, (5_000, 400)),
        (256, 600, (4, 1_000_000)),
        (256, 50, (300, 10_000)),
        (4_000, 600, (200, 40_000)),
        (1_000_000, 0, (2_000, 10_000)),
        (1_000_000, 600, (1_000, 10_000)),
    ] {
        let setup = Setup::new(3, round_trip_ms, state);
        let join = setup.join(&mut setup.build(), kbit * MBIT / 1_000, |_| ());
        eprintln!("{kbit} kbit/s, {round_trip_ms} ms, {state:?}: {join:.2?}");
        // At 256 kbit/s, heartbeats take a tenth of the link.
        assert!(join.copies < 1.5, "{kbit} kbit/s, {state:?}: {join:?}");
        assert!(kbit > 4_000 || join.wire_times < 2.0, "{state:?}: {join:?}");
    }
}

#[test]
#[ignore = "slow"]
fn a_rate_that_drops_tenfold_causes_no_timeout() {
    let cases = [(3, 600), (20, 50), (100, 0)];
    for (mbit, round_trip_ms) in cases.into_iter().take(scaled(1, cases.len())) {
        let setup = Setup::new(5, round_trip_ms, (3_000, 2_000));
        let mut world = setup.build();
        let join = setup.join(&mut world, mbit * MBIT, |world| {
            if world.traffic(5).1 > 3_000_000 {
                world.set_bandwidth(5, Some(mbit * MBIT / 10), Some(mbit * MBIT / 10));
            }
        });
        let timeouts = events(&world, 5, |event| {
            matches!(event, GroupEvent::ProviderSetAside { .. }).then_some(())
        });
        eprintln!("{mbit} Mbit/s: {join:.2?}");
        assert!(join.copies < 1.25 && timeouts.is_empty(), "{join:?}");
    }
}

#[test]
#[ignore = "slow"]
fn a_restore_completes_while_writes_take_a_third_of_the_link() {
    let setup = Setup::new(3, 50, (5_000, 4_000));
    let (mut world, mut steps) = (setup.build(), 0);
    let join = setup.join(&mut world, 20 * MBIT, |world| {
        steps += 1;
        if steps % 5 == 0 {
            let (key, size) = (100_000 + steps % 50, 37_500);
            world.ask(0, Action::Insert { key, size }, Duration::from_secs(4));
        }
    });
    eprintln!("{join:.2?}");
    assert!(join.wire_times < 1.8, "{join:?}");
    assert_eq!(restores(&world, 3), 1);
}

#[test]
#[ignore = "slow"]
fn a_peer_reports_being_outrun_only_if_writes_exceed_its_bandwidth() {
    for (size, is_outrun) in [(3_000, false), (8_000, true)] {
        let setup = Setup::new(3, 50, (1_000, 2_000));
        let (mut world, mut reports) = (setup.build(), 0);
        world.set_bandwidth(3, None, Some(MBIT));
        world.start(3);
        for step in 0..400 {
            let key = 100_000 + step % 50;
            world.ask(0, Action::Insert { key, size }, Duration::from_secs(4));
            world.run_for(Duration::from_millis(40));
            reports += u32::from(world.view(3).is_some_and(|it| it.is_outrun()));
        }
        let expected = if is_outrun { 150..400 } else { 0..1 };
        assert!(expected.contains(&reports), "{size}: {reports} reports");
        wait(&mut world, 60, "catch-up", |world| {
            is_current(world, 3) && world.view(3).is_some_and(|it| !it.is_outrun())
        });
    }
}

#[test]
fn a_replay_of_large_values_beside_small_writes_is_not_reported_as_outrun() {
    let setup = Setup::new(3, 50, (3, 300_000));
    let mut world = setup.build_with(|_| ());
    let mut steps = 0;
    setup.join(&mut world, MBIT / 4, |world| {
        steps += 1;
        if steps % 30 == 0 {
            let (key, size) = (100_000, 100);
            world.ask(0, Action::Insert { key, size }, Duration::from_secs(4));
        }
        assert!(world.view(3).is_none_or(|it| !it.is_outrun()));
    });
    assert_eq!(restores(&world, 3), 0);
}

#[test]
#[ignore = "slow"]
fn a_snapshot_outlives_its_ttl_while_it_is_received_and_then_expires() {
    let setup = Setup::new(5, 50, (3, 1_000_000));
    let mut world = setup.build();
    setup.join(&mut world, MBIT / 4, |world| {
        for member in 0..5 {
            let dropped = |event: &GroupEvent| {
                matches!(event, GroupEvent::SnapshotForgotten { .. }).then_some(())
            };
            if world.now().subsec_millis() < 10 {
                assert!(events(world, member, dropped).is_empty(), "at {member}");
            }
        }
    });
    wait(&mut world, 11, "expired snapshots", |world| {
        (0..5).all(|peer| {
            world
                .view(peer)
                .is_some_and(|it| it.snapshots().count() == 0)
        })
    });
}

#[test]
#[ignore = "slow"]
fn a_replay_over_a_thin_link_receives_each_entry_once() {
    for (kbit, round_trip_ms) in [(256, 600), (4_000, 50)] {
        let setup = Setup::new(5, round_trip_ms, (1_500, 1_000));
        let mut world = setup.build_with(|_| ());
        setup.arrive(&mut world, 5..6);
        let (paths, restored) = (world.ways_of(5), restores(&world, 5));
        world.cut(&paths);
        // The links must time out, or they would deliver the missed entries later.
        world.run_for(Duration::from_secs(5));
        for first in (10_000..10_150).step_by(30) {
            write(&mut world, 0, first..first + 30, 10_000);
        }
        // The other members must be linked before the leader delegates to them. They are if the
        // learner reaches the leader only through one of them.
        let leader = world.leader().expect("a leader");
        let others = paths.iter().filter(|it| it.0 != leader && it.1 != leader);
        world.mend(&Vec::from_iter(others.copied()));
        let join = setup.catch_up(&mut world, kbit * MBIT / 1_000, |_| ());
        eprintln!("{kbit} kbit/s: {join:.2?}");
        let from_members = events(&world, 5, |event| match event {
            GroupEvent::Replayed { bytes, .. } => Some(*bytes),
            _ => None,
        });
        assert_eq!(restores(&world, 5), restored);
        // The leader's probes carry the first entries.
        let delegated: u64 = from_members.iter().sum();
        assert!(delegated > 1_400_000, "the leader took over at {delegated}");
        assert!(join.copies < 1.3, "{join:?}");
    }
}

#[test]
#[ignore = "slow"]
fn a_joiner_restores_a_state_that_is_smaller_than_the_log() {
    for round_trip_ms in [0, 7, 50, 130] {
        let setup = Setup::new(3, round_trip_ms, (1_200, 1_000));
        let mut world = setup.build_with(|_| ());
        (0..4).for_each(|_| setup.fill(&mut world, 0));
        let join = setup.join(&mut world, MBIT, |_| ());
        assert!(join.copies < 1.3, "{round_trip_ms} ms: {join:?}");
    }
}

#[test]
#[ignore = "slow"]
fn twelve_staggered_joiners_form_one_swarm() {
    let mut setup = Setup::new(3, 0, (20_000, 1_000));
    setup.joiners = 13;
    let mut world = setup.build();
    limit_uplinks(&mut world, 20 * MBIT);
    let alone = setup.arrive(&mut world, 3..4);
    assert!(world.kill(3));
    world.run_for(Duration::from_secs(15));
    let (before, term) = (setup.sent_by_members(&world), term_of(&world));
    let together = setup.arrive(&mut world, 4..16);
    let copies = setup.sent_by_members(&world) - before;
    eprintln!("one: {alone:.1} s, twelve: {together:.1} s, {copies:.1} copies");
    assert!(together < 4.0 * alone, "{together} s, {alone} s alone");
    assert!(copies < 3.5, "{copies} copies");
    assert_eq!(term_of(&world), term);
}

#[test]
#[ignore = "slow"]
fn a_crowd_beyond_the_limit_of_a_swarm_evicts_no_snapshot() {
    let mut setup = Setup::new(3, 10, (2_000, 1_000));
    setup.joiners = quorate_core::limits::SWARM_PEERS + 4;
    let mut world = setup.build();
    limit_uplinks(&mut world, MBIT);
    setup.arrive(&mut world, 3..3 + setup.joiners);
    eprintln!("{:.1} copies", setup.sent_by_members(&world));
    assert!(!world.marks().contains_key("provider.snapshot_evicted"));
    assert!(
        !world
            .marks()
            .contains_key("session.moved_to_another_anchor")
    );
}

#[test]
#[ignore = "slow"]
fn joiners_that_die_stall_or_lie_delay_a_thin_crowd_only_briefly() {
    let seconds = |seed, faulty| {
        let mut setup = Setup::new(3, 20, (6_000, 1_000));
        (setup.seed, setup.joiners) = (seed, 8);
        let mut world = setup.build();
        limit_uplinks(&mut world, 6 * MBIT);
        let began = world.now();
        (3..11).for_each(|joiner| world.start(joiner));
        world.run_for(Duration::from_secs(2));
        let (chance, lasts) = (1_000_000, Duration::from_secs(600));
        if faulty {
            let peer = 8;
            world.inject(FaultKind::WrongChunks {
                peer,
                chance,
                lasts,
            });
            world.inject(FaultKind::Pause { peer: 9, lasts });
            assert!(world.kill(10));
        }
        wait(&mut world, 60, "restored joiners", |world| {
            (3..9).all(|joiner| is_current(world, joiner))
        });
        (world.now() - began).as_secs_f64()
    };
    // A crowd that starts at once splits over two snapshots in some seeds, so the median counts.
    let delay = |seed| seconds(seed, true) - seconds(seed, false);
    let mut delays = Vec::from_iter((1..=thorough(1, 3)).map(delay));
    delays.sort_by(f64::total_cmp);
    assert!(delays[delays.len() / 2] < 1.0, "{delays:?}");
}

#[test]
#[ignore = "slow"]
fn a_directory_that_was_copied_during_its_first_restore_joins_as_a_new_member() {
    let setup = Setup::new(4, 10, (1_200, 1_000));
    let mut world = setup.build_with(|scenario| {
        scenario.storage = Storage::Disk;
        scenario.peers[4].reader = false;
        scenario.profile.keep_log = true;
        scenario.profile.checkpoints = Some(CheckpointPolicy::default());
    });
    setup.fill(&mut world, 0);
    world.set_bandwidth(4, None, Some(4 * MBIT));
    world.start(4);
    wait(&mut world, 10, "restore", |it| it.traffic(4).1 > 500_000);
    assert!(
        world
            .view(4)
            .is_some_and(|it| it.configuration.voters.is_empty())
    );
    let original = world.member(4);
    world.copy_directory(4, Duration::from_millis(100), Duration::from_secs(10), None);
    // No peer has accepted the first boot, so only a third boot outnumbers the copy's.
    world.run_for(Duration::from_secs(7));
    assert!(world.crash(4, Duration::from_millis(100)));
    wait(&mut world, 30, "new member", |world| {
        is_current(world, 4) && world.member(4) != original
    });
    settle(&mut world);
}

#[test]
#[ignore = "slow"]
fn a_swarm_stops_serving_a_revoked_joiner() {
    let mut setup = Setup::new(3, 10, (3_000, 1_000));
    setup.joiners = 3;
    let mut world = setup.build_with(|scenario| {
        scenario.profile.reserve_entries = 64;
        for (seconds, request) in [
            (20, "close"),
            (21, "invite 3 60000"),
            (22, "invite 4 60000"),
            (23, "invite 5 60000"),
            (24, "redeem 3 3"),
            (25, "redeem 4 4"),
            (26, "redeem 5 5"),
            (30, "revoke 5"),
        ] {
            scenario.operations.push(Operation {
                at: Duration::from_secs(seconds),
                peer: 0,
                action: Action::Command {
                    hex: format!("access {request}").into(),
                    text: format!("operator: access {request}"),
                },
                patience: Duration::from_secs(4),
                client: None,
            });
        }
    });
    (3..6).for_each(|joiner| world.set_bandwidth(joiner, None, Some(MBIT)));
    world.run_for(Duration::from_secs(32) - world.now());
    let before = world.traffic(5).1;
    assert!((300_000..1_000_000).contains(&before), "{before} bytes");
    wait(&mut world, 60, "restored joiners", |world| {
        is_current(world, 3) && is_current(world, 4)
    });
    let later = world.traffic(5).1 - before;
    assert!(later < 100_000, "{later} bytes after the revocation");
    assert_no_violation(&world);
}

#[test]
#[ignore = "slow"]
fn a_slow_provider_does_not_slow_down_the_others() {
    let setup = Setup::new(5, 20, (4_000, 2_500));
    let mut world = setup.build();
    let slow = (world.leader().expect("a leader") + 1) % 5;
    world.set_bandwidth(slow, Some(MBIT / 4), None);
    let join = setup.join(&mut world, 20 * MBIT, |_| ());
    eprintln!("{join:.2?}");
    assert!(join.wire_times < 1.5, "{join:?}");
    write_with_retries(&mut world, 5, 0);
    settle(&mut world);
}

/// Values of 5 to 30 kB make leaves that take several fetches. Such a leaf can start outside a
/// joiner's stripe, reach into another fetch, or wait at a provider that serves the whole crowd.
#[test]
#[ignore = "slow"]
fn a_crowd_restores_large_leaves_with_one_copy() {
    let seeds = [15, 74, 103, 128, 130, 195, 264, 357];
    for seed in seeds.into_iter().take(thorough(2, seeds.len())) {
        let scenario = AnyFamily::Crowd.draw(seed, 5, 20);
        let report = quorate_sim::run_scenario(scenario, 20, Keep::Nothing);
        assert!(report.violations.is_empty(), "{report}");
    }
}

#[test]
#[ignore = "slow"]
fn the_families_of_thin_joiners_and_crowds_have_no_violation() {
    let seeds = scaled(thorough(1, 2), 8);
    for family in [AnyFamily::ThinJoiner, AnyFamily::Crowd] {
        let mut restored = 0;
        for seed in 0..seeds {
            let report = quorate_sim::run_scenario(family.draw(seed, 5, 20), 20, Keep::Nothing);
            assert!(report.violations.is_empty(), "{}: {report}", family.name());
            restored += u64::from(report.marks.contains_key("event: restored"));
        }
        assert!(
            restored >= (seeds * 3 / 4).max(1),
            "{}: {restored} restores",
            family.name()
        );
    }
}
