//! Quorate's protocols as a sans-IO state machine: Raft consensus, bootstrap and state sync.
//!
//! A [`Peer`] is one process and contains one Raft instance per group. It has no socket, disk,
//! clock or source of randomness. A driver passes each [`PeerInput`] to [`Peer::handle`] with the
//! current time, and executes the [`Effect`]s in the [`PeerOutput`]. The same inputs give the same
//! outputs, byte for byte, on every platform, so the simulator and the QUIC driver run the same
//! code.
//!
//! | Layer | Modules |
//! |---|---|
//! | Types | [`id`], [`cursor`], [`entry`], [`configuration`], [`profile`], [`limits`] |
//! | Driver contract | [`input`], [`effect`], [`state_op`], [`disk_op`], [`client`], [`event`] |
//! | Wire format | [`wire`] |
//! | One process: links, handshake, timers | [`peer`] |
//! | One group: bootstrap, apply, checkpoints | `group` |
//! | Consensus | `raft` |
//! | Snapshot transfer | [`sync`] |
//!
//! For readers of the Raft paper:
//!
//! | In the paper | Messages | Code |
//! |---|---|---|
//! | RequestVote | [`wire::Message::Vote`] | `raft/election.rs` |
//! | AppendEntries | [`wire::Append`], [`wire::Message::Heartbeat`] | `raft/replication/` |
//! | Commit rule | [`wire::Message::Ack`] | `raft/replication/commit.rs` |
//! | InstallSnapshot | [`wire::Message::Behind`] | `raft/replication/install_snapshot.rs` |
//! | Log compaction | none | `raft/compaction.rs`, `group/checkpoints.rs` |
//! | `currentTerm`, `votedFor` | none | [`HardState`] |

#![forbid(unsafe_code)]

#[doc(hidden)]
pub mod access;
pub mod boot;
pub mod canary;
mod catch_up;
pub mod client;
mod compat;
pub mod configuration;
pub mod cursor;
pub mod disk_op;
pub mod effect;
pub mod entries;
pub mod entry;
pub mod event;
pub mod fate;
mod group;
pub mod id;
pub mod input;
mod invariant;
pub mod limits;
pub mod membership;
mod memory;
mod outage;
mod outbox;
pub mod peer;
pub mod profile;
mod program;
mod raft;
pub mod random;
mod scratch;
mod scrub;
mod selection;
pub mod state_op;
pub mod sync;
pub mod time;
#[doc(hidden)]
pub mod unstable;
pub mod versions;
pub mod wire;

pub use boot::{Boot, Lineage};
pub use canary::{Bug, Canary, Planted};
pub use client::{ClientOp, Freshness, Reply, RequestId};
pub use configuration::Configuration;
pub use cursor::{Cursor, Index, Term};
pub use disk_op::{
    DiskError, DiskId, DiskOp, DiskWrite, HardState, LogBase, Recovered, RecoveredGroup,
};
pub use effect::{CloseCode, Effect, Effects, Lane, PeerOutput};
pub use entries::{Entries, LogEntries};
pub use entry::{Body, ClientSequence, Command, Entry, Genesis, Marker, Requester, SessionCommand};
pub use event::{Event, GroupEvent, Refusal, Role};
pub use fate::HistoryStatus;
pub use id::{
    Digest, GenesisId, GroupId, GroupKey, Incarnation, LinkId, Member, NetworkId, PeerId, SessionId,
};
pub use input::{Bootstrap, Input, OpenGroup, PeerInput};
pub use membership::{
    Hold, MemberChange, MemberError, MemberName, MemberNameError, MemberProfile, MemberStatus,
    Membership,
};
pub use peer::{ChangeRequest, GroupView, MemberView, Peer, PeerConfig, SessionView};
pub use profile::{CheckpointPolicy, GroupProfile};
pub use raft::status::{FollowerView, LearnerReason};
pub use random::{Purpose, Random};
pub use state_op::{
    Applied, FetchId, Part, Recalled, Remembered, Restored, StateDone, StateOp, Verdict,
};
pub use sync::DivergenceState;
pub use time::{Now, Time, Wall};
pub use versions::Versions;

#[allow(deprecated)]
pub use compat::root::*;
