//! What the outside world tells a peer.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{
    client::{ClientOp, RequestId},
    disk_op::{DiskError, DiskId},
    effect::{CloseCode, Lane},
    id::{GroupId, GroupKey, LinkId, PeerId},
    profile::GroupProfile,
    state_op::StateDone,
    versions::Versions,
};

#[allow(deprecated)]
pub use crate::compat::input::*;

/// One thing that happened outside.
#[derive(Clone, Hash, Debug)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Input {
    /// An address of a peer of this network is known: it can be dialed.
    Found(PeerId),
    /// The peer's address is gone: it need not be dialed any more.
    Lost(PeerId),
    /// A connection to a peer stands; nothing is known of the peer but its key.
    LinkUp {
        /// The driver's number for it.
        link: LinkId,
        /// Who is at the other end, as TLS says.
        peer: PeerId,
        /// Whether this side dialed.
        dialed: bool,
        /// Whether the peer is on this machine, or somebody here has told of it by name.
        invited: bool,
        /// The TLS exporter of the connection, equal at both ends.
        exporter: [u8; 32],
    },
    /// A connection is gone.
    LinkDown {
        /// Which.
        link: LinkId,
        /// Why, if the other side or the driver closed it for a reason of ours.
        code: Option<CloseCode>,
    },
    /// A dial came to nothing.
    DialFailed(PeerId),
    /// A frame came.
    Frame {
        /// Over which link.
        link: LinkId,
        /// On which lane.
        lane: Lane,
        /// The frame, without the transport's framing.
        bytes: Bytes,
    },
    /// A disk operation finished.
    Disk {
        /// Which.
        id: DiskId,
        /// How.
        result: Result<(), DiskError>,
    },
    /// There is no space for what was to be written to the durable log, or there is again.
    Space {
        /// Whether there is.
        enough: bool,
    },
    /// The durable log wants a group's once more: its records hold old segments and are few.
    Cold(GroupId),
    /// An operation on a group's state was answered.
    State {
        /// Whose state.
        group: GroupId,
        /// The answer.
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
    /// A client asks something of a group.
    Client {
        /// Of which group.
        group: GroupId,
        /// Names the request in its reply.
        request: RequestId,
        /// What it asks.
        op: ClientOp,
    },
    /// The time that [`crate::Peer::deadline`] named has come.
    Wake,
}

/// How the application wants a group to be opened.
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
    /// Its operational parameters, which may differ between peers.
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
