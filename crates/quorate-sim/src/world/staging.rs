//! Staging of snapshot chunks during a simulated restore, and their reuse after a restart.

use super::World;
use bytes::Bytes;
use quorate_core::{GenesisId, StateDone, StateOp, Verdict};
use quorate_state::staged;

impl World {
    /// Takes note of a snapshot that a replica is to restore; returns the chunk that comes for it.
    pub(crate) fn note_restore(&mut self, number: usize, op: &StateOp) -> Option<Bytes> {
        if !self.keeps_states() {
            return None;
        }
        match op {
            StateOp::Restore {
                items,
                digest,
                genesis,
                ..
            } => {
                let staging = self.nodes[number].disk.vault_mut().staging();
                staging.begin(*genesis, staged::header(*items, *digest));
                None
            }
            StateOp::Verify { chunk, .. } => Some(chunk.clone()),
            _ => None,
        }
    }

    /// Keeps a chunk that was new; lets a replica that has begun find what there is.
    pub(crate) fn see_to_staging(
        &mut self,
        (peer, life, place): (usize, u64, usize),
        done: Option<&StateDone>,
        chunk: Option<Bytes>,
    ) {
        let keeps = self.keeps_states();
        let node = &mut self.nodes[peer];
        let Some(seat) = node.living(life).map(|life| &life.hosted[place]) else {
            return;
        };
        let Some(genesis) = seat.state.filter(|_| keeps) else {
            return;
        };
        let staging = node.disk.vault_mut().staging();
        match (done, chunk) {
            (
                Some(StateDone::Verified {
                    verdict: Verdict::Kept { .. },
                    ..
                }),
                Some(chunk),
            ) => staging.keep(genesis, &chunk),
            (
                Some(StateDone::Installed {
                    restored: Some(_), ..
                }),
                _,
            ) => staging.clear(genesis),
            (Some(StateDone::Begun { .. }), _) => self.stage((peer, life, place), genesis),
            _ => {}
        }
    }

    /// Hands what is left of the files of a history to a replica that has begun it.
    fn stage(&mut self, (peer, life, place): (usize, u64, usize), genesis: GenesisId) {
        let node = &mut self.nodes[peer];
        let rng = &mut node.rng.staging;
        let mut found = Vec::new();
        let files = node.disk.vault_mut().staging().0.iter_mut();
        for (_, file) in files.filter(|(of, _)| *of == genesis) {
            if rng.coin() {
                file.truncate(rng.below(file.len() as u64 + 1) as usize);
            }
            if !file.is_empty() && rng.below(4) == 0 {
                let place = rng.below(file.len() as u64) as usize;
                file[place] ^= 1 << rng.below(8);
            }
            let begun = staged::read(genesis, &mut file.as_slice());
            found.extend(begun.ok().flatten());
        }
        found.retain(|begun| begun.items().0 > 0);
        if found.is_empty() {
            return;
        }
        self.mark("staging: a start finds what came of a catch-up");
        if let Some(living) = self.nodes[peer].living(life) {
            let replica = &mut living.hosted[place].replica;
            found.into_iter().for_each(|begun| replica.stage(begun));
        }
    }
}
