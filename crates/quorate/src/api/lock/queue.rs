//! [`LockQueue`], the queue of a lock or an election, addressed by lease ids.

use std::{fmt, future::Future, time::Duration};

use bytes::Bytes;
use quorate_state::{
    View,
    collections::{
        Op, Raw, Refusal, Test,
        lease::{LeaseId, LeaseOp, LeaseOutcome},
        lock::{self, Contender, Fence, FencingToken, LockCommand, LockKind, LockOp, LockOutcome},
    },
};

use crate::{
    api::{
        collection::handle::Handle,
        lease::{self, Leases},
        read::{Read, Reading},
        transaction::condition::Condition,
        write::{Undecoded, Write},
    },
    model::{query::ReadError, snapshot::Snapshot},
};

/// A lock or an election that has a holder.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct LockInfo {
    /// The name.
    pub name: String,
    /// The holder, and then the waiters in order.
    pub contenders: Vec<Contender>,
}

impl Snapshot {
    /// Returns the holder of a lock or an election, and then its waiters; O(log n) for each.
    pub fn contenders(&self, kind: LockKind, name: &str) -> Vec<Contender> {
        lock::queue(View::new(self.tree()), kind, name).collect()
    }

    /// Lists the locks that are held, by name; O(log n) for each contender.
    pub fn locks(&self) -> Vec<LockInfo> {
        self.lock_infos(LockKind::Lock)
    }

    /// Lists the elections that have a leader, by name; O(log n) for each candidate.
    pub fn elections(&self) -> Vec<LockInfo> {
        self.lock_infos(LockKind::Election)
    }

    fn lock_infos(&self, kind: LockKind) -> Vec<LockInfo> {
        let names = lock::names(View::new(self.tree()), kind).into_iter();
        let info = |name: String| LockInfo {
            contenders: self.contenders(kind, &name),
            name,
        };
        names.map(info).collect()
    }
}

/// The queue of a lock or an election, for callers that manage leases themselves, such as a server
/// that locks on behalf of its clients. Others use [`crate::Lock`] and [`crate::Election`].
///
/// A lease has at most one place in a queue, so each write can be repeated. Writes fail as
/// [`crate::WriteError`] describes, and only [`Self::release`] can be part of a transaction.
#[derive(Clone)]
pub struct LockQueue {
    pub(crate) handle: Handle,
    kind: LockKind,
}

impl LockQueue {
    pub(crate) fn new(handle: Handle, kind: LockKind) -> Self {
        Self { handle, kind }
    }

    /// Gives `lease` the last place, with a `value` of up to [`crate::limits::LOCK_VALUE`] bytes
    /// for readers. A lease that has a place keeps it, and only its value changes.
    pub fn acquire(&self, lease: impl Into<LeaseId>, value: &[u8]) -> Write<(), LockOutcome> {
        self.enter(lease.into(), value, true, None)
    }

    /// Like [`Self::acquire`], but changes nothing if another lease holds the lock.
    pub fn try_acquire(&self, lease: impl Into<LeaseId>, value: &[u8]) -> Write<(), LockOutcome> {
        self.enter(lease.into(), value, false, None)
    }

    /// Removes the place of `lease`, whether it holds the lock or waits. The outcome is true if it
    /// had a place.
    pub fn release(&self, lease: impl Into<LeaseId>) -> Write<(), bool> {
        self.submit(lease.into(), LockOp::Release, |it| {
            Ok(outcome(it)? == LockOutcome::Released(true))
        })
    }

    /// Returns the holder and then the waiters, with the consistency of `read`. Cancel-safe.
    pub fn contenders(&self, read: Read) -> Reading<Vec<Contender>> {
        let (kind, name) = (self.kind, self.handle.name.clone());
        self.handle
            .read(read, move |at| Ok(at.contenders(kind, &name)))
    }

    /// Waits until `check` returns something for the holder and the waiters.
    ///
    /// The first check is linearizable, and another follows whenever the queue changes. The wait
    /// has no timeout and outlasts a lost quorum. Cancel-safe.
    ///
    /// # Errors
    /// [`ReadError::Closed`].
    pub fn wait_until<T, F>(
        &self,
        mut check: F,
    ) -> impl Future<Output = Result<T, ReadError>> + Send + use<T, F>
    where
        F: FnMut(&[Contender]) -> Option<T> + Send,
    {
        self.wait(move |state, kind, name| check(&Vec::from_iter(lock::queue(state, kind, name))))
    }

    /// Returns the condition that the holder has `token`.
    pub fn held_by(&self, token: FencingToken) -> Condition {
        let (kind, name) = (self.kind, &self.handle.name);
        self.handle
            .condition(Test::Fence(Fence { kind, name, token }))
    }

    /// Like [`Self::wait_until`], without listing the whole queue for each check.
    pub(crate) fn wait<T, F>(
        &self,
        mut check: F,
    ) -> impl Future<Output = Result<T, ReadError>> + Send + use<T, F>
    where
        F: FnMut(View<'_>, LockKind, &str) -> Option<T> + Send,
    {
        let (kind, name) = (self.kind, self.handle.name.clone());
        // A name that is too long has an empty queue for ever.
        let prefix = self.prefix().unwrap_or(Bytes::from_static(&[u8::MAX - 1]));
        self.handle.wait(prefix, move |at| {
            Ok(check(View::new(at.tree()), kind, &name))
        })
    }

    pub(crate) fn prefix(&self) -> Result<Bytes, Refusal> {
        let prefix = lock::prefix(self.kind, &self.handle.name);
        prefix.map(Bytes::from).ok_or(Refusal::Name)
    }

    pub(crate) fn leases(&self) -> Leases {
        Leases(self.handle.clone())
    }

    pub(crate) fn enter(
        &self,
        lease: LeaseId,
        value: &[u8],
        wait: bool,
        grant: Option<Duration>,
    ) -> Write<(), LockOutcome> {
        let value = Raw(value);
        self.submit(lease, LockOp::Acquire { value, wait, grant }, outcome)
    }

    /// Changes the holder's value. The outcome is false if `lease` is not the holder.
    pub(crate) fn proclaim(&self, lease: LeaseId, value: &[u8]) -> Write<(), bool> {
        self.submit(lease, LockOp::Proclaim { value: Raw(value) }, |it| {
            Ok(outcome(it)? != LockOutcome::Busy)
        })
    }

    fn submit<O>(
        &self,
        lease: LeaseId,
        op: LockOp<'_>,
        decode: fn(&Bytes) -> Result<O, Undecoded>,
    ) -> Write<(), O> {
        let command = LockCommand {
            kind: self.kind,
            name: &self.handle.name,
            lease,
            op,
        };
        self.handle
            .submit(Op::Lease(LeaseOp::Lock(command)), (), decode)
    }
}

fn outcome(bytes: &Bytes) -> Result<LockOutcome, Undecoded> {
    match lease::outcome(bytes)? {
        LeaseOutcome::Lock(outcome) => Ok(outcome),
        _ => Err(Undecoded::unexpected()),
    }
}

impl fmt::Debug for LockQueue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LockQueue")
            .field("kind", &self.kind)
            .field("name", &self.handle.name)
            .finish()
    }
}
