//! The change stream of a collection: ordered, bounded, and resumable from a cursor.
//!
//! A lagging peer may install a snapshot instead of applying entries, a subscriber may be slower
//! than the group, and a returning subscriber may ask for changes that are no longer retained. The
//! driver cannot keep everything, and a gap must never be silent. So each stream has a bounded
//! queue, each group has a bounded buffer, and an error marks each gap:
//!
//! ```text
//! live ... live, Lagged(anchor), differences at the anchor, live ...   a snapshot was installed
//! live ... live, Missed(cursor), live ...                              the subscriber was slow
//! Forgotten or OtherHistory, end                                       the start is unavailable
//! ```
//!
//! A peer with a data directory replays changes that have left the buffer from its checkpoints and
//! its log (see `driver/group/change_log/replay.rs`), and then continues with the live changes.
//!
//! A snapshot install loses nothing. The previous state is kept (at most two trees, shared by all
//! subscribers), and the subscriber receives the differences. After a queue overflow there is no
//! such state, so the subscriber must read the map again. Keeping a state per subscriber for that
//! case would make every write copy the nodes that it touches.

use std::{
    fmt,
    future::Future,
    marker::PhantomData,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use futures::Stream;
use quorate_core::{Cursor, GenesisId, Index};
use quorate_state::{
    Change as RawChange,
    collections::{Event, Key, RawRange, decode_key, decode_value, event, is_note, split_key},
};
use serde::de::DeserializeOwned;
use tokio::sync::oneshot;

use super::replay_channel::Receiver;
use crate::{
    base::{
        broadcast::{Subscriber, Taken},
        position::Position,
        prefixes::Prefixes,
        replacement::{PendingSlice, Replacement},
    },
    limits::{SUBSCRIBER_BYTES, SUBSCRIBER_CHANGES},
};

/// The changes that whole entries made under the prefixes of one subscription.
pub(crate) type Batch = Arc<[RawChange]>;

/// An item in a subscriber's queue.
#[derive(Clone, Debug)]
pub(crate) enum Notification {
    /// The changes of one or more entries.
    Changes(Batch),
    /// Another state has replaced the one that the subscriber followed.
    Replaced(Arc<Replacement>),
}

/// A subscriber's end of a collection's changes.
pub(crate) type ChangesSubscriber = Subscriber<Notification, Cursor>;

/// The driver's reply to a subscription request.
pub(crate) type Subscribed = Result<Subscription, ChangesError>;

/// The source of a new subscriber's first changes.
#[derive(Debug)]
pub(crate) enum Subscription {
    Live(ChangesSubscriber),
    Replay(Receiver),
}

/// A message from a replay to its subscriber.
#[derive(Debug)]
pub(crate) enum Replayed {
    /// The changes of one or more entries.
    Changes(Batch),
    /// The replay has sent everything up to this index, and the queue has the rest.
    Live(ChangesSubscriber, Index),
    Failed(ChangesError),
}

/// The starting point of a change stream.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Since {
    /// Just after this cursor of the current history, such as the cursor of a write or a snapshot.
    Cursor(Cursor),
    /// Just after this position. Fails with [`ChangesError::OtherHistory`] if the group has a
    /// different history.
    Position(Position),
    /// At the next entry that this peer applies.
    Now,
}

/// An insert, update or removal of one item.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Change<K, V> {
    /// The cursor of the entry that made the change, or of the snapshot that contained it.
    pub cursor: Cursor,
    /// The item's key.
    pub key: K,
    /// The new value, or `None` if the item was removed.
    pub value: Option<V>,
}

/// A gap or a failure in a [`Changes`] stream. Each variant says whether the stream continues.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ChangesError {
    /// This peer installed a snapshot at this cursor instead of applying entries. The stream
    /// continues with the differences between the previous state and the snapshot, as changes at
    /// this cursor. Only intermediate values are skipped.
    #[error("this peer installed a snapshot at cursor {0}: the differences follow")]
    Lagged(Cursor),
    /// Changes up to and including this cursor are missing, because the subscriber was too slow.
    /// Read the state at this cursor or later. The stream continues just after the cursor.
    ///
    /// A [`Changes`] stream also reports this for a `clear` or a `remove_range` of more than
    /// [`crate::limits::REPORTED_REMOVALS`] keys.
    #[error(
        "changes up to cursor {0} are missing (a subscriber may fall behind by at most {entries} \
         entries or {mib} MiB, and by less while many are slow; a snapshot may replace entries, \
         and a large range of keys may be removed at once): read the state at this cursor or later",
        entries = SUBSCRIBER_CHANGES,
        mib = SUBSCRIBER_BYTES >> 20
    )]
    Missed(Cursor),
    /// The changes after the requested cursor are no longer retained, and the stream ends. Read the
    /// state at `first` or later, and subscribe from there.
    ///
    /// A replay can also end with this error after some changes, if the peer compacts its log past
    /// the replay. `asked` is then the cursor that the replay had reached.
    #[error(
        "the changes after cursor {asked} are no longer retained (the oldest available cursor is \
         {first}): read the state and resume from its cursor"
    )]
    Forgotten {
        /// The requested cursor.
        asked: Cursor,
        /// The oldest cursor from which a stream can start.
        first: Cursor,
    },
    /// The requested position belongs to a different history, or this peer has no history yet. The
    /// stream ends. Read the state and resume from its cursor.
    #[error(
        "the position belongs to history {asked}, not to the group's current history{}",
        present(.here))]
    OtherHistory {
        /// The requested history.
        asked: GenesisId,
        /// The group's history on this peer, if any.
        here: Option<GenesisId>,
    },
    /// A change cannot be decoded as this handle's types. The stream continues with the next
    /// change.
    #[error("the change at cursor {cursor} cannot be decoded as this handle's types: {reason}")]
    Decoding {
        /// The cursor of the change.
        cursor: Cursor,
        /// The decoder's message.
        reason: String,
    },
    /// Too many subscribers wait for old changes on this peer; the stream ends. Subscribe again
    /// later from the same cursor. See [`crate::limits::QUEUED_REPLAYS`].
    #[error(
        "too many subscribers wait for old changes (limit: {limit} per group): subscribe again \
         later from the same cursor"
    )]
    TooManyReplays {
        /// The most subscribers that may wait.
        limit: usize,
    },
}

fn present(here: &Option<GenesisId>) -> String {
    match here {
        Some(here) => format!(" ({here}): read the state and resume from its cursor"),
        None => " (none yet): wait until this peer has caught up".to_owned(),
    }
}

/// A stream of one map's changes in log order. Created by [`crate::Map::changes`]. Ends when the
/// network closes.
///
/// Each change is yielded once, after this peer has applied it. Cancel-safe.
///
/// The changes of one entry share a cursor, and so do the differences after a snapshot. It is
/// therefore safe to resume from a cursor only once a change with a later cursor has arrived. While
/// such differences are pending, the stream keeps the old and the new state in memory.
///
/// A peer with a data directory resumes from any cursor that its checkpoints and its log can
/// reproduce, also after a restart. Such a replay loads a second copy of the state, which
/// the subscribers that resume at about the same time share; see
/// [`crate::limits::RUNNING_REPLAYS`]. Dropping the stream frees its queue and cancels its replay.
///
/// The stream stays open and silent while this peer has no quorum. To notice that, wait for
/// [`crate::When::quorum_lost`] beside it.
pub struct Changes<K, V> {
    feed: Feed,
    types: PhantomData<fn() -> (K, V)>,
}

/// The untyped changes of one subscription.
pub(crate) struct Feed {
    source: Source,
    pub(crate) prefixes: Prefixes,
    /// Changes up to this index are skipped.
    after: Index,
    batch: Batch,
    at: usize,
}

enum Source {
    /// Waiting for the driver's reply.
    Asked(oneshot::Receiver<Subscribed>),
    /// A replay sends old changes, and then the live subscription.
    Replaying(Receiver),
    Live(ChangesSubscriber),
    /// The differences after a snapshot come before the live changes.
    Comparing(ChangesSubscriber, Comparing),
    End,
}

struct Comparing {
    replacement: Arc<Replacement>,
    slice: PendingSlice,
}

impl<K, V> Changes<K, V> {
    pub(crate) fn new(feed: Feed) -> Self {
        let types = PhantomData;
        Self { feed, types }
    }

    /// Returns true while the stream is fed directly with the changes that this peer applies.
    ///
    /// If a poll returns `Pending` and this is true afterwards, the stream has yielded every change
    /// that was applied before that poll. Otherwise older changes may still be on their way, from
    /// a replay or from the comparison of two states.
    pub fn is_live(&self) -> bool {
        self.feed.is_live()
    }
}

impl Feed {
    /// Waits for the driver's answer to a subscription to the keys under `prefixes`.
    pub(crate) fn new(
        asked: oneshot::Receiver<Subscribed>,
        prefixes: Prefixes,
        since: Since,
    ) -> Self {
        Self {
            source: Source::Asked(asked),
            prefixes,
            after: match since {
                Since::Cursor(cursor) | Since::Position(Position { cursor, .. }) => cursor.index,
                Since::Now => Index(0),
            },
            batch: Arc::new([]),
            at: 0,
        }
    }

    pub(crate) fn is_live(&self) -> bool {
        matches!(self.source, Source::Live(_))
    }

    /// Returns true while more differences after a snapshot install are to come.
    pub(crate) fn is_comparing(&self) -> bool {
        matches!(self.source, Source::Comparing(..))
    }

    /// Takes the remaining changes of the current entry; none if the batch needs a refill.
    pub(crate) fn take_entry(&mut self) -> &[RawChange] {
        let mut entries = self.batch[self.at..].chunk_by(|a, b| a.cursor == b.cursor);
        let entry = entries.next().unwrap_or_default();
        self.at += entry.len();
        entry
    }

    /// Drops the batch if all of it was taken, so that a stalled subscriber does not keep it alive.
    pub(crate) fn release_taken(&mut self) {
        if self.at > 0 && self.at == self.batch.len() {
            (self.at, self.batch) = (0, Batch::default());
        }
    }

    /// Refills the batch, which may stay empty. Returns an error for a gap or a failure, and `None`
    /// at the end of the stream.
    pub(crate) fn poll_refill(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<(), ChangesError>>> {
        // An idle subscriber must not keep its last batch alive.
        (self.at, self.batch) = (0, Batch::default());
        loop {
            match std::mem::replace(&mut self.source, Source::End) {
                Source::Asked(mut asked) => match Pin::new(&mut asked).poll(cx) {
                    Poll::Pending => {
                        self.source = Source::Asked(asked);
                        return Poll::Pending;
                    }
                    Poll::Ready(Ok(Ok(Subscription::Live(subscriber)))) => {
                        self.source = Source::Live(subscriber)
                    }
                    Poll::Ready(Ok(Ok(Subscription::Replay(replay)))) => {
                        self.source = Source::Replaying(replay)
                    }
                    Poll::Ready(Ok(Err(refused))) => return Poll::Ready(Some(Err(refused))),
                    Poll::Ready(Err(_)) => return Poll::Ready(None),
                },
                Source::Replaying(replay) => return self.poll_replay(cx, replay),
                Source::Live(subscriber) => return self.poll_subscriber(cx, subscriber),
                Source::Comparing(subscriber, comparing) => {
                    return self.poll_slice(cx, subscriber, comparing);
                }
                Source::End => return Poll::Ready(None),
            }
        }
    }

    fn refill(&mut self, batch: Batch) {
        self.at = batch.partition_point(|it| it.cursor.index <= self.after);
        self.batch = batch;
    }

    fn poll_replay(
        &mut self,
        cx: &mut Context<'_>,
        mut replay: Receiver,
    ) -> Poll<Option<Result<(), ChangesError>>> {
        let received = replay.poll_recv(cx);
        self.source = Source::Replaying(replay);
        Poll::Ready(ready!(received).map(|replayed| {
            match replayed {
                Replayed::Changes(batch) => {
                    // A shared replay may start before the cursor that this feed has reached.
                    let last = batch.last().map_or(self.after, |it| it.cursor.index);
                    self.refill(batch);
                    self.after = self.after.max(last);
                }
                Replayed::Live(subscriber, after) => {
                    (self.source, self.after) = (Source::Live(subscriber), after);
                }
                Replayed::Failed(error) => {
                    self.source = Source::End;
                    return Err(error);
                }
            }
            Ok(())
        }))
    }

    fn poll_subscriber(
        &mut self,
        cx: &Context<'_>,
        subscriber: ChangesSubscriber,
    ) -> Poll<Option<Result<(), ChangesError>>> {
        let taken = subscriber.poll_take(cx);
        self.source = Source::Live(subscriber);
        Poll::Ready(match ready!(taken) {
            Taken::Item(Notification::Changes(batch)) => {
                self.refill(batch);
                Some(Ok(()))
            }
            Taken::Item(Notification::Replaced(replacement)) => self.replaced(replacement),
            Taken::Lagged(cursor) => {
                // The dropped items may have included a switch to another history, whose cursors
                // are lower.
                self.after = self.after.min(cursor.index);
                Some(Err(ChangesError::Missed(cursor)))
            }
            Taken::End => {
                self.source = Source::End;
                None
            }
        })
    }

    /// Starts to compute the differences. Reports a gap instead if the subscriber's starting cursor
    /// is after the old state.
    fn replaced(&mut self, replacement: Arc<Replacement>) -> Option<Result<(), ChangesError>> {
        let anchor = replacement.anchor();
        if anchor.index <= self.after && !replacement.is_new_history() {
            return Some(Ok(()));
        }
        let seen = replacement.from().index >= self.after;
        self.after = Index(0);
        if !seen {
            return Some(Err(ChangesError::Missed(anchor)));
        }
        if let Source::Live(subscriber) = std::mem::replace(&mut self.source, Source::End) {
            let slice = replacement.compare(self.prefixes.clone(), Bytes::new());
            self.source = Source::Comparing(subscriber, Comparing { replacement, slice });
        }
        Some(Err(ChangesError::Lagged(anchor)))
    }

    fn poll_slice(
        &mut self,
        cx: &mut Context<'_>,
        subscriber: ChangesSubscriber,
        mut comparing: Comparing,
    ) -> Poll<Option<Result<(), ChangesError>>> {
        let Poll::Ready(slice) = Pin::new(&mut comparing.slice).poll(cx) else {
            self.source = Source::Comparing(subscriber, comparing);
            return Poll::Pending;
        };
        // The runtime is being shut down, and with it the network.
        let Some(slice) = slice else {
            return Poll::Ready(None);
        };
        (self.at, self.batch) = (0, slice.changes);
        self.source = match slice.next {
            Some(from) => {
                comparing.slice = comparing.replacement.compare(self.prefixes.clone(), from);
                Source::Comparing(subscriber, comparing)
            }
            None => Source::Live(subscriber),
        };
        Poll::Ready(Some(Ok(())))
    }
}

impl<K: Key, V: DeserializeOwned> Stream for Changes<K, V> {
    type Item = Result<Change<K, V>, ChangesError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let feed = &mut self.feed;
        loop {
            while let Some(change) = feed.batch.get(feed.at) {
                if !is_note(change) {
                    feed.at += 1;
                    return Poll::Ready(Some(typed(change)));
                }
                // A `Change` cannot express the removal of a range, so it counts as a gap.
                if let Some((.., Event::RangeRemoved { range, .. })) = event(&feed.batch, feed.at)
                    && feed.prefixes.iter().any(|prefix| overlaps(&range, prefix))
                {
                    let missed = ChangesError::Missed(change.cursor);
                    feed.take_entry();
                    return Poll::Ready(Some(Err(missed)));
                }
                feed.at += 1;
            }
            match ready!(feed.poll_refill(cx)) {
                Some(Ok(())) => {}
                Some(Err(error)) => return Poll::Ready(Some(Err(error))),
                None => return Poll::Ready(None),
            }
        }
    }
}

impl<K, V> Unpin for Changes<K, V> {}

impl<K, V> fmt::Debug for Changes<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Changes").finish_non_exhaustive()
    }
}

/// Returns true if `range`, of one collection's keys, can hold keys under the subscribed `prefix`.
pub(crate) fn overlaps(range: &RawRange<'_>, prefix: &[u8]) -> bool {
    let keys = split_key(prefix).map_or(&[][..], |(.., keys)| keys);
    let starts_in_time = range.start.0 <= keys || range.start.0.starts_with(keys);
    starts_in_time && range.end.is_none_or(|end| keys < end.0)
}

fn typed<K, V>(change: &RawChange) -> Result<Change<K, V>, ChangesError>
where
    K: Key,
    V: DeserializeOwned,
{
    let cursor = change.cursor;
    let failed = |reason: String| ChangesError::Decoding { cursor, reason };
    let (_, _, key) = split_key(&change.key)
        .ok_or_else(|| failed("the key belongs to no collection".to_owned()))?;
    Ok(Change {
        cursor,
        key: decode_key(key)
            .ok_or_else(|| failed("the stored key has a different type".to_owned()))?,
        value: change
            .value
            .as_ref()
            .map(|value| decode_value(value))
            .transpose()
            .map_err(|error| failed(error.to_string()))?,
    })
}
