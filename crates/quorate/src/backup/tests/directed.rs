//! Situations that need long stretches of simulated time, on the world of the random test.

use std::time::Duration;

use quorate_backup::{Retention, object_store::ObjectStoreExt as _, testing::Faults};
use quorate_core::Bootstrap;

use super::{simulated_time::elapse, world::World};
use crate::backup::{BackupRole, BackupStatus};

/// Starts a group whose backup has one write.
async fn started(peers: usize, audit_period_ms: u64) -> World {
    let mut world = World::new(1);
    (world.held_bytes, world.audit_period_ms) = (1 << 20, audit_period_ms);
    world.bootstrap(peers).await;
    world.write_and_store().await.unwrap();
    world
}

fn status(world: &World, machine: usize) -> BackupStatus {
    let running = world.machines[machine].running.as_ref();
    running.unwrap().backup.status()
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn an_idle_member_makes_fewer_than_two_requests_per_lease_timeout() {
    let world = started(3, 3_600_000).await;
    elapse(30_000).await;
    let requests = |machine: usize| {
        let counts = world.machines[machine].connection.counts();
        counts.gets + counts.puts + counts.lists + counts.deletes
    };
    let before = [0, 1, 2].map(requests);
    elapse(40 * super::world::LEASE_TIMEOUT_MS).await;
    for (machine, before) in before.into_iter().enumerate() {
        let made = requests(machine) - before;
        assert!((40..80).contains(&made), "{made} requests");
    }
}

#[tokio::test(start_paused = true)]
async fn a_restart_while_the_store_is_down_leaves_no_gap() {
    for is_clean in [true, false] {
        let mut world = started(1, 3_600_000).await;
        world.machines[0].connection.set(Faults {
            offline: true,
            ..Faults::default()
        });
        for _ in 0..100 {
            world.write().await.unwrap();
            elapse(10).await;
        }
        world.stop(0, is_clean).await;
        world.heal().await;
        world.write_and_store().await.unwrap();
        assert_eq!(status(&world, 0).gaps, 0);
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn an_old_member_without_a_quorum_neither_keeps_nor_retakes_the_store() {
    let mut world = started(3, 3_600_000).await;
    elapse(10_000).await;
    let old = (0..3).find(|it| status(&world, *it).role == BackupRole::Writer);
    let (old, survivor) = (old.unwrap(), (old.unwrap() + 1) % 3);
    for machine in [survivor, (old + 2) % 3] {
        world.stop(machine, false).await;
    }
    world.recover_stopped(survivor).await;
    for _ in 0..2 {
        world.write_and_store().await.unwrap();
        for machine in world.members(world.current) {
            world.stop(machine, true).await;
        }
        elapse(30_000).await;
        assert!(matches!(
            status(&world, old).role,
            BackupRole::OtherHistory { .. }
        ));
        assert!(status(&world, old).superseded_by.is_some());
        world.start(survivor, Bootstrap::Join).await;
        world.heal().await;
    }
}

#[tokio::test(start_paused = true)]
async fn lost_objects_are_reported_and_a_new_snapshot_repairs_the_newest_point() {
    let mut world = started(1, 3_600_000).await;
    elapse(2_000).await;
    for object in world.objects().await {
        if object.location.as_ref().starts_with("part") {
            world.store.delete(&object.location).await.unwrap();
        }
    }
    world.is_damaged = true;
    world.write().await.unwrap();
    let is_reported = |world: &World| status(world, 0).failure.is_some();
    assert!(world.until(30_000, is_reported).await);
    elapse(2_000).await;
    assert!(world.check_some_indexes(0).await.is_none());
    elapse(90_000).await;
    let text = status(&world, 0).failure.unwrap().text;
    assert!(text.contains("some points cannot be restored"), "{text}");

    let mut retention = Retention::default();
    retention.keep_last = Some(1);
    let reader = world.reader().await.unwrap();
    reader.prune(&retention, false).await.unwrap();
    assert!(world.until(65_000, |world| !is_reported(world)).await);
}

/// Counts the requests of two minutes with the default timing, and checks the book's figures per
/// day: reads, writes and listings.
#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_busy_group_makes_the_documented_requests() {
    let mut world = World::new(1);
    (world.held_bytes, world.audit_period_ms) = (1 << 20, 3_600_000);
    (world.sizes, world.timing_ms) = ((100_000, 1_000_000), (1_000, 10_000));
    world.bootstrap(3).await;
    world.write_and_store().await.unwrap();
    elapse(30_000).await;
    let counts = |world: &World, machine: usize| {
        let counts = world.machines[machine].connection.counts();
        [counts.gets, counts.puts, counts.lists]
    };
    let before = [0, 1, 2].map(|machine| counts(&world, machine));
    for _ in 0..240 {
        world.write().await.unwrap();
        elapse(500).await;
    }
    for (machine, before) in before.into_iter().enumerate() {
        let limits = match status(&world, machine).role {
            BackupRole::Writer => [600_000, 180_000, 30_000],
            _ => [400_000, 1_500, 150],
        };
        let per_day = [0, 1, 2].map(|kind| (counts(&world, machine)[kind] - before[kind]) * 720);
        let is_within = per_day.iter().zip(limits).all(|(made, most)| *made <= most);
        assert!(is_within, "{per_day:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_prune_counts_a_first_snapshot_that_arrives_after_the_store_was_opened() {
    let mut world = World::new(1);
    world.held_bytes = 1 << 20;
    world.bootstrap(1).await;
    world.machines[0].connection.set(Faults {
        latency: Duration::from_millis(100),
        ..Faults::default()
    });
    for _ in 0..10 {
        world.write().await.unwrap();
    }
    let log_is_stored = async {
        while world.stored_ranges(0).await.is_none() {
            elapse(10).await;
        }
    };
    let limit = Duration::from_secs(60);
    tokio::time::timeout(limit, log_is_stored).await.unwrap();
    let reader = world.reader().await.unwrap();
    let before = reader.catalog();
    assert_eq!(before.history(None).unwrap().snapshots, []);

    elapse(10_000).await;
    let mut retention = Retention::default();
    retention.keep_last = Some(1);
    let pruned = Box::pin(reader.prune(&retention, false)).await.unwrap();
    assert!(pruned.segments > 0);
    world.check_retention(&before, &reader.catalog(), &retention);
}
