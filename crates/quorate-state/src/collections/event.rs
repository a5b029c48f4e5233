//! Events: what the [`Change`]s of a group of collections mean.
//!
//! A change has only a key and a value. Whatever else a watcher needs, such as a list's index or
//! the cause of a removal, is a *note*: a change whose key is `0xff` and the collection's prefix.
//! Notes are never stored, so the differences between two snapshots have none.

use serde::{Deserialize, Serialize};

use super::{Kind, Prioritized, Raw, RawRange, layout::NOTE, priority_queue, queue, split_key};
use crate::machine::Change;

/// The reason for a removal.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Cause {
    /// A command removed the key, or the key is missing from an installed snapshot.
    Removed,
    /// The key's lease or TTL ended.
    Expired,
    /// The collection was cleared or dropped.
    Cleared,
}

/// The value of a note.
#[derive(Serialize, Deserialize)]
pub(super) enum Note<'a> {
    /// The cause of the removal that follows, and the machine's key of that item.
    Cause(Cause, Raw<'a>),
    RangeRemoved {
        #[serde(borrow)]
        range: RawRange<'a>,
        count: u64,
    },
    Cleared,
    Dropped,
    ListInserted {
        index: u64,
        value: Raw<'a>,
    },
    ListSet {
        index: u64,
        value: Raw<'a>,
    },
    ListRemoved {
        index: u64,
    },
    ListTruncated {
        len: u64,
    },
    JobClaimed {
        id: u64,
    },
    JobReleased {
        id: u64,
    },
    JobDelayed {
        id: u64,
    },
}

/// One change of one collection. Keys and values are encodings.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Event<'a> {
    /// An item of a map, a set, a cell or a write-once cell was written.
    Put {
        /// The key, which is empty in a cell.
        key: &'a [u8],
        /// The value, which is empty in a set.
        value: &'a [u8],
    },
    /// An item was removed from a collection that is neither a list nor a work queue.
    Removed {
        /// The key.
        key: &'a [u8],
        /// The reason.
        cause: Cause,
    },
    /// A range of a map or a set was removed, with too many keys to report each. See
    /// [`crate::limits::REPORTED_REMOVALS`].
    RangeRemoved {
        /// The range.
        range: RawRange<'a>,
        /// The number of keys that it had.
        count: u64,
    },
    /// The collection was cleared. A map or a set reports its removals before this event.
    Cleared,
    /// The collection was dropped. A map or a set reports its removals before this event.
    Dropped,
    /// A counter has this new value.
    Counter(i64),
    /// An item of a priority queue was written.
    Prioritized(Prioritized<&'a [u8]>),
    /// A value was inserted into a list.
    ListInserted {
        /// The value's index.
        index: u64,
        /// The value.
        value: &'a [u8],
    },
    /// A list's value was replaced.
    ListSet {
        /// The value's index.
        index: u64,
        /// The new value.
        value: &'a [u8],
    },
    /// A value was removed from a list.
    ListRemoved {
        /// The index that the value had.
        index: u64,
    },
    /// A list was shortened.
    ListTruncated {
        /// The new length.
        len: u64,
    },
    /// A list differs between two snapshots, and must be read again.
    ListChanged,
    /// A job was added to a work queue.
    JobPushed {
        /// The job's id.
        id: u64,
        /// The job's value.
        value: &'a [u8],
    },
    /// A job was claimed.
    JobClaimed {
        /// The job's id.
        id: u64,
    },
    /// A job was given back, or its lease or its delay ended. It can be claimed.
    JobReleased {
        /// The job's id.
        id: u64,
    },
    /// A job was acknowledged.
    JobRemoved {
        /// The job's id.
        id: u64,
    },
    /// A job was pushed or given back with a delay. It cannot be claimed until it is released.
    JobDelayed {
        /// The job's id.
        id: u64,
    },
}

/// Returns true if the change is a note, and not a change of an item.
pub fn is_note(change: &Change) -> bool {
    change.key.first() == Some(&NOTE)
}

/// Returns the collection of a change's key, for an item or a note.
pub fn collection_of(key: &[u8]) -> Option<(Kind, &str)> {
    let (kind, name, _) = split_key(key.strip_prefix(&[NOTE]).unwrap_or(key))?;
    Some((kind, name))
}

/// Returns true if the change is an item under `prefix`, or a note of a collection that can have
/// such items.
pub fn concerns(change: &Change, prefix: &[u8]) -> bool {
    let is_noted = |collection: &[u8]| {
        split_key(collection).is_some_and(|(_, _, key)| key.is_empty())
            && (prefix.starts_with(collection) || collection.starts_with(prefix))
    };
    change.key.starts_with(prefix) || change.key.strip_prefix(&[NOTE]).is_some_and(is_noted)
}

/// Returns the meaning of `changes[at]`, or `None` if it has none of its own.
///
/// The changes must be in the order of their report. They may be filtered by [`concerns`].
pub fn event(changes: &[Change], at: usize) -> Option<(Kind, &str, Event<'_>)> {
    let change = changes.get(at)?;
    if let Some(note) = note(change) {
        let (kind, name) = collection_of(&change.key)?;
        return Some((kind, name, note_event(&note)?));
    }
    let (kind, name, key) = split_key(&change.key)?;
    let event = match (kind, change.value.as_deref()) {
        (Kind::List, _) => Event::ListChanged,
        (Kind::Queue, Some(value)) => Event::JobPushed {
            id: queue::job_id(key)?,
            value,
        },
        (Kind::Queue, None) => Event::JobRemoved {
            id: queue::job_id(key)?,
        },
        (Kind::Counter, Some(value)) => Event::Counter(postcard::from_bytes(value).ok()?),
        (Kind::PriorityQueue, Some(stored)) => {
            let stored: priority_queue::Stored<'_> = postcard::from_bytes(stored).ok()?;
            Event::Prioritized(Prioritized {
                key,
                priority: stored.priority.0,
                value: stored.value.0,
            })
        }
        (_, Some(value)) => Event::Put { key, value },
        (_, None) => Event::Removed {
            key,
            cause: cause(&changes[..at], change),
        },
    };
    Some((kind, name, event))
}

fn note(change: &Change) -> Option<Note<'_>> {
    let value = change.value.as_deref().filter(|_| is_note(change))?;
    postcard::from_bytes(value).ok()
}

fn cause(before: &[Change], removal: &Change) -> Cause {
    // A filter can keep a note and drop its removal, so the note names the key.
    let last = before.last().filter(|last| last.cursor == removal.cursor);
    match last.and_then(note) {
        Some(Note::Cause(cause, key)) if key.0 == removal.key => cause,
        _ => Cause::Removed,
    }
}

fn note_event<'a>(note: &Note<'a>) -> Option<Event<'a>> {
    Some(match *note {
        Note::Cause(..) => return None,
        Note::RangeRemoved { range, count } => Event::RangeRemoved { range, count },
        Note::Cleared => Event::Cleared,
        Note::Dropped => Event::Dropped,
        Note::ListInserted { index, value } => Event::ListInserted {
            index,
            value: value.0,
        },
        Note::ListSet { index, value } => Event::ListSet {
            index,
            value: value.0,
        },
        Note::ListRemoved { index } => Event::ListRemoved { index },
        Note::ListTruncated { len } => Event::ListTruncated { len },
        Note::JobClaimed { id } => Event::JobClaimed { id },
        Note::JobReleased { id } => Event::JobReleased { id },
        Note::JobDelayed { id } => Event::JobDelayed { id },
    })
}
