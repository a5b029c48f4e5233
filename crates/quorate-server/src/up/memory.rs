//! The sizes of state and log that fit into the memory of this process.

/// The memory for the program, the log's tail, and the queues of requests and changes.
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_memory_still_gets_a_limit() {
        assert_eq!(state_limit(1000 << 20), 200 << 20);
        assert_eq!(state_limit(128 << 20), 4 << 20);
    }
}
