//! Awaited outcomes: those that the table keeps until their client has acknowledged them.
//!
//! The outcome of a pop is the only copy of its item, so an eviction can lose data. From version 6
//! of the collections on, a client may therefore promise to acknowledge its outcomes. They then
//! have room of their own, and are not evicted. While that room is short, a command with a large
//! outcome is rolled back and refused as "full", and its client retries.
//!
//! - A small outcome is never refused, so a lease's renewal never waits for a pop.
//! - A client holds at most half as much as is still free, so a few clients that have crashed
//!   leave room for the others. Its lowest open number is exempt, so it never waits for itself.
//! - The whole room has the usual reserve for the owners that hold little.
//! - A client that has been silent for long no longer counts as waiting. It loses its large
//!   outcomes, but only if half of the room is taken and another client is short of it.
//!
//! Each limit is checked before a command runs, so one outcome may exceed it.
//!
//! Rejected alternative: the same rules for all clients. A released client never acknowledges its
//! last outcomes, and repeats a refused command without raising its lowest open number.

use std::slice;

use bytes::Bytes;
use quorate_core::{Applied, ClientSequence, Cursor, Index, Wall};

use super::{
    Admitted, ClientLimits, WriteBehind,
    command::{Acknowledgement, Detail},
    items::{self, Awaited, AwaitedTotals, Record, Totals},
    owners,
};
use crate::{
    collections::{CellOp, Command, ListOp, MapOutcome, OnceOp, Op, OpOutcome, Outcome, Raw},
    guard::Owner,
    limits,
    tree::Tree,
    unstable::has_room,
};

impl ClientLimits {
    /// Registers a client that acknowledges its outcomes.
    pub(crate) fn register_acknowledging(
        &self,
        table: &mut WriteBehind,
        cursor: Cursor,
        at: Wall,
        owner: Option<Owner>,
        detail: Detail,
    ) -> Applied {
        let applied = self.register(table, cursor, at, owner);
        start(table, cursor.index, detail);
        applied
    }

    /// Frees the outcomes that a client no longer awaits. Their numbers stay used, because a
    /// delayed copy of a command may still arrive. The client's later outcomes count as awaited.
    pub(crate) fn acknowledge(
        &self,
        table: &mut WriteBehind,
        cursor: Cursor,
        at: Wall,
        acknowledgement: &Acknowledgement,
    ) {
        let (client, open) = (acknowledgement.client, acknowledgement.lowest_open());
        let Some(mut admitted) = self.touch(table, cursor, at, client, open) else {
            return;
        };
        let Admitted { totals, record, .. } = &mut admitted;
        let cached = table.set_record(client, *record);
        let freed = cached.discard_awaited(|sequence| acknowledgement.covers(sequence));
        count(table.machines_mut(), totals, (client, record), 0, freed);
        admitted.leave_unused(table, client);
        start(table, client, acknowledgement.detail);
    }

    /// Returns true if the command with key `name` may have a large outcome.
    pub(super) fn find_room(
        &self,
        table: &mut WriteBehind,
        admitted: &mut Admitted,
        name: ClientSequence,
    ) -> bool {
        if self.has_awaited_room(table, admitted, name) {
            return true;
        }
        if admitted.totals.awaited.unwrap_or_default().bytes < self.awaited_bytes() / 2 {
            return false;
        }
        // Otherwise this client could count as silent itself.
        table.set_record(name.client, admitted.record);
        self.discard_abandoned(table.flushed(), &mut admitted.totals);
        self.has_awaited_room(table, admitted, name)
    }

    fn awaited_bytes(&self) -> u64 {
        self.bytes.saturating_mul(limits::AWAITED_FACTOR)
    }

    fn has_awaited_room(
        &self,
        table: &WriteBehind,
        admitted: &Admitted,
        name: ClientSequence,
    ) -> bool {
        let Some(own) = admitted.record.awaited else {
            return true;
        };
        let total = admitted.totals.awaited.unwrap_or_default().bytes;
        let free = self.awaited_bytes().saturating_sub(total);
        let tree = table.machines();
        let of_owner = || match owners::of(tree, name.client) {
            Some(owner) => owners::awaited(tree, &owner),
            None => total.saturating_sub(owners::awaited(tree, &[])),
        };
        (own.bytes <= free / 2 || name.sequence == admitted.record.open)
            && has_room(self.awaited_bytes(), total, of_owner)
    }

    /// Discards the large outcomes of the client that has been silent the longest, if that is too
    /// long. Looks at no more than [`Self::window`] clients, and never twice at the same use.
    fn discard_abandoned(&self, tree: &mut Tree, totals: &mut Totals) {
        let patience = self.step.saturating_mul(limits::AWAITED_STEPS);
        for _ in 0..self.window {
            let Some(awaited) = &mut totals.awaited else {
                return;
            };
            let Some((client, mut record)) = items::used_after(tree, awaited.swept) else {
                return;
            };
            if totals.clock.saturating_sub(record.clock) < patience {
                return;
            }
            awaited.swept = record.used;
            if record.awaited.is_some_and(|own| own.bytes > 0) {
                let freed = items::discard_awaited(tree, client, |_| true);
                count(tree, totals, (client, &mut record), 0, freed);
                record.store(tree, client, Some(record.used));
                return;
            }
        }
    }
}

impl Admitted {
    /// Returns true if [`Self::accept`] may refuse the outcome.
    pub(crate) fn is_short_of_room(&self) -> bool {
        !self.has_room
    }

    /// Returns the part of `outcome` that the client needs, or `None` if that has no room. The
    /// caller must then roll the command back. An echo will add `echo` bytes.
    pub(crate) fn accept(&self, command: &[u8], mut outcome: Bytes, echo: usize) -> Option<Bytes> {
        let is_small = |outcome: &Bytes| items::counted((outcome.len() + echo) as u64) == 0;
        let detail = self.record.awaited.map(|own| own.detail);
        if detail == Some(Detail::WithoutPrevious) && !is_small(&outcome) {
            outcome = without_previous(command, &outcome).unwrap_or(outcome);
        }
        (self.has_room || is_small(&outcome)).then_some(outcome)
    }
}

/// Counts the bytes of awaited outcomes that a client has gained and lost.
pub(super) fn count(
    tree: &mut Tree,
    totals: &mut Totals,
    (client, record): (Index, &mut Record),
    gained: u64,
    lost: u64,
) {
    if gained != lost
        && let (Some(all), Some(own)) = (&mut totals.awaited, &mut record.awaited)
    {
        let change = gained.wrapping_sub(lost).cast_signed();
        all.bytes = all.bytes.saturating_add_signed(change);
        own.bytes = own.bytes.saturating_add_signed(change);
        owners::count_awaited(tree, client, change);
    }
}

/// Makes the later outcomes of `client` count as awaited.
fn start(table: &mut WriteBehind, client: Index, detail: Detail) {
    let record = table.record(client);
    let Some(mut record) = record.filter(|record| record.awaited.is_none()) else {
        return;
    };
    record.awaited = Some(Awaited { bytes: 0, detail });
    let mut totals = table.totals();
    totals.awaited.get_or_insert_with(AwaitedTotals::default);
    // Both items grow, and the cache replaces only items of the same size.
    let tree = table.flushed();
    record.store(tree, client, Some(record.used));
    totals.store(tree);
}

/// Returns `outcome` with empty values in place of previous ones, if it has any.
fn without_previous(command: &[u8], outcome: &[u8]) -> Option<Bytes> {
    /// The encoding of an empty string of bytes.
    const EMPTY: Raw<'static> = Raw(&[0]);
    let mut decoded = Outcome::decode(outcome).ok()?;
    let command = Command::decode(command).ok()?;
    let (ops, parts) = match (&command, &mut decoded) {
        (Command::One(op), Outcome::One(part)) => (slice::from_ref(op), slice::from_mut(part)),
        (Command::All(ops), Outcome::All(parts)) => (&ops[..], &mut parts[..]),
        (
            Command::Transaction {
                then, otherwise, ..
            },
            Outcome::Transaction { failed, outcomes },
        ) => {
            let ops = if failed.is_none() { then } else { otherwise };
            (&ops[..], &mut outcomes[..])
        }
        _ => return None,
    };
    let mut has_changed = false;
    for (op, part) in ops.iter().zip(parts) {
        let previous = match part {
            OpOutcome::Map(MapOutcome::Previous(previous)) => previous.as_mut(),
            OpOutcome::Value(previous) if is_assignment(op) => previous.as_mut(),
            _ => None,
        };
        if let Some(previous) = previous {
            *previous = EMPTY;
            has_changed = true;
        }
    }
    has_changed.then(|| decoded.encode())
}

fn is_assignment(op: &Op<'_>) -> bool {
    match op {
        Op::Cell { op, .. } => matches!(op, CellOp::Set(_)),
        Op::Once { op, .. } => matches!(op, OnceOp::Set(_)),
        Op::List { op, .. } => matches!(op, ListOp::Set(..)),
        _ => false,
    }
}
