//! Membership requests with released peers, untrusted peers and forged joins, and member lists.

use std::time::Duration;

use quorate_core::{
    Body, Bootstrap, ChangeRequest, ClientOp, Entry, Incarnation, Input, LearnerReason, Member,
    MemberChange, MemberError, MemberProfile, Membership, PeerInput, Reply, RequestId,
    wire::{Message, Replication},
};

use crate::common::{Wire, assert_committed, member};

const LONG: Duration = Duration::from_secs(5);

/// Starts three voters, whose target is three, and one learner.
fn group(prepare: impl FnOnce(&mut Wire)) -> Wire {
    let mut wire = Wire::new(0, Bootstrap::Join);
    wire.profile.voters = 3;
    prepare(&mut wire);
    for _ in 0..3 {
        wire.add(Bootstrap::Expect(3));
    }
    assert!(wire.run(LONG, |wire| wire.leader().is_some()));
    wire.add(Bootstrap::Join);
    wire.run(Duration::from_secs(2), |_| false);
    wire
}

pub(crate) fn call(wire: &mut Wire, at: usize, input: PeerInput) {
    assert!(wire.nodes[at].handle(wire.now, input).is_empty());
    wire.nodes[at].inbox.push_back(Input::Wake);
    wire.quiet();
}

fn reply(wire: &mut Wire, at: usize) -> Result<(), MemberError> {
    let answered = |wire: &Wire| !wire.nodes[at].member_replies.is_empty();
    assert!(wire.run(LONG * 2, answered));
    wire.nodes[at].member_replies.remove(0)
}

pub(crate) fn ask(
    wire: &mut Wire,
    at: usize,
    change: MemberChange,
    of: usize,
) -> Result<(), MemberError> {
    let (group, peer) = (wire.group, member(of as u8).peer);
    let input = PeerInput::ChangeMember {
        group,
        request: RequestId(1),
        change: ChangeRequest::new(change, peer, wire.now.time.after(LONG)),
    };
    call(wire, at, input);
    reply(wire, at)
}

fn list(wire: &mut Wire, at: usize) -> Membership {
    let (group, request) = (wire.group, RequestId(1));
    call(wire, at, PeerInput::QueryMembers { group, request });
    let answered = reply(wire, at).is_ok();
    let view = wire.nodes[at].peer.view(group).expect("the group is open");
    let membership = view.membership();
    assert_eq!(membership.from_leader, answered);
    membership
}

#[test]
fn a_released_member_or_leader_is_named_in_the_refusal() {
    let too_old = |number: usize| {
        let peer = member(number as u8).peer;
        Err(MemberError::TooOld { peer })
    };
    let mut wire = group(|wire| wire.released.extend([3]));
    assert_eq!(ask(&mut wire, 0, MemberChange::Demote, 1), too_old(3));
    assert_eq!(ask(&mut wire, 0, MemberChange::Remove, 3), too_old(3));
    wire.kill(3);
    assert_eq!(ask(&mut wire, 0, MemberChange::Demote, 1), too_old(3));
    assert_eq!(ask(&mut wire, 0, MemberChange::Remove, 3), Ok(()));

    let mut wire = group(|wire| wire.released.extend(0..3));
    let leader = wire.leader().unwrap();
    assert_eq!(ask(&mut wire, 3, MemberChange::Promote, 3), too_old(leader));
    assert_eq!(list(&mut wire, 3).members.len(), 4);
}

#[test]
fn stopping_voters_leave_at_once_beside_a_member_that_reads_no_records() {
    const LAST: usize = 2;
    for leader_stops_first in [false, true] {
        let mut wire = Wire::new(0, Bootstrap::Join);
        wire.released.insert(LAST);
        for _ in 0..3 {
            wire.add(Bootstrap::Expect(3));
        }
        assert!(wire.run(LONG, |wire| wire.leader().is_some()));
        let (to, deadline) = (Some(member(0).peer), wire.now.time.after(LONG));
        let leader = wire.leader().unwrap();
        wire.ask(leader, ClientOp::Transfer { to, deadline });
        assert!(wire.run(LONG, |wire| wire.leader() == Some(0)));

        for stopping in if leader_stops_first { [0, 1] } else { [1, 0] } {
            let input = PeerInput::Stopping(wire.group);
            call(&mut wire, stopping, input);
            let (dissolve, deadline) = (false, wire.now.time.after(LONG));
            let request = wire.ask(stopping, ClientOp::Leave { dissolve, deadline });
            assert_eq!(wire.answer(stopping, request), Reply::Done);
            wire.kill(stopping);
        }
        assert_committed(&wire.write(LAST, "alone"), "alone");
    }
}

#[test]
fn an_untrusted_learner_changes_nothing_and_is_not_promoted() {
    let mut wire = group(|wire| wire.uninvited.extend([3]));
    let refused = ask(&mut wire, 3, MemberChange::Remove, 0);
    assert_eq!(refused, Err(MemberError::Untrusted));
    let reason = LearnerReason::Stranger;
    let refused = ask(&mut wire, 0, MemberChange::Promote, 3);
    assert_eq!(refused, Err(MemberError::NotReady { reason }));
}

#[test]
fn a_join_with_a_reserved_incarnation_creates_no_hold() {
    let mut wire = group(|_| {});
    let leader = wire.leader().unwrap();
    let index = |wire: &Wire| wire.nodes[leader].peer.view(wire.group).unwrap().last;
    let before = index(&wire);
    let member = Member {
        incarnation: Incarnation(0xffff_ffff_ffff_0101),
        ..member(3)
    };
    wire.inject(3, leader, Message::Join { member });
    wire.run(Duration::from_secs(1), |_| false);
    assert_eq!(index(&wire), before);
}

#[test]
fn a_learner_lists_the_name_and_lag_of_a_dead_voter_and_awaits_its_place() {
    let mut wire = group(|_| {});
    let (leader, group) = (wire.leader().unwrap(), wire.group);
    let dead = (leader + 1) % 3;
    let mut profile = MemberProfile::default();
    profile.name = "db".parse().ok();
    let input = PeerInput::SetMemberProfile { group, profile };
    call(&mut wire, dead, input);
    let before = list(&mut wire, 3);
    assert_eq!((before.target_voters, before.awaits_promotion), (3, false));
    assert_eq!(before.members[3].learner, Some(LearnerReason::Enough));
    wire.kill(dead);
    wire.write(leader, "one");
    wire.write(leader, "two");
    let after = list(&mut wire, 3);
    let status = &after.members[dead];
    assert_eq!(status.name.as_ref().unwrap().as_str(), "db");
    assert_eq!((status.lag, status.reachable), (Some(2), Some(false)));
    assert!(after.awaits_promotion);
    assert_eq!(ask(&mut wire, 3, MemberChange::Demote, 3), Ok(()));
    assert!(!list(&mut wire, 3).awaits_promotion);
}

#[test]
fn a_new_voter_awaits_the_end_of_its_joint_configuration() {
    let mut wire = group(|_| {});
    wire.lost = |frame| {
        let ends_change =
            |it: &Entry| matches!(&it.body, Body::Configuration(it) if !it.is_joint());
        matches!(frame, Replication::Append(append) if append.entries.iter().any(ends_change))
    };
    wire.kill((wire.leader().unwrap() + 1) % 3);
    let state = |wire: &Wire| {
        let view = wire.nodes[3]
            .peer
            .view(wire.group)
            .expect("the group is open");
        (
            view.configuration.is_joint(),
            view.membership().awaits_promotion,
        )
    };
    assert!(wire.run(LONG * 6, |wire| state(wire).0));
    assert_eq!(state(&wire), (true, true));
    wire.lost = |_| false;
    assert!(wire.run(LONG * 6, |wire| !state(wire).0));
    assert_eq!(state(&wire), (false, false));
}
