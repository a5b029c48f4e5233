//! The checkpoint store of a simulated machine.
//!
//! The real vault writes files. A peer can observe only when a checkpoint becomes durable and
//! whether the latest one is damaged, so this model keeps whole states in memory. An unfinished
//! checkpoint is lost with the process. `world/checkpoints.rs` adds delays and write failures.

use std::collections::BTreeMap;

use quorate_core::{Cursor, GenesisId, Index, LogBase};
use quorate_state::{Fork, space};
use quorate_store::LogGap;

use super::staging::Staging;

/// The number of checkpoints that are kept per history.
const RETAINED: usize = 2;

/// The checkpoints of one machine, oldest first, and its staging files.
#[derive(Clone, Debug, Default)]
pub(crate) struct Vault {
    kept: Vec<Checkpoint>,
    staging: Staging,
}

/// One checkpoint.
#[derive(Clone, Debug)]
pub(crate) struct Checkpoint {
    genesis: GenesisId,
    fork: Fork,
    damaged: bool,
    /// Whether a start has detected the damage and skipped this checkpoint.
    stepped_over: bool,
}

/// The result of loading a history's checkpoint.
pub(crate) struct LoadedCheckpoint {
    pub(crate) fork: Option<Fork>,
    /// The index of the newest checkpoint, even if it is damaged.
    pub(crate) newest: Index,
}

impl Vault {
    /// Stores a checkpoint. Removes those known to be damaged, and the oldest beyond the limit.
    pub(crate) fn keep(&mut self, genesis: GenesisId, fork: Fork) {
        self.kept
            .retain(|kept| kept.genesis != genesis || !kept.stepped_over);
        self.kept.push(Checkpoint {
            genesis,
            // Serialized, as on a real disk. A failure to serialize is reported elsewhere.
            fork: fork.clone().written().unwrap_or(fork),
            damaged: false,
            stepped_over: false,
        });
        let of_this = |kept: &&Checkpoint| kept.genesis == genesis;
        let mut beyond = self
            .kept
            .iter()
            .filter(of_this)
            .count()
            .saturating_sub(RETAINED);
        self.kept.retain(|kept| {
            let goes = kept.genesis == genesis && beyond > 0;
            beyond -= usize::from(goes);
            !goes
        });
    }

    /// Returns the latest intact checkpoint of a history.
    fn latest(&self, genesis: GenesisId) -> Option<&Fork> {
        let mut whole = self.kept.iter().rev().filter(|kept| !kept.damaged);
        Some(&whole.find(|kept| kept.genesis == genesis)?.fork)
    }

    /// Loads a history's latest intact checkpoint as a start does, and marks the newer, damaged
    /// ones as skipped. Returns `None` if the history has no checkpoint at all.
    pub(crate) fn find(&mut self, genesis: GenesisId) -> Option<LoadedCheckpoint> {
        let of_this = self.kept.iter_mut().rev();
        let mut of_this = of_this.filter(|kept| kept.genesis == genesis).peekable();
        let newest = of_this.peek()?.fork.anchor.index;
        let mut fork = None;
        for kept in of_this {
            if !kept.damaged {
                fork = Some(kept.fork.clone());
                break;
            }
            kept.stepped_over = true;
        }
        Some(LoadedCheckpoint { fork, newest })
    }

    /// Returns the oldest intact checkpoint that closes a gap in a damaged log.
    pub(crate) fn close_gap(&self, gap: &LogGap<'_>) -> Option<LogBase> {
        let closes = |kept: &&Checkpoint| {
            kept.genesis == gap.genesis && !kept.damaged && gap.is_closed_by(kept.fork.anchor)
        };
        let fork = &self.kept.iter().find(closes)?.fork;
        Some(LogBase {
            cursor: fork.anchor,
            configuration: space::configuration(&fork.tree)?,
            genesis: gap.genesis,
        })
    }

    /// Returns the bytes that all checkpoints take. Checkpoints at one cursor share their files.
    pub(crate) fn bytes(&self) -> u64 {
        let sizes = self.kept.iter();
        let sizes = sizes.map(|kept| ((kept.genesis, kept.fork.anchor), kept.fork.tree.bytes()));
        sizes.collect::<BTreeMap<_, _>>().values().sum()
    }

    /// Duplicates the latest checkpoint of a history if it is intact, and returns its cursor.
    pub(crate) fn duplicate_latest(&mut self, genesis: GenesisId) -> Option<Cursor> {
        let latest = self.kept.iter().rfind(|kept| kept.genesis == genesis)?;
        let fork = (!latest.damaged).then(|| latest.fork.clone())?;
        let anchor = fork.anchor;
        self.keep(genesis, fork);
        Some(anchor)
    }

    /// Returns true if the latest intact checkpoint reaches a log that starts after `base`.
    pub(crate) fn reaches(&self, genesis: GenesisId, base: Index) -> bool {
        let latest = self.latest(genesis);
        latest.is_some_and(|fork| fork.anchor.index >= base)
    }

    /// Counts a history's checkpoints at `index` or later, including damaged ones.
    pub(crate) fn count(&self, genesis: GenesisId, index: Index) -> usize {
        let reach = |kept: &&Checkpoint| kept.genesis == genesis && kept.fork.anchor.index >= index;
        self.kept.iter().filter(reach).count()
    }

    /// Returns the staging files.
    pub(crate) fn staging(&mut self) -> &mut Staging {
        &mut self.staging
    }

    /// Damages the latest checkpoint. Returns false if there is none or it is already damaged.
    pub(crate) fn spoil(&mut self) -> bool {
        let latest = self.kept.last_mut();
        latest.is_some_and(|kept| !std::mem::replace(&mut kept.damaged, true))
    }
}
