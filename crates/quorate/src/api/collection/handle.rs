//! [`Handle`], the untyped part of every collection handle: its writes, reads and waits.

use std::{future::Future, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{FutureExt, StreamExt};
use quorate_state::collections::{self, Command, Compare, End, Kind, Op, Raw, Test};
use serde::Serialize;
use tokio::sync::oneshot;

use super::{Collection, codec::encode_expected, source::Source};
use crate::{
    api::{
        group::Group,
        read::{Read, Reading},
        transaction::condition::Condition,
        upgrade::{Need, UpgradeWait, VERSION},
        write::{Rejected, Undecoded, Write},
    },
    base::prefixes::Prefixes,
    mailbox::{group_shared::GroupShared, request::Request, shared::Shared},
    model::{
        batches::Batches,
        changes::{Feed, Since},
        query::ReadError,
        snapshot::Snapshot,
    },
};

/// The pause before a wait repeats a read that found no quorum.
const READ_AGAIN: Duration = Duration::from_millis(50);

/// A name in a group.
#[derive(Clone, Debug)]
pub struct Handle {
    pub(crate) shared: Arc<Shared>,
    pub(crate) group_shared: Arc<GroupShared>,
    pub(crate) name: Arc<str>,
    pub(crate) limits: Limits,
}

/// The limits that a handle sends with its writes. The group does not store them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    /// The bounds of a counter.
    pub(crate) bounds: (i64, i64),
    /// The capacity of a priority queue.
    pub(crate) capacity: Option<u64>,
    /// The end at which a full priority queue evicts.
    pub(crate) evict: Option<End>,
}

impl Limits {
    pub(crate) const NONE: Self = Self {
        bounds: (i64::MIN, i64::MAX),
        capacity: None,
        evict: None,
    };
}

impl Handle {
    pub(crate) fn new<M>(group: &Group<M>, name: &str) -> Self {
        Self {
            shared: Arc::clone(&group.shared),
            group_shared: Arc::clone(&group.group_shared),
            name: name.into(),
            limits: Limits::NONE,
        }
    }

    /// Prepares a command that every machine version can apply.
    pub(crate) fn write_v1<I, O>(
        &self,
        command: Result<Bytes, Rejected>,
        input: I,
        decode: fn(&Bytes) -> Result<O, Undecoded>,
    ) -> Write<I, O> {
        let group = self.group_shared.group;
        Write::new(&self.shared, group, command, input, decode)
            .after_upgrade(UpgradeWait::new(self, Need::Preferred))
    }

    /// Prepares a command that needs machine version 2.
    pub(crate) fn write<I, O>(
        &self,
        command: Result<Bytes, Rejected>,
        input: I,
        decode: fn(&Bytes) -> Result<O, Undecoded>,
    ) -> Write<I, O> {
        self.write_under(VERSION, command, input, decode)
    }

    /// Prepares a command that needs machine `version`, or version 2 if that is higher.
    pub(crate) fn write_under<I, O>(
        &self,
        version: u32,
        command: Result<Bytes, Rejected>,
        input: I,
        decode: fn(&Bytes) -> Result<O, Undecoded>,
    ) -> Write<I, O> {
        let (group, need) = (
            self.group_shared.group,
            Need::Required(version.max(VERSION)),
        );
        Write::new(&self.shared, group, command, input, decode)
            .after_upgrade(UpgradeWait::new(self, need))
    }

    /// Like [`Self::write`], for one operation that is encoded already.
    pub(crate) fn submit<I, O>(
        &self,
        op: Op<'_>,
        input: I,
        decode: fn(&Bytes) -> Result<O, Undecoded>,
    ) -> Write<I, O> {
        self.write_under(op.version(), Ok(Command::One(op).encode()), input, decode)
    }

    /// Runs `look` on a snapshot with the consistency of `read`, in the caller's task.
    pub(crate) fn read<T>(
        &self,
        read: Read,
        look: impl FnOnce(&Snapshot) -> Result<T, ReadError> + Send + Sync + 'static,
    ) -> Reading<T> {
        self.snapshot(read).looking(look)
    }

    pub(crate) fn snapshot(&self, read: Read) -> Reading<Snapshot> {
        Reading::items(&self.shared, &self.group_shared, read)
    }

    /// Returns the beginning of the collection's keys that begin with `keys`.
    pub(crate) fn prefix(&self, kind: Kind, keys: &[u8]) -> Option<Bytes> {
        let mut prefix = collections::prefix(kind, &self.name)?;
        prefix.extend_from_slice(keys);
        Some(prefix.into())
    }

    /// Subscribes to the changes under `prefix`. `None` stands for a name that no collection can
    /// have: the stream then ends at once, as it does if the network is closed.
    pub(crate) fn feed(&self, prefix: Option<Bytes>, since: Since) -> Feed {
        self.feed_of(prefix.into_iter().collect(), since)
    }

    /// Subscribes to the changes under any of `prefixes`.
    pub(crate) fn feed_of(&self, prefixes: Prefixes, since: Since) -> Feed {
        let (reply, asked) = oneshot::channel();
        if !prefixes.is_empty() {
            drop(self.shared.mailbox.enter(Request::Changes {
                group: self.group_shared.group,
                prefixes: prefixes.clone(),
                since,
                reply,
            }));
        }
        Feed::new(asked, prefixes, since)
    }

    /// Subscribes to the changes under `prefix`, entry by entry.
    pub(crate) fn subscribe(&self, prefix: Bytes, since: Since) -> Batches {
        Batches::new(self.feed(Some(prefix), since))
    }

    /// Waits until `check` returns something. The first check is linearizable, and another follows
    /// each change under `prefix`.
    pub(crate) fn wait<T, F>(
        &self,
        prefix: Bytes,
        mut check: F,
    ) -> impl Future<Output = Result<T, ReadError>> + Send + use<T, F>
    where
        F: FnMut(&Snapshot) -> Result<Option<T>, ReadError> + Send,
    {
        let handle = self.clone();
        async move {
            // The subscription comes first, so no change can fall between it and the read.
            let mut changes = handle.subscribe(prefix, Since::Now).in_slices();
            let mut read = Read::Linearizable;
            loop {
                match handle.snapshot(read).await {
                    Ok(snapshot) => {
                        if let Some(found) = check(&snapshot)? {
                            return Ok(found);
                        }
                    }
                    Err(ReadError::Busy | ReadError::Unavailable | ReadError::NotCaughtUp) => {
                        tokio::time::sleep(READ_AGAIN).await;
                        continue;
                    }
                    Err(error) => return Err(error),
                }
                read = Read::Local;
                // A gap in the stream is as good a reason for another check as a change.
                drop(changes.next().await.ok_or(ReadError::Closed)?);
                while let Some(Some(_)) = changes.next().now_or_never() {}
            }
        }
    }

    /// Like [`Self::wait`], for the view of a collection.
    pub(crate) fn wait_for_view<C: Collection, T, F>(
        &self,
        mut check: F,
    ) -> impl Future<Output = Result<T, ReadError>> + Send + use<C, T, F>
    where
        F: FnMut(C::View) -> Result<Option<T>, ReadError> + Send,
    {
        let name = Arc::clone(&self.name);
        let prefix = self.prefix(C::KIND, &[]).unwrap_or_default();
        self.wait(prefix, move |at| check(Source::view::<C>(at, &name, None)?))
    }

    pub(crate) fn condition(&self, test: Test<'_>) -> Condition {
        Condition::new(self.group_shared.group, Ok(test))
    }

    pub(crate) fn exists_condition(&self, kind: Kind, key: &[u8]) -> Condition {
        let (name, key) = (&self.name, Raw(key));
        self.condition(Test::Exists { kind, name, key })
    }

    pub(crate) fn value_condition(
        &self,
        kind: Kind,
        key: &[u8],
        value: &impl Serialize,
    ) -> Condition {
        let value = encode_expected(value);
        let test = value.as_ref().map(|value| Test::Value {
            kind,
            name: &self.name,
            key: Raw(key),
            value: Raw(value),
        });
        Condition::new(self.group_shared.group, test.map_err(Rejected::clone))
    }

    pub(crate) fn len_condition(&self, kind: Kind, compare: Compare, len: u64) -> Condition {
        self.condition(Test::Len {
            kind,
            name: &self.name,
            compare,
            len,
        })
    }
}
