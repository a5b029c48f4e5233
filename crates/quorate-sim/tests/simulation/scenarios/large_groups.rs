//! Groups in which most members have no link to each other.

use std::time::Duration;

use quorate_core::{Bootstrap, GroupProfile, limits::LEARNERS};
use quorate_sim::World;

use crate::cluster::{assert_no_violation, settle, wait, world, write, write_with_retries};

/// Starts `count` peers at once, three of which bootstrap the group.
fn crowd(seed: u64, count: usize, change: fn(&mut GroupProfile)) -> World {
    let mut modes = vec![Bootstrap::Join; count];
    modes[..3].fill(Bootstrap::Expect(3));
    world(seed, &modes, |scenario| change(&mut scenario.profile))
}

fn links(world: &World, peer: usize) -> Vec<usize> {
    let members = world.view(peer).map(|it| it.members()).unwrap_or_default();
    let is_linked = |other: &usize| {
        (members.iter()).any(|it| it.linked && Some(it.member) == world.member(*other))
    };
    (0..world.peers()).filter(is_linked).collect()
}

fn learners(world: &World) -> Vec<usize> {
    let learns =
        |peer: &usize| (world.view(*peer)).is_some_and(|it| it.configuration.is_learner(it.me));
    (0..world.peers()).filter(learns).collect()
}

/// Waits until each learner has two links, beside those of its children.
#[track_caller]
fn await_two_links_each(world: &mut World) {
    settle(world);
    wait(world, 30, "two links of each learner", |world| {
        let children = |peer| (0..world.peers()).filter(move |it| world.parent(*it) == Some(peer));
        let has_two = |peer: &usize| links(world, *peer).len() == 2 + children(*peer).count();
        learners(world).iter().all(has_two)
    });
}

#[test]
#[ignore = "slow"]
fn a_hundred_peers_that_start_together_join_without_an_election_and_keep_two_links() {
    let mut world = crowd(1, 100, |_| {});
    wait(&mut world, 10, "leader", |it| it.leader().is_some());
    let leader = world.leader().unwrap();
    let term = world.view(leader).unwrap().ballot.term;
    await_two_links_each(&mut world);
    assert_eq!(learners(&world).len(), 95);
    write(&mut world, 99, 0..10, 100);
    assert_eq!(world.view(leader).unwrap().ballot.term, term);

    assert!(world.kill(leader));
    wait(&mut world, 5, "all under a new leader", |world| {
        let mut views = (0..100).filter_map(|peer| world.view(peer));
        world.leader().is_some() && views.all(|it| it.leader.is_some())
    });
    write_with_retries(&mut world, 98, 10);
    assert_no_violation(&world);
}

#[test]
fn an_idle_learner_finds_the_next_leader_when_both_of_its_links_die() {
    for seed in 0..4 {
        let mut world = crowd(seed, 12, |_| {});
        await_two_links_each(&mut world);
        world.run_for(Duration::from_millis(3_000 + 300 * seed));
        let has_two = |it: &usize| links(&world, *it).len() == 2;
        let learner = learners(&world).into_iter().find(has_two).unwrap();
        let lost = links(&world, learner);
        lost.iter().for_each(|peer| world.power_off(*peer));
        wait(&mut world, 5, "new leader", |world| {
            let leader = world.view(learner).and_then(|it| it.leader);
            leader.is_some() && world.leader().is_some()
        });
        write_with_retries(&mut world, learner, 1);
        assert_no_violation(&world);
    }
}

#[test]
fn a_learner_takes_the_other_members_for_idle_until_one_is_gone() {
    let mut world = crowd(5, 9, |profile| profile.replace_after *= 10);
    await_two_links_each(&mut world);
    let [one, other, ..] = learners(&world)[..] else {
        panic!("four learners");
    };
    let id = world.member(other).unwrap().peer;
    assert!(world.view(one).unwrap().is_idle_member(id));
    world.power_off(other);
    wait(&mut world, 5, "news of the loss", |world| {
        !world.view(one).unwrap().is_idle_member(id)
    });
    wait(&mut world, 5, "quiescence", |world| {
        world.view(one).unwrap().is_quiescent()
    });
}

#[test]
fn the_leader_stays_quiescent_when_the_links_that_it_demanded_for_joiners_expire() {
    let mut world = crowd(2, 30, |_| {});
    await_two_links_each(&mut world);
    let leader = world.leader().unwrap();
    world.run_for(Duration::from_secs(10));
    assert!(world.view(leader).unwrap().is_quiescent());
    let before = world.marks()["quiescence.leader"];
    world.run_for(Duration::from_secs(40));
    assert_eq!(world.marks()["quiescence.leader"], before);
}

#[test]
#[ignore = "slow"]
fn a_peer_past_the_member_limit_is_told_so() {
    let count = 3 + LEARNERS + 1;
    let mut world = crowd(6, count, |profile| {
        *profile = GroupProfile::wan();
        profile.voters = 3;
    });
    let is_refused = |world: &World, peer| world.view(peer).is_some_and(|it| it.is_group_full());
    wait(&mut world, 60, "one refusal", |world| {
        (0..count).any(|peer| is_refused(world, peer)) && learners(world).len() == LEARNERS
    });
    assert_eq!((0..count).filter(|it| is_refused(&world, *it)).count(), 1);
}
