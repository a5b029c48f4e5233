//! The outputs of a peer: effects for the driver to execute, and replies.

use bytes::Bytes;

use crate::{
    boot::Boot,
    client::{Reply, RequestId},
    disk_op::DiskOp,
    event::Event,
    id::{GroupId, LinkId, Member, PeerId},
    membership::MemberError,
    state_op::StateOp,
};

/// The outputs of [`Peer::handle`](crate::Peer::handle), which appends to each list.
///
/// A driver keeps one value and drains its lists, so that they are allocated only once.
#[derive(Clone, Hash, Debug, Default)]
#[non_exhaustive]
pub struct PeerOutput {
    /// The effects, which the driver executes in order.
    pub effects: Effects,
    /// The replies to [`PeerInput::ChangeMember`] and [`PeerInput::QueryMembers`].
    ///
    /// [`PeerInput::ChangeMember`]: crate::PeerInput::ChangeMember
    /// [`PeerInput::QueryMembers`]: crate::PeerInput::QueryMembers
    pub member_replies: Vec<(RequestId, Result<(), MemberError>)>,
    /// The groups whose [`crate::Peer::admission`] has changed. The field has no stable API.
    #[doc(hidden)]
    pub changed_admissions: Vec<GroupId>,
    /// The replies to `PeerInput::ReadClocks`. The field has no stable API.
    #[doc(hidden)]
    pub clock_readings: Vec<crate::unstable::ClockReading>,
}

/// The stream of a link on which a frame travels.
///
/// Frames of one lane arrive in order; lanes do not wait for each other.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Lane {
    /// Small frames that must never wait behind large ones: handshake, votes, heartbeats, acks.
    Control,
    /// A group's entries, forwarded commands and their outcomes.
    Entries(GroupId),
    /// Chunks of snapshots; each frame on its own, of low priority, in no order.
    Bulk,
}

/// An action for the driver to execute, in the order in which the peer emitted it.
#[derive(Clone, Hash, Debug)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Effect {
    /// Connect to a peer. The driver answers with [`crate::Input::LinkUp`] or
    /// [`crate::Input::DialFailed`].
    Dial(PeerId),
    /// Close a link, and send the code to the other side. The driver sends no input for it.
    Close {
        /// The link.
        link: LinkId,
        /// The reason.
        code: CloseCode,
    },
    /// The other side has proven a group's key, so the limits on unauthenticated peers are lifted.
    ///
    /// Until then the driver delivers only the control lane and buffers the rest. Entries may
    /// overtake the handshake, and the core ignores what an unauthenticated peer sends.
    Authenticated(LinkId),
    /// Send a frame without blocking. The driver closes a link whose queue is full.
    Send {
        /// The link.
        link: LinkId,
        /// The lane.
        lane: Lane,
        /// The frame, without the transport's framing.
        frame: Bytes,
    },
    /// Write to the durable log.
    Disk(DiskOp),
    /// Run an operation on a group's state.
    State {
        /// The group.
        group: GroupId,
        /// The operation.
        op: StateOp,
    },
    /// Answer a client.
    Reply {
        /// The request.
        request: RequestId,
        /// The result.
        reply: Reply,
    },
    /// Replace the stored boots of other members with this list. The driver sends no input for it.
    Remember(Vec<(Member, Boot)>),
    /// End this incarnation durably, and restart the peer as the next one, with an empty log.
    ///
    /// The peer emits no effect after this one.
    EndIncarnation,
    /// Report an event to the application.
    Event(Event),
    /// Count a coverage mark. Only simulations use it.
    Mark(&'static str),
}

/// A list of effects, in order.
pub type Effects = Vec<Effect>;

/// The reason why a link was closed. Both sides learn it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[repr(u32)]
#[non_exhaustive]
pub enum CloseCode {
    /// The peer is shutting down.
    Shutdown = 1,
    /// The two peers had two links, and keep the other one.
    Duplicate = 2,
    /// The other side is in another network.
    WrongNetwork = 3,
    /// The other side runs a group of the same name with another key.
    WrongKey = 4,
    /// A frame could not be decoded.
    BadFrame = 5,
    /// A frame exceeded the size limit of its lane.
    TooLarge = 6,
    /// The other side uses an unsupported protocol version.
    UnknownVersion = 7,
    /// The other side reads too slowly, and its send queue is full.
    Slow = 8,
    /// The other side violated the protocol.
    Misbehaved = 9,
    /// Authentication timeout: the other side did not prove a group's key in time.
    Stranger = 10,
    /// Stale data directory: one of the two peers runs from a copy or a restored backup.
    Disowned = 11,
    /// The group's admission is closed, and one of the two peers is unlisted or revoked.
    NotAdmitted = 12,
    /// Neither side needs the link. Either dials again when it does.
    Idle = 13,
}

impl CloseCode {
    /// Returns true if the link was closed because the other side sent something invalid.
    pub fn blames(self) -> bool {
        matches!(
            self,
            Self::BadFrame | Self::TooLarge | Self::UnknownVersion | Self::Misbehaved
        )
    }

    /// Returns the reason as text for users.
    pub fn reason(self) -> &'static str {
        match self {
            Self::Shutdown => "the peer is shutting down",
            Self::Duplicate => "duplicate link: the peers keep their other link",
            Self::WrongNetwork => {
                "the peer is in another network: start both with the same network name"
            }
            Self::WrongKey => {
                "the peer has a different group key: join it with a ticket from this group, or \
                 start both with the same key"
            }
            Self::Idle => "neither peer needs the link",
            Self::BadFrame => "a frame could not be decoded",
            Self::TooLarge => "a frame exceeded the size limit",
            Self::UnknownVersion => {
                "the peer uses an unsupported protocol version: run the same release on both"
            }
            Self::Slow => "the peer reads too slowly: its send queue is full",
            Self::Misbehaved => "the peer violated the protocol",
            Self::Stranger => {
                "the peer did not authenticate with a group key in time: check the link to it, and \
                 that it has opened the group"
            }
            Self::Disowned => {
                "stale data directory: it was copied or restored, and a later start of it is known"
            }
            Self::NotAdmitted => {
                "admission is closed, and the peer is not listed or was revoked: join with an \
                 invitation"
            }
        }
    }

    /// Returns the code with this number, if there is one.
    pub fn from_number(number: u32) -> Option<Self> {
        [
            Self::Shutdown,
            Self::Duplicate,
            Self::WrongNetwork,
            Self::WrongKey,
            Self::BadFrame,
            Self::TooLarge,
            Self::UnknownVersion,
            Self::Slow,
            Self::Misbehaved,
            Self::Stranger,
            Self::Disowned,
            Self::NotAdmitted,
            Self::Idle,
        ]
        .into_iter()
        .find(|code| *code as u32 == number)
    }
}
