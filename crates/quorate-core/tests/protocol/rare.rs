//! Limits that are reached exactly, settings that mean never, and leaders that are of no use.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::{
    Bootstrap, ClientOp, ClientSequence, Command, Cursor, Digest, Effect, Index, Input, PeerInput,
    Reply, RequestId, SessionView, StateDone, Versions, limits,
    wire::{Control, Message, decode_control},
};

use crate::common::{Wire, assert_committed, member};

fn led(wire: &mut Wire) -> usize {
    assert!(wire.run(Duration::from_secs(3), |wire| wire.leader().is_some()));
    wire.leader().expect("it was waited for")
}

/// Asks for the lead to go to a peer.
fn hand_to(wire: &mut Wire, target: usize) {
    let leader = led(wire);
    let to = Some(wire.nodes[target].peer.me().peer);
    let deadline = wire.now.time.after(Duration::from_secs(5));
    let request = wire.ask(leader, ClientOp::Transfer { to, deadline });
    assert_eq!(wire.answer(leader, request), Reply::Done);
}

fn session_of(wire: &Wire, peer: usize) -> Option<SessionView> {
    wire.nodes[peer].peer.view(wire.group)?.session()
}

/// Makes the peer after `leader` choose a snapshot that is three entries ahead. Returns its anchor.
fn begin_restore(wire: &mut Wire, leader: usize) -> Cursor {
    let (late, other) = ((leader + 1) % 3, (leader + 2) % 3);
    wire.lost_control = |message| {
        use Message::{Authorize, Fetch, SnapshotRequest, StageFrom};
        matches!(
            message,
            SnapshotRequest { .. } | Authorize { .. } | StageFrom { .. } | Fetch { .. }
        )
    };
    let view = wire.nodes[leader]
        .peer
        .view(wire.group)
        .expect("it is open");
    let (term, commit) = (view.ballot.term, view.commit);
    let behind = Message::Behind {
        term,
        run: 1,
        first: Index(1),
        commit,
    };
    wire.inject(leader, late, behind);
    wire.quiet();
    let session = session_of(wire, late).expect("it was told").session;
    let anchor = Cursor::new(term, Index(commit.0 + 3));
    for from in [leader, other] {
        let offer = Message::Offer {
            session,
            anchor,
            items: 10_000,
            bytes: 1_000_000,
            digest: Digest([1; 32]),
        };
        wire.inject(from, late, offer);
    }
    let authorized = Message::Authorized {
        term,
        session,
        anchor,
        good: true,
        voters: (0..3).map(member).collect(),
    };
    wire.inject(leader, late, authorized);
    wire.quiet();
    anchor
}

#[test]
fn a_round_trip_that_is_measured_after_the_offers_paces_the_first_fetches() {
    for is_measured in [false, true] {
        let mut wire = Wire::new(3, Bootstrap::Expect(3));
        let leader = led(&mut wire);
        let late = (leader + 1) % 3;
        begin_restore(&mut wire, leader);
        let session = session_of(&wire, late).unwrap().session;
        let (node, sample) = (&mut wire.nodes[late], Duration::from_millis(100));
        for &link in wire.links.keys().filter(|_| is_measured) {
            node.handle(wire.now, PeerInput::RoundTrip { link, sample });
        }
        let done = StateDone::Gathered {
            session,
            more: false,
            any: false,
        };
        let group = wire.group;
        node.handle(wire.now, Input::State { group, done });
        let mut fetches = 0;
        for effect in node.handle(wire.now, PeerInput::Settle) {
            let Effect::Send { frame, .. } = effect else {
                continue;
            };
            for control in decode_control(&frame).unwrap() {
                if let Control::Group(envelope) = control {
                    fetches += usize::from(matches!(envelope.message, Message::Fetch { .. }));
                }
            }
        }
        assert_eq!(fetches, if is_measured { 1 } else { 2 });
    }
}

/// A released leader has entries on their way when it sends `Behind`, and sends more after an ack.
#[test]
fn entries_end_a_restore_only_once_they_reach_its_anchor() {
    let mut wire = Wire::new(3, Bootstrap::Expect(3));
    let leader = led(&mut wire);
    assert_committed(&wire.write(leader, "first"), "first");
    let (late, anchor) = ((leader + 1) % 3, begin_restore(&mut wire, leader));
    for index in anchor.index.0 - 2..=anchor.index.0 {
        wire.quiet();
        assert_eq!(session_of(&wire, late).unwrap().anchor, Some(anchor));
        assert_committed(&wire.write(leader, "more"), "more");
        let is_applied = |wire: &Wire| wire.nodes[late].applied == index;
        assert!(wire.run(Duration::from_secs(3), is_applied));
    }
    assert!(session_of(&wire, late).is_none());
}

#[test]
fn an_idle_log_is_compacted_once_a_learner_no_longer_pins_it() {
    const RETAINED: u64 = 10_000;
    let mut wire = Wire::new(0, Bootstrap::Alone);
    wire.profile.reserve_bytes = RETAINED;
    wire.add(Bootstrap::Alone);
    let leader = led(&mut wire);
    wire.add(Bootstrap::Join);
    wire.run(Duration::from_secs(3), |_| false);
    let bytes = |wire: &Wire| {
        wire.nodes[leader]
            .peer
            .view(wire.group)
            .unwrap()
            .log_bytes()
    };
    wire.lost_control = |message| matches!(message, Message::Ack { .. });
    let text = "x".repeat(20_000);
    for _ in 0..3 {
        assert_committed(&wire.write(leader, text.clone()), &text);
    }
    assert!(bytes(&wire) > 4 * RETAINED, "the learner pins nothing");
    wire.lost_control = |_| false;
    assert_committed(&wire.write(leader, "last"), "last");
    assert!(wire.run(Duration::from_secs(3), |wire| bytes(wire) <= RETAINED));
}

#[test]
fn settings_that_mean_never_stop_nobody() {
    let mut wire = Wire::new(0, Bootstrap::Alone);
    wire.profile.replace_after = Duration::MAX;
    wire.profile.reserve_entries = u64::MAX;
    wire.profile.reserve_bytes = u64::MAX;
    for _ in 0..3 {
        wire.add(Bootstrap::Expect(3));
    }
    let leader = led(&mut wire);
    let end = wire.now.time.after(Duration::from_secs(2));
    wire.run(Duration::from_secs(2), |wire| wire.now.time >= end);
    assert_committed(&wire.write(leader, "it goes on"), "it goes on");
}

#[test]
fn a_leader_that_is_back_appends_no_more_than_may_be_without_a_commit() {
    let mut wire = Wire::new(3, Bootstrap::Expect(3));
    let leader = led(&mut wire);
    let (dies, other) = ((leader + 1) % 3, (leader + 2) % 3);
    wire.kill(dies);
    wire.isolate(other);
    wire.quiet();
    let large = Bytes::from(vec![1; limits::COMMAND]);
    let write_all = |wire: &mut Wire| -> Vec<RequestId> {
        let deadline = wire.now.time.after(Duration::from_secs(60));
        let asked = (0..=limits::UNCOMMITTED_BYTES / limits::COMMAND).map(|_| {
            let (client, bytes) = (ClientSequence::ANONYMOUS, large.clone());
            let command = Command { client, bytes };
            wire.ask(leader, ClientOp::Write { command, deadline })
        });
        let asked = asked.collect();
        wire.quiet();
        asked
    };
    let mut asked = write_all(&mut wire);
    assert!(wire.run(Duration::from_secs(5), |wire| wire.leader().is_none()));
    // Nobody knows here what of its log is committed, so as much is taken once more.
    asked.append(&mut write_all(&mut wire));
    wire.isolated.remove(&other);
    let most = limits::UNCOMMITTED_BYTES + 2 * limits::COMMAND;
    let settled = wire.run(Duration::from_secs(30), |wire| {
        let view = wire.nodes[leader].peer.view(wire.group).expect("open");
        assert!(view.uncommitted_bytes <= most, "{}", view.uncommitted_bytes);
        let replies = &wire.nodes[leader].replies;
        asked.iter().all(|request| replies.contains_key(request))
    });
    assert!(settled);
    let committed = |request: &&RequestId| {
        let reply = &wire.nodes[leader].replies[request];
        matches!(reply, Reply::Committed { .. })
    };
    let most_of_both = 2 * limits::UNCOMMITTED_BYTES / limits::COMMAND - 4;
    assert!(asked.iter().filter(committed).count() >= most_of_both);
}

#[test]
fn a_leader_takes_no_more_than_its_own_disk_does_however_fast_the_others_commit() {
    let mut wire = Wire::new(3, Bootstrap::Expect(3));
    let leader = led(&mut wire);
    // It would hand over in half a second.
    wire.lost_control = |message| matches!(message, Message::TimeoutNow { .. });
    wire.hung.insert(leader);
    let large = Bytes::from(vec![1; limits::COMMAND]);
    let most = limits::UNCOMMITTED_BYTES / limits::COMMAND;
    let replies = (0..most + 2).map(|_| {
        let deadline = wire.now.time.after(Duration::from_secs(60));
        let (client, bytes) = (ClientSequence::ANONYMOUS, large.clone());
        let command = Command { client, bytes };
        let request = wire.ask(leader, ClientOp::Write { command, deadline });
        wire.answer(leader, request)
    });
    let replies: Vec<Reply> = replies.collect();
    let committed = |reply: &&Reply| matches!(reply, Reply::Committed { .. });
    let taken = replies.iter().filter(committed).count();
    assert!((most - 1..=most).contains(&taken), "{taken} of {most}");
    assert_eq!(replies.last(), Some(&Reply::Busy));
}

#[test]
fn a_leader_that_is_too_new_for_what_is_in_effect_hands_over() {
    let mut wire = Wire::new(2, Bootstrap::Expect(3));
    wire.versions = Versions::new(2..=3).expect("a range");
    let new = wire.add(Bootstrap::Expect(3));
    hand_to(&mut wire, new);
    let useful = |wire: &Wire| wire.leader().is_some_and(|leader| leader != new);
    assert!(wire.run(Duration::from_secs(3), useful));
    assert_committed(&wire.write(0, "answered"), "answered");
    assert!(wire.nodes[new].marks.contains("upgrade.leader_is_too_new"));
}

/// A group of three, of which only the first runs the version that is in effect.
fn one_of_three_runs_it() -> Wire {
    let mut wire = Wire::new(0, Bootstrap::Expect(3));
    wire.profile.replace_after = Duration::from_secs(3_600);
    let old = wire.add(Bootstrap::Expect(3));
    let first = std::mem::replace(&mut wire.versions, Versions::new(2..=3).expect("a range"));
    for _ in 0..2 {
        wire.add(Bootstrap::Expect(3));
    }
    wire.versions = first;
    led(&mut wire);
    assert_committed(
        &wire.write(old, "in the first version"),
        "in the first version",
    );
    wire
}

#[test]
fn the_last_voter_that_runs_what_is_in_effect_stays_until_another_does() {
    let mut wire = one_of_three_runs_it();
    let deadline = wire.now.time.after(Duration::from_secs(60));
    let dissolve = false;
    let request = wire.ask(0, ClientOp::Leave { dissolve, deadline });
    let left = |wire: &Wire| wire.nodes[0].replies.contains_key(&request);
    assert!(!wire.run(Duration::from_secs(20), left));
    let heir = wire.add(Bootstrap::Join);
    assert!(wire.run(Duration::from_secs(20), left));
    assert_eq!(wire.nodes[0].replies[&request], Reply::Done);
    assert_committed(&wire.write(heir, "by the heir"), "by the heir");
}

#[test]
fn a_learner_that_runs_what_is_in_effect_takes_the_seat_of_a_leader_where_no_voter_does() {
    let mut wire = one_of_three_runs_it();
    wire.kill(0);
    let heir = wire.add(Bootstrap::Join);
    let led = |wire: &Wire| wire.leader() == Some(heir);
    assert!(wire.run(Duration::from_secs(20), led));
    assert_committed(&wire.write(heir, "answered"), "answered");
}

#[test]
fn an_answer_that_no_frame_holds_is_not_waited_for() {
    let mut wire = Wire::new(3, Bootstrap::Expect(3));
    let leader = led(&mut wire);
    let far = (leader + 1) % 3;
    let request = wire.ask_write(far, ClientSequence::ANONYMOUS, "much");
    assert_eq!(wire.answer(far, request), Reply::Unknown);
    let request = wire.ask_write(leader, ClientSequence::ANONYMOUS, "much");
    let reply = wire.answer(leader, request);
    assert!(matches!(reply, Reply::Committed { .. }));
}
