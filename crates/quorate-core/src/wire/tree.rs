//! The control messages of the replication tree, for peers with
//! [`super::Capabilities::REPLICATION_TREE`].
//!
//! They have one kind, whose payload is the address of a group and a message in postcard. A
//! parent's entries travel on the entries lane, with the fields of an [`super::Append`].

use serde::{Deserialize, Serialize};

use super::{Malformed, Reader};
use crate::{
    cursor::{Cursor, Index},
    id::{Digest, Member},
};

/// The extension kind of this module.
pub(super) const KIND: u8 = 12;

/// A message between a learner and its leader or its parent.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub(crate) enum TreeMessage {
    /// The leader names the receiver's parent. The answer is `Status`.
    Assign(Assignment),
    /// A learner's place in the tree, for its leader.
    Status(TreeStatus),
    /// The hash of the leader's entries after `previous`, up to `last`. The answer is `Status`.
    Check {
        stream_id: u64,
        previous: Cursor,
        last: Index,
        hash: Digest,
    },
    /// A child asks for the committed entries after `after`. The answer is `Subscribed`, and an
    /// append that shows whether entries were lost.
    Subscribe { id: u64, after: Index },
    /// Whether the parent serves the subscription.
    Subscribed { id: u64, is_accepted: bool },
    /// A child has the entries up to `upto`. They need not be durable.
    Received { id: u64, upto: Index },
    /// A child ends its subscription.
    Unsubscribe { id: u64 },
    /// For each row of the leader's next report, the row of that member's parent.
    Parents { number: u64, rows: Vec<Option<u16>> },
}

/// The leader's choice of a learner's parent.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub(crate) struct Assignment {
    pub(crate) stream_id: u64,
    /// Counts the assignments of this stream. Revision 0 only asks for the status.
    pub(crate) revision: u64,
    pub(crate) parent: Option<Member>,
    /// The milliseconds that a learner with a parent adds to its election timeout.
    pub(crate) slack_ms: u32,
}

/// A learner's place in the tree.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub(crate) struct TreeStatus {
    pub(crate) stream_id: u64,
    /// The latest assignment of this stream that has arrived.
    pub(crate) revision: u64,
    pub(crate) parent: Option<Member>,
    /// Whether that parent has accepted the subscription.
    pub(crate) is_accepted: bool,
    /// Without a parent: the entries after the first index, up to the second, may have been relayed
    /// and were not checked.
    pub(crate) unchecked: Option<(Index, Index)>,
}

impl TreeMessage {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let frame = postcard::to_extend(self, std::mem::take(out));
        *out = frame.expect("plain data has an encoding");
    }

    pub(super) fn decode(reader: &mut Reader) -> Result<Self, Malformed> {
        let payload = reader.take_rest();
        let decoded = postcard::take_from_bytes(&payload);
        let (message, _) = decoded.map_err(|_| Malformed("malformed tree message"))?;
        Ok(message)
    }
}
