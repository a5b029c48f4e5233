//! The status that a leader reports about its followers and learners.

use crate::cursor::Index;
pub use crate::membership::LearnerReason;

/// The leader's view of one follower.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct FollowerView {
    /// The last index that the follower has durably and that matches the leader's log.
    pub matched: Index,
    /// Whether the follower is restoring a snapshot.
    pub restoring: bool,
    /// The reason why a learner has not been promoted; `None` for a voter.
    pub learner: Option<LearnerReason>,
}
