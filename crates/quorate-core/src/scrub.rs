//! The reports of a driver that verifies its stored checkpoints.

/// A driver's report to one group. A driver that verifies nothing sends none.
#[derive(Clone, Copy, Hash, Debug)]
#[non_exhaustive]
pub enum Scrub {
    /// Requests for a checkpoint must wait for [`Self::Finished`].
    Started,
    /// The stored checkpoints may not give the state, and neither may one that is being written.
    FoundDamage,
    /// A checkpoint has been read or written further, so the requests' timeouts start again.
    Advanced,
    /// All damage has been reported.
    Finished,
}
