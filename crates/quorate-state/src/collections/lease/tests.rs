//! Tests of leases, TTLs and locks, and the state that they share.

mod delays;
mod expiry;
mod model;
mod timer;

use quorate_core::{Cursor, Index, Term};

use super::*;
use crate::{
    collections::{
        Collections, Command, Kind, MapOp, MapView, Op, OpOutcome, Outcome, Raw,
        lock::{FencingToken, LockKind},
        prefix,
    },
    machine::{Change, Machine},
    space,
    tree::{Salt, Tree},
};

const SECOND: Duration = Duration::from_secs(1);

/// A state with a map "m". Its first commands run under machine version 2, and the others under 6.
struct State {
    tree: Tree,
    applied: Cursor,
    feed: Vec<Change>,
}

impl State {
    fn new() -> Self {
        let mut tree = Tree::new(Salt([3; 32]));
        space::set_machine_version(&mut tree, 2);
        Self {
            tree,
            applied: Cursor::new(Term(1), Index(1)),
            feed: Vec::new(),
        }
    }

    fn view(&self) -> View<'_> {
        View::new(&self.tree)
    }

    fn apply(&mut self, command: &[u8]) -> bytes::Bytes {
        self.applied.index = self.applied.index.next();
        self.feed.clear();
        let version = if self.applied.index < Index(8) { 2 } else { 6 };
        let feed = Some(&mut self.feed);
        let mut cx = ApplyContext::new(&mut self.tree, self.applied, version, feed);
        Collections.apply(&mut cx, command)
    }

    /// Applies an operation, and checks that a refusal changes nothing.
    fn op(&mut self, op: Op<'_>) -> Result<Option<LeaseOutcome>, Refusal> {
        let before = self.tree.clone();
        match Outcome::decode(&self.apply(&Command::One(op).encode())) {
            Ok(Outcome::Refused(refusal)) => {
                assert_eq!(self.tree.digest(), before.digest(), "{refusal}");
                Err(refusal)
            }
            Ok(Outcome::One(OpOutcome::Lease(outcome))) => Ok(Some(outcome)),
            other => {
                assert!(matches!(other, Ok(Outcome::One(_))), "{other:?}");
                Ok(None)
            }
        }
    }

    fn lease(&mut self, op: LeaseOp<'_>) -> Result<LeaseOutcome, Refusal> {
        let outcome = self.op(Op::Lease(op))?;
        Ok(outcome.expect("a lease outcome"))
    }

    fn grant(&mut self, id: u64, ttl: Duration) -> LeaseId {
        let lease = LeaseId(id);
        let granted = self.lease(LeaseOp::Grant { lease, ttl });
        assert_eq!(granted, Ok(LeaseOutcome::Alive { lease, ttl }));
        lease
    }

    fn lock(&mut self, name: &str, lease: LeaseId, op: LockOp<'_>) -> Result<LockOutcome, Refusal> {
        let command = LockCommand {
            kind: LockKind::Lock,
            name,
            lease,
            op,
        };
        match self.lease(LeaseOp::Lock(command))? {
            LeaseOutcome::Lock(outcome) => Ok(outcome),
            other => panic!("{other:?}"),
        }
    }

    fn acquire(&mut self, name: &str, lease: LeaseId) -> FencingToken {
        match self.lock(name, lease, acquire(b"", true, None)) {
            Ok(LockOutcome::Acquired(token) | LockOutcome::Queued { token, .. }) => token,
            other => panic!("{other:?}"),
        }
    }

    fn put(&mut self, key: &[u8], expiry: Option<Expiry>) -> Result<(), Refusal> {
        let op = MapOp::Put {
            key: Raw(key),
            value: Raw(b"v"),
            expiry,
            if_absent: false,
        };
        self.op(Op::Map { name: "m", op }).map(drop)
    }

    /// Applies a tick of the current leader, which has seen every entry.
    fn tick(&mut self, now: u64) {
        let Cursor { term, index: seen } = self.applied;
        let ticked = self.lease(LeaseOp::Tick(Tick { term, seen, now }));
        assert_eq!(ticked, Ok(LeaseOutcome::Ticked));
    }

    fn map(&self) -> MapView<'_> {
        MapView::new(self.view(), "m").expect("a short name")
    }
}

fn acquire(value: &[u8], wait: bool, grant: Option<Duration>) -> LockOp<'_> {
    let value = Raw(value);
    LockOp::Acquire { value, wait, grant }
}

fn item(key: &[u8]) -> Vec<u8> {
    [&prefix(Kind::Map, "m").expect("a short name"), key].concat()
}

#[test]
fn ids_and_tokens_parse_as_they_print() {
    let id = LeaseId(0xab);
    assert_eq!(id.to_string(), "00000000000000ab");
    assert_eq!(" 00000000000000AB\r\n".parse(), Ok(id));
    for bad in ["", "ab", "+0000000000000ab", "00000000000000abc"] {
        assert!(bad.parse::<LeaseId>().is_err(), "{bad}");
    }
    let (old, new) = (
        FencingToken::from_u128(900),
        FencingToken::from_u128(1 << 64),
    );
    assert_eq!((old.to_string().as_str(), new.epoch), ("900", 1));
    assert!(old < new);
    assert_eq!(new.to_string().parse(), Ok(new));
    assert!("-1".parse::<FencingToken>().is_err());
}

#[test]
fn bad_input_is_refused_and_changes_nothing() {
    let mut state = State::new();
    let (live, unknown) = (state.grant(1, SECOND), LeaseId(2));
    let (bad_ttl, expired) = (LeaseRefusal::Ttl.into(), LeaseRefusal::Expired.into());
    state.put(b"k", Some(Expiry::Lease(live))).unwrap();
    for ttl in [Duration::ZERO, limits::MAX_TTL + SECOND, Duration::MAX] {
        let lease = unknown;
        assert_eq!(state.lease(LeaseOp::Grant { lease, ttl }), Err(bad_ttl));
        assert_eq!(state.put(b"k", Some(Expiry::Ttl(ttl))), Err(bad_ttl));
        let op = acquire(b"", true, Some(ttl));
        assert_eq!(state.lock("l", lease, op), Err(bad_ttl));
    }
    for lease in [unknown, LeaseId::TTL] {
        assert_eq!(state.lease(LeaseOp::KeepAlive { lease }), Err(expired));
        assert_eq!(state.put(b"k", Some(Expiry::Lease(lease))), Err(expired));
        assert_eq!(
            state.lock("l", lease, acquire(b"", true, None)),
            Err(expired)
        );
    }
    let long = vec![0; limits::KEY - 16];
    assert_eq!(
        state.put(&long, Some(Expiry::Ttl(SECOND))),
        Err(Refusal::Key)
    );
    let refused = state.lock("l", live, acquire(&long, true, None));
    assert_eq!(refused, Err(LeaseRefusal::LockValue.into()));
    let refused = state.lock(&"n".repeat(129), live, LockOp::Release);
    assert_eq!(refused, Err(Refusal::Name));

    let revoke = Op::Lease(LeaseOp::Revoke { lease: live });
    let outcome = state.apply(&Command::All(vec![revoke]).encode());
    let refusal = LeaseRefusal::InTransaction.into();
    assert_eq!(Outcome::decode(&outcome), Ok(Outcome::Refused(refusal)));
}

#[test]
fn a_lock_has_a_bounded_queue() {
    let mut state = State::new();
    let op = acquire(b"", true, Some(SECOND));
    for id in 0..=limits::LOCK_WAITERS {
        state.lock("l", LeaseId(id + 1), op).unwrap();
    }
    let refused = state.lock("l", LeaseId(u64::MAX), op);
    assert_eq!(refused, Err(LeaseRefusal::TooManyWaiters.into()));
    assert!(state.lock("l", LeaseId(2), op).is_ok(), "it has a place");
}
