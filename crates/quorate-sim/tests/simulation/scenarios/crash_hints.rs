//! Failover after a crash hint, and hints that are false, late or missing.

use std::time::Duration;

use quorate_core::{Bootstrap, GroupProfile, PeerId, Purpose, Random, Term};
use quorate_sim::{
    DurationRange, FaultKind, World,
    unstable::{give_crash_hints, hint_at_crash},
};

use crate::{
    cluster::{assert_no_violation, settle, wait, world, write, write_with_retries},
    scaled,
};

/// Any failover that waits for a timer of Raft takes longer than a heartbeat.
fn without_timeout() -> Duration {
    GroupProfile::lan().heartbeat
}

/// Returns a settled group on a LAN, and its leader.
fn group(seed: u64, voters: usize) -> (World, usize) {
    let mut world = world(seed, &vec![Bootstrap::Expect(voters); voters], |scenario| {
        scenario.network.delay = DurationRange::micros(100, 500);
    });
    settle(&mut world);
    write(&mut world, 0, 0..3, 10);
    // In every other seed, the group is quiescent.
    world.run_for(Duration::from_millis(seed % 2 * 3_000 + 7 * seed));
    let leader = world.leader().expect("a leader");
    (world, leader)
}

fn term(world: &World, peer: usize) -> Term {
    world.view(peer).expect("the peer runs").ballot.term
}

/// Runs until another peer leads, and returns the time that this took.
fn failover(world: &mut World, leader: usize) -> Duration {
    let began = world.now();
    wait(world, 5, "new leader", |world| {
        world.leader().is_some_and(|peer| peer != leader)
    });
    world.now() - began
}

#[test]
fn hints_replace_a_crashed_leader_in_one_term_and_without_a_timeout() {
    for seed in 0..scaled(6, 60) {
        let voters = [3, 3, 5][seed as usize % 3];
        let (mut world, leader) = group(seed, voters);
        let follower = (leader + 1) % voters;
        let before = term(&world, follower);
        give_crash_hints(&mut world, 0);
        assert!(world.kill(leader));
        let took = failover(&mut world, leader);
        assert!(took < without_timeout(), "seed {seed}: {took:?}");
        write_with_retries(&mut world, follower, 3);
        assert_eq!(term(&world, follower), before.next());
        assert_no_violation(&world);
    }
}

#[test]
fn hints_at_different_times_still_need_no_timeout() {
    let mut has_asked_again = false;
    for step in 0..scaled(24, 96) {
        let (mut world, leader) = group(step % 4, 3);
        assert!(world.kill(leader));
        give_crash_hints(&mut world, 0);
        let first = 1 + step as usize / 4 % 2;
        hint_at_crash(&mut world, (leader + first) % 3, leader);
        world.run_for(Duration::from_micros(step * scaled(800, 200)));
        hint_at_crash(&mut world, (leader + 3 - first) % 3, leader);
        let took = failover(&mut world, leader);
        assert!(took < without_timeout(), "step {step}: {took:?}");
        has_asked_again |= world.marks().contains_key("raft.rival_asked_again");
        assert_no_violation(&world);
    }
    assert!(has_asked_again);
}

#[test]
fn five_voters_need_no_timeout_whenever_their_hints_come() {
    for seed in 0..scaled(12, 300) {
        let (mut world, leader) = group(seed % 8, 5);
        let mut followers = Vec::from_iter((1..5).map(|place| (leader + place) % 5));
        let mut random = Random::new(seed, PeerId([0; 32]));
        let mut below = |end: usize| random.draw(Purpose::Run) as usize % end;
        // Without one follower, the candidate needs every other one.
        if seed % 3 != 0 {
            assert!(world.kill(followers.remove(below(4))));
        }
        assert!(world.kill(leader));
        give_crash_hints(&mut world, 0);
        while !followers.is_empty() {
            world.run_for(Duration::from_micros(below(10_000) as u64));
            let next = followers.remove(below(followers.len()));
            hint_at_crash(&mut world, next, leader);
        }
        let took = failover(&mut world, leader);
        assert!(took < without_timeout(), "seed {seed}: {took:?}");
        assert_no_violation(&world);
    }
}

#[test]
fn one_hint_of_two_leaves_the_failover_to_the_timeout() {
    for seed in 0..scaled(2, 10) {
        let (mut world, leader) = group(seed, 3);
        assert!(world.kill(leader));
        give_crash_hints(&mut world, 0);
        hint_at_crash(&mut world, (leader + 1) % 3, leader);
        let took = failover(&mut world, leader);
        let profile = GroupProfile::lan();
        assert!(world.marks().contains_key("raft.leader_crashed"));
        assert!(took > profile.election_min - profile.heartbeat, "{took:?}");
        assert!(took < profile.election_max * 3, "{took:?}");
    }
}

#[test]
fn false_hints_at_all_voters_cause_no_election() {
    for seed in 0..scaled(2, 10) {
        let (mut world, leader) = group(seed, 3);
        let before = term(&world, leader);
        give_crash_hints(&mut world, 0);
        for round in 0..50 {
            for follower in [1, 2] {
                hint_at_crash(&mut world, (leader + follower) % 3, leader);
            }
            world.run_for(Duration::from_millis(10 + round));
        }
        assert_eq!(world.marks().get("crash_hint.refuted"), Some(&100));
        assert!(!world.marks().contains_key("raft.leader_crashed"));
        assert_eq!(world.leader(), Some(leader));
        assert_eq!(term(&world, leader), before);
    }
}

#[test]
fn a_voter_that_cannot_check_its_hint_deposes_nobody() {
    for seed in 0..scaled(2, 10) {
        let (mut world, leader) = group(seed, 3);
        let (before, follower) = (term(&world, leader), (leader + 1) % 3);
        give_crash_hints(&mut world, 0);
        world.inject(FaultKind::Apart {
            one: leader,
            other: follower,
            lasts: Duration::from_millis(100),
        });
        hint_at_crash(&mut world, follower, leader);
        world.run_for(Duration::from_millis(90));
        assert!(world.marks().contains_key("raft.leader_crashed"));
        settle(&mut world);
        assert_eq!(world.leader(), Some(leader));
        assert_eq!(term(&world, follower), before);
    }
}
