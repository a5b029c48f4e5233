//! Planted bugs that show that the checks of [`crate::invariant`] can fail.

/// A bug that breaks an invariant of one part's private state.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
#[non_exhaustive]
pub enum PartBug {
    /// A peer starts a pre-vote without forgetting its silent leader.
    CampaignKeepsLeader,
    /// A follower takes the commit index of a heartbeat for its match index.
    HeartbeatMatches,
    /// The leader keeps replicating to a member that it has removed.
    FormerMemberFollowed,
    /// The leader sends further probes before the first one is answered.
    ProbesPipelined,
    /// A leader that steps down drops the reads that wait for a quorum.
    DeposedDropsReads,
    /// An operator's change stays in the queue after the leader has proposed it.
    ProposedChangeWaits,
    /// A parent sends entries that its child has reported from elsewhere.
    ParentResends,
    /// A poisoned peer still names a leader.
    PoisonedKeepsLeader,
    /// A restore ends a fetch without recording the ranks that its chunk has brought.
    ChunkForgotten,
}
