//! Checkpoints of a replica: a state that is to be kept elsewhere, and one that was.

use std::io;

use quorate_core::{Canary, Cursor, GenesisId, Index, Restored, StateDone};

use super::Replica;
use crate::{space, tree::Tree};

/// A state at one cursor, to be kept as a checkpoint.
#[derive(Clone, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Fork {
    /// The last entry that was applied.
    pub anchor: Cursor,
    /// The state; it shares its nodes with the one that goes on.
    pub tree: Tree,
}

impl Fork {
    /// Returns it with an opaque state as bytes, as it is kept; O(1) if there is none.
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
    /// Starts the state of a history from what a checkpoint held, or empty; answers as
    /// [`quorate_core::StateOp::Begin`] is answered.
    ///
    /// A tree that is no state of a group counts as none. `newest` is where the newest checkpoint
    /// was cut, whether it is the one taken or could not be; zero if there is none.
    pub fn begin_from(
        &mut self,
        genesis: GenesisId,
        kept: Option<Fork>,
        newest: Index,
    ) -> StateDone {
        self.begin(genesis);
        let restored = kept.and_then(|Fork { anchor, tree }| {
            let tree = self.awake(tree)?;
            self.stand_at(anchor, tree)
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

    /// Takes the state that [`quorate_core::StateOp::Checkpoint`] asked to keep, once.
    pub fn take_fork(&mut self) -> Option<Fork> {
        self.fork.take()
    }

    /// Forks the state as it is now; O(1). Whoever keeps it answers.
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

    /// Puts another state in the place of this one; nothing if it is no state of a group.
    pub(super) fn stand_at(&mut self, anchor: Cursor, tree: Tree) -> Option<Restored> {
        let (Some(configuration), Some(fate)) = (space::configuration(&tree), space::fate(&tree))
        else {
            // Every history begins with a configuration: what was voted for is no state of ours.
            self.drop_queue.defer_drop(tree);
            return None;
        };
        let restored = Restored {
            anchor,
            configuration,
            fate,
            version: space::machine_version(&tree),
            items: tree.len(),
            bytes: tree.bytes(),
        };
        self.replace(tree);
        self.applied = anchor;
        self.fate = fate;
        self.version = restored.version;
        Some(restored)
    }
}
