//! Where a simulated machine keeps checkpoints, and how one gets there.
//!
//! The real vault puts files into a directory; what matters to a peer is when a checkpoint counts,
//! what is left of one that was being written, and that the latest may turn out to be damaged. Here
//! one takes its time, now and then cannot be written, is gone with the process until it is done,
//! and then is whole.

use std::collections::BTreeMap;

use quorate_core::{
    Cursor, DiskOp, DiskWrite, GenesisId, Index, Input, LogBase, StateDone, StateOp,
};
use quorate_state::{Fork, space};
use quorate_store::LogGap;

use crate::{
    dice::Span,
    network::nanos,
    node::Seat,
    scenario::Storage,
    staging::Staging,
    world::{Happening, World},
};

/// How long it takes to write a checkpoint.
const WRITING: Span = Span::micros(500, 3_000_000);

/// Of how many checkpoints one cannot be written.
const GIVEN_UP: u64 = 16;

/// Checkpoints of one history that stay.
const STAY: usize = 2;

/// The checkpoints of one machine, the latest last, and what comes of catch-ups.
#[derive(Clone, Debug, Default)]
pub(crate) struct Vault {
    kept: Vec<Kept>,
    staging: Staging,
}

/// One checkpoint.
#[derive(Clone, Debug)]
pub(crate) struct Kept {
    genesis: GenesisId,
    fork: Fork,
    damaged: bool,
    /// Whether a start has found out that it is damaged.
    stepped_over: bool,
}

/// What checkpoints have of a history that begins.
pub(crate) struct Found {
    pub(crate) genesis: GenesisId,
    pub(crate) fork: Option<Fork>,
    /// Where the newest was cut, be it good or not.
    pub(crate) newest: Index,
}

impl Vault {
    /// Keeps a checkpoint, and lets go of those that are too many or known to be damaged.
    fn keep(&mut self, genesis: GenesisId, fork: Fork) {
        self.kept
            .retain(|kept| kept.genesis != genesis || !kept.stepped_over);
        self.kept.push(Kept {
            genesis,
            // As bytes, as on a disk; one that cannot be written is no use, and is told elsewhere.
            fork: fork.clone().written().unwrap_or(fork),
            damaged: false,
            stepped_over: false,
        });
        let of_this = |kept: &&Kept| kept.genesis == genesis;
        let mut beyond = self
            .kept
            .iter()
            .filter(of_this)
            .count()
            .saturating_sub(STAY);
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
    fn find(&mut self, genesis: GenesisId) -> Option<Found> {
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
        Some(Found {
            genesis,
            fork,
            newest,
        })
    }

    /// Returns the oldest intact checkpoint that closes a gap in a damaged log.
    pub(crate) fn close_gap(&self, gap: &LogGap<'_>) -> Option<LogBase> {
        let closes = |kept: &&Kept| {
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
    fn duplicate_latest(&mut self, genesis: GenesisId) -> Option<Cursor> {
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
    fn count(&self, genesis: GenesisId, index: Index) -> usize {
        let reach = |kept: &&Kept| kept.genesis == genesis && kept.fork.anchor.index >= index;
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

impl World {
    /// Returns what checkpoints have of the history that a replica is to begin, if there are any.
    pub(crate) fn kept_for(&mut self, number: usize, op: &StateOp) -> Option<Found> {
        let StateOp::Begin { genesis } = op else {
            return None;
        };
        let keeps = self.keeps_states();
        let vault = keeps.then(|| self.nodes[number].disk.vault_mut())?;
        let found = vault.find(*genesis)?;
        let taken = found.fork.as_ref().map(|fork| fork.anchor.index);
        if taken != Some(found.newest) {
            self.mark("checkpoint: a start steps over a damaged one");
        }
        Some(found)
    }

    pub(crate) fn keeps_states(&self) -> bool {
        self.scenario.storage == Storage::Disk && self.scenario.profile.checkpoints.is_some()
    }

    /// Sees to checkpoints after a replica has done something: one is to be written, or what it is
    /// of is no longer the state.
    pub(crate) fn see_to_checkpoint(
        &mut self,
        (peer, life, place): (usize, u64, usize),
        done: Option<&StateDone>,
    ) {
        let Some(living) = self.nodes[peer].living(life) else {
            return;
        };
        let seat = &mut living.seats[place];
        let genesis = seat.state;
        if let Some(fork) = seat.replica.take_fork() {
            seat.writing_checkpoint = genesis.map(|genesis| (genesis, fork));
            let delay = nanos(self.nodes[peer].dice.vault.span(WRITING));
            let happening = Happening::Checkpoint { peer, life, place };
            return self.schedule(self.at + delay, happening);
        }
        match done {
            Some(StateDone::Begun {
                genesis, restored, ..
            }) => {
                seat.state = Some(*genesis);
                let anchor = restored.as_ref().map(|restored| restored.anchor);
                seat.restored = anchor.unwrap_or_default();
                seat.writing_checkpoint = None;
            }
            Some(StateDone::Installed {
                restored: Some(restored),
                ..
            }) => {
                let (anchor, tree) = (restored.anchor, seat.replica.tree().clone());
                seat.restored = anchor;
                let abandoned = seat.writing_checkpoint.take();
                if let Some(genesis) = genesis.filter(|_| self.keeps_states()) {
                    let vault = self.nodes[peer].disk.vault_mut();
                    vault.keep(genesis, Fork { anchor, tree });
                }
                if let Some((_, fork)) = abandoned {
                    self.tell_of_checkpoint((peer, life, place), fork.anchor, false);
                }
            }
            _ => {}
        }
    }

    /// Finishes the checkpoint that a peer has written, unless it was abandoned.
    pub(crate) fn finish_checkpoint(&mut self, peer: usize, life: u64, place: usize) {
        let node = &mut self.nodes[peer];
        let given_up = node.dice.vault.below(GIVEN_UP) == 0 || node.disk.is_short_of_space();
        let living = node.living(life);
        let writing = living.map(|life| life.seats[place].writing_checkpoint.take());
        let Some((genesis, fork)) = writing.flatten() else {
            return;
        };
        let anchor = fork.anchor;
        let free = node.disk.free_space();
        if free.is_some_and(|free| free < fork.tree.bytes()) {
            self.mark("checkpoint: no space on the volume");
            let duplicate = self.nodes[peer].disk.vault_mut().duplicate_latest(genesis);
            if let Some(latest) = duplicate.filter(|latest| *latest != anchor) {
                self.tell_of_checkpoint((peer, life, place), latest, true);
            }
            let kept = duplicate == Some(anchor);
            return self.tell_of_checkpoint((peer, life, place), anchor, kept);
        }
        if given_up {
            self.mark("checkpoint: could not be written");
        } else {
            node.disk.vault_mut().keep(genesis, fork);
        }
        self.tell_of_checkpoint((peer, life, place), anchor, !given_up);
    }

    /// Demands that a log is cut back only to what two checkpoints stand for, since the latest may
    /// be bad. (One that begins anew does so behind the state that was put in place.)
    pub(crate) fn judge_pruning(&mut self, number: usize, life: u64, op: &DiskOp) {
        let DiskWrite::Base { base, genesis, .. } = &op.write else {
            return;
        };
        let place = self.place_of(op.group);
        let begins = |seat: &Seat| *base == Cursor::ZERO || *base == seat.restored;
        let living = self.nodes[number].living(life);
        if living.is_none_or(|life| begins(&life.seats[place])) || !self.keeps_states() {
            return;
        }
        let stand = self.nodes[number].disk.vault().count(*genesis, base.index);
        if stand < 2 {
            let detail =
                format!("the log is cut back to {base:?}, and {stand} checkpoints reach it");
            self.found_at(number, "two-checkpoints-stand-for-it", detail);
        }
    }

    fn tell_of_checkpoint(
        &mut self,
        (peer, life, place): (usize, u64, usize),
        anchor: Cursor,
        kept: bool,
    ) {
        let group = self.group_at(place);
        let done = StateDone::Checkpointed { anchor, kept };
        self.give(peer, life, Input::State { group, done });
    }
}
