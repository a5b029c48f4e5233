//! Tests of how responses change a follower's progress.

use super::*;
use crate::cursor::Term;

const MAX_TIMEOUT: Duration = Duration::from_millis(200);

/// Returns a progress in `Replicate` mode with no append in flight.
fn streaming() -> Progress {
    let mut one = Progress::new(7, Index(5), Time(1));
    one.restart(Mode::Replicate, Index(5));
    one
}

#[test]
fn a_probe_is_one_append_at_a_time() {
    let mut one = Progress::new(7, Index(5), Time(1));
    assert!(one.has_room());
    one.note_previous(Cursor::new(Term(1), Index(4)));
    one.sent(Index(4), 0, Time(1), MAX_TIMEOUT);
    assert!(!one.has_room());
    // An ack from before the probe proves no match.
    one.acked(Index(3), Index(0), Time(2), MAX_TIMEOUT);
    assert!(one.is_probing());
    one.acked(Index(4), Index(0), Time(3), MAX_TIMEOUT);
    assert_eq!((one.mode, one.next), (Mode::Replicate, Index(5)));
}

#[test]
fn neither_a_heartbeat_ack_nor_a_late_reject_resends_a_probes_entries() {
    let mut one = Progress::new(7, Index(1), Time(1));
    one.note_previous(Cursor::ZERO);
    one.sent(Index(9), 10, Time(1), MAX_TIMEOUT);
    one.acked(Index(0), Index(0), Time(2), MAX_TIMEOUT);
    assert_eq!((one.mode, one.next), (Mode::Replicate, Index(10)));
    one.sent(Index(20), 10, Time(2), MAX_TIMEOUT);
    assert!(!one.is_gap(Cursor::new(Term(1), Index(15))));
    assert!(one.is_gap(Cursor::new(Term(1), Index(9))));
}

#[test]
fn a_timeout_sends_an_empty_probe_after_the_entries_in_flight_and_backs_off() {
    let mut one = streaming();
    one.sent(Index(9), 10, Time(1), MAX_TIMEOUT);
    let first = Time(1).after(MAX_TIMEOUT);
    assert!(!one.timed_out(Time(first.0 - 1)));
    assert!(one.timed_out(first));
    one.check_for_loss();
    assert!(one.is_probing());
    assert_eq!(one.next, Index(10));
    assert!(one.is_due(Index(9)) && !one.may_carry(1));
    one.note_previous(Cursor::new(Term(1), Index(9)));
    one.sent(Index(9), 0, first, MAX_TIMEOUT);
    assert!(!one.timed_out(first.after(MAX_TIMEOUT)));
    assert!(one.timed_out(first.after(MAX_TIMEOUT * 2)));
    // An ack for a part of the entries must not restart the stream before the rest.
    one.acked(Index(6), Index(0), first, MAX_TIMEOUT);
    assert!(one.is_probing());
    assert_eq!(one.matched, Index(6));
    one.acked(Index(9), Index(0), first, MAX_TIMEOUT);
    assert_eq!((one.mode, one.next), (Mode::Replicate, Index(10)));
}

#[test]
fn staged_entries_are_resent_only_after_a_check_has_found_a_gap() {
    let mut one = streaming();
    one.stage(Cursor::new(Term(1), Index(4)));
    one.sent(Index(6), 10, Time(1), MAX_TIMEOUT);
    one.sent(Index(9), 10, Time(1), MAX_TIMEOUT);
    let late = Time(1).after(MAX_TIMEOUT);
    assert!(one.timed_out(late));
    one.check_for_loss();
    assert!(one.is_due(Index(9)) && !one.may_carry(1));
    one.sent(Index(9), 0, late, MAX_TIMEOUT);
    assert!(!one.timed_out(late) && !one.is_due(Index(9)));
    one.staged(Index(6), late, MAX_TIMEOUT);
    assert_eq!(one.next, Index(10));
    one.staged(Index(6), late, MAX_TIMEOUT);
    assert_eq!(one.next, Index(7));
}

#[test]
fn a_match_never_goes_back() {
    let mut one = streaming();
    one.acked(Index(9), Index(0), Time(1), MAX_TIMEOUT);
    one.acked(Index(5), Index(0), Time(2), MAX_TIMEOUT);
    assert_eq!(one.matched, Index(9));
}

#[test]
fn a_follower_that_restarts_its_stream_is_probed_again() {
    let mut one = streaming();
    one.acked(Index(9), Index(0), Time(1), MAX_TIMEOUT);
    one.sent(Index(10), 10, Time(2), MAX_TIMEOUT);
    // This ack was sent before the entries in flight arrived.
    one.acked(Index(0), Index(0), Time(3), MAX_TIMEOUT);
    assert_eq!(one.mode, Mode::Replicate);
    one.acked(Index(10), Index(0), Time(4), MAX_TIMEOUT);
    one.acked(Index(0), Index(0), Time(5), MAX_TIMEOUT);
    assert!(one.is_probing());
    assert_eq!(one.next, Index(11));
    assert!(one.is_due(Index(10)));
}

#[test]
fn a_pause_ends_what_counts_as_steady() {
    let pause = Duration::from_millis(250);
    let mut one = Progress::new(7, Index(5), Time(1));
    let soon = Time(1).after(Duration::from_millis(100));
    one.note_contact(soon, pause);
    assert_eq!(one.stable_since, Time(1));
    let late = soon.after(Duration::from_millis(300));
    one.note_contact(late, pause);
    assert_eq!((one.stable_since, one.last_contact), (late, late));
}

#[test]
fn a_replay_that_outages_interrupt_gets_small_appends_and_then_comes_from_the_leader() {
    let mut one = streaming();
    let usual = one.append();
    let reconnect = |one: &mut Progress| {
        one.relink(one.stream_id + 1, Index(5), Time(2));
        one.restart(Mode::Replicate, Index(5));
    };
    assert!(one.delegate(Index(900), false));
    reconnect(&mut one);
    assert!(one.append() < usual);
    assert!(
        one.delegate(Index(900), false),
        "one outage may be the only one"
    );
    reconnect(&mut one);
    assert!(!one.delegate(Index(900), false));

    one.sent(Index(900), 10, Time(2), MAX_TIMEOUT);
    one.acked(Index(900), Index(0), Time(3), MAX_TIMEOUT);
    reconnect(&mut one);
    assert_eq!(one.append(), usual);
    assert!(one.delegate(Index(2_000), false));
}

#[test]
fn a_timeout_keeps_the_entries_of_a_follower_that_answers_heartbeats_for_a_while() {
    let (start, limit) = (Time(1), Duration::from_secs(10));
    let mut slow = Progress::new(1, Index(1), start);
    slow.restart(Mode::Replicate, Index(1));
    slow.sent(Index(5), 500_000, start, limit / 50);
    slow.check_slow_follower(start.after(limit / 2), limit);
    assert_eq!(slow.needs(), Some(Index(1)));

    let mut silent = slow.clone();
    silent.check_for_loss();
    assert_eq!(silent.needs(), None);
    slow.check_slow_follower(start.after(limit), limit);
    assert_eq!(slow.needs(), None);
}

#[test]
fn a_timeout_delegates_nothing_that_the_leader_has_sent_itself() {
    let mut progress = streaming();
    progress.sent(Index(6), limits::COMMAND, Time(1), MAX_TIMEOUT);
    assert!(progress.delegate(Index(9), true));
    progress.sent(Index(7), limits::COMMAND, Time(1), MAX_TIMEOUT);
    progress.check_for_loss();
    assert!(progress.is_probing());
    assert_eq!(progress.next, Index(7));
}

#[test]
fn a_probe_on_a_new_link_has_no_timeout_from_the_outage() {
    let mut progress = streaming();
    progress.sent(Index(6), 10, Time(1), MAX_TIMEOUT);
    let mut now = Time(1);
    for _ in 0..8 {
        now = now.after(Duration::from_secs(5));
        assert!(progress.timed_out(now));
    }
    // The second link shows that the answer on the first one gave no sample of the outage.
    for stream_id in [9, 11] {
        progress.relink(stream_id, Index(7), now);
        progress.note_previous(Cursor::new(Term(1), Index(6)));
        progress.sent(Index(6), 0, now, MAX_TIMEOUT);
        assert!(progress.clone().timed_out(now.after(MAX_TIMEOUT)));
        progress.acked(Index(6), Index(0), now, MAX_TIMEOUT);
        assert!(progress.is_replicating());
    }
}

#[test]
fn a_new_link_is_probed_after_the_entries_that_may_have_arrived() {
    let mut progress = streaming();
    progress.acked(Index(4), Index(0), Time(1), MAX_TIMEOUT);
    progress.sent(Index(6), limits::COMMAND, Time(1), MAX_TIMEOUT);
    progress.relink(9, Index(10), Time(2));
    assert!(progress.is_probing() && !progress.may_carry(1));
    assert_eq!(progress.next, Index(7));
}

#[test]
fn only_an_append_that_was_arriving_is_finished_by_the_leader_on_the_next_link() {
    for (contact, is_delegated) in [(Duration::ZERO, true), (MAX_TIMEOUT, false)] {
        let mut progress = streaming();
        progress.sent(Index(5), limits::COMMAND, Time(1), MAX_TIMEOUT);
        progress.note_contact(Time(1).after(contact), MAX_TIMEOUT);
        progress.check_for_loss();
        progress.relink(9, Index(10), Time(1).after(Duration::from_secs(9)));
        progress.restart(Mode::Replicate, Index(5));
        assert_eq!(progress.clone().delegate(Index(9), true), is_delegated);

        progress.acked(Index(5), Index(0), Time(2), MAX_TIMEOUT);
        assert!(progress.delegate(Index(9), true));
    }
}

#[test]
fn a_delegated_entry_that_fills_the_window_has_the_link_to_itself() {
    let mut progress = Progress::new(1, Index(1), Time(1));
    assert!(progress.delegate(Index(3), false));
    progress.sent(Index(1), limits::COMMAND, Time(1), Duration::from_secs(1));
    assert_eq!(progress.to_delegate(), None);
    progress.acked(Index(1), Index(0), Time(2), Duration::from_secs(1));
    assert_eq!(progress.to_delegate(), Some(Index(3)));
}

#[test]
fn staging_resumes_on_a_new_link_with_the_smallest_window() {
    let mut progress = Progress::new(1, Index(1), Time(1));
    progress.stage(Cursor::ZERO);
    progress.relink(3, Index(1), Time(2));
    assert_eq!(progress.append(), limits::WINDOW_LEAST / 4);
}

#[test]
fn a_delegated_replay_starts_with_the_smallest_window() {
    let mut progress = streaming();
    assert!(progress.delegate(Index(900), false));
    assert_eq!(progress.append(), limits::WINDOW_LEAST / 4);
}

#[test]
fn the_window_of_a_delegated_replay_grows_after_a_probe_at_the_end_of_the_log() {
    let mut progress = Progress::new(7, Index(900), Time(1));
    progress.sent(Index(900), 10, Time(1), MAX_TIMEOUT);
    progress.restart(Mode::Replicate, Index(1));
    assert!(progress.delegate(Index(900), false));
    progress.sent(Index(10), limits::WINDOW_LEAST, Time(2), MAX_TIMEOUT);
    progress.acked(Index(10), Index(0), Time(3), MAX_TIMEOUT);
    assert_eq!(progress.append(), limits::WINDOW_LEAST / 2);
}
