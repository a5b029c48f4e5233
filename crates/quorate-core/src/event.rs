//! The events that a peer reports to applications and operators.

use crate::{
    configuration::Configuration,
    cursor::{Cursor, Term},
    effect::CloseCode,
    id::{GenesisId, GroupId, Member, PeerId, SessionId},
    versions::Versions,
};

/// An event of this peer or of one of its groups.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub enum Event {
    /// A peer has connected and has proven a group's key.
    PeerUp {
        /// The connected peer.
        peer: PeerId,
    },
    /// The link to a peer has closed.
    PeerDown {
        /// The disconnected peer.
        peer: PeerId,
        /// The reason, if known.
        code: Option<CloseCode>,
    },
    /// A peer was refused.
    PeerRefused {
        /// The refused peer.
        peer: PeerId,
        /// The reason.
        code: CloseCode,
    },
    /// This peer's data directory is a copy or a restored backup. Its incarnation has ended, and
    /// the peer restarts as a new incarnation, which joins as a learner.
    IncarnationEnded,
    /// An event in a group.
    Group {
        /// The group.
        group: GroupId,
        /// The event.
        event: GroupEvent,
    },
}

/// An event in one group.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub enum GroupEvent {
    /// This peer has bootstrapped or joined a history of the group.
    Formed {
        /// The id of the history.
        genesis: GenesisId,
    },
    /// The local history was dissolved to resolve a split brain, and this peer joins the other one.
    /// The dissolved history never applied a user command.
    Dissolved {
        /// The dissolved history.
        genesis: GenesisId,
        /// The history that its members join.
        into: GenesisId,
    },
    /// Split brain: another history of the group is reachable, and both have applied user commands
    /// or neither has dissolved within 4 s. The histories are not merged, and both continue.
    Conflict {
        /// The other history.
        other: GenesisId,
    },
    /// The leader has changed, or is no longer known.
    LeaderChanged {
        /// The current term.
        term: Term,
        /// The new leader, if known.
        leader: Option<Member>,
    },
    /// The role of this peer changed.
    RoleChanged {
        /// The current term.
        term: Term,
        /// The new role.
        role: Role,
    },
    /// A configuration has taken effect on this peer.
    ConfigurationChanged {
        /// The configuration.
        configuration: Configuration,
        /// Whether it is committed.
        committed: bool,
    },
    /// The group has upgraded its state machine. Later commands are applied by the new version.
    Upgraded {
        /// The new version.
        version: u32,
    },
    /// The local state machine cannot run the group's active version. This peer keeps replicating
    /// and voting, but applies no commands until it gets a snapshot from which it can continue.
    CannotRun {
        /// The group's active version.
        version: u32,
        /// The versions that the local state machine can run.
        runs: Versions,
    },
    /// A peer has asked for a snapshot that its release cannot read, and was refused. It cannot
    /// catch up until it is upgraded. The leader reports this once per link.
    #[non_exhaustive]
    SnapshotWithheld {
        /// The peer that is too old.
        peer: PeerId,
        /// The group's active version.
        version: u32,
    },
    /// This peer has left the group. This incarnation will not rejoin.
    Left,
    /// A checkpoint was written. The next start resumes from it.
    Checkpointed {
        /// The last entry that the checkpoint covers.
        anchor: Cursor,
    },
    /// A snapshot was taken for a lagging peer.
    SnapshotCut {
        /// The last entry that the snapshot covers.
        anchor: Cursor,
        /// The number of items in the snapshot.
        items: u64,
    },
    /// A snapshot was dropped, because its TTL expired or a limit was exceeded.
    SnapshotForgotten {
        /// The last entry that the snapshot covered.
        anchor: Cursor,
    },
    /// This peer refused to serve a fetch from its snapshot.
    FetchRefused {
        /// The peer that asked.
        peer: PeerId,
        /// The reason.
        reason: Refusal,
    },
    /// This peer needs entries that the leader has compacted, and has requested a snapshot.
    SessionStarted {
        /// The catch-up.
        session: SessionId,
    },
    /// The catch-up has chosen a snapshot and started to fetch it.
    RestoreStarted {
        /// The catch-up.
        session: SessionId,
        /// The last entry that the snapshot covers.
        anchor: Cursor,
        /// The number of items in the snapshot.
        items: u64,
        /// The size of the snapshot's keys and values, in bytes.
        bytes: u64,
        /// The number of peers that have offered the snapshot so far.
        providers: usize,
        /// Whether a majority of the voters, or the leader and one other peer, state the same
        /// digest.
        confirmed: bool,
    },
    /// A provider has delivered a part of the snapshot.
    RestoreProgress {
        /// The catch-up.
        session: SessionId,
        /// The provider.
        from: PeerId,
        /// The number of items in this part.
        items: u64,
        /// The size of this part's keys and values, in bytes.
        bytes: u64,
        /// The number of items verified so far.
        verified: u64,
        /// The number of items in the snapshot.
        total: u64,
    },
    /// Another member has delivered committed entries on the leader's behalf.
    Replayed {
        /// The member that sent the entries.
        from: PeerId,
        /// The number of entries. Entries that came from several members count for one of them.
        entries: u64,
        /// The approximate number of their bytes that the member sent.
        bytes: u64,
    },
    /// A provider is in backoff: the catch-up does not use it for a while.
    ProviderSetAside {
        /// The provider.
        peer: PeerId,
        /// The reason.
        reason: Refusal,
    },
    /// The snapshot is installed.
    Restored {
        /// The catch-up.
        session: SessionId,
        /// The last entry that the snapshot covers.
        anchor: Cursor,
    },
    /// The catch-up is over: this peer follows the live log.
    CaughtUp {
        /// The catch-up.
        session: SessionId,
        /// The last applied cursor.
        applied: Cursor,
    },
    /// Two peers state different digests at one anchor.
    Diverged {
        /// The cursor at which the digests differ.
        anchor: Cursor,
        /// The peer whose digest differs from the majority's, which may be this peer. Until a
        /// majority is known, a peer whose digest differs from that of this peer's catch-up or
        /// snapshot.
        peer: PeerId,
    },
    /// This peer's state may have diverged, so it applies no entries. It keeps replicating and
    /// voting.
    InDoubt {
        /// The cursor at which the digests differ.
        anchor: Cursor,
        /// Whether the state is disputed or outvoted.
        doubt: DivergenceState,
    },
    /// The divergence is resolved: this peer's state was confirmed or replaced.
    DoubtLifted,
    /// A leader asked this peer to truncate committed entries. The request was refused.
    CommittedTruncationRefused {
        /// The leader that asked.
        peer: PeerId,
    },
    /// The state machine failed at the entry after `at`, and its state is being rebuilt from the
    /// log or from a snapshot.
    ///
    /// This peer keeps voting and acknowledging, because its log and hard state are intact. Local
    /// reads see the partly rebuilt state. A second failure before the state has passed that entry
    /// poisons the group on this peer.
    StateLost {
        /// The last entry that was applied.
        at: Cursor,
        /// The state machine's failure message.
        text: String,
    },
    /// This peer has stopped taking part in the group, because its durable state is inconsistent or
    /// its state machine keeps failing.
    Poisoned {
        /// The cause.
        reason: &'static str,
    },
    /// The other history of a [`Self::Conflict`] is gone or no longer reachable.
    ConflictEnded {
        /// The other history.
        other: GenesisId,
    },
    /// A provider has delivered the snapshot's items from rank `start` up to, but not including,
    /// `end`. A [`Self::RestoreProgress`] follows. Event streams omit this event, and the progress
    /// in a group's status lists the ranges.
    RangeRestored {
        /// The provider.
        from: PeerId,
        /// The rank of the first item.
        start: u64,
        /// The rank after the last item.
        end: u64,
    },
}

/// A peer's Raft role. A learner is a follower.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Role {
    /// Follows a leader, or waits for one.
    Follower,
    /// Runs a pre-vote: asks whether it would win an election, without raising its term.
    PreCandidate,
    /// Requests votes.
    Candidate,
    /// Appends and replicates entries.
    Leader,
}

/// The reason why a provider did not serve a request, or is in backoff.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, serde::Serialize, serde::Deserialize)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Refusal {
    /// The provider has no snapshot at that anchor.
    UnknownAnchor,
    /// The range is empty or reversed.
    EmptyRange,
    /// The range starts after the snapshot's end.
    OutOfRange,
    /// The provider is overloaded. Retry later.
    Busy,
    /// The peer is not the leader.
    NotLeader,
    /// The provider did not answer in time.
    TimedOut,
    /// The provider's data does not match the snapshot's digest or the leader's hash.
    WrongChunk,
}

/// A peer's status after state digests have differed, in order of severity.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum DivergenceState {
    /// No digest has a known majority of the voters. The peer applies nothing until one has, or
    /// until the peers that differ are gone.
    Disputed,
    /// A majority of the voters has a different state, which the peer restores.
    Outvoted,
}
