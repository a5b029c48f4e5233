//! The history that this peer takes part in, and how far the local state has followed it.

use std::collections::BTreeMap;

use crate::{
    cursor::{Cursor, Index},
    disk_op::HardState,
    fate::HistoryStatus,
    id::GenesisId,
    invariant::{Checked, ensure},
    raft::Raft,
    time::Time,
};

/// The group's knowledge of its history, apart from the log.
#[derive(Clone, Hash, Debug, Default)]
pub(super) struct History {
    genesis: Option<GenesisId>,
    /// The hard state of a dropped history, kept in case this peer returns to that history.
    dropped_hard_state: HardState,
    /// Whether the history is empty, used or dissolved, according to the state.
    status: HistoryStatus,
    /// Whether the state has begun this history. Until then, its replies belong to the last one.
    has_begun: bool,
    /// The last entry that was applied before the latest machine failure.
    state_lost: Option<Cursor>,
    /// The local time at which each marker was appended.
    markers: BTreeMap<Index, Time>,
}

impl History {
    pub(super) fn genesis(&self) -> Option<GenesisId> {
        self.genesis
    }

    pub(super) fn dropped_hard_state(&self) -> HardState {
        self.dropped_hard_state
    }

    pub(super) fn status(&self) -> HistoryStatus {
        self.status
    }

    pub(super) fn has_begun(&self) -> bool {
        self.has_begun
    }

    pub(super) fn state_lost(&self) -> Option<Cursor> {
        self.state_lost
    }

    pub(super) fn marker_time(&self, index: Index) -> Option<Time> {
        self.markers.get(&index).copied()
    }

    pub(super) fn enter(&mut self, genesis: GenesisId) {
        self.genesis = Some(genesis);
    }

    /// Ends this peer's part in its history, and returns that history.
    pub(super) fn end(&mut self) -> Option<GenesisId> {
        self.genesis.take()
    }

    pub(super) fn keep_hard_state(&mut self, hard_state: HardState) {
        self.dropped_hard_state = hard_state;
    }

    /// Forgets what the state has reported, because the state starts again.
    pub(super) fn restart_state(&mut self) {
        *self = Self {
            genesis: self.genesis,
            dropped_hard_state: self.dropped_hard_state,
            ..Self::default()
        };
    }

    pub(super) fn on_begun(&mut self) {
        self.has_begun = true;
    }

    pub(super) fn on_status(&mut self, status: HistoryStatus) {
        self.status = status;
    }

    pub(super) fn on_state_lost(&mut self, at: Cursor) {
        self.state_lost = Some(at);
    }

    pub(super) fn note_markers(&mut self, now: Time, indexes: impl Iterator<Item = Index>) {
        self.markers.extend(indexes.map(|index| (index, now)));
    }

    pub(super) fn forget_markers(&mut self, upto: Index) {
        while let Some(first) = self.markers.first_entry()
            && *first.key() <= upto
        {
            first.remove();
        }
    }

    pub(super) fn check_invariants(&self, raft: Option<&Raft>) -> Checked {
        ensure(
            self.genesis.is_some() == raft.is_some(),
            "Raft runs exactly while there is a history",
        )?;
        ensure(
            self.genesis.is_some() || !(self.has_begun || self.state_lost.is_some()),
            "no state outlasts its history",
        )?;
        ensure(
            self.has_begun || self.status == HistoryStatus::Empty,
            "only a state of this history gives its status",
        )
    }
}
