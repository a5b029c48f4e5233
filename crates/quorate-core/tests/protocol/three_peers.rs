//! Peers wired to each other in one thread, with an instant disk and a state that only counts:
//! formation, elections, writes and reads through the public contract alone.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::wire::Message;
use quorate_core::{
    Bootstrap, ClientOp, ClientSequence, Cursor, Freshness, Index, Input, Lane, LearnerReason,
    Reply, SessionId, Term, Versions,
};

use crate::common::{Wire, assert_committed};

#[test]
fn one_peer_alone_forms_and_commits() {
    let mut wire = Wire::new(1, Bootstrap::Alone);
    assert!(wire.run(Duration::from_secs(1), |wire| wire.leader().is_some()));
    assert_committed(&wire.write(0, "one"), "one");
}

#[test]
fn three_expected_peers_form_and_write_and_read_through_each() {
    let mut wire = Wire::new(3, Bootstrap::Expect(3));
    assert!(
        wire.run(Duration::from_secs(2), |wire| wire.leader().is_some()),
        "no leader"
    );
    for (number, text) in ["first", "second", "third"].into_iter().enumerate() {
        assert_committed(&wire.write(number, text), text);
    }
    for number in 0..3 {
        let deadline = wire.now.time.after(Duration::from_secs(5));
        let op = ClientOp::Read {
            freshness: Freshness::Linearizable,
            deadline,
        };
        let request = wire.ask(number, op);
        let reply = wire.answer(number, request);
        let Reply::Fresh { applied } = reply else {
            panic!("{reply:?}")
        };
        assert!(applied.index.0 >= 5, "{applied:?}");
    }
}

#[test]
fn joiners_become_learners_and_then_voters_two_at_a_time() {
    let mut wire = Wire::new(1, Bootstrap::Alone);
    assert_committed(&wire.write(0, "alone"), "alone");
    for _ in 0..4 {
        wire.add(Bootstrap::Join);
    }
    let voters = |wire: &Wire| {
        let view = wire.nodes[0].peer.view(wire.group).unwrap();
        (
            view.configuration.voters.len(),
            view.configuration.is_joint(),
        )
    };
    let mut seen = Vec::new();
    assert!(wire.run(Duration::from_secs(20), |wire| {
        if seen.last() != Some(&voters(wire)) {
            seen.push(voters(wire));
        }
        voters(wire) == (5, false)
    }));
    assert_eq!(
        seen,
        [(1, false), (3, true), (3, false), (5, true), (5, false)]
    );
    assert_committed(
        &wire.write(4, "through a former joiner"),
        "through a former joiner",
    );
}

#[test]
fn who_comes_from_beyond_the_machine_with_a_public_key_learns_and_never_votes() {
    let mut wire = Wire::new(1, Bootstrap::Alone);
    assert_committed(&wire.write(0, "alone"), "alone");
    for number in 1..=3 {
        wire.uninvited.extend((number < 3).then_some(number));
        wire.add(Bootstrap::Join);
    }
    let counts = |wire: &Wire| {
        let view = wire.nodes[0].peer.view(wire.group).unwrap();
        let members = view.configuration;
        (members.voters.len(), members.learners.len())
    };
    assert!(wire.run(Duration::from_secs(20), |wire| counts(wire) == (1, 3)));
    assert!(
        !wire.run(Duration::from_secs(60), |wire| counts(wire).0 > 1),
        "with one that is invited there is no odd number of voters, and strangers do not make it up"
    );
    assert_committed(&wire.write(1, "through a stranger"), "through a stranger");
    let view = wire.nodes[0].peer.view(wire.group).unwrap();
    let followed = view
        .members()
        .into_iter()
        .filter_map(|member| member.followed);
    let whys: Vec<LearnerReason> = followed.filter_map(|follower| follower.learner).collect();
    let strange = whys.iter().filter(|why| **why == LearnerReason::Stranger);
    assert_eq!(strange.count(), 2, "{whys:?}");

    wire.add(Bootstrap::Join);
    assert!(
        wire.run(Duration::from_secs(20), |wire| counts(wire) == (3, 2)),
        "two that are invited become voters"
    );
}

#[test]
fn learners_whose_links_have_just_ended_are_not_given_votes() {
    let voters = |wire: &Wire| {
        let view = wire.nodes[0].peer.view(wire.group).unwrap();
        view.configuration.voters.len()
    };
    let mut tried = 0;
    for wait in (0..).map(|beats| Duration::from_millis(5) * beats) {
        let mut wire = Wire::new(1, Bootstrap::Alone);
        wire.add(Bootstrap::Join);
        wire.add(Bootstrap::Join);
        wire.run(wait, |_| false);
        if voters(&wire) > 1 {
            break;
        }
        tried += 1;
        wire.kill(1);
        wire.kill(2);
        wire.run(Duration::from_secs(2), |_| false);
        assert_eq!(voters(&wire), 1, "after {wait:?}");
        assert_committed(&wire.write(0, "alone"), "alone");
    }
    assert!(tried > 20, "{tried}");
}

#[test]
fn writes_go_on_after_the_leader_dies() {
    let mut wire = Wire::new(3, Bootstrap::Expect(3));
    assert!(wire.run(Duration::from_secs(2), |wire| wire.leader().is_some()));
    let old = wire.leader().unwrap();
    assert_committed(&wire.write((old + 1) % 3, "before"), "before");
    wire.kill(old);
    assert!(wire.run(Duration::from_secs(5), |wire| {
        wire.leader().is_some_and(|leader| leader != old)
    }));
    assert_committed(&wire.write((old + 1) % 3, "after"), "after");
    assert_committed(&wire.write((old + 2) % 3, "and again"), "and again");
}

#[test]
fn a_lone_survivor_commits_nothing_and_says_so() {
    let mut wire = Wire::new(3, Bootstrap::Expect(3));
    assert!(wire.run(Duration::from_secs(2), |wire| wire.leader().is_some()));
    let leader = wire.leader().unwrap();
    wire.kill((leader + 1) % 3);
    wire.kill((leader + 2) % 3);
    let reply = wire.write(leader, "nobody hears");
    assert!(
        matches!(reply, Reply::Unknown | Reply::Unavailable),
        "{reply:?}"
    );
    assert!(
        wire.leader().is_none(),
        "a leader without a quorum steps down"
    );
}

#[test]
fn a_link_that_brings_garbage_is_closed_and_nothing_else() {
    let mut wire = Wire::new(3, Bootstrap::Expect(3));
    assert!(wire.run(Duration::from_secs(2), |wire| wire.leader().is_some()));
    let (link, (a, _)) = wire
        .links
        .iter()
        .next()
        .map(|(id, ends)| (*id, *ends))
        .unwrap();
    let bytes = Bytes::from_static(&[0xff; 40]);
    wire.nodes[a].inbox.push_back(Input::Frame {
        link,
        lane: Lane::Control,
        bytes,
    });
    wire.quiet();
    assert!(!wire.links.contains_key(&link), "the link is closed");
    let before = wire.links.len();
    assert!(before >= 1, "other links stand");
    assert_committed(&wire.write(0, "still here"), "still here");
}

#[test]
fn a_leader_whose_disk_fails_is_not_woken_for_what_leaders_do() {
    let mut wire = Wire::new(3, Bootstrap::Expect(3));
    assert!(wire.run(Duration::from_secs(2), |wire| wire.leader().is_some()));
    let leader = wire.leader().unwrap();
    let asks = (leader + 1) % 3;
    let request = Message::SnapshotRequest {
        member: wire.nodes[asks].peer.me(),
        session: SessionId(7),
        have: Cursor::ZERO,
    };
    wire.inject(asks, leader, request);
    wire.diskless.insert(leader);
    wire.ask_write(leader, ClientSequence::ANONYMOUS, "its disk fails");
    wire.quiet();
    let view = wire.nodes[leader].peer.view(wire.group).unwrap();
    assert!(view.poisoned.is_some());
    assert_eq!(
        view.snapshots().len(),
        0,
        "the request must still be waiting"
    );
    for _ in 0..20 {
        wire.now.time = wire.now.time.after(Duration::from_secs(1));
        wire.nodes[leader].inbox.push_back(Input::Wake);
        wire.quiet();
        let due = wire.nodes[leader].peer.deadline();
        assert!(due.is_none_or(|due| due > wire.now.time), "{due:?}");
    }
}

#[test]
fn a_term_out_of_reach_costs_its_sender_the_link_and_the_group_nothing() {
    let mut wire = Wire::new(3, Bootstrap::Expect(3));
    assert!(wire.run(Duration::from_secs(2), |wire| wire.leader().is_some()));
    let leader = wire.leader().unwrap();
    let (liar, other) = ((leader + 1) % 3, (leader + 2) % 3);
    let last = Cursor::new(Term(u64::MAX), Index(u64::MAX));
    for to in [leader, other] {
        let links = wire.links.len();
        wire.inject(
            liar,
            to,
            Message::Vote {
                term: Term(u64::MAX),
                last,
            },
        );
        wire.quiet();
        assert_eq!(wire.links.len(), links - 1, "the link is closed");
        let term = wire.nodes[to].peer.view(wire.group).unwrap().ballot.term;
        assert!(term < Term(10), "{term:?}");
    }
    assert_committed(&wire.write(other, "still here"), "still here");
    assert_committed(&wire.write(liar, "forgiven"), "forgiven");
}

#[test]
fn indexes_out_of_reach_in_answers_to_the_leader_change_nothing() {
    let mut wire = Wire::new(3, Bootstrap::Expect(3));
    assert!(wire.run(Duration::from_secs(2), |wire| wire.leader().is_some()));
    let leader = wire.leader().unwrap();
    let liar = (leader + 1) % 3;
    let view = wire.nodes[leader].peer.view(wire.group).unwrap();
    let (term, commit) = (view.ballot.term, view.commit);
    let huge = Cursor::new(Term(u64::MAX), Index(u64::MAX));
    for run in [0, 1, u64::MAX] {
        for message in [
            Message::Ack {
                term,
                run,
                matched: huge.index,
                read: u64::MAX,
                reader: false,
                stateless: false,
                versions: Versions::ONLY_THE_FIRST,
            },
            Message::Reject {
                term,
                run,
                previous: huge,
                hint: huge,
            },
            Message::StageFrom {
                term,
                run,
                anchor: huge,
            },
            Message::Staged {
                term,
                run,
                upto: huge.index,
            },
            Message::Authorize {
                session: SessionId(1),
                anchor: huge,
            },
            Message::ReadIndex { id: u64::MAX },
        ] {
            wire.inject(liar, leader, message);
        }
        wire.quiet();
    }
    assert_eq!(
        wire.nodes[leader].peer.view(wire.group).unwrap().commit,
        commit
    );
    assert_committed(&wire.write(liar, "still here"), "still here");
}
