//! Maps: keys and values, ordered by the keys' encodings.
//!
//! Machine version 3 stores a key's revisions and lease in the trailer of its item. Version 2
//! stores them in a hidden item, which version 3 reads until the key's next write removes it. A key
//! never has both, so an upgrade needs no sweep. A header inside the value could not be told apart
//! from a value of an earlier version.

use serde::{Deserialize, Serialize};

use super::{
    Cause, Collection, End, Kind, MapOp, MapOutcome, Metadata, OpOutcome, Raw, RawRange, Refusal,
    Revision, TREE_2_VERSION,
    event::Note,
    execute::Outcomes,
    layout::{CollectionView, Index, count, record},
    lease::{self, LeaseId},
    registry::Open,
};
use crate::{
    limits,
    machine::{ApplyContext, Items, View},
    tree::{Value, ValueRef, Written},
};

/// The stored form of [`Metadata`].
#[derive(Clone, Copy, Serialize, Deserialize)]
struct Stored {
    modified: Revision,
    created: Created,
    lease: Option<LeaseId>,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
enum Created {
    /// By the last write, which saves storing its revision twice.
    WhenModified,
    At(Revision),
    UnderVersion1,
}

impl Stored {
    /// Three varints for each revision, one for the lease, and two tags.
    const MAX_LEN: usize = 7 * 10 + 2;

    fn encode(self, buffer: &mut [u8; Self::MAX_LEN]) -> &[u8] {
        postcard::to_slice(&self, buffer).expect("the buffer fits the longest encoding")
    }

    /// Returns the record in the trailer of `value`.
    fn in_trailer(value: ValueRef<'_>) -> Option<Self> {
        postcard::from_bytes(value.trailer()).ok()
    }

    /// Returns the record in the hidden item of `key`.
    fn in_hidden_item(view: View<'_>, map: Collection<'_>, key: &[u8]) -> Option<Self> {
        record(view.get_own(&map.index_key(Index::Metadata, key))?)
    }

    /// Returns the record after a write at `modified` to a key that had the record `old`.
    fn after(old: Option<Self>, existed: bool, modified: Revision, lease: NewLease) -> Self {
        let created = match old.and_then(Self::created) {
            Some(revision) => Created::At(revision),
            None if existed => Created::UnderVersion1,
            None => Created::WhenModified,
        };
        let lease = match lease {
            NewLease::Keep => old.and_then(|old| old.lease),
            NewLease::Set(lease) => lease,
        };
        Self {
            modified,
            created,
            lease,
        }
    }

    fn created(self) -> Option<Revision> {
        match self.created {
            Created::WhenModified => Some(self.modified),
            Created::At(revision) => Some(revision),
            Created::UnderVersion1 => None,
        }
    }
}

const _: () = assert!(Stored::MAX_LEN <= limits::TRAILER);

/// The lease that a write gives to its key.
#[derive(Clone, Copy)]
enum NewLease {
    Keep,
    Set(Option<LeaseId>),
}

pub(super) fn apply(
    cx: &mut ApplyContext<'_>,
    open: &mut Open<'_>,
    op: &MapOp<'_>,
    out: &mut Outcomes,
) -> Result<(), Refusal> {
    let map = open.collection;
    match *op {
        MapOp::Insert { key, value } => put(cx, open, (key, value), NewLease::Set(None), |old| {
            out.push_previous(old)
        })?,
        MapOp::Put {
            key,
            value,
            expiry,
            if_absent,
        } => {
            if if_absent && let Some(existing) = map.get(cx.view(), key.0) {
                return out.push_previous(Some(existing));
            }
            // The write must not fail after the key is attached. `attach` checks the key.
            if value.0.len() as u64 > limits::VALUE {
                return Err(Refusal::Value);
            }
            let lease = expiry.map(|expiry| lease::attach(cx, expiry, &map.item_key(key.0)));
            let lease = NewLease::Set(lease.transpose()?);
            put(cx, open, (key, value), lease, |old| out.push_previous(old))?
        }
        MapOp::Remove { key } => push_previous(out, remove(cx, open, key)),
        MapOp::CompareExchange { key, expect, value } => {
            if out.push_if_unexpected(map.get(cx.view(), key.0), expect)? {
                return Ok(());
            }
            match value {
                Some(value) => put(cx, open, (key, value), NewLease::Keep, |_| ())?,
                None => drop(remove(cx, open, key)),
            }
            out.push_swapped(value)
        }
        MapOp::Extend(ref items) => {
            let mut new = 0;
            for &item in items {
                new += u64::from(put(cx, open, item, NewLease::Set(None), |old| {
                    old.is_none()
                })?);
            }
            out.push(&OpOutcome::Count(new))
        }
        MapOp::RemoveMany(ref keys) => {
            let removed = keys.iter().filter_map(|key| remove(cx, open, *key));
            out.push(&OpOutcome::Count(removed.count() as u64))
        }
        MapOp::RemoveRange(range) => {
            cx.remove_ranks(map.index_ranks(cx.view(), Index::Metadata, range));
            let count = map.remove_range(cx, range, Cause::Removed);
            open.changed = count > 0;
            out.push(&OpOutcome::Count(count))
        }
        MapOp::Get(key) => {
            let entry = entry(cx.view(), map, key.0);
            let entry = entry.map(|(value, metadata)| (value.in_one_piece(), metadata));
            let entry = entry.as_ref().map(|(value, it)| (Raw(value), *it));
            out.push(&OpOutcome::Entry(entry))
        }
        MapOp::Range { range, from, limit } => read_range(cx.view(), map, range, from, limit, out),
    }
}

fn push_previous(out: &mut Outcomes, previous: Option<Value>) -> Result<(), Refusal> {
    let previous = previous.filter(|_| out.needs_values());
    let previous = previous.map(Value::into_bytes);
    out.push(&OpOutcome::Map(MapOutcome::Previous(
        previous.as_deref().map(Raw),
    )))
}

/// Writes a key, and returns the result of calling `previous` with its previous value. The caller
/// has attached the key to its new lease.
fn put<T>(
    cx: &mut ApplyContext<'_>,
    open: &mut Open<'_>,
    (Raw(key), Raw(value)): (Raw<'_>, Raw<'_>),
    new_lease: NewLease,
    previous: impl FnOnce(Option<ValueRef<'_>>) -> T,
) -> Result<T, Refusal> {
    let (map, mut result) = (open.collection, None);
    let previous = |old: Option<ValueRef<'_>>| result = Some(previous(old));
    let old = match cx.collections_version() {
        ..TREE_2_VERSION => put_two_items(cx, map, (key, value), new_lease, previous),
        TREE_2_VERSION.. => put_one_item(cx, map, (key, value), new_lease, previous),
    }?;
    open.changed = true;
    if let (NewLease::Set(None), Some(lease)) = (new_lease, old.and_then(|old| old.lease)) {
        lease::detach(cx, lease, &map.item_key(key));
    }
    Ok(result.expect("a write that succeeds has seen the previous value"))
}

/// Writes a value and its hidden item, and returns the key's previous record.
fn put_two_items(
    cx: &mut ApplyContext<'_>,
    map: Collection<'_>,
    (key, value): (&[u8], &[u8]),
    lease: NewLease,
    previous: impl FnOnce(Option<ValueRef<'_>>),
) -> Result<Option<Stored>, Refusal> {
    let (mut own, mut existed, mut old) = (map.own(key), false, None);
    cx.replace_own(&own, value, |found| {
        existed = found.is_some();
        previous(found);
    })?;
    let (modified, buffer) = (cx.revision(), &mut [0; Stored::MAX_LEN]);
    Collection::make_index_key(Index::Metadata, &mut own);
    cx.update_hidden(&own, |found| {
        old = found.and_then(record);
        Stored::after(old, existed, modified, lease).encode(buffer)
    })?;
    Ok(old)
}

/// Writes a value with its trailer, and returns the key's previous record.
fn put_one_item(
    cx: &mut ApplyContext<'_>,
    map: Collection<'_>,
    (key, value): (&[u8], &[u8]),
    lease: NewLease,
    previous: impl FnOnce(Option<ValueRef<'_>>),
) -> Result<Option<Stored>, Refusal> {
    let (own, modified, mut old) = (map.own(key), cx.revision(), None);
    let (buffer, mut is_older) = (&mut [0; Stored::MAX_LEN], false);
    cx.update_item(&own, |found| {
        previous(found);
        old = found.and_then(Stored::in_trailer);
        is_older = found.is_some() && old.is_none();
        let trailer = Stored::after(old, found.is_some(), modified, lease).encode(buffer);
        (!is_older).then_some(Written { value, trailer })
    })?;
    if is_older {
        old = Stored::in_hidden_item(cx.view(), map, key);
        let trailer = Stored::after(old, true, modified, lease).encode(buffer);
        cx.update_item(&own, |_| Some(Written { value, trailer }))?;
        cx.remove_hidden(&map.index_key(Index::Metadata, key));
    }
    Ok(old)
}

fn remove(cx: &mut ApplyContext<'_>, open: &mut Open<'_>, Raw(key): Raw<'_>) -> Option<Value> {
    let map = open.collection;
    let (previous, stored) = take(cx, map, key)?;
    open.changed = true;
    if let Some(lease) = stored.and_then(|stored| stored.lease) {
        lease::detach(cx, lease, &map.item_key(key));
    }
    Some(previous)
}

/// Removes a key as expired.
pub(super) fn expire(cx: &mut ApplyContext<'_>, map: Collection<'_>, key: &[u8]) {
    map.note(cx, &Note::Cause(Cause::Expired, Raw(&map.item_key(key))));
    take(cx, map, key);
}

/// Removes a key's item and its hidden item, and returns its value and its record.
fn take(
    cx: &mut ApplyContext<'_>,
    map: Collection<'_>,
    key: &[u8],
) -> Option<(Value, Option<Stored>)> {
    let last = |value: ValueRef<'_>| (value.to_value(), Stored::in_trailer(value));
    let (value, mut stored) = cx.remove_item(&map.own(key), last)?;
    if stored.is_none() {
        stored = Stored::in_hidden_item(cx.view(), map, key);
        cx.remove_hidden(&map.index_key(Index::Metadata, key));
    }
    Some((value, stored))
}

fn read_range(
    view: View<'_>,
    map: Collection<'_>,
    range: RawRange<'_>,
    from: End,
    limit: u32,
    out: &mut Outcomes,
) -> Result<(), Refusal> {
    let (mut items, mut room) = (Vec::new(), limits::OUTCOME as u64);
    let found = map.items_from(view, map.ranks(view, range), from);
    for (key, value) in found.take(limit as usize) {
        // Each of the two lengths takes at most three bytes.
        let size = key.len() as u64 + value.len() + 6;
        room = room.checked_sub(size).ok_or(Refusal::OutcomeTooLarge)?;
        items.push((key, value.in_one_piece()));
    }
    let items = items.iter().map(|(key, value)| (Raw(key), Raw(value)));
    out.push(&OpOutcome::Items(items.collect()))
}

/// Returns a key's value and its metadata, which is empty if the key is from machine version 1.
pub(super) fn entry<'v>(
    view: View<'v>,
    map: Collection<'_>,
    key: &[u8],
) -> Option<(ValueRef<'v>, Metadata)> {
    let value = map.get(view, key)?;
    let stored = Stored::in_trailer(value).or_else(|| Stored::in_hidden_item(view, map, key));
    let metadata = stored.map_or_else(Metadata::default, |stored| Metadata {
        created: stored.created(),
        modified: Some(stored.modified),
        lease: stored.lease,
    });
    Some((value, metadata))
}

/// Returns the modified revisions of the keys in `range` that have one, in no particular order.
pub(super) fn revisions<'v>(
    view: View<'v>,
    map: Collection<'_>,
    range: RawRange<'_>,
) -> impl Iterator<Item = Revision> + use<'v> {
    let items = map.items(view, map.ranks(view, range));
    let hidden = map.items(view, map.index_ranks(view, Index::Metadata, range));
    let stored = items.filter_map(|(_, value)| Stored::in_trailer(value));
    let stored = stored.chain(hidden.filter_map(|(_, value)| record(value)));
    stored.map(|stored| stored.modified)
}

/// A read-only view of one map.
#[derive(Clone, Debug)]
pub struct MapView<'a>(CollectionView<'a>);

impl<'a> MapView<'a> {
    /// Returns a view of the map called `name`, or `None` if the name is too long.
    pub fn new(state: View<'a>, name: &str) -> Option<Self> {
        CollectionView::new(state, Kind::Map, name).map(Self)
    }

    /// Returns the value of `key`; O(log n).
    pub fn get(&self, key: &[u8]) -> Option<ValueRef<'a>> {
        self.0.get(key)
    }

    /// Returns true if the map has `key`; O(log n).
    pub fn contains_key(&self, key: &[u8]) -> bool {
        self.get(key).is_some()
    }

    /// Returns the revisions and the lease of `key`, or `None` if it is absent; O(log n).
    pub fn metadata(&self, key: &[u8]) -> Option<Metadata> {
        self.entry(key).map(|(_, metadata)| metadata)
    }

    /// Returns the value of `key` with its metadata, in one lookup less than two calls take.
    pub fn entry(&self, key: &[u8]) -> Option<(ValueRef<'a>, Metadata)> {
        entry(self.0.state, self.0.collection(), key)
    }

    /// Returns the number of items; O(log n).
    pub fn len(&self) -> u64 {
        self.0.len()
    }

    /// Returns true if the map has no items.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the number of items in [`Self::range`]; O(log n).
    pub fn count(&self, start: &[u8], end: Option<&[u8]>) -> u64 {
        count(&self.0.ranks(start, end))
    }

    /// Iterates over all items in the order of their keys' encodings.
    pub fn iter(&self) -> Items<'a> {
        self.prefix(b"")
    }

    /// Iterates over the items whose keys' encodings begin with `prefix`.
    pub fn prefix(&self, prefix: &[u8]) -> Items<'a> {
        let (state, map) = (self.0.state, self.0.collection());
        map.items(state, state.tree().prefix_ranks(&map.own(prefix)))
    }

    /// Iterates over the items whose keys' encodings are `from` or greater.
    pub fn from_key(&self, from: &[u8]) -> Items<'a> {
        self.range(from, None)
    }

    /// Iterates over the items whose encoded keys are at least `start` and less than `end`, in
    /// ascending order. Costs O(log n) to start and O(1) per item.
    pub fn range(&self, start: &[u8], end: Option<&[u8]>) -> Items<'a> {
        let ranks = self.0.ranks(start, end);
        self.0.collection().items(self.0.state, ranks)
    }

    /// Iterates over the same items as [`Self::range`], in descending order.
    pub fn range_rev(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
    ) -> impl Iterator<Item = (&'a [u8], ValueRef<'a>)> + use<'a> {
        self.0.items(self.0.ranks(start, end), End::Back)
    }
}
