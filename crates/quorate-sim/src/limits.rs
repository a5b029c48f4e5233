//! The limits of a scenario, each with the reason for its value.

use std::time::Duration;

/// The size of a scenario file. An hour at 100 operations per second takes about 50 MB.
pub const FILE_BYTES: usize = 64 << 20;

/// Peers in a cluster. The simulated network keeps state for each pair of them.
pub const PEERS: usize = 128;

/// Faults in a scenario: about 40 kinds, each twice per second, for 20 minutes.
pub const FAULTS: usize = 100_000;

/// Operations in a scenario: 100 per second for a few hours. More would not fit in a file.
pub const OPERATIONS: usize = 1_000_000;

/// Extra groups in a scenario. Each costs as much as the main group.
pub const BESIDE: usize = 8;

/// The size of a value that a client writes: the largest command, less room for a key.
pub const VALUE_BYTES: u32 = (quorate_core::limits::COMMAND - (4 << 10)) as u32;

/// Any duration. A sum of a few must stay far below the range of 64-bit nanoseconds.
pub const LASTS: Duration = Duration::from_secs(366 * 24 * 3_600);

/// Clock drift in either direction, in parts per million: 50%.
pub const DRIFT: i32 = 500_000;

/// Wall clock error, in milliseconds: a century.
pub const SKEW: i64 = 100 * 366 * 24 * 3_600 * 1_000;

/// The default number of runs for shrinking a failure of your state machine. Most need a tenth of
/// it, and a failing test should finish within a minute.
pub const SUBJECT_TRIALS: u64 = 1_000;

/// The size of a scenario file's description.
pub const STORY_BYTES: usize = 4 << 10;

/// The last events of a run whose messages and operations an HTML page shows. Describing an event
/// costs more than simulating it.
pub const PAGE_EVENTS: u64 = 2_000_000;

/// Rows of each kind in an HTML page, such as messages. A page then has at most about 20 MB.
pub const PAGE_ROWS: usize = 100_000;

/// The last events of a run that an HTML page lists one by one.
pub const PAGE_STEPS: u64 = 2_000;
