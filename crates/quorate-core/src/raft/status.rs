//! The status that a leader reports about its followers and learners.

use crate::cursor::Index;

/// The leader's view of one follower.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FollowerView {
    /// The last index that the follower has durably and that matches the leader's log.
    pub matched: Index,
    /// Whether the follower is restoring a snapshot.
    pub restoring: bool,
    /// The reason why a learner has not been promoted; `None` for a voter.
    pub learner: Option<LearnerReason>,
}

/// The reason why a learner has not been promoted to voter.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum LearnerReason {
    /// The learner has not caught up with the log.
    NotCaughtUp,
    /// The learner is not responding, or was not until recently.
    NotSteady,
    /// The group already has the configured number of voters.
    Enough,
    /// Promotion would make the number of voters even, so the learner waits for a second one.
    Odd,
    /// The learner is leaving the group.
    Leaving,
    /// The learner is configured as a reader, which never votes.
    Reader,
    /// The learner is untrusted: it is on another machine, the application has not named it, and
    /// the group's key is derived from a public name.
    Stranger,
    /// The learner cannot run the group's active state machine version.
    OtherVersion,
    /// The next membership change promotes the learner.
    Next,
}
