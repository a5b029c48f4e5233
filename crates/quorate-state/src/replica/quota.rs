//! The questions that a driver asks before it refuses a write to a state at its size limit.

use quorate_core::{ClientSequence, Cursor, Recalled};

use super::Replica;
use crate::{machine::ApplyContext, space::MACHINE};

impl Replica {
    /// Returns the bytes of the machine's keys and values; O(log n). The client table is left out,
    /// because it has limits of its own, and no command can shrink it.
    pub fn data_bytes(&self) -> u64 {
        let tree = self.state.machines();
        tree.bytes() - tree.bytes_before(&[MACHINE])
    }

    /// Returns the bytes by which `command` would grow the current state, or 0 if the machine
    /// exempts it from the limit. For a custom machine, the command's size is the estimate.
    ///
    /// Costs as much as applying the command, on a fork of the state.
    pub fn growth(&self, command: &[u8]) -> u64 {
        if self.machine.is_exempt_from_quota(command) {
            return 0;
        }
        if self.is_custom || self.failed {
            return command.len().max(1) as u64;
        }
        let mut fork = self.state.machines().clone();
        let (before, cursor) = (fork.bytes(), self.applied);
        let cursor = Cursor::new(cursor.term, cursor.index.next());
        let mut cx = ApplyContext::new(&mut fork, cursor, self.version, None);
        cx.set_wants_outcome(false);
        self.machine.apply(&mut cx, command);
        drop(cx);
        fork.bytes().saturating_sub(before)
    }

    /// Returns true if a command with this idempotency key would change nothing, because the key
    /// has been used or its client has expired. O(log n).
    pub fn would_skip(&self, key: ClientSequence) -> bool {
        let recalled = self.clients.recall(&self.state, self.applied.index, key);
        !matches!(recalled, Recalled::NotSeen)
    }
}
