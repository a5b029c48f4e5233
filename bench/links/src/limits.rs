//! Deadlines, pauses and sizes that several rows share.

use std::time::Duration;

/// The deadline of one step of a setup. It allows for a machine that is busy with a build.
pub(crate) const SETUP: Duration = Duration::from_secs(60);

/// The deadline of a join: over 6 wire times on the thinnest link, and far above every target.
pub(crate) const JOIN: Duration = Duration::from_secs(200);

/// The deadline of one HTTP request, which also bounds the reaction to a signal.
pub(crate) const REQUEST: Duration = Duration::from_secs(10);

/// The time between two checks of a condition: about 1 % of the shortest join.
pub(crate) const POLL: Duration = Duration::from_millis(15);

/// The pause after a load or a departure, in which checkpoints and membership changes end.
pub(crate) const SETTLE: Duration = Duration::from_secs(3);

/// The size at which an import's body is sent, well below the server's limit of 2 MiB.
pub(crate) const IMPORT_BYTES: usize = 320 << 10;

/// The most keys that the server takes in one import.
pub(crate) const IMPORT_KEYS: usize = 4096;

/// The lines of a server's log that an error shows.
pub(crate) const LOG_LINES: usize = 10;
