//! Restores whose providers lie, or have served a state that is of no use.

use std::time::Duration;

use quorate_core::{Bootstrap, Index, Versions};
use quorate_sim::{DurationRange, FaultKind, PeerPlan, Scenario, World};

use crate::cluster::{
    assert_no_violation, reach, restores, settle, wait, world, write, write_with_retries,
};

/// Returns a group without disks that has compacted its log, and a last peer that has not started.
fn compacted(members: usize, change: impl FnOnce(&mut Scenario)) -> World {
    let mut world = world(1, &vec![Bootstrap::Expect(members); members], |scenario| {
        scenario.profile.reserve_entries = 16;
        scenario.profile.batch_items = 10;
        scenario.network.delay = DurationRange::micros(2_000, 5_000);
        scenario.peers.push(PeerPlan {
            start: Duration::from_secs(1_000_000),
            ..PeerPlan::calm(Bootstrap::Join)
        });
        change(scenario);
    });
    wait(&mut world, 10, "leader", |world| world.leader().is_some());
    write(&mut world, 0, 0..600, 100);
    wait(&mut world, 10, "compaction", |world| {
        (0..members).all(|peer| world.view(peer).unwrap().base.index > Index(1))
    });
    world
}

#[test]
fn the_only_provider_is_soon_asked_again_after_a_wrong_chunk() {
    let mut world = compacted(1, |_| {});
    world.inject(FaultKind::WrongChunks {
        peer: 0,
        chance: 1_000_000,
        lasts: Duration::from_secs(600),
    });
    world.start(1);
    reach(&mut world, "hostile: a provider is set aside for it");
    reach(&mut world, "session.no_source_remains");
    assert_eq!(restores(&world, 1), 0);
    world.heal();
    // Beside other providers, the backoff would last 30 s.
    wait(&mut world, 10, "restore", |world| restores(world, 1) > 0);
    settle(&mut world);
}

#[test]
fn a_peer_that_restores_a_version_that_it_cannot_run_restores_again_after_the_upgrade() {
    let versions = |range| Versions::new(range).unwrap();
    let mut world = compacted(3, |scenario| {
        scenario.profile.voters = 3;
        for plan in &mut scenario.peers {
            plan.reads = vec![versions(1..=2)];
        }
        scenario.peers[2].reads.insert(0, versions(1..=1));
        scenario.peers[3].reads = vec![versions(2..=2)];
        scenario.peers[3].load_delay = Duration::from_secs(20);
    });
    world.start(3);
    wait(&mut world, 60, "verified snapshot", |world| {
        let session = world.view(3).and_then(|view| view.session());
        session.is_some_and(|session| session.total > 0 && session.verified == session.total)
    });
    // The joiner cannot apply this entry to the state that it is installing.
    write_with_retries(&mut world, 0, 1);
    assert_eq!(world.view(0).unwrap().version(), 1);
    assert!(world.crash(2, Duration::ZERO));
    reach(&mut world, "upgrade.in_effect");
    assert_eq!(restores(&world, 3), 0);

    wait(&mut world, 90, "second restore", |world| {
        restores(world, 3) == 2
    });
    assert_eq!(world.view(3).unwrap().version(), 2);
    write_with_retries(&mut world, 3, 2);
    assert_no_violation(&world);
}
