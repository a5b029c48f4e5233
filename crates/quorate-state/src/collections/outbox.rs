//! The records that apply each write of a device's outbox exactly once. This module has no stable
//! API.
//!
//! An idempotency key expires, and a device may be offline for weeks. A device therefore numbers
//! its writes and links them in a hash chain, and the group keeps its last position for ever:
//!
//! ```text
//! 2 7 device            the number and the chain of the device's last write; from version 4 on,
//!                       also its epoch and its index
//! 2 8 device number     the receipt of a write, until the device acknowledges it
//! ```
//!
//! `device` is a hash of the device's random id. Only a holder of that id reaches the record, so
//! the record needs no grant and outlives the device's token.
//!
//! | The write | Reply |
//! |---|---|
//! | follows the last position | It runs, and its receipt is stored. |
//! | has a stored receipt with the same chain | That receipt. Nothing runs. |
//! | follows a write that has not arrived | [`Reply::Gap`] |
//! | is of a retired device | [`Reply::Retired`] |
//! | anything else | [`Reply::Diverged`] |
//!
//! A write that a server refuses takes its number too ([`Action::Skip`]), so a delayed copy that
//! another server has accepted finds a receipt. Only a retirement removes a record (see
//! `unstable/devices.rs`).

use bytes::Bytes;
use quorate_core::Cursor;
use serde::{Deserialize, Serialize};

use super::{
    Command, MapOp, MapOutcome, OnceOp, Op, OpOutcome, Outcome, Raw, Refusal,
    command::{append, to_vec},
    execute, quota,
};
use crate::{
    limits,
    machine::{ApplyContext, View},
    space::INDEX,
    unstable::{
        call,
        devices::{self, WITHDRAWN},
    },
};

pub(crate) const POSITION: [u8; 2] = [INDEX, 7];
pub(crate) const RECEIPT: [u8; 2] = [INDEX, 8];

/// The hash under which a device's record is stored.
pub type Device = [u8; 16];

/// Returns the hash of a device's id.
pub fn device(id: &[u8]) -> Device {
    let hash = blake3::derive_key("quorate 2026 outbox of a device", id);
    std::array::from_fn(|at| hash[at])
}

/// A place in a device's sequence of writes. The default is the place before the first write.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "unstable")]
pub struct Position {
    /// The number of the write, counted from 1.
    pub sequence: u64,
    /// The hash of the write, of a random nonce and of the previous chain.
    pub chain: [u8; 16],
}

/// The next write of a device, or a check of its position.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "unstable")]
pub struct Step<'a> {
    /// The device.
    pub device: Device,
    /// The device has durably stored the receipts up to this number.
    pub acknowledged: u64,
    /// The position of the previous write.
    pub after: Position,
    /// The write's chain and its action. With `None`, the step only checks that `after` is the last
    /// position, and drops the acknowledged receipts.
    #[serde(borrow)]
    pub write: Option<([u8; 16], Action<'a>)>,
}

/// The effect of one write.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Action<'a> {
    /// Runs this encoded [`Command`].
    Run(#[serde(borrow)] Raw<'a>),
    /// Records a refusal with this reason, and changes nothing else.
    Skip(Raw<'a>),
    /// Runs this encoded [`Command::Call`]. A conflict leaves the write's number unused.
    Call(Raw<'a>),
}

/// The result of a [`Step`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Reply<'a> {
    /// The write has its final result, from this entry or from an earlier one.
    Receipt(#[serde(borrow)] Receipt<'a>),
    /// The checked position is the last one.
    Current,
    /// An earlier write has not arrived. Nothing was changed, and the step may be repeated.
    Gap,
    /// The record contradicts the device: a copy of the device has written, or the group has lost
    /// writes that it had confirmed. Nothing was changed.
    Diverged,
    /// The group has `limits::DEVICES` records, or the device has `limits::RECEIPTS` receipts
    /// that it has not acknowledged. Nothing was changed.
    Full,
    /// An operator has retired the device. Nothing was changed.
    Retired,
}

/// The final result of a write.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Receipt<'a> {
    /// The write's chain.
    pub chain: [u8; 16],
    /// The entry that decided the write.
    pub cursor: Cursor,
    /// What happened.
    pub verdict: Verdict,
    /// The encoded [`Outcome`], or the reason of a skip. `None` if that is longer than
    /// `limits::RECEIPT_BYTES`.
    #[serde(borrow)]
    pub detail: Option<Raw<'a>>,
}

/// What happened to a write.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Verdict {
    /// The write took effect.
    Applied,
    /// A condition or a compare-and-exchange failed. A transaction ran its other branch. From
    /// machine version 4 on, also the verdict of a write that [`has_lost`].
    ConditionFailed,
    /// The machine refused the command.
    Refused,
    /// The write was an [`Action::Skip`].
    Skipped,
}

impl<'a> Step<'a> {
    /// Returns the step's command, or `None` if it has none that can run.
    pub(super) fn command(&self) -> Option<Command<'a>> {
        match self.write {
            Some((_, Action::Run(bytes))) => decode(bytes.0).ok(),
            Some((_, Action::Call(bytes))) => decode_call(bytes.0).ok(),
            _ => None,
        }
    }

    pub(super) fn is_call(&self) -> bool {
        matches!(self.write, Some((_, Action::Call(_))))
    }

    /// A record stays, and any token can cause a skip with a long reason, so neither is exempt. A
    /// withdrawal is, because the removals that make room may wait after that write.
    pub(super) fn is_exempt_from_quota(&self) -> bool {
        let removes = |command: Command<'_>| {
            let stores_only_a_result = self.is_call() && command.ops().next().is_none();
            !stores_only_a_result && command.ops().all(quota::is_exempt)
        };
        self.write.is_none_or(|(_, action)| {
            self.after.sequence > 0 && (action == WITHDRAWN || self.command().is_some_and(removes))
        })
    }
}

/// Decodes a command that may be queued. A lease would have ended before the device learns of it.
pub fn decode(bytes: &[u8]) -> Result<Command<'_>, Refusal> {
    // This version is fixed, because a later release must refuse the same commands.
    let command = Command::decode_as(bytes, 3)?;
    let has_lease = command.ops().any(|op| matches!(op, Op::Lease(_)));
    match has_lease || matches!(command, Command::Outbox(_)) {
        true => Err(Refusal::Unsupported),
        false => Ok(command),
    }
}

fn decode_call(bytes: &[u8]) -> Result<Command<'_>, Refusal> {
    match Command::decode_as(bytes, call::VERSION)? {
        command @ Command::Call(_) => Ok(command),
        _ => Err(Refusal::Malformed),
    }
}

/// Returns the position of the last write of `device` that a state includes.
pub fn position(view: View<'_>, device: &Device) -> Position {
    let stored = view.get_own(&[&POSITION, &device[..]].concat());
    let stored = stored.and_then(|it| postcard::from_bytes(&it.in_one_piece()).ok());
    stored.unwrap_or_default()
}

/// Returns true if `command` is one conditional write that found another value and changed nothing.
/// `outcome` is the detail of its receipt.
///
/// Machine version 3 stores [`Verdict::Applied`] for most such writes, so a sender corrects that.
/// The checks that a server adds to a transaction do not count as operations.
pub fn has_lost(command: &[u8], outcome: Option<&[u8]>) -> bool {
    let ops = match decode(command) {
        Ok(Command::One(op)) => vec![op],
        Ok(Command::Transaction {
            conditions,
            then,
            otherwise,
        }) if conditions.is_empty() && otherwise.is_empty() => then,
        _ => return false,
    };
    let is_check = |op: &Op<'_>| matches!(op, Op::Declare { .. } | Op::Len { .. });
    let Some((write, _)) = ops.split_last().filter(|(_, it)| it.iter().all(is_check)) else {
        return false;
    };
    let needs_absence = match write {
        Op::Map { op, .. } => matches!(op, MapOp::Put { if_absent, .. } if *if_absent),
        Op::Once { op, .. } => matches!(op, OnceOp::Set(_)),
        _ => false,
    };
    let last = match outcome.map(Outcome::decode) {
        Some(Ok(Outcome::One(outcome))) => Some(outcome),
        Some(Ok(Outcome::Transaction { mut outcomes, .. })) => outcomes.pop(),
        Some(_) => None,
        // Only the winner's value can make the outcome of such a write too long to store.
        None => return needs_absence,
    };
    match last {
        Some(OpOutcome::Map(MapOutcome::Exchanged { swapped, .. })) => !swapped,
        Some(OpOutcome::Map(MapOutcome::Previous(found)) | OpOutcome::Value(found)) => {
            needs_absence && found.is_some()
        }
        _ => false,
    }
}

fn receipt_key(device: &Device, sequence: u64) -> Vec<u8> {
    [&RECEIPT, &device[..], &sequence.to_be_bytes()].concat()
}

pub(super) fn apply(cx: &mut ApplyContext<'_>, step: &Step<'_>) -> Result<Bytes, Refusal> {
    let reply = |reply| Ok(Outcome::Outbox(reply).encode());
    let (last, sequence) = (position(cx.view(), &step.device), step.after.sequence);
    if last.sequence == 0 && devices::is_retired(cx.view(), &step.device) {
        return reply(Reply::Retired);
    }
    let key = receipt_key(&step.device, sequence.saturating_add(1));
    if step.after != last || step.acknowledged > sequence {
        let stored = cx.get_own(&key).map(|it| it.to_bytes()).unwrap_or_default();
        let is_same = |it: &Receipt<'_>| step.write.is_some_and(|(chain, _)| chain == it.chain);
        let is_early = sequence > last.sequence && step.acknowledged <= last.sequence;
        return Ok(
            Outcome::Outbox(match postcard::from_bytes(&stored).ok().filter(is_same) {
                Some(receipt) => Reply::Receipt(receipt),
                None if is_early => Reply::Gap,
                None => Reply::Diverged,
            })
            .encode(),
        );
    }
    let is_full = sequence - step.acknowledged >= limits::RECEIPTS
        || (sequence == 0 && devices::totals(cx.view()).active >= limits::DEVICES);
    if is_full && step.write.is_some() {
        return reply(Reply::Full);
    }
    // The receipts of a device have consecutive numbers.
    for number in (1..=step.acknowledged).rev() {
        if !cx.remove_hidden(&receipt_key(&step.device, number)) {
            break;
        }
    }
    let Some((chain, action)) = step.write else {
        return reply(Reply::Current);
    };
    let (verdict, detail) = match action {
        Action::Run(command) => run(cx, command.0),
        Action::Skip(reason) => (Verdict::Skipped, Bytes::copy_from_slice(reason.0)),
        Action::Call(command) => {
            let result = decode_call(command.0).and_then(|call| execute::command(cx, &call));
            let outcome = result.unwrap_or_else(|refusal| Outcome::Refused(refusal).encode());
            match Outcome::decode(&outcome) {
                Ok(Outcome::Conflict(_)) => return Ok(outcome),
                Ok(Outcome::Call(Ok(_))) => (Verdict::Applied, outcome),
                _ => (Verdict::Refused, outcome),
            }
        }
    };
    let receipt = Receipt {
        chain,
        cursor: cx.cursor(),
        verdict,
        detail: (detail.len() <= limits::RECEIPT_BYTES).then_some(Raw(&detail)),
    };
    let sequence = sequence + 1;
    cx.put_hidden(&key, &to_vec(&receipt))?;
    let key = [&POSITION, &step.device[..]].concat();
    let mut record = to_vec(&Position { sequence, chain });
    if cx.collections_version() >= devices::VERSION {
        append(&mut record, &(cx.epoch(), cx.cursor().index.0));
    }
    cx.put_hidden(&key, &record)?;
    Ok(Outcome::Outbox(Reply::Receipt(receipt)).encode())
}

fn run(cx: &mut ApplyContext<'_>, command: &[u8]) -> (Verdict, Bytes) {
    // Every peer stores the outcome, so every peer must compute it.
    let wanted = cx.wants_outcome();
    cx.set_wants_outcome(true);
    let result = decode(command).and_then(|it| execute::command(cx, &it));
    cx.set_wants_outcome(wanted);
    let outcome = result.unwrap_or_else(|refusal| Outcome::Refused(refusal).encode());
    let verdict = match Outcome::decode(&outcome) {
        Ok(
            Outcome::Transaction {
                failed: Some(_), ..
            }
            | Outcome::One(OpOutcome::Map(MapOutcome::Exchanged { swapped: false, .. }))
            | Outcome::Refused(Refusal::Mismatch { .. }),
        ) => Verdict::ConditionFailed,
        Ok(Outcome::Refused(_)) => Verdict::Refused,
        _ if cx.planted().has_bug(quorate_core::Bug::LostInsertApplied) => Verdict::Applied,
        _ if cx.collections_version() >= 4 && has_lost(command, Some(&outcome)) => {
            Verdict::ConditionFailed
        }
        _ => Verdict::Applied,
    };
    (verdict, outcome)
}
