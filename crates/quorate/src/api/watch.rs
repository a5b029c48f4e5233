//! [`Watch`], the stream of a collection's or a group's changes, grouped by transaction.

use std::{
    collections::BTreeSet,
    fmt,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use futures::{Stream, StreamExt};
use quorate_core::Cursor;
use quorate_state::{
    Change, StateMachine, Table,
    collections::{Event, Key, Kind, collection_of, decode_key, decode_value, event},
    unstable,
};
use serde::de::DeserializeOwned;

use super::{
    collection::{Collection, handle::Handle},
    group::Group,
};
use crate::base::prefixes::Prefixes;
use crate::model::{
    batches::Batches,
    changes::{self, ChangesError, Since, overlaps},
};

/// A stream with one item per write or transaction, in log order. Created by the `watch` method of
/// a collection, [`Group::watch_collections`] or [`Group::watch_table`]. Ends when the network
/// closes. Cancel-safe.
///
/// An item holds all changes that the write made to the watched collections. It is therefore safe
/// to resume with [`Since::Cursor`] from the cursor of any item. After [`ChangesError::Lagged`],
/// the differences to the installed snapshot are one item, which reports an expiry as a removal.
/// An item that does not decode is replaced by [`ChangesError::Decoding`].
///
/// Buffering, replay and the behaviour without a quorum are those of [`crate::Changes`].
pub struct Watch<T> {
    batches: Batches,
    /// The collections to report, or `None` for all that the subscription covers.
    names: Option<BTreeSet<String>>,
    /// Whether the last item was partial, so that its end must be reported even if it is empty.
    unfinished: bool,
    /// Returns the item, and whether it reports any change.
    decode: fn(GroupBatch) -> Result<(T, bool), ChangesError>,
}

/// The changes that one write or transaction made to one collection.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Batch<E> {
    /// The cursor of the write.
    pub cursor: Cursor,
    /// The changes, in the order in which they were made.
    pub events: Vec<E>,
    /// Whether more changes with this cursor follow. Only ever true with [`Watch::in_slices`].
    pub partial: bool,
}

/// The changes that one write or transaction made to several collections.
#[derive(Clone, Debug)]
pub struct GroupBatch {
    /// The cursor of the write.
    pub cursor: Cursor,
    /// Whether more changes with this cursor follow. Only ever true with [`Watch::in_slices`].
    pub partial: bool,
    pub(crate) changes: Vec<Change>,
    /// The prefixes of the subscription.
    pub(crate) prefixes: Prefixes,
}

impl Group {
    /// Subscribes to the changes of the collections with these names, so that a transaction across
    /// them arrives as one [`GroupBatch`]. The subscription starts with this call.
    ///
    /// The changes of all collections pass through the stream's queue and count against its limit.
    pub fn watch_collections(
        &self,
        names: impl IntoIterator<Item = impl Into<String>>,
        since: Since,
    ) -> Watch<GroupBatch> {
        Watch {
            names: Some(names.into_iter().map(Into::into).collect()),
            ..self.watch_all(since)
        }
    }

    /// Like [`Self::watch_collections`], for all present and future collections of the group.
    pub fn watch_all(&self, since: Since) -> Watch<GroupBatch> {
        self.watch_encoded(Bytes::new(), since)
    }

    /// Watches the items whose machine keys begin with `prefix`, for `quorate-http`.
    #[doc(hidden)]
    pub fn watch_encoded(&self, prefix: Bytes, since: Since) -> Watch<GroupBatch> {
        self.watch_prefixes(prefix.into(), since)
    }

    pub(crate) fn watch_prefixes(&self, prefixes: Prefixes, since: Since) -> Watch<GroupBatch> {
        Watch {
            batches: Batches::new(Handle::new(self, "").feed_of(prefixes, since)),
            names: None,
            unfinished: false,
            decode: |batch| {
                let has_events = batch.raw_events().next().is_some();
                Ok((batch, has_events))
            },
        }
    }
}

impl<M: StateMachine> Group<M> {
    /// Subscribes to the rows of one of the machine's tables, with one item per command that
    /// changes them. The subscription starts with this call.
    ///
    /// To follow a table from a known state, take a [`Self::snapshot`], read it with
    /// [`Self::query_at`], and pass its cursor. An [`OpaqueMachine`](crate::OpaqueMachine) has no
    /// tables.
    pub fn watch_table<K: Key, V: DeserializeOwned>(
        &self,
        table: &Table<K, V>,
        since: Since,
    ) -> Watch<Batch<changes::Change<K, V>>> {
        let prefix = Bytes::from(vec![unstable::table_number(table)]);
        Watch {
            batches: Handle::new(self, "").subscribe(prefix, since),
            names: None,
            unfinished: false,
            decode: |raw| {
                let (cursor, partial, events) = (raw.cursor, raw.partial, raw.rows()?);
                let has_events = !events.is_empty();
                Ok((
                    Batch {
                        cursor,
                        events,
                        partial,
                    },
                    has_events,
                ))
            },
        }
    }
}

impl<E> Watch<Batch<E>> {
    /// Watches the items of a collection whose encoded keys begin with `keys`.
    pub(crate) fn of<C: Collection<Event = E>>(handle: &Handle, keys: &[u8], since: Since) -> Self {
        Self {
            batches: Batches::new(handle.feed(handle.prefix(C::KIND, keys), since)),
            names: None,
            unfinished: false,
            decode: |raw| {
                let batch = Batch {
                    cursor: raw.cursor,
                    events: raw.typed_events::<C>(None)?,
                    partial: raw.partial,
                };
                let has_events = !batch.events.is_empty();
                Ok((batch, has_events))
            },
        }
    }
}

impl<T> Watch<T> {
    /// Yields the differences after [`ChangesError::Lagged`] in slices of at most
    /// [`crate::limits::SLICE_DIFFERENCES`], which bounds the memory of an item. All slices but the
    /// last are marked as `partial`; do not resume from their cursor.
    #[must_use]
    pub fn in_slices(mut self) -> Self {
        self.batches = self.batches.in_slices();
        self
    }

    /// Returns true while the stream is fed directly with the changes that this peer applies; see
    /// [`crate::Changes::is_live`].
    pub fn is_live(&self) -> bool {
        self.batches.feed.is_live()
    }
}

impl<T> Stream for Watch<T> {
    type Item = Result<T, ChangesError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            let Some((cursor, mut changes)) = ready!(self.batches.poll_next_unpin(cx)?) else {
                return Poll::Ready(None);
            };
            if let Some(names) = &self.names {
                let is_watched = |(_, name): (Kind, &str)| names.contains(name);
                changes.retain(|change| collection_of(&change.key).is_some_and(is_watched));
            }
            let partial = self.batches.is_partial();
            let (item, has_events) = (self.decode)(GroupBatch {
                cursor,
                partial,
                changes,
                prefixes: self.batches.feed.prefixes.clone(),
            })?;
            if has_events || (self.unfinished && !partial) {
                self.unfinished = partial;
                return Poll::Ready(Some(Ok(item)));
            }
        }
    }
}

impl<T> fmt::Debug for Watch<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watch").finish_non_exhaustive()
    }
}

impl GroupBatch {
    /// Returns the changes to `collection`, in the order in which they were made.
    ///
    /// # Errors
    /// [`ChangesError::Decoding`] if a change does not have the handle's types.
    pub fn events<C: Collection>(&self, collection: &C) -> Result<Vec<C::Event>, ChangesError> {
        self.typed_events::<C>(Some(&collection.as_handle().name))
    }

    /// Returns the sorted names of the collections that changed.
    pub fn names(&self) -> Vec<&str> {
        let names = BTreeSet::from_iter(self.raw_events().map(|(_, name, _)| name));
        names.into_iter().collect()
    }

    /// Returns the changes with their encoded keys and values, for `quorate-http`.
    #[doc(hidden)]
    pub fn raw_events(&self) -> impl Iterator<Item = (Kind, &str, Event<'_>)> {
        let events = (0..self.changes.len()).filter_map(|at| event(&self.changes, at));
        events.filter(|(.., event)| match event {
            Event::RangeRemoved { range, .. } => {
                self.prefixes.iter().any(|prefix| overlaps(range, prefix))
            }
            _ => true,
        })
    }

    /// Decodes the changes as rows of the table that the subscription covers.
    fn rows<K: Key, V: DeserializeOwned>(
        &self,
    ) -> Result<Vec<changes::Change<K, V>>, ChangesError> {
        let cursor = self.cursor;
        let undecodable = |reason: String| ChangesError::Decoding { cursor, reason };
        // The subscription also passes rows of the table 255 that look like a collection's notes.
        let changes = self.changes.iter();
        let rows =
            changes.filter_map(|it| Some((it.key.strip_prefix(&self.prefixes.first()?[..])?, it)));
        let rows = rows.map(|(key, change)| {
            let key = decode_key(key).ok_or_else(|| undecodable("the key has another type".into()));
            let value = change.value.as_deref().map(decode_value).transpose();
            let value = value.map_err(|error| undecodable(error.to_string()))?;
            Ok(changes::Change {
                cursor,
                key: key?,
                value,
            })
        });
        rows.collect()
    }

    fn typed_events<C: Collection>(
        &self,
        name: Option<&str>,
    ) -> Result<Vec<C::Event>, ChangesError> {
        let is_wanted = |kind, other| kind == C::KIND && name.is_none_or(|name| name == other);
        let wanted = self.raw_events().filter(|it| is_wanted(it.0, it.1));
        let mut events = Vec::from_iter(wanted.map(|(.., event)| event));
        // Every differing page of a list produces the same event.
        events.dedup_by(|a, b| matches!((a, b), (Event::ListChanged, Event::ListChanged)));
        let typed = events.into_iter().map(C::event_of);
        let typed: Result<_, _> = typed.filter_map(Result::transpose).collect();
        typed.map_err(|mistyped| ChangesError::Decoding {
            cursor: self.cursor,
            reason: mistyped.0,
        })
    }
}
