//! The choice of voters by zone, priority and reachability.

use std::time::Duration;

use quorate_core::{Bootstrap, MemberChange};
use quorate_sim::{AnyFamily, Keep, Storage, World, run_scenario};

use crate::{
    cluster::{assert_no_violation, settle, voters, wait, world, write_with_retries},
    scaled,
};

/// Starts `count` peers with disks, a second apart. The first bootstraps the group.
fn one_by_one(seed: u64, count: usize, voters: usize) -> World {
    let mut modes = vec![Bootstrap::Join; count];
    modes[0] = Bootstrap::Alone;
    world(seed, &modes, |scenario| {
        (scenario.storage, scenario.profile.keep_log) = (Storage::Disk, true);
        scenario.profile.voters = voters;
        for (turn, plan) in (0..).zip(&mut scenario.peers) {
            plan.start = Duration::from_secs(turn);
        }
    })
}

#[track_caller]
fn assert_steady(world: &mut World) {
    let before = world.configurations().len();
    world.run_for(Duration::from_secs(30));
    assert_no_violation(world);
    assert_eq!(world.configurations().len(), before);
}

#[test]
fn nine_peers_that_start_zone_by_zone_survive_the_loss_of_any_zone() {
    for lost in 0..3 {
        let mut world = one_by_one(lost as u64, 9, 5);
        (0..9).for_each(|peer| world.place(peer, Some(["a", "b", "c"][peer / 3]), 0));
        world.run_for(Duration::from_secs(20));
        assert_steady(&mut world);
        (lost * 3..lost * 3 + 3).for_each(|peer| world.power_off(peer));
        write_with_retries(&mut world, (lost * 3 + 3) % 9, 1);
        assert_no_violation(&world);
    }
}

#[test]
fn without_a_zone_or_a_priority_no_healthy_voter_loses_its_vote() {
    let mut world = one_by_one(1, 7, 3);
    world.run_for(Duration::from_secs(10));
    assert_steady(&mut world);
    assert_eq!(voters(&world), [0, 1, 2]);
}

#[test]
fn a_preferred_voter_gets_its_vote_back_after_a_long_reboot() {
    let mut world = one_by_one(2, 6, 3);
    (3..6).for_each(|peer| world.place(peer, None, 10));
    wait(&mut world, 30, "swaps", |it| voters(it) == [3, 4, 5]);
    world.power_off(4);
    wait(&mut world, 30, "replacement", |it| voters(it).len() == 3);
    world.start(4);
    wait(&mut world, 30, "swap", |it| voters(it) == [3, 4, 5]);
    settle(&mut world);
    assert_steady(&mut world);
}

#[test]
fn an_operators_promotion_and_demotion_outlast_priorities() {
    let mut world = one_by_one(3, 6, 3);
    (0..5).for_each(|peer| world.place(peer, None, 10 - peer as u32));
    world.run_for(Duration::from_secs(8));
    for (change, peer) in [(MemberChange::Promote, 5), (MemberChange::Demote, 1)] {
        let asked = world.change_member(0, change, peer, Duration::from_secs(5));
        let reply = |world: &World| world.member_reply(asked.unwrap());
        wait(&mut world, 10, "reply", |it| reply(it).is_some());
        assert_eq!(reply(&world), Some(Ok(())));
    }
    assert_steady(&mut world);
    assert_eq!(voters(&world), [0, 2, 5]);
}

#[test]
fn votes_go_to_members_that_reach_each_other() {
    let mut world = one_by_one(4, 7, 3);
    let hidden = || 1..5;
    let ways = hidden().flat_map(|one| hidden().map(move |other| (one, other)));
    world.cut(&Vec::from_iter(ways.filter(|(one, other)| one != other)));
    wait(&mut world, 60, "three voters", |it| voters(it).len() == 3);
    settle(&mut world);
    assert_steady(&mut world);
    let voters = voters(&world);
    assert!(hidden().filter(|it| voters.contains(it)).count() <= 1);
    world.power_off(0);
    write_with_retries(&mut world, voters[2], 1);
}

#[test]
fn a_preferred_learner_that_reaches_only_the_leader_is_reported_until_it_reaches_all() {
    let mut world = one_by_one(5, 4, 3);
    world.place(3, None, 10);
    let ways = [(3, 1), (1, 3), (3, 2), (2, 3)];
    world.cut(&ways);
    let reason = |world: &World| {
        let members = world.view(0)?.members();
        let learner = members
            .iter()
            .find(|it| Some(it.member) == world.member(3))?;
        Some(learner.followed.as_ref()?.learner)
    };
    world.run_for(Duration::from_secs(30));
    assert_eq!(
        (voters(&world), reason(&world)),
        (vec![0, 1, 2], Some(None))
    );
    world.mend(&ways);
    wait(&mut world, 10, "swap", |it| voters(it).contains(&3));
}

#[test]
#[ignore = "slow"]
fn the_families_of_placement_have_no_violation() {
    for family in [AnyFamily::ZoneOutages, AnyFamily::PartialConnectivity] {
        for seed in 0..scaled(4, 40) {
            let report = run_scenario(family.draw(seed, 5, 10), 10, Keep::Nothing);
            assert!(report.violations.is_empty(), "{report}");
        }
    }
}
