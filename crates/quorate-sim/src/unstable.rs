//! Items that only Quorate's other crates use. This module has no stable API.

pub use crate::explorer::voters::{VoterBounds, VoterSearch, search_voters};
pub use crate::runner::page::page_of;
use crate::{util::rng::Rng, world::World};

/// Creates the generator for user `number` of `purpose`.
pub fn rng(seed: u64, purpose: &str, number: u64) -> Rng {
    Rng::new(seed, purpose, number)
}

/// Returns the names of the kinds of input that no peer of `world` has been given.
pub fn unused_inputs(world: &World) -> impl Iterator<Item = &'static str> {
    let kinds = quorate_core::unstable::INPUT_KINDS.iter().enumerate();
    let unused = kinds.filter(|(at, _)| world.trace.input_kinds >> at & 1 == 0);
    unused.map(|(_, name)| *name)
}

/// Makes `peer` announce its stop, as a driver with `--leave-on-stop` does before it leaves.
pub fn announce_stop(world: &mut World, peer: usize) {
    let group = world.group;
    world.call_peer(peer, |_| quorate_core::PeerInput::Stopping(group));
}

/// Makes the end of a process give crash hints, of which `unreliable` percent are late or missing.
pub fn give_crash_hints(world: &mut World, unreliable: u64) {
    world.give_crash_hints(unreliable);
}

/// Tells `peer` that the process of `suspect` has ended, if [`give_crash_hints`] was called.
pub fn hint_at_crash(world: &mut World, peer: usize, suspect: usize) {
    world.hint_one(peer, suspect);
}
