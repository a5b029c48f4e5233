//! Messages of the control lane.

use serde::{Deserialize, Serialize};

use crate::{
    boot::{Boot, Lineage},
    cursor::{Cursor, Index, Term},
    entry::Genesis,
    event::Refusal,
    id::{Digest, GenesisId, GroupId, Incarnation, Member, NetworkId, PeerId, SessionId},
    state_op::Part,
    versions::Versions,
};

/// The wire version. New messages do not raise it: see [`super::Capabilities`].
pub const PROTOCOL_VERSION: u16 = 1;

/// One message of the control lane.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Control {
    /// The first message in each direction.
    Hello(Hello),
    /// Proves the key of one more group.
    Prove(Proof),
    /// A message of one group.
    Group(Envelope),
    /// The receiver's data directory is stale or a copy: its boot does not continue this boot,
    /// which the sender remembers.
    Disowned(Boot),
    /// The boot that the sender stated is confirmed, and the receiver may remember it.
    Taken,
}

impl Control {
    /// Returns the group that it concerns, if it is about one.
    pub fn group(&self) -> Option<GroupId> {
        match self {
            Self::Group(envelope) => Some(envelope.address.group),
            Self::Hello(_) | Self::Prove(_) | Self::Disowned(_) | Self::Taken => None,
        }
    }
}

/// The handshake: the first message in each direction of a link.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Hello {
    /// The version of the protocol.
    pub version: u16,
    /// The network.
    pub network: NetworkId,
    /// The sender's incarnation.
    pub incarnation: Incarnation,
    /// The latest boots of that incarnation.
    pub lineage: Lineage,
    /// Proofs of the first few groups, and the announcement of the sender's capabilities.
    pub proofs: Vec<Proof>,
}

/// Proves a group's key, bound to the TLS session and to the side that proves.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Proof {
    /// A hash of the group's label and machine name, which distinguishes a wrong key from another
    /// group.
    pub label: [u8; 8],
    /// The proof.
    pub proof: [u8; 32],
}

/// A message of one group, with its address.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Envelope {
    /// The group, history and incarnation that the message is for.
    pub address: Address,
    /// The message.
    pub message: Message,
}

/// The history and the incarnation that a message is for. Any other receiver drops it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Address {
    /// The group.
    pub group: GroupId,
    /// The history, or zeros if the sender has none, as during bootstrap.
    pub genesis: GenesisId,
    /// The receiver's incarnation.
    pub to: Incarnation,
}

/// A control message of one group. AppendEntries with entries is [`super::Append`].
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Message {
    // Bootstrap and membership.
    /// The sender's status, sent when the group's key is proven on a link and on every change.
    Standing(GroupAnnouncement),
    /// Asks to accept this genesis and no other.
    Propose(Genesis),
    /// The genesis is accepted, durably.
    Accept(GenesisId),
    /// The genesis is refused, durably.
    Refuse(GenesisId),
    /// Reports another history of the group to a member of the sender's own history.
    Met {
        /// The other history.
        genesis: GenesisId,
        /// Whether it has applied user commands.
        used: bool,
    },
    /// The receiver's history was dissolved.
    Dissolved {
        /// The dissolved history.
        genesis: GenesisId,
        /// The history that its members have joined.
        into: GenesisId,
    },
    /// Requests that `member` become a learner. Forwarded to the leader.
    Join {
        /// The joining member: the sender, or a peer that the sender vouches for.
        member: Member,
    },

    /// Requests the removal of `member`, or its confirmation. Forwarded to the leader.
    Leave {
        /// The leaving member: the sender, or a peer that the sender vouches for.
        member: Member,
        /// The request number, which the member's process never reuses.
        wish: u64,
    },
    /// Answers [`Message::Leave`]: `member` is not in the committed configuration at `index`.
    Left {
        /// The removed member: the receiver, or a peer whose request the receiver forwarded.
        member: Member,
        /// The number of the request that this message answers.
        wish: u64,
        /// The term of the leader that confirms the removal.
        term: Term,
        /// The index of that configuration.
        index: Index,
    },

    // Elections (Raft, section 5.2; pre-vote: dissertation, section 9.6).
    /// PreVote request: asks whether the sender would get a vote in `term`.
    PreVote {
        /// The term it would campaign in.
        term: Term,
        /// Its last cursor.
        last: Cursor,
    },
    /// PreVote response.
    PreVoted {
        /// The term that was asked about.
        asked: Term,
        /// The voter's term.
        term: Term,
        /// Whether it would vote for the sender.
        granted: bool,
    },
    /// RequestVote request (Raft, figure 2).
    Vote {
        /// The candidate's term.
        term: Term,
        /// The candidate's `lastLogTerm` and `lastLogIndex`.
        last: Cursor,
    },
    /// RequestVote response.
    Voted {
        /// The voter's term; the vote is in it if granted.
        term: Term,
        /// Whether it voted for the candidate.
        granted: bool,
    },

    // Replication. `run` is the id of the leader's replication stream to this follower.
    /// A heartbeat, which replaces the paper's empty AppendEntries. Answered by [`Message::Ack`].
    Heartbeat {
        /// The leader's term.
        term: Term,
        /// The stream id.
        run: u64,
        /// The leader's commit index.
        commit: Index,
        /// The read sequence to confirm.
        read: u64,
    },
    /// Successful AppendEntries response: the log is durable and matches the leader's up to
    /// `matched`.
    Ack {
        /// The follower's term.
        term: Term,
        /// The stream id.
        run: u64,
        /// The last such index; 0 if none is known to match.
        matched: Index,
        /// The highest read sequence seen from this leader.
        read: u64,
        /// Whether the follower never wants to vote.
        reader: bool,
        /// Whether the follower needs a snapshot to advance its state.
        stateless: bool,
        /// Which versions of the state machine it can run.
        versions: Versions,
    },
    /// Announces the commit index (`leaderCommit`). It needs no response.
    Committed {
        /// The leader's term.
        term: Term,
        /// The stream id.
        run: u64,
        /// The leader's commit index.
        commit: Index,
    },
    /// Failed AppendEntries response: the term is stale, or the previous entry does not match.
    Reject {
        /// The follower's term.
        term: Term,
        /// The stream id.
        run: u64,
        /// The previous cursor of the rejected request.
        previous: Cursor,
        /// The cursor to try next: the follower's last one, or the one before the conflicting term.
        hint: Cursor,
    },
    /// The follower must restore a snapshot. Sent where the paper sends InstallSnapshot. The
    /// follower continues with [`Message::SnapshotRequest`].
    Behind {
        /// The leader's term.
        term: Term,
        /// The stream id.
        run: u64,
        /// The leader's first log index.
        first: Index,
        /// The leader's commit index.
        commit: Index,
    },
    /// The follower is restoring `anchor`, and requests the entries after it for staging.
    StageFrom {
        /// The follower's term.
        term: Term,
        /// The stream id.
        run: u64,
        /// The anchor.
        anchor: Cursor,
    },
    /// Entries up to `upto` are staged; that is flow control, not an ack.
    Staged {
        /// The follower's term.
        term: Term,
        /// The stream id.
        run: u64,
        /// The last staged index.
        upto: Index,
    },
    /// Leadership transfer: the receiver should campaign at once (dissertation, section 3.10).
    TimeoutNow {
        /// The leader's term.
        term: Term,
    },

    /// Asks the leader of `term` to transfer leadership.
    Transfer {
        /// The term.
        term: Term,
        /// The target, or `None` for any voter.
        to: Option<PeerId>,
    },
    /// Answers [`Message::Transfer`]: the leader cannot do that.
    TransferRefused {
        /// The requested target.
        to: Option<PeerId>,
        /// True if there is no other voter, and false if the target is not a voter.
        last_voter: bool,
    },

    // Linearizable reads (dissertation, section 6.4).
    /// Asks for an index that covers every write acknowledged so far.
    ReadIndex {
        /// The request id.
        id: u64,
    },
    /// Answers [`Message::ReadIndex`].
    ReadAt {
        /// The request id.
        id: u64,
        /// The read index, or `None` if the sender is not the leader or is overloaded.
        index: Option<Index>,
    },

    // State sync.
    /// Requests a snapshot. Forwarded to the leader.
    SnapshotRequest {
        /// The requester: the sender, or a peer that the sender vouches for.
        member: Member,
        /// Its session.
        session: SessionId,
        /// Its last applied cursor.
        have: Cursor,
    },
    /// Refuses a [`Message::SnapshotRequest`] for now.
    SnapshotRefused {
        /// The session that asked.
        session: SessionId,
        /// The reason.
        reason: Refusal,
        /// The delay before a retry, in milliseconds.
        retry_after_ms: u32,
    },
    /// Offers a snapshot that the sender can serve.
    Offer {
        /// The session that asked.
        session: SessionId,
        /// The snapshot's cursor.
        anchor: Cursor,
        /// The number of items in the snapshot.
        items: u64,
        /// The size of the snapshot's keys and values, in bytes.
        bytes: u64,
        /// Its root digest.
        digest: Digest,
    },
    /// Asks the leader whether `anchor` is committed in this history, and whether it still has the
    /// entries after it.
    Authorize {
        /// The session.
        session: SessionId,
        /// The anchor.
        anchor: Cursor,
    },
    /// Answers [`Message::Authorize`]; also sent unasked with a leader's offer.
    Authorized {
        /// The leader's term.
        term: Term,
        /// The session.
        session: SessionId,
        /// The anchor.
        anchor: Cursor,
        /// Whether it may be restored from.
        good: bool,
        /// The voters whose digests count.
        voters: Vec<Member>,
    },
    /// Requests a part of a provider's snapshot. The answer is a [`super::BulkChunk`].
    Fetch {
        /// The session.
        session: SessionId,
        /// The session's id for the fetch.
        fetch: u64,
        /// The snapshot's cursor.
        anchor: Cursor,
        /// The requested part.
        part: Part,
        /// At most this many items.
        max_items: u64,
        /// At most this many bytes.
        max_bytes: u64,
    },
    /// Refuses a [`Message::Fetch`].
    FetchRefused {
        /// The session.
        session: SessionId,
        /// The fetch.
        fetch: u64,
        /// The reason.
        reason: Refusal,
    },

    // Delegated replication.
    /// AppendEntries by delegation: the receiver fetches committed entries from another member.
    Refer(Box<DelegatedAppend>),
    /// Asks for committed entries; answered on the entries lane.
    FetchEntries {
        /// The cursor before the first entry.
        previous: Cursor,
        /// The cursor of the last entry.
        last: Cursor,
    },

    // Divergence.
    /// The digests that voters have at an anchor, as far as the sender knows.
    Digests {
        /// The cursor at which the digests were computed.
        anchor: Cursor,
        /// Each voter with its digest.
        stated: Vec<(Member, Digest)>,
        /// Whether a voter that knows more digests should reply with them.
        asks: bool,
    },

    // Swarm restore.
    /// Announces the ranges that the sender can serve of a snapshot that it is restoring or has
    /// just restored.
    Holds {
        /// The snapshot's cursor.
        anchor: Cursor,
        /// Its root digest.
        digest: Digest,
        /// The half-open ranges of ranks that the sender holds with all their pieces.
        ranks: Vec<(u64, u64)>,
    },
}

/// A leader's reference to committed entries that the follower should fetch from another member.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct DelegatedAppend {
    /// The leader's term.
    pub term: Term,
    /// The stream id.
    pub run: u64,
    /// The cursor before the first entry.
    pub previous: Cursor,
    /// The cursor of the last entry.
    pub last: Cursor,
    /// The hash of `previous` and the entries.
    pub hash: Digest,
    /// The member that has the entries.
    pub provider: Member,
}

/// A peer's status in a group.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct GroupAnnouncement {
    /// The history it takes part in, or has accepted.
    pub genesis: Option<GenesisId>,
    /// Whether the history is established: the peer's log has an entry after the genesis.
    pub established: bool,
    /// Whether the peer has applied a user command, so that the history cannot be dissolved.
    pub used: bool,
    /// The peer's leader, which may be the peer itself.
    pub leader: Option<Member>,
    /// Whether and how it would bootstrap the group while it has no history.
    pub founding: BootstrapIntent,
}

/// Whether and how a peer bootstraps the group if it finds none to join.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum BootstrapIntent {
    /// The peer never bootstraps, and waits to join.
    Never,
    /// The peer bootstraps alone, at once.
    Alone,
    /// The peer bootstraps with others, once this many are connected, including itself.
    Together(u16),
    /// Alone, if it holds the lock or is the lowest connected peer with this intent.
    Perhaps,
}
