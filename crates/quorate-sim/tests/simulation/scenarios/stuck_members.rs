//! Members that answer the leader and make no progress.

use std::time::Duration;

use quorate_core::{
    Bootstrap, LearnerReason, MemberChange, MemberError, MemberView, Reply,
    membership::StuckReason, unstable::stuck_members,
};
use quorate_sim::{AnyFamily, FaultKind, Keep, Storage, World, run_scenario};

use crate::{
    cluster::{assert_no_violation, settle, wait, world, write, write_with_retries},
    scaled, thorough,
};

const PATIENCE: Duration = Duration::from_secs(5);

/// Starts `count` peers with disks, a second apart. The first one leads.
fn group(count: usize, voters: usize) -> World {
    let mut modes = vec![Bootstrap::Join; count];
    modes[0] = Bootstrap::Alone;
    let mut world = world(1, &modes, |scenario| {
        scenario.storage = Storage::Disk;
        scenario.profile.keep_log = true;
        scenario.profile.voters = voters;
        scenario.profile.replace_after = Duration::from_secs(10);
        for (turn, plan) in (0..).zip(&mut scenario.peers) {
            plan.start = Duration::from_secs(turn);
        }
    });
    world.run_for(Duration::from_secs(count as u64 + 2));
    settle(&mut world);
    world
}

/// Fills the disk of `peer` for a while, and makes the one write by which the peer notices.
fn fill_disk(world: &mut World, peer: usize, seconds: u64) {
    let lasts = Duration::from_secs(seconds);
    world.inject(FaultKind::NoSpace { peer, lasts });
    write(world, 0, 0..1, 100_000);
}

fn votes(world: &World, peer: usize) -> bool {
    let committed = world.configurations().pop().unwrap();
    committed.is_voter(world.member(peer).unwrap())
}

fn spare_voters(world: &World, peer: usize) -> Option<usize> {
    Some(world.view(peer)?.fault_tolerance()?.0)
}

#[test]
fn a_voter_with_a_full_disk_is_no_spare_until_it_has_space() {
    let mut world = group(3, 3);
    fill_disk(&mut world, 2, 20);
    wait(&mut world, 5, "report", |world| {
        spare_voters(world, 1) == Some(0)
    });
    let full = (world.member(2).unwrap().peer, StuckReason::FullDisk);
    assert_eq!(stuck_members(&world.view(1).unwrap()), [full]);

    let removal = world.change_member(0, MemberChange::Remove, 1, PATIENCE);
    let reply = |world: &World| world.member_reply(removal.unwrap());
    wait(&mut world, 5, "reply", |world| reply(world).is_some());
    assert!(matches!(
        reply(&world),
        Some(Err(MemberError::WouldLoseQuorum { .. }))
    ));

    wait(&mut world, 25, "recovery", |world| {
        spare_voters(world, 1) == Some(1)
    });
    wait(&mut world, 5, "quiescence", |world| {
        world.view(0).unwrap().is_quiescent()
    });
}

#[test]
fn a_stuck_voter_becomes_a_learner_and_gets_its_vote_back_when_it_is_healthy() {
    let mut world = group(4, 3);
    world.place(2, None, 10);
    fill_disk(&mut world, 2, 40);
    wait(&mut world, 12, "replacement", |world| !votes(world, 2));
    let changes = world.configurations().len();
    world.run_for(Duration::from_secs(25));
    assert_eq!(world.configurations().len(), changes);
    assert!(
        world
            .view(0)
            .unwrap()
            .configuration
            .is_learner(world.member(2).unwrap())
    );
    wait(&mut world, 15, "swap", |world| votes(world, 2));
    assert_no_violation(&world);
}

#[test]
fn a_full_disk_of_a_moment_changes_nothing() {
    let mut world = group(9, 3);
    let before = Vec::from_iter((0..9).map(|peer| world.parent(peer)));
    let parent = before.iter().flatten().next().unwrap();
    fill_disk(&mut world, *parent, 1);
    world.run_for(Duration::from_secs(15));
    assert!(!world.marks().contains_key("health.member_stuck"));
    assert!((0..9).all(|peer| world.parent(peer) == before[peer]));
}

#[test]
fn one_learner_is_named_for_the_vote_of_a_dead_voter() {
    let mut world = group(9, 3);
    world.power_off(2);
    world.run_for(Duration::from_secs(4));
    let members = world.view(0).unwrap().members();
    let is_next =
        |member: &&MemberView| member.followed.unwrap().learner == Some(LearnerReason::Next);
    let named = Vec::from_iter(members.iter().filter(is_next).map(|next| next.member));
    assert_eq!(named.len(), 1);
    wait(&mut world, 15, "promotion", |world| {
        world.configurations().pop().unwrap().is_voter(named[0])
    });
}

#[test]
fn an_absent_demoted_member_does_not_stop_a_swap() {
    let mut world = group(5, 3);
    world.place(3, None, 1);
    let demotion = world.change_member(0, MemberChange::Demote, 4, PATIENCE);
    wait(&mut world, 5, "demotion", |world| {
        world.member_reply(demotion.unwrap()) == Some(Ok(()))
    });
    wait(&mut world, 10, "first swap", |world| votes(world, 3));
    settle(&mut world);
    let learner = (0..3).find(|peer| !votes(&world, *peer)).unwrap();
    (0..5).for_each(|peer| world.power_off(peer));
    world.place(learner, None, 1);
    (0..4).for_each(|peer| world.start(peer));
    wait(&mut world, 20, "second swap", |world| {
        world.member(learner).is_some() && votes(world, learner)
    });
}

#[test]
fn the_last_voter_does_not_dissolve_a_group_that_a_restarted_learner_can_take_over() {
    let mut world = group(2, 3);
    write(&mut world, 0, 0..10, 100);
    assert!(world.crash(1, Duration::from_millis(100)));
    world.run_for(Duration::from_secs(3));
    let leave = world.leave(0, true, PATIENCE).unwrap();
    wait(&mut world, 5, "leave", |world| {
        world.granted(leave) == Some(&Reply::Done)
    });
    write_with_retries(&mut world, 1, 1);
}

#[test]
#[ignore = "slow"]
fn the_family_of_lasting_faults_has_no_violation() {
    for seed in 0..scaled(thorough(3, 8), 40) {
        let scenario = AnyFamily::LastingFaults.draw(seed, 5, 10);
        let report = run_scenario(scenario, 10, Keep::Nothing);
        assert!(report.violations.is_empty(), "{report}");
    }
}

#[test]
fn a_full_disk_that_prevents_every_election_is_known_to_the_other_members() {
    let mut world = group(3, 3);
    fill_disk(&mut world, 2, 20);
    world.power_off(0);
    world.run_for(Duration::from_secs(10));
    let view = world.view(1).unwrap();
    let full = (world.member(2).unwrap().peer, StuckReason::FullDisk);
    assert_eq!((view.leader, stuck_members(&view)), (None, vec![full]));
    wait(&mut world, 40, "recovery", |world| {
        let view = world.view(1).unwrap();
        view.leader.is_some() && stuck_members(&view).is_empty()
    });
}

#[test]
fn a_former_leader_that_cannot_store_the_new_term_is_reported_with_its_full_disk() {
    let mut world = group(3, 3);
    let lasts = Duration::from_secs(60);
    world.inject(FaultKind::NoSpace { peer: 0, lasts });
    let large = quorate_sim::Action::Insert {
        key: 0,
        size: 100_000,
    };
    world.ask(0, large, PATIENCE).unwrap();
    world.run_for(Duration::from_secs(10));
    let view = world.view(1).unwrap();
    let full = (world.member(0).unwrap().peer, StuckReason::FullDisk);
    assert!(view.leader.is_some());
    assert_eq!(stuck_members(&view), [full]);
}

#[test]
fn short_pauses_of_a_voter_or_the_learner_do_not_prevent_a_swap() {
    for peer in [1, 3] {
        let mut world = group(4, 3);
        world.place(3, None, 10);
        for _ in 0..10 {
            let lasts = Duration::from_millis(170);
            world.inject(FaultKind::Pause { peer, lasts });
            world.run_for(Duration::from_millis(710));
        }
        assert!(votes(&world, 3), "peer {peer} paused");
    }
}
