//! Catch-up under writes and outages that last until it has finished.

use std::time::Duration;

use quorate_core::{Bootstrap, CheckpointPolicy, GroupProfile};
use quorate_sim::{Action, AnyFamily, DurationRange, Keep, Operation, Scenario, Storage, World};

use crate::{cluster::assert_no_violation, scaled, thorough};

/// Runs a learner's join under the conditions of `plan`, whose rules the liveness phase checks.
fn join(plan: &str, profile: GroupProfile) -> World {
    join_at_distance(plan, profile, 10_000)
}

/// As [`join`], with this one-way delay.
fn join_at_distance(plan: &str, profile: GroupProfile, micros: u64) -> World {
    let modes = [[Bootstrap::Expect(3); 3].as_slice(), &[Bootstrap::Join]].concat();
    let mut scenario = Scenario::calm(1, Storage::Disk, &modes);
    scenario.safety = Duration::from_secs(10);
    scenario.peers[3].reader = true;
    scenario.network.delay = DurationRange::micros(micros, micros + 500);
    scenario.profile = GroupProfile {
        reserve_entries: 64,
        keep_log: true,
        checkpoints: Some(CheckpointPolicy {
            entries: Some(1_000),
            ..CheckpointPolicy::default()
        }),
        ..profile
    };
    scenario.operations.push(Operation {
        at: Duration::ZERO,
        peer: 3,
        action: Action::Command {
            hex: format!("join {plan}").into(),
            text: format!("operator: join {plan}"),
        },
        patience: Duration::from_secs(1),
        client: None,
    });
    let mut world = World::new(scenario, Keep::Nothing);
    quorate_sim::run_world(&mut world);
    assert_no_violation(&world);
    world
}

/// Returns the bytes that the learner has received, relative to `state_bytes`.
fn copies(world: &World, state_bytes: u64) -> f64 {
    assert!(world.marks().contains_key("liveness: a join under load"));
    world.traffic(3).1 as f64 / state_bytes as f64
}

#[test]
#[ignore = "slow"]
fn a_link_that_fails_for_longer_than_a_snapshot_lives_carries_little_more_than_one_copy() {
    for outage in ["cut", "tunnel", "restart"] {
        let link = "rate=200000 up=10000 down=12000";
        let plan = format!("{link} keys=4000 value=1000 writes=5000 outage={outage}");
        let copies = copies(&join(&plan, GroupProfile::wan()), 4_000_000);
        assert!(copies < 1.4, "{outage}: {copies:.2} copies");
    }
}

#[test]
fn a_joiner_that_stops_near_the_end_fetches_only_the_rest_and_the_changes() {
    let link = "rate=500000 up=8000 down=60000";
    let plan = format!("{link} keys=4000 value=1000 writes=6000 outage=restart");
    let copies = copies(&join(&plan, GroupProfile::lan()), 4_000_000);
    assert!(copies < 1.3, "{copies:.2} copies");
}

#[test]
#[ignore = "slow"]
fn a_restore_of_small_values_ends_although_no_working_period_can_carry_its_repairs() {
    for outage in ["cut", "restart"] {
        let link = "rate=10000 up=7000 down=12000";
        let plan = format!("{link} keys=40000 value=4 writes=1400 outage={outage}");
        let world = join(&plan, GroupProfile::wan());
        assert!(world.marks().contains_key("liveness: a join under load"));
        assert!(world.marks().contains_key("provider.ttl_extended"));
    }
}

#[test]
fn working_periods_that_cannot_carry_a_leaf_carry_its_items() {
    let plan = "rate=32000 up=7000 down=6000 keys=120 value=10000 writes=1000 outage=cut";
    let world = join(plan, GroupProfile::lan());
    assert!(world.marks().contains_key("session.itemized"));
}

#[test]
#[ignore = "slow"]
fn an_entry_or_a_piece_that_needs_several_working_periods_arrives() {
    for (start, mark) in [
        ("", "link.fragment_reused"),
        ("missed=1", "link.fragment_reused"),
        ("missed=2", "referral.piece"),
    ] {
        for outage in ["cut", "tunnel"] {
            let link = "rate=32000 up=7000 down=20000";
            let plan = format!("{link} keys=3 value=700000 writes=0 outage={outage} {start}");
            let world = join(&plan, GroupProfile::lan());
            assert!(world.marks().contains_key(mark), "{plan}");
        }
    }
}

#[test]
#[ignore = "slow"]
fn an_outage_does_not_change_the_way_of_an_entry_that_has_begun_to_arrive() {
    // The gap is one or two large entries, so it keeps crossing the size that is delegated. In the
    // second seed, a tunnel reopens over links that still carry the appends of the last stream.
    for (seed, mark) in [(150, "link.fragment_reused"), (283, "tunnel.opened")] {
        let scenario = AnyFamily::LoadedJoiner.draw(seed, 5, 20);
        let report = quorate_sim::run_scenario(scenario, 20, Keep::Nothing);
        assert!(report.violations.is_empty(), "{report}");
        for mark in [mark, "referral.piece"] {
            assert!(report.marks.contains_key(mark), "seed {seed}: no {mark}");
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_replay_on_a_long_link_ends_under_writes() {
    let plan =
        "rate=500000 up=1000 down=0 keys=100 value=100000 writes=350000 outage=cut missed=15";
    for micros in [150_000, 200_000, 300_000] {
        let world = join_at_distance(plan, GroupProfile::lan(), micros);
        for mark in ["referral.appended", "liveness: a join under load"] {
            assert!(world.marks().contains_key(mark), "{micros}: no {mark}");
        }
    }
}

#[test]
fn a_joiner_that_is_killed_every_few_seconds_stages_entries_only_once() {
    let plan = "rate=105000 up=6500 down=1100 keys=1000 value=2200 writes=20000 outage=restart";
    let world = join(plan, GroupProfile::lan());
    assert!(world.marks().get("staging.given_up") <= Some(&2));
    assert!(copies(&world, 2_200_000) < 2.0);
}

#[test]
fn a_tunnel_reopens_in_each_working_period_although_the_election_timeout_is_longer() {
    let profile = GroupProfile {
        election_min: Duration::from_secs(28),
        election_max: Duration::from_secs(30),
        ..GroupProfile::wan()
    };
    let plan = "rate=200000 up=7000 down=20000 keys=3000 value=1000 writes=0 outage=tunnel";
    let world = join(plan, profile);
    assert!(world.marks().get("tunnel.lost") >= Some(&2));
}

#[test]
#[ignore = "slow"]
fn writes_that_take_four_fifths_of_the_link_and_overflow_the_log_are_overtaken_in_rounds() {
    let plan = "rate=500000 up=1000 down=0 keys=750 value=10000 writes=400000 outage=cut";
    let world = join(plan, GroupProfile::lan());
    assert!(world.marks().contains_key("session.staging_lost"));
    assert!(world.marks().contains_key("provider.snapshot_superseded"));
}

#[test]
#[ignore = "slow"]
fn writes_that_outrun_the_link_are_reported_by_the_joiner_and_the_leader() {
    for link in ["up=1000 down=0", "up=8000 down=8000"] {
        let plan = format!("rate=100000 {link} keys=1000 value=5000 writes=130000 outage=cut");
        let world = join(&plan, GroupProfile::lan());
        assert!(
            world
                .marks()
                .contains_key("liveness: a join that is outrun")
        );
    }
}

#[test]
#[ignore = "slow"]
fn the_family_of_loaded_joiners_has_no_violation() {
    for seed in 0..scaled(thorough(2, 4), 40) {
        let scenario = AnyFamily::LoadedJoiner.draw(seed, 4, 20);
        let report = quorate_sim::run_scenario(scenario, 20, Keep::Nothing);
        assert!(report.violations.is_empty(), "{report}");
    }
}

#[test]
fn a_joiner_whose_staged_entries_fill_its_log_continues_after_its_checkpoints() {
    let report =
        quorate_sim::run_scenario(AnyFamily::LoadedJoiner.draw(146, 5, 20), 20, Keep::Nothing);
    assert!(report.violations.is_empty(), "{report}");
    assert!(
        report
            .marks
            .contains_key("liveness: a full log has waited for checkpoints")
    );
}
