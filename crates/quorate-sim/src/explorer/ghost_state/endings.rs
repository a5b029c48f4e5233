//! The explorer's invariants for split-brain resolution.
//!
//! | Invariant | Meaning |
//! |---|---|
//! | dissolves-downwards | The target history exists, and is used or has the lower id |
//! | dissolved-by-its-own-log | A tombstone matches a dissolve in the history's committed log |
//! | followed-stays | A log with entries after its genesis is dropped only with a tombstone |
//! | acknowledged-stands | An acknowledged write is committed, and no dissolve precedes it |
//! | superseded-never-applies | A write reported as superseded takes effect in no history |
//! | conflict-is-true | Both histories of a conflict have applied a command |
//!
//! Together these invariants ensure that no acknowledged write is lost. A history with such a write
//! is used, the log of a used history never dissolves it, and a host leaves a history only when its
//! log dissolves it. [`super::super::host`] checks what a host must not do after it has stored a
//! tombstone. The fault-free run at the end checks that a conflict is reported, and that only one
//! history remains if there is no conflict.

use quorate_core::{Body, Entry, Genesis, GenesisId, HistoryStatus};

use super::{Facts, GhostState};
use crate::{
    check::dissolved, explorer::host::WriteReply, util::text::text, util::violation::Found,
    workload::machine,
};

impl GhostState {
    /// Returns the status of a history, or `None` if no host has been seen in it.
    pub(in crate::explorer) fn fate(&self, genesis: GenesisId) -> Option<HistoryStatus> {
        let committed = self.histories.get(&genesis)?;
        Some(
            committed
                .last()
                .map_or(HistoryStatus::Empty, |last| last.fate),
        )
    }

    /// Returns the histories in which a write was acknowledged.
    pub(in crate::explorer) fn acknowledged(&self) -> impl Iterator<Item = GenesisId> + '_ {
        self.acknowledged.values().map(|(genesis, _)| *genesis)
    }

    /// Records and checks the reply to a client's write.
    pub(in crate::explorer) fn hear(&mut self, told: WriteReply) -> Result<(), Found> {
        let Some((genesis, cursor)) = told.stands else {
            self.superseded.insert(told.value);
            return self.judge_superseded();
        };
        let place = usize::try_from(cursor.index.0.saturating_sub(1)).unwrap_or(usize::MAX);
        let committed = self.histories.get(&genesis);
        let stands = committed.and_then(|known| known.get(place));
        if !stands.is_some_and(|known| {
            known.trace.term == cursor.term && known.writes == Some(told.value)
        }) {
            let detail = text!(
                "the write of {} is acknowledged at {cursor}, but is not committed there",
                told.value.to_string()
            );
            return Err(Found::new("acknowledged-stands", detail));
        }
        self.acknowledged.insert(told.value, (genesis, cursor));
        Ok(())
    }

    /// Checks that no superseded write is committed, and checks a new dissolve. `fate` is the
    /// history's previous status.
    pub(super) fn judge_end(
        &self,
        genesis: GenesisId,
        fate: Option<HistoryStatus>,
    ) -> Result<(), Found> {
        self.judge_superseded()?;
        let now = self.fate(genesis);
        if let Some(into) = now
            .filter(|_| now != fate)
            .and_then(HistoryStatus::dissolved_into)
        {
            dissolved::judge_end(genesis, into, self.fate(into))?;
        }
        Ok(())
    }

    /// Checks a host's new tombstones, and that it drops a log with entries after the genesis only
    /// with a tombstone.
    pub(super) fn judge_burials(&self, facts: &Facts, before: &Facts) -> Result<(), Found> {
        let new = |tombstone: &(&GenesisId, &GenesisId)| {
            before.me != facts.me || !before.tombstones.contains_key(tombstone.0)
        };
        for (genesis, into) in facts.tombstones.iter().filter(new) {
            dissolved::judge_burial(*genesis, *into, self.fate(*genesis))?;
        }
        let (was, is) = (&before.durable, &facts.durable);
        let left = before.me == facts.me && was.genesis != is.genesis;
        let followed = was.last() > Genesis::CURSOR.index;
        if let Some(genesis) = was.genesis.filter(|_| left && followed)
            && !is.tombstones.contains(&genesis)
        {
            let detail = text!("{} drops {} up to {}", facts.me, genesis, was.last());
            return Err(Found::new("followed-stays", detail));
        }
        Ok(())
    }

    /// Checks that both histories of each conflict that a host reports are used.
    pub(super) fn judge_conflicts(&self, genesis: GenesisId, facts: &Facts) -> Result<(), Found> {
        let used = |genesis| self.fate(genesis).is_some_and(HistoryStatus::is_used);
        let both = |other: &GenesisId| used(genesis) && used(*other);
        if facts.conflicts.iter().all(both) {
            return Ok(());
        }
        let detail = text!("{} reports a false conflict for {}", facts.me, genesis);
        Err(Found::new("conflict-is-true", detail))
    }

    fn judge_superseded(&self) -> Result<(), Found> {
        for (genesis, log) in &self.histories {
            let written = log.iter().filter_map(|known| known.writes);
            if let Some(value) = written
                .into_iter()
                .find(|value| self.superseded.contains(value))
            {
                let detail = text!(
                    "the write of {value} is superseded, but is committed in {}",
                    genesis
                );
                return Err(Found::new("superseded-never-applies", detail));
            }
        }
        Ok(())
    }
}

/// Returns the value that an entry writes, if any. `fate` is the history's status before the entry.
pub(super) fn written(fate: HistoryStatus, entry: &Entry) -> Option<u8> {
    let Body::Command(command) = &entry.body else {
        return None;
    };
    let value = command.last().copied();
    value.filter(|value| {
        fate.dissolved_into().is_none() && machine::insert(&[*value], &[*value]) == *command
    })
}
