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

/// Checkpoints of one history that stay.
const RETAINED: usize = 2;

/// The checkpoints of one machine, the latest last, and what comes of catch-ups.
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
    /// Whether a start has found out that it is damaged.
    stepped_over: bool,
}

/// What checkpoints have of a history that begins.
pub(crate) struct Found {
    pub(crate) fork: Option<Fork>,
    /// Where the newest was cut, be it good or not.
    pub(crate) newest: Index,
}

impl Vault {
    /// Keeps a checkpoint, and lets go of those that are too many or known to be damaged.
    pub(crate) fn keep(&mut self, genesis: GenesisId, fork: Fork) {
        self.kept
            .retain(|kept| kept.genesis != genesis || !kept.stepped_over);
        self.kept.push(Checkpoint {
            genesis,
            // As bytes, as on a disk; one that cannot be written is no use, and is told elsewhere.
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

    /// Returns the latest checkpoint of a history that is whole.
    fn latest(&self, genesis: GenesisId) -> Option<&Fork> {
        let mut whole = self.kept.iter().rev().filter(|kept| !kept.damaged);
        Some(&whole.find(|kept| kept.genesis == genesis)?.fork)
    }

    /// Finds the latest checkpoint of a history that is whole, as a start does: those that are
    /// newer are known to be damaged then. Nothing if there is none at all.
    pub(crate) fn find(&mut self, genesis: GenesisId) -> Option<Found> {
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
        Some(Found { fork, newest })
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

    /// Tells whether a log that begins at `base` and the latest checkpoint make the state.
    pub(crate) fn reaches(&self, genesis: GenesisId, base: Index) -> bool {
        let latest = self.latest(genesis);
        latest.is_some_and(|fork| fork.anchor.index >= base)
    }

    /// Counts the checkpoints of a history that were cut at `index` or later, bad ones too.
    pub(crate) fn count(&self, genesis: GenesisId, index: Index) -> usize {
        let reach = |kept: &&Checkpoint| kept.genesis == genesis && kept.fork.anchor.index >= index;
        self.kept.iter().filter(reach).count()
    }

    /// Returns what has come of catch-ups that are under way.
    pub(crate) fn staging(&mut self) -> &mut Staging {
        &mut self.staging
    }

    /// Damages the latest checkpoint; tells whether there was one that was whole.
    pub(crate) fn spoil(&mut self) -> bool {
        let latest = self.kept.last_mut();
        latest.is_some_and(|kept| !std::mem::replace(&mut kept.damaged, true))
    }
}
