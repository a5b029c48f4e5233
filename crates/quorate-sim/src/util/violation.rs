//! Invariant violations, with their peer and time.

use std::time::Duration;

/// A violation without its peer and time.
#[derive(Clone, Debug)]
pub(crate) struct Found {
    pub(crate) invariant: &'static str,
    pub(crate) detail: String,
}

impl Found {
    /// Names the log entry at which the invariant was violated.
    pub(crate) fn in_entry(mut self, cursor: quorate_core::Cursor) -> Self {
        self.detail = format!("at entry {cursor}, {}", self.detail);
        self
    }

    /// Returns the invariant's name and the description.
    pub(crate) fn parts(&self) -> (&'static str, String) {
        (self.invariant, self.detail.clone())
    }

    /// Creates a violation of `invariant`.
    pub(crate) fn new(invariant: &'static str, detail: String) -> Self {
        Self { invariant, detail }
    }

    /// Adds the peer and the time. `peers` is the number of peers in the run.
    pub(crate) fn at(self, spot: Spot, peers: usize) -> Violation {
        Violation {
            invariant: self.invariant,
            detail: self.detail,
            peer: (spot.peer < peers).then_some(spot.peer),
            at: Duration::from_nanos(spot.at),
            event: spot.event,
        }
    }
}

/// A violated invariant.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Violation {
    /// The invariant's name.
    pub invariant: &'static str,
    /// A description of the violation. Its wording may change between releases.
    pub detail: String,
    /// The peer at which it was detected, if any.
    pub peer: Option<usize>,
    /// The time since the start of the run.
    pub at: Duration,
    /// The number of events before it.
    pub event: u64,
}

/// The time, event number and peer of a check.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Spot {
    pub(crate) at: u64,
    pub(crate) event: u64,
    pub(crate) peer: usize,
}
