//! The requests of tasks as plain data, and their encoding as commands of the collections.
//!
//! The clients and the checkers know the collections only through this module.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    time::Duration,
};

use bytes::Bytes;
use quorate_state::{
    View,
    collections::{
        Command, Compare, Condition, CounterOp, CounterView, End, Kind, ListOp, ListView, MapOp,
        MapView, Op, OpOutcome, Outcome, Raw, Refusal, Revision, Test,
        lease::{self, Expiry, Fence, LeaseId, LeaseOp, LeaseOutcome, LeaseRefusal},
        lock::{self, FencingToken, LockCommand, LockKind, LockOp, LockOutcome},
        prefix,
    },
};

/// The map that transactions read and write.
const VALUES: &str = "values";
/// The counter of committed transactions.
const COMMITTED: &str = "committed";
/// The list of committed transactions.
const JOURNAL: &str = "journal";
/// The map that lock holders write, with keys that belong to their leases.
const OWNERS: &str = "owners";

/// A request of a task. Leases and locks are numbers, and TTLs are in milliseconds.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Request {
    Transact(Transaction),
    Grant {
        lease: u64,
        ttl: u32,
    },
    KeepAlive {
        lease: u64,
    },
    Revoke {
        lease: u64,
    },
    Acquire {
        lock: u32,
        lease: u64,
        wait: bool,
    },
    Release {
        lock: u32,
        lease: u64,
    },
    /// Writes a key that belongs to the lease, if the lock is still held with the token.
    FencedWrite {
        lock: u32,
        lease: u64,
        token: u128,
    },
}

/// Writes `id` to the first key that was read, counts itself and appends `id` to the journal. If a
/// key has changed since it was read, it reads all keys again instead.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Transaction {
    pub(crate) id: u64,
    pub(crate) reads: Vec<KeyRead>,
    pub(crate) by_cursor: bool,
}

/// What a client has read of one key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct KeyRead {
    pub(crate) key: u32,
    pub(crate) value: Option<u64>,
    pub(crate) modified: Option<Revision>,
}

/// The outcome of a [`Request`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Answer {
    /// The transaction was the nth to commit.
    Committed(u64),
    /// The transaction found these values.
    Conflict(Vec<Option<u64>>),
    Alive,
    /// Whether the lease, or its place in the queue, existed.
    Ended(bool),
    Acquired(u128),
    Queued(u128),
    Busy,
    Written(bool),
    LeaseExpired,
    Refused,
    Unexpected,
}

/// The content of the collections that transactions write.
#[derive(Debug)]
pub(crate) struct Tables {
    pub(crate) values: BTreeMap<u32, u64>,
    pub(crate) counter: i64,
    pub(crate) journal_len: u64,
    pub(crate) journal_last: Option<u64>,
}

fn lock_name(lock: u32) -> String {
    format!("lock-{lock}")
}

fn number(bytes: &[u8]) -> Option<u64> {
    Some(u64::from_be_bytes(bytes.try_into().ok()?))
}

impl Request {
    pub(crate) fn encode(&self) -> Bytes {
        let on_lease = |op: LeaseOp<'_>| Command::One(Op::Lease(op)).encode();
        let on_lock = |lock, lease, op| {
            on_lease(LeaseOp::Lock(LockCommand {
                kind: LockKind::Lock,
                name: &lock_name(lock),
                lease: LeaseId(lease),
                op,
            }))
        };
        match *self {
            Self::Transact(ref transaction) => transaction.encode(),
            Self::Grant { lease, ttl } => on_lease(LeaseOp::Grant {
                lease: LeaseId(lease),
                ttl: Duration::from_millis(ttl.into()),
            }),
            Self::KeepAlive { lease } => on_lease(LeaseOp::KeepAlive {
                lease: LeaseId(lease),
            }),
            Self::Revoke { lease } => on_lease(LeaseOp::Revoke {
                lease: LeaseId(lease),
            }),
            Self::Acquire { lock, lease, wait } => {
                let (value, grant) = (Raw(b""), None);
                on_lock(lock, lease, LockOp::Acquire { value, wait, grant })
            }
            Self::Release { lock, lease } => on_lock(lock, lease, LockOp::Release),
            Self::FencedWrite { lock, lease, token } => encode_fenced_write(lock, lease, token),
        }
    }
}

fn encode_fenced_write(lock: u32, lease: u64, token: u128) -> Bytes {
    let (name, value) = (lock_name(lock), lease.to_be_bytes());
    let fence = Fence {
        kind: LockKind::Lock,
        name: &name,
        token: FencingToken::from_u128(token),
    };
    let op = MapOp::Put {
        key: Raw(name.as_bytes()),
        value: Raw(&value),
        expiry: Some(Expiry::Lease(LeaseId(lease))),
        if_absent: false,
    };
    let command = Command::Transaction {
        conditions: vec![Test::Fence(fence).into()],
        then: vec![Op::Map { name: OWNERS, op }],
        otherwise: Vec::new(),
    };
    command.encode()
}

impl Transaction {
    fn encode(&self) -> Bytes {
        let encode = |read: &KeyRead| (read.key.to_be_bytes(), read.value.map(u64::to_be_bytes));
        let (encoded, id) = (
            Vec::from_iter(self.reads.iter().map(encode)),
            self.id.to_be_bytes(),
        );
        let (kind, name) = (Kind::Map, VALUES);
        let conditions = self.reads.iter().zip(&encoded).map(|(read, (key, value))| {
            let key = Raw(key);
            match (value, read.modified.filter(|_| self.by_cursor)) {
                (None, _) => !Condition::from(Test::Exists { kind, name, key }),
                (Some(value), None) => Condition::from(Test::Value {
                    kind,
                    name,
                    key,
                    value: Raw(value),
                }),
                (Some(_), Some(revision)) => Condition::from(Test::Modified {
                    name,
                    key,
                    compare: Compare::Equal,
                    revision,
                }),
            }
        });
        let on_map = |op| Op::Map { name, op };
        let keys = || encoded.iter().map(|(key, _)| Raw(key));
        let (value, min, max) = (Raw(&id), 0, i64::MAX);
        let mut then = vec![
            Op::Counter {
                name: COMMITTED,
                op: CounterOp::Add { delta: 1, min, max },
            },
            Op::List {
                name: JOURNAL,
                op: ListOp::Push(End::Back, value),
            },
        ];
        then.extend(
            keys()
                .next()
                .map(|key| on_map(MapOp::Insert { key, value })),
        );
        let command = Command::Transaction {
            conditions: conditions.collect(),
            then,
            otherwise: keys().map(|key| on_map(MapOp::Get(key))).collect(),
        };
        command.encode()
    }
}

/// Decodes the outcome of `request`.
pub(crate) fn answer(request: &Request, outcome: &[u8]) -> Answer {
    match Outcome::decode(outcome) {
        Ok(Outcome::Refused(Refusal::Lease(LeaseRefusal::Expired))) => Answer::LeaseExpired,
        Ok(Outcome::Refused(_)) => Answer::Refused,
        Ok(Outcome::One(OpOutcome::Lease(outcome))) => match outcome {
            LeaseOutcome::Alive { .. } => Answer::Alive,
            LeaseOutcome::Revoked(existed) | LeaseOutcome::Lock(LockOutcome::Released(existed)) => {
                Answer::Ended(existed)
            }
            LeaseOutcome::Lock(LockOutcome::Acquired(token)) => Answer::Acquired(token.as_u128()),
            LeaseOutcome::Lock(LockOutcome::Queued { token, .. }) => {
                Answer::Queued(token.as_u128())
            }
            LeaseOutcome::Lock(LockOutcome::Busy) => Answer::Busy,
            _ => Answer::Unexpected,
        },
        Ok(Outcome::Transaction { failed, outcomes }) => match (request, failed, &outcomes[..]) {
            (Request::FencedWrite { .. }, ..) => Answer::Written(failed.is_none()),
            (_, None, [OpOutcome::Number(count), OpOutcome::Count(len), ..])
                if u64::try_from(*count) == Ok(*len) =>
            {
                Answer::Committed(*len)
            }
            (_, Some(_), _) => {
                let value = |outcome: &OpOutcome<'_>| match outcome {
                    OpOutcome::Entry(Some((value, _))) => number(value.0),
                    _ => None,
                };
                Answer::Conflict(outcomes.iter().map(value).collect())
            }
            _ => Answer::Unexpected,
        },
        _ => Answer::Unexpected,
    }
}

/// Reads a key of the transactions' map.
pub(crate) fn read(state: View<'_>, key: u32) -> KeyRead {
    let (map, encoded) = (MapView::new(state, VALUES), key.to_be_bytes());
    let value = map.as_ref().and_then(|map| map.get(&encoded));
    KeyRead {
        key,
        value: value.and_then(|value| number(&value.to_bytes())),
        modified: map.and_then(|map| map.metadata(&encoded)?.modified),
    }
}

pub(crate) fn tables(state: View<'_>) -> Tables {
    let start = prefix(Kind::Map, VALUES).unwrap_or_default();
    let values = state.prefix(&start).filter_map(|(key, value)| {
        let key = u32::from_be_bytes(*key.last_chunk()?);
        Some((key, number(&value.to_bytes())?))
    });
    let journal = ListView::new(state, JOURNAL);
    let journal_len = journal.as_ref().map_or(0, ListView::len);
    let last = journal.and_then(|list| list.get(journal_len.checked_sub(1)?));
    Tables {
        values: values.collect(),
        counter: CounterView::new(state, COMMITTED).map_or(0, |counter| counter.get()),
        journal_len,
        journal_last: last.and_then(|value| number(&value.to_bytes())),
    }
}

/// Returns the live leases.
pub(crate) fn leases(state: View<'_>) -> BTreeSet<u64> {
    lease::list(state).map(|lease| lease.id.0).collect()
}

/// Returns true if there is a lease, or a key that was written under one.
pub(crate) fn awaits_expiry(state: View<'_>) -> bool {
    let has_keys = MapView::new(state, OWNERS).is_some_and(|map| !map.is_empty());
    has_keys || lease::list(state).next().is_some()
}

/// Returns the holder and the waiters of a lock, as leases with their tokens.
pub(crate) fn lock_queue(state: View<'_>, lock: u32) -> Vec<(u64, u128)> {
    let name = lock_name(lock);
    let queue = lock::queue(state, LockKind::Lock, &name);
    queue.map(|it| (it.lease.0, it.token.as_u128())).collect()
}

impl fmt::Display for Transaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let values = values(self.reads.iter().map(|read| read.value));
        write!(f, "transaction {}, which read {values},", self.id)
    }
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Transact(transaction) => transaction.fmt(f),
            Self::Grant { lease, .. } => write!(f, "the grant of lease {lease}"),
            Self::KeepAlive { lease } => write!(f, "the renewal of lease {lease}"),
            Self::Revoke { lease } => write!(f, "the revocation of lease {lease}"),
            Self::Acquire { lock, lease, .. } => write!(f, "locking {lock} with lease {lease}"),
            Self::Release { lock, lease } => write!(f, "unlocking {lock} with lease {lease}"),
            Self::FencedWrite { lock, token, .. } => {
                write!(f, "a write with the token {token} of lock {lock}")
            }
        }
    }
}

impl fmt::Display for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Committed(count) => write!(f, "commit number {count}"),
            Self::Conflict(found) => write!(f, "conflict with {}", values(found.iter().copied())),
            Self::Acquired(token) => write!(f, "acquired with the token {token}"),
            Self::Queued(token) => write!(f, "queued with the token {token}"),
            Self::Alive => f.write_str("alive"),
            Self::Ended(true) => f.write_str("ended"),
            Self::Ended(false) => f.write_str("not found"),
            Self::Busy => f.write_str("busy"),
            Self::Written(true) => f.write_str("written"),
            Self::Written(false) => f.write_str("not written"),
            Self::LeaseExpired => f.write_str("lease expired"),
            Self::Refused => f.write_str("refused"),
            Self::Unexpected => f.write_str("an unexpected outcome"),
        }
    }
}

fn values(values: impl Iterator<Item = Option<u64>>) -> String {
    let texts = values.map(|value| value.map_or("absent".to_owned(), |it| it.to_string()));
    format!("[{}]", Vec::from_iter(texts).join(", "))
}
