//! Fair locks and elections.
//!
//! A lock is a queue of leases in log order, and the first live one holds it. An election is the
//! same queue in another namespace. A lease has at most one place in a queue, so a repeated command
//! changes nothing. The position of the entry that took a place is its fencing token: places are
//! served in that order, so the tokens of successive holders grow.
//!
//! ```text
//! kind  name-length  name  epoch  index   ->   lease id  value
//! ```
//!
//! Readers see only the places of the state's own epoch, which releases all locks in a new history.

use std::{fmt, str::FromStr, time::Duration};

use bytes::Bytes;
use quorate_core::{Bug, Index};
use serde::{Deserialize, Serialize};

use super::{
    Raw, Refusal,
    lease::{self, LeaseId, LeaseKey, LeaseRefusal},
};
use crate::{
    limits,
    machine::{ApplyContext, View},
};

/// The namespace of a lock's name.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum LockKind {
    /// A lock.
    Lock,
    /// An election, whose holder is the leader.
    Election,
}

impl LockKind {
    /// Returns the first byte of the namespace's keys.
    fn byte(self) -> u8 {
        match self {
            Self::Lock => 241,
            Self::Election => 242,
        }
    }
}

/// A number that is greater for each later holder of a lock, also after a recovery or a restore.
///
/// A resource that a lock protects remembers the highest token that it has seen, and refuses
/// requests with a lower one. The text form is [`Self::as_u128`] in decimal.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FencingToken {
    /// The epoch of the group's history.
    pub epoch: u64,
    /// The log index at which the holder asked for the lock.
    pub index: Index,
}

impl FencingToken {
    /// Returns the token as one number with the same order: the epoch times 2^64, plus the index.
    pub const fn as_u128(self) -> u128 {
        (self.epoch as u128) << 64 | self.index.0 as u128
    }

    /// The inverse of [`Self::as_u128`].
    pub const fn from_u128(number: u128) -> Self {
        Self {
            epoch: (number >> 64) as u64,
            index: Index(number as u64),
        }
    }
}

/// A string is not a valid [`FencingToken`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("a fencing token is a decimal number below 2^128")]
#[non_exhaustive]
pub struct ParseFencingTokenError;

impl fmt::Display for FencingToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.as_u128().fmt(f)
    }
}

impl FromStr for FencingToken {
    type Err = ParseFencingTokenError;

    fn from_str(text: &str) -> Result<Self, ParseFencingTokenError> {
        let number = text.trim().parse().map_err(|_| ParseFencingTokenError);
        number.map(Self::from_u128)
    }
}

/// The condition of a transaction that a lock's holder has a given token.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Fence<'a> {
    /// The namespace of `name`.
    pub kind: LockKind,
    /// The lock's name.
    pub name: &'a str,
    /// The token that the holder must have.
    pub token: FencingToken,
}

/// A command on a lock or an election. Repeating one is harmless.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct LockCommand<'a> {
    /// The namespace of `name`.
    pub kind: LockKind,
    /// The lock's name.
    pub name: &'a str,
    /// The lease whose place in the queue the command concerns.
    pub lease: LeaseId,
    /// What to do.
    pub op: LockOp<'a>,
}

/// An operation on a lease's place in the queue of a lock.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum LockOp<'a> {
    /// Takes the last place. A lease that has a place keeps it, and only its value changes.
    Acquire {
        /// What readers see of this contender, such as a leader's address.
        #[serde(borrow)]
        value: Raw<'a>,
        /// Whether to queue up if another lease holds the lock.
        wait: bool,
        /// A TTL with which to grant the lease first, which saves a write.
        grant: Option<Duration>,
    },
    /// Gives up the place, whether it holds the lock or waits.
    Release,
    /// Changes the value of the holder. Any other lease gets [`LockOutcome::Busy`].
    Proclaim {
        /// The new value.
        value: Raw<'a>,
    },
}

/// The outcome of a [`LockOp`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum LockOutcome {
    /// The lease holds the lock.
    Acquired(FencingToken),
    /// The lease waits for the lock.
    Queued {
        /// The token that the lease will have as the holder.
        token: FencingToken,
        /// The number of earlier places, including the holder's.
        ahead: u64,
    },
    /// The lease does not hold the lock, and nothing was changed.
    Busy,
    /// The lease has no place any more. True if it had one.
    Released(bool),
}

/// A lease that holds a lock or waits for it.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Contender {
    /// The lease.
    pub lease: LeaseId,
    /// The token that the lease has, or will have, as the holder.
    pub token: FencingToken,
    /// The value that the lease has announced.
    pub value: Bytes,
}

/// Returns the prefix of a lock's machine keys, unless its name is too long. The change feed
/// reports every change of the queue under this prefix.
pub fn prefix(kind: LockKind, name: &str) -> Option<Vec<u8>> {
    (name.len() <= limits::NAME)
        .then(|| [&[kind.byte(), name.len() as u8], name.as_bytes()].concat())
}

/// Iterates over a lock's holder and then its waiters, in order; O(log n) for each.
pub fn queue<'a>(
    state: View<'a>,
    kind: LockKind,
    name: &str,
) -> impl Iterator<Item = Contender> + use<'a> {
    let queue = prefix(kind, name).into_iter();
    queue.flat_map(move |queue| contenders(state, &queue))
}

/// Returns true if the holder of the lock has `token`; O(log n).
pub fn is_held(state: View<'_>, kind: LockKind, name: &str, token: FencingToken) -> bool {
    let holder = queue(state, kind, name).next();
    holder.is_some_and(|holder| holder.token == token)
}

/// Returns true if `lease` holds the lock or waits for it; O(log n).
pub fn contends(state: View<'_>, kind: LockKind, name: &str, lease: LeaseId) -> bool {
    let key = LeaseKey::current(state, lease);
    let place = prefix(kind, name).and_then(|queue| lease::lock_place(state, key, &queue));
    place.is_some() && lease::is_alive(state, lease)
}

pub(super) fn holds(state: View<'_>, fence: &Fence<'_>) -> bool {
    is_held(state, fence.kind, fence.name, fence.token)
}

/// Returns the sorted names of the locks that have a holder; O(log n) for each.
pub fn names(state: View<'_>, kind: LockKind) -> Vec<String> {
    let (mut names, mut from) = (Vec::new(), Vec::new());
    while let Some((key, _)) = state.prefix_from(&[kind.byte()], &from).next()
        && let Some(end) = key.len().checked_sub(size_of::<u128>())
        && let Some(name) = key.get(2..end)
    {
        if contenders(state, &key[..end]).next().is_some() {
            names.push(String::from_utf8_lossy(name).into_owned());
        }
        from = [&key[1..end], &[u8::MAX; size_of::<u128>() + 1]].concat();
    }
    names.sort();
    names
}

fn epoch_prefix(queue: &[u8], epoch: u64) -> Vec<u8> {
    [queue, &epoch.to_be_bytes()].concat()
}

fn place_key(queue: &[u8], epoch: u64, index: Index) -> Vec<u8> {
    [queue, &epoch.to_be_bytes(), &index.0.to_be_bytes()].concat()
}

fn contenders<'a>(state: View<'a>, queue: &[u8]) -> impl Iterator<Item = Contender> + use<'a> {
    let places = state.prefix(&epoch_prefix(queue, state.epoch()));
    places.strip(queue.len()).filter_map(move |(key, value)| {
        let token = FencingToken::from_u128(u128::from_be_bytes(key.try_into().ok()?));
        let value = value.to_bytes();
        let lease = LeaseId(u64::from_be_bytes(*value.first_chunk()?));
        // An ended lease with more locks than one batch still has places.
        lease::is_alive(state, lease).then(|| Contender {
            lease,
            token,
            value: value.slice(size_of::<u64>()..),
        })
    })
}

/// Applies a command on a lock. A refusal changes nothing.
pub(super) fn apply(
    cx: &mut ApplyContext<'_>,
    command: &LockCommand<'_>,
) -> Result<LockOutcome, Refusal> {
    let queue = prefix(command.kind, command.name).ok_or(Refusal::Name)?;
    let lease = LeaseKey::current(cx.view(), command.lease);
    match command.op {
        LockOp::Acquire { value, .. } | LockOp::Proclaim { value }
            if value.0.len() > limits::LOCK_VALUE =>
        {
            Err(LeaseRefusal::LockValue.into())
        }
        LockOp::Acquire { value, wait, grant } => acquire(cx, &queue, lease, value, wait, grant),
        LockOp::Release => Ok(LockOutcome::Released(leave(cx, &queue, lease))),
        LockOp::Proclaim { value } => {
            let holder = contenders(cx.view(), &queue).next();
            let Some(holder) = holder.filter(|holder| holder.lease == lease.id) else {
                return Ok(LockOutcome::Busy);
            };
            put_place(cx, &queue, lease, holder.token.index, value);
            Ok(LockOutcome::Acquired(holder.token))
        }
    }
}

fn acquire(
    cx: &mut ApplyContext<'_>,
    queue: &[u8],
    lease: LeaseKey,
    value: Raw<'_>,
    wait: bool,
    grant: Option<Duration>,
) -> Result<LockOutcome, Refusal> {
    let state = cx.view();
    let ttl = match grant {
        Some(ttl) => Some(lease::check_grant(state, lease.id, ttl)?),
        None => lease::check_alive(state, lease.id).map(|()| None)?,
    };
    let holder = contenders(state, queue).next();
    let steals = !wait && cx.planted().has_bug(Bug::LockStolen);
    let is_busy = holder.is_some_and(|holder| holder.lease != lease.id) && !steals;
    if is_busy && !wait {
        return Ok(LockOutcome::Busy);
    }
    let places = epoch_prefix(queue, lease.epoch);
    let index = match lease::lock_place(state, lease, queue) {
        Some(index) => index,
        None if state.count(&places) > limits::LOCK_WAITERS => {
            return Err(LeaseRefusal::TooManyWaiters.into());
        }
        None => cx.cursor().index,
    };
    let ahead = state.ranks(&places, &[], Some(&index.0.to_be_bytes()));
    if let Some(ttl) = ttl {
        lease::renew(cx, lease.id, ttl);
    }
    put_place(cx, queue, lease, index, value);
    let epoch = match cx.planted().has_bug(Bug::TokenWithoutEpoch) {
        true => 0,
        false => lease.epoch,
    };
    let (token, ahead) = (FencingToken { epoch, index }, ahead.end - ahead.start);
    Ok(match is_busy {
        true => LockOutcome::Queued { token, ahead },
        false => LockOutcome::Acquired(token),
    })
}

fn put_place(
    cx: &mut ApplyContext<'_>,
    queue: &[u8],
    lease: LeaseKey,
    index: Index,
    value: Raw<'_>,
) {
    let place = [&lease.id.0.to_be_bytes(), value.0].concat();
    cx.put(&place_key(queue, lease.epoch, index), &place)
        .expect("the lengths of the name and the value were checked");
    lease::attach_lock(cx, lease, queue, index);
}

/// Removes the place of `lease` from the queue with the prefix `queue`. Returns true if it had one.
pub(super) fn leave(cx: &mut ApplyContext<'_>, queue: &[u8], lease: LeaseKey) -> bool {
    let Some(index) = lease::lock_place(cx.view(), lease, queue) else {
        return false;
    };
    lease::detach_lock(cx, lease, queue);
    cx.remove(&place_key(queue, lease.epoch, index));
    true
}
