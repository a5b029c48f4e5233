//! The reports of a driver that verifies its stored checkpoints.

/// A driver's report to one group. A driver that verifies nothing sends none.
#[derive(Clone, Copy, Hash, Debug)]
#[non_exhaustive]
pub enum Scrub {
    /// Requests for a checkpoint must wait for [`Self::Finished`].
    Started,
    /// The stored checkpoints may not give the state, and neither may one that is being written.
    FoundDamage,
    /// All damage has been reported.
    Finished,
}
