//! The questions that a driver asks before it refuses a write to a state at its size limit.

use quorate_core::{ClientSequence, Cursor, Recalled};

use super::Replica;
use crate::machine::ApplyContext;

impl Replica {
    /// Returns true if the machine exempts `command` from the limit, or if the command is one of
    /// [`crate::Collections`] that would not grow the current state.
    ///
    /// Costs as much as applying the command, on a fork of the state.
    pub fn is_within_quota(&self, command: &[u8]) -> bool {
        if self.machine.is_exempt_from_quota(command) {
            return true;
        }
        if self.is_custom || self.failed {
            return false;
        }
        let mut fork = self.state.machines().clone();
        let (before, cursor) = (fork.bytes(), self.applied);
        let cursor = Cursor::new(cursor.term, cursor.index.next());
        let mut cx = ApplyContext::new(&mut fork, cursor, self.version, None);
        cx.set_wants_outcome(false);
        self.machine.apply(&mut cx, command);
        drop(cx);
        fork.bytes() <= before
    }

    /// Returns true if a command with this idempotency key would change nothing, because the key
    /// has been used or its client has expired. O(log n).
    pub fn would_skip(&self, key: ClientSequence) -> bool {
        let recalled = self.clients.recall(&self.state, self.applied.index, key);
        !matches!(recalled, Recalled::NotSeen)
    }
}
