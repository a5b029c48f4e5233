//! [`OutboxView`], the last known state with the pending writes on top.
//!
//! The state includes the device's position, so a view applies exactly the writes that the state
//! lacks, whether or not their receipts have arrived. The real machine applies them to a fork.

use std::{collections::BTreeSet, ops::Bound, sync::Arc};

use bytes::Bytes;
use quorate_core::{Body, Term};
use quorate_outbox::Entry;
use quorate_state::{
    Fork, Machine,
    collections::{Key, Test, outbox},
};
use tokio::task::spawn_blocking;

use super::Outbox;
use crate::{
    api::{
        collection::{Collection, codec},
        last_known::LastKnown,
        map::Map,
        set::Set,
    },
    base::position::Position,
    model::{query::ReadError, replay::Replayer, snapshot::Snapshot},
};

/// The term of pending writes. A real term would give their keys revisions that another device's
/// write can get, and a condition on such a revision would hold by accident.
const PENDING: Term = Term(u64::MAX);

/// The last known state with an outbox's pending writes on top. Returned by [`Outbox::view`].
///
/// The revision of a pending key is a placeholder, and [`Outbox::push`] refuses a condition on it.
#[derive(Clone, Debug)]
pub struct OutboxView {
    known: LastKnown,
    state: Snapshot,
    /// The state machine's keys that the pending writes change.
    changed: Arc<BTreeSet<Bytes>>,
}

impl Outbox {
    /// Returns the last known state with the pending writes on top. Needs no quorum. A write whose
    /// condition fails in that state shows its other branch.
    ///
    /// Applies the pending writes on a blocking thread, in addition to the cost of
    /// [`crate::Group::last_known`]. Cancel-safe.
    ///
    /// # Errors
    /// Those of [`crate::Group::last_known`].
    pub async fn view(&self) -> Result<OutboxView, ReadError> {
        let mut writes = self.queue.writes();
        let known = loop {
            let known = self.group.last_known().await?;
            // The list must be newer than the state, to have the state's last write. A write that
            // was dismissed in between could be in neither.
            let before = std::mem::replace(&mut writes, self.queue.writes());
            let is_kept = |id| writes.binary_search_by_key(&id, |it| it.id).is_ok();
            if before.iter().all(|write| is_kept(write.id)) {
                break known;
            }
        };
        let device = outbox::device(&self.queue.device());
        let machine = Arc::clone(&self.group.runs);
        let viewing = spawn_blocking(move || {
            let missing = missing(&writes, &known, &device);
            OutboxView::new(known, machine, missing)
        });
        viewing.await.ok().flatten().ok_or(ReadError::Closed)
    }
}

/// Returns the commands of the writes that `known` does not include.
fn missing(writes: &[Arc<Entry>], known: &LastKnown, device: &outbox::Device) -> Vec<Bytes> {
    // The number alone could be that of a write of a copy of this outbox.
    let last = outbox::position(known.snapshot.state(), device).chain;
    let included = writes.iter().rposition(|it| it.position.chain == last);
    let is_ahead = |it: Position| {
        it.genesis == known.genesis && it.cursor.index > known.snapshot.cursor().index
    };
    let later = writes[included.map_or(0, |at| at + 1)..].iter();
    let missing = later.filter(|write| match &write.receipt {
        Some(receipt) => receipt.refusal.is_none() && receipt.cursor.parse().is_ok_and(is_ahead),
        None => !write.is_withdrawn,
    });
    missing.map(|write| write.payload.clone()).collect()
}

impl OutboxView {
    fn new(known: LastKnown, machine: Arc<dyn Machine>, commands: Vec<Bytes>) -> Option<Self> {
        let fork = Fork::from(known.snapshot.clone());
        let mut replayer = Replayer::new(machine, known.genesis, Some(fork))?;
        replayer.replica.watch(true);
        replayer.replica.report_every_removal(true);
        // The state may be from before the upgrade that every queued write waits for.
        let version = *replayer.replica.machine().versions().end();
        let upgrade = (!commands.is_empty()).then_some(Body::Upgrade { version });
        let commands = commands.into_iter().map(Body::Command);
        let bodies = upgrade.into_iter().chain(commands);
        let entries = bodies.map(|body| quorate_core::Entry {
            term: PENDING,
            body,
        });
        replayer.apply(entries.collect(), false).ok()?;
        let changes = replayer.replica.take_changes().into_iter();
        Some(Self {
            state: Snapshot::new(known.snapshot.cursor(), replayer.replica.tree().clone()),
            changed: Arc::new(changes.map(|change| change.key).collect()),
            known,
        })
    }

    /// Returns `collection` with the pending writes; O(log n). The cursor of the result is that of
    /// the last known state.
    ///
    /// # Errors
    /// [`ReadError::WrongKind`] if the name belongs to another kind of collection.
    pub fn get<C: Collection>(&self, collection: &C) -> Result<C::View, ReadError> {
        self.state.view(collection)
    }

    /// Returns the committed state below the pending writes, with its age.
    pub fn last_known(&self) -> &LastKnown {
        &self.known
    }

    /// Returns true if a pending write changes `collection`, such as a counter.
    pub fn is_pending<C: Collection>(&self, collection: &C) -> bool {
        self.changed_keys(collection).next().is_some()
    }

    /// Returns the keys of `map` that pending writes insert, change or remove, in order.
    ///
    /// # Errors
    /// [`ReadError::Decoding`] if a key is not a `K`.
    pub fn pending_keys<K: Key, V, A>(&self, map: &Map<K, V, A>) -> Result<Vec<K>, ReadError>
    where
        Map<K, V, A>: Collection,
    {
        self.changed_keys(map)
            .map(|it| Ok(codec::key(it)?))
            .collect()
    }

    /// Returns the items of `set` that pending writes insert or remove, in order.
    ///
    /// # Errors
    /// [`ReadError::Decoding`] if an item is not a `K`.
    pub fn pending_items<K: Key, A>(&self, set: &Set<K, A>) -> Result<Vec<K>, ReadError> {
        self.changed_keys(set)
            .map(|it| Ok(codec::key(it)?))
            .collect()
    }

    fn changed_keys<C: Collection>(&self, collection: &C) -> impl Iterator<Item = &[u8]> {
        let prefix = collection.as_handle().prefix(C::KIND, &[]);
        prefix.into_iter().flat_map(|prefix| {
            let from = (Bound::Included(prefix.clone()), Bound::Unbounded);
            let keys = self.changed.range::<Bytes, _>(from);
            keys.map_while(move |key| key.strip_prefix(&prefix[..]))
        })
    }
}

/// Returns true if `test` has the placeholder revision of a pending key.
pub(super) fn tests_pending_revision(test: &Test<'_>) -> bool {
    matches!(
        test,
        Test::Created { revision, .. } | Test::Modified { revision, .. }
            if revision.cursor.term == PENDING
    )
}
