//! Priority queues: keys and values, with an index by priority.
//!
//! The index's key is the escaped priority and then an arrival number, which is one more than the
//! last of that priority. Equal priorities therefore leave in order of arrival.

use std::ops::Range;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{
    Collection, End, Kind, OpOutcome, Prioritized, PriorityQueueOp, Raw, RawRange, Refusal,
    command::to_vec,
    encode_key,
    execute::Outcomes,
    layout::{CollectionView, Index},
    registry::Open,
};
use crate::{
    limits,
    machine::{ApplyContext, View},
};

/// Bytes of the arrival number at the end of an index key.
const ARRIVAL: usize = 8;

/// The value of an item in the tree.
#[derive(Serialize, Deserialize)]
pub(super) struct Stored<'a> {
    arrival: u64,
    #[serde(borrow)]
    pub(super) priority: Raw<'a>,
    pub(super) value: Raw<'a>,
}

/// An item that was copied out of the tree.
struct Item {
    arrival: u64,
    parts: Prioritized<Bytes>,
}

pub(super) fn apply(
    cx: &mut ApplyContext<'_>,
    open: &mut Open<'_>,
    op: &PriorityQueueOp<'_>,
    out: &mut Outcomes,
) -> Result<(), Refusal> {
    let queue = open.collection;
    let item = match *op {
        PriorityQueueOp::Get(key) | PriorityQueueOp::Remove(key) => get(cx.view(), queue, key.0),
        PriorityQueueOp::Peek(end) | PriorityQueueOp::Pop(end) => {
            ordered_keys(cx.view(), queue, end)
                .next()
                .and_then(|key| get(cx.view(), queue, key))
        }
        PriorityQueueOp::SetPriority { key, priority } => {
            let old = get(cx.view(), queue, key.0);
            if let Some(old) = &old {
                put(cx, open, key, priority, Raw(&old.parts.value), Some(old))?;
            }
            let previous = old.as_ref().map(|old| Raw(&old.parts.priority));
            return out.push(&OpOutcome::Value(previous));
        }
        PriorityQueueOp::Insert {
            key,
            priority,
            value,
            capacity,
            evict,
        } => {
            let old = get(cx.view(), queue, key.0);
            let full = capacity.filter(|most| old.is_none() && queue.len(cx.view()) >= *most);
            if let (Some(capacity), None) = (full, evict) {
                return Err(Refusal::Full { capacity });
            }
            put(cx, open, key, priority, value, old.as_ref())?;
            old.or_else(|| evict_last(cx, queue, full.and(evict)?))
        }
    };
    if let (PriorityQueueOp::Remove(_) | PriorityQueueOp::Pop(_), Some(item)) = (op, &item) {
        remove(cx, queue, item);
        open.changed = true;
    }
    let parts = item.as_ref().map(|item| item.parts.map(|part| Raw(part)));
    out.push(&OpOutcome::Prioritized(parts))
}

fn order_key(queue: Collection<'_>, priority: &[u8], arrival: u64) -> Vec<u8> {
    queue.index_key(Index::Order, &encode_key(&(priority.to_vec(), arrival)))
}

fn get(view: View<'_>, queue: Collection<'_>, key: &[u8]) -> Option<Item> {
    let bytes = queue.get(view, key)?.to_bytes();
    let stored: Stored<'_> = postcard::from_bytes(&bytes).ok()?;
    Some(Item {
        arrival: stored.arrival,
        parts: Prioritized {
            key: Bytes::copy_from_slice(key),
            priority: bytes.slice_ref(stored.priority.0),
            value: bytes.slice_ref(stored.value.0),
        },
    })
}

fn put(
    cx: &mut ApplyContext<'_>,
    open: &mut Open<'_>,
    Raw(key): Raw<'_>,
    priority: Raw<'_>,
    value: Raw<'_>,
    old: Option<&Item>,
) -> Result<(), Refusal> {
    let queue = open.collection;
    let mut order = order_key(queue, priority.0, u64::MAX);
    if order.len() > limits::KEY {
        return Err(Refusal::Key);
    }
    let unmoved = old.filter(|old| old.parts.priority == priority.0);
    let arrival = unmoved.map_or_else(|| next_arrival(cx.view(), &order), |old| old.arrival);
    let stored = Stored {
        arrival,
        priority,
        value,
    };
    cx.put_own(&queue.own(key), &to_vec(&stored))?;
    open.changed = true;
    if let Some(old) = old {
        cx.remove_hidden(&order_key(queue, &old.parts.priority, old.arrival));
    }
    order.truncate(order.len() - ARRIVAL);
    order.extend_from_slice(&arrival.to_be_bytes());
    Ok(cx.put_hidden(&order, key)?)
}

/// Returns the next arrival number of the priority whose highest index key is `highest`.
fn next_arrival(view: View<'_>, highest: &[u8]) -> u64 {
    let (tree, priority) = (view.tree(), &highest[..highest.len() - ARRIVAL]);
    let rank = tree.rank(highest);
    let before = tree.range(rank.saturating_sub(1)..rank).next();
    let arrival = before.and_then(|(key, _)| key.strip_prefix(priority)?.try_into().ok());
    arrival.map_or(0, |arrival| u64::from_be_bytes(arrival) + 1)
}

fn remove(cx: &mut ApplyContext<'_>, queue: Collection<'_>, item: &Item) {
    cx.remove_own(&queue.own(&item.parts.key));
    cx.remove_hidden(&order_key(queue, &item.parts.priority, item.arrival));
}

/// Removes the newest of the items with the priority at `end`.
fn evict_last(cx: &mut ApplyContext<'_>, queue: Collection<'_>, end: End) -> Option<Item> {
    let view = cx.view();
    let all = queue.index_ranks(view, Index::Order, RawRange::default());
    let ties = ties_at(view, &all, end)?;
    let (_, key) = view.tree().range(ties.end - 1..ties.end).next()?;
    let item = get(view, queue, key.slices().next()?)?;
    remove(cx, queue, &item);
    Some(item)
}

/// Returns the ranks of the index entries that have the priority at one end of `ranks`.
fn ties_at(view: View<'_>, ranks: &Range<u64>, end: End) -> Option<Range<u64>> {
    let rank = match end {
        End::Front => ranks.clone().next()?,
        End::Back => ranks.clone().next_back()?,
    };
    let (key, _) = view.tree().range(rank..rank + 1).next()?;
    Some(view.tree().prefix_ranks(&key[..key.len() - ARRIVAL]))
}

/// Iterates over the keys in the order in which pops at `end` would return them.
fn ordered_keys<'v>(
    view: View<'v>,
    queue: Collection<'_>,
    end: End,
) -> impl Iterator<Item = &'v [u8]> + use<'v> {
    let mut ranks = queue.index_ranks(view, Index::Order, RawRange::default());
    let runs = std::iter::from_fn(move || {
        let run = match end {
            End::Front => Some(ranks.clone()).filter(|all| !all.is_empty())?,
            End::Back => ties_at(view, &ranks, end)?,
        };
        ranks.end = run.start;
        Some(view.tree().range(run))
    });
    // A key is short enough to be stored in one slice.
    runs.flatten().filter_map(|(_, key)| key.slices().next())
}

/// A read-only view of one priority queue.
#[derive(Clone, Debug)]
pub struct PriorityQueueView<'a>(CollectionView<'a>);

impl<'a> PriorityQueueView<'a> {
    /// Returns a view of the priority queue called `name`, or `None` if the name is too long.
    pub fn new(state: View<'a>, name: &str) -> Option<Self> {
        CollectionView::new(state, Kind::PriorityQueue, name).map(Self)
    }

    /// Returns the number of items; O(log n).
    pub fn len(&self) -> u64 {
        self.0.len()
    }

    /// Returns true if the queue has no items.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the item with `key`; O(log n).
    pub fn get(&self, key: &[u8]) -> Option<Prioritized<Bytes>> {
        Some(get(self.0.state, self.0.collection(), key)?.parts)
    }

    /// Returns the item that a pop at `end` would return; O(log n).
    pub fn peek(&self, end: End) -> Option<Prioritized<Bytes>> {
        self.iter(end).next()
    }

    /// Iterates in the order in which pops at `end` would return the items; O(log n) for each.
    pub fn iter(&self, end: End) -> impl Iterator<Item = Prioritized<Bytes>> + use<'a> {
        let queue = self.clone();
        ordered_keys(self.0.state, self.0.collection(), end).filter_map(move |key| queue.get(key))
    }
}
