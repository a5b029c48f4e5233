//! The keys of a collection in the group's tree.
//!
//! ```text
//! 1 kind length name key    an item; the key of a list or a queue is a position or an id
//! 2 0 name                  the registry's record: kind, last write, a queue's next ids
//! 2 1 length name key       a map key's revisions and lease, if version 2 wrote it last
//! 2 2 length name order     a priority queue's keys, by priority and arrival
//! 2 3 length name id        a claimed job's lease and deliveries
//! 2 4 length name id        the deliveries of a job that was given back
//! 2 5 length name id        the deliveries of a job that waits for its delay (version 3)
//! 2 6 length name           present if the collection holds JSON (version 3)
//! 2 7 and 2 8 device ...    outboxes (see `outbox.rs`; version 3)
//! 2 9 device                a retired device (see `unstable/devices.rs`; version 4)
//! 2 16.. ...                leases (see `lease/records.rs`)
//! ```
//!
//! An index key has the same length as its item's key, so both fit the tree's limit or neither.

use std::ops::Range;

use serde::de::DeserializeOwned;

use super::{Cause, End, Kind, Raw, RawRange, Refusal, command::to_vec, event::Note};
use crate::{
    limits,
    machine::{ApplyContext, Items, View},
    space::{INDEX, MACHINE},
    tree::ValueRef,
};

/// The start of the registry's keys.
pub(super) const REGISTRY: [u8; 2] = [INDEX, 0];

/// The first byte of the key of a change that is a [`Note`].
pub(super) const NOTE: u8 = 0xff;

/// A hidden index of a collection.
#[derive(Clone, Copy)]
pub(super) enum Index {
    Metadata = 1,
    Order = 2,
    Claimed = 3,
    Released = 4,
    Delayed = 5,
    Json = 6,
}

/// The kind and the valid name of a collection, from which its keys follow.
#[derive(Clone, Copy, Debug)]
pub(super) struct Collection<'a> {
    pub(super) kind: Kind,
    pub(super) name: &'a str,
}

impl<'a> Collection<'a> {
    pub(super) fn new(kind: Kind, name: &'a str) -> Result<Self, Refusal> {
        match name.len() {
            ..=limits::NAME => Ok(Self { kind, name }),
            _ => Err(Refusal::Name),
        }
    }

    fn key(self, head: &[u8], key: &[u8]) -> Vec<u8> {
        [head, &[self.name.len() as u8], self.name.as_bytes(), key].concat()
    }

    /// Returns the tree's key of an item.
    pub(super) fn own(self, key: &[u8]) -> Vec<u8> {
        self.key(&[MACHINE, self.kind as u8], key)
    }

    /// Returns the machine's key of an item, which changes and leases use.
    pub(super) fn item_key(self, key: &[u8]) -> Vec<u8> {
        self.key(&[self.kind as u8], key)
    }

    /// Returns the tree's key of an index entry.
    pub(super) fn index_key(self, index: Index, key: &[u8]) -> Vec<u8> {
        self.key(&[INDEX, index as u8], key)
    }

    /// Turns the tree's key of an item into the key of its index entry.
    pub(super) fn make_index_key(index: Index, own: &mut [u8]) {
        own[..2].copy_from_slice(&[INDEX, index as u8]);
    }

    /// Returns the number of bytes before the item's key, in the tree's key of an item or an index.
    pub(super) fn head_len(self) -> usize {
        3 + self.name.len()
    }

    pub(super) fn get<'v>(self, view: View<'v>, key: &[u8]) -> Option<ValueRef<'v>> {
        view.get_own(&self.own(key))
    }

    pub(super) fn len(self, view: View<'_>) -> u64 {
        count(&self.ranks(view, RawRange::default()))
    }

    /// Returns the tree's ranks of the items in `range`.
    pub(super) fn ranks(self, view: View<'_>, range: RawRange<'_>) -> Range<u64> {
        ranks(view, &self.own(&[]), range)
    }

    /// Returns the tree's ranks of the index entries in `range`.
    pub(super) fn index_ranks(
        self,
        view: View<'_>,
        index: Index,
        range: RawRange<'_>,
    ) -> Range<u64> {
        ranks(view, &self.index_key(index, &[]), range)
    }

    /// Iterates over the items or index entries with these ranks.
    pub(super) fn items<'v>(self, view: View<'v>, ranks: Range<u64>) -> Items<'v> {
        view.at_ranks(ranks).strip(self.head_len() - 1)
    }

    /// As [`Self::items`], starting at either end.
    pub(super) fn items_from<'v>(
        self,
        view: View<'v>,
        ranks: Range<u64>,
        from: End,
    ) -> impl Iterator<Item = (&'v [u8], ValueRef<'v>)> + use<'v> {
        let forwards = (from == End::Front).then(|| self.items(view, ranks.clone()));
        let backwards = (from == End::Back).then(|| reversed(view, ranks, self.head_len() - 1));
        let forwards = forwards.into_iter().flatten();
        forwards.chain(backwards.into_iter().flatten())
    }

    /// Removes a range of a map's or a set's items, and returns their number.
    pub(super) fn remove_range(
        self,
        cx: &mut ApplyContext<'_>,
        range: RawRange<'_>,
        cause: Cause,
    ) -> u64 {
        let ranks = self.ranks(cx.view(), range);
        let count = count(&ranks);
        match cx.reportable_removals() {
            Some(most) if count > most => {
                self.note(cx, &Note::RangeRemoved { range, count });
            }
            Some(_) => {
                let items = cx.view().at_ranks(ranks.clone());
                for key in items.map(|(key, _)| key.to_vec()).collect::<Vec<_>>() {
                    if cause != Cause::Removed {
                        self.note(cx, &Note::Cause(cause, Raw(&key)));
                    }
                    cx.report_with(|| (key, None));
                }
            }
            None => {}
        }
        cx.remove_ranks(ranks);
        count
    }

    pub(super) fn clear_indexes(self, cx: &mut ApplyContext<'_>) {
        let indexes: &[Index] = match self.kind {
            Kind::Map => &[Index::Metadata],
            Kind::PriorityQueue => &[Index::Order],
            Kind::Queue => &[Index::Claimed, Index::Released, Index::Delayed],
            Kind::Set | Kind::List | Kind::Cell | Kind::Once | Kind::Counter => &[],
        };
        for index in indexes {
            cx.remove_ranks(self.index_ranks(cx.view(), *index, RawRange::default()));
        }
    }

    /// Reports `note` to the collection's watchers.
    pub(super) fn note(self, cx: &mut ApplyContext<'_>, note: &Note<'_>) {
        cx.report_with(|| (self.key(&[NOTE, self.kind as u8], &[]), Some(to_vec(note))));
    }
}

/// A collection in one state: the base of the public views.
#[derive(Clone, Debug)]
pub(super) struct CollectionView<'a> {
    pub(super) state: View<'a>,
    kind: Kind,
    name: Box<str>,
}

impl<'a> CollectionView<'a> {
    pub(super) fn new(state: View<'a>, kind: Kind, name: &str) -> Option<Self> {
        let name = Collection::new(kind, name).ok()?.name.into();
        Some(Self { state, kind, name })
    }

    pub(super) fn collection(&self) -> Collection<'_> {
        Collection {
            kind: self.kind,
            name: &self.name,
        }
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<ValueRef<'a>> {
        self.collection().get(self.state, key)
    }

    pub(super) fn len(&self) -> u64 {
        self.collection().len(self.state)
    }

    pub(super) fn ranks(&self, start: &[u8], end: Option<&[u8]>) -> Range<u64> {
        let range = RawRange::new(start, end);
        self.collection().ranks(self.state, range)
    }

    pub(super) fn items(
        &self,
        ranks: Range<u64>,
        from: End,
    ) -> impl Iterator<Item = (&'a [u8], ValueRef<'a>)> + use<'a> {
        self.collection().items_from(self.state, ranks, from)
    }
}

pub(super) fn count(ranks: &Range<u64>) -> u64 {
    ranks.end - ranks.start
}

/// Decodes a record that this module has written.
pub(super) fn record<T: DeserializeOwned>(value: ValueRef<'_>) -> Option<T> {
    postcard::from_bytes(&value.in_one_piece()).ok()
}

fn ranks(view: View<'_>, prefix: &[u8], range: RawRange<'_>) -> Range<u64> {
    let tree = view.tree();
    let rank = |key: &[u8]| tree.rank(&[prefix, key].concat());
    let all = match range.end {
        None if range.start.0.is_empty() => return tree.prefix_ranks(prefix),
        None => tree.prefix_ranks(prefix),
        Some(end) => 0..rank(end.0),
    };
    rank(range.start.0).min(all.end)..all.end
}

/// Iterates over the items with these ranks in descending order.
fn reversed(
    view: View<'_>,
    mut ranks: Range<u64>,
    strip: usize,
) -> impl Iterator<Item = (&[u8], ValueRef<'_>)> {
    // The tree only iterates forwards, so runs are taken from the end and reversed. Each run is
    // twice as long as the last, which bounds both the lookups and the unused items.
    let mut length = 8_u64;
    let runs = std::iter::from_fn(move || {
        length = length.saturating_mul(2);
        let run = ranks.end.saturating_sub(length).max(ranks.start)..ranks.end;
        ranks.end = run.start;
        (!run.is_empty()).then(|| view.at_ranks(run).strip(strip).collect::<Vec<_>>())
    });
    runs.flat_map(|run| run.into_iter().rev())
}
