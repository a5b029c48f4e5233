//! The driver's part in a catch-up: the record of the applied entries, and estimates of
//! differences.

use quorate_core::{
    PeerInput, PeerOutput,
    unstable::{CatchUpInput, Way, wanted_difference},
};
use quorate_state::unstable::difference;

use super::World;

impl World {
    /// Makes the running peers take one way for every catch-up that they lead. The method has no
    /// stable API.
    #[doc(hidden)]
    pub fn force_way(&mut self, way: Way) {
        let input = PeerInput::CatchUp(self.group, Box::new(CatchUpInput::Force(way)));
        for peer in 0..self.nodes.len() {
            self.call_peer(peer, |_| input.clone());
        }
    }

    /// Records how far a peer's process has applied the log, for the next process.
    pub(crate) fn record_applied(&mut self, number: usize) {
        let view = self.view(number);
        let record = view.and_then(|view| Some((view.genesis?, view.applied)));
        if let Some((genesis, applied)) = record {
            self.nodes[number].applied = Some(CatchUpInput::WasApplied(genesis, [applied; 2]));
        }
    }

    /// Gives a peer the record of its previous process, and the estimates that it wants.
    pub(super) fn inform_catch_ups(
        &mut self,
        number: usize,
        process: u64,
        output: &mut PeerOutput,
    ) {
        if self.nodes[number].applied.is_some()
            && self.view(number).is_some()
            && let Some(applied) = self.nodes[number].applied.take()
        {
            let input = PeerInput::CatchUp(self.group, Box::new(applied));
            self.handle(number, process, input, output);
        }
        for place in 0..=self.beside.len() {
            if let Some(input) = self.estimate(number, place) {
                self.handle(number, process, input, output);
            }
        }
    }

    fn estimate(&self, number: usize, place: usize) -> Option<PeerInput> {
        let (process, group) = (self.nodes[number].process.as_ref()?, self.group_at(place));
        let after = wanted_difference(&process.peer.view(group)?)?;
        let estimate = difference(process.hosted[place].replica(), after);
        let input = Box::new(CatchUpInput::Difference(estimate));
        Some(PeerInput::CatchUp(group, input))
    }
}
