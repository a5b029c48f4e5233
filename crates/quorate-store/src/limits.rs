//! The store's limits, each with the reason for its value.

use std::time::Duration;

use quorate_core::limits::COPIED_LOG;

/// Bytes of one segment file before the next one begins.
///
/// A segment is removed whole, so compaction frees space in units of this size. Smaller segments
/// would need more file creations and directory syncs.
pub const SEGMENT_BYTES: u64 = 4 << 20;

/// Bytes of a segment on a volume that is almost full: a few file system blocks.
pub const MIN_SEGMENT_BYTES: u64 = 64 << 10;

/// Returns the segment size for a volume with `free` bytes left.
///
/// A segment is allocated whole and freed whole, so it may take a sixteenth of the free space.
pub fn segment_bytes(free: u64) -> u64 {
    (free / 16).clamp(MIN_SEGMENT_BYTES, SEGMENT_BYTES)
}

/// The maximum size of a segment: an almost full segment, plus a last batch whose last operation
/// holds the largest entry. The store cannot have written a longer file.
pub const LONGEST_SEGMENT: u64 =
    SEGMENT_BYTES + (BATCH_BYTES + RECORD_BYTES + ENTRY_BYTES) as u64 + COPIED_LOG + (1 << 20);

/// Bytes of records after which a batch takes no further operation.
///
/// A batch costs one write and one fsync. The limit is large enough to amortize the fsync, and
/// small enough that the next operation does not wait long.
pub const BATCH_BYTES: usize = 8 << 20;

/// Bytes of entries after which a record is closed and the next one begins.
///
/// A record is the unit in which recovery verifies checksums and reports damage.
pub const RECORD_BYTES: usize = 1 << 20;

/// The largest entry that the store writes: four times the highest configurable command size.
pub const ENTRY_BYTES: usize = 64 << 20;

/// Refused histories remembered per group, as many as in the core. The oldest is dropped first.
pub const REFUSED: usize = quorate_core::limits::REFUSED;

/// Dissolved histories remembered per group, the oldest forgotten first.
///
/// A history dissolves once after a split brain. A peer needs a second tombstone only if the
/// history that it joined dissolves too.
pub const TOMBSTONES: usize = 64;

/// The estimated size of a group's base record, with its configuration, in a copy-forward.
pub const COPIED_BASE: u64 = 1 << 10;

/// How many segments only cold groups may pin before their logs are copied forward.
pub const COLD_SEGMENTS: u64 = 4;

/// The largest superblock: the maximum number of groups, each with the maximum of refusals.
pub const SUPERBLOCK_BYTES: u64 = 32 << 20;

/// How long a driver lets a store be idle before it calls [`crate::Store::seal`].
///
/// Until the seal is written, a crash plus corruption of the last batch looks like a torn tail.
pub const SEAL_IDLE: Duration = Duration::from_millis(10);

/// The interval at which a driver calls [`crate::Store::seal`] on a store that is never idle.
///
/// Until the seal is written, a crash plus the loss of the log's end looks like a torn tail. A seal
/// costs two fsyncs, which is 1% of the time on a disk that takes 2 ms for each.
pub const SEAL_BUSY: Duration = Duration::from_millis(400);

/// How long a driver waits before it retries a write that failed for lack of space.
///
/// Space is rarely freed within milliseconds, and each retry costs a failed write.
pub const SPACE_RETRY: Duration = Duration::from_millis(100);

const _: () = assert!(RECORD_BYTES <= BATCH_BYTES);
const _: () = assert!(LONGEST_SEGMENT < u32::MAX as u64);
