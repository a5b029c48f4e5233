//! Checks that a peer's term and log positions are monotonic and correctly ordered.
//!
//! While a peer's process runs, its term, commit index and applied index never decrease, and its
//! vote in a term never changes. Only a state machine failure resets the applied index. A restart
//! may reset the commit index, which is not durable, but not the hard state; the `synced` module
//! checks that. At all times, base <= applied <= commit <= last, and durable <= last.

use quorate_core::{Cursor, GroupView, HardState, Index};

use crate::util::{
    text::{Text, text},
    violation::Found,
};

/// A peer's positions at its last check, for one run of its process.
#[derive(Clone, Hash, Debug, Default)]
pub(crate) struct Cursors {
    hard_state: HardState,
    commit: Index,
    applied: Cursor,
    /// The cursor at which its state started: zero, or that of a checkpoint.
    began: Cursor,
    /// The entry after which its state machine last failed.
    state_lost: Option<Cursor>,
}

impl Cursors {
    /// Records the cursor at which the peer's state starts.
    pub(super) fn begins(&mut self, at: Cursor) {
        self.began = at;
    }

    /// Checks the peer.
    pub(crate) fn observe(&mut self, view: &GroupView<'_>) -> Result<(), Found> {
        let backwards = |what: &str, before: String, after: String| {
            Err(Found::new(
                "monotone",
                format!("the {what} went from {before} to {after}"),
            ))
        };
        let text = |value: &dyn Text| value.text();
        if view.ballot.term < self.hard_state.term {
            return backwards("term", text(&self.hard_state.term), text(&view.ballot.term));
        }
        if view.ballot.term == self.hard_state.term
            && self.hard_state.voted_for.is_some()
            && view.ballot.voted_for != self.hard_state.voted_for
        {
            return backwards("vote", text(&self.hard_state), text(&view.ballot));
        }
        if view.commit < self.commit {
            return backwards("commit index", text(&self.commit), text(&view.commit));
        }
        if view.state_lost != self.state_lost {
            self.state_lost = view.state_lost;
            if view.state_lost.is_some() {
                self.applied = Cursor::ZERO;
            }
        }
        if view.applied.index < self.applied.index {
            return backwards("applied cursor", text(&self.applied), text(&view.applied));
        }
        self.hard_state = view.ballot;
        self.commit = view.commit;
        self.applied = view.applied;
        in_order(view, self.began)
    }
}

fn in_order(view: &GroupView<'_>, began: Cursor) -> Result<(), Found> {
    let last = Index(view.base.index.0 + view.entries.len() as u64);
    // A peer may have no state, or a checkpoint older than its log's base. Its applied index is
    // then below the base until it has restored a snapshot.
    let stateless = [Cursor::ZERO, began].contains(&view.applied);
    // A state that is rebuilt applies evicted entries.
    let is_rebuilt = view.state_lost.is_some();
    let sound = (view.base.index <= view.applied.index || stateless || is_rebuilt)
        && view.applied.index <= view.commit
        && view.commit <= last
        && view.durable <= last
        && view.last.index == last
        && view.last.term <= view.ballot.term;
    if sound {
        return Ok(());
    }
    Err(Found::new(
        "cursors-in-order",
        text!(
            "positions are out of order: base {}, applied {}, commit {}, durable {}, last {}, {} \
             entries, {}",
            view.base,
            view.applied,
            view.commit,
            view.durable,
            view.last,
            view.entries.len(),
            view.ballot
        ),
    ))
}
