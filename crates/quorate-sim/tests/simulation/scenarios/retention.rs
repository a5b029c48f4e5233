//! The length of an idle group's logs.

use std::time::Duration;

use quorate_core::{Bootstrap, limits::PRUNED_ENTRIES};

use crate::cluster::{settle, wait, world, write};

#[test]
#[ignore = "slow"]
fn idle_followers_drop_all_that_an_expired_snapshot_has_pinned() {
    let mut modes = [Bootstrap::Join; 3];
    modes[0] = Bootstrap::Alone;
    let mut world = world(1, &modes, |scenario| {
        scenario.profile.reserve_entries = 16;
        scenario.profile.snapshot_ttl = Duration::from_secs(30);
        scenario.peers[2].start = Duration::from_secs(5);
    });
    world.run_for(Duration::from_secs(3));
    write(&mut world, 0, 0..200, 8);
    world.run_for(Duration::from_secs(3));
    settle(&mut world);
    // One slice of compaction is too short for these entries.
    for _ in 0..PRUNED_ENTRIES / 200 + 5 {
        write(&mut world, 0, 0..200, 8);
    }
    let length = |world: &quorate_sim::World| {
        let view = world.view(1).unwrap();
        view.last.index.since(view.base.index)
    };
    assert!(length(&world) > PRUNED_ENTRIES);
    wait(&mut world, 40, "short log", |world| length(world) <= 20);
}
