//! Checkpoints: logs are compacted, and a restart resumes from the latest intact checkpoint.

mod host;
mod space;

use std::time::Duration;

use quorate_core::{Bootstrap, CheckpointPolicy, GroupEvent};
use quorate_sim::{FaultKind, Scenario, Storage, World};

use crate::{
    cluster::{Load, events, settle, wait, world, write, write_with_retries},
    scaled,
};

const DOWNTIME: Duration = Duration::from_millis(200);

/// Gives peers a data directory, a checkpoint every 50 entries, and little log retention.
fn checkpoint_often(scenario: &mut Scenario) {
    scenario.storage = Storage::Disk;
    scenario.profile.keep_log = true;
    scenario.profile.reserve_entries = 8;
    scenario.profile.checkpoints = Some(CheckpointPolicy {
        entries: Some(50),
        ..CheckpointPolicy::default()
    });
}

/// Returns three voters that checkpoint often.
fn three(seed: u64) -> World {
    let mut world = world(seed, &[Bootstrap::Expect(3); 3], checkpoint_often);
    settle(&mut world);
    world
}

fn count(world: &World, mark: &str) -> u64 {
    world.marks().get(mark).copied().unwrap_or(0)
}

/// Writes until every peer has compacted its log.
#[track_caller]
fn write_until_compacted(world: &mut World) {
    let mut load = Load::new(&[0, 1, 2]);
    load.until(world, 60, "short logs", |world| {
        let compacted = |peer| world.view(peer).is_some_and(|view| view.base.index.0 > 100);
        (0..3).all(compacted)
    });
}

#[test]
fn a_group_resumes_from_its_checkpoints_after_a_power_failure() {
    for seed in 0..scaled(1, 8) {
        let mut world = three(seed);
        write(&mut world, 0, 0..40, 200);
        write_until_compacted(&mut world);
        for _ in 0..3 {
            let before = count(&world, "checkpoint.taken_up");
            world.inject(FaultKind::Darkness {
                away: DOWNTIME,
                apart: Duration::from_millis(30),
            });
            wait(&mut world, 10, "three restarts", |world| {
                count(world, "checkpoint.taken_up") >= before + 3
            });
            write_with_retries(&mut world, 1, 900);
            settle(&mut world);
        }
        assert_eq!(count(&world, "event: session started"), 0, "seed {seed}");
    }
}

#[test]
fn a_peer_with_a_corrupt_checkpoint_uses_the_older_one_without_a_catch_up() {
    for seed in 0..scaled(2, 8) {
        let mut world = three(seed);
        write_until_compacted(&mut world);
        let peer = seed as usize % 3;
        let [older, latest] = world.view(peer).unwrap().checkpoints();
        assert!(older.index.0 > 0 && older < latest);
        world.inject(FaultKind::BadCheckpoint {
            peer,
            away: DOWNTIME,
        });
        wait(&mut world, 10, "end of the peer", |world| {
            world.view(peer).is_none()
        });
        wait(&mut world, 10, "state", |world| {
            let kept = world.view(peer).map(|view| view.checkpoints()[1]);
            kept.is_some_and(|kept| kept >= older)
        });
        settle(&mut world);
        assert_eq!(count(&world, "event: session started"), 0, "seed {seed}");
    }
}

#[test]
fn a_restored_snapshot_survives_a_restart() {
    for seed in 0..scaled(1, 8) {
        let mut world = three(seed);
        let paths = world.ways_of(2);
        world.cut(&paths);
        let mut load = Load::new(&[0, 1]);
        load.until(&mut world, 60, "short logs", |world| {
            let compacted = |peer| world.view(peer).is_some_and(|view| view.base.index.0 > 200);
            compacted(0) && compacted(1)
        });
        world.mend(&paths);
        wait(&mut world, 30, "restored state", |world| {
            count(world, "event: restored") > 0
        });
        settle(&mut world);
        let sessions = count(&world, "event: session started");
        world.inject(FaultKind::Kill {
            peer: 2,
            away: DOWNTIME,
        });
        wait(&mut world, 10, "end of the peer", |world| {
            world.view(2).is_none()
        });
        wait(&mut world, 10, "state", |world| {
            count(world, "checkpoint.taken_up") > 0
        });
        write_with_retries(&mut world, 2, 900);
        settle(&mut world);
        assert_eq!(
            count(&world, "event: session started"),
            sessions,
            "seed {seed}"
        );
    }
}

#[test]
fn log_damage_before_a_checkpoint_loses_no_later_entry() {
    for seed in 0..scaled(2, 8) {
        let mut world = three(seed);
        write_until_compacted(&mut world);
        settle(&mut world);
        let peer = seed as usize % 3;
        // The partition leaves the peer with only its own disk.
        let paths = world.ways_of(peer);
        world.cut(&paths);
        world.run_for(Duration::from_millis(100));
        let view = world.view(peer).unwrap();
        let (last, base) = (view.last, view.base);
        // The log has one segment, so this byte belongs to an entry long before the checkpoints.
        let (place, away) = (100_000, DOWNTIME);
        world.inject(FaultKind::BitRot { peer, place, away });
        wait(&mut world, 10, "end of the peer", |world| {
            world.view(peer).is_none()
        });
        wait(&mut world, 10, "start", |world| world.view(peer).is_some());
        let view = world.view(peer).unwrap();
        assert_eq!((view.last, view.floor()), (last, None), "seed {seed}");
        assert!(view.base >= base && count(&world, "disk: damage found") > 0);
        world.mend(&paths);
        write_with_retries(&mut world, peer, 900);
        settle(&mut world);
    }
}

/// In the simulator, the peers with odd numbers report the cost of their checkpoints.
#[test]
#[ignore = "slow"]
fn the_interval_grows_with_the_cost_of_a_checkpoint() {
    let mut world = world(1, &[Bootstrap::Expect(3); 3], |scenario| {
        checkpoint_often(scenario);
        scenario.profile.checkpoints = Some(CheckpointPolicy {
            bytes: Some(1_000),
            ..CheckpointPolicy::default()
        });
    });
    settle(&mut world);
    write(&mut world, 0, 0..100, 20_000);
    let written = |world: &World, peer| {
        let is_checkpoint = |it: &GroupEvent| matches!(it, GroupEvent::Checkpointed { .. });
        events(world, peer, |it| is_checkpoint(it).then_some(())).len()
    };
    let before = [0, 1].map(|peer| written(&world, peer));
    Load::new(&[0]).until(&mut world, 120, "checkpoints", |world| {
        written(world, 0) > before[0] + 12
    });
    assert!(written(&world, 1) <= before[1] + 3);
}
