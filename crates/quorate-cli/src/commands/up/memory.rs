//! The sizes of state, log and backlogs that fit into the memory of this process.

use quorate::limits::BUFFERED_CHANGE_BYTES;

/// The memory for the program, the log's entries, and the queues of requests and changes.
pub(super) const RESERVE: u64 = 200 << 20;

/// The memory per byte of state: the tree, and the snapshots that checkpoints and joiners pin while
/// the keys are overwritten.
const FACTOR: u64 = 4;

/// Returns the default for `--max-state-bytes`.
pub(super) fn state_limit(memory: u64) -> u64 {
    (memory.saturating_sub(RESERVE) / FACTOR).max(memory / 32)
}

/// Returns the size at which the log delays writes.
pub(super) fn log_limit(memory: u64) -> u64 {
    memory / 8
}

/// Returns the limit on the changes that wait for slow watchers. One watcher that resumes may get
/// the whole buffer of changes, which then counts twice, and queues are emptied at three quarters.
pub(super) fn backlog_limit(memory: u64) -> usize {
    usize::try_from(memory / 16).map_or(usize::MAX, |it| it.max(3 * BUFFERED_CHANGE_BYTES))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_memory_still_gets_a_limit() {
        assert_eq!(state_limit(1000 << 20), 200 << 20);
        assert_eq!(state_limit(128 << 20), 4 << 20);
        assert_eq!(backlog_limit(128 << 20), 24 << 20);
    }
}
