//! Checkpoints of a replica: forks the state to write one, and starts from a loaded one.

use std::io;

use quorate_core::{Canary, Cursor, GenesisId, Index, Restored, StateDone};

use super::Replica;
use crate::{space, tree::Tree};

/// The state at one cursor, for a checkpoint.
#[derive(Clone, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Fork {
    /// The last entry that was applied.
    pub anchor: Cursor,
    /// The state. It shares its nodes with the live state.
    pub tree: Tree,
}

impl Fork {
    /// Serializes any opaque state into the tree, as a checkpoint stores it; O(1) if there is none.
    ///
    /// # Errors
    ///
    /// As [`Tree::written`].
    pub fn written(self) -> io::Result<Self> {
        let tree = self.tree.written()?;
        Ok(Self { tree, ..self })
    }
}

impl Replica {
    /// Starts a history's state from the checkpoint `kept`, or from the initial state. Returns the
    /// reply to [`quorate_core::StateOp::Begin`].
    ///
    /// A checkpoint that is not a valid group state is ignored. `newest` is the index of the newest
    /// checkpoint, even if that one is unusable, or zero if there is none.
    pub fn begin_from(
        &mut self,
        genesis: GenesisId,
        kept: Option<Fork>,
        newest: Index,
    ) -> StateDone {
        self.begin(genesis);
        let restored = kept.and_then(|Fork { anchor, tree }| {
            let tree = self.awake(tree)?;
            self.replace_state_at(anchor, tree)
        });
        StateDone::Begun {
            genesis,
            stepped_over: match &restored {
                Some(restored) if restored.anchor.index >= newest => Index(0),
                _ => newest,
            },
            restored: restored.map(Box::new),
        }
    }

    /// Takes the fork that the last [`quorate_core::StateOp::Checkpoint`] made.
    pub fn take_fork(&mut self) -> Option<Fork> {
        self.fork.take()
    }

    /// Forks the current state; O(1). The reply comes later, from the writer of the checkpoint.
    pub(super) fn fork(&mut self, anchor: Cursor) -> Option<StateDone> {
        debug_assert_eq!(anchor, self.applied, "a checkpoint is of the present state");
        let tree = self.tree().fork();
        let mut anchor = anchor;
        if self.planted.has(Canary::CheckpointBehindItsState) {
            anchor.index = anchor.index.previous();
        }
        self.fork = Some(Fork { anchor, tree });
        None
    }

    /// Replaces the state with `tree` at `anchor`. Returns `None` if `tree` is not a valid group
    /// state.
    pub(super) fn replace_state_at(&mut self, anchor: Cursor, tree: Tree) -> Option<Restored> {
        let (Some(configuration), Some(status)) =
            (space::configuration(&tree), space::history_status(&tree))
        else {
            // Every valid state has a configuration and a history status. This tree is invalid,
            // even though its digest was accepted.
            self.drop_queue.defer_drop(tree);
            return None;
        };
        let restored = Restored {
            anchor,
            configuration,
            fate: status,
            version: space::machine_version(&tree),
            items: tree.len(),
            bytes: tree.bytes(),
        };
        self.replace(tree);
        self.applied = anchor;
        self.history_status = status;
        self.version = restored.version;
        Some(restored)
    }
}
