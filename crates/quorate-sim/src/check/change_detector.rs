//! A change detector that lets the checkers skip steps that changed nothing.
//!
//! Half of all steps change nothing that a checker looks at: an answer that completes nothing, a
//! settling with nothing to settle. Comparing a few numbers tells them apart. A log's content
//! follows from its cursors, and a configuration from its place in the log, as long as the rules
//! hold; where they do not, the next step that changes a number shows it.

use quorate_core::{Cursor, GenesisId, GroupView, HardState, Index, Role};

/// The numbers of a view.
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
    ballot: HardState,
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
            ballot: view.ballot,
            genesis: view.genesis,
            state_lost: view.state_lost,
            poisoned: view.poisoned.is_some(),
        }
    }
}
