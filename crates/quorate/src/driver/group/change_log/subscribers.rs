//! The live subscribers of a group, by key prefix, and the memory limit that they share.

use std::{collections::BTreeMap, iter, sync::Arc};

use bytes::Bytes;
use quorate_core::Cursor;
use quorate_state::{Change, PackedChanges};

use super::{
    OVERHEAD,
    buffer::ChangeBuffer,
    routing::{common_length, may_concern, route},
};
use crate::{
    base::broadcast::{Broadcast, Limit, Size},
    limits::{
        ALL_SUBSCRIBERS_BYTES, NOTIFIED_BYTES, NOTIFIED_ENTRIES, SUBSCRIBER_BYTES,
        SUBSCRIBER_CHANGES,
    },
    model::changes::{Batch, ChangesSubscriber, Notification},
};

const LIMIT: Limit = Limit {
    items: SUBSCRIBER_CHANGES,
    bytes: SUBSCRIBER_BYTES,
};

/// The most bytes that [`PackedChanges::get`] copies for one change. It shares larger changes.
const COPIED: usize = (1 << 10) + OVERHEAD;

#[derive(Debug, Default)]
pub(super) struct Subscribers {
    /// The limit on the memory of all queues, if it is to be below [`ALL_SUBSCRIBERS_BYTES`].
    limit: Option<usize>,
    by_prefix: BTreeMap<Bytes, Broadcast<Notification, Cursor>>,
    /// The changes and subscriptions until dropped subscribers are removed. Each removal visits all
    /// subscribers, so as many steps pay for it.
    prune_in: usize,
    /// The most bytes that the queues can have gained since their memory was last measured.
    growth: usize,
}

impl Subscribers {
    pub(super) fn new(limit: Option<usize>) -> Self {
        Self {
            limit,
            ..Self::default()
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_prefix.values().all(Broadcast::is_idle)
    }

    pub(super) fn broadcasts(
        &mut self,
    ) -> impl Iterator<Item = &mut Broadcast<Notification, Cursor>> {
        self.by_prefix.values_mut()
    }

    /// Adds a subscriber for each prefix. Their queues start with the changes of `past` after the
    /// cursor, if one is given.
    pub(super) fn add(
        &mut self,
        prefixes: &[Bytes],
        past: Option<(&ChangeBuffer, Cursor)>,
    ) -> Vec<ChangesSubscriber> {
        self.prune_after(prefixes.len());
        let mut counts = BTreeMap::<Bytes, usize>::new();
        for prefix in prefixes {
            *counts.entry(prefix.clone()).or_default() += 1;
        }
        let late = past.map(|(past, after)| missed(&counts, past, after));
        let late = BTreeMap::from_iter(late.into_iter().flatten().map(|(prefix, changes)| {
            let batches = Vec::from_iter(notifications(&changes, Some(counts[&prefix])));
            (prefix, batches)
        }));
        let subscribe = |prefix: &Bytes| {
            let broadcast = self.by_prefix.entry(prefix.clone());
            let subscriber = broadcast
                .or_insert_with(|| Broadcast::new(LIMIT))
                .subscribe();
            for (batch, size) in late.get(prefix).into_iter().flatten() {
                subscriber.preload(Notification::Changes(Batch::clone(batch)), *size);
                self.growth += size.bytes + size.unshared;
            }
            subscriber
        };
        prefixes.iter().map(subscribe).collect()
    }

    /// Sends the changes to the subscribers that they concern.
    pub(super) fn publish(&mut self, changes: &PackedChanges) {
        if self.by_prefix.is_empty() {
            return;
        }
        self.prune_after(changes.len());
        let wanted = (0..changes.len()).filter(|at| may_concern(&self.by_prefix, changes.key(*at)));
        let wanted = Vec::from_iter(wanted.map(|at| changes.get(at)));
        for (prefix, changes) in route(&self.by_prefix, &wanted) {
            let Some(broadcast) = self.by_prefix.get_mut(&prefix) else {
                continue;
            };
            for (batch, size) in notifications(&changes, None) {
                let last = batch[batch.len() - 1].cursor;
                broadcast.push_sized(&Notification::Changes(batch), size, &last);
                self.growth += size.bytes + size.unshared * broadcast.subscribers();
            }
        }
    }

    /// Empties the longest queues if all queues together come near their limit. Their subscribers
    /// learn that they have missed the changes up to `latest`.
    pub(super) fn enforce_limit(&mut self, latest: Cursor) {
        let limit = self.limit.unwrap_or(usize::MAX).min(ALL_SUBSCRIBERS_BYTES);
        let step = limit / 4;
        if self.growth < step {
            return;
        }
        self.growth = 0;
        let memory = |it: &Self| it.by_prefix.values().map(Broadcast::memory).sum::<usize>();
        let mut longest = limit;
        while memory(self) > limit - step {
            longest = longest * 3 / 4;
            for broadcast in self.by_prefix.values_mut() {
                broadcast.break_off_above(longest, &latest);
            }
        }
    }

    fn prune_after(&mut self, steps: usize) {
        self.prune_in = self.prune_in.saturating_sub(steps);
        if self.prune_in == 0 {
            self.by_prefix.retain(|_, broadcast| {
                broadcast.prune();
                self.prune_in += broadcast.subscribers();
                broadcast.subscribers() > 0
            });
        }
    }
}

/// Returns the buffered changes after a cursor, for each of the prefixes.
fn missed<V>(
    prefixes: &BTreeMap<Bytes, V>,
    past: &ChangeBuffer,
    after: Cursor,
) -> BTreeMap<Bytes, Vec<Change>> {
    let ends = prefixes.keys().next().zip(prefixes.keys().next_back());
    let common = ends.map_or(&[][..], |(a, b)| &a[..common_length(a, b)]);
    // The comparison rules out most keys faster than a search would.
    let is_near = |key: &[u8]| key.starts_with(common) || key.first() == Some(&u8::MAX);
    let late = past.after(after.index, |key| {
        is_near(key) && may_concern(prefixes, key)
    });
    route(prefixes, &Vec::from_iter(late))
}

/// Cuts changes into batches of whole entries.
pub(super) fn batches(changes: &[Change]) -> Arc<[Batch]> {
    let batches = notifications(changes, None);
    batches.map(|(batch, _)| batch).collect()
}

/// As [`batches`], with their sizes. `copied_for` is the number of subscribers for which alone the
/// changes were copied from the buffer.
fn notifications(
    mut changes: &[Change],
    copied_for: Option<usize>,
) -> impl Iterator<Item = (Batch, Size)> {
    iter::from_fn(move || {
        let (mut size, mut length, mut copied) = (Size::of::<Notification>(0, 0), 0, 0);
        for entry in changes.chunk_by(|a, b| a.cursor == b.cursor) {
            let bytes: usize = entry.iter().map(cost).sum();
            if length > 0 && (size.items == NOTIFIED_ENTRIES || size.bytes + bytes > NOTIFIED_BYTES)
            {
                break;
            }
            (size.items, size.bytes) = (size.items + 1, size.bytes + bytes);
            copied += entry.iter().map(cost_of_copy).sum::<usize>();
            length += entry.len();
        }
        size.unshared += copied_for.map_or(0, |subscribers| copied / subscribers);
        let batch;
        (batch, changes) = changes.split_at(length);
        (length > 0).then(|| (Batch::from(batch), size))
    })
}

fn cost(change: &Change) -> usize {
    change.key.len() + change.value.as_ref().map_or(0, Bytes::len) + OVERHEAD
}

fn cost_of_copy(change: &Change) -> usize {
    match cost(change) {
        small if small <= COPIED => small,
        _ => size_of::<Change>(),
    }
}
