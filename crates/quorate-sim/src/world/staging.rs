//! Staging of snapshot chunks during a simulated restore, and their reuse after a restart.

use quorate_core::GenesisId;
use quorate_state::tree::Assembly;

use super::{World, host::HostId};

impl World {
    pub(super) fn stage_chunk(&mut self, id: HostId, chunk: &[u8]) {
        if let Some(genesis) = self.host(id).and_then(|hosted| hosted.genesis) {
            let staging = self.nodes[id.peer].disk.vault_mut().staging();
            staging.append(genesis, chunk);
        }
    }

    pub(super) fn clear_staging(&mut self, id: HostId) {
        if let Some(genesis) = self.host(id).and_then(|hosted| hosted.genesis) {
            let staging = self.nodes[id.peer].disk.vault_mut().staging();
            staging.clear(genesis);
            self.mark("staging: cleared after catch-up");
        }
    }

    /// Returns the staged chunks of a history that a peer can still read.
    pub(super) fn load_staged(&mut self, peer: usize, genesis: GenesisId) -> Vec<Assembly> {
        let node = &mut self.nodes[peer];
        let staging = node.disk.vault_mut().staging();
        let found = staging.load(genesis, &mut node.rng.staging);
        if !found.is_empty() {
            self.mark("staging: a start finds what came of a catch-up");
        }
        found
    }
}
