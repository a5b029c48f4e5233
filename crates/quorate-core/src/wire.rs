//! The wire format: the messages between peers and their encoding.
//!
//! | Lane | One frame holds | Encoding |
//! |---|---|---|
//! | control | up to 4 KiB of complete [`Control`] messages, of any groups | postcard |
//! | entries | one [`Replication`] message | our own, so entries are slices of the frame |
//! | bulk | one [`BulkChunk`] | our own |
//!
//! RequestVote is [`Message::Vote`], and AppendEntries is [`Append`]. InstallSnapshot is replaced
//! by the exchange that starts with [`Message::Behind`].
//!
//! A message that was added after wire version 1 is an extension frame on the control lane, or a
//! new kind on another lane. It is sent only to a peer that has announced the matching
//! [`Capabilities`].
//!
//! Any frame may come from an unauthenticated peer. Decoding never panics, and never allocates more
//! than the frame's size plus a constant. A malformed frame closes its link.

mod access;
mod capabilities;
pub(crate) mod clock;
mod codec;
mod control;
mod control_frame;
mod extension;
mod fragment;
mod log_fetch;
mod membership;
mod padding;
mod placement;
mod quiescence;
mod replication;
mod sync;
mod tree;
mod tunnel;
mod voters;

pub(crate) use access::AccessState;
pub use access::Redemption;
pub use capabilities::Capabilities;
pub use codec::{Malformed, Reader, decode_entry, encode_entry, entry_size, put_bytes, put_varint};
pub use control::{
    Address, BootstrapIntent, Control, DelegatedAppend, Envelope, GroupAnnouncement, Hello,
    Message, PROTOCOL_VERSION, Proof,
};
pub(crate) use control_frame::encode_control_in;
pub use control_frame::{decode_control, decode_control_into, encode_control};
pub(crate) use extension::{CRASH_DETECTION, Extension, ROSTER, TAG as EXTENSION};
pub(crate) use fragment::{Fragment, FragmentContent, FragmentHash};
pub use log_fetch::{LogFetch, LogReply, LogRequest};
pub(crate) use membership::{BlockedSwap, MemberMessage, Report, Row};
pub(crate) use padding::Padding;
pub(crate) use placement::{
    DIRECTORY_ENTRIES, DirectoryEntry, LISTED_PEERS, PlacementMessage, Requested, Tolerance,
};
pub(crate) use quiescence::{Quiesce, QuiescenceMessage, Slot, Slots};
pub use replication::{
    Append, BulkChunk, Forward, ForwardOutcome, Outcomes, Proposal, Replayed, Replication,
    decode_bulk, decode_replication, encode_bulk, encode_replication,
};
pub(crate) use replication::{
    Encoder, EntriesFrame, decode_entries_frame, decode_pieces, encode_tunneled, into_bulk_frame,
    is_replayed,
};
pub(crate) use sync::{DelegatedSizes, SyncMessage};
pub(crate) use tree::{Assignment, TreeMessage, TreeStatus};
pub(crate) use tunnel::{Origin, Tunneled};
pub(crate) use voters::LastVoters;

#[allow(deprecated)]
pub use crate::compat::wire::*;
