//! A model of each incarnation's durable log, against which recovery is checked.
//!
//! The `commit_quorum` and `promises` checkers rely on this model. It is therefore built only from
//! the submitted and completed disk operations, and not from the state of the core or the store. An
//! operation counts once it and all earlier ones have completed.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use quorate_core::{
    Cursor, DiskId, DiskOp, DiskWrite, Entry, Genesis, GenesisId, GroupId, HardState, Index,
    RecoveredGroup, Term,
};

use crate::util::text::{list, text};

/// One group's durable log, as built from its disk operations.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct DurableLog {
    /// The hard state.
    pub(crate) ballot: HardState,
    /// The accepted history.
    pub(crate) genesis: Option<GenesisId>,
    /// The cursor before the first entry.
    pub(crate) base: Cursor,
    /// The terms of the entries after `base`.
    pub(crate) terms: VecDeque<Term>,
    /// Dissolved histories.
    pub(crate) tombstones: BTreeSet<GenesisId>,
    /// The log's former end, if damage has shortened it. The peer votes as if the log ended there.
    pub(crate) floor: Option<Cursor>,
}

impl DurableLog {
    /// Returns the model of a recovered log.
    pub(crate) fn of(recovered: &RecoveredGroup) -> Self {
        Self {
            ballot: recovered.ballot,
            genesis: recovered.genesis,
            base: recovered.base,
            terms: recovered.entries.iter().map(|entry| entry.term).collect(),
            tombstones: recovered.tombstones.iter().map(|(one, _)| *one).collect(),
            floor: recovered.floor,
        }
    }

    /// Returns the last index it covers.
    pub(crate) fn last(&self) -> Index {
        Index(self.base.index.0 + self.terms.len() as u64)
    }

    /// Returns the term of the last entry.
    fn last_term(&self) -> Term {
        self.terms.back().copied().unwrap_or(self.base.term)
    }

    /// Returns the last cursor it covers.
    fn end(&self) -> Cursor {
        Cursor::new(self.last_term(), self.last())
    }

    /// Returns true if the entry at `cursor` is in the log, is at or below its base, or was lost to
    /// damage but is still protected by the floor.
    pub(crate) fn covers(&self, cursor: Cursor) -> bool {
        let voted_for = self.lacks_its_end() && self.floor.is_some_and(|floor| cursor <= floor);
        if cursor.index <= self.base.index || voted_for {
            return true;
        }
        let offset = cursor.index.0 - self.base.index.0 - 1;
        usize::try_from(offset)
            .ok()
            .and_then(|offset| self.terms.get(offset))
            .is_some_and(|term| *term == cursor.term)
    }

    /// Returns true if the log ends before its floor.
    pub(crate) fn lacks_its_end(&self) -> bool {
        self.floor.is_some_and(|floor| self.end() < floor)
    }

    fn apply(&mut self, write: &DiskWrite) {
        match write {
            DiskWrite::Ballot(hard_state) => self.ballot = *hard_state,
            DiskWrite::Whole => self.floor = None,
            DiskWrite::Taken => {}
            DiskWrite::Genesis(genesis) => {
                self.genesis = Some(genesis.id());
                self.base = Cursor::ZERO;
                self.terms = VecDeque::from([Genesis::CURSOR.term]);
            }
            DiskWrite::Refuse(genesis) | DiskWrite::Dissolve { genesis, .. } => {
                if matches!(write, DiskWrite::Dissolve { .. }) {
                    self.tombstones.insert(*genesis);
                }
                // The log is dropped only if it belongs to that history.
                if self.genesis == Some(*genesis) {
                    self.genesis = None;
                    self.base = Cursor::ZERO;
                    self.terms.clear();
                }
            }
            DiskWrite::Append { previous, entries } => self.append(*previous, entries),
            // The copy replaces the log, because the old segments are then removed.
            DiskWrite::CopyForward { base, entries } => {
                self.rebase(base.cursor, base.genesis, false);
                self.append(base.cursor, entries);
            }
            DiskWrite::Base {
                base,
                genesis,
                keep,
                ..
            } => self.rebase(*base, *genesis, *keep),
        }
    }

    fn append(&mut self, previous: Cursor, entries: &[Entry]) {
        let below = self.base.index.since(previous.index);
        let kept = previous.index.since(self.base.index);
        self.terms
            .truncate(usize::try_from(kept).unwrap_or(usize::MAX));
        let skip = usize::try_from(below).unwrap_or(usize::MAX);
        self.terms
            .extend(entries.iter().skip(skip).map(|entry| entry.term));
    }

    fn rebase(&mut self, base: Cursor, genesis: GenesisId, keep: bool) {
        let gone = base.index.since(self.base.index);
        if !keep || gone > self.terms.len() as u64 {
            self.terms.clear();
        } else {
            self.terms.drain(..usize::try_from(gone).unwrap_or(0));
        }
        self.base = base;
        self.genesis = Some(genesis);
    }
}

/// One incarnation's durable logs and pending disk operations.
#[derive(Clone, Debug, Default)]
pub(crate) struct Synced {
    logs: BTreeMap<GroupId, DurableLog>,
    pending: VecDeque<(DiskOp, bool)>,
    /// Each group's last durable genesis. The peer may not have seen its completion yet.
    durable_genesis: BTreeMap<GroupId, Genesis>,
}

impl Synced {
    /// Returns what is durable of one group.
    pub(crate) fn log(&self, group: GroupId) -> Option<&DurableLog> {
        self.logs.get(&group)
    }

    /// Returns the genesis that is being written, or else the durable genesis of the current log.
    pub(crate) fn founding(&self, group: GroupId) -> Option<&Genesis> {
        let of_group = self
            .pending
            .iter()
            .rev()
            .filter(|(op, _)| op.group == group);
        of_group
            .filter_map(|(op, _)| match &op.write {
                DiskWrite::Genesis(genesis) => Some(genesis),
                _ => None,
            })
            .next()
            .or_else(|| {
                let log = self.logs.get(&group)?;
                let reached = self.durable_genesis.get(&group)?;
                (log.genesis == Some(reached.id())).then_some(reached)
            })
    }

    /// Records a submitted operation.
    pub(crate) fn submitted(&mut self, op: &DiskOp) {
        self.pending.push_back((op.clone(), false));
    }

    /// Records a completion. It takes effect once the group's earlier operations have completed.
    pub(crate) fn finished(&mut self, id: DiskId) {
        let Some((op, done)) = self.pending.iter_mut().find(|(op, _)| op.id == id) else {
            return;
        };
        *done = true;
        let group = op.group;
        let first = |pending: &VecDeque<(DiskOp, bool)>| {
            let first = pending.iter().position(|(op, _)| op.group == group)?;
            pending[first].1.then_some(first)
        };
        while let Some((op, _)) = first(&self.pending).and_then(|first| self.pending.remove(first))
        {
            self.logs.entry(group).or_default().apply(&op.write);
            if let DiskWrite::Genesis(genesis) = op.write {
                self.durable_genesis.insert(group, genesis);
            }
        }
    }

    /// Checks the recovered logs against the durable ones. The error describes what is missing.
    ///
    /// Recovery may find more than was durable, because an operation can reach the disk without
    /// completing. The recovered logs become the new model.
    ///
    /// A `damaged` disk may return less, but never silently: the log keeps its end, or has a floor
    /// at or above it. The hard state must survive.
    pub(crate) fn recovered(
        &mut self,
        found: &[RecoveredGroup],
        damaged: bool,
    ) -> Result<(), String> {
        let pending = std::mem::take(&mut self.pending);
        for (group, log) in &self.logs {
            let Some(recovered) = found.iter().find(|one| one.group == *group) else {
                return Err(text!("recovery finds nothing of {}", group));
            };
            if damaged {
                admitted(log, recovered)?;
            } else {
                compare(log, recovered, *group, &pending)?;
            }
        }
        self.logs = found
            .iter()
            .map(|recovered| (recovered.group, DurableLog::of(recovered)))
            .collect();
        // A genesis may be on the disk even though its write was reported as failed.
        for (op, _) in pending {
            let log = self.logs.get(&op.group);
            if let DiskWrite::Genesis(genesis) = op.write
                && log.is_some_and(|log| log.genesis == Some(genesis.id()))
            {
                self.durable_genesis.insert(op.group, genesis);
            }
        }
        Ok(())
    }
}

/// Checks that recovery reports whatever damage has removed from `durable`.
fn admitted(durable: &DurableLog, recovered: &RecoveredGroup) -> Result<(), String> {
    let found = DurableLog::of(recovered);
    if found.ballot.term < durable.ballot.term {
        return Err(text!(
            "recovery finds {}, but {} was durable",
            found.ballot,
            durable.ballot
        ));
    }
    let reached = found.floor.unwrap_or_default().max(found.end());
    if found.genesis == durable.genesis && reached < durable.end() {
        return Err(text!(
            "recovery hides a loss: the log ended at {}, and now ends at {} with the vote floor {}",
            durable.end(),
            found.end(),
            found.floor
        ));
    }
    Ok(())
}

/// Checks that `recovered` holds everything durable, except what a pending operation replaced.
fn compare(
    durable: &DurableLog,
    recovered: &RecoveredGroup,
    group: GroupId,
    pending: &VecDeque<(DiskOp, bool)>,
) -> Result<(), String> {
    let found = DurableLog::of(recovered);
    if !durable.tombstones.is_subset(&found.tombstones) {
        return Err(format!(
            "recovery loses a tombstone of {}",
            list(&durable.tombstones)
        ));
    }
    // The hard state is stored separately from the log, so either may reach the disk first.
    let mut hard_states = vec![durable.ballot];
    for (op, _) in pending.iter().filter(|(op, _)| op.group == group) {
        if let DiskWrite::Ballot(hard_state) = &op.write {
            hard_states.push(*hard_state);
        }
    }
    // Recovery raises the term to that of the last entry, which the peer must have seen.
    let heard = HardState {
        term: found.last_term(),
        voted_for: None,
    };
    let raised = hard_states.iter().any(|state| state.term < heard.term) && found.ballot == heard;
    if !raised && !hard_states.contains(&found.ballot) {
        return Err(text!(
            "recovery finds {}, which is none of: {}",
            found.ballot,
            list(&hard_states)
        ));
    }
    // Any prefix of the pending log operations may have taken effect, and the last append of that
    // prefix only in part.
    let mut allowed = durable.clone();
    if reaches(&allowed, &found) {
        return Ok(());
    }
    for (op, _) in pending.iter().filter(|(op, _)| op.group == group) {
        if let DiskWrite::Append { previous, entries } = &op.write {
            for kept in 0..=entries.len() {
                let mut torn = allowed.clone();
                torn.append(*previous, &entries[..kept]);
                if reaches(&torn, &found) {
                    return Ok(());
                }
            }
        }
        allowed.apply(&op.write);
        if reaches(&allowed, &found) {
            return Ok(());
        }
    }
    Err(text!(
        "the durable log was {} to {} in {}, but recovery finds {} to {} in {}",
        durable.base,
        durable.last(),
        durable.genesis,
        found.base,
        found.last(),
        found.genesis
    ))
}

/// Returns true if two logs have the same history, base and terms.
fn reaches(expected: &DurableLog, found: &DurableLog) -> bool {
    expected.genesis == found.genesis
        && expected.base == found.base
        && expected.terms == found.terms
}

#[cfg(test)]
mod tests {
    use quorate_core::{Body, Configuration, Member};

    use super::*;

    const GROUP: GroupId = GroupId([7; 16]);

    fn noop(term: u64) -> Entry {
        Entry {
            term: Term(term),
            body: Body::Noop,
        }
    }

    fn append(id: u64, previous: (u64, u64), terms: &[u64]) -> DiskOp {
        DiskOp {
            id: DiskId(id),
            group: GROUP,
            write: DiskWrite::Append {
                previous: Cursor::new(Term(previous.0), Index(previous.1)),
                entries: terms.iter().map(|term| noop(*term)).collect(),
            },
        }
    }

    fn genesis(id: u64) -> DiskOp {
        let voter = Member {
            peer: quorate_core::PeerId([1; 32]),
            incarnation: quorate_core::Incarnation(1),
        };
        DiskOp {
            id: DiskId(id),
            group: GROUP,
            write: DiskWrite::Genesis(Genesis {
                group: GROUP,
                nonce: 1,
                voters: vec![voter],
            }),
        }
    }

    fn found(synced: &Synced, terms: &[u64]) -> Vec<RecoveredGroup> {
        vec![RecoveredGroup {
            group: GROUP,
            genesis: synced.logs[&GROUP].genesis,
            refused: Vec::new(),
            tombstones: Vec::new(),
            founding: None,
            ballot: HardState::default(),
            base: Cursor::ZERO,
            configuration: Configuration::default(),
            entries: terms.iter().map(|term| noop(*term)).collect(),
            floor: None,
        }]
    }

    fn three_durable_two_pending() -> Synced {
        let mut synced = Synced::default();
        for op in [
            genesis(1),
            append(2, (1, 1), &[2, 2]),
            append(3, (2, 3), &[2, 2]),
        ] {
            synced.submitted(&op);
        }
        synced.finished(DiskId(2));
        assert!(
            synced.log(GROUP).is_none(),
            "a completion overtook one before it"
        );
        synced.finished(DiskId(1));
        assert_eq!(synced.log(GROUP).unwrap().last(), Index(3));
        synced
    }

    #[test]
    fn a_torn_append_may_leave_any_part_of_itself() {
        for kept in 0..=2 {
            let mut synced = three_durable_two_pending();
            let terms = [1, 2, 2, 2, 2];
            let found = found(&synced, &terms[..3 + kept]);
            synced.recovered(&found, false).unwrap();
            assert_eq!(synced.log(GROUP).unwrap().last(), Index(3 + kept as u64));
        }
    }

    #[test]
    fn losing_a_synced_entry_or_finding_another_one_is_noticed() {
        for terms in [&[1, 2][..], &[1, 2, 3], &[1, 2, 2, 3], &[1, 2, 2, 2, 2, 2]] {
            let mut synced = three_durable_two_pending();
            let found = found(&synced, terms);
            assert!(
                synced.recovered(&found, false).is_err(),
                "{terms:?} was accepted"
            );
        }
        assert!(three_durable_two_pending().recovered(&[], false).is_err());
    }
}
