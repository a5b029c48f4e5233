//! Failover from a quiescent group.

use std::time::Duration;

use quorate_core::{Bootstrap, GroupProfile, Role};
use quorate_sim::{FaultKind, World};

use crate::{
    cluster::{settle, wait, world, write, write_with_retries},
    scaled,
};

const LASTS: Duration = Duration::from_secs(3);

/// Applies `fault` to the leader of a quiescent group. A follower must campaign within the longest
/// election timeout, and the group must take a write and quiesce again.
fn assert_fails_over(mark: &str, fault: fn(&mut World, usize)) {
    let is_quiescent =
        |world: &World| (0..3).all(|peer| world.view(peer).is_some_and(|view| view.is_quiescent()));
    for seed in 0..scaled(3, 10) {
        let mut world = world(seed, &[Bootstrap::Expect(3); 3], |_| {});
        settle(&mut world);
        write(&mut world, 0, 0..3, 10);
        wait(&mut world, 5, "quiescence", is_quiescent);
        world.run_for(Duration::from_millis(1_000 + 7 * seed));
        assert!(is_quiescent(&world));
        let leader = world.leader().expect("a leader");
        let followers = [(leader + 1) % 3, (leader + 2) % 3];
        fault(&mut world, leader);
        let campaigns = |world: &World| {
            let views = followers.map(|peer| world.view(peer).expect("the peer runs"));
            views.iter().any(|view| view.role != Role::Follower)
        };
        let GroupProfile {
            election_max,
            heartbeat,
            ..
        } = GroupProfile::lan();
        // A leader that only cannot receive sends heartbeats until check-quorum deposes it.
        let timeouts = 1 + u32::from(mark == "quiescence.follower_silent");
        let limit = (election_max + heartbeat) * timeouts;
        assert!(world.run_until(limit, campaigns), "{}", world.report(0));
        assert!(world.marks().contains_key(mark));
        write_with_retries(&mut world, followers[0], 3);
        wait(&mut world, 30, "quiescence", is_quiescent);
        settle(&mut world);
    }
}

#[test]
fn a_quiescent_group_replaces_a_paused_leader() {
    assert_fails_over("quiescence.leader_silent", |world, peer| {
        world.inject(FaultKind::Pause { peer, lasts: LASTS });
    });
}

#[test]
fn a_quiescent_group_replaces_a_partitioned_leader() {
    assert_fails_over("quiescence.leader_silent", |world, peer| {
        let side = vec![peer];
        world.inject(FaultKind::Partition { side, lasts: LASTS });
    });
}

#[test]
fn a_quiescent_group_replaces_a_leader_that_cannot_receive() {
    assert_fails_over("quiescence.follower_silent", |world, peer| {
        let side = vec![peer];
        world.inject(FaultKind::Deaf { side, lasts: LASTS });
    });
}
