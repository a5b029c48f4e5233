//! Elections among peers whose logs disagree on who votes.

use std::time::Duration;

use quorate_core::{
    Body, Bootstrap, CheckpointPolicy, Configuration, Cursor, Entry, GenesisId, HardState, Index,
    RecoveredGroup, Role, Term, Versions, wire::Message,
};

use crate::common::{Wire, assert_committed, key, member};

/// Three voters, of which the last is never there, and a learner.
const CONFIGURATION: (&[u8], &[u8], &[u8]) = (&[0, 1, 3], &[], &[2]);

fn changed((voters, outgoing, learners): (&[u8], &[u8], &[u8])) -> Body {
    let members = |numbers: &[u8]| numbers.iter().copied().map(member).collect();
    Body::Configuration(Box::new(Configuration {
        voters: members(voters),
        outgoing: members(outgoing),
        learners: members(learners),
    }))
}

/// Starts peers with these ends of their logs, each behind the configuration above.
fn start(ends: [Vec<(u64, Body)>; 3]) -> Wire {
    let mut wire = Wire::new(0, Bootstrap::Join);
    for end in ends {
        let log = [(1, changed(CONFIGURATION))].into_iter().chain(end);
        let recovered = recovered(log.collect());
        wire.add_with(Bootstrap::Join, |peer| peer.groups.push(recovered));
    }
    wire
}

/// The log of a group with these entries, each with its term, from the beginning on.
fn recovered(log: Vec<(u64, Body)>) -> RecoveredGroup {
    let entries = log.into_iter().map(|(term, body)| Entry {
        term: Term(term),
        body,
    });
    RecoveredGroup {
        group: key().group_id("count"),
        genesis: Some(GenesisId([9; 16])),
        founding: None,
        refused: Vec::new(),
        tombstones: Vec::new(),
        ballot: HardState {
            term: Term(2),
            voted_for: None,
        },
        base: Cursor::ZERO,
        configuration: Configuration::default(),
        entries: entries.collect(),
        floor: None,
    }
}

fn leads(wire: &Wire, number: usize) -> bool {
    let view = wire.nodes[number].peer.view(wire.group);
    view.is_some_and(|view| view.role == Role::Leader)
}

/// Waits for a leader among the voters that are there, and writes through each peer.
fn assert_led_by_a_voter(wire: &mut Wire) {
    let votes = |wire: &Wire| {
        let leader = wire.leader()?;
        let view = wire.nodes[leader].peer.view(wire.group)?;
        let me = member(u8::try_from(leader).ok()?);
        view.configuration.voters.contains(&me).then_some(())
    };
    assert!(wire.run(Duration::from_secs(5), |wire| votes(wire).is_some()));
    for number in 0..3 {
        assert_committed(&wire.write(number, "it goes on"), "it goes on");
    }
}

#[test]
fn a_learner_that_is_counted_elsewhere_and_has_the_longest_log_ends_the_deadlock() {
    // One voter led, and had begun to replace the second by the learner. The third led after it,
    // gave the learner an entry, and was gone.
    let replacing = changed((&[0, 2, 3], &[0, 1, 3], &[]));
    let mut wire = start([vec![(1, replacing)], vec![], vec![(2, Body::Noop)]]);
    assert_led_by_a_voter(&mut wire);
    assert!(wire.nodes[2].marks.contains("raft.counted_as_a_voter"));
}

#[test]
fn a_peer_that_only_its_own_log_lets_go_ends_the_deadlock() {
    // The first led, was replaced by the learner, and alone has the end of that. The others have to
    // agree with either configuration; the third voter is gone, so they need the vote of the first.
    let joint = (1, changed((&[1, 2, 3], &[0, 1, 3], &[])));
    let without = (1, changed((&[1, 2, 3], &[], &[])));
    let mut wire = start([
        vec![joint.clone(), without],
        vec![joint.clone()],
        vec![joint],
    ]);
    assert_led_by_a_voter(&mut wire);
}

#[test]
fn terms_of_a_candidate_that_cannot_win_do_not_put_off_the_one_that_can() {
    // More often than anybody's patience ends.
    const EVERY: Duration = Duration::from_millis(100);
    // The third voter is gone: the second needs the vote of the first, whose log is longer.
    let mut wire = Wire::new(0, Bootstrap::Join);
    for noops in [3, 0] {
        let log = [(1, changed((&[0, 1, 2], &[], &[])))].into_iter();
        let log = recovered(log.chain((0..noops).map(|_| (1, Body::Noop))).collect());
        wire.add_with(Bootstrap::Join, |peer| peer.groups.push(log));
    }
    let last = Cursor::new(Term(1), Index(1));
    for more in 1..50 {
        let next = wire.now.time.after(EVERY);
        if wire.run(EVERY, |wire| wire.leader() == Some(0)) {
            break;
        }
        wire.now.time = next;
        let term = Term(2 + more);
        wire.inject(1, 0, Message::Vote { term, last });
    }
    assert_eq!(wire.leader(), Some(0));
}

#[test]
fn the_word_of_a_term_that_is_over_puts_off_no_election() {
    // More often than a leader that lives says so.
    const EVERY: Duration = Duration::from_millis(20);
    let mut wire = Wire::new(3, Bootstrap::Expect(3));
    assert!(wire.run(Duration::from_secs(2), |wire| wire.leader().is_some()));
    let deposed = wire.leader().expect("it was waited for");
    let view = wire.nodes[deposed].peer.view(wire.group).expect("open");
    let (term, commit) = (view.ballot.term, view.commit);
    wire.isolate(deposed);
    let another = |wire: &Wire| (0..3).find(|it| *it != deposed && leads(wire, *it));
    assert!(wire.run(Duration::from_secs(2), |wire| another(wire).is_some()));
    let leader = another(&wire).expect("it was waited for");
    wire.isolated.remove(&deposed);
    assert!(wire.run(Duration::from_secs(5), |wire| !leads(wire, deposed)));
    assert_committed(&wire.write(deposed, "it follows"), "it follows");

    wire.kill(leader);
    let last = 3 - deposed - leader;
    let end = wire.now.time.after(wire.profile.election_max * 2);
    while wire.leader().is_none() {
        assert!(wire.now.time < end, "nobody campaigns");
        for (from, to) in [(deposed, last), (last, deposed)] {
            let (run, read) = (1, 0);
            let lives = Message::Heartbeat {
                term,
                run,
                commit,
                read,
            };
            wire.inject(from, to, lives);
        }
        let next = wire.now.time.after(EVERY);
        if !wire.run(EVERY, |wire| wire.leader().is_some()) {
            wire.now.time = next;
        }
    }
}

#[test]
fn a_leader_without_a_state_gives_up_if_nobody_can_commit_without_one() {
    // Of five voters two are gone. The first has the longest log and no state; the second is level
    // once it is led; the third needs what only a snapshot has, or the log of the second.
    let configuration = || changed((&[0, 1, 2, 3, 4], &[], &[]));
    let noops = |count: u64| (0..count).map(|_| (1, Body::Noop));
    let whole = |count| {
        [(1, configuration())]
            .into_iter()
            .chain(noops(count))
            .collect()
    };
    let mut logs = [noops(2).collect(), whole(10), whole(4)].map(recovered);
    let Body::Configuration(configuration) = configuration() else {
        unreachable!("it is one");
    };
    logs[0].base = Cursor::new(Term(1), Index(10));
    logs[0].configuration = *configuration;
    let mut wire = Wire::new(0, Bootstrap::Join);
    for log in logs {
        wire.add_with(Bootstrap::Join, |peer| peer.groups.push(log));
    }
    let led = wire.run(Duration::from_secs(20), |wire| wire.leader() == Some(1));
    assert!(led, "{:?} leads", wire.leader());
    let marks = &wire.nodes[0].marks;
    assert!(
        marks.contains("raft.leader_without_a_state_gives_up"),
        "{marks:?}"
    );
    assert_committed(&wire.write(1, "it goes on"), "it goes on");
}

#[test]
fn a_leader_that_waits_for_its_checkpoint_for_good_hands_over() {
    // Also where nobody reads the version any more that a history begins with.
    for versions in [Versions::ONLY_THE_FIRST, Versions::new(2..=3).expect("two")] {
        let mut wire = Wire::new(0, Bootstrap::Join);
        wire.versions = versions;
        wire.profile.checkpoints = Some(CheckpointPolicy::ONLY_RESTORED);
        // It has the longest log, so it is elected, and can answer nobody.
        wire.waiting.insert(0);
        for noops in [9, 3, 3] {
            let log = [(1, changed((&[0, 1, 2], &[], &[])))].into_iter();
            let log = recovered(log.chain((0..noops).map(|_| (1, Body::Noop))).collect());
            wire.add_with(Bootstrap::Join, |peer| peer.groups.push(log));
        }
        wire.isolate(2);
        let useful = |wire: &Wire| wire.leader() == Some(1);
        assert!(wire.run(Duration::from_secs(10), useful), "{versions:?}");
        let marks = &wire.nodes[0].marks;
        assert!(marks.contains("raft.leader_without_a_state_hands_over"));
        wire.isolated.clear();
        assert_committed(&wire.write(1, "answered"), "answered");
        assert_ne!(wire.leader(), Some(0));
    }
}

#[test]
fn the_only_voter_keeps_its_seat_while_it_reads_its_checkpoint() {
    let mut wire = Wire::new(0, Bootstrap::Join);
    wire.profile.checkpoints = Some(CheckpointPolicy::ONLY_RESTORED);
    wire.waiting.insert(0);
    let mut logs = [4, 4].map(|noops| {
        let log = [(1, changed((&[0], &[], &[1])))].into_iter();
        recovered(log.chain((0..noops).map(|_| (1, Body::Noop))).collect())
    });
    let Body::Configuration(configuration) = changed((&[0], &[], &[1])) else {
        unreachable!("it is one");
    };
    logs[0].base = Cursor::new(Term(1), Index(3));
    logs[0].configuration = *configuration;
    logs[0].entries = logs[0].entries.split_off(3);
    for log in logs {
        wire.add_with(Bootstrap::Join, |peer| peer.groups.push(log));
    }
    let given = |wire: &Wire| wire.leader() == Some(1);
    assert!(!wire.run(Duration::from_secs(20), given));
    assert_eq!(wire.leader(), Some(0));
}
