//! Ways on which an answer takes longer than an election timeout.

use std::{
    collections::BTreeSet,
    sync::{
        Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use quorate_core::{Bootstrap, ClientOp, Freshness, Reply, wire::Message};

use crate::common::{Wire, assert_committed};

/// The first question for a read index.
static FIRST: AtomicU64 = AtomicU64::new(0);

/// The conversations that followers have answered in.
static RUNS: Mutex<BTreeSet<u64>> = Mutex::new(BTreeSet::new());

/// Three peers, and which of them leads.
fn three_peers() -> (Wire, usize) {
    let mut wire = Wire::new(3, Bootstrap::Expect(3));
    assert!(wire.run(Duration::from_secs(2), |wire| wire.leader().is_some()));
    let leader = wire.leader().expect("it was waited for");
    (wire, leader)
}

#[test]
fn a_late_answer_to_the_first_question_is_good_for_the_reads_that_asked_it() {
    let (mut wire, leader) = three_peers();
    let far = (leader + 1) % 3;
    wire.lost_control = |message| {
        let Message::ReadIndex { id } = message else {
            return false;
        };
        if FIRST.load(Ordering::Relaxed) == 0 {
            FIRST.store(*id, Ordering::Relaxed);
        }
        true
    };
    let deadline = wire.now.time.after(Duration::from_secs(10));
    let freshness = Freshness::Linearizable;
    let read = ClientOp::Read {
        freshness,
        deadline,
    };
    let request = wire.ask(far, read);
    let end = wire.now.time.after(Duration::from_millis(900));
    wire.run(Duration::from_millis(900), |wire| wire.now.time >= end);
    assert!(!wire.nodes[far].replies.contains_key(&request));
    let commit = wire.nodes[leader]
        .peer
        .view(wire.group)
        .expect("open")
        .commit;
    let answer = Message::ReadAt {
        id: FIRST.load(Ordering::Relaxed),
        index: Some(commit),
    };
    wire.inject(leader, far, answer);
    wire.quiet();
    let reply = &wire.nodes[far].replies[&request];
    assert!(matches!(reply, Reply::Fresh { .. }), "{reply:?}");
}

#[test]
fn an_answer_to_an_earlier_wish_to_leave_is_none_to_this_one() {
    let (mut wire, leader) = three_peers();
    let leaver = (leader + 1) % 3;
    wire.lost_control = |message| matches!(message, Message::Leave { .. });
    let (dissolve, deadline) = (false, wire.now.time.after(Duration::from_secs(10)));
    let request = wire.ask(leaver, ClientOp::Leave { dissolve, deadline });
    wire.quiet();
    // The leader's word of a configuration that a peer which lags has not seen yet.
    let view = wire.nodes[leader].peer.view(wire.group).expect("open");
    let (term, index) = (view.ballot.term, view.last.index.next());
    let member = wire.nodes[leaver].peer.me();
    let out = |wish| Message::Left {
        member,
        wish,
        term,
        index,
    };
    for (wish, leaves) in [(request.0 - 1, false), (request.0, true)] {
        wire.inject(leader, leaver, out(wish));
        wire.quiet();
        let view = wire.nodes[leaver].peer.view(wire.group).expect("open");
        assert_eq!(view.has_left(), leaves, "of wish {wish}");
        assert!(wire.nodes[leaver].marks.contains("leave.late_word"));
    }
    assert_eq!(wire.nodes[leaver].replies[&request], Reply::Done);
}

#[test]
fn who_was_to_stage_and_is_silent_holds_the_log_back_for_as_long_as_a_snapshot_lives() {
    let mut wire = Wire::new(0, Bootstrap::Expect(3));
    wire.profile.reserve_entries = 8;
    wire.profile.replace_after = Duration::from_secs(3_600);
    for _ in 0..3 {
        wire.add(Bootstrap::Expect(3));
    }
    assert!(wire.run(Duration::from_secs(2), |wire| wire.leader().is_some()));
    let leader = wire.leader().expect("it was waited for");
    wire.lost_control = |message| {
        if let Message::Ack { run, .. } = message {
            RUNS.lock().unwrap().insert(*run);
        }
        false
    };
    assert_committed(&wire.write(leader, "first"), "first");
    let view = wire.nodes[leader].peer.view(wire.group).expect("open");
    let (term, anchor) = (view.ballot.term, view.last);
    let silent = (leader + 1) % 3;
    for run in RUNS.lock().unwrap().clone() {
        wire.inject(silent, leader, Message::StageFrom { term, run, anchor });
    }
    wire.isolate(silent);
    let since = wire.now.time;
    let cut_back = loop {
        assert_committed(&wire.write(leader, "more"), "more");
        let view = wire.nodes[leader].peer.view(wire.group).expect("open");
        let took = wire.now.time.since(since);
        assert!(
            took < Duration::from_secs(20),
            "the log is held back for good"
        );
        if view.base.index > anchor.index {
            break took;
        }
        let later = wire.now.time.after(Duration::from_millis(100));
        wire.run(Duration::from_millis(100), |wire| wire.now.time >= later);
    };
    assert!(cut_back >= wire.profile.snapshot_ttl, "{cut_back:?}");
}
