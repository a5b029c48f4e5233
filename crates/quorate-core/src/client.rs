//! Client requests to a peer, and their replies.

use bytes::Bytes;

use crate::{cursor::Cursor, entry::Command, id::PeerId, time::Time};

/// The id of a request. A driver never reuses an id within a process.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct RequestId(pub u64);

/// A client's request to a group.
#[derive(Clone, Hash, Debug)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum ClientOp {
    /// Replicates a command and returns its outcome. A command with an idempotency key is applied
    /// at most once.
    Write {
        /// The command.
        command: Command,
        /// When the client stops waiting.
        deadline: Time,
    },
    /// Registers a client, which can then give its commands idempotency keys.
    ///
    /// A retry after an unknown outcome may register a second client. The unused client expires.
    Register {
        /// When the client stops waiting.
        deadline: Time,
    },
    /// Waits until the local state is fresh enough to read.
    Read {
        /// The required freshness.
        freshness: Freshness,
        /// When the client stops waiting.
        deadline: Time,
    },
    /// Transfers leadership. Any peer accepts this request.
    ///
    /// The reply is [`Reply::Done`] once this peer sees the requested change of leader. It is
    /// [`Reply::NotVoter`] or [`Reply::LastVoter`] at once if the transfer is impossible. At the
    /// deadline it is [`Reply::Unavailable`], and the transfer may still be in progress.
    Transfer {
        /// The target voter. With `None`, the leader picks the most up-to-date voter.
        to: Option<PeerId>,
        /// When the client stops waiting.
        deadline: Time,
    },
    /// Removes this peer from the group. The reply is [`Reply::Done`] once the removal is
    /// committed, and the group then needs nothing from this peer.
    ///
    /// A leader transfers leadership first. At the deadline the reply is [`Reply::Unavailable`],
    /// and a removal that is already in the log may still take effect.
    ///
    /// At shutdown, a driver sends this request for an in-memory peer, which cannot restart as the
    /// same member. For a durable peer it requests a transfer to any voter instead. The driver may
    /// wait for the reply for any time. Whatever the reply, it then closes its links with
    /// [`crate::CloseCode::Shutdown`] and exits.
    Leave {
        /// Whether the last voter may leave, which ends the group. That voter leaves at once,
        /// without a commit, because no other voter remains. If a learner is ready, it replaces the
        /// last voter instead, regardless of this flag.
        dissolve: bool,
        /// When the client stops waiting.
        deadline: Time,
    },
    /// Writes a checkpoint of the local state.
    ///
    /// The reply is [`Reply::Checkpointed`] once a durable checkpoint covers all entries that were
    /// applied before the request. It is [`Reply::Unavailable`] if checkpoints are disabled or the
    /// write fails. It is also `Unavailable` at the deadline, when the write may still be in
    /// progress.
    Checkpoint {
        /// When the client stops waiting.
        deadline: Time,
    },
}

impl ClientOp {
    /// Returns when the client stops waiting.
    pub fn deadline(&self) -> Time {
        match self {
            Self::Write { deadline, .. }
            | Self::Register { deadline }
            | Self::Read { deadline, .. }
            | Self::Transfer { deadline, .. }
            | Self::Leave { deadline, .. }
            | Self::Checkpoint { deadline } => *deadline,
        }
    }
}

/// How fresh a read must be.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Freshness {
    /// At least as fresh as this cursor of the present history.
    AtLeast(Cursor),
    /// At least as fresh as every write that was acknowledged before the read began.
    Linearizable,
}

/// The reply to a client's request.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Reply {
    /// The command is committed and was applied at `cursor`.
    ///
    /// A retry with the same idempotency key gets the cursor and the outcome of the original.
    Committed {
        /// The cursor of the applied command.
        cursor: Cursor,
        /// The state machine's result.
        outcome: Bytes,
    },
    /// The client is registered. Its id is the cursor's index, and is valid within this history.
    Registered {
        /// The cursor of the registration.
        cursor: Cursor,
    },
    /// The client is unknown or has expired. This request did not apply the command.
    Expired,
    /// The command's earlier outcome is no longer stored, or the client has promised not to retry
    /// it. This request did not apply the command.
    Dropped,
    /// Another leader's entries replaced the command, and no copy of it can ever commit.
    ///
    /// A command with an idempotency key gets this reply only if its whole history was dissolved.
    /// In any other case, a resent copy could still commit.
    Superseded,
    /// The outcome is unknown, usually because the deadline passed. The command may have committed,
    /// or may commit later.
    Unknown,
    /// A limit was reached, and this request was not applied. Retry later.
    Busy,
    /// The request did not complete, usually for lack of a leader or a quorum until the deadline. A
    /// write was not applied. [`ClientOp`] says which other requests may still take effect.
    Unavailable,
    /// The command exceeds the size limit and was not applied.
    TooLarge,
    /// The local state is now fresh enough. The driver must read it before the next step.
    Fresh {
        /// The last applied cursor.
        applied: Cursor,
    },
    /// The checkpoint is durable.
    Checkpointed {
        /// The checkpoint's cursor.
        anchor: Cursor,
    },
    /// The leadership transfer, or the removal of this peer, is complete.
    Done,
    /// Refused: this peer is the last voter, and the group would end with it.
    LastVoter,
    /// Refused: this peer cannot run the group's active state machine version, which is newer.
    TooOld,
    /// Refused: the target of the transfer is not a voter.
    NotVoter,
    /// The group is closed on this peer.
    Closed,
}
