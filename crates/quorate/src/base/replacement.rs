//! The diff between a replaced state and its replacement, for change subscribers.
//!
//! The driver only clones the two trees, which is O(1). The differences are computed in slices on a
//! blocking thread when a subscriber needs them. That thread also frees the trees, so neither the
//! driver nor the subscriber's task does O(state size) work.
//!
//! A slice has copies of its values, so the subscribers that wait at the same key share it.

use std::{
    collections::HashMap,
    fmt,
    pin::Pin,
    sync::{Arc, Mutex, Weak},
};

use bytes::Bytes;
use quorate_core::Cursor;
use quorate_env::unstable::Locked as _;
use quorate_state::{Change, View, tree::Tree};
use tokio::{runtime::Handle, sync::watch};

use super::prefixes::Prefixes;
use crate::limits::{NOTIFIED_BYTES, SLICE_DIFFERENCES};

/// The replacement of one state by another.
pub(crate) struct Replacement {
    /// The old state, and the new state at `anchor`.
    trees: Option<(Tree, Tree)>,
    from: Cursor,
    anchor: Cursor,
    /// Whether the new state belongs to another history than the old one.
    new_history: bool,
    runtime: Handle,
    /// The slices that subscribers wait for or have yet to take, by prefixes and first key.
    pending: Mutex<HashMap<(Prefixes, Bytes), Weak<Computed>>>,
}

/// Has a slice once that is computed.
type Computed = watch::Receiver<Option<Slice>>;

/// Yields a slice, or `None` if the runtime is shutting down.
pub(crate) type PendingSlice = Pin<Box<dyn Future<Output = Option<Slice>> + Send + Sync>>;

/// Some of the differences, in key order.
#[derive(Clone, Default, Debug)]
pub(crate) struct Slice {
    /// The differences, as changes made at the anchor.
    pub(crate) changes: Arc<[Change]>,
    /// The key at which the next slice starts, or `None` in the last slice.
    pub(crate) next: Option<Bytes>,
}

impl Replacement {
    /// Records that the state `after`, at `anchor`, has replaced the state `before`, at `from`. The
    /// trees are compared and freed on `runtime`.
    pub(crate) fn new(
        (before, from): (Tree, Cursor),
        (after, anchor): (Tree, Cursor),
        runtime: Handle,
    ) -> Self {
        Self {
            trees: Some((before, after)),
            from,
            anchor,
            new_history: false,
            runtime,
            pending: Mutex::default(),
        }
    }

    /// Marks the new state as belonging to another history.
    pub(crate) fn in_new_history(mut self) -> Self {
        self.new_history = true;
        self
    }

    /// Merges this replacement with the one that followed it.
    pub(crate) fn then(&self, later: &Self) -> Self {
        let trees = self.trees.as_ref().zip(later.trees.as_ref());
        Self {
            trees: trees.map(|((before, _), (_, after))| (before.clone(), after.clone())),
            from: self.from,
            anchor: later.anchor,
            new_history: self.new_history || later.new_history,
            runtime: later.runtime.clone(),
            pending: Mutex::default(),
        }
    }

    /// Returns the last cursor that the old state had applied.
    pub(crate) fn from(&self) -> Cursor {
        self.from
    }

    /// Returns the cursor of the new state.
    pub(crate) fn anchor(&self) -> Cursor {
        self.anchor
    }

    /// Returns true if the history has changed, so that old cursors do not apply to the new state.
    pub(crate) fn is_new_history(&self) -> bool {
        self.new_history
    }

    /// Starts to compute one slice of the differences under `prefixes`, from the key `from`.
    pub(crate) fn compare(self: &Arc<Self>, prefixes: Prefixes, from: Bytes) -> PendingSlice {
        let computed = self.share(prefixes, from);
        Box::pin(async move {
            let mut own = Computed::clone(&computed);
            own.wait_for(Option::is_some).await.ok()?.clone()
        })
    }

    fn share(self: &Arc<Self>, prefixes: Prefixes, from: Bytes) -> Arc<Computed> {
        let mut pending = self.pending.locked();
        let id = (prefixes.clone(), from.clone());
        if let Some(shared) = pending.get(&id).and_then(Weak::upgrade) {
            return shared;
        }
        // Removing taken slices only when the map is full keeps the cost per slice constant.
        if pending.len() == pending.capacity() {
            pending.retain(|_, slice| slice.strong_count() > 0);
            let kept = pending.len();
            pending.reserve(kept);
        }
        let (this, (sender, computed)) = (Arc::clone(self), watch::channel(None));
        let compute = move || drop(sender.send(Some(this.slice(&prefixes, &from))));
        drop(self.runtime.spawn_blocking(compute));
        let computed = Arc::new(computed);
        pending.insert(id, Arc::downgrade(&computed));
        computed
    }

    fn slice(&self, prefixes: &Prefixes, from: &[u8]) -> Slice {
        let Some((before, after)) = &self.trees else {
            return Slice::default();
        };
        let (mut changes, mut next, mut bytes) = (Vec::new(), None, 0);
        let differences = prefixes.iter().flat_map(|prefix| {
            let start = from.max(&prefix[..]);
            let later = View::new(before).differences_from(View::new(after), start);
            later.take_while(move |item| item.key.starts_with(prefix))
        });
        for difference in differences {
            let value = difference.new.map(|value| value.to_bytes());
            bytes += difference.key.len() + value.as_ref().map_or(0, Bytes::len);
            changes.push(Change {
                cursor: self.anchor,
                key: Bytes::copy_from_slice(difference.key),
                value,
            });
            if changes.len() >= SLICE_DIFFERENCES || bytes >= NOTIFIED_BYTES {
                // The smallest key after this one.
                next = Some([difference.key, &[0]].concat().into());
                break;
            }
        }
        let changes = changes.into();
        Slice { changes, next }
    }
}

impl Drop for Replacement {
    fn drop(&mut self) {
        let trees = self.trees.take();
        // Freeing the last reference to a state is slow, so it runs in a detached blocking task.
        drop(self.runtime.spawn_blocking(move || drop(trees)));
    }
}

impl fmt::Debug for Replacement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Replacement")
            .field("from", &self.from)
            .field("anchor", &self.anchor)
            .finish_non_exhaustive()
    }
}
