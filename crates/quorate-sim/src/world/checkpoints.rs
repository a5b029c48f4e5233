//! The simulated checkpoint task: it loads and writes checkpoints for a state host.
//!
//! A write takes time and can fail, at random or for lack of space. As in the driver, the write of
//! an installed snapshot is retried until it succeeds or is cancelled.

use quorate_core::{Cursor, DiskOp, DiskWrite, GenesisId, Index, PeerInput};
use quorate_state::{Fork, limits::CHECKPOINT_RETRY};

use super::{SimEvent, World, host::HostId};
use crate::{
    scenario::Storage,
    util::{clock::nanos, rng::DurationRange},
};

/// The time that a checkpoint takes in the background.
const WRITE_TIME: DurationRange = DurationRange::micros(500, 3_000_000);

/// The time that the checkpoint of an installed snapshot takes. The driver does not throttle it.
const REQUIRED_WRITE_TIME: DurationRange = DurationRange::micros(500, 300_000);

/// One write in this many fails.
const FAILS_ONE_IN: u64 = 16;

/// A checkpoint that is being written.
#[derive(Debug)]
pub(crate) struct CheckpointWrite {
    genesis: GenesisId,
    fork: Fork,
    required: bool,
    /// When the current attempt ends. Events at other times belong to cancelled writes.
    ends_at: u64,
}

impl World {
    /// Makes every checkpoint write of a peer fail, or lets them succeed again. The log still
    /// works.
    ///
    /// The setting outlasts restarts, and has no effect once [`World::come_back`] ends the faults.
    ///
    /// # Panics
    /// If there is no such peer.
    pub fn fail_checkpoints(&mut self, peer: usize, fail: bool) {
        self.nodes[peer].checkpoints_fail = fail;
    }

    /// Returns true if peers store checkpoints and staged chunks.
    pub(super) fn has_checkpoints(&self) -> bool {
        self.scenario.storage == Storage::Disk && self.scenario.profile.checkpoints.is_some()
    }

    /// Starts a host's state from the latest intact checkpoint of a history.
    pub(super) fn load_checkpoint(&mut self, id: HostId, genesis: GenesisId) {
        let found = self.nodes[id.peer].disk.vault_mut().find(genesis);
        let (fork, newest) = found.map_or((None, Index(0)), |found| (found.fork, found.newest));
        if fork.as_ref().map_or(Index(0), |fork| fork.anchor.index) != newest {
            self.mark("checkpoint: a start steps over a damaged one");
        }
        let staged = self.load_staged(id.peer, genesis);
        let Some(hosted) = self.host(id) else {
            return;
        };
        hosted.genesis = Some(genesis);
        let before = hosted.replica().applied();
        let begun = (hosted.state).checkpoint_loaded(genesis, fork, newest, staged);
        self.check_result(id, before, Some(&begun));
        self.reply_to_core(id, Some(begun));
    }

    pub(super) fn start_checkpoint(&mut self, id: HostId, fork: Fork, required: bool) {
        if let Some(genesis) = self.host(id).and_then(|hosted| hosted.genesis) {
            let write = CheckpointWrite {
                genesis,
                fork,
                required,
                ends_at: self.at,
            };
            self.schedule_attempt(id, write);
        }
    }

    /// Schedules the end of an attempt that starts at `write.ends_at`.
    fn schedule_attempt(&mut self, id: HostId, mut write: CheckpointWrite) {
        let time = if write.required {
            REQUIRED_WRITE_TIME
        } else {
            WRITE_TIME
        };
        write.ends_at += self.nodes[id.peer].rng.vault.nanos(time);
        self.schedule(write.ends_at, SimEvent::Checkpoint(id));
        if let Some(hosted) = self.host(id) {
            hosted.checkpoint = Some(write);
        }
    }

    pub(super) fn cancel_checkpoint(&mut self, id: HostId) {
        if let Some(write) = self.host(id).and_then(|hosted| hosted.checkpoint.take()) {
            self.mark(if write.required {
                "checkpoint: write of a snapshot cancelled"
            } else {
                "checkpoint: cancelled"
            });
            self.report_checkpoint(id, write.fork.anchor, false);
        }
    }

    /// Ends the current attempt to write a checkpoint.
    pub(super) fn finish_checkpoint(&mut self, id: HostId) {
        let now = self.at;
        let ended = |write: &mut CheckpointWrite| write.ends_at == now;
        let Some(mut write) = self.host(id).and_then(|it| it.checkpoint.take_if(ended)) else {
            return;
        };
        let node = &mut self.nodes[id.peer];
        let unlucky = node.rng.vault.below(FAILS_ONE_IN) == 0;
        // The liveness bounds leave no room for the retries of a required write.
        let fails = (unlucky && !(write.required && self.calm))
            || (node.checkpoints_fail && !self.calm)
            || node.disk.is_short_of_space();
        let free = node.disk.free_space();
        let fits = free.is_none_or(|free| free >= write.fork.tree.bytes());
        let anchor = write.fork.anchor;
        if fits && !fails {
            let (group, bytes) = (self.group_at(id.place), write.fork.tree.bytes());
            (self.nodes[id.peer].disk.vault_mut()).keep(write.genesis, write.fork);
            // Peers with a fixed interval and peers with a growing one share a group.
            if id.peer % 2 == 1 {
                self.call_peer(id.peer, |_| PeerInput::CheckpointCost { group, bytes });
            }
            if write.required {
                self.mark("checkpoint: snapshot is durable");
            }
            self.report_checkpoint(id, anchor, true);
        } else if write.required {
            self.mark("checkpoint: write of a snapshot retried");
            write.ends_at += nanos(CHECKPOINT_RETRY);
            self.schedule_attempt(id, write);
        } else if fits {
            self.mark("checkpoint: could not be written");
            self.report_checkpoint(id, anchor, false);
        } else {
            let duplicate = node.disk.vault_mut().duplicate_latest(write.genesis);
            self.mark("checkpoint: no space on the volume");
            if let Some(latest) = duplicate.filter(|latest| *latest != anchor) {
                self.report_checkpoint(id, latest, true);
            }
            self.report_checkpoint(id, anchor, duplicate == Some(anchor));
        }
        self.run_host_effects(id);
    }

    fn report_checkpoint(&mut self, id: HostId, anchor: Cursor, durable: bool) {
        let hosted = self.host(id);
        let reply = hosted.and_then(|hosted| hosted.state.checkpoint_written(anchor, durable));
        self.reply_to_core(id, reply);
    }

    /// Checks that checkpoints cover the entries that a log discards.
    ///
    /// Compaction needs two checkpoints, because the latest may be damaged. A log that restarts
    /// after an installed snapshot needs that snapshot's checkpoint.
    pub(super) fn check_compaction(&mut self, peer: usize, process: u64, op: &DiskOp) {
        let DiskWrite::Base { base, genesis, .. } = &op.write else {
            return;
        };
        if *base == Cursor::ZERO || !self.has_checkpoints() {
            return;
        }
        let place = self.place_of(op.group);
        let Some(hosted) = self.host(HostId {
            peer,
            process,
            place,
        }) else {
            return;
        };
        let (needed, invariant) = if *base == hosted.restored {
            (1, "installed-snapshot-is-durable")
        } else {
            (2, "two-checkpoints-stand-for-it")
        };
        let count = self.nodes[peer].disk.vault().count(*genesis, base.index);
        if count < needed {
            let detail = format!(
                "the log is compacted up to {base}, but only {count} of the {needed} required \
                 checkpoints cover that entry"
            );
            self.found_at(peer, invariant, detail);
        }
    }
}
