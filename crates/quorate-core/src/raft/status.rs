//! The status that a leader reports about its followers and learners.

use crate::cursor::Index;

/// What a leader knows of a member that follows it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FollowerView {
    /// Up to where its log is known to equal the leader's, durably.
    pub matched: Index,
    /// Whether it restores from a snapshot.
    pub restoring: bool,
    /// If it is a learner, why it does not vote.
    pub learner: Option<LearnerReason>,
}

/// Why a learner does not vote.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum LearnerReason {
    /// It has not caught up with the log.
    NotCaughtUp,
    /// It was silent just now, or not long ago.
    NotSteady,
    /// There are as many voters as the profile wants.
    Enough,
    /// One more would make an even number of voters: it waits for another one.
    Odd,
    /// It is leaving the group.
    Leaving,
    /// It never wants to vote.
    Reader,
    /// It came from beyond the machine, nobody here has named it, and the group's key is public.
    Stranger,
    /// It cannot run the version of the state machine that is in effect.
    OtherVersion,
    /// Nothing speaks against it: it becomes a voter by the next change.
    Next,
}
