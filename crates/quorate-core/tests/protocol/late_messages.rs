//! Messages that arrive after their stream, their restore or their link has been replaced.

use std::{cell::Cell, time::Duration};

use quorate_core::{
    Bootstrap, ClientSequence, Cursor, Digest, Effect, GroupView, Index, Input, Lane, PeerInput,
    access::{Admission, Policy},
    wire::{Address, DelegatedAppend, Message, Replication, encode_replication},
};

use crate::common::{Wire, assert_committed, member};

const LEADER: usize = 0;
const FOLLOWER: usize = 1;
const LIMIT: Duration = Duration::from_secs(3);

thread_local! {
    /// The stream id of the follower's last ack.
    static STREAM: Cell<u64> = const { Cell::new(0) };
    static DELAYED: Cell<Option<Replication>> = const { Cell::new(None) };
}

fn view(wire: &Wire, peer: usize) -> GroupView<'_> {
    wire.nodes[peer].peer.view(wire.group).expect("open")
}

fn is_current(wire: &Wire) -> bool {
    view(wire, FOLLOWER).applied == view(wire, LEADER).last
}

/// Returns a sole voter with a learner that is current.
fn pair() -> Wire {
    let mut wire = Wire::new(1, Bootstrap::Alone);
    wire.lost_control = |message| {
        if let Message::Ack { run, .. } = message {
            STREAM.set(*run);
        }
        false
    };
    assert_committed(&wire.write(LEADER, "first"), "first");
    wire.add(Bootstrap::Join);
    assert!(wire.run(LIMIT, is_current));
    wire
}

#[test]
fn a_follower_commits_without_a_further_write_after_a_heartbeat_of_an_older_stream() {
    let mut wire = pair();
    wire.lost_control = |message| {
        matches!(
            message,
            Message::Committed { .. } | Message::Heartbeat { .. }
        )
    };
    assert_committed(&wire.write(LEADER, "second"), "second");
    let last = view(&wire, LEADER).last;
    assert!(wire.run(LIMIT, |wire| view(wire, FOLLOWER).last == last));
    assert!(view(&wire, FOLLOWER).commit < last.index);

    let heartbeat = Message::Heartbeat {
        term: last.term,
        run: !STREAM.get(),
        commit: Index(0),
        read: 0,
    };
    wire.inject(LEADER, FOLLOWER, heartbeat);
    wire.quiet();
    assert!(wire.nodes[LEADER].marks.contains("raft.late_answer"));

    // No probe gets through, so the follower must have kept its match.
    wire.lost = |_| true;
    wire.lost_control = |_| false;
    assert!(wire.run(LIMIT, is_current));
    assert_eq!(view(&wire, LEADER).last, last);
}

#[test]
fn a_follower_that_has_given_up_its_restore_is_told_to_start_another() {
    let mut wire = pair();
    wire.lost = |_| true;
    assert_committed(&wire.write(LEADER, "missed"), "missed");
    let anchor = view(&wire, LEADER).last;
    let request = Message::StageFrom {
        term: anchor.term,
        run: STREAM.get(),
        anchor,
    };
    wire.inject(FOLLOWER, LEADER, request);
    wire.quiet();
    assert!(view(&wire, FOLLOWER).last < anchor);
    assert!(view(&wire, FOLLOWER).session().is_none());

    wire.lost = |_| false;
    wire.lost_control = |message| matches!(message, Message::SnapshotRequest { .. });
    assert_committed(&wire.write(LEADER, "staged"), "staged");
    assert!(wire.run(LIMIT, |wire| view(wire, FOLLOWER).session().is_some()));
    assert!(wire.nodes[LEADER].marks.contains("staging.given_up"));
}

#[test]
fn an_outcome_counts_although_a_duplicate_has_replaced_its_link() {
    let mut wire = pair();
    let link = *wire.links.keys().next().expect("a link");
    wire.lost = |message| {
        let is_outcome = matches!(message, Replication::Outcomes(_));
        if is_outcome {
            DELAYED.set(Some(message.clone()));
        }
        is_outcome
    };
    let request = wire.ask_write(FOLLOWER, ClientSequence::ANONYMOUS, "forwarded");
    wire.quiet();
    wire.dial(LEADER, member(FOLLOWER as u8).peer);
    wire.quiet();
    assert!(!wire.nodes[FOLLOWER].replies.contains_key(&request));

    let address = Address {
        group: wire.group,
        genesis: view(&wire, LEADER).genesis.expect("a history"),
        to: member(FOLLOWER as u8).incarnation,
    };
    wire.nodes[FOLLOWER].inbox.push_back(Input::Frame {
        link,
        lane: Lane::Entries(wire.group),
        bytes: encode_replication(&address, &DELAYED.take().expect("an outcome")),
    });
    assert_committed(&wire.answer(FOLLOWER, request), "forwarded");
    assert!(wire.run(LIMIT, |wire| !wire.links.contains_key(&link)));
}

/// Lets the follower store a policy, and returns the effects that report it.
fn store_policy(wire: &mut Wire, revision: u64) -> Vec<Effect> {
    let group = wire.group;
    let mut policy = Policy::default();
    policy.revision = revision;
    let admission = Admission::new(view(wire, FOLLOWER).genesis, policy, Vec::new());
    let saved = admission.progress();
    let inputs = [
        PeerInput::Admission {
            group,
            admission: Box::new(admission),
            is_current: true,
        },
        PeerInput::AdmissionSaved { group, saved },
        PeerInput::Settle,
    ];
    let handle = |input| wire.nodes[FOLLOWER].handle(wire.now, input);
    inputs.into_iter().flat_map(handle).collect()
}

#[test]
fn a_report_on_a_replaced_link_does_not_overwrite_a_newer_one() {
    let mut wire = pair();
    let link = *wire.links.keys().next().expect("a link");
    let delayed = store_policy(&mut wire, 1);
    let is_on_link =
        |effect: &Effect| matches!(effect, Effect::Send { link: on, .. } if *on == link);
    assert!(delayed.iter().any(is_on_link));
    wire.dial(LEADER, member(FOLLOWER as u8).peer);
    wire.quiet();

    for effects in [store_policy(&mut wire, 2), delayed] {
        assert!(wire.links.contains_key(&link));
        for effect in effects {
            wire.execute(FOLLOWER, effect);
        }
        wire.quiet();
        let (_, reports) = wire.nodes[LEADER].peer.admission(wire.group).unwrap();
        assert_eq!(reports[&member(FOLLOWER as u8).peer].revision, 2);
    }
}

#[test]
fn only_the_reject_of_an_append_in_flight_makes_the_leader_send_entries_again() {
    let mut wire = pair();
    wire.lost = |_| true;
    for text in ["in one", "append"] {
        wire.ask_write(LEADER, ClientSequence::ANONYMOUS, text);
    }
    wire.quiet();
    let last = view(&wire, LEADER).last;
    for (index, is_late) in [(last.index.previous(), true), (last.index, false)] {
        let reject = Message::Reject {
            term: last.term,
            run: STREAM.get(),
            previous: Cursor::new(last.term, index),
            hint: view(&wire, FOLLOWER).last,
        };
        wire.nodes[LEADER].marks.clear();
        wire.inject(FOLLOWER, LEADER, reject);
        wire.quiet();
        let marks = &wire.nodes[LEADER].marks;
        assert_eq!(marks.contains("raft.late_reject"), is_late);
        assert_eq!(marks.contains("raft.logs_part"), !is_late);
    }
}

#[test]
fn an_append_that_arrives_after_its_delegation_leaves_the_later_delegations() {
    let mut wire = pair();
    let before = view(&wire, FOLLOWER).last;
    wire.lost = |_| true;
    wire.lost_control = |message| matches!(message, Message::FetchEntries { .. });
    assert_committed(&wire.write(LEADER, "slow"), "slow");
    let slow = view(&wire, LEADER).last;
    let later = Cursor::new(slow.term, slow.index.next());
    for (previous, last) in [(before, slow), (slow, later)] {
        let delegated = DelegatedAppend {
            term: slow.term,
            run: STREAM.get(),
            previous,
            last,
            hash: Digest([0; 32]),
            provider: view(&wire, LEADER).me,
        };
        wire.inject(LEADER, FOLLOWER, Message::Refer(Box::new(delegated)));
    }
    wire.lost = |_| false;
    assert!(wire.run(LIMIT, is_current));

    // Only a delegation that is still wanted can run out of sources.
    let has_given_up = |wire: &Wire| {
        let marks = &wire.nodes[FOLLOWER].marks;
        marks.contains("referral.provider_out_of_reach")
    };
    assert!(!has_given_up(&wire));
    assert!(wire.run(wire.profile.fetch_timeout * 2, has_given_up));
}
