//! The replication tree with a faulty parent, released peers, untrusted peers and its options.

use std::time::Duration;

use quorate_core::{
    Bootstrap, MemberChange, MemberError, MemberProfile, PeerInput,
    unstable::{parent, tunnel},
};

use crate::{
    common::{Wire, assert_committed, member},
    members::{ask, call},
};

const LONG: Duration = Duration::from_secs(5);
const PEERS: usize = 11;

/// Starts three voters and eight learners.
fn group(prepare: impl FnOnce(&mut Wire)) -> Wire {
    let mut wire = Wire::new(0, Bootstrap::Join);
    wire.profile.voters = 3;
    prepare(&mut wire);
    for _ in 0..3 {
        wire.add(Bootstrap::Expect(3));
    }
    assert!(wire.run(LONG, |wire| wire.leader().is_some()));
    for _ in 3..PEERS {
        wire.add(Bootstrap::Join);
    }
    wire.run(LONG, |_| false);
    wire
}

fn parents(wire: &Wire) -> Vec<Option<usize>> {
    let number = |at: usize| {
        let parent = parent(&wire.nodes[at].peer.view(wire.group)?)?;
        (0..PEERS).find(|it| member(*it as u8) == parent)
    };
    (0..PEERS).map(number).collect()
}

fn write_everywhere(wire: &mut Wire, text: &'static str) {
    assert_committed(&wire.write(PEERS - 1, text), text);
    let has_all = |wire: &Wire| {
        wire.nodes
            .iter()
            .all(|it| it.applied == wire.nodes[0].applied)
    };
    assert!(wire.run(LONG, has_all));
}

fn set(wire: &mut Wire, at: usize, change: fn(&mut MemberProfile)) {
    let (group, mut profile) = (wire.group, MemberProfile::default());
    change(&mut profile);
    call(wire, at, PeerInput::SetMemberProfile { group, profile });
    wire.run(LONG, |_| false);
}

#[test]
fn a_learner_with_forged_entries_is_poisoned_instead_of_promoted() {
    let mut wire = group(|_| {});
    let child = parents(&wire).iter().position(|it| *it > Some(2)).unwrap();
    wire.forger = parents(&wire)[child];
    write_everywhere(&mut wire, "true");
    assert_eq!(wire.nodes[child].effects, ["forged"]);
    let refusal = ask(&mut wire, 0, MemberChange::Promote, child);
    assert!(
        matches!(refusal, Err(MemberError::NotReady { .. })),
        "{refusal:?}"
    );
    let view = wire.nodes[child].peer.view(wire.group).unwrap();
    assert!(
        view.poisoned
            .is_some_and(|it| it.contains("differs from the leader's"))
    );
    let honest = wire.forger.unwrap();
    assert_eq!(ask(&mut wire, 0, MemberChange::Promote, honest), Ok(()));
}

#[test]
fn released_and_uninvited_learners_are_no_parents_and_a_released_voter_prevents_the_tree() {
    let mut wire = group(|wire| {
        wire.released.extend([3, 4]);
        wire.uninvited.extend([5, 6]);
    });
    let all = parents(&wire);
    assert!(all[..5].iter().all(Option::is_none), "{all:?}");
    assert!(
        all[5..]
            .iter()
            .all(|it| it.is_some_and(|it| !(3..7).contains(&it))),
        "{all:?}"
    );
    write_everywhere(&mut wire, "mixed");

    let mut wire = group(|wire| wire.released.extend([2]));
    assert_eq!(parents(&wire), [None; PEERS]);
    write_everywhere(&mut wire, "star");
}

#[test]
fn a_member_declines_children_a_learner_leaves_the_tree_and_a_voter_turns_it_off() {
    let mut wire = group(|_| {});
    let metered = parents(&wire).into_iter().flatten().max().unwrap();
    set(&mut wire, metered, |it| it.declines_children = true);
    let all = parents(&wire);
    assert!(
        all[3..].iter().all(|it| it.is_some_and(|it| it != metered)),
        "{all:?}"
    );
    set(&mut wire, metered, |it| it.disables_tree = true);
    assert_eq!(parents(&wire).iter().flatten().count(), PEERS - 4);
    set(&mut wire, 1, |it| it.disables_tree = true);
    assert_eq!(parents(&wire), [None; PEERS]);
    write_everywhere(&mut wire, "star");
}

#[test]
fn an_uninvited_learner_stays_untrusted_in_a_tunnel() {
    let learner = PEERS - 1;
    let mut wire = group(|wire| wire.uninvited.extend([learner]));
    let leader = wire.leader().unwrap();
    wire.apart = Some((leader, learner));
    wire.cut(learner);
    wire.run(LONG * 2, |_| false);
    let view = wire.nodes[learner].peer.view(wire.group).unwrap();
    assert!(tunnel(&view, member(leader as u8)).is_some());
    write_everywhere(&mut wire, "far");
    let refusal = ask(&mut wire, learner, MemberChange::Remove, 3);
    assert_eq!(refusal, Err(MemberError::Untrusted));
    for at in [leader, 3] {
        let known = wire.nodes[at]
            .peer
            .member_capabilities(member(learner as u8).peer);
        assert!(known.is_some(), "{at}");
    }
}

#[test]
fn a_tunnel_avoids_a_voter_that_declines_children() {
    for turn in 1..3 {
        let (mut wire, learner) = (group(|_| {}), PEERS - 1);
        let leader = wire.leader().unwrap();
        set(&mut wire, (leader + turn) % 3, |it| {
            it.declines_children = true
        });
        wire.apart = Some((leader, learner));
        wire.cut(learner);
        wire.run(LONG * 2, |_| false);
        let view = wire.nodes[learner].peer.view(wire.group).unwrap();
        let other = member(((leader + 3 - turn) % 3) as u8);
        assert_eq!(tunnel(&view, member(leader as u8)), Some(other));

        let (first, second) = ((leader + turn) % 3, (leader + 3 - turn) % 3);
        set(&mut wire, first, |_| {});
        set(&mut wire, second, |it| it.declines_children = true);
        write_everywhere(&mut wire, "moved");
        let view = wire.nodes[learner].peer.view(wire.group).unwrap();
        assert_eq!(
            tunnel(&view, member(leader as u8)),
            Some(member(first as u8))
        );
    }
}
