//! Watches of a collection.

use std::fmt;

use quorate_api::wire::CollectionItem;
use serde::de::DeserializeOwned;

use super::{
    Handle,
    item::{Decoded, field},
};
use crate::{
    error::Error,
    kv::Cursor,
    unstable::{sse::Event, watcher::Watcher},
};

/// A stream of one collection's changes, in log order. Created by the `watch` of a handle.
///
/// If its peer fails or loses the quorum, the watch resumes on another peer, without a gap or a
/// duplicate. If that peer has other types for the collection, as after a deployment, the watch
/// fails as [`ErrorKind::CursorExpired`](crate::ErrorKind::CursorExpired).
pub struct Watch<V, K = String, P = i64> {
    handle: Handle,
    watcher: Watcher,
    /// The events after `cursor` that the watcher has returned. They stay if they do not decode.
    pending: Vec<Event>,
    cursor: Cursor,
    decode: Decode<V, K, P>,
}

type Decode<V, K, P> = fn(&CollectionItem) -> Decoded<Change<V, K, P>>;

/// One change of a collection. Its [`ChangeKind`] says which fields are set.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Change<V, K = String, P = i64> {
    /// What has happened.
    pub kind: ChangeKind,
    /// The key, or the first key of a removed range.
    pub key: Option<K>,
    /// The first key after a removed range.
    pub end: Option<K>,
    /// The new priority.
    pub priority: Option<P>,
    /// The new value, or the new number of a counter.
    pub value: Option<V>,
    /// The index in a list.
    pub index: Option<u64>,
    /// The id of a job.
    pub id: Option<u64>,
    /// The new size of a truncated list, or the number of keys in a removed range.
    pub size: Option<u64>,
    /// Whether a key was removed because its TTL or its lease ended.
    pub expired: bool,
}

/// The kinds of [`Change`].
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub enum ChangeKind {
    /// An item was written. The change has those of `key`, `index`, `priority` and `value` that the
    /// collection has.
    Put,
    /// The item with this `key`, `index` or `id`, or the value of a cell, was removed.
    Remove,
    /// One write removed too many keys to list them, from `key` up to `end`. An absent bound is
    /// open, and the range may exceed a watched prefix.
    RemoveRange,
    /// A list has a new `value` at `index`.
    Insert,
    /// A list was cut to `size`.
    Truncate,
    /// The job `id` was added with `value`.
    Push,
    /// The job `id` was claimed.
    Claim,
    /// The job `id` waits for its delay.
    Delay,
    /// The job `id` can be claimed again.
    Release,
    /// All items were removed. A map or a set reports its removals first.
    Clear,
    /// The collection was removed.
    Drop,
    /// The peer has installed a snapshot. The following changes of the batch are the difference,
    /// without the states in between.
    Reset,
    /// The collection has changed in a way that no other kind describes. Read it again.
    Reload,
}

impl Handle {
    pub(super) async fn watch<V, K, P>(
        &self,
        prefix: Option<&str>,
        after: Option<&Cursor>,
    ) -> Result<Watch<V, K, P>, Error>
    where
        V: DeserializeOwned + 'static,
        K: DeserializeOwned + 'static,
        P: DeserializeOwned + 'static,
    {
        let (route, prefix) = (self.route("watch")?, prefix.map(str::as_bytes));
        let watcher = self.client.watcher(&route, prefix, after).await?;
        Ok(Watch {
            handle: self.clone(),
            cursor: Cursor::from_peer(watcher.cursor())?,
            watcher,
            pending: Vec::new(),
            decode: change,
        })
    }
}

impl<V, K, P> Watch<V, K, P> {
    /// Waits for the next write or transaction, and returns one or more changes. Cancel-safe.
    ///
    /// # Errors
    /// Those of [`Watch::next`](crate::Watch::next) of the map `kv`, and
    /// [`ErrorKind::TypeMismatch`](crate::ErrorKind::TypeMismatch). The watch never skips a change,
    /// so every later call repeats a mismatch: watch after [`Self::cursor`] with another type.
    pub async fn next(&mut self) -> Result<Vec<Change<V, K, P>>, Error> {
        loop {
            if self.pending.is_empty() {
                self.pending = self.watcher.next_batch().await.map_err(Error::of)?;
            }
            let mut changes = Vec::new();
            for event in &self.pending {
                let data = match event.kind.as_str() {
                    "change" => event.data.as_str(),
                    "reset" => r#"{"type":"reset"}"#,
                    _ => continue,
                };
                let item = serde_json::from_str(data).map_err(|it| Error::foreign(it.to_string()));
                changes.push(self.handle.decode(&item?, self.decode)?);
            }
            self.cursor = Cursor::from_peer(self.watcher.cursor())?;
            self.pending.clear();
            if !changes.is_empty() {
                return Ok(changes);
            }
        }
    }

    /// Returns the position up to which every change has been delivered, for `watch_after`.
    pub fn cursor(&self) -> &Cursor {
        &self.cursor
    }

    /// Returns a tag for the JSON of the collection's types, or `None` at a peer of release 0.1.5
    /// or earlier. Save it with the cursor, and read the items again if a later watch has another.
    pub fn representation(&self) -> Option<&str> {
        self.watcher.representation()
    }
}

impl<V, K, P> fmt::Debug for Watch<V, K, P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watch")
            .field("collection", &self.handle)
            .field("cursor", &self.cursor)
            .finish_non_exhaustive()
    }
}

fn change<V, K, P>(item: &CollectionItem) -> Decoded<Change<V, K, P>>
where
    V: DeserializeOwned + 'static,
    K: DeserializeOwned + 'static,
    P: DeserializeOwned + 'static,
{
    let kind = kind(item.change.as_deref().unwrap_or_default());
    let key = field("key", &item.key, &item.key_base64);
    let (kind, key, end) = match (key, field("key", &item.end, &item.end_base64)) {
        (Ok(key), Ok(end)) => (kind, key, end),
        // A bound need not be a key: the one after a prefix may not be UTF-8.
        _ if kind == ChangeKind::RemoveRange => (ChangeKind::Reload, None, None),
        (Err(why), _) | (_, Err(why)) => return Err(why),
    };
    Ok(Change {
        kind,
        key,
        end,
        priority: field("priority", &item.priority, &item.priority_base64)?,
        value: field("value", &item.value, &item.value_base64)?,
        index: item.index,
        id: item.id,
        size: item.size,
        expired: item.expired == Some(true),
    })
}

fn kind(name: &str) -> ChangeKind {
    match name {
        "put" => ChangeKind::Put,
        "remove" => ChangeKind::Remove,
        "remove_range" => ChangeKind::RemoveRange,
        "insert" => ChangeKind::Insert,
        "truncate" => ChangeKind::Truncate,
        "push" => ChangeKind::Push,
        "claim" => ChangeKind::Claim,
        "delay" => ChangeKind::Delay,
        "release" => ChangeKind::Release,
        "clear" => ChangeKind::Clear,
        "drop" => ChangeKind::Drop,
        "reset" => ChangeKind::Reset,
        // A type of a newer release is a change that this client cannot describe.
        _ => ChangeKind::Reload,
    }
}
