//! Leases and per-key TTLs.
//!
//! Time in the replicated state is the *lease clock*, a number of milliseconds that only the
//! leader's [`Tick`] commands advance. A grant, a keep-alive or a write with a TTL leaves a pending
//! timer. The next tick that the leader issues after seeing it sets the deadline, so a timer never
//! starts before its request was sent. [`ExpiryTimer`] decides when the leader ticks.
//!
//! A lease ends in one entry. Its attachments are released in batches: the first in that entry,
//! and the others by the following ticks.
//!
//! Leases are stored under the epoch of their history. A recovery or a restore therefore ends all
//! of them without touching the tree, and the first ticks of the new history release what was
//! attached to them.
//!
//! Rejected alternative: deadlines in the leader's memory. They would restart at each election, and
//! a command that names a lease could arrive after its renewal. Keep-alives are writes for the same
//! reason.

mod records;
#[cfg(test)]
mod tests;
mod tick;
mod timer;

use std::{fmt, str::FromStr, time::Duration};

use serde::{Deserialize, Serialize};

use self::records::{Attachment, Class, ItemRecord, LeaseRecord, Timer};
pub(super) use self::records::{LeaseKey, attach_lock, detach_lock, lock_place};
pub use self::{tick::Tick, timer::ExpiryTimer};
pub use super::lock::Fence;
pub(super) use super::lock::holds;
use super::{
    Refusal,
    lock::{self, LockCommand, LockOp, LockOutcome},
};
use crate::{
    limits,
    machine::{ApplyContext, View},
};

/// The id of a lease. Its text form is 16 hexadecimal digits.
///
/// The caller of a grant picks the id at random, so a grant can be repeated safely.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct LeaseId(pub u64);

impl LeaseId {
    /// The id in the metadata of a key that has its own TTL. No lease has this id.
    pub const TTL: Self = Self(0);
}

/// A string is not a valid [`LeaseId`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("a lease id is 16 hexadecimal digits, such as 694d7a3c05e1b2f8")]
#[non_exhaustive]
pub struct ParseLeaseIdError;

impl fmt::Display for LeaseId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&format!("{:016x}", self.0))
    }
}

impl fmt::Debug for LeaseId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "LeaseId({self})")
    }
}

impl FromStr for LeaseId {
    type Err = ParseLeaseIdError;

    fn from_str(text: &str) -> Result<Self, ParseLeaseIdError> {
        let text = text.trim();
        if text.len() != 16 || !text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Err(ParseLeaseIdError);
        }
        let id = u64::from_str_radix(text, 16);
        id.map(Self).map_err(|_| ParseLeaseIdError)
    }
}

/// When a key is removed without a further write.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Expiry {
    /// This long after the write.
    Ttl(Duration),
    /// When this lease expires or is revoked.
    Lease(LeaseId),
}

/// The expiry of a stored key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum ItemExpiry {
    /// The key has a TTL of its own.
    Ttl {
        /// The TTL that the key was written with.
        ttl: Duration,
        /// The time left; see [`LeaseInfo::remaining`].
        remaining: Duration,
    },
    /// The key is attached to this lease.
    Lease(LeaseId),
}

/// A live lease.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct LeaseInfo {
    /// The lease's id.
    pub id: LeaseId,
    /// The time from a keep-alive to the expiry.
    pub ttl: Duration,
    /// The time left at the group's last tick. It overstates the actual time left by up to a
    /// quarter, and by at most [`limits::MAX_TICK_INTERVAL`].
    pub remaining: Duration,
    /// The number of keys, claims, locks and candidacies that end with the lease. Items of a
    /// collection or a range that was cleared at once still count.
    pub attached: u64,
}

/// An operation on a lease or a lock. Repeating one is harmless.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum LeaseOp<'a> {
    /// Creates a lease, or renews it if it exists.
    Grant {
        /// A random id.
        lease: LeaseId,
        /// The time from a keep-alive to the expiry, rounded up to milliseconds.
        ttl: Duration,
    },
    /// Restarts a lease's TTL.
    KeepAlive {
        /// The lease.
        lease: LeaseId,
    },
    /// Ends a lease and releases everything that is attached to it.
    Revoke {
        /// The lease.
        lease: LeaseId,
    },
    /// Advances the lease clock. Only [`ExpiryTimer`] creates this command.
    Tick(Tick),
    /// Changes the queue of a lock or an election.
    #[serde(borrow)]
    Lock(LockCommand<'a>),
}

impl LeaseOp<'_> {
    /// Returns true if the operation needs a log entry of its own: it does a batch of work, or the
    /// entry's index becomes a fencing token.
    pub(super) fn needs_own_entry(&self) -> bool {
        match self {
            Self::Grant { .. } | Self::KeepAlive { .. } => false,
            Self::Revoke { .. } | Self::Tick(_) => true,
            Self::Lock(command) => matches!(command.op, LockOp::Acquire { .. }),
        }
    }
}

/// The outcome of a [`LeaseOp`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum LeaseOutcome {
    /// The lease was granted or renewed.
    Alive {
        /// The lease.
        lease: LeaseId,
        /// The lease's TTL.
        ttl: Duration,
    },
    /// The lease is gone. True if this command ended it.
    Revoked(bool),
    /// The tick was applied.
    Ticked,
    /// The tick came from the leader of an earlier term, and changed nothing.
    Stale,
    /// The outcome of an operation on a lock.
    Lock(LockOutcome),
}

/// Why an operation with a lease, a TTL or a lock changed nothing.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum LeaseRefusal {
    /// The lease has expired, was revoked, or was never granted in this history.
    #[error("the lease has expired, was revoked or never existed: grant a new one")]
    Expired,
    /// The TTL is zero or longer than [`limits::MAX_TTL`].
    #[error("a TTL must be longer than zero and at most 10 years")]
    Ttl,
    /// A contender's value is longer than [`limits::LOCK_VALUE`].
    #[error(
        "the value of a lock or a candidate is too long (at most {} bytes)",
        limits::LOCK_VALUE
    )]
    LockValue,
    /// The lock already has [`limits::LOCK_WAITERS`] waiters.
    #[error(
        "the lock or election has too many waiters (at most {}): try again later",
        limits::LOCK_WAITERS
    )]
    TooManyWaiters,
    /// A transaction tried to revoke a lease or to acquire a lock.
    #[error("a transaction cannot revoke a lease or acquire a lock: use a separate write")]
    InTransaction,
}

impl From<LeaseRefusal> for Refusal {
    fn from(refusal: LeaseRefusal) -> Self {
        Self::Lease(refusal)
    }
}

/// Returns the lease `id` if it is alive; O(log n).
pub fn get(state: View<'_>, id: LeaseId) -> Option<LeaseInfo> {
    let lease = LeaseKey::current(state, id);
    records::lease(state, lease).map(|record| info(state, lease, record))
}

/// Iterates over the live leases in the order of their ids; O(log n) for each.
pub fn list(state: View<'_>) -> impl Iterator<Item = LeaseInfo> + '_ {
    records::leases_of(state, state.epoch()).map(move |(lease, record)| info(state, lease, record))
}

pub(crate) fn orphaned(state: View<'_>) -> impl Iterator<Item = LeaseId> + '_ {
    let is_revoked = move |owner| !crate::access::has_token(state.tree(), &owner);
    records::leases_of(state, state.epoch())
        .filter(move |(lease, _)| records::owner(state, *lease).is_some_and(is_revoked))
        .map(|(lease, _)| lease.id)
}

/// Returns the number of leases; O(log n).
pub(crate) fn count(state: View<'_>) -> u64 {
    records::count_leases(state)
}

/// Returns the expiry of the item with the machine key `item`, if it has one; O(log n).
pub fn expiry_of(state: View<'_>, item: &[u8]) -> Option<ItemExpiry> {
    // Clearing a collection leaves the records of its items until they expire.
    let record =
        records::item(state, item).filter(|it| super::is_attached(state, it.lease(), item));
    Some(match record? {
        ItemRecord::Lease(lease) => ItemExpiry::Lease(lease.id),
        ItemRecord::Ttl { ttl, timer } => ItemExpiry::Ttl {
            ttl: Duration::from_millis(ttl),
            remaining: remaining(state, ttl, timer),
        },
    })
}

fn info(state: View<'_>, lease: LeaseKey, record: LeaseRecord) -> LeaseInfo {
    LeaseInfo {
        id: lease.id,
        ttl: Duration::from_millis(record.ttl),
        remaining: remaining(state, record.ttl, record.timer),
        attached: records::count_attachments(state, lease),
    }
}

fn remaining(state: View<'_>, ttl: u64, timer: Timer) -> Duration {
    Duration::from_millis(match timer {
        Timer::Pending { .. } => ttl,
        Timer::Running { deadline } => deadline.saturating_sub(records::clock(state).now).min(ttl),
    })
}

/// Applies an operation. A refusal changes nothing.
pub(super) fn apply(cx: &mut ApplyContext<'_>, op: &LeaseOp<'_>) -> Result<LeaseOutcome, Refusal> {
    match *op {
        LeaseOp::Grant { lease, ttl } => {
            let ttl = check_grant(cx.view(), lease, ttl)?;
            Ok(renew(cx, lease, ttl))
        }
        LeaseOp::KeepAlive { lease } => {
            let record = records::lease(cx.view(), LeaseKey::current(cx.view(), lease));
            Ok(renew(cx, lease, record.ok_or(LeaseRefusal::Expired)?.ttl))
        }
        LeaseOp::Revoke { lease } => {
            let lease = LeaseKey::current(cx.view(), lease);
            Ok(LeaseOutcome::Revoked(end(cx, lease).is_some()))
        }
        LeaseOp::Tick(tick) => Ok(tick::apply(cx, tick)),
        LeaseOp::Lock(command) => lock::apply(cx, &command).map(LeaseOutcome::Lock),
    }
}

/// Checks that lease `id` can be granted, and returns its TTL in milliseconds.
pub(super) fn check_grant(state: View<'_>, id: LeaseId, ttl: Duration) -> Result<u64, Refusal> {
    let ttl = millis(ttl)?;
    // A new lease would inherit the remaining attachments of an ended lease with the same id.
    if id == LeaseId::TTL || records::is_ended(state, LeaseKey::current(state, id)) {
        return Err(LeaseRefusal::Expired.into());
    }
    Ok(ttl)
}

fn millis(ttl: Duration) -> Result<u64, LeaseRefusal> {
    if ttl.is_zero() || ttl > limits::MAX_TTL {
        return Err(LeaseRefusal::Ttl);
    }
    u64::try_from(ttl.as_nanos().div_ceil(1_000_000)).map_err(|_| LeaseRefusal::Ttl)
}

/// Creates lease `id` or restarts its timer, with a TTL in milliseconds.
pub(super) fn renew(cx: &mut ApplyContext<'_>, id: LeaseId, ttl: u64) -> LeaseOutcome {
    let lease = LeaseKey::current(cx.view(), id);
    if let Some(old) = records::lease(cx.view(), lease) {
        records::remove_timer(cx, Class::Lease, old.timer, &lease.encode());
    } else if let Some(owner) = cx.owner {
        records::put_owner(cx, lease, &owner);
    }
    let timer = Timer::pending(cx);
    records::put_lease(cx, lease, LeaseRecord { ttl, timer });
    LeaseOutcome::Alive {
        lease: id,
        ttl: Duration::from_millis(ttl),
    }
}

pub(crate) fn is_alive(state: View<'_>, id: LeaseId) -> bool {
    records::lease(state, LeaseKey::current(state, id)).is_some()
}

/// Ends a lease and releases its first batch of attachments. Returns their number, or `None` if
/// the lease does not exist.
fn end(cx: &mut ApplyContext<'_>, lease: LeaseKey) -> Option<usize> {
    let record = records::lease(cx.view(), lease)?;
    records::remove_lease(cx, lease, record);
    Some(release_batch(cx, lease))
}

/// Releases up to [`limits::EXPIRY_BATCH`] attachments of an ended lease, locks first, and records
/// whether any remain. Returns the number released.
fn release_batch(cx: &mut ApplyContext<'_>, lease: LeaseKey) -> usize {
    let batch: Vec<_> = records::attachments(cx.view(), lease)
        .take(limits::EXPIRY_BATCH)
        .collect();
    for attachment in &batch {
        match attachment {
            Attachment::Lock(queue) => {
                lock::leave(cx, queue, lease);
            }
            Attachment::Item(item) => expire(cx, item),
        }
    }
    let more = records::attachments(cx.view(), lease).next().is_some();
    records::set_ended(cx, lease, more);
    batch.len()
}

/// Removes an item that has expired.
fn expire(cx: &mut ApplyContext<'_>, item: &[u8]) {
    if let Some(record) = records::item(cx.view(), item) {
        records::remove_item(cx, item, record);
        super::expire_item(cx, record.lease(), item);
    }
}

/// Refuses a lease that has ended or was never granted.
pub(super) fn check_alive(state: View<'_>, lease: LeaseId) -> Result<(), Refusal> {
    if !is_alive(state, lease) {
        return Err(LeaseRefusal::Expired.into());
    }
    Ok(())
}

/// Replaces the expiry of the item with the machine key `item`. Returns the id for the item's
/// metadata. A refusal changes nothing.
pub(super) fn attach(
    cx: &mut ApplyContext<'_>,
    expiry: Expiry,
    item: &[u8],
) -> Result<LeaseId, Refusal> {
    if item.len() > records::MAX_ITEM_KEY {
        return Err(Refusal::Key);
    }
    let record = match expiry {
        Expiry::Lease(id) => {
            check_alive(cx.view(), id)?;
            ItemRecord::Lease(LeaseKey::current(cx.view(), id))
        }
        Expiry::Ttl(ttl) => ItemRecord::Ttl {
            ttl: millis(ttl)?,
            timer: Timer::pending(cx),
        },
    };
    if let Some(old) = records::item(cx.view(), item) {
        records::remove_item(cx, item, old);
    }
    records::put_item(cx, item, record);
    Ok(record.lease())
}

/// Removes the expiry of an item, unless [`attach`] has replaced `lease` by another one.
pub(super) fn detach(cx: &mut ApplyContext<'_>, lease: LeaseId, item: &[u8]) {
    if let Some(record) = records::item(cx.view(), item).filter(|it| it.lease() == lease) {
        records::remove_item(cx, item, record);
    }
}
