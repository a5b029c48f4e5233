//! Groups bootstrap, grow, and readmit a member that has lost its data.

use std::time::Duration;

use quorate_core::{Bootstrap, Configuration, Member};
use quorate_sim::World;

use crate::cluster::{assert_no_violation, settle, wait, world, write};

#[test]
fn a_peer_alone_forms_a_group_at_once() {
    let mut world = world(1, &[Bootstrap::Alone], |_| {});
    wait(&mut world, 1, "leader", |world| world.leader() == Some(0));
    write(&mut world, 0, 0..10, 20);
    settle(&mut world);
}

#[test]
fn expected_peers_form_one_group_in_any_start_order() {
    for seed in 0..30_u64 {
        let count = [2, 3, 3, 5][seed as usize % 4];
        let modes = vec![Bootstrap::Expect(count); count];
        let mut world = world(seed, &modes, |scenario| {
            for (number, peer) in (0_u64..).zip(&mut scenario.peers) {
                // Spread over 1.5 seconds, in another order for each seed.
                let place = (number * 7 + seed * 13) % 11;
                peer.start = Duration::from_millis(place * 150);
            }
        });
        wait(&mut world, 15, "leader", |world| world.leader().is_some());
        write(&mut world, 0, 0..5, 20);
        settle(&mut world);
        let voters = world
            .view(0)
            .expect("the peer runs")
            .configuration
            .voters
            .len();
        assert_eq!(voters, count);
    }
}

#[test]
fn bootstrap_waits_until_all_expected_peers_are_reachable() {
    let mut world = world(5, &[Bootstrap::Expect(3); 3], |scenario| {
        scenario.peers[2].start = Duration::from_secs(5);
    });
    world.run_for(Duration::from_secs(5));
    assert!((0..2).all(|peer| world.view(peer).is_none_or(|view| view.genesis.is_none())));
    settle(&mut world);
}

#[test]
fn joiners_wait_until_a_peer_has_bootstrapped() {
    let mut world = world(
        2,
        &[Bootstrap::Join, Bootstrap::Join, Bootstrap::Alone],
        |scenario| {
            scenario.peers[2].start = Duration::from_secs(3);
        },
    );
    world.run_for(Duration::from_secs(3));
    assert!((0..2).all(|peer| world.view(peer).is_none_or(|view| view.genesis.is_none())));
    settle(&mut world);
    write(&mut world, 1, 0..5, 20);
    assert_eq!(
        world
            .leader()
            .and_then(|peer| world.view(peer))
            .map(|view| view.configuration.voters.len()),
        Some(3)
    );
}

#[test]
fn a_group_grows_from_one_to_three_to_five_voters() {
    let mut world = world(
        3,
        &[
            Bootstrap::Alone,
            Bootstrap::Join,
            Bootstrap::Join,
            Bootstrap::Join,
            Bootstrap::Join,
        ],
        |scenario| {
            for (number, peer) in (0_u64..).zip(&mut scenario.peers) {
                peer.start = Duration::from_millis(number * 400);
            }
        },
    );
    settle(&mut world);
    let committed = world.configurations();
    let mut sizes: Vec<usize> = committed
        .iter()
        .filter(|configuration| !configuration.is_joint())
        .map(|configuration| configuration.voters.len())
        .collect();
    sizes.dedup();
    assert_eq!(sizes, [1, 3, 5]);
    assert!(
        committed.iter().any(Configuration::is_joint),
        "voters changed without a joint configuration"
    );
    write(&mut world, 4, 0..20, 20);
    settle(&mut world);
}

#[test]
fn a_restarted_in_memory_peer_rejoins_as_a_learner_and_is_promoted() {
    for seed in 1..5 {
        let mut world = world(seed, &[Bootstrap::Expect(3); 3], |scenario| {
            scenario.profile.reserve_entries = 32;
        });
        settle(&mut world);
        write(&mut world, 0, 0..300, 50);
        let leader = world.leader().expect("a leader");
        let number = if seed % 2 == 0 {
            leader
        } else {
            (leader + 1) % 3
        };
        let before = world.member(number).expect("the peer runs");
        world.crash(number, Duration::from_millis(700));
        wait(&mut world, 5, "restart", |world| {
            world.member(number).is_some_and(|member| member != before)
        });
        let after = world.member(number).expect("the wait succeeded");
        settle(&mut world);

        let statuses: Vec<Status> = world
            .configurations()
            .iter()
            .map(|configuration| status(configuration, before, after))
            .collect();
        let learner = statuses
            .iter()
            .position(|status| *status == Status::Learner);
        let voter = statuses.iter().position(|status| *status == Status::Voter);
        assert!(learner.is_some() && learner < voter, "{statuses:?}");
        assert_eq!(statuses.last(), Some(&Status::Voter));
        assert_no_violation(&world);
    }
}

#[test]
fn a_dead_learner_is_removed() {
    let mut world = world(6, &[Bootstrap::Expect(3); 4], |scenario| {
        scenario.peers[3].form = Bootstrap::Join;
        scenario.profile.voters = 3;
        scenario.profile.replace_after = Duration::from_secs(1);
    });
    settle(&mut world);
    let learner = world.member(3).expect("the peer runs");
    world.kill(3);
    wait(&mut world, 6, "configuration without it", |world| {
        let committed = world.configurations();
        committed.last().is_some_and(|last| !last.contains(learner))
    });
    world.start(3);
    settle(&mut world);
}

#[test]
fn a_responsive_member_is_kept_even_with_a_tiny_replace_after() {
    let mut world = world(7, &[Bootstrap::Expect(3); 4], |scenario| {
        scenario.peers[3].form = Bootstrap::Join;
        scenario.profile.voters = 3;
        scenario.profile.replace_after = Duration::from_millis(1);
    });
    settle(&mut world);
    let before = world.configurations().len();
    world.run_for(Duration::from_secs(10));
    assert_eq!(world.configurations().len(), before);
}

/// The status of a restarted peer in a configuration.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Status {
    /// The new incarnation is not a member yet.
    Before,
    /// The new incarnation is a learner.
    Learner,
    /// Both incarnations are voters of a joint configuration.
    Changing,
    /// The new incarnation has replaced the old one as a voter.
    Voter,
}

fn status(configuration: &Configuration, before: Member, after: Member) -> Status {
    if configuration.is_learner(after) {
        Status::Learner
    } else if !configuration.is_voter(after) {
        Status::Before
    } else if configuration.is_voter(before) {
        Status::Changing
    } else {
        Status::Voter
    }
}

#[test]
fn a_replace_after_below_one_heartbeat_replaces_no_voter_that_answers() {
    let (voter, spare) = (Bootstrap::Expect(3), Bootstrap::Join);
    let mut world = world(1, &[voter, voter, voter, spare, spare], |scenario| {
        scenario.profile.voters = 3;
        scenario.profile.replace_after = scenario.profile.heartbeat / 2;
    });
    settle(&mut world);
    let members = |world: &World| world.view(0).unwrap().configuration.clone();
    let before = members(&world);
    assert_eq!((before.voters.len(), before.learners.len()), (3, 2));
    world.run_for(Duration::from_secs(5));
    assert_eq!(members(&world), before);
    assert!(!world.marks().contains_key("membership.voter_replaced"));
    assert_no_violation(&world);
}
