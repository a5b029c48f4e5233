//! The operations that the core requests on a group's state, and their results.
//!
//! The core orders entries and runs state sync. The state itself (machine, tree, snapshots and
//! restored parts) lives outside the core, in a replica. The replica executes a group's operations
//! one at a time, in request order, except that workers may answer `Hash`, `Weigh`, `Read`,
//! `Gather` and `Verify` after later operations. An operation has at most one answer, which is the
//! input of a later step. The core forwards chunks without reading them.

use bytes::Bytes;

use crate::{
    configuration::Configuration,
    cursor::{Cursor, Index},
    entries::Entries,
    entry::ClientSequence,
    fate::HistoryStatus,
    id::{Digest, GenesisId, SessionId},
};

/// One operation on a group's state.
#[derive(Clone, Hash, Debug)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum StateOp {
    /// Loads the state of a history from its latest intact checkpoint, or starts empty if there is
    /// none. Answered by [`StateDone::Begun`].
    ///
    /// This is always a history's first operation. Earlier operations belong to a discarded state.
    Begin {
        /// The history, which determines the tree's salt.
        genesis: GenesisId,
    },
    /// Applies committed entries in order, starting right after the last applied entry.
    ///
    /// Answered by [`StateDone::Applied`]. A batch never crosses a marker that triggers a snapshot.
    Apply {
        /// The cursor of the first entry.
        first: Cursor,
        /// The entries; their indexes are consecutive.
        entries: Entries,
        /// Whether to return the outcomes, because a request waits for one of them on this peer.
        outcomes: bool,
    },
    /// Writes a durable checkpoint of the current state.
    ///
    /// The replica forks the state in O(1) and writes the fork in the background. Answered by
    /// [`StateDone::Checkpointed`] when the write completes or fails. The core requests this only
    /// if checkpoints are enabled, and never while another checkpoint is being written.
    Checkpoint {
        /// The last applied cursor.
        anchor: Cursor,
    },
    /// Looks up commands in the client table. Answered by [`StateDone::Recalled`].
    Recall {
        /// The commands' idempotency keys.
        names: Vec<ClientSequence>,
    },
    /// Takes a snapshot of the current state.
    ///
    /// Costs O(1) and is answered at once by [`StateDone::Cut`], unless the machine must serialize
    /// its state. In that case later operations may be answered first, and the answer may be
    /// [`StateDone::NotCut`].
    Cut {
        /// The last applied cursor.
        anchor: Cursor,
    },
    /// Hashes a bounded slice of the snapshot at `anchor`; answered by [`StateDone::Hashed`].
    Hash {
        /// The snapshot's cursor.
        anchor: Cursor,
    },
    /// Measures, in one bounded slice, the bytes that a snapshot does not share with the next newer
    /// snapshot, or with the live state if there is none. Answered by [`StateDone::Weighed`].
    Weigh {
        /// The snapshot's cursor.
        anchor: Cursor,
    },
    /// Drops a snapshot. [`StateOp::Sweep`] then frees its memory in slices.
    ///
    /// This operation has no answer.
    Forget {
        /// The snapshot's cursor.
        anchor: Cursor,
    },
    /// Frees a bounded slice of the dropped snapshots. Answered by [`StateDone::Swept`].
    Sweep,
    /// Reads a part of a snapshot to serve a fetch. If this peer is still restoring that snapshot,
    /// it reads from the parts received so far. Answered by [`StateDone::Read`].
    Read {
        /// The id that the answer carries.
        fetch: FetchId,
        /// The snapshot's cursor.
        anchor: Cursor,
        /// The part to read, already checked against the snapshot's length.
        part: Part,
        /// At most this many items, rounded up to whole leaves.
        max_items: u64,
        /// At most this many bytes, but at least one leaf or piece.
        max_bytes: u64,
    },
    /// Hashes a bounded slice of local data, so that a restore can reuse it instead of fetching it.
    ///
    /// The data is the state as of the first `Gather`, and the parts that the session received for
    /// other snapshots. Answered by [`StateDone::Gathered`]. The first answer may be delayed like
    /// that of [`StateOp::Cut`].
    Gather {
        /// The catch-up that will restore.
        session: SessionId,
    },
    /// Starts restoring the described snapshot. This operation has no answer.
    ///
    /// Parts that were verified for another anchor are reused after a [`StateOp::Gather`].
    Restore {
        /// The catch-up that restores.
        session: SessionId,
        /// The cursor at which the providers took the snapshot.
        anchor: Cursor,
        /// The number of items in the snapshot.
        items: u64,
        /// The snapshot's root digest.
        digest: Digest,
        /// The history, which determines the tree's salt.
        genesis: GenesisId,
    },
    /// Verifies and keeps a chunk that a provider sent; answered by [`StateDone::Verified`].
    ///
    /// A piece is verified only against the requested piece. A valid range is also rejected if it
    /// adds nothing and does not start at the requested rank, so that a provider cannot answer with
    /// arbitrary ranges. Valid new data is always kept and reported as kept, even if it was not
    /// requested. Otherwise the session would never learn that it need not fetch that data.
    Verify {
        /// The catch-up that fetched the chunk.
        session: SessionId,
        /// The id that the answer carries.
        fetch: FetchId,
        /// The requested part.
        part: Part,
        /// The chunk as received.
        chunk: Bytes,
    },
    /// Replaces the state by the restored one; answered by [`StateDone::Installed`].
    ///
    /// If checkpoints are enabled, this cancels any checkpoint in progress, and the answer waits
    /// until the restored state is checkpointed. The log will start after the snapshot, so later
    /// acks would be worthless without a durable copy of it.
    Install {
        /// The catch-up that has every part.
        session: SessionId,
    },
    /// Drops the data that a catch-up has collected. This operation has no answer.
    Abandon {
        /// The catch-up.
        session: SessionId,
    },
}

/// The id of a fetch within one group on one peer, on the provider's or the session's side.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct FetchId(pub u64);

/// A part of a snapshot that a session can request. An item's *rank* is its position in key order.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, serde::Serialize, serde::Deserialize,
)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Part {
    /// Items by rank, `start` included, `end` excluded.
    Items {
        /// The rank of the first item.
        start: u64,
        /// The rank after the last item.
        end: u64,
        /// The offset at which to resume a leaf that is too large for one chunk, or 0.
        offset: u64,
    },
    /// The hashes of the nodes that hold a range, without their items.
    Outline {
        /// The rank of the first item.
        start: u64,
        /// The rank after the last item.
        end: u64,
        /// Whether an earlier outline listed the node that holds exactly this range. Its position
        /// in the tree then needs no new proof.
        told: bool,
    },
    /// One piece of a value that is too large for a leaf.
    Piece {
        /// The rank of the item.
        rank: u64,
        /// The number of the piece within the value.
        piece: u64,
    },
}

/// The answer to one operation on a group's state.
#[derive(Clone, Hash, Debug)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum StateDone {
    /// Entries were applied.
    Applied {
        /// The cursor of the last applied entry.
        last: Cursor,
        /// The result of each entry in the batch. Empty unless the outcomes were requested.
        outcomes: Vec<Applied>,
        /// The history's status after the batch.
        fate: HistoryStatus,
        /// Items now in the state.
        items: u64,
        /// Bytes of keys and values now in the state.
        bytes: u64,
    },
    /// The state of a history is loaded. Every later answer belongs to that history.
    Begun {
        /// The history.
        genesis: GenesisId,
        /// The state that was loaded from a checkpoint, or `None` if the state is empty.
        restored: Option<Box<Restored>>,
        /// The index of the newest checkpoint that was skipped as unusable, or 0 if there is none.
        stepped_over: Index,
    },
    /// A checkpoint write has completed or failed.
    Checkpointed {
        /// The checkpoint's cursor.
        anchor: Cursor,
        /// Whether the checkpoint is durable.
        kept: bool,
    },
    /// The result of a lookup in the client table.
    Recalled {
        /// The status of each requested command, in order.
        recalled: Vec<(ClientSequence, Recalled)>,
    },
    /// A snapshot was taken.
    Cut {
        /// The snapshot's cursor.
        anchor: Cursor,
        /// The number of items in the snapshot.
        items: u64,
        /// The size of the snapshot's keys and values, in bytes.
        bytes: u64,
    },
    /// No snapshot was taken, because the machine could not serialize its state.
    NotCut {
        /// The requested cursor.
        anchor: Cursor,
    },
    /// A slice of a snapshot was hashed.
    Hashed {
        /// The snapshot's cursor.
        anchor: Cursor,
        /// Its digest, once the last slice is done.
        digest: Option<Digest>,
    },
    /// A slice of a snapshot's pinned memory was measured.
    Weighed {
        /// The snapshot's cursor.
        anchor: Cursor,
        /// The bytes that the snapshot pins, once the last slice is done; 0 if it was dropped.
        pinned: Option<u64>,
    },
    /// A slice of the dropped snapshots was freed.
    Swept {
        /// Whether there is more to free.
        more: bool,
    },
    /// The machine failed while applying an entry, and the state was discarded. The replica ignores
    /// all operations until the next [`StateOp::Begin`].
    Failed {
        /// The last entry that was applied.
        at: Cursor,
        /// The machine's failure message, truncated to [`crate::limits::FAILURE_TEXT`] bytes.
        text: String,
    },
    /// A range was read.
    Read {
        /// The fetch.
        fetch: FetchId,
        /// The encoded chunk, or `None` if the snapshot is gone or does not contain the part.
        chunk: Option<Bytes>,
        /// The number of items in the chunk.
        items: u64,
    },
    /// A slice of local data was hashed for reuse by a restore.
    Gathered {
        /// The catch-up.
        session: SessionId,
        /// Whether there is more to hash.
        more: bool,
        /// Whether there is any local data to reuse.
        any: bool,
    },
    /// A chunk was checked against the snapshot's digest.
    Verified {
        /// The catch-up.
        session: SessionId,
        /// The fetch.
        fetch: FetchId,
        /// The result of the check.
        verdict: Verdict,
    },
    /// An install has completed or failed.
    Installed {
        /// The catch-up.
        session: SessionId,
        /// The installed state, or `None` if the parts did not match the digest. The catch-up must
        /// then start again.
        restored: Option<Box<Restored>>,
    },
}

/// The result of applying one entry.
///
/// The result is the same on every peer that applies the entry.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Applied {
    /// The entry is not a client's request and has no result.
    Silent,
    /// The command was applied and returned this outcome.
    Outcome(Bytes),
    /// The command had been applied before; it changed nothing this time.
    Repeated(Box<Remembered>),
    /// The client is registered; its id is the entry's index.
    Registered,
    /// The command's client is unknown or has expired. Nothing changed.
    Expired,
    /// The command's earlier outcome is no longer stored, or its client has promised not to retry
    /// it. Nothing changed.
    Dropped,
    /// The client table is full. Nothing changed.
    Full,
    /// The history was dissolved before this entry. Nothing changed.
    Superseded,
}

/// The stored result of a command with an idempotency key.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Remembered {
    /// The cursor at which the command was applied.
    pub cursor: Cursor,
    /// The command's outcome.
    pub outcome: Bytes,
}

/// The client table's status for a command with an idempotency key.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Recalled {
    /// The command was applied with this result.
    Applied(Remembered),
    /// The command's client is unknown or has expired.
    Expired,
    /// The command's outcome is no longer stored, or its client has promised not to retry it.
    Dropped,
    /// The command has not been applied.
    NotSeen,
}

/// The result of verifying a chunk.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Verdict {
    /// The chunk is valid and was kept.
    Kept {
        /// The half-open range of ranks that the chunk delivered.
        items: (u64, u64),
        /// The resume point if the chunk ends inside a leaf that is too large for one chunk: the
        /// rank of the leaf's first item, and the offset after this part.
        unfinished: Option<(u64, u64)>,
        /// The large values that still need pieces, as (rank, number of pieces). The number ends at
        /// the last missing piece, because local data may have the others.
        pieces: Vec<(u64, u64)>,
        /// The size of the delivered keys and values, in bytes.
        bytes: u64,
    },
    /// The chunk is a valid outline. All ranges are half-open.
    Outlined {
        /// Ranks that local data already has. The restore reuses them.
        here: Vec<(u64, u64)>,
        /// Nodes that differ from local data. Some of their children or items may still match.
        nodes: Vec<(u64, u64)>,
        /// Ranges that can be fetched whole. A leaf that is in `nodes` too may be repaired instead.
        leaves: Vec<(u64, u64)>,
    },
    /// The chunk is valid but adds nothing new.
    Known,
    /// The chunk does not match the snapshot or the request. Its provider is faulty or malicious.
    Wrong {
        /// The reason for the rejection.
        reason: &'static str,
    },
}

/// A summary of the state after an install, or after loading a checkpoint.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Restored {
    /// The cursor of the snapshot.
    pub anchor: Cursor,
    /// The configuration at the anchor, which is part of the snapshot.
    pub configuration: Configuration,
    /// The history's status at the anchor.
    pub fate: HistoryStatus,
    /// The active state machine version at the anchor.
    pub version: u32,
    /// Items now in the state.
    pub items: u64,
    /// Bytes of keys and values now in the state.
    pub bytes: u64,
}
