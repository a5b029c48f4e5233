//! The listing and the retirement of the devices whose outboxes a group remembers.
//!
//! ```text
//! 2 9 device[..8]    nothing: the device is retired (version 4)
//! ```
//!
//! A delayed copy of a device's first write would run again if its record were simply removed, so a
//! tombstone replaces the record. Devices have random ids, and with a million tombstones a new
//! device matches one with a probability of 2^-44. That device stops, and no write runs twice.

use bytes::Bytes;

use crate::{
    collections::{
        OpOutcome, Outcome, Raw, Refusal,
        outbox::{Action, Device, POSITION, Position, RECEIPT},
    },
    machine::{ApplyContext, View},
    space::INDEX,
};

/// The first machine version that retires devices, and records when each has last written.
pub const VERSION: u32 = 4;

/// The skip that a device sends in place of a write that it has given up. It has no reason.
pub const WITHDRAWN: Action<'static> = Action::Skip(Raw(&[]));

const TOMBSTONE: [u8; 2] = [INDEX, 9];

/// The group's record of one device.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Record {
    /// The hash of the device's id.
    pub device: Device,
    /// The number of its decided writes.
    pub writes: u64,
    /// The number of the receipts that it has not acknowledged.
    pub receipts: u64,
    /// The log index of its last write, unless that was before [`VERSION`] or in another history.
    pub last_write: Option<u64>,
}

/// The sums over all devices.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Totals {
    /// The devices with a record.
    pub active: u64,
    /// The devices with a tombstone.
    pub retired: u64,
    /// The bytes of records, receipts and tombstones.
    pub bytes: u64,
}

/// Counts the devices; O(log n).
pub fn totals(state: View<'_>) -> Totals {
    let tree = state.tree();
    Totals {
        active: count(state, &POSITION),
        retired: count(state, &TOMBSTONE),
        bytes: tree.bytes_before(&[INDEX, TOMBSTONE[1] + 1]) - tree.bytes_before(&POSITION),
    }
}

/// Iterates over the records from `start` on, in the order of their hashes; O(log n) for each.
pub fn records<'a>(state: View<'a>, start: &Device) -> impl Iterator<Item = Record> + use<'a> {
    let tree = state.tree();
    let first = tree.rank(&[&POSITION, &start[..]].concat());
    let stored = tree.range(first..tree.prefix_ranks(&POSITION).end);
    stored.filter_map(move |(key, value)| {
        let (device, value) = (*key.last_chunk()?, value.in_one_piece());
        let (position, rest) = postcard::take_from_bytes::<Position>(&value).ok()?;
        let written = postcard::from_bytes::<(u64, u64)>(rest).ok();
        Some(Record {
            device,
            writes: position.sequence,
            receipts: count(state, &[&RECEIPT, &device[..]].concat()),
            last_write: written.filter(|it| it.0 == state.epoch()).map(|it| it.1),
        })
    })
}

pub(crate) fn is_retired(state: View<'_>, device: &Device) -> bool {
    state.get_own(&tombstone(device)).is_some()
}

/// Retires those of `devices` that have a record and no write at the index `before` or later.
pub(crate) fn retire(
    cx: &mut ApplyContext<'_>,
    devices: &[u8],
    before: u64,
) -> Result<Bytes, Refusal> {
    let mut retired = 0;
    let (devices, _) = devices.as_chunks::<{ size_of::<Device>() }>();
    for &device in devices {
        let record = records(cx.view(), &device).next();
        if record.is_some_and(|it| it.device == device && it.last_write < Some(before)) {
            cx.put_hidden(&tombstone(&device), &[])?;
            cx.remove_hidden(&[&POSITION, &device[..]].concat());
            let receipts = [&RECEIPT, &device[..]].concat();
            cx.remove_ranks(cx.view().tree().prefix_ranks(&receipts));
            retired += 1;
        }
    }
    Ok(Outcome::One(OpOutcome::Count(retired)).encode())
}

fn tombstone(device: &Device) -> Vec<u8> {
    [&TOMBSTONE, &device[..8]].concat()
}

fn count(state: View<'_>, prefix: &[u8]) -> u64 {
    let ranks = state.tree().prefix_ranks(prefix);
    ranks.end - ranks.start
}
