//! A change detector that lets the checkers skip steps that changed nothing.
//!
//! Half of all steps change nothing that a checker reads, such as a reply that completes nothing or
//! an empty `settle`. Comparing a few numbers detects those steps. While the invariants hold, the
//! cursors determine the log's content, and the index determines the configuration. If an invariant
//! is broken, the next step that changes a number reveals it.

use quorate_core::{Cursor, GenesisId, GroupView, HardState, Index, Role};

/// The fields of a view whose change triggers the checkers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct ChangeDetector {
    base: Cursor,
    last: Cursor,
    entries: usize,
    durable: Index,
    commit: Index,
    applied: Cursor,
    configuration: Index,
    uncommitted_bytes: usize,
    staged_bytes: usize,
    waiting: usize,
    snapshots: usize,
    role: Role,
    hard_state: HardState,
    genesis: Option<GenesisId>,
    state_lost: Option<Cursor>,
    poisoned: bool,
}

impl ChangeDetector {
    #[inline(always)]
    pub(super) fn at(view: &GroupView<'_>) -> Self {
        Self {
            base: view.base,
            last: view.last,
            entries: view.entries.len(),
            durable: view.durable,
            commit: view.commit,
            applied: view.applied,
            configuration: view.configuration_index,
            uncommitted_bytes: view.uncommitted_bytes,
            staged_bytes: view.staged_bytes,
            waiting: view.waiting,
            snapshots: view.snapshots().len(),
            role: view.role,
            hard_state: view.ballot,
            genesis: view.genesis,
            state_lost: view.state_lost,
            poisoned: view.poisoned.is_some(),
        }
    }
}
