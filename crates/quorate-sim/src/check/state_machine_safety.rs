//! Checks State Machine Safety: each peer's state at an index equals a model that applied the
//! committed log up to that index.
//!
//! A model replica applies entries as they commit. Each peer's replica is compared with it on: the
//! outcome of each command, the digest of each snapshot that it serves or installs, its live items
//! at regular intervals, and its digest at the end of the run.
//!
//! A lagging peer is compared at its own index. For that, the model keeps its recent entries and a
//! snapshot every few entries. A snapshot after every entry would avoid replaying those few, but
//! each snapshot makes the next write copy nodes, and old states are rarely needed.

use std::collections::{BTreeMap, VecDeque};

use quorate_core::{
    Applied, Body, Configuration, Cursor, Digest, Entry, GenesisId, HistoryStatus, Index,
    StateDone, StateOp,
};

use quorate_state::{ClientLimits, Replica, tree::Tree};

use crate::{
    trace::hash_applied,
    util::{
        hash::Rolling,
        text::{bytes, text},
        violation::Found,
    },
    workload::{
        machine::{self, BuiltIn},
        subject::{NO_PANIC, Tested},
    },
};

/// For how many entries back the model can reconstruct its state.
const WINDOW: u64 = 2_048;

/// The number of entries between the model's snapshots. A state in between is rebuilt by replaying
/// from the previous snapshot.
const STRIDE: u64 = 32;

/// How many entries a replica applies between two comparisons of its live state.
const INTERVAL: u64 = 128;

/// The model: a replica that has applied the committed log.
#[derive(Debug)]
pub(crate) struct StateModel {
    model: Replica,
    applied: Cursor,
    status: HistoryStatus,
    /// Snapshots of the model, every `STRIDE` entries. The first is at or before the window's
    /// start.
    states: VecDeque<Replica>,
    /// The entries after the first snapshot.
    entries: VecDeque<Entry>,
    /// The outcome of each command, hashed, by index from 1.
    outcomes: Vec<u128>,
    digests: BTreeMap<Index, Digest>,
    /// The last state that was rebuilt for a comparison. Usually all peers need the same one in
    /// turn.
    made: Option<Replica>,
    /// The committed configurations, in order.
    configurations: Vec<(Index, Configuration)>,
    compared: u64,
    missed: u64,
}

impl StateModel {
    /// Starts with the empty state of a history.
    pub(crate) fn new(
        genesis: GenesisId,
        limits: ClientLimits,
        tested: Option<&Tested>,
        built_in: BuiltIn,
    ) -> Self {
        let mut model = machine::replica_of_model(tested, built_in, limits);
        model.execute(StateOp::Begin { genesis });
        Self {
            states: VecDeque::from([model.clone()]),
            model,
            applied: Cursor::ZERO,
            status: HistoryStatus::Empty,
            entries: VecDeque::new(),
            outcomes: Vec::new(),
            digests: BTreeMap::new(),
            made: None,
            configurations: Vec::new(),
            compared: 0,
            missed: 0,
        }
    }

    /// Replaces the empty state with the first state of a recovered history.
    pub(crate) fn start_from(&mut self, first: &quorate_state::new_history::FirstState) {
        let (state, index) = (first.state.clone(), first.state.anchor.index);
        self.model.begin_from(first.genesis, Some(state), index);
        self.states = VecDeque::from([self.model.clone()]);
        (self.applied, self.status) = (first.state.anchor, HistoryStatus::Used);
        self.outcomes = vec![0; usize::try_from(index.0).unwrap_or(0)];
        self.configurations = vec![(index, first.configuration.clone())];
    }

    /// Returns the state after the last committed entry.
    pub(crate) fn replica(&self) -> &Replica {
        &self.model
    }

    /// Returns how many digests were compared, and how many could not be.
    pub(crate) fn counts(&self) -> (u64, u64) {
        (self.compared, self.missed)
    }

    /// Returns the committed configurations, in order.
    pub(crate) fn configurations(&self) -> impl DoubleEndedIterator<Item = &Configuration> {
        self.configurations
            .iter()
            .map(|(_, configuration)| configuration)
    }

    /// Returns the history's status.
    pub(crate) fn fate(&self) -> HistoryStatus {
        self.status
    }

    /// Returns the committed configuration in effect at `index`, with the index of its entry.
    pub(crate) fn configuration_at(&self, index: Index) -> Option<(Index, &Configuration)> {
        // This runs after every step, and the latest configuration is usually the answer.
        let mut latest = self.configurations.iter().rev();
        let (at, configuration) = latest.find(|(at, _)| *at <= index)?;
        Some((*at, configuration))
    }

    /// Applies the next committed entry, and returns its result.
    pub(crate) fn commit(&mut self, cursor: Cursor, entry: &Entry) -> Result<Applied, Found> {
        if let Body::Configuration(configuration) = &entry.body {
            self.configurations
                .push((cursor.index, configuration.without_holds()));
        }
        let done = self.model.execute(StateOp::Apply {
            first: cursor,
            entries: vec![entry.clone()].into(),
            outcomes: true,
        });
        let applied = match done {
            Some(StateDone::Applied {
                last,
                outcomes,
                fate,
                ..
            }) if last == cursor => {
                if fate != self.status.after(&entry.body) {
                    let detail = text!(
                        "entry {cursor} changes the history's status from {} to {}",
                        self.status,
                        fate
                    );
                    return Err(Found::new("state-machine", detail));
                }
                self.status = fate;
                outcomes
            }
            Some(StateDone::Failed { text, .. }) => return Err(Found::new(NO_PANIC, text)),
            done => {
                return Err(Found::new(
                    "state-machine",
                    text!("the model did not apply entry {cursor}: {}", done),
                ));
            }
        };
        let [applied] = applied.as_slice() else {
            return Err(Found::new(
                "state-machine",
                text!(
                    "the model must give one result for entry {cursor}, but gives {}",
                    applied
                ),
            ));
        };
        self.applied = cursor;
        self.outcomes.push(hash_of(applied));
        self.keep(entry);
        Ok(applied.clone())
    }

    /// Stores an applied entry, and a snapshot of the model every `STRIDE` entries.
    fn keep(&mut self, entry: &Entry) {
        self.entries.push_back(entry.clone());
        if !self.applied.index.0.is_multiple_of(STRIDE) {
            return;
        }
        self.states.push_back(self.model.clone());
        let oldest = Index(self.applied.index.0.saturating_sub(WINDOW));
        while let Some(next) = self.states.get(1)
            && next.applied().index <= oldest
        {
            let gone = next.applied().index.since(self.first());
            self.entries.drain(..usize::try_from(gone).unwrap_or(0));
            self.states.pop_front();
        }
    }

    /// Returns the index of the first snapshot. The stored entries start after it.
    fn first(&self) -> Index {
        let first = self.states.front();
        first.map_or(Index(0), |state| state.applied().index)
    }

    /// Returns the model's state at `cursor`, if that is within the window.
    fn state_at(&self, cursor: Cursor) -> Option<Replica> {
        if cursor == self.applied {
            return Some(self.model.clone());
        }
        let oldest = self.applied.index.0.saturating_sub(WINDOW);
        if cursor.index.0 <= oldest || cursor.index > self.applied.index {
            return None;
        }
        let after = |state: &Replica| state.applied().index <= cursor.index;
        let place = self.states.partition_point(after).checked_sub(1)?;
        let mut state = self.states[place].clone();
        let skip = usize::try_from(state.applied().index.since(self.first())).ok()?;
        let count = usize::try_from(cursor.index.since(state.applied().index)).ok()?;
        for entry in self.entries.iter().skip(skip).take(count) {
            // One by one, as the model itself did.
            state.execute(StateOp::Apply {
                first: Cursor::new(entry.term, state.applied().index.next()),
                entries: vec![entry.clone()].into(),
                outcomes: false,
            });
        }
        (state.applied() == cursor).then_some(state)
    }

    /// Returns the model's digest at `cursor`, if it still has that state.
    fn digest_at(&mut self, cursor: Cursor) -> Option<Digest> {
        if let Some(digest) = self.digests.get(&cursor.index) {
            return Some(*digest);
        }
        let digest = self.state_at(cursor)?.peek_tree().digest();
        self.digests.insert(cursor.index, digest);
        Some(digest)
    }

    fn compare(&mut self, cursor: Cursor, digest: Digest, what: &str) -> Result<(), Found> {
        match self.digest_at(cursor) {
            None => {
                self.missed += 1;
                Ok(())
            }
            Some(expected) if expected == digest => {
                self.compared += 1;
                Ok(())
            }
            Some(expected) => Err(Found::new(
                "state-is-the-fold-of-the-log",
                text!(
                    "{what} at {cursor} has the digest {}, but the log gives {}",
                    digest,
                    expected
                ),
            )),
        }
    }

    /// Compares a state with the model's, item by item. Digests would make both sides hash their
    /// changes, so they are compared only for snapshots and at the end.
    fn compare_live(&mut self, cursor: Cursor, tree: &Tree) -> Result<(), Found> {
        if self.made.as_ref().map(Replica::applied) != Some(cursor) {
            self.made = self.state_at(cursor);
        }
        let Some(model) = &self.made else {
            self.missed += 1;
            return Ok(());
        };
        let expected = model.peek_tree();
        let Some(difference) = expected.differences(tree).with_trailers().next() else {
            self.compared += 1;
            return Ok(());
        };
        Err(Found::new(
            "state-is-the-fold-of-the-log",
            format!(
                "the state at {cursor} differs from the log's at the key {}",
                bytes(difference.key)
            ),
        ))
    }

    /// Checks a replica right after it has executed an operation.
    pub(crate) fn observe(
        &mut self,
        replica: &Replica,
        before: Cursor,
        done: &StateDone,
    ) -> Result<(), Found> {
        match done {
            StateDone::Applied { last, outcomes, .. } => {
                self.compare_outcomes(*last, outcomes)?;
                if last.index.0 / INTERVAL > before.index.0 / INTERVAL {
                    self.compare_live(*last, &replica.peek_tree())?;
                }
                Ok(())
            }
            StateDone::Cut { anchor, .. } => {
                // Cache the digest now, because the peer may hash its snapshot after the window has
                // passed.
                self.digest_at(*anchor);
                Ok(())
            }
            StateDone::Hashed {
                anchor,
                digest: Some(digest),
            } if has_one_digest(&self.model) => self.compare(*anchor, *digest, "the snapshot"),
            StateDone::Installed {
                restored: Some(restored),
                ..
            }
            | StateDone::Begun {
                restored: Some(restored),
                ..
            } => {
                self.compare(
                    restored.anchor,
                    replica.peek_tree().digest(),
                    "the restored state",
                )?;
                let expected = self.configuration_at(restored.anchor.index);
                let expected = expected.map(|(_, configuration)| configuration);
                if expected == Some(&restored.configuration.without_holds()) {
                    return Ok(());
                }
                Err(Found::new(
                    "state-is-the-fold-of-the-log",
                    text!(
                        "the snapshot at {} has {}, but the log gives {}",
                        restored.anchor,
                        restored.configuration,
                        expected
                    ),
                ))
            }
            _ => Ok(()),
        }
    }

    /// Compares a replica's live state at `applied`.
    pub(crate) fn observe_state(
        &mut self,
        applied: Cursor,
        replica: &Replica,
    ) -> Result<(), Found> {
        self.compare(
            applied,
            replica.peek_tree().digest(),
            "the state at the end",
        )
    }

    fn compare_outcomes(&self, last: Cursor, outcomes: &[Applied]) -> Result<(), Found> {
        let end = usize::try_from(last.index.0).unwrap_or(usize::MAX);
        if outcomes.is_empty() {
            return Ok(());
        }
        let expected = end
            .checked_sub(outcomes.len())
            .and_then(|start| self.outcomes.get(start..end));
        let Some(expected) = expected else {
            return Err(Found::new(
                "state-machine",
                format!("entry {last} is applied, but no peer has committed it"),
            ));
        };
        for (offset, (outcome, expected)) in outcomes.iter().zip(expected).enumerate() {
            if hash_of(outcome) != *expected {
                let index = end - outcomes.len() + offset + 1;
                return Err(Found::new(
                    "state-machine",
                    text!(
                        "the command at index {index} gives '{}' here, but not in the model",
                        outcome
                    ),
                ));
            }
        }
        Ok(())
    }
}

/// Tells whether a snapshot's digest is the same at every peer.
fn has_one_digest(model: &Replica) -> bool {
    let opaque = model.machine().opaque();
    opaque.is_none_or(|opaque| opaque.is_canonical())
}

fn hash_of(applied: &Applied) -> u128 {
    let mut hash = Rolling::new(2);
    hash_applied(&mut hash, applied);
    hash.value()
}
