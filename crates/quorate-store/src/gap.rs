//! Gaps in a damaged log that a checkpoint can close.
//!
//! Damage in an old entry splits a log into the part before the gap and the intact part after it.
//! A checkpoint whose cursor lies in the intact part replaces everything up to that cursor: by
//! Raft's log matching property, equal term and index mean an equal history. The log then starts
//! after the checkpoint, and no acknowledged entry is lost.
//!
//! The store knows nothing about checkpoints. Recovery describes each gap to its caller, before it
//! writes anything, and the caller answers with a checkpoint that it has verified.

use quorate_core::{Cursor, Entry, GenesisId, GroupId, LogBase};

use crate::replay::position;

/// Finds a verified checkpoint that closes a gap. Returns its cursor, the configuration at that
/// cursor and its history, or `None` if there is no such checkpoint.
///
/// The oldest suitable checkpoint is the best answer, because the newer ones then keep a fallback.
pub type FindCheckpoint<'a> = dyn FnMut(&LogGap<'_>) -> Option<LogBase> + 'a;

/// A gap in the log of a group, with intact entries after it.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct LogGap<'a> {
    /// The group.
    pub group: GroupId,
    /// The history that the log belongs to.
    pub genesis: GenesisId,
    /// Where the log starts.
    pub(crate) base: Cursor,
    /// The cursor before the first intact entry after the last gap.
    pub(crate) start: Cursor,
    pub(crate) entries: &'a [Entry],
}

impl LogGap<'_> {
    /// Returns true if the intact entries continue a checkpoint at `cursor`.
    pub fn is_closed_by(&self, cursor: Cursor) -> bool {
        cursor.index >= self.base.index && position(self.start, self.entries, cursor).is_some()
    }
}
