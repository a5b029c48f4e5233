//! Crash hints, as a driver with TCP connections to its leaders gives them, and as it should not.
//!
//! The end of a process gives a hint to the other end of each of its links. A hint can be late or
//! missing. A false hint goes to one peer, or to all peers that have a link to one process.

use std::time::Duration;

use quorate_core::{LinkId, PeerInput};

use super::{SimEvent, World};
use crate::util::{clock::nanos, rng::Rng};

/// The longest delay of a late hint.
const LATEST: Duration = Duration::from_secs(2);

/// The hints of a run that has any.
#[derive(Debug)]
pub(crate) struct CrashHints {
    /// The percentage of hints that are late or missing.
    unreliable: u64,
    rng: Rng,
}

/// A hint on its way to a peer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Hint {
    peer: usize,
    process: u64,
    link: LinkId,
}

impl World {
    /// Gives hints from now on, of which `unreliable` percent are late or missing.
    pub(crate) fn give_crash_hints(&mut self, unreliable: u64) {
        let rng = Rng::new(self.scenario.seed, "crash hints", 0);
        self.crash_hints = Some(CrashHints { unreliable, rng });
    }

    /// Tells every peer with a link to `suspect` that the process there has ended.
    pub(crate) fn hint_at_crash(&mut self, suspect: usize) {
        for peer in 0..self.peers() {
            self.hint_one(peer, suspect);
        }
    }

    /// Tells `peer` that the process of `suspect` has ended.
    pub(crate) fn hint_one(&mut self, peer: usize, suspect: usize) {
        let (Some(hints), Some(living)) = (&mut self.crash_hints, &self.nodes[peer].process) else {
            return;
        };
        let mut due = Vec::new();
        for (&link, &(wire, side)) in &living.links {
            if self.network.far_end(wire, side) != Some(suspect) {
                continue;
            }
            let mut delay = hints.rng.nanos(self.scenario.network.delay);
            if hints.rng.below(100) < hints.unreliable {
                if hints.rng.coin() {
                    continue;
                }
                delay += hints.rng.scaled(1_000, nanos(LATEST));
            }
            let process = living.number;
            let hint = Hint {
                peer,
                process,
                link,
            };
            due.push((self.at + delay, hint));
        }
        for (at, hint) in due {
            self.schedule(at, SimEvent::CrashHint(hint));
        }
    }

    /// Gives a hint to its peer, also if the link has closed meanwhile.
    pub(super) fn deliver_hint(&mut self, hint: Hint) {
        let Some(living) = self.nodes[hint.peer].living(hint.process) else {
            return;
        };
        let link = hint.link;
        let wire = living.links.get(&link).copied();
        let sample = wire.and_then(|(wire, side)| self.network.round_trip(self.at, wire, side));
        let round_trip = sample.unwrap_or_default();
        self.call_peer(hint.peer, |_| PeerInput::CrashHint { link, round_trip });
    }
}
