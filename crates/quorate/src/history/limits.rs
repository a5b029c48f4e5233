//! The limits and defaults of a recovery from history.

use std::time::Duration;

/// Fetches that run or wait for delivery, by default and at most.
pub const PREFETCH: usize = 64;

/// Bytes of entries that those fetches may hold, by default. One fetch is always allowed.
pub const PREFETCH_BYTES: u64 = 64 << 20;

/// Fetches from peers among them. A peer refuses requests while its link has a backlog, so more
/// would only be retried.
pub const PEER_FETCHES: usize = 8;

/// Parts of a snapshot that are downloaded at once.
pub const SNAPSHOT_PARTS: usize = 16;

/// The timeout of one request, by default.
pub const FETCH_TIMEOUT: Duration = Duration::from_secs(10);

/// The factor by which the timeout of a fetch may grow. It doubles after each timeout, so that a
/// source that is slow to begin its answer is still used.
pub const TIMEOUT_GROWTH: u32 = 16;

/// The first delay before a retry.
pub const MIN_BACKOFF: Duration = Duration::from_millis(10);

/// The longest delay before a retry.
pub const MAX_BACKOFF: Duration = Duration::from_secs(120);

/// How long a peer that timed out is asked last, and is not asked to confirm entries.
pub const SILENT_PEER: Duration = Duration::from_secs(30);

/// The time after which handled commands are saved, by default.
pub const SAVE_INTERVAL: Duration = Duration::from_secs(1);

/// The longest save interval. A save waits for the handler's current command, so saves are at most
/// 10 s apart unless one command takes more than 5 s.
pub const MAX_SAVE_INTERVAL: Duration = Duration::from_secs(5);

/// Bytes of commands and changes after which a save is due early. This bounds what a handler has
/// to buffer.
pub const SAVE_BYTES: usize = 16 << 20;

/// The time between two live updates that only advance the position. Each costs a save.
pub(super) const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
