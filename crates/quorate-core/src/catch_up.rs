//! The types with which a driver informs a catch-up, and shows a replay.

use crate::{
    cursor::{Cursor, Index},
    id::{GenesisId, SessionId},
};

/// A way in which a late peer catches up.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[allow(clippy::exhaustive_enums, reason = "unstable")]
pub enum Way {
    /// The peer fetches the entries that it has missed.
    Replay,
    /// The peer fetches the difference between its state and a snapshot.
    Snapshot,
}

/// A driver's report to one group.
#[derive(Clone, Copy, Hash, Debug)]
#[non_exhaustive]
pub enum CatchUpInput {
    /// An earlier process has applied these entries of a history, so they are committed.
    WasApplied(GenesisId, [Cursor; 2]),
    /// The answer to [`crate::unstable::wanted_difference`], or `None` if the state cannot tell.
    Difference(Option<Difference>),
    /// As the leader, this peer takes one way wherever its log allows that. Simulations use the
    /// input to measure the alternative to a choice.
    Force(Way),
}

/// An estimate of what a snapshot would send to a peer whose state is at `after`.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[allow(clippy::exhaustive_structs, reason = "unstable")]
pub struct Difference {
    /// The index after which changes are counted. It is later than the wanted one if the state does
    /// not know the earlier changes.
    pub after: Index,
    /// The last index whose changes are counted.
    pub upto: Index,
    /// The bytes of the changed items, and of the search for them.
    pub bytes: u64,
}

/// The progress of a replay.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct ReplayView {
    /// The id of the catch-up.
    pub session: SessionId,
    /// The last committed entry that this peer has.
    pub reached: Index,
    /// The index at which the replay ends, as far as that is known.
    pub target: Index,
    /// About how many bytes are still to be fetched. A released leader does not tell.
    pub missing_bytes: Option<u64>,
}

impl ReplayView {
    /// Returns the progress of a replay whose missing bytes are unknown.
    pub fn new(session: SessionId, reached: Index, target: Index) -> Self {
        Self {
            session,
            reached,
            target,
            missing_bytes: None,
        }
    }
}
