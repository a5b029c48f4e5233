//! The limits of an outbox, with the reason for each number.

use std::time::Duration;

/// Pending writes: one every ten seconds for more than a week.
pub(crate) const PENDING: usize = 100_000;

/// Decided writes that have not been dismissed. At this number pushes fail, and sending continues.
pub const OUTCOMES: usize = 100_000;

/// Bytes of the labels and payloads of all writes, which views need in memory.
pub(crate) const BYTES: usize = 128 << 20;

/// Bytes of the stored receipts. At this size, sending pauses until writes are dismissed.
pub(crate) const RECEIPT_BYTES: usize = 64 << 20;

/// Bytes of the label and the payload of one write: the size of a command of the log.
pub(crate) const WRITE_BYTES: usize = 1 << 20;

/// Writes in a batch: half of the receipts that the group keeps for a device.
pub const BATCH_WRITES: usize = 512;

/// Bytes of the payloads in a batch. The largest write fits.
pub(crate) const BATCH_BYTES: usize = WRITE_BYTES;

/// Bytes of the database's page cache. redb's default is 1 GiB.
pub(crate) const CACHE_BYTES: usize = 4 << 20;

/// The pause after a first failure. It doubles up to [`LONGEST_PAUSE`].
pub(crate) const FIRST_PAUSE: Duration = Duration::from_millis(50);

/// The longest pause between attempts, and so the longest wait after a network has returned.
pub(crate) const LONGEST_PAUSE: Duration = Duration::from_secs(5);

/// The wait for a further write that can carry an acknowledgement, which saves a log entry.
pub(crate) const ACKNOWLEDGE_AFTER: Duration = Duration::from_secs(1);
