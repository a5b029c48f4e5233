//! The inputs of a peer: everything that a driver passes to [`Peer::handle`].
//!
//! [`Peer::handle`]: crate::Peer::handle

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{
    access::{Admission, Progress},
    catch_up::CatchUpInput,
    client::{ClientOp, RequestId},
    cursor::Index,
    disk_op::{DiskError, DiskId},
    effect::{CloseCode, Lane},
    id::{GroupId, GroupKey, LinkId, PeerId},
    membership::{ChangeRequest, MemberProfile, StuckReason},
    profile::GroupProfile,
    scrub::Scrub,
    state_op::StateDone,
    time::Time,
    versions::Versions,
};

#[allow(deprecated)]
pub use crate::compat::input::*;

/// One input of [`Peer::handle`](crate::Peer::handle). Nothing else changes a peer.
#[derive(Clone, Hash, Debug)]
#[non_exhaustive]
pub enum PeerInput {
    /// An event of the network, the disk, a state, a client or the timer.
    Io(Input),
    /// No other input is waiting. The peer does the work that the inputs since the last `Settle`
    /// share: one frame of entries, one disk write, one round of reads.
    ///
    /// A driver ends every batch of inputs with this one.
    Settle,
    /// The transport's estimate of a link's round-trip time.
    ///
    /// A driver reports every link about ten times a second, and groups lengthen their election
    /// timeouts to fit. Without these reports a group still backs off after failed elections, but
    /// needs several terms to do so.
    RoundTrip {
        /// The link.
        link: LinkId,
        /// The estimate.
        sample: Duration,
    },
    /// Bulk data was arriving on a link.
    ///
    /// A follower of the peer at the other end postpones its election, for a limited time, because
    /// the leader's heartbeats may be queued behind that data.
    BulkTraffic {
        /// The link.
        link: LinkId,
        /// When the data was arriving.
        at: Time,
    },
    /// Bytes have arrived on a link since the last such input, in frames that may be incomplete.
    /// The input has no stable API.
    ///
    /// A driver reports it about ten times a second. Without it, a chunk that takes longer than
    /// [`GroupProfile::fetch_timeout`] is requested again.
    #[doc(hidden)]
    Arriving {
        /// The link.
        link: LinkId,
        /// Whether bytes of an entries lane have arrived.
        entries: bool,
        /// Whether bytes of the bulk lane have arrived.
        bulk: bool,
    },
    /// As [`Input::Found`], for a peer that is known to be running on this machine. A slow dial to
    /// that peer means overload, so further dials wait for it. The input has no stable API.
    #[doc(hidden)]
    FoundRunning(PeerId),
    /// Whether the checkpoint of a restored snapshot waits for disk space. The input has no stable
    /// API.
    #[doc(hidden)]
    RestoreBlocked { group: GroupId, is_blocked: bool },
    /// A report about a group's memory. The input has no stable API.
    #[doc(hidden)]
    Memory(GroupId, Box<crate::memory::MemoryInput>),
    /// The free space on the volume that holds the log and the checkpoints.
    ///
    /// A driver reports it before it opens groups, and whenever it has changed noticeably. A peer
    /// that is never told assumes unlimited space and follows its checkpoint policy alone. Cost:
    /// O(groups).
    FreeSpace {
        /// The free bytes.
        bytes: u64,
    },
    /// The bytes that the latest checkpoint has written, apart from those that it has reused.
    ///
    /// The policy's limit in bytes then grows in proportion, so that the checkpoints of a large
    /// state cost about as much as its log. A driver that wants a fixed limit reports nothing.
    CheckpointCost {
        /// The group.
        group: GroupId,
        /// The written bytes.
        bytes: u64,
    },
    /// Sets this peer's name, zone and priorities in an open group, and announces them.
    SetMemberProfile {
        /// The group.
        group: GroupId,
        /// The new profile.
        profile: MemberProfile,
    },
    /// Asks the leader to remove, promote or demote a member.
    ///
    /// The request gets exactly one reply in [`PeerOutput::member_replies`], which is `Ok` once the
    /// change is committed.
    ///
    /// [`PeerOutput::member_replies`]: crate::PeerOutput::member_replies
    ChangeMember {
        /// The group.
        group: GroupId,
        /// Identifies the request in its reply.
        request: RequestId,
        /// The change.
        change: ChangeRequest,
    },
    /// Asks the leader for the progress of all members.
    ///
    /// The request gets exactly one reply in [`PeerOutput::member_replies`], within an election
    /// timeout. [`GroupView::membership`] then has the result.
    ///
    /// [`PeerOutput::member_replies`]: crate::PeerOutput::member_replies
    /// [`GroupView::membership`]: crate::GroupView::membership
    QueryMembers {
        /// The group.
        group: GroupId,
        /// Identifies the request in its reply.
        request: RequestId,
    },
    /// Delays log compaction, for example until a backup has stored the entries.
    ///
    /// Each hold replaces the group's previous one. It is not durable, and it ends with the group's
    /// history. The log's share of the [free space](Self::FreeSpace) limits the hold too, so a hold
    /// never delays a write. An installed snapshot replaces the log regardless.
    HoldLog {
        /// The group.
        group: GroupId,
        /// The entries after this index are kept.
        after: Index,
        /// The size up to which the log may grow for the hold. 0 holds nothing.
        max_bytes: u64,
    },
    /// Merges a policy and secrets into a group's admission, also before the group is opened. The
    /// input has no stable API.
    ///
    /// A driver passes the stored admission at the start, the state's policy whenever that has
    /// changed, and a new secret before it proposes the secret's fingerprint.
    #[doc(hidden)]
    Admission {
        /// The group.
        group: GroupId,
        /// The policy and the secrets.
        admission: Box<Admission>,
        /// Whether the policy replaces one of another history. False for a state that is still
        /// catching up.
        is_current: bool,
    },
    /// Asks for a link to a member for the next 30 s. The input has no stable API.
    #[doc(hidden)]
    Connect {
        /// The group.
        group: GroupId,
        /// The member.
        peer: PeerId,
    },
    /// The driver has stored a group's admission. The input has no stable API.
    #[doc(hidden)]
    AdmissionSaved {
        /// The group.
        group: GroupId,
        /// The progress of the stored admission.
        saved: Progress,
    },
    /// The log's files are no longer in the data directory. The input has no stable API.
    #[doc(hidden)]
    FilesLost,
    /// News from the verification of a group's checkpoints. The input has no stable API.
    #[doc(hidden)]
    Scrub(GroupId, Scrub),
    /// The program wants at least this many voters. The input has no stable API.
    #[doc(hidden)]
    AskForVoters(GroupId, usize),
    /// The members of the group leave it when they stop. The input has no stable API.
    #[doc(hidden)]
    LeavesOnClose(GroupId),
    /// The process is about to end. A request to leave the group then keeps the peer's vote if the
    /// group is safer that way. The input has no stable API.
    #[doc(hidden)]
    Stopping(GroupId),
    /// The result of a test write to the disk has changed. The input has no stable API.
    #[doc(hidden)]
    DiskTested(GroupId, Option<StuckReason>),
    /// Reads the voters' wall clocks, in the round with this number. The input has no stable API.
    #[doc(hidden)]
    ReadClocks(GroupId, u64),
    /// A report that informs a catch-up. The input has no stable API.
    #[doc(hidden)]
    CatchUp(GroupId, Box<CatchUpInput>),
    /// The process at the other end of a link seems to have ended. A false hint is harmless. The
    /// input has no stable API.
    #[doc(hidden)]
    CrashHint {
        /// The link.
        link: LinkId,
        /// The transport's estimate of the link's round-trip time.
        round_trip: Duration,
    },
}

impl From<Input> for PeerInput {
    #[inline]
    fn from(input: Input) -> Self {
        Self::Io(input)
    }
}

/// An event of the network, the disk, a state, a client or the timer; see [`PeerInput::Io`].
#[derive(Clone, Hash, Debug)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Input {
    /// Discovery has found an address of a peer in this network, so the peer can be dialed. For a
    /// known peer, the input ends a long backoff.
    Found(PeerId),
    /// The peer's address is no longer known, so the peer is not dialed any more.
    Lost(PeerId),
    /// A connection is established. Only the other side's public key is known so far.
    LinkUp {
        /// The driver's id for the link.
        link: LinkId,
        /// The other side's key, as authenticated by TLS.
        peer: PeerId,
        /// Whether this side dialed.
        dialed: bool,
        /// Whether the peer is on this machine, or the application has named it explicitly.
        invited: bool,
        /// The TLS exporter of the connection, equal at both ends.
        exporter: [u8; 32],
    },
    /// A connection has closed.
    LinkDown {
        /// Its id.
        link: LinkId,
        /// The close code, if the other side or the driver gave one.
        code: Option<CloseCode>,
    },
    /// A dial has failed.
    DialFailed(PeerId),
    /// A frame has arrived.
    Frame {
        /// The link.
        link: LinkId,
        /// The lane.
        lane: Lane,
        /// The frame, without the transport's framing.
        bytes: Bytes,
    },
    /// A disk operation finished.
    Disk {
        /// Its id.
        id: DiskId,
        /// The result.
        result: Result<(), DiskError>,
    },
    /// The WAL has run out of disk space, or has space again.
    Space {
        /// Whether there is enough space.
        enough: bool,
    },
    /// The WAL asks for a group's log to be rewritten, because a few of its records pin old
    /// segments.
    Cold(GroupId),
    /// An operation on a group's state has completed.
    State {
        /// The group.
        group: GroupId,
        /// The result.
        done: StateDone,
    },
    /// The application opens a group.
    Open(Box<OpenGroup>),
    /// This peer holds the group's bootstrap lock. Of all peers that open the group with
    /// [`Bootstrap::Auto`] and a lock, only the holder may bootstrap it.
    ///
    /// The driver sends this input after opening the group, and after [`Input::Found`] for every
    /// peer in the lock's directory. A known peer that has not answered delays the bootstrap. If
    /// the directory shows a live peer with a genesis, the driver withholds the input, because that
    /// peer is a member even while it does not answer. The lock is held until the process exits.
    Founder(GroupId),
    /// A client sends a request to a group.
    Client {
        /// The group.
        group: GroupId,
        /// Identifies the request in its reply.
        request: RequestId,
        /// The operation.
        op: ClientOp,
    },
    /// The time of [`crate::Peer::deadline`] has come.
    Wake,
}

/// The parameters with which the application opens a group.
#[derive(Clone, Hash, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct OpenGroup {
    /// The group's key.
    pub key: GroupKey,
    /// The stable name of its state machine.
    pub machine: String,
    /// The versions of the machine that this peer can run.
    pub versions: Versions,
    /// The bootstrap mode.
    pub form: Bootstrap,
    /// The group's timeouts and limits, which may differ between peers.
    pub profile: GroupProfile,
}

/// How a peer creates a group that does not exist yet.
///
/// In every mode, a peer that finds an existing group joins it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Bootstrap {
    /// Bootstrap the group with this peer as its only voter.
    Alone,
    /// Bootstrap the group once `n` peers are connected, with those peers as its voters.
    Expect(usize),
    /// Never bootstrap. Wait for an existing group and join it.
    Join,
    /// One peer searches briefly for an existing group, and bootstraps alone if it finds none. The
    /// other peers join it.
    Auto {
        /// Whether a lock on the local machine selects that peer ([`Input::Founder`]). Otherwise it
        /// is the connected peer with the lowest id, and a partition can cause a split brain.
        locked: bool,
    },
}
