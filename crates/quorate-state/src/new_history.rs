//! The first state of a new history, made from a state of an earlier one.
//!
//! Disaster recovery and restore from a backup both end here. A tree cannot simply be reused,
//! because its shape depends on its history's salt and it names that history's members.
//!
//! | Part of the state | In the new history |
//! |---|---|
//! | the machine's items, opaque state and version | unchanged |
//! | the configuration | one voter |
//! | the client table | dropped, because a client id is an index of the old log |
//! | the history status | used, so the history never dissolves |
//! | the epoch | above the old one |
//!
//! The new log starts at a later term and index than the old state. Cursors that a machine has
//! stored therefore still order before all new ones.
//!
//! The epoch is a key of the tree, so peers of release 0.1.0 replicate it without knowing it.

use std::{io, ops::RangeInclusive, sync::Arc};

use quorate_core::{
    Configuration, Cursor, DiskWrite, Entries, Entry, Genesis, GenesisId, GroupId, HistoryStatus,
    Index, Member, RecoveredGroup, StateDone, StateOp,
};

use crate::{
    machine::Machine,
    replica::{Fork, Replica, salt},
    space,
    tree::{Builder, Written},
};

/// The start of a new history: a state, and the log write that makes a peer adopt it.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct FirstState {
    /// The id of the new history.
    pub genesis: GenesisId,
    /// The epoch of the new history.
    pub epoch: u64,
    /// The first configuration.
    pub configuration: Configuration,
    /// The state. It must be durable as a checkpoint before [`Self::log_write`] is submitted.
    pub state: Fork,
}

/// The identity of a new history.
#[derive(Clone, Copy, Debug)]
pub struct Origin {
    group: GroupId,
    voter: Member,
    nonce: u64,
    epoch: u64,
}

impl Origin {
    /// Describes a history of `group` whose only voter is `voter`.
    ///
    /// `nonce` must be random. The history's epoch is `epoch`, or one more than the old state's if
    /// that is higher.
    pub fn new(group: GroupId, voter: Member, nonce: u64, epoch: u64) -> Self {
        Self {
            group,
            voter,
            nonce,
            epoch,
        }
    }
}

impl FirstState {
    /// Rebuilds `old` as the first state of a new history. Cost: O(state size) in time.
    ///
    /// The old state is freed as it is copied, unless the caller keeps a clone of it.
    ///
    /// # Errors
    /// The machine cannot serialize its opaque state.
    pub fn new(old: Fork, origin: Origin) -> io::Result<Self> {
        let genesis = Genesis {
            group: origin.group,
            nonce: origin.nonce,
            voters: vec![origin.voter],
        };
        let (configuration, genesis) = (genesis.configuration(), genesis.id());
        let old = old.written()?;
        let mut builder = Builder::new(salt(genesis));
        for leaf in old.tree.into_leaves() {
            for (key, value) in leaf.iter().filter(|(key, _)| !space::is_client_table(key)) {
                let (trailer, value) = (value.trailer(), &*value.in_one_piece());
                let pushed = builder.push_item(key, Written { value, trailer });
                pushed.expect("the items of a tree are ordered and within its limits");
            }
        }
        let mut tree = builder.finish();
        let epoch = origin.epoch.max(space::epoch(&tree).saturating_add(1));
        space::set_configuration(&mut tree, &configuration);
        space::set_history_status(&mut tree, HistoryStatus::Used);
        space::set_epoch(&mut tree, epoch);
        // Cursor (1, 1) is reserved for a genesis entry, which this history does not have.
        let term = old.anchor.term.max(Genesis::CURSOR.term);
        let index = old.anchor.index.max(Genesis::CURSOR.index);
        let anchor = Cursor::new(term.next(), index.next());
        Ok(Self {
            genesis,
            epoch,
            configuration,
            state: Fork { anchor, tree },
        })
    }

    /// Returns the one write that atomically replaces a group's log with the new history.
    pub fn log_write(&self) -> DiskWrite {
        DiskWrite::Base {
            base: self.state.anchor,
            configuration: Box::new(self.configuration.clone()),
            genesis: self.genesis,
            keep: false,
        }
    }
}

/// A log could not be replayed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReplayError {
    /// The log was compacted, and no checkpoint covers the removed entries.
    #[error("the log starts after cursor {base}, and no usable checkpoint reaches that far")]
    NoState {
        /// The cursor before the first entry of the log.
        base: Cursor,
    },
    /// The log has a command for a version that the machine does not support.
    #[error(
        "the entry at index {} needs state machine version {version}, but this program supports \
         {supported:?}", index.0)]
    Version {
        /// The command's index.
        index: Index,
        /// The version in effect there.
        version: u32,
        /// The machine's versions.
        supported: RangeInclusive<u32>,
    },
    /// The machine panicked.
    #[error("the state machine panicked after cursor {after}: {text}")]
    Panicked {
        /// The last entry that was applied.
        after: Cursor,
        /// The panic message.
        text: String,
    },
}

/// Applies every entry of `log` that follows `checkpoint`, and returns the resulting state.
///
/// Entries that are not known to be committed are applied too: a peer does not store the commit
/// index, and the leader may have acknowledged any entry that this peer holds.
///
/// # Errors
/// See [`ReplayError`].
pub fn replay_log(
    machine: Arc<dyn Machine>,
    checkpoint: Option<Fork>,
    log: &RecoveredGroup,
) -> Result<Fork, ReplayError> {
    let no_state = ReplayError::NoState { base: log.base };
    let genesis = log.genesis.ok_or(no_state.clone())?;
    let supported = machine.versions();
    let mut replica = Replica::new(machine);
    replica.begin_from(genesis, checkpoint, Index(0));
    let covered = replica.applied().index.0.checked_sub(log.base.index.0);
    let covered = usize::try_from(covered.ok_or(no_state)?).unwrap_or(usize::MAX);
    let entries = log.entries.get(covered..).unwrap_or_default();
    let (mut index, mut version) = (replica.applied().index, replica.version());
    for Entry { body, .. } in entries {
        (index, version) = (index.next(), body.version_after(version));
        if body.is_command() && !supported.contains(&version) {
            return Err(ReplayError::Version {
                index,
                version,
                supported,
            });
        }
    }
    for batch in entries.chunks(quorate_core::limits::APPLY_ENTRIES) {
        let done = replica.execute(StateOp::Apply {
            first: Cursor::new(batch[0].term, replica.applied().index.next()),
            entries: Entries::from(batch.to_vec()),
            outcomes: false,
        });
        if let Some(StateDone::Failed { at: after, text }) = done {
            return Err(ReplayError::Panicked { after, text });
        }
    }
    Ok(Fork {
        anchor: replica.applied(),
        tree: replica.tree().clone(),
    })
}

#[cfg(test)]
mod tests;
