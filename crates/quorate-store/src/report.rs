//! The report of a recovery, for operators.

use quorate_core::{GroupId, Index};

use crate::record::Position;

/// The problems that recovery found and repaired, for operators.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Report {
    /// Whether the directory was new.
    pub fresh: bool,
    /// Whether the previous incarnation had ended, so that a new one began.
    pub ended: bool,
    /// The torn tail that was truncated.
    pub torn: Option<Torn>,
    /// The damage that was dropped from the log.
    pub damage: Vec<Damage>,
    /// The number of files that were only named like segments. They were renamed.
    pub foreign: usize,
    /// The number of superblock copies that were unreadable and have been rewritten.
    pub bad_copies: usize,
    /// Bytes of the log, without preallocated space.
    pub read: u64,
}

/// A torn tail: a write at the log's end that a crash interrupted. It was never reported durable.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Torn {
    /// Where it began.
    pub at: Position,
    /// How many bytes were truncated.
    pub bytes: u64,
}

/// Synced bytes that are now corrupt or missing.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Damage {
    /// The position, if known.
    pub at: Option<Position>,
    /// The affected group, if known.
    pub group: Option<GroupId>,
    /// The first index that is missing from that log.
    pub index: Option<Index>,
}
