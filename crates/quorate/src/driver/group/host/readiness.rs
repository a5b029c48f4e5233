//! The check that decides whether a group's state may answer local reads.
//!
//! The commit index is not stored, so a restarted peer has only its latest checkpoint until a
//! leader tells it how much of its log is committed. A new peer has nothing, and a peer whose
//! machine panicked rebuilds its state. Each of these states would deny acknowledged writes, or
//! return an older value than this peer returned before.
//!
//! Invariant: the state is ready only after it has reached a commit index that a current leader
//! reported since this peer started, and every index that this peer has applied since. Losing the
//! quorum later does not change that: the state is then stale, but it never moves backwards.
//!
//! Rejected alternative: ready once the recovered log is applied. A peer applies entries that a
//! quorum of other peers holds before its own fsync ends, so after a crash its log can end before
//! the last entry that it served.

use quorate_core::{DivergenceState, GenesisId, GroupView, Index};

/// Tracks whether the state may answer local reads.
#[derive(Debug, Default)]
pub(super) struct Readiness {
    genesis: Option<GenesisId>,
    /// Whether the log has matched a leader's log in this history.
    matched: bool,
    /// The lowest applied index that may be served.
    floor: Index,
    ready: bool,
}

impl Readiness {
    pub(super) fn is_ready(&self) -> bool {
        self.ready
    }

    /// Updates the verdict at the end of a driver turn.
    pub(super) fn observe(&mut self, view: &GroupView<'_>) {
        if self.genesis != view.genesis {
            *self = Self {
                genesis: view.genesis,
                ..Self::default()
            };
        }
        if !self.matched && view.is_log_caught_up() {
            self.matched = true;
            self.floor = self.floor.max(view.commit);
        }
        self.floor = self.floor.max(view.applied.index);
        // A disputed state applies nothing more, and an operator needs local reads to choose one.
        let disputed = matches!(view.divergence(), Some((DivergenceState::Disputed, _)));
        self.ready = self.matched && (view.applied.index >= self.floor || disputed);
    }

    /// Records that the state, which had applied `applied`, is lost and will be rebuilt.
    pub(super) fn lost_state(&mut self, applied: Index) {
        self.floor = self.floor.max(applied);
        self.suspend();
    }

    /// Withdraws the verdict until the next [`Self::observe`], because the state starts over.
    pub(super) fn suspend(&mut self) {
        self.ready = false;
    }
}
