//! The limits of a backup store, with the reason for each.

use std::time::Duration;

/// Bytes of entries at which a segment is cut. Readers hold several segments in memory.
pub const SEGMENT_CUT_BYTES: usize = 8 << 20;

/// Entries in one segment. A decoded entry takes about 50 bytes besides its command.
pub const SEGMENT_ENTRIES: usize = 1 << 18;

/// Bytes of the largest segment before compression: the cut, one more entry, and the marks.
pub const SEGMENT_BYTES: usize = 16 << 20;

/// Bytes of the largest snapshot part before compression.
pub const PART_BYTES: usize = quorate_vault::limits::PART_BYTES;

/// Parts of one snapshot.
pub const PARTS: usize = quorate_vault::limits::PARTS;

/// Bytes of the largest manifest, summary or journal record before compression.
pub const METADATA_BYTES: usize = 256 << 20;

/// Bytes of the largest page before compression.
pub const PAGE_BYTES: usize = 1 << 20;

/// Bytes of the header, of a floor, and of a key file.
pub const SMALL_BYTES: usize = 4 << 10;

/// Segments that one page lists. A summary has one line per page instead of one per segment.
pub const PAGE_SEGMENTS: usize = 256;

/// The least number of journal records between two summaries. A reader downloads the records after
/// the newest summary.
pub const SUMMARY_RECORDS: u64 = 256;

/// Lines of a summary that one journal record pays for. The interval between summaries grows with
/// the catalog, so that the average cost of a commit does not.
pub const SUMMARY_LINES_PER_RECORD: u64 = 16;

/// Segments that a compaction replaces in one commit.
pub const COMPACT_SEGMENTS: u64 = 16 * PAGE_SEGMENTS as u64;

/// The default number of concurrent downloads.
pub const DOWNLOADS: usize = 8;

/// The most concurrent downloads. Each may hold a part or a segment in memory.
pub const MAX_DOWNLOADS: usize = 256;

/// Snapshot parts that are uploaded at once.
pub const UPLOADS: usize = 8;

/// Batches of objects that are deleted at once.
pub const DELETES: usize = 16;

/// Objects in one batch of deletes: the most that S3 takes in one request.
pub(crate) const DELETE_BATCH: usize = 1000;

/// Retries of a request in which no bytes moved. Each costs a whole idle timeout.
pub(crate) const STALL_RETRIES: usize = 1;

/// The limits of transfers to and from a cloud store.
#[cfg(feature = "cloud")]
pub(crate) mod transfer {
    use std::time::Duration;

    /// The default time without a moving byte after which a request fails. With its retry, a store
    /// that hangs gives an error after 40 s.
    pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_secs(20);

    /// The longest timeout that a setting may give. A clock plus a much longer time overflows.
    pub(crate) const LONGEST_TIMEOUT: Duration = Duration::from_secs(100 * 366 * 86_400);

    /// Bytes of a one-line setting. Even percent-encoded, such a value fits a URL's 64 KiB.
    pub(crate) const SETTING_BYTES: usize = 16 << 10;

    /// Checks for progress per idle timeout. A check of an upload reads the kernel's socket table.
    pub(crate) const CHECKS: u32 = 8;

    /// Idle timeouts for which a silent request may wait while downloads fill the link.
    pub(crate) const STARVED_TIMEOUTS: u32 = 6;

    /// Bytes from which a transfer is large. A smaller one takes 2 s at the slowest upload rate.
    pub(crate) const LARGE_BYTES: u64 = 16 << 10;

    /// Bytes per second that an upload is assumed to move if its progress cannot be observed. Eight
    /// such uploads fill 0.5 Mbit/s.
    pub(crate) const SLOWEST_UPLOAD: u64 = 8 << 10;
}

/// A snapshot reads back one in this many of the parts that it reuses, different ones each time, so
/// that a damaged part does not stay in all later snapshots.
pub const RECHECK_EVERY: u64 = 16;

/// The default number of retries of a failed request. Together they wait for 1 to 3 s.
pub const RETRIES: usize = 6;

/// The delay before the first retry. Each further delay is twice as long.
pub const RETRY_DELAY: Duration = Duration::from_millis(20);

/// Attempts of an operation that other processes keep overtaking.
pub const ATTEMPTS: usize = 32;

/// The default time after which a silent writer loses its lease.
pub const LEASE_TIMEOUT: Duration = Duration::from_secs(10);

/// New journal records that a refresh reads one by one. That takes the fewest requests.
pub(crate) const SEQUENTIAL_RECORDS: u32 = 8;

/// An idle member checks at one in this many polls that the store still has its newest record.
pub(crate) const PRESENCE_POLLS: u64 = 12;

/// Clock readings that differ by no more than this do not contradict each other. It covers the skew
/// of synchronized clocks.
pub(crate) const CLOCK_TOLERANCE: Duration = Duration::from_secs(1);

/// A stored time that is further ahead of the reader's clock comes from a wrong clock.
pub(crate) const CLOCK_AHEAD: Duration = Duration::from_secs(5);

/// The start of 2026 in Unix time. No backup is older, so an earlier time comes from a reset clock.
pub(crate) const EARLIEST_TIME: i64 = 1_767_225_600;

/// The most segments whose marks are read to place one time. Each clock error can add one.
pub(crate) const TIME_SEGMENTS: usize = 32;

/// Pauses longer than a prune's whole duration that do not count towards it.
pub(crate) const SKIPPED_PAUSES: usize = 3;

/// Pins of one history.
pub const PINS: usize = 1024;

/// Bytes of an encoded mark: two varints.
const MARK_BYTES: usize = 20;

// Everything that is written can be read.
const _: () = assert!(
    SEGMENT_CUT_BYTES + quorate_core::limits::ENTRIES_FRAME + SEGMENT_ENTRIES * MARK_BYTES
        <= SEGMENT_BYTES
);
const _: () = assert!(PARTS * 240 <= METADATA_BYTES);
const _: () = assert!(PAGE_SEGMENTS * 1024 <= PAGE_BYTES);
