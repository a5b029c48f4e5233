//! What peers say to each other, byte by byte.
//!
//! A frame of the control lane is a run of [`Control`] messages in postcard, each complete, the
//! frame at most 4 KiB: a step's messages to one peer, of all groups, share frames. A frame of an
//! entries lane is one [`Replication`] message in a codec of our own, so that entries are slices of
//! the received frame and nothing is copied. A frame of the bulk lane is one [`BulkChunk`].
//!
//! A message that was added after wire version 1 is an extension frame on the control lane, and is
//! sent only to a peer that has announced the matching [`Capabilities`].
//!
//! Everything here may come from a stranger: decoding never panics and never allocates more than
//! the frame brought plus a constant; what cannot be read closes the link it came over.

mod capabilities;
mod codec;
mod control;
mod control_frame;
mod extension;
mod replication;

pub use capabilities::Capabilities;
pub use codec::{Malformed, Reader, decode_entry, encode_entry, entry_size, put_bytes, put_varint};
pub use control::{
    Address, BootstrapIntent, Control, DelegatedAppend, Envelope, GroupAnnouncement, Hello,
    Message, PROTOCOL_VERSION, Proof,
};
pub(crate) use control_frame::encode_control_in;
pub use control_frame::{decode_control, decode_control_into, encode_control};
pub(crate) use extension::Extension;
pub(crate) use replication::Encoder;
pub use replication::{
    Append, BulkChunk, Forward, ForwardOutcome, Outcomes, Proposal, Replayed, Replication,
    decode_bulk, decode_replication, encode_bulk, encode_replication,
};

#[allow(deprecated)]
pub use crate::compat::wire::*;
