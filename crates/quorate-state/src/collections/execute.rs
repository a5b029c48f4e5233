//! Execution of commands from machine version 2 on, and the encoding of their outcomes.
//!
//! A refused command changes nothing. Preparing for a rollback has a cost, so most single
//! operations check everything before their first write.

use bytes::Bytes;
use quorate_core::Bug;

use super::{
    Collection, Command, Condition, Kind, MapOutcome, Op, OpOutcome, Outcome, Raw, Refusal, cell,
    command::{append, encoded_len},
    event::Note,
    lease::{self, LeaseRefusal},
    list, map, priority_queue, queue, registry, set,
};
use crate::{
    limits,
    machine::ApplyContext,
    tree::ValueRef,
    unstable::{call, devices},
};

pub(super) fn command(cx: &mut ApplyContext<'_>, command: &Command<'_>) -> Result<Bytes, Refusal> {
    let needs_own_entry = |op: &Op<'_>| matches!(op, Op::Lease(op) if op.needs_own_entry());
    if !matches!(command, Command::One(_)) && command.ops().any(needs_own_entry) {
        return Err(LeaseRefusal::InTransaction.into());
    }
    match command {
        Command::One(op) => {
            let mut out = Outcomes::one(cx);
            match op.items() {
                0 => apply(cx, op, &mut out)?,
                _ => cx.atomic(|cx| apply(cx, op, &mut out))?,
            }
            Ok(out.finish())
        }
        Command::All(ops) => cx.atomic(|cx| {
            // A command that version 1 accepts must not become too large by the upgrade.
            let mut out = Outcomes::all(cx, ops.len(), command.version() > 1);
            for (at, op) in (0..).zip(ops) {
                apply(cx, op, &mut out)?;
                out.check_exchanged(at)?;
            }
            Ok(out.finish())
        }),
        Command::Transaction {
            conditions,
            then,
            otherwise,
        } => {
            let failed = first_failed(cx, conditions)?;
            let ops = if failed.is_none() { then } else { otherwise };
            let mut out = Outcomes::transaction(cx, failed, ops.len());
            cx.atomic(|cx| ops.iter().try_for_each(|op| apply(cx, op, &mut out)))?;
            Ok(out.finish())
        }
        Command::Outbox(step) => super::outbox::apply(cx, step),
        Command::RetireDevices(hashes, before) => devices::retire(cx, hashes.0, *before),
        Command::Call(commit) => call::apply(cx, commit),
    }
}

/// Runs `ops` atomically, and discards their outcomes.
pub(crate) fn without_outcomes(cx: &mut ApplyContext<'_>, ops: &[Op<'_>]) -> Result<(), Refusal> {
    let mut out = Outcomes {
        encoded: None,
        room: Some(limits::OUTCOME),
        mismatch: false,
    };
    cx.atomic(|cx| ops.iter().try_for_each(|op| apply(cx, op, &mut out)))
}

/// Returns the position of the first condition that does not hold.
pub(crate) fn first_failed(
    cx: &ApplyContext<'_>,
    mut conditions: &[Condition<'_>],
) -> Result<Option<u32>, Refusal> {
    if cx.planted().has_bug(Bug::LastConditionSkipped) && conditions.len() > 1 {
        conditions = &conditions[..conditions.len() - 1];
    }
    let mut budget = limits::SCANNED_KEYS;
    for (at, condition) in (0..).zip(conditions) {
        if !condition.holds(cx.view(), &mut budget)? {
            return Ok(Some(at));
        }
    }
    Ok(None)
}

fn apply(cx: &mut ApplyContext<'_>, op: &Op<'_>, out: &mut Outcomes) -> Result<(), Refusal> {
    use registry::with;
    match op {
        Op::Map { name, op } => with(cx, Kind::Map, name, |cx, it| map::apply(cx, it, op, out)),
        Op::Set { name, op } => with(cx, Kind::Set, name, |cx, it| set::apply(cx, it, op, out)),
        Op::List { name, op } => with(cx, Kind::List, name, |cx, it| list::apply(cx, it, op, out)),
        Op::Cell { name, op } => with(cx, Kind::Cell, name, |cx, it| {
            cell::apply_cell(cx, it, op, out)
        }),
        Op::Once { name, op } => with(cx, Kind::Once, name, |cx, it| {
            cell::apply_once(cx, it, op, out)
        }),
        Op::Counter { name, op } => with(cx, Kind::Counter, name, |cx, it| {
            cell::apply_counter(cx, it, *op, out)
        }),
        Op::PriorityQueue { name, op } => with(cx, Kind::PriorityQueue, name, |cx, it| {
            priority_queue::apply(cx, it, op, out)
        }),
        Op::Queue { name, op } => with(cx, Kind::Queue, name, |cx, it| {
            queue::apply(cx, it, op, out)
        }),
        Op::Clear {
            kind: Kind::Once, ..
        } => Err(Refusal::Unsupported),
        Op::Clear { kind, name } => with(cx, *kind, name, |cx, open| {
            let count = clear(cx, open.collection);
            if count > 0 {
                open.changed = true;
                open.collection.note(cx, &Note::Cleared);
            }
            out.push(&OpOutcome::Count(count))
        }),
        Op::Len { kind, name } => with(cx, *kind, name, |cx, open| {
            out.push(&OpOutcome::Count(open.collection.len(cx.view())))
        }),
        Op::Lease(op) => out.push(&OpOutcome::Lease(lease::apply(cx, op)?)),
        Op::Declare {
            kind,
            name,
            declaration,
        } => {
            let existed = registry::declare(cx, *kind, name, *declaration)?;
            out.push(&OpOutcome::Flag(existed))
        }
        Op::Drop { name } => {
            let mut collection = Collection::new(Kind::Map, name)?;
            let kind = registry::kind_of(cx.view(), name);
            if let Some(kind) = kind {
                collection.kind = kind;
                clear(cx, collection);
                registry::remove(cx, collection);
                collection.note(cx, &Note::Dropped);
            }
            out.push(&OpOutcome::Flag(kind.is_some()))
        }
    }
}

/// Removes all items of a collection with their indexes, and returns their number.
fn clear(cx: &mut ApplyContext<'_>, collection: Collection<'_>) -> u64 {
    collection.clear_indexes(cx);
    if matches!(collection.kind, Kind::Map | Kind::Set) {
        return collection.remove_range(cx, Default::default(), super::Cause::Cleared);
    }
    let ranks = collection.ranks(cx.view(), Default::default());
    cx.remove_ranks(ranks.clone());
    ranks.end - ranks.start
}

/// The start of an encoded [`Outcome::One`].
const ONE: [u8; 2] = [super::command::VERSION, 0];

/// The encoding of a command's outcome, which grows by one operation at a time.
///
/// An outcome borrows from the tree, and the next operation changes the tree. Each outcome is
/// therefore encoded at once.
pub(super) struct Outcomes {
    /// The encoding so far, or `None` if this peer does not need the outcome. The encoding of an
    /// [`Outcome::One`] is empty until its only outcome is pushed.
    encoded: Option<Vec<u8>>,
    /// The bytes that are left, if there is a limit. Every peer counts them.
    room: Option<usize>,
    /// Whether a compare-and-exchange has found another value.
    mismatch: bool,
}

impl Outcomes {
    pub(super) fn one(cx: &ApplyContext<'_>) -> Self {
        Self {
            encoded: cx.wants_outcome().then(Vec::new),
            room: None,
            mismatch: false,
        }
    }

    pub(super) fn all(cx: &ApplyContext<'_>, ops: usize, limited: bool) -> Self {
        Self::new(cx, &Outcome::All(Vec::new()), ops, limited)
    }

    fn transaction(cx: &ApplyContext<'_>, failed: Option<u32>, ops: usize) -> Self {
        let outcomes = Vec::new();
        let empty = Outcome::Transaction { failed, outcomes };
        Self::new(cx, &empty, ops, true)
    }

    /// Starts from the encoding of `empty`, and replaces its last byte, the list's length, by
    /// `ops`.
    fn new(cx: &ApplyContext<'_>, empty: &Outcome<'_>, ops: usize, limited: bool) -> Self {
        let encoded = cx.wants_outcome().then(|| {
            let mut encoded = Vec::with_capacity(16);
            encoded.push(super::command::VERSION);
            append(&mut encoded, empty);
            encoded.pop();
            append(&mut encoded, &ops);
            encoded
        });
        Self {
            encoded,
            room: limited.then_some(limits::OUTCOME),
            mismatch: false,
        }
    }

    /// Returns false if outcomes are neither kept nor counted, so a value need not be copied.
    pub(super) fn needs_values(&self) -> bool {
        self.encoded.is_some() || self.room.is_some()
    }

    /// Appends an outcome. It can fail only in a command that can be rolled back.
    pub(super) fn push(&mut self, outcome: &OpOutcome<'_>) -> Result<(), Refusal> {
        if !self.needs_values() {
            return Ok(());
        }
        let len = encoded_len(outcome);
        if let Some(room) = &mut self.room {
            *room = room.checked_sub(len).ok_or(Refusal::OutcomeTooLarge)?;
        }
        if let Some(encoded) = &mut self.encoded {
            if encoded.is_empty() {
                // A vector without spare capacity becomes `Bytes` without another allocation.
                *encoded = Vec::with_capacity(ONE.len() + len);
                encoded.extend_from_slice(&ONE);
            }
            encoded.reserve(len);
            append(encoded, outcome);
        }
        Ok(())
    }

    /// Appends the outcome of a write that has replaced `previous`.
    pub(super) fn push_previous(&mut self, previous: Option<ValueRef<'_>>) -> Result<(), Refusal> {
        if !self.needs_values() {
            return Ok(());
        }
        let previous = previous.map(|value| value.in_one_piece());
        let previous = MapOutcome::Previous(previous.as_deref().map(Raw));
        self.push(&OpOutcome::Map(previous))
    }

    pub(super) fn push_value(&mut self, value: Option<ValueRef<'_>>) -> Result<(), Refusal> {
        let value = value.map(|value| value.in_one_piece());
        self.push(&OpOutcome::Value(value.as_deref().map(Raw)))
    }

    /// Appends the outcome of a failed compare-and-exchange and returns true, unless `current` is
    /// the expected value.
    pub(super) fn push_if_unexpected(
        &mut self,
        current: Option<ValueRef<'_>>,
        expect: Option<Raw<'_>>,
    ) -> Result<bool, Refusal> {
        let current = current.map(|value| value.in_one_piece());
        let current = current.as_deref().map(Raw);
        if current == expect {
            return Ok(false);
        }
        self.mismatch = true;
        let swapped = false;
        self.push(&OpOutcome::Map(MapOutcome::Exchanged { swapped, current }))?;
        Ok(true)
    }

    pub(super) fn push_swapped(&mut self, current: Option<Raw<'_>>) -> Result<(), Refusal> {
        let swapped = true;
        self.push(&OpOutcome::Map(MapOutcome::Exchanged { swapped, current }))
    }

    /// Refuses a [`Command::All`] whose operation `at` was a failed compare-and-exchange.
    pub(super) fn check_exchanged(&self, at: u32) -> Result<(), Refusal> {
        match self.mismatch {
            true => Err(Refusal::Mismatch { at }),
            false => Ok(()),
        }
    }

    pub(super) fn finish(self) -> Bytes {
        debug_assert!(self.encoded.as_ref().is_none_or(|it| !it.is_empty()));
        self.encoded.map(Bytes::from).unwrap_or_default()
    }
}
