//! The registry: which name belongs to which kind of collection.
//!
//! The first write to a collection adds its record. A map that was only written under machine
//! version 1 has no record, and exists as long as it has items.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{
    Collection, Declaration, Kind, Refusal, Revision,
    command::to_vec,
    layout::{Index, REGISTRY, record},
    split_key,
};
use crate::{
    limits,
    machine::{ApplyContext, View},
    space::MACHINE,
};

/// A collection of a group.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct CollectionInfo {
    /// The collection's name.
    pub name: String,
    /// The collection's kind.
    pub kind: Kind,
    /// The number of items. A cell or a counter has one item once it is set.
    pub len: u64,
    /// Whether the collection is recorded to hold JSON, so that HTTP clients may write it.
    pub holds_json: bool,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Record {
    kind: Kind,
    /// The last write. A map records its first write instead, because each of its keys has a
    /// revision, and a third write per insert would slow it down.
    modified: Revision,
    /// The id of a queue's next job.
    pub(super) next_id: u64,
    /// The lowest id of a queue that has never been claimed.
    pub(super) unclaimed_from: u64,
}

impl Record {
    fn new(kind: Kind, modified: Revision) -> Self {
        Self {
            kind,
            modified,
            next_id: 0,
            unclaimed_from: 0,
        }
    }
}

/// A collection during one operation.
pub(super) struct Open<'a> {
    pub(super) collection: Collection<'a>,
    pub(super) record: Record,
    /// Set by an operation that writes.
    pub(super) changed: bool,
}

/// As [`checked`], through the replica's [`crate::known_map::KnownMap`].
fn cached(cx: &mut ApplyContext<'_>, it: Collection<'_>) -> Result<Option<Record>, Refusal> {
    if it.kind != Kind::Map {
        return checked(cx.view(), it);
    }
    let known = cx.known_map().filter(|known| known.name == it.name);
    if let Some(created) = known.and_then(|known| known.created) {
        return Ok(Some(Record::new(Kind::Map, created)));
    }
    let record = checked(cx.view(), it)?;
    if let Some(known) = cx.known_map() {
        it.name.clone_into(&mut known.name);
        known.created = record.map(|record| record.modified);
    }
    Ok(record)
}

/// Runs an operation on a collection unless its name belongs to another kind, and records a write.
pub(super) fn with(
    cx: &mut ApplyContext<'_>,
    kind: Kind,
    name: &str,
    operation: impl FnOnce(&mut ApplyContext<'_>, &mut Open<'_>) -> Result<(), Refusal>,
) -> Result<(), Refusal> {
    let collection = Collection::new(kind, name)?;
    let existing = cached(cx, collection)?;
    let mut open = Open {
        collection,
        record: existing.unwrap_or(Record::new(kind, Revision::ZERO)),
        changed: false,
    };
    operation(cx, &mut open)?;
    if open.changed && (kind != Kind::Map || existing.is_none()) {
        open.record.modified = cx.revision();
        with_key(name, |key| cx.put_hidden(key, &to_vec(&open.record)))?;
    }
    Ok(())
}

/// Applies a declaration, and returns whether the collection existed.
pub(super) fn declare(
    cx: &mut ApplyContext<'_>,
    kind: Kind,
    name: &str,
    declaration: Declaration,
) -> Result<bool, Refusal> {
    let mut existed = true;
    with(cx, kind, name, |cx, open| {
        if holds_json(cx.view(), name) {
            return Ok(());
        }
        existed = kind_of(cx.view(), name).is_some();
        match (declaration, existed) {
            (Declaration::RequireJson | Declaration::CreateJson, true) => {
                return Err(Refusal::NotJson);
            }
            (Declaration::RequireJson, false) | (Declaration::Create, true) => return Ok(()),
            (Declaration::Create, false) => {}
            (Declaration::CreateJson | Declaration::MarkJson, _) => {
                cx.put_hidden(&open.collection.index_key(Index::Json, &[]), &[])?;
            }
        }
        open.changed = true;
        Ok(())
    })?;
    Ok(existed)
}

pub(super) fn remove(cx: &mut ApplyContext<'_>, collection: Collection<'_>) {
    cx.remove_hidden(&collection.index_key(Index::Json, &[]));
    with_key(collection.name, |key| cx.remove_hidden(key));
    if let Some(known) = cx.known_map() {
        known.clear();
    }
}

/// Builds the record's key on the stack, because every operation needs it.
fn with_key<T>(name: &str, work: impl FnOnce(&[u8]) -> T) -> T {
    let mut key = [0; REGISTRY.len() + limits::NAME];
    let key = &mut key[..REGISTRY.len() + name.len()];
    let (head, rest) = key.split_at_mut(REGISTRY.len());
    head.copy_from_slice(&REGISTRY);
    rest.copy_from_slice(name.as_bytes());
    work(key)
}

pub(super) fn get(view: View<'_>, name: &str) -> Option<Record> {
    Collection::new(Kind::Map, name).ok()?;
    record(with_key(name, |key| view.get_own(key))?)
}

fn has_map_items(view: View<'_>, name: &str) -> bool {
    Collection::new(Kind::Map, name).is_ok_and(|map| view.tree().first(&map.own(&[])).is_some())
}

fn checked(view: View<'_>, collection: Collection<'_>) -> Result<Option<Record>, Refusal> {
    match get(view, collection.name) {
        Some(record) if record.kind != collection.kind => {
            Err(Refusal::WrongKind { found: record.kind })
        }
        None if collection.kind != Kind::Map && has_map_items(view, collection.name) => {
            Err(Refusal::WrongKind { found: Kind::Map })
        }
        record => Ok(record),
    }
}

/// Checks that `name` is unused or belongs to a collection of this kind; O(log n).
///
/// # Errors
///
/// [`Refusal::Name`] or [`Refusal::WrongKind`].
pub fn check_kind(view: View<'_>, kind: Kind, name: &str) -> Result<(), Refusal> {
    checked(view, Collection::new(kind, name)?).map(|_| ())
}

/// Returns the kind of the collection with this name, if there is one; O(log n).
pub fn kind_of(view: View<'_>, name: &str) -> Option<Kind> {
    let registered = get(view, name).map(|record| record.kind);
    registered.or_else(|| has_map_items(view, name).then_some(Kind::Map))
}

/// Returns true if the collection with this name is recorded to hold JSON; O(log n).
pub fn holds_json(view: View<'_>, name: &str) -> bool {
    let is_marked = |it: Collection<'_>| view.get_own(&it.index_key(Index::Json, &[])).is_some();
    Collection::new(Kind::Map, name).is_ok_and(is_marked)
}

/// Returns the last write to a collection; O(log n). Returns `None` if the collection does not
/// exist or is a map, whose keys have their own revisions.
pub fn modified(view: View<'_>, name: &str) -> Option<Revision> {
    let record = get(view, name).filter(|record| record.kind != Kind::Map)?;
    Some(record.modified)
}

/// Returns the number of items of a collection, or 0 if there is none of this kind; O(log n).
pub fn len(view: View<'_>, kind: Kind, name: &str) -> u64 {
    Collection::new(kind, name).map_or(0, |collection| collection.len(view))
}

/// Returns all collections, ordered by name; O(log n) for each.
pub fn list(view: View<'_>) -> Vec<CollectionInfo> {
    let tree = view.tree();
    let registered = tree.prefix(&REGISTRY).filter_map(|(key, value)| {
        let name = std::str::from_utf8(&key[REGISTRY.len()..]).ok()?;
        Some((name, record::<Record>(value)?.kind))
    });
    let mut kinds: BTreeMap<&str, Kind> = registered.collect();
    let mut maps = tree.prefix_ranks(&[MACHINE, Kind::Map as u8]);
    while let Some((key, _)) = view.at_ranks(maps.clone()).next()
        && let Some((kind, name, _)) = split_key(key)
    {
        kinds.insert(name, kind);
        maps.start += Collection { kind, name }.len(view);
    }
    let info = |(name, kind): (&str, Kind)| CollectionInfo {
        name: name.to_owned(),
        kind,
        len: Collection { kind, name }.len(view),
        holds_json: holds_json(view, name),
    };
    kinds.into_iter().map(info).collect()
}
