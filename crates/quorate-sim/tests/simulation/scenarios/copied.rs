//! Data directories that are cloned, or rolled back to an older copy.

use std::time::Duration;

use quorate_core::{Bootstrap, Role};
use quorate_sim::{FaultKind, Keep, Scenario, Storage, World};

use crate::scaled;

/// Five peers with disks, which have formed a group.
fn cluster(seed: u64) -> World {
    let modes = [Bootstrap::Expect(5); 5];
    let mut world = World::new(
        Scenario::calm(seed, Storage::Disk, &modes),
        scaled(Keep::Nothing, Keep::LastEvents(2_000)),
    );
    let formed = world.run_until(Duration::from_secs(5), |world| {
        world.divided().is_none()
            && (0..5).all(|peer| {
                world
                    .view(peer)
                    .is_some_and(|view| view.configuration.voters.len() == 5)
            })
    });
    assert!(formed, "{:?}", world.violation());
    world
}

fn count(world: &World, mark: &str) -> u64 {
    world.marks().get(mark).copied().unwrap_or(0)
}

/// Runs until the copy has ended its incarnation, and the group has five voters again.
fn wait_for_copy_to_end(world: &mut World) {
    let ended = world.run_until(Duration::from_secs(20), |world| {
        count(world, "copy: its incarnation has ended") == 1
    });
    assert!(ended, "{:?}", world.marks());
    let settled = world.run_until(Duration::from_secs(20), |world| {
        let voters = world
            .configurations()
            .pop()
            .map_or(0, |configuration| configuration.voters.len());
        world.divided().is_none() && voters == 5
    });
    assert!(settled, "{:?}: {:?}", world.divided(), world.violation());
}

#[test]
fn a_rolled_back_directory_rejoins_as_a_new_incarnation() {
    for seed in 0..4 {
        let mut world = cluster(seed);
        let leader = world.leader().expect("a leader");
        let peer = (leader + 1) % 5;
        let before = world.member(peer).expect("the peer runs");
        let (away, after) = (Duration::from_millis(100), Duration::from_secs(2));
        world.copy_directory(peer, away, after, None);
        wait_for_copy_to_end(&mut world);
        assert_eq!(
            count(&world, "copy: started in the place of its original"),
            1
        );
        assert!(count(&world, "boots.link_barred") > 0);
        let now = world.member(peer).expect("the peer runs");
        assert_ne!(now, before, "seed {seed}");
        let last = world.configurations().pop().expect("a configuration");
        assert!(last.voters.contains(&now) && !last.contains(before));
    }
}

#[test]
fn a_copy_that_runs_alongside_its_original_ends_its_incarnation() {
    for seed in 0..4 {
        let mut world = cluster(seed);
        let peer = world.leader().expect("a leader");
        let away = Duration::from_millis(100);
        let lasts = Duration::from_secs(2);
        world.copy_directory(peer, away, Duration::from_secs(2), Some(lasts));
        wait_for_copy_to_end(&mut world);
        assert_eq!(count(&world, "copy: started beside its original"), 1);
    }
}

#[test]
fn a_restart_is_not_mistaken_for_a_copy() {
    let mut world = cluster(7);
    for round in 0..20 {
        let peer = round % 5;
        let before = world.member(peer).expect("the peer runs");
        assert!(world.crash(peer, Duration::from_millis(50)));
        let back = world.run_until(Duration::from_secs(10), |world| {
            world.member(peer).is_some() && world.divided().is_none()
        });
        assert!(back, "{:?}", world.divided());
        assert_eq!(world.member(peer), Some(before));
        assert!(
            world
                .view(peer)
                .is_some_and(|view| view.role != Role::Candidate)
        );
    }
    assert_eq!(count(&world, "boots.link_barred"), 0);
}

/// Starts a copy that reaches only the leader. One refusal does not end the copy's incarnation.
/// Returns the copy's peer number and the blocked paths.
fn start_refused_copy(world: &mut World) -> (usize, Vec<(usize, usize)>) {
    let leader = world.leader().expect("a leader");
    let peer = (leader + 1) % 5;
    let away = Duration::from_millis(100);
    world.copy_directory(peer, away, Duration::from_secs(2), None);
    let started = world.run_until(Duration::from_secs(5), |world| {
        count(world, "copy: started in the place of its original") == 1
    });
    assert!(started, "{:?}", world.marks());
    let others = (0..5).filter(|other| ![peer, leader].contains(other));
    let paths: Vec<(usize, usize)> = others
        .flat_map(|other| [(peer, other), (other, peer)])
        .collect();
    world.cut(&paths);
    (peer, paths)
}

#[test]
fn a_refused_copy_dials_with_backoff() {
    let mut world = cluster(3);
    start_refused_copy(&mut world);
    world.run_for(Duration::from_secs(10));
    let refusals = count(&world, "boots.link_barred");
    assert!((1..25).contains(&refusals), "{refusals} refusals");
}

#[test]
fn the_simulator_skips_a_disk_wipe_while_a_copy_runs() {
    const LEFT_OUT: &str = "fault left out: not survivable";
    let mut world = cluster(3);
    let (peer, paths) = start_refused_copy(&mut world);
    let other = (peer + 1) % 5;
    let (before, left_out) = (world.member(other), count(&world, LEFT_OUT));
    let wipe = FaultKind::WipedDisk {
        peer: other,
        away: Duration::from_millis(50),
    };
    world.inject(wipe.clone());
    assert_eq!(count(&world, LEFT_OUT), left_out + 1);
    assert_eq!(world.member(other), before);
    world.mend(&paths);
    wait_for_copy_to_end(&mut world);
    world.inject(wipe);
    let renewed = world.run_until(Duration::from_secs(10), |world| {
        world.member(other).is_some_and(|now| Some(now) != before)
    });
    assert!(renewed, "{:?}", world.marks());
}

#[test]
fn a_refused_copy_stays_refused_after_restarts() {
    let mut world = cluster(3);
    let (peer, paths) = start_refused_copy(&mut world);
    let before = world.member(peer).expect("the peer runs");
    for start in 0..40 {
        let barred = count(&world, "boots.link_barred");
        let refused = world.run_until(Duration::from_secs(5), |world| {
            count(world, "boots.link_barred") > barred
        });
        assert!(refused, "start {start}: {:?}", world.violation());
        assert_eq!(world.member(peer), Some(before));
        assert!(world.crash(peer, Duration::from_millis(50)));
        let back = world.run_until(Duration::from_secs(1), |world| world.member(peer).is_some());
        assert!(back, "start {start}");
    }
    world.mend(&paths);
    wait_for_copy_to_end(&mut world);
}
