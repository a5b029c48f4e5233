//! Consistent snapshots of a group's state.

use std::{
    fmt,
    marker::PhantomData,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicUsize, Ordering},
    },
    vec,
};

use quorate_core::Cursor;
use quorate_state::{
    View,
    collections::{self, Key, Kind, Lookup, MapView, Refusal, encode_lookup},
    tree::Tree,
};
use serde::de::DeserializeOwned;

use super::{
    query::{Answer, Query, ReadError, undecodable},
    range::{Bounds, KeyRange, Page},
};
use crate::model::application::typed_values;

/// An immutable snapshot of a group's whole state at one cursor. Cloning is O(1).
///
/// A snapshot shares memory with the live state. Holding it keeps alive the data that is
/// overwritten or removed meanwhile.
#[derive(Clone, Debug)]
pub struct Snapshot {
    cursor: Cursor,
    tree: Tree,
}

/// An iterator over the items of one map in a [`Snapshot`], ordered by key.
pub struct MapIter<K, V> {
    snapshot: Snapshot,
    map: String,
    /// The current batch of items.
    batch: vec::IntoIter<Result<(K, V), ReadError>>,
    /// The keys after the batch; `None` after the last batch.
    rest: Option<Bounds>,
    /// In a transaction, counts the calls of `next`.
    pub(crate) steps: Option<Arc<AtomicUsize>>,
    types: PhantomData<fn() -> (K, V)>,
}

/// The items that are read per lookup, which amortizes the cost of finding the first one.
const BATCH: usize = 256;

/// The snapshot that the driver publishes for local reads.
///
/// The driver withdraws the snapshot before it changes the state, so that writes work in place and
/// copy no nodes for a snapshot that is not in use. The next read publishes a new one.
#[derive(Debug, Default)]
pub(crate) struct Published {
    snapshot: Mutex<Option<Publication>>,
}

#[derive(Debug)]
struct Publication {
    snapshot: Snapshot,
    has_client_table: bool,
}

/// Gives the state that [`crate::data_dir::NewHistory`] takes.
impl From<Snapshot> for quorate_state::Fork {
    fn from(snapshot: Snapshot) -> Self {
        Self {
            anchor: snapshot.cursor,
            tree: snapshot.tree,
        }
    }
}

impl Snapshot {
    pub(crate) fn new(cursor: Cursor, tree: Tree) -> Self {
        Self { cursor, tree }
    }

    /// Returns the cursor of the last entry that the snapshot includes.
    pub fn cursor(&self) -> Cursor {
        self.cursor
    }

    /// Returns the value of `key` in the map called `map`; O(log n).
    ///
    /// # Errors
    /// [`ReadError::Decoding`] if the stored value is not a `V`.
    pub fn get<K, V>(
        &self,
        map: &str,
        key: &(impl Lookup<K> + ?Sized),
    ) -> Result<Option<V>, ReadError>
    where
        K: Key,
        V: DeserializeOwned,
    {
        self.map(map)
            .and_then(|map| map.get(&encode_lookup(key)))
            .map(|value| typed_values::decode(&value.to_bytes()))
            .transpose()
            .map_err(undecodable)
    }

    /// Returns the number of items in the map called `map`; O(log n).
    pub fn len(&self, map: &str) -> u64 {
        self.map(map).map_or(0, |map| map.len())
    }

    /// Iterates over the map called `map` in key order.
    pub fn iter<K, V>(&self, map: &str) -> MapIter<K, V> {
        self.range(map, &KeyRange::all())
    }

    /// Iterates over the items in `range` of the map called `map`, in the range's direction.
    ///
    /// The iterator holds at most [`crate::limits::PAGE_BYTES`] of items at a time. An item that
    /// does not decode yields an error, and the iteration continues after it.
    pub fn range<K, V>(&self, map: &str, range: &KeyRange<K>) -> MapIter<K, V> {
        MapIter {
            snapshot: self.clone(),
            map: map.to_owned(),
            batch: Vec::new().into_iter(),
            rest: Some(range.bounds()),
            steps: None,
            types: PhantomData,
        }
    }

    /// Returns the first `limit` items in `range` of the map called `map`; O(log n + page).
    ///
    /// All pages of one snapshot have the same cursor, so together they are a consistent export.
    /// See [`Page`] for the size limit and for how to continue.
    ///
    /// # Errors
    /// [`ReadError::Decoding`] if a key in the page is not a `K` or a value is not a `V`.
    pub fn page<K: Key, V: DeserializeOwned>(
        &self,
        map: &str,
        range: &KeyRange<K>,
        limit: usize,
    ) -> Result<Page<K, V>, ReadError> {
        range.bounds().page(self, map, limit)
    }

    pub(crate) fn tree(&self) -> &Tree {
        &self.tree
    }

    pub(crate) fn state(&self) -> View<'_> {
        View::new(&self.tree)
    }

    /// Fails if `name` belongs to a collection of another kind than `kind`.
    pub(crate) fn check_kind(&self, kind: Kind, name: &str) -> Result<(), ReadError> {
        match collections::check_kind(self.state(), kind, name) {
            Err(Refusal::WrongKind { found }) => Err(ReadError::WrongKind { found }),
            _ => Ok(()),
        }
    }

    /// Returns the number of items in a collection.
    pub(crate) fn len_of(&self, kind: Kind, name: &str) -> u64 {
        collections::len(self.state(), kind, name)
    }

    pub(crate) fn answer(&self, query: &Query) -> Answer {
        // Only a map has items under its name, so only an empty answer needs the check.
        let empty = |map, answer| match self.check_kind(Kind::Map, map) {
            Ok(()) => answer,
            Err(error) => Answer::Failed(error),
        };
        match query {
            Query::Get { map, key } => match self.map(map).and_then(|map| map.get(key)) {
                Some(value) => Answer::Value(Some(value.to_bytes())),
                None => empty(map, Answer::Value(None)),
            },
            Query::Len { map } => match self.len(map) {
                0 => empty(map, Answer::Len(0)),
                len => Answer::Len(len),
            },
            Query::Page(page) => Answer::Page(self.clone(), Arc::clone(page)),
            Query::Items | Query::Snapshot => Answer::Snapshot(self.clone()),
            Query::Inspect(reader) => {
                reader.inspect(self);
                Answer::Inspected(self.cursor)
            }
        }
    }

    /// Returns a view of a map, or `None` if `name` is not a valid name.
    pub(crate) fn map(&self, name: &str) -> Option<MapView<'_>> {
        MapView::new(self.state(), name)
    }
}

impl<K: Key, V: DeserializeOwned> MapIter<K, V> {
    /// Reads the next batch. The batch stays empty at the end of the range.
    fn refill(&mut self) {
        let Some(rest) = self.rest.take() else {
            return;
        };
        let (batch, next) = rest.scan(&self.snapshot, &self.map, BATCH);
        self.rest = next.map(|next| rest.starting_at(next));
        self.batch = batch.into_iter();
    }
}

impl<K: Key, V: DeserializeOwned> Iterator for MapIter<K, V> {
    type Item = Result<(K, V), ReadError>;

    fn next(&mut self) -> Option<Self::Item> {
        if let Some(steps) = &self.steps {
            steps.fetch_add(1, Ordering::Relaxed);
        }
        if self.batch.len() == 0 {
            self.refill();
        }
        self.batch.next()
    }
}

impl<K, V> MapIter<K, V> {
    /// Returns the cursor of the underlying snapshot.
    pub fn cursor(&self) -> Cursor {
        self.snapshot.cursor
    }
}

impl<K, V> fmt::Debug for MapIter<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MapIter")
            .field("map", &self.map)
            .field("cursor", &self.snapshot.cursor)
            .finish_non_exhaustive()
    }
}

impl Published {
    /// Returns a snapshot that can answer `query`.
    pub(crate) fn get(&self, query: &Query) -> Option<Snapshot> {
        let published = self.lock();
        let published = published.as_ref()?;
        (published.has_client_table || !query.needs_client_table())
            .then(|| published.snapshot.clone())
    }

    /// Publishes the snapshot that has answered `query`.
    pub(crate) fn put(&self, snapshot: Snapshot, query: &Query) {
        let old = self.lock().replace(Publication {
            snapshot,
            has_client_table: query.needs_client_table(),
        });
        drop(old);
    }

    pub(crate) fn take_back(&self) {
        let old = self.lock().take();
        drop(old);
    }

    fn lock(&self) -> MutexGuard<'_, Option<Publication>> {
        self.snapshot
            .lock()
            .expect("nothing panics while it holds the published snapshot")
    }
}
