//! The live subscribers of a group, by key prefix, and the memory limit that they share.

use std::{
    collections::BTreeMap,
    iter,
    sync::{Arc, Weak},
};

use bytes::Bytes;
use quorate_core::Cursor;
use quorate_state::{Change, PackedChanges};

use super::{OVERHEAD, buffer::ChangeBuffer, routing::Routes};
use crate::{
    base::broadcast::{Broadcast, Limit, Size},
    base::prefixes::Prefixes,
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
    by_prefix: BTreeMap<Prefixes, Broadcast<Notification, Cursor>>,
    routes: Routes,
    shared: SharedBatches,
    /// The changes and subscriptions until dropped subscribers are removed. Each removal visits all
    /// subscribers, so as many steps pay for it.
    prune_in: usize,
    /// The most bytes that the queues can have gained since their memory was last measured.
    growth: usize,
}

/// The batches of the subscriptions with several prefixes, and their bytes.
///
/// Thousands of different subscriptions may have one prefix in common. Adding up their queues would
/// count each value that often, so a batch counts here instead, for as long as it exists.
#[derive(Debug, Default)]
struct SharedBatches(Vec<(Weak<[Change]>, usize)>);

impl SharedBatches {
    fn add(&mut self, batch: &Batch, bytes: usize) {
        // Pruning only a full vector keeps the cost per batch constant.
        if self.0.len() == self.0.capacity() {
            self.prune();
            self.0.reserve(self.0.len());
        }
        self.0.push((Arc::downgrade(batch), bytes));
    }

    fn prune(&mut self) {
        self.0.retain(|(batch, _)| batch.strong_count() > 0);
        self.0.shrink_to(2 * self.0.len());
    }

    fn memory(&mut self) -> usize {
        self.prune();
        self.0.iter().map(|(_, bytes)| bytes).sum()
    }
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

    /// Adds a subscriber for each set of prefixes. Their queues start with the changes of `past`
    /// after the cursor, if one is given.
    pub(super) fn add(
        &mut self,
        sets: &[Prefixes],
        past: Option<(&ChangeBuffer, Cursor)>,
    ) -> Vec<ChangesSubscriber> {
        self.prune_after(sets.iter().map(|prefixes| prefixes.len()).sum());
        let mut subscribers = Vec::new();
        let mut positions = BTreeMap::<&Prefixes, Vec<usize>>::new();
        for prefixes in sets {
            self.routes.insert(prefixes);
            positions
                .entry(prefixes)
                .or_default()
                .push(subscribers.len());
            let broadcast = self.by_prefix.entry(prefixes.clone());
            subscribers.push(
                broadcast
                    .or_insert_with(|| Broadcast::new(LIMIT))
                    .subscribe(),
            );
        }
        let Some((past, after)) = past else {
            return subscribers;
        };
        let routes = Routes::from_iter(sets);
        for delivery in routes.route(&missed(&routes, past, after)) {
            let late = delivery
                .recipients
                .iter()
                .flat_map(|prefixes| &positions[prefixes]);
            let late = Vec::from_iter(late.map(|at| &subscribers[*at]));
            for (batch, size) in notifications(&delivery.changes, Some(late.len())) {
                if delivery.recipients.iter().any(has_several) {
                    self.shared.add(&batch, size.bytes);
                }
                for subscriber in &late {
                    subscriber.preload(Notification::Changes(Batch::clone(&batch)), size);
                    self.growth += size.bytes + size.unshared;
                }
            }
        }
        subscribers
    }

    /// Sends the changes to the subscribers that they concern.
    pub(super) fn publish(&mut self, changes: &PackedChanges) {
        if self.by_prefix.is_empty() {
            return;
        }
        self.prune_after(changes.len());
        let wanted = (0..changes.len()).filter(|at| self.routes.may_concern(changes.key(*at)));
        let wanted = Vec::from_iter(wanted.map(|at| changes.get(at)));
        for delivery in self.routes.route(&wanted) {
            for (batch, size) in notifications(&delivery.changes, None) {
                if delivery.recipients.iter().any(has_several) {
                    self.shared.add(&batch, size.bytes);
                }
                self.growth += size.bytes;
                let last = batch[batch.len() - 1].cursor;
                let notification = Notification::Changes(batch);
                for prefixes in &delivery.recipients {
                    if let Some(broadcast) = self.by_prefix.get_mut(prefixes) {
                        broadcast.push_sized(&notification, size, &last);
                        self.growth += size.unshared * broadcast.subscribers();
                    }
                }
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
        let mut longest = limit;
        while longest > 0 && self.memory() > limit - step {
            longest = longest * 3 / 4;
            for broadcast in self.by_prefix.values_mut() {
                broadcast.break_off_above(longest, &latest);
            }
        }
    }

    fn memory(&mut self) -> usize {
        let queues = self.by_prefix.iter().map(|(prefixes, broadcast)| {
            let size = broadcast.memory();
            if has_several(prefixes) {
                size.unshared
            } else {
                size.unshared + size.bytes
            }
        });
        queues.sum::<usize>() + self.shared.memory()
    }

    fn prune_after(&mut self, steps: usize) {
        self.prune_in = self.prune_in.saturating_sub(steps);
        if self.prune_in == 0 {
            self.by_prefix.retain(|prefixes, broadcast| {
                broadcast.prune();
                self.prune_in += broadcast.subscribers();
                if broadcast.subscribers() == 0 {
                    self.routes.remove(prefixes);
                }
                broadcast.subscribers() > 0
            });
        }
    }
}

fn has_several(prefixes: &Prefixes) -> bool {
    prefixes.len() > 1
}

/// Returns the buffered changes after a cursor that may concern `routes`.
fn missed(routes: &Routes, past: &ChangeBuffer, after: Cursor) -> Vec<Change> {
    let common = routes.common_prefix();
    // The comparison rules out most keys faster than a search would.
    let is_near = |key: &[u8]| key.starts_with(common) || key.first() == Some(&u8::MAX);
    past.after(after.index, |key| is_near(key) && routes.may_concern(key))
        .collect()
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
