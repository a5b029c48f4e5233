//! Items that only Quorate's other crates use. This module has no stable API.

use bytes::Bytes;

pub use crate::canary::part::PartBug;
pub use crate::catch_up::{CatchUpInput, Difference, ReplayView, Way};
pub use crate::group::clocks::ClockReading;
pub use crate::group::program::{member_programs, own_profile};
pub use crate::group::state::{FILES_LOST, STALE_COPY};
pub use crate::group::view::{
    Oversized, Quota, are_writes_blocked, dominant_zone, dropped_voters, has_slow_writes,
    has_unchecked_entries, is_checkpoint_awaited, is_lagging, is_linked, leader_commit,
    member_names, needed_memory_voters, newer_voters, outrun_member, oversized_snapshot,
    own_state_limit, parent, quota, readable_base, replay, slow_leader, stuck_members, tunnel,
    unlinked_voters, unused_memory_learners, wanted_difference, wanted_entries,
};
use crate::id::Member;
use crate::input::PeerInput;
pub use crate::invariant::BrokenInvariant;
pub use crate::memory::{MemoryInput, MemoryPolicy};
pub use crate::outage::LONGEST_OUTAGE_TTLS;
use crate::peer::{LogFetchLimiter, Peer};
pub use crate::program::{Program, Runs, VERSION_BYTES, program_of, with_program};
pub use crate::raft::proposal::{GUARD_BYTES, GUARDED};
pub use crate::scrub::Scrub;
pub use crate::selection::{Comparison, Query, is_itemize};
use crate::wire::{
    self, Address, Append, Encoder, EntriesFrame, Extension, Fragment, Malformed,
    decode_entries_frame,
};

/// The first bytes of a control frame with a driver's roster. Every peer that has announced
/// [`wire::Capabilities::MEMBERSHIP`] reads or skips such a frame.
pub const ROSTER_FRAME: [u8; 2] = [wire::EXTENSION, wire::ROSTER];

/// The first bytes of a control frame in which a driver announces its crash detection. The same
/// peers read or skip it.
pub const CRASH_DETECTION_FRAME: [u8; 2] = [wire::EXTENSION, wire::CRASH_DETECTION];

/// The pure functions that choose the voters, for a model checker.
pub mod policy {
    pub use crate::raft::{
        assessment::{Assessment, Contact, Duty, Obstacle},
        membership::{
            placement::{Absence, AtStop, Candidate, Placement, Reason, VoterChange},
            rules::{Approved, Refusal},
        },
    };
}

/// Lists the variants of [`PeerInput`] once. A variant that is missing here does not compile.
macro_rules! input_kinds {
    ($($kind:ident)*) => {
        /// The names of the variants of [`PeerInput`].
        pub const INPUT_KINDS: &[&str] = &[$(stringify!($kind)),*];

        /// Returns the position of the variant of `input` in [`INPUT_KINDS`].
        #[inline]
        pub fn input_kind(input: &PeerInput) -> usize {
            enum Kind { $($kind),* }
            match input {
                $(PeerInput::$kind { .. } => Kind::$kind as usize),*
            }
        }
    };
}

input_kinds! {
    Io Settle RoundTrip BulkTraffic Arriving FoundRunning RestoreBlocked Memory FreeSpace
    CheckpointCost SetMemberProfile ChangeMember QueryMembers HoldLog Admission Connect
    AdmissionSaved FilesLost Scrub AskForVoters LeavesOnClose Stopping DiskTested ReadClocks
    CatchUp CrashHint
}

/// Checks the private state of every group of `peer`, in time proportional to that state's size.
///
/// # Errors
/// Returns the first invariant that does not hold.
pub fn check_invariants(peer: &Peer) -> Result<(), BrokenInvariant> {
    peer.check_invariants()
}

/// Returns the link that carries the messages of `peer` for `other`.
pub fn route(peer: &Peer, other: crate::PeerId) -> Option<crate::LinkId> {
    peer.route(other)
}

/// Sets how the groups of a new peer use memory.
pub fn with_memory(mut peer: Peer, policy: MemoryPolicy) -> Peer {
    peer.memory = policy;
    peer
}

/// Counts bytes of evicted entries that the driver has served itself.
pub fn note_served(limiter: &mut LogFetchLimiter, bytes: usize) {
    limiter.spent += bytes;
}

/// Returns the setting that plants `bug` in a peer.
#[cfg(feature = "canary")]
pub fn plant_part_bug(bug: PartBug) -> crate::Planted {
    crate::Planted::with_part_bug(bug)
}

/// Decodes any frame of an entries lane, and returns a parent's entries if it has them.
///
/// # Errors
/// Fails if the frame is malformed.
pub fn decode_relayed(frame: Bytes) -> Result<Option<(Address, Append)>, Malformed> {
    if is_fragment(&frame) {
        return Ok(None);
    }
    Ok(match decode_entries_frame(frame)? {
        (address, EntriesFrame::Relayed(append)) => Some((address, append)),
        _ => None,
    })
}

/// Returns true if a frame of an entries lane or of the bulk lane is a fragment of a larger one.
pub fn is_fragment(frame: &Bytes) -> bool {
    matches!(Fragment::decode(frame.clone()), Ok(Some(_)))
}

/// Encodes a parent's entries.
pub fn encode_relayed(address: &Address, append: Append) -> Bytes {
    Encoder::default().relayed(address, append)
}

/// Returns the final receiver and the inner frame, if `frame` is a control frame that enters a
/// tunnel.
pub fn decode_tunneled(frame: &[u8]) -> Option<(Member, Bytes)> {
    match Extension::is_frame(frame).then(|| Extension::decode(frame))? {
        Ok(Some(Extension::Tunnel(_, it))) if it.origin.is_none() => Some((it.remote, it.frame)),
        _ => None,
    }
}
