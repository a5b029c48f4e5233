//! Visitors, slow leaders, and disks that are slower than every timeout.

use std::time::Duration;

use quorate_core::{Bootstrap, CheckpointPolicy};
use quorate_sim::{
    Action, AnyFamily, ClientResult, DurationRange, FaultKind, Keep, Storage, World, run_scenario,
};

use crate::{
    cluster::{restores, settle, wait, world},
    scaled, thorough,
};

const FOR_EVER: Duration = Duration::from_secs(100_000);

fn voters(count: usize, seed: u64, replace_after: u64) -> World {
    let mut world = world(seed, &vec![Bootstrap::Expect(count); count], |scenario| {
        scenario.storage = Storage::Disk;
        scenario.profile.keep_log = true;
        scenario.profile.replace_after = Duration::from_secs(replace_after);
    });
    settle(&mut world);
    world
}

fn voter_count(world: &World) -> usize {
    let committed = world.configurations().pop().unwrap_or_default();
    committed.all_voters().len()
}

fn syncs_of(seconds: u64) -> DurationRange {
    DurationRange::micros(seconds * 1_000_000, seconds * 1_050_000)
}

#[track_caller]
fn write_within(world: &mut World, peer: usize, seconds: u64) {
    let write = Action::Insert { key: 0, size: 10 };
    let write = world.ask(peer, write, FOR_EVER).unwrap();
    wait(world, seconds, "write", |world| {
        matches!(world.client_result(write), Some(ClientResult::Written(_)))
    });
}

#[test]
#[ignore = "slow"]
fn the_families_reach_their_situations_without_a_violation() {
    for (family, mark) in [
        (AnyFamily::Visitors, "placement.shrink"),
        (AnyFamily::SlowLeaders, "takeover.begun"),
    ] {
        let mut is_reached = false;
        for seed in 0..scaled(thorough(4, 10), 40) {
            let report = run_scenario(family.draw(seed, 5, 10), 10, Keep::Nothing);
            assert!(report.violations.is_empty(), "{report}");
            is_reached |= report.marks.contains_key(mark);
        }
        assert!(is_reached, "{mark}");
    }
}

#[test]
#[ignore = "slow"]
fn stopped_voters_keep_their_votes_for_an_hour_and_regain_them_after_a_longer_absence() {
    let mut world = voters(5, 1, 120);
    let changes = world.configurations().len();
    (0..2).for_each(|peer| world.stop(peer));
    world.run_for(Duration::from_secs(5));
    (0..2).for_each(|peer| world.start(peer));
    world.run_for(Duration::from_secs(30));
    assert_eq!(world.configurations().len(), changes);

    (0..2).for_each(|peer| world.stop(peer));
    world.run_for(Duration::from_secs(3_590));
    assert_eq!(world.configurations().len(), changes);
    wait(&mut world, 13, "three voters", |world| {
        voter_count(world) == 3
    });
    (0..2).for_each(|peer| world.start(peer));
    wait(&mut world, 5, "five voters", |world| {
        voter_count(world) == 5
    });
}

#[test]
#[ignore = "slow"]
fn an_election_that_needs_a_slow_disk_takes_a_few_syncs() {
    for (seed, seconds) in (0..12).zip([2, 20, 100].into_iter().cycle()) {
        let mut world = voters(3, seed, 120);
        let leader = world.leader().unwrap();
        world.inject(FaultKind::SlowDisk {
            peer: (leader + 1) % 3,
            delay: syncs_of(seconds),
            lasts: FOR_EVER,
        });
        world.power_off(leader);
        world.run_for(Duration::from_secs(1));
        // A new leader gives up if its first sync takes over 32 s, which costs another election.
        let elections = if seconds > 32 { 2 } else { 1 };
        write_within(&mut world, (leader + 2) % 3, seconds * 9 * elections);
    }
}

#[test]
#[ignore = "slow"]
fn a_group_of_very_slow_disks_bootstraps_restores_and_promotes() {
    let mut modes = [Bootstrap::Join; 5];
    modes[..3].fill(Bootstrap::Expect(3));
    let mut world = world(1, &modes, |scenario| {
        scenario.storage = Storage::Disk;
        scenario.profile.keep_log = true;
        scenario.profile.reserve_entries = 1;
        scenario.profile.checkpoints = Some(CheckpointPolicy {
            entries: Some(2),
            ..CheckpointPolicy::default()
        });
        for (peer, plan) in scenario.peers.iter_mut().enumerate() {
            plan.disk_delay = syncs_of(20);
            plan.start = if peer < 3 { Duration::ZERO } else { FOR_EVER };
        }
    });
    wait(&mut world, 1_500, "leader", |world| {
        world.leader().is_some()
    });
    for _ in 0..10 {
        write_within(&mut world, 0, 200);
    }
    (3..5).for_each(|peer| world.start(peer));
    wait(&mut world, 900, "five voters", |world| {
        voter_count(world) == 5
    });
    assert!(restores(&world, 3) > 0);
}

#[test]
fn the_voters_of_an_overloaded_group_probe_one_at_a_time() {
    let mut world = voters(5, 1, 120);
    let leader = world.leader().unwrap();
    for peer in 0..5 {
        world.inject(FaultKind::SlowDisk {
            peer,
            delay: syncs_of(3),
            lasts: FOR_EVER,
        });
    }
    let mut probes = 0;
    for key in 0..40 {
        for peer in 0..5 {
            let write = Action::Insert { key, size: 10 };
            world.ask(peer, write, FOR_EVER).unwrap();
        }
        world.run_for(Duration::from_secs(1));
        let ended = world.marks().get("takeover.leader_is_fast");
        let total = ended.copied().unwrap_or(0);
        assert!(total <= probes + 1, "{total} after {probes}");
        probes = total;
    }
    assert!(probes >= 4, "{probes}");
    assert_eq!(world.leader(), Some(leader));
}

#[test]
#[ignore = "slow"]
fn a_priority_does_not_bring_back_a_thin_leader_that_has_lost_an_ordinary_election() {
    let scenario = AnyFamily::SlowLeaders.draw(10_080, 5, 20);
    let report = run_scenario(scenario, 20, Keep::Nothing);
    assert!(report.violations.is_empty(), "{report}");
    assert!(report.marks.contains_key("raft.deposed_leader_told"));
    assert!(!report.marks.contains_key("takeover.begun"));
    assert!(!report.marks.contains_key("transfer.by_priority"));
}
