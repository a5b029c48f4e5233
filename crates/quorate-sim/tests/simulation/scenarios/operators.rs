//! Operators remove, promote and demote members, and set leader priorities.

use std::{collections::BTreeSet, time::Duration};

use quorate_core::{
    Bootstrap, CheckpointPolicy, Hold, LearnerReason,
    MemberChange::{self, Demote, Promote, Remove},
    MemberError, Reply,
};
use quorate_sim::{AnyFamily, DurationRange, Keep, SHORT, Scenario, Storage, World, run_scenario};

use crate::{
    cluster::{assert_no_violation, restores, settle, voters, wait, world, write},
    scaled,
};

const SECOND: Duration = Duration::from_secs(1);

/// Starts `voters` voters, which is also the target, and `learners` learners, all with disks.
fn group(voters: usize, learners: usize, change: impl FnOnce(&mut Scenario)) -> World {
    let mut modes = vec![Bootstrap::Expect(voters); voters];
    modes.extend(vec![Bootstrap::Join; learners]);
    let mut world = world(7, &modes, |scenario| {
        scenario.storage = Storage::Disk;
        (scenario.profile.voters, scenario.profile.keep_log) = (voters, true);
        scenario.profile.checkpoints = Some(CheckpointPolicy::ONLY_RESTORED);
        change(scenario);
    });
    settle(&mut world);
    world
}

#[track_caller]
fn ask(world: &mut World, at: usize, change: MemberChange, of: usize) -> Result<(), MemberError> {
    let number = world.change_member(at, change, of, SECOND * 5);
    let number = number.expect("the peer is running");
    wait(world, 6, "reply", |it| it.member_reply(number).is_some());
    world.member_reply(number).expect("the request is answered")
}

/// Runs for longer than any automatic change takes.
fn idle(world: &mut World) {
    world.run_for(SECOND * 15);
    assert_no_violation(world);
}

#[test]
fn dead_voters_are_removed_even_by_a_leader_that_never_met_them() {
    let mut world = group(5, 0, |_| {});
    (0..5).for_each(|peer| world.stop(peer));
    (0..3).for_each(|peer| world.start(peer));
    wait(&mut world, 10, "leader", |it| it.leader().is_some());
    let refused = ask(&mut world, 0, Demote, 1);
    assert!(matches!(refused, Err(MemberError::UnknownRelease { .. })));
    assert_eq!(ask(&mut world, 0, Remove, 3), Ok(()));
    assert_eq!(ask(&mut world, 1, Remove, 4), Ok(()));
    assert_eq!(ask(&mut world, 2, Remove, 4), Ok(()), "a repetition");
    assert_eq!(ask(&mut world, 2, Promote, 4), Err(MemberError::NotMember));
    assert_eq!(world.configurations().pop().unwrap().members().len(), 3);
}

#[test]
fn a_change_that_would_lose_the_quorum_is_refused() {
    let mut world = group(3, 0, |_| {});
    let leader = world.leader().unwrap();
    let (dead, alive) = ((leader + 1) % 3, (leader + 2) % 3);
    // The leader has heard from the dead voter a moment ago.
    world.cut(&world.ways_of(dead));
    let lost = Err(MemberError::WouldLoseQuorum {
        reachable: 1,
        voters: 2,
    });
    assert_eq!(ask(&mut world, leader, Remove, alive), lost);
    assert_eq!(ask(&mut world, alive, Demote, leader), lost);
    assert_eq!(ask(&mut world, alive, Remove, dead), Ok(()));
    assert_eq!(ask(&mut world, alive, Demote, alive), Ok(()));
    let last = ask(&mut world, alive, Remove, leader);
    assert_eq!(last, Err(MemberError::LastVoter));
    write(&mut world, alive, 0..5, 20);
}

#[test]
fn a_running_leader_that_removes_itself_rejoins_once_and_stays_a_learner() {
    let mut world = group(3, 0, |_| {});
    let old = world.leader().unwrap();
    assert_eq!(ask(&mut world, old, Remove, old), Ok(()));
    settle(&mut world);
    let stable = |it: &World| (it.configurations(), it.view(old).unwrap().ballot.term);
    let before = stable(&world);
    idle(&mut world);
    assert_eq!(stable(&world), before);
    assert!(voters(&world).len() == 2 && !voters(&world).contains(&old));
    assert_eq!(ask(&mut world, old, Promote, old), Ok(()));
    assert_eq!(voters(&world), [0, 1, 2]);
}

/// A request that makes a peer give up leadership, or take it.
#[derive(Clone, Copy, PartialEq, Debug)]
enum Request {
    Change(MemberChange),
    Leave,
    TakeOver,
    HandOver,
}

impl Request {
    /// Sends the request to `peer`, about `peer` itself. Returns the request's number.
    fn send(self, world: &mut World, peer: usize) -> u64 {
        let patience = SECOND * 30;
        let number = match self {
            Self::Change(change) => world.change_member(peer, change, peer, patience),
            Self::Leave => world.leave(peer, false, patience),
            Self::TakeOver => world.transfer(peer, Some(peer), patience),
            Self::HandOver => world.transfer(peer, None, patience),
        };
        number.expect("the peer is running")
    }

    /// Returns whether the request was granted, once it has a reply. Fails if it timed out.
    fn granted(self, world: &World, number: u64) -> Option<bool> {
        if let Self::Change(_) = self {
            let reply = world.member_reply(number)?;
            assert_ne!(reply, Err(MemberError::Unavailable), "{self:?}");
            return Some(reply.is_ok());
        }
        let reply = world.granted(number)?;
        assert_ne!(*reply, Reply::Unavailable, "{self:?}");
        Some(*reply == Reply::Done)
    }
}

/// Sends one request to each voter at once, the first to the leader. Returns how many succeeded.
fn compete(requests: &[Request], delay_micros: u64) -> usize {
    let mut world = group(requests.len(), 0, |scenario| {
        scenario.network.delay = DurationRange::micros(delay_micros, delay_micros * 2);
    });
    world.run_for(SECOND * 2);
    let leader = world.leader().expect("the group has settled");
    let term = |world: &World| {
        let terms = (0..world.peers()).filter_map(|peer| Some(world.view(peer)?.ballot.term.0));
        terms.max().expect("a peer is running")
    };
    let before = term(&world);
    let peers = (0..requests.len()).map(|offset| (leader + offset) % requests.len());
    let send = |(request, peer): (&Request, usize)| (*request, request.send(&mut world, peer));
    let sent: Vec<(Request, u64)> = requests.iter().zip(peers).map(send).collect();
    let replies = |world: &World| -> Option<Vec<bool>> {
        sent.iter().map(|it| it.0.granted(world, it.1)).collect()
    };
    wait(&mut world, 31, "replies", |world| {
        let terms = term(world) - before;
        let limit = requests.len() as u64 + 1;
        assert!(terms <= limit, "{requests:?}, {delay_micros} us");
        replies(world).is_some()
    });
    assert_no_violation(&world);
    let granted = replies(&world).expect("every request has a reply");
    granted.into_iter().filter(|granted| *granted).count()
}

#[test]
fn when_all_voters_stop_voting_at_once_only_the_last_is_refused() {
    let paths = [
        Request::Change(Remove),
        Request::Change(Demote),
        Request::Leave,
    ];
    for delay in [100, 40_000] {
        for (first, second) in paths.iter().flat_map(|it| paths.map(|other| (*it, other))) {
            assert_eq!(compete(&[first, second], delay), 1, "{first:?} {second:?}");
            let three = [first, second, first];
            assert_eq!(compete(&three, delay), 2, "{three:?}");
        }
    }
}

#[test]
fn a_transfer_and_a_removal_do_not_pass_leadership_back_and_forth() {
    let transfers = [Request::TakeOver, Request::HandOver];
    let others = [Request::Change(Remove), Request::Change(Demote)];
    for delay in [100, 40_000] {
        for transfer in transfers {
            for other in others.into_iter().chain(transfers) {
                assert!(compete(&[transfer, other], delay) >= 1);
                assert!(compete(&[other, transfer], delay) >= 1);
            }
        }
    }
}

#[test]
fn a_hold_survives_compaction_a_snapshot_restarts_and_a_new_leader() {
    let mut world = group(5, 0, |scenario| {
        scenario.profile.reserve_entries = 10;
        scenario.profile.checkpoints = Some(CheckpointPolicy {
            entries: Some(20),
            ..CheckpointPolicy::default()
        });
        // The absent voter must keep its vote.
        scenario.profile.replace_after = SECOND * 120;
    });
    let removed = world.member(4).unwrap().peer;
    (3..5).for_each(|peer| world.power_off(peer));
    assert_eq!(ask(&mut world, 0, Remove, 4), Ok(()));
    write(&mut world, 0, 0..300, 20);
    idle(&mut world);
    world.start(3);
    wait(&mut world, 30, "snapshot", |it| restores(it, 3) > 0);
    idle(&mut world);
    (0..4).for_each(|peer| world.stop(peer));
    (0..5).for_each(|peer| world.start(peer));
    settle(&mut world);
    world.transfer(3, Some(3), SECOND * 5);
    idle(&mut world);
    assert_eq!(
        (world.leader(), voters(&world)),
        (Some(3), vec![0, 1, 2, 3])
    );
    for peer in 0..5 {
        let view = world.view(peer).unwrap();
        assert_eq!(view.hold(removed), Some(Hold::Removed));
        assert_eq!(view.configuration.members().len(), 5);
    }
}

#[test]
fn automatic_promotion_undoes_no_promotion_or_demotion() {
    let mut world = group(3, 2, |_| {});
    for (change, peer, expected) in [
        (Promote, 3, &[0, 1, 2, 3][..]),
        // Above the target, no learner replaces a removed voter.
        (Remove, 0, &[1, 2, 3]),
        (Demote, 1, &[2, 3]),
        (Promote, 1, &[1, 2, 3]),
        (Remove, 2, &[1, 3, 4]),
    ] {
        assert_eq!(ask(&mut world, 3, change, peer), Ok(()));
        idle(&mut world);
        assert_eq!(voters(&world), expected, "after {change:?} {peer}");
    }
}

#[test]
fn a_reader_and_a_stopped_learner_are_not_promoted() {
    let mut world = group(3, 2, |scenario| scenario.peers[3].reader = true);
    world.stop(4);
    for (peer, reason) in [(3, LearnerReason::Reader), (4, LearnerReason::NotSteady)] {
        let refused = Err(MemberError::NotReady { reason });
        assert_eq!(ask(&mut world, 0, Promote, peer), refused);
    }
}

#[test]
fn leadership_follows_priority_and_respects_a_manual_transfer_for_a_minute() {
    let mut world = group(3, 0, |_| {});
    let other = world.leader().unwrap();
    let preferred = (other + 1) % 3;
    assert!(world.set_leader_priority(preferred, 1));
    let leads = |it: &World| it.leader() == Some(preferred);
    wait(&mut world, 5, "preferred leader", leads);
    world.transfer(other, Some(other), SECOND);
    world.run_for(SECOND * 50);
    assert_eq!(world.leader(), Some(other));
    wait(&mut world, 15, "preferred leader", leads);
    // A graceful restart transfers leadership too, but the leader returns without the pause.
    world.transfer(other, Some(other), SECOND);
    world.run_for(SECOND);
    world.stop(preferred);
    world.start(preferred);
    world.run_for(SECOND);
    assert!(world.set_leader_priority(preferred, 1));
    wait(&mut world, 5, "preferred leader", leads);
    assert!(world.set_leader_priority(other, 1));
    let term = world.view(other).unwrap().ballot.term;
    world.run_for(SECOND * 70);
    assert_eq!(
        world.view(other).unwrap().ballot.term,
        term,
        "equal priorities"
    );
}

#[test]
#[ignore = "slow"]
fn membership_changes_hold_under_faults() {
    let seeds = scaled(1, 4);
    for family in [AnyFamily::RemoveMembers, AnyFamily::ChangeVoters] {
        let (mut changed, mut marks) = (0, BTreeSet::new());
        for seed in 0..seeds {
            let scenario = family.draw(seed, SHORT.0, SHORT.1);
            let report = run_scenario(
                scenario,
                SHORT.1,
                scaled(Keep::Nothing, Keep::LastEvents(40)),
            );
            assert!(report.violations.is_empty(), "{}: {report}", family.name());
            changed += report.marks.get("operator: member changed").unwrap_or(&0);
            marks.extend(report.marks.into_keys());
        }
        assert!(marks.contains("operator: members listed") && marks.contains("operator: log held"));
        assert!(changed >= seeds, "{}: {changed} changes", family.name());
    }
}

#[test]
#[ignore = "slow"]
fn admission_holds_under_faults() {
    let mut marks = BTreeSet::new();
    // In the last seed, a peer that knows of a revocation redeems an invitation.
    for seed in (0..4).chain([9_000_192]) {
        let scenario = AnyFamily::Access.draw(seed, SHORT.0, SHORT.1);
        let report = run_scenario(
            scenario,
            SHORT.1,
            scaled(Keep::Nothing, Keep::LastEvents(40)),
        );
        assert!(report.violations.is_empty(), "{report}");
        marks.extend(report.marks.into_keys());
    }
    for mark in [
        "access: a joiner is admitted",
        "access: a revoked peer stays out",
        "access: a revoked peer takes a new key",
        "access: request interrupted",
    ] {
        assert!(marks.contains(mark), "{mark} is never reached");
    }
}

#[test]
fn digests_are_compared_once_per_change_and_only_if_every_member_takes_part() {
    let mut world = group(3, 0, |_| {});
    let compared = |world: &World| {
        let views = (0..3).map(|peer| world.view(peer).unwrap());
        let clean = views.inspect(|view| assert_eq!(view.digest_mismatches().count(), 0));
        Vec::from_iter(clean.map(|view| view.digests_compared()))
    };
    let last = |world: &World| world.view(0).unwrap().last;
    world.compare_digests(SECOND);
    write(&mut world, 0, 0..2_000, 100);
    idle(&mut world);
    let marker = last(&world);
    assert_eq!(compared(&world), [Some(marker); 3]);
    idle(&mut world);
    assert_eq!(last(&world), marker, "an idle group appends nothing");

    // A restarted peer has forgotten the setting.
    let follower = (world.leader().unwrap() + 1) % 3;
    world.stop(follower);
    world.start(follower);
    settle(&mut world);
    write(&mut world, 0, 0..1, 10);
    idle(&mut world);
    assert!(compared(&world).iter().all(|it| *it <= Some(marker)));
    world.compare_digests(SECOND);
    idle(&mut world);
    assert!(last(&world) > marker);
    assert_eq!(compared(&world), [Some(last(&world)); 3]);
}
