//! Small volumes: the log is sized by the free space, and deletes give space back.

use std::time::Duration;

use quorate_core::{Bootstrap, CheckpointPolicy};
use quorate_sim::{Action, ClientResult, FaultKind, Storage, World};

use super::{DOWNTIME, count};
use crate::{
    cluster::{settle, wait, world, write, write_with_retries},
    scaled,
};

const VALUE: u32 = 32 << 10;

/// Voters on volumes of `bytes`, with a policy that alone would never write a checkpoint here.
fn on_volumes(seed: u64, peers: usize, bytes: u64) -> World {
    let mut world = world(seed, &vec![Bootstrap::Expect(peers); peers], |scenario| {
        scenario.storage = Storage::Disk;
        scenario.profile.keep_log = true;
        scenario.profile.checkpoints = Some(CheckpointPolicy {
            bytes: Some(32 << 20),
            ..CheckpointPolicy::default()
        });
        for peer in &mut scenario.peers {
            peer.segment_bytes = 64 << 10;
        }
    });
    for peer in 0..peers {
        world.set_volume(peer, bytes);
    }
    settle(&mut world);
    world
}

/// Repeats a write until it is acknowledged.
#[track_caller]
fn retry_until_written(world: &mut World, action: &Action) {
    for _ in 0..20 {
        let asked = world.ask(0, action.clone(), Duration::from_secs(4));
        let number = asked.expect("the peer runs");
        wait(world, 10, "answer", |world| {
            world.client_result(number).is_some()
        });
        if matches!(world.client_result(number), Some(ClientResult::Written(_))) {
            return;
        }
    }
    panic!("no write is acknowledged\n{}", world.report(0));
}

#[track_caller]
fn overwrite(world: &mut World, times: u32) {
    for _ in 0..times {
        retry_until_written(
            world,
            &Action::Insert {
                key: 1,
                size: VALUE,
            },
        );
    }
}

#[test]
fn a_small_state_never_fills_a_small_volume() {
    for (seed, peers) in (0..scaled(2, 10)).zip([1, 3].into_iter().cycle()) {
        let mut world = on_volumes(seed, peers, 1 << 20);
        overwrite(&mut world, 64);
        let (away, apart) = (DOWNTIME, Duration::from_millis(30));
        world.inject(FaultKind::Darkness { away, apart });
        world.run_for(Duration::from_secs(1));
        overwrite(&mut world, 64);
        settle(&mut world);
        assert!(count(&world, "checkpoint.full_compaction") > 0);
    }
}

#[test]
fn a_volume_without_room_for_a_checkpoint_is_compacted_to_the_latest_one() {
    for seed in 0..4 {
        let mut world = on_volumes(seed, 1, 8 << 20);
        while count(&world, "checkpoint.kept") == 0 {
            overwrite(&mut world, 1);
            world.run_for(Duration::from_secs(4));
        }
        overwrite(&mut world, 4);
        // Another program leaves room for a log record, but not for a checkpoint.
        world.set_volume(0, world.used_space(0) + 4096);
        overwrite(&mut world, 64);
        settle(&mut world);
        assert!(count(&world, "checkpoint.duplicated") > 0, "seed {seed}");
    }
}

#[test]
#[ignore = "slow"]
fn deletes_give_space_back_without_further_writes() {
    for seed in 0..scaled(1, 3) {
        let mut world = on_volumes(seed, 3, 1 << 30);
        write(&mut world, 0, 0..160, VALUE);
        settle(&mut world);
        assert!((0..3).all(|peer| world.used_space(peer) > 5 << 20));
        for key in 1..160 {
            retry_until_written(&mut world, &Action::Remove { key });
        }
        wait(&mut world, 60, "free space", |world| {
            (0..3).all(|peer| world.used_space(peer) < 512 << 10)
        });
        let (away, apart) = (DOWNTIME, Duration::from_millis(30));
        world.inject(FaultKind::Darkness { away, apart });
        world.run_for(Duration::from_secs(1));
        write_with_retries(&mut world, 0, 900);
        settle(&mut world);
        assert_eq!(count(&world, "event: session started"), 0, "seed {seed}");
    }
}
