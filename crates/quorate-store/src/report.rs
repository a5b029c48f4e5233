//! What a start of the store found, for people.

use quorate_core::{GroupId, Index};

use crate::record::Position;

/// What recovery found, for people.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Report {
    /// Whether the directory was new.
    pub fresh: bool,
    /// Whether the incarnation that it held had ended, so that another one began.
    pub ended: bool,
    /// The torn tail that was cut.
    pub torn: Option<Torn>,
    /// What was damaged and has been left out of the log.
    pub damage: Vec<Damage>,
    /// Files with the names of segments that are none of the store's, and were set aside.
    pub foreign: usize,
    /// Copies of the superblock that could not be read and were written anew.
    pub bad_copies: usize,
    /// Bytes of the log, without the room that is kept for more.
    pub read: u64,
}

/// The end of a log that a crash left in pieces; nobody was told that it is durable.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Torn {
    /// Where it began.
    pub at: Position,
    /// How many bytes were cut.
    pub bytes: u64,
}

/// Bytes that had been synced and are bad or gone.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Damage {
    /// Where, if a place can be named.
    pub at: Option<Position>,
    /// Whose log it is, if that can be told.
    pub group: Option<GroupId>,
    /// The first index that is missing from that log.
    pub index: Option<Index>,
}
