//! The replication tree, and the tunnel of a learner that cannot reach the leader.

use std::time::Duration;

use quorate_core::{Bootstrap, GroupProfile, MemberChange};
use quorate_sim::{
    Action, AnyFamily, ClientResult, DurationRange, FaultKind, Keep, Scenario, World, run_scenario,
};

use crate::{
    cluster::{assert_no_violation, restores, settle, wait, world, write, write_with_retries},
    scaled,
};

const PATIENCE: Duration = Duration::from_secs(4);

/// Starts the voters 0 to 2 and further peers, and waits until all have joined.
fn group(seed: u64, count: usize, change: impl FnOnce(&mut Scenario)) -> World {
    let mut modes = vec![Bootstrap::Join; count];
    modes[..3].fill(Bootstrap::Expect(3));
    let mut world = world(seed, &modes, |scenario| {
        scenario.profile.voters = 3;
        for plan in &mut scenario.peers[3..] {
            plan.start = Duration::from_secs(1);
        }
        change(scenario);
    });
    world.run_for(Duration::from_secs(2));
    settle(&mut world);
    world
}

fn tree(seed: u64, count: usize, change: impl FnOnce(&mut Scenario)) -> World {
    let mut world = group(seed, count, change);
    world.run_for(Duration::from_secs(5));
    let orphans = (0..count).filter(|it| world.parent(*it).is_none());
    assert_eq!(orphans.count(), voters(&world), "{}", world.report(0));
    world
}

fn voters(world: &World) -> usize {
    let leader = world.view(world.leader().unwrap()).unwrap();
    leader.configuration.voters.len()
}

/// Returns a learner and its parent, which is a learner too.
fn child_of_learner(world: &World) -> (usize, usize) {
    let pairs = (0..world.peers()).filter_map(|it| Some((it, world.parent(it)?)));
    { pairs }.find(|it| it.1 > 2).unwrap()
}

/// Writes a value every 20 ms for `seconds`. Returns the sorted delays from each commit to its
/// application on each of `peers`, where an entry that never arrives counts until the end.
fn delays(world: &mut World, peers: &[usize], seconds: u32, size: u32) -> Vec<Duration> {
    let leader = world.leader().unwrap();
    let first = world.view(leader).unwrap().commit.0;
    let (mut committed, mut delays) = (Vec::new(), Vec::new());
    let mut seen = vec![0; world.peers()];
    let (writing, last) = (seconds * 200, seconds * 200 + 200);
    for step in 0..=last {
        if step % 4 == 0 && step < writing {
            world.ask(leader, Action::Insert { key: step, size }, PATIENCE);
        }
        world.run_for(Duration::from_millis(5));
        let count = world.view(leader).unwrap().commit.0 - first;
        committed.resize(count as usize, world.now());
        for &peer in peers {
            let applied = world.view(peer).unwrap().applied.index.0;
            let applied = applied.saturating_sub(first).min(count);
            let upto = if step == last { count } else { applied } as usize;
            delays.extend(
                committed[seen[peer]..upto]
                    .iter()
                    .map(|at| world.now() - *at),
            );
            seen[peer] = upto;
        }
    }
    assert_no_violation(world);
    assert!(
        committed.len() as u32 >= seconds * 45,
        "{}",
        committed.len()
    );
    delays.sort_unstable();
    delays
}

fn worst(world: &mut World, peers: &[usize], seconds: u32, size: u32) -> Duration {
    delays(world, peers, seconds, size).pop().unwrap()
}

fn all_but(world: &World, others: &[usize]) -> Vec<usize> {
    Vec::from_iter((0..world.peers()).filter(|it| !others.contains(it)))
}

#[test]
fn no_member_sends_a_write_more_often_than_the_leader() {
    let mut world = tree(1, 20, |_| {});
    let sent = |world: &World| Vec::from_iter((0..20).map(|it| world.traffic(it).0));
    (0..20).for_each(|it| world.set_bandwidth(it, Some(100 << 20), None));
    let (before, leader) = (sent(&world), world.leader().unwrap());
    write(&mut world, leader, 0..100, 16_000);
    settle(&mut world);
    let grown = sent(&world).into_iter().zip(before).map(|it| it.0 - it.1);
    let most = grown.max().unwrap();
    assert!((3_200_000..3_500_000).contains(&most), "{most}");
    wait(&mut world, 5, "quiescence", |world| {
        (0..20).all(|it| world.view(it).unwrap().is_quiescent())
    });
}

#[test]
fn an_idle_tree_stays_quiescent_with_slow_heartbeats() {
    let mut world = group(8, 20, |it| it.profile = GroupProfile::wan());
    world.run_for(Duration::from_secs(30));
    assert!(world.parent(19).is_some() || world.parent(18).is_some());
    let before = world.marks().clone();
    assert!(
        world.view(world.leader().unwrap()).unwrap().is_quiescent(),
        "{before:?}"
    );
    world.run_for(Duration::from_secs(60));
    assert_eq!(*world.marks(), before);
}

#[test]
fn a_current_child_sends_its_parent_nothing() {
    let mut world = tree(9, 12, |_| {});
    let before = world.marks()["tree.parent_asked"];
    for _ in 0..50 {
        let (key, linearizable) = (0, true);
        world.ask(0, Action::Read { key, linearizable }, PATIENCE);
        world.run_for(Duration::from_millis(100));
    }
    assert_eq!(world.marks()["tree.parent_asked"], before);
}

#[test]
fn a_group_with_four_learners_has_no_tree() {
    let mut world = group(2, 7, |_| {});
    write(&mut world, 6, 0..10, 100);
    world.run_for(Duration::from_secs(5));
    assert!((0..7).all(|it| world.parent(it).is_none()));
}

#[test]
#[ignore = "slow"]
fn a_large_group_applies_within_300_ms_and_recovers_from_the_death_of_a_fifth() {
    let count = scaled(40, 250);
    let mut world = tree(3, count, |scenario| {
        scenario.profile.voters = 5;
        scenario.network.delay = DurationRange::micros(25_000, 25_000);
    });
    let p99 = |delays: Vec<Duration>| delays[delays.len() * 99 / 100];
    let all = all_but(&world, &[]);
    let before = p99(delays(&mut world, &all, 3, 100));
    assert!(before <= Duration::from_millis(300), "{before:?}");

    let learners = (0..count).filter(|it| world.parent(*it).is_some());
    let mut dead = Vec::from_iter(learners);
    // The parents among the learners die first, which is the worst case.
    dead.sort_by_key(|peer| !(0..count).any(|it| world.parent(it) == Some(*peer)));
    dead.truncate(dead.len() / 5);
    dead.iter().for_each(|it| world.power_off(*it));
    let living = all_but(&world, &dead);
    let outage = worst(&mut world, &living, 5, 100);
    let after = p99(delays(&mut world, &living, 3, 100));
    println!("{count} members: p99 {before:?}, then current after {outage:?}, p99 {after:?}");
    assert!(outage < Duration::from_secs(4) && after <= Duration::from_millis(300));
}

#[test]
#[ignore = "slow"]
fn a_child_leaves_a_parent_that_pauses_is_cut_off_or_has_a_thin_link() {
    let faults: [fn(&mut World, usize, usize); 4] = [
        |world, _, peer| {
            let lasts = Duration::from_secs(60);
            world.inject(FaultKind::Pause { peer, lasts });
        },
        |world, child, parent| world.cut(&[(child, parent), (parent, child)]),
        |world, _, parent| world.set_bandwidth(parent, None, Some(20_000)),
        |world, _, parent| world.set_bandwidth(parent, Some(20_000), None),
    ];
    for (number, fault) in faults.into_iter().enumerate() {
        let mut world = tree(4, 16, |it| {
            it.network.idle = DurationRange::micros(30_000_000, 30_000_000);
        });
        let (child, parent) = child_of_learner(&world);
        fault(&mut world, child, parent);
        let others = all_but(&world, &[parent]);
        let outage = worst(&mut world, &others, 7, 2_000);
        assert!(outage < Duration::from_secs(5), "{number}: {outage:?}");
        assert_ne!(world.parent(child), Some(parent), "{number}");
        let after = worst(&mut world, &others, 2, 2_000);
        assert!(after < Duration::from_millis(100), "{number}: {after:?}");
    }
}

#[test]
fn the_tree_outlives_its_leader() {
    let mut world = tree(5, 20, |it| it.profile.replace_after *= 10);
    let before = Vec::from_iter((0..20).map(|it| world.parent(it)));
    world.power_off(world.leader().unwrap());
    write_with_retries(&mut world, 19, 1);
    world.run_for(Duration::from_secs(5));
    let moved = (0..20).filter(|it| world.parent(*it) != before[*it]);
    let leader = world.leader();
    // A leader has no children, so its former descendants find other places.
    let ancestors = |peer: usize| std::iter::successors(before[peer], |it| before[*it]);
    assert!({ moved }.all(|it| ancestors(it).any(|it| Some(it) == leader)));
}

#[test]
#[ignore = "slow"]
fn an_operator_promotes_a_child_after_its_log_is_checked() {
    let mut world = tree(6, 12, |_| {});
    write(&mut world, 0, 0..40, 300_000);
    let (child, _) = child_of_learner(&world);
    settle(&mut world);
    let request = world.change_member(0, MemberChange::Promote, child, PATIENCE);
    let reply = |world: &World| world.member_reply(request.unwrap());
    wait(&mut world, 5, "reply", |world| reply(world).is_some());
    assert_eq!((reply(&world), voters(&world)), (Some(Ok(())), 4));
    assert!(world.marks()["tree.checked"] >= 3);
    assert_no_violation(&world);
}

#[test]
fn a_learner_without_a_path_to_the_leader_writes_reads_restores_and_never_votes() {
    for count in [4, 12] {
        let mut world = group(7, count, |it| it.profile.reserve_entries = 8);
        let (leader, learner) = (world.leader().unwrap(), count - 1);
        let ways = [(leader, learner), (learner, leader)];
        world.cut(&ways);
        world.run_for(Duration::from_secs(8));
        write(&mut world, learner, 0..200, 100);
        let read = world.ask(
            learner,
            Action::Read {
                key: 0,
                linearizable: true,
            },
            PATIENCE,
        );
        wait(&mut world, 1, "read", |it| {
            matches!(it.client_result(read.unwrap()), Some(ClientResult::Read(_)))
        });

        // The next incarnation has nothing, and joins through a voter.
        let before = restores(&world, learner);
        assert!(world.crash(learner, Duration::from_millis(100)));
        world.place(learner, None, 10);
        world.run_for(Duration::from_secs(10));
        write(&mut world, learner, 0..10, 100);
        settle(&mut world);
        assert_eq!(restores(&world, learner), before + 1);
        let votes = |it: &World| {
            it.view(learner)
                .is_some_and(|it| it.configuration.is_voter(it.me))
        };
        assert!(!votes(&world));
        world.mend(&ways);
        wait(&mut world, 20, "promotion over a link", votes);
    }
}

#[test]
fn a_learner_that_reaches_one_follower_restores_from_it() {
    let mut world = group(10, 4, |it| it.profile.reserve_entries = 8);
    let leader = world.leader().unwrap();
    write(&mut world, leader, 0..200, 100);
    let other = (leader + 1) % 3;
    world.cut(&[(leader, 3), (3, leader), (other, 3), (3, other)]);
    assert!(world.crash(3, Duration::from_millis(100)));
    wait(&mut world, 10, "restore", |world| restores(world, 3) == 1);
    write(&mut world, 3, 0..10, 100);
}

#[test]
fn learners_without_a_path_to_the_leader_feed_each_other() {
    let mut world = group(11, 11, |_| {});
    let leader = world.leader().unwrap();
    (3..11).for_each(|it| world.cut(&[(leader, it), (it, leader)]));
    world.run_for(Duration::from_secs(15));
    assert!((3..11).all(|it| world.parent(it).is_some()));
    let all = all_but(&world, &[]);
    assert!(worst(&mut world, &all, 1, 100) < Duration::from_millis(100));
}

#[test]
#[ignore = "slow"]
fn the_family_of_dying_parents_has_no_violation() {
    for seed in 0..scaled(3, 40) {
        let scenario = AnyFamily::DyingParents.draw(seed, 5, 10);
        let report = run_scenario(scenario, 10, Keep::Nothing);
        assert!(report.violations.is_empty(), "{report}");
    }
}
