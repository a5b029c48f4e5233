//! The questions that a driver asks before it refuses a write to a state at its size limit.

use quorate_core::{ClientSequence, Cursor, Recalled};

use super::Replica;
use crate::{
    collections::{
        Command, Op,
        lease::{self, LeaseOp},
    },
    limits,
    machine::{ApplyContext, Change},
    space::MACHINE,
    tree::Tree,
};

impl Replica {
    /// Returns the bytes of the machine's keys and values; O(log n). The client table is left out,
    /// because it has limits of its own, and no command can shrink it.
    pub fn data_bytes(&self) -> u64 {
        let tree = self.state.machines();
        tree.bytes() - tree.bytes_before(&[MACHINE])
    }

    /// Returns the bytes by which `command` would grow the current state, or 0 if the machine
    /// exempts it from the limit or it only overwrites values with ones that are no longer. For a
    /// custom machine, the command's size is the estimate.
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
        let mut changes = Vec::new();
        let mut cx = ApplyContext::new(&mut fork, cursor, self.version, Some(&mut changes));
        cx.set_wants_outcome(false);
        self.machine.apply(&mut cx, command);
        drop(cx);
        // An overwrite lengthens a key's revisions now and then, by a bounded number of bytes.
        let state = self.state.machines();
        if fork.len() <= state.len() && changes.iter().all(|it| is_no_longer(state, it)) {
            return 0;
        }
        fork.bytes().saturating_sub(before)
    }

    pub(crate) fn exceeds_lease_reserve(&self, command: &[u8], excess: u64) -> bool {
        let state = self.view();
        let is_new_lease = |op: &Op<'_>| match *op {
            Op::Lease(LeaseOp::Grant { lease, .. }) => !lease::is_alive(state, lease),
            _ => false,
        };
        excess >= limits::LEASE_RESERVE_BYTES
            && !self.is_custom
            && lease::count(state) >= limits::RESERVED_LEASES
            && Command::decode(command).is_ok_and(|it| it.ops().any(is_new_lease))
    }

    /// Returns true if a command with this idempotency key would change nothing, because the key
    /// has been used or its client has expired. O(log n).
    pub fn would_skip(&self, key: ClientSequence) -> bool {
        let recalled = self.clients.recall(&self.state, self.applied.index, key);
        !matches!(recalled, Recalled::NotSeen)
    }
}

/// Returns true if `change` removes an item of `state`, or replaces it with one that is no longer.
fn is_no_longer(state: &Tree, change: &Change) -> bool {
    change.value.as_ref().is_none_or(|new| {
        let old = state.get(&[&[MACHINE], &change.key[..]].concat());
        old.is_some_and(|old| new.len() as u64 <= old.len())
    })
}
