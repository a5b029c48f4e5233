//! Ticks: when timers start, bounded batches, and new histories.

use quorate_core::{GroupId, Incarnation, Member, PeerId};

use super::*;
use crate::{
    Fork,
    collections::{Cause, Event, QueueOp, QueueView, event, lease::tick::Agenda},
    limits::EXPIRY_BATCH,
    new_history::{FirstState, Origin},
};

#[test]
fn a_timer_starts_only_at_a_reading_taken_after_its_request() {
    let mut state = State::new();
    let Cursor { term, index: seen } = state.applied;
    let lease = state.grant(1, SECOND);
    // The leader read its clock before the grant, and the grant may have come much later.
    let early = Tick { term, seen, now: 0 };
    state.lease(LeaseOp::Tick(early)).unwrap();
    state.tick(5_000);
    state.tick(6_000);
    assert!(get(state.view(), lease).is_some());
    state.tick(6_001);
    assert_eq!(get(state.view(), lease), None);
}

#[test]
fn a_tick_from_an_earlier_term_changes_nothing() {
    let mut state = State::new();
    state.grant(1, SECOND);
    state.tick(0);
    let Cursor { term, index: seen } = state.applied;
    state.applied.term = term.next();
    let (before, now) = (state.tree.digest(), 60_000);
    let stale = state.lease(LeaseOp::Tick(Tick { term, seen, now }));
    assert_eq!(
        (stale, state.tree.digest()),
        (Ok(LeaseOutcome::Stale), before)
    );
}

#[test]
fn watchers_see_an_expiry_as_such() {
    let mut state = State::new();
    state.put(b"k", Some(Expiry::Ttl(SECOND))).unwrap();
    state.tick(0);
    assert_eq!(state.feed, []);
    state.tick(2_000);
    let events = (0..state.feed.len()).filter_map(|at| event(&state.feed, at));
    let (key, cause) = (&b"k"[..], Cause::Expired);
    let expired = (Kind::Map, "m", Event::Removed { key, cause });
    assert_eq!(Vec::from_iter(events), [expired]);
}

#[test]
fn mass_expiry_runs_in_batches_and_does_not_delay_locks() {
    let mut state = State::new();
    let keys = 5 * EXPIRY_BATCH as u64;
    for key in 0..keys {
        let expiry = Some(Expiry::Ttl(SECOND));
        state.put(&key.to_be_bytes(), expiry).unwrap();
    }
    let lease = state.grant(1, 2 * SECOND);
    state.acquire("l", lease);
    while Agenda::of(state.view()).pending {
        state.tick(0);
    }
    for batches in 1..=5 {
        state.tick(10_000);
        assert_eq!(state.map().len(), keys - batches * EXPIRY_BATCH as u64);
        assert_eq!(Agenda::of(state.view()).backlog, batches < 5);
        assert!(lock::names(state.view(), LockKind::Lock).is_empty());
    }
    assert!(records::is_empty(state.view()));
}

#[test]
fn a_huge_lease_ends_at_once_and_is_released_in_batches() {
    let mut state = State::new();
    let (lease, next) = (state.grant(1, SECOND), state.grant(2, SECOND));
    let names = Vec::from_iter((0..=EXPIRY_BATCH).map(|name| format!("{name:04}")));
    for name in &names {
        state
            .put(name.as_bytes(), Some(Expiry::Lease(lease)))
            .unwrap();
        state.acquire(name, lease);
    }
    let last = &names[EXPIRY_BATCH];
    let token = state.acquire(last, next);
    state.lease(LeaseOp::Revoke { lease }).unwrap();
    assert_eq!(state.feed.len(), EXPIRY_BATCH);
    assert!(lock::is_held(state.view(), LockKind::Lock, last, token));
    assert_eq!(
        lock::names(state.view(), LockKind::Lock),
        names[EXPIRY_BATCH..]
    );
    let again = state.lease(LeaseOp::Grant { lease, ttl: SECOND });
    assert_eq!(again, Err(LeaseRefusal::Expired.into()));
    while Agenda::of(state.view()).backlog {
        state.tick(0);
    }
    assert!(state.map().is_empty());
}

#[test]
fn a_new_history_releases_leases_locks_and_claims_and_keeps_ttls() {
    let mut state = State::new();
    let lease = state.grant(1, 60 * SECOND);
    state.put(b"leased", Some(Expiry::Lease(lease))).unwrap();
    state.put(b"ttl", Some(Expiry::Ttl(10 * SECOND))).unwrap();
    for op in [QueueOp::Push(Raw(b"job")), QueueOp::Claim(lease)] {
        state.op(Op::Queue { name: "q", op }).unwrap();
    }
    state.acquire("l", lease);
    state.tick(0);
    state.tick(4_000);
    let (anchor, tree) = (state.applied, state.tree.clone());
    // The old history goes on, and hands out a token with a higher index.
    state.applied.index = Index(1_000_000);
    let waiter = state.grant(2, SECOND);
    let old = state.acquire("l", waiter);

    let (peer, incarnation) = (PeerId([1; 32]), Incarnation(1));
    let origin = Origin::new(GroupId([0; 16]), Member { peer, incarnation }, 7, 0);
    let first = FirstState::new(Fork { anchor, tree }, origin).unwrap();
    (state.applied, state.tree) = (first.state.anchor, first.state.tree);

    assert_eq!(list(state.view()).count(), 0);
    let renewed = state.lease(LeaseOp::KeepAlive { lease });
    assert_eq!(renewed, Err(LeaseRefusal::Expired.into()));
    let new = state.lock("l", LeaseId(3), acquire(b"", false, Some(60 * SECOND)));
    assert!(matches!(new, Ok(LockOutcome::Acquired(new)) if new > old));
    assert!(Agenda::of(state.view()).backlog);
    state.tick(4_000);
    assert!(state.map().get(b"leased").is_none());
    assert_eq!(QueueView::new(state.view(), "q").unwrap().available(), 1);
    state.tick(10_000);
    assert_eq!(state.map().len(), 1);
    state.tick(10_001);
    assert!(state.map().is_empty());
    assert_eq!(lock::names(state.view(), LockKind::Lock), ["l"]);
}
