//! Checkpoints of simulated peers: writing them, and loading them at a start.

use super::{SimEvent, World, node::Hosted};
use crate::{
    env::vault::Found,
    scenario::Storage,
    util::{clock::nanos, rng::DurationRange},
};
use quorate_core::{Cursor, DiskOp, DiskWrite, Input, StateDone, StateOp};
use quorate_state::Fork;

/// How long it takes to write a checkpoint.
const WRITING: DurationRange = DurationRange::micros(500, 3_000_000);

/// Of how many checkpoints one cannot be written.
const GIVEN_UP: u64 = 16;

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
        let seat = &mut living.hosted[place];
        let genesis = seat.state;
        if let Some(fork) = seat.replica.take_fork() {
            seat.writing_checkpoint = genesis.map(|genesis| (genesis, fork));
            let delay = nanos(self.nodes[peer].rng.vault.span(WRITING));
            let sim_event = SimEvent::Checkpoint { peer, life, place };
            return self.schedule(self.at + delay, sim_event);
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
        let given_up = node.rng.vault.below(GIVEN_UP) == 0 || node.disk.is_short_of_space();
        let living = node.living(life);
        let writing = living.map(|life| life.hosted[place].writing_checkpoint.take());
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
        let begins = |seat: &Hosted| *base == Cursor::ZERO || *base == seat.restored;
        let living = self.nodes[number].living(life);
        if living.is_none_or(|life| begins(&life.hosted[place])) || !self.keeps_states() {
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
