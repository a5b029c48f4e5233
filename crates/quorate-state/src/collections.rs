//! Typed collections: many of them, by name, in one group.
//!
//! All collections of a group live in one log and one tree, so one command can change several of
//! them atomically, and one snapshot holds all at one cursor. A collection exists from its first
//! write until it is dropped, and its name then belongs to its kind. Its items lie together:
//!
//! ```text
//! kind  name-length  name  key      (within the machine's own keys)
//! ```
//!
//! Machine version 1 has only maps, with insert, remove and compare-and-exchange. Version 2 adds
//! everything else, and keeps its bookkeeping in hidden keys (see `layout.rs`). Version 3 stores
//! a map key in one item instead of two (see `map.rs`), delays jobs, records which collections
//! hold JSON, and applies the writes of outboxes. Version 4 checks a command's guard (see
//! `unstable/guard.rs`), records the tokens that own clients and leases, and retires devices.
//! Version 5 commits the calls of procedures (see `unstable/call.rs`). Version 6 keeps an outcome
//! until its client has acknowledged it (see `clients/awaited.rs`), and removes single jobs.

mod cell;
pub(crate) mod command;
mod condition;
mod event;
pub(crate) mod execute;
mod key;
mod layout;
pub mod lease;
mod list;
pub mod lock;
mod map;
mod op;
#[doc(hidden)]
pub mod outbox;
mod priority_queue;
mod queue;
mod quota;
mod registry;
mod set;
#[cfg(test)]
mod tests;
mod version_1;

use std::{fmt, ops::RangeInclusive};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

pub use crate::revision::{ParseRevisionError, Revision};
pub use cell::{CellView, CounterView, OnceView};
pub use command::{Command, Outcome, OutcomeError, Raw, Refusal};
pub use condition::{Compare, Condition, Test};
pub use event::{Cause, Event, collection_of, concerns, event, is_note};
pub use key::{Key, KeyReader, KeyWriter, Lookup, decode_key, encode_key, encode_lookup};
pub(crate) use key::{encode_first_after, encode_lookup_after};
pub use list::ListView;
pub use map::MapView;
pub use op::{
    CellOp, CounterOp, Declaration, End, Job, ListOp, MapOp, MapOutcome, Metadata, OnceOp, Op,
    OpOutcome, Prioritized, PriorityQueueOp, QueueOp, RawRange, SetOp,
};
pub use priority_queue::PriorityQueueView;
pub use queue::QueueView;
pub use registry::{CollectionInfo, check_kind, holds_json, kind_of, len, list, modified};
pub use set::SetView;

pub use crate::value::{ValueError, decode_value, encode_value};
use crate::{
    limits,
    machine::{ApplyContext, Machine, View},
};
use layout::Collection;
use lease::LeaseId;

/// The machine that runs collections.
///
/// Inside a machine with another name, it applies every command under its own version 1.
#[derive(Clone, Copy, Default, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Collections;

/// The first version of [`Collections`] whose trees have [`crate::tree::section::FORMAT_2`].
pub const TREE_2_VERSION: u32 = 3;

/// The kind of a collection. Numbers are part of the tree's keys: they are never re-used.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[repr(u8)]
#[non_exhaustive]
pub enum Kind {
    /// Keys and values, ordered by the keys' encodings.
    Map = 1,
    /// Keys, ordered by their encodings.
    Set = 2,
    /// Values by index.
    List = 3,
    /// One optional value.
    Cell = 4,
    /// One value that is written at most once.
    Once = 5,
    /// A signed 64-bit number.
    Counter = 6,
    /// Keys and values, ordered by priority.
    PriorityQueue = 7,
    /// Jobs that workers claim under a lease.
    Queue = 8,
}

impl Kind {
    fn from_number(number: u8) -> Option<Self> {
        Some(match number {
            1 => Self::Map,
            2 => Self::Set,
            3 => Self::List,
            4 => Self::Cell,
            5 => Self::Once,
            6 => Self::Counter,
            7 => Self::PriorityQueue,
            8 => Self::Queue,
            _ => return None,
        })
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Map => "map",
            Self::Set => "set",
            Self::List => "list",
            Self::Cell => "cell",
            Self::Once => "write-once cell",
            Self::Counter => "counter",
            Self::PriorityQueue => "priority queue",
            Self::Queue => "queue",
        })
    }
}

impl Machine for Collections {
    fn name(&self) -> &str {
        "quorate.collections"
    }

    fn versions(&self) -> RangeInclusive<u32> {
        1..=crate::clients::command::ACKNOWLEDGING_VERSION
    }

    fn is_exempt_from_quota(&self, command: &[u8]) -> bool {
        Command::decode(command).is_ok_and(|command| match command {
            Command::Outbox(step) => step.is_exempt_from_quota(),
            command => command.ops().all(quota::is_exempt),
        })
    }

    fn apply(&self, cx: &mut ApplyContext<'_>, command: &[u8]) -> Bytes {
        self.apply_as(cx, cx.collections_version(), command)
    }
}

impl Collections {
    /// Applies a command as `version` would, for simulated machines with versions of their own.
    #[doc(hidden)]
    pub fn apply_as(&self, cx: &mut ApplyContext<'_>, version: u32, command: &[u8]) -> Bytes {
        let result = match version {
            ..2 => version_1::apply(cx, command),
            2.. => Command::decode_as(command, version).and_then(|it| execute::command(cx, &it)),
        };
        result.unwrap_or_else(|refusal| Outcome::Refused(refusal).encode())
    }
}

/// Returns true if the map key or the job with this machine key belongs to `lease`.
///
/// Clearing a collection does not detach its items, so a lease can list an item that is gone or
/// has been written again.
fn is_attached(view: View<'_>, lease: LeaseId, item: &[u8]) -> bool {
    let owner = split_key(item).and_then(|(kind, name, key)| match kind {
        Kind::Map => map::entry(view, Collection { kind, name }, key)?.1.lease,
        Kind::Queue => queue::holder(view, Collection { kind, name }, key),
        _ => None,
    });
    owner == Some(lease)
}

/// Removes a map key as expired, or releases a job, if it belongs to `lease`.
fn expire_item(cx: &mut ApplyContext<'_>, lease: LeaseId, item: &[u8]) {
    match split_key(item).filter(|_| is_attached(cx.view(), lease, item)) {
        Some((kind @ Kind::Map, name, key)) => map::expire(cx, Collection { kind, name }, key),
        Some((kind @ Kind::Queue, name, key)) => queue::expire(cx, Collection { kind, name }, key),
        _ => {}
    }
}

/// Returns the beginning of all keys of a collection, unless its name is too long.
pub fn prefix(kind: Kind, name: &str) -> Option<Vec<u8>> {
    Some(Collection::new(kind, name).ok()?.item_key(&[]))
}

/// Splits the key of a machine's item into the collection's kind and name and the item's own key.
pub fn split_key(key: &[u8]) -> Option<(Kind, &str, &[u8])> {
    let (&kind, rest) = key.split_first()?;
    let kind = Kind::from_number(kind)?;
    let (&len, rest) = rest.split_first()?;
    let (name, key) = rest.split_at_checked(len.into())?;
    Some((kind, std::str::from_utf8(name).ok()?, key))
}

// The length of a name is one byte of the prefix.
const _: () = assert!(limits::NAME <= u8::MAX as usize);
