//! The types with which a driver limits the memory of its groups.

use crate::{cursor::Index, entries::Entries, id::GenesisId, limits};

/// How a peer's groups use memory. By default they keep their whole logs, within fixed limits.
#[derive(Clone, Copy, Hash, Debug, Default)]
#[allow(clippy::exhaustive_structs, reason = "unstable")]
pub struct MemoryPolicy {
    /// Whether a group with checkpoints keeps only the tail of its log in memory. The driver must
    /// then read the entries that [`crate::unstable::wanted_entries`] names.
    pub evicts_entries: bool,
    /// The bytes that the process may use, if they are known.
    pub limit: Option<u64>,
}

impl MemoryPolicy {
    /// Returns the bytes of entries that a group keeps in memory for others.
    pub(crate) fn pinned_log_bytes(self) -> u64 {
        self.limit.map_or(u64::MAX, |limit| limit / 8)
    }

    /// Returns how many segments a peer keeps after it has read them for others. A decoded
    /// segment takes about 8 MiB, so they get a sixteenth of the memory.
    pub(crate) fn cached_segments(self) -> usize {
        let affordable = self.limit.map_or(u64::MAX, |limit| limit / (128 << 20));
        affordable.clamp(1, limits::CACHED_SEGMENTS) as usize
    }

    /// Returns the size of the largest snapshot that a group restores. The program and the tree's
    /// nodes need at least the rest.
    ///
    /// The quota is much lower, but a peer above its quota can still serve and complete a quorum.
    pub(crate) fn snapshot_bytes(self) -> u64 {
        self.limit.map_or(u64::MAX, |limit| limit / 4 * 3)
    }

    /// Returns the bytes of a group's pending commands, and also those of its staged entries.
    pub(crate) fn queued_bytes(self) -> u64 {
        self.limit.map_or(u64::MAX, |limit| (limit / 16).max(1))
    }
}

/// A driver's report to one group.
#[derive(Clone, Hash, Debug)]
#[non_exhaustive]
pub enum MemoryInput {
    /// The result of a read of evicted entries.
    Read {
        /// The history that was read.
        genesis: GenesisId,
        /// The index before the first entry.
        after: Index,
        /// The entries, or `None` if the disk has not returned them.
        entries: Option<Entries>,
    },
    /// The driver's readers need the evicted entries after this index, or none.
    Reading(Option<Index>),
    /// The process is about to run out of memory, so the group drops its oldest snapshot.
    Shortage,
}
