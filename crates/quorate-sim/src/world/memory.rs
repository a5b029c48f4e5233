//! The driver's part in limiting the memory: reads of evicted entries, and shortages.

use quorate_core::{
    PeerInput, PeerOutput,
    unstable::{MemoryInput, MemoryPolicy, wanted_entries},
};

use super::World;

/// Simulated peers evict entries as real ones do.
pub(super) const POLICY: MemoryPolicy = MemoryPolicy {
    evicts_entries: true,
    limit: None,
};

impl World {
    /// Tells a peer that its memory is short. The method has no stable API.
    #[doc(hidden)]
    pub fn report_shortage(&mut self, peer: usize) {
        let group = self.group;
        self.call_peer(peer, |_| {
            PeerInput::Memory(group, Box::new(MemoryInput::Shortage))
        });
    }

    /// Makes the reads of a peer's log fail, or work again. The method has no stable API.
    #[doc(hidden)]
    pub fn fail_reads(&mut self, peer: usize, fail: bool) {
        self.nodes[peer].disk.set_unreadable(fail);
    }

    /// Reads one segment for each group that waits for evicted entries.
    pub(super) fn read_evicted(&mut self, number: usize, process: u64, output: &mut PeerOutput) {
        for place in 0..=self.beside.len() {
            if let Some(input) = self.read_wanted(number, place) {
                self.handle(number, process, input, output);
            }
        }
    }

    fn read_wanted(&self, number: usize, place: usize) -> Option<PeerInput> {
        let (node, group) = (&self.nodes[number], self.group_at(place));
        let process = node.process.as_ref()?;
        let view = process.peer.view(group)?;
        let (after, genesis) = (wanted_entries(&view)?, view.genesis?);
        let stored = node.disk.read_entries(group, after);
        let found = stored.as_ref().and_then(|stored| stored.after(after));
        let evicted = view.base.index.since(after) as usize;
        let entries = found.map(|(_, entries)| entries.iter().take(evicted).cloned().collect());
        Some(PeerInput::Memory(
            group,
            Box::new(MemoryInput::Read {
                genesis,
                after,
                entries,
            }),
        ))
    }
}
