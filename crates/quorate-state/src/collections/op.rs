//! The operations on each kind of collection, and what they return.
//!
//! Variants are encoded by position, so new ones are appended. Everything after the first three
//! map operations needs machine version 2, or a later one where that is stated.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{
    Kind, Revision,
    command::{Raw, bounded},
    lease::{Expiry, LeaseId, LeaseOp, LeaseOutcome},
};

/// An operation on one collection.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Op<'a> {
    /// On the map of this name.
    Map {
        /// The collection's name.
        name: &'a str,
        /// What to do.
        op: MapOp<'a>,
    },
    /// On the set of this name.
    Set {
        /// The collection's name.
        name: &'a str,
        /// What to do.
        op: SetOp<'a>,
    },
    /// On the list of this name.
    List {
        /// The collection's name.
        name: &'a str,
        /// What to do.
        op: ListOp<'a>,
    },
    /// On the cell of this name.
    Cell {
        /// The collection's name.
        name: &'a str,
        /// What to do.
        op: CellOp<'a>,
    },
    /// On the write-once cell of this name.
    Once {
        /// The collection's name.
        name: &'a str,
        /// What to do.
        op: OnceOp<'a>,
    },
    /// On the counter of this name.
    Counter {
        /// The collection's name.
        name: &'a str,
        /// What to do.
        op: CounterOp,
    },
    /// On the priority queue of this name.
    PriorityQueue {
        /// The collection's name.
        name: &'a str,
        /// What to do.
        op: PriorityQueueOp<'a>,
    },
    /// On the work queue of this name.
    Queue {
        /// The collection's name.
        name: &'a str,
        /// What to do.
        op: QueueOp<'a>,
    },
    /// Removes all items of a collection, which keeps its name. Returns [`OpOutcome::Count`]. A
    /// write-once cell cannot be cleared.
    Clear {
        /// The collection's kind.
        kind: Kind,
        /// The collection's name.
        name: &'a str,
    },
    /// Counts the items of a collection. Returns [`OpOutcome::Count`].
    Len {
        /// The collection's kind.
        kind: Kind,
        /// The collection's name.
        name: &'a str,
    },
    /// Removes a collection of any kind and frees its name. Returns [`OpOutcome::Flag`]: whether it
    /// existed.
    Drop {
        /// The collection's name.
        name: &'a str,
    },
    /// On a lease or a lock. Returns [`OpOutcome::Lease`].
    Lease(LeaseOp<'a>),
    /// Checks or records what a collection holds. Returns [`OpOutcome::Flag`]: whether the
    /// collection existed. Needs machine version 3.
    Declare {
        /// The collection's kind.
        kind: Kind,
        /// The collection's name.
        name: &'a str,
        /// What to check or record.
        declaration: Declaration,
    },
}

/// The effect of an [`Op::Declare`].
///
/// A collection that holds JSON has `String` keys, `i64` priorities and `Cbor` values. The group
/// only records that statement, and checks no item against it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Declaration {
    /// Refuses a collection that exists and does not hold JSON. Changes nothing.
    RequireJson,
    /// As [`Self::RequireJson`], and creates a missing collection as one that holds JSON.
    CreateJson,
    /// Records that the collection holds JSON, whatever it has held, and creates it if necessary.
    MarkJson,
    /// Creates a missing collection as one that does not hold JSON.
    Create,
}

impl<'a> Op<'a> {
    /// Returns the name of the operation's collection, or `None` for a lease or a lock.
    pub fn name(&self) -> Option<&'a str> {
        match self {
            Self::Map { name, .. }
            | Self::Set { name, .. }
            | Self::List { name, .. }
            | Self::Cell { name, .. }
            | Self::Once { name, .. }
            | Self::Counter { name, .. }
            | Self::PriorityQueue { name, .. }
            | Self::Queue { name, .. }
            | Self::Clear { name, .. }
            | Self::Len { name, .. }
            | Self::Declare { name, .. }
            | Self::Drop { name } => Some(name),
            Self::Lease(_) => None,
        }
    }

    /// Returns the lowest machine version that has the operation.
    pub fn version(&self) -> u32 {
        match self {
            Self::Map {
                op: MapOp::Insert { .. } | MapOp::Remove { .. } | MapOp::CompareExchange { .. },
                ..
            } => 1,
            Self::Declare { .. }
            | Self::Queue {
                op: QueueOp::PushAfter(..) | QueueOp::ReleaseAfter(..) | QueueOp::SkipTo(_),
                ..
            } => 3,
            Self::Queue {
                op: QueueOp::Remove(_),
                ..
            } => 6,
            _ => 2,
        }
    }

    /// Returns the length of the operation's list of items, or 0 if it has none.
    pub(super) fn items(&self) -> usize {
        match self {
            Self::Map {
                op: MapOp::Extend(items),
                ..
            } => items.len(),
            Self::Map {
                op: MapOp::RemoveMany(items),
                ..
            }
            | Self::Set {
                op: SetOp::Extend(items) | SetOp::RemoveMany(items),
                ..
            }
            | Self::List {
                op: ListOp::Extend(items),
                ..
            } => items.len(),
            _ => 0,
        }
    }
}

/// An operation on a map.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum MapOp<'a> {
    /// Sets the value of a key, and detaches the key from its lease or TTL.
    Insert {
        /// The key's encoding.
        #[serde(borrow)]
        key: Raw<'a>,
        /// The value's encoding.
        value: Raw<'a>,
    },
    /// Removes a key.
    Remove {
        /// The key's encoding.
        key: Raw<'a>,
    },
    /// Sets the value of a key if it has the expected one. The key keeps its lease or TTL.
    CompareExchange {
        /// The key's encoding.
        key: Raw<'a>,
        /// The expected value, or `None` if the key must be absent.
        expect: Option<Raw<'a>>,
        /// The new value, or `None` to remove the key.
        value: Option<Raw<'a>>,
    },
    /// An insert with options. Returns [`MapOutcome::Previous`].
    Put {
        /// The key's encoding.
        key: Raw<'a>,
        /// The value's encoding.
        value: Raw<'a>,
        /// When the key is removed again.
        expiry: Option<Expiry>,
        /// Whether an existing key is left as it is.
        if_absent: bool,
    },
    /// Inserts keys and values in order. Returns [`OpOutcome::Count`]: the keys that are new.
    Extend(#[serde(deserialize_with = "bounded")] Vec<(Raw<'a>, Raw<'a>)>),
    /// Removes keys. Returns [`OpOutcome::Count`]: the keys that existed.
    RemoveMany(#[serde(deserialize_with = "bounded")] Vec<Raw<'a>>),
    /// Removes a range of keys in O(log n). Returns [`OpOutcome::Count`].
    RemoveRange(RawRange<'a>),
    /// Reads a key. Returns [`OpOutcome::Entry`].
    Get(Raw<'a>),
    /// Reads keys and values. Returns [`OpOutcome::Items`].
    Range {
        /// The keys to read.
        range: RawRange<'a>,
        /// The end to start from.
        from: End,
        /// The most items to return.
        limit: u32,
    },
}

/// An operation on a set.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum SetOp<'a> {
    /// Adds a key. Returns [`OpOutcome::Flag`]: whether it is new.
    Insert(#[serde(borrow)] Raw<'a>),
    /// Removes a key. Returns [`OpOutcome::Flag`]: whether it existed.
    Remove(Raw<'a>),
    /// Adds keys. Returns [`OpOutcome::Count`]: the keys that are new.
    Extend(#[serde(deserialize_with = "bounded")] Vec<Raw<'a>>),
    /// Removes keys. Returns [`OpOutcome::Count`]: the keys that existed.
    RemoveMany(#[serde(deserialize_with = "bounded")] Vec<Raw<'a>>),
    /// Removes a range of keys in O(log n). Returns [`OpOutcome::Count`].
    RemoveRange(RawRange<'a>),
    /// Looks for a key. Returns [`OpOutcome::Flag`].
    Contains(Raw<'a>),
}

/// An operation on a list. An index out of range is refused, except by `Get`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ListOp<'a> {
    /// Adds a value at one end. Returns [`OpOutcome::Count`]: the new length.
    Push(End, #[serde(borrow)] Raw<'a>),
    /// Removes the value at one end. Returns [`OpOutcome::Value`].
    Pop(End),
    /// Inserts a value before an index, or at the length. Returns [`OpOutcome::Done`].
    Insert(u64, Raw<'a>),
    /// Removes the value at an index. Returns it as [`OpOutcome::Value`].
    Remove(u64),
    /// Replaces the value at an index. Returns the previous one as [`OpOutcome::Value`].
    Set(u64, Raw<'a>),
    /// Exchanges two values. Returns [`OpOutcome::Done`].
    Swap(u64, u64),
    /// Keeps at most this many values. Returns [`OpOutcome::Count`]: the values removed.
    Truncate(u64),
    /// Appends values. Returns [`OpOutcome::Count`]: the new length.
    Extend(#[serde(deserialize_with = "bounded")] Vec<Raw<'a>>),
    /// Reads the value at an index. Returns [`OpOutcome::Value`].
    Get(u64),
}

/// An operation on a cell.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum CellOp<'a> {
    /// Sets the value, or clears it. Returns the previous one as [`OpOutcome::Value`].
    Set(#[serde(borrow)] Option<Raw<'a>>),
    /// Sets or clears the value if it is the expected one. Returns [`MapOutcome::Exchanged`].
    CompareExchange {
        /// The expected value.
        expect: Option<Raw<'a>>,
        /// The new value.
        value: Option<Raw<'a>>,
    },
    /// Reads the value. Returns [`OpOutcome::Value`].
    Get,
}

/// An operation on a write-once cell.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum OnceOp<'a> {
    /// Sets the value unless there is one. Returns [`OpOutcome::Value`]: `None` if this write won,
    /// and otherwise the winner's value.
    Set(#[serde(borrow)] Raw<'a>),
    /// Reads the value. Returns [`OpOutcome::Value`].
    Get,
}

/// An operation on a counter, which starts at 0. Each returns [`OpOutcome::Number`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum CounterOp {
    /// Adds to the counter and returns the new value. A result outside the bounds is refused.
    Add {
        /// The amount, which may be negative.
        delta: i64,
        /// The lowest result allowed.
        min: i64,
        /// The highest result allowed.
        max: i64,
    },
    /// Sets the counter and returns the previous value.
    Set(i64),
    /// Reads the counter.
    Get,
}

/// An operation on a priority queue. Priorities are ordered by their encodings, with the lowest at
/// [`End::Front`]. Among equal priorities the oldest item comes first, at both ends.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum PriorityQueueOp<'a> {
    /// Inserts or replaces an item. An item whose priority stays the same keeps its place. Returns
    /// [`OpOutcome::Prioritized`]: the replaced item, or the evicted one, which can be the new one.
    Insert {
        /// The key's encoding.
        #[serde(borrow)]
        key: Raw<'a>,
        /// The priority's encoding.
        priority: Raw<'a>,
        /// The value's encoding.
        value: Raw<'a>,
        /// The most items that the queue may hold.
        capacity: Option<u64>,
        /// The end at which a full queue evicts its last item. With `None` it refuses the insert.
        evict: Option<End>,
    },
    /// Changes the priority of a key. Returns [`OpOutcome::Value`]: the previous priority, or
    /// `None` if the key is absent.
    SetPriority {
        /// The key's encoding.
        key: Raw<'a>,
        /// The priority's encoding.
        priority: Raw<'a>,
    },
    /// Removes a key. Returns [`OpOutcome::Prioritized`].
    Remove(Raw<'a>),
    /// Removes the item at one end. Returns [`OpOutcome::Prioritized`].
    Pop(End),
    /// Reads the item at one end. Returns [`OpOutcome::Prioritized`].
    Peek(End),
    /// Reads a key. Returns [`OpOutcome::Prioritized`].
    Get(Raw<'a>),
}

/// An operation on a work queue.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum QueueOp<'a> {
    /// Appends a job. Returns [`OpOutcome::Count`]: the job's id.
    Push(#[serde(borrow)] Raw<'a>),
    /// Claims the oldest unclaimed job until the lease ends. Returns [`OpOutcome::Job`].
    Claim(LeaseId),
    /// Removes a job that this lease has claimed. Returns [`OpOutcome::Done`].
    Ack(u64, LeaseId),
    /// Gives back a job that this lease has claimed. Returns [`OpOutcome::Done`].
    Release(u64, LeaseId),
    /// As [`Self::Push`], for a job that can be claimed only after a delay, which has the limits of
    /// a TTL. Needs machine version 3.
    PushAfter(Raw<'a>, Duration),
    /// As [`Self::Release`], with such a delay. Needs machine version 3.
    ReleaseAfter(u64, LeaseId, Duration),
    /// Raises the id of the next job, so that an import keeps the ids of its jobs. Returns
    /// [`OpOutcome::Done`]. Needs machine version 3.
    SkipTo(u64),
    /// Removes the job with this id, even if it is delayed or claimed. Returns a `Flag`: whether it
    /// existed. Needs machine version 6.
    Remove(u64),
}

/// One end of an ordered collection.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum End {
    /// The lowest index, key or priority.
    Front,
    /// The highest index, key or priority.
    Back,
}

/// A half-open range of encoded keys. The default has all keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RawRange<'a> {
    /// The first key.
    #[serde(borrow)]
    pub start: Raw<'a>,
    /// The first key after the range, or `None` for no upper bound.
    pub end: Option<Raw<'a>>,
}

impl<'a> RawRange<'a> {
    /// Returns the keys that are at least `start` and less than `end`.
    pub fn new(start: &'a [u8], end: Option<&'a [u8]>) -> Self {
        Self {
            start: Raw(start),
            end: end.map(Raw),
        }
    }
}

/// The result of an operation on a collection. Each operation's documentation names its variant.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum OpOutcome<'a> {
    /// On a map.
    #[serde(borrow)]
    Map(MapOutcome<'a>),
    /// The operation has no result.
    Done,
    /// Yes or no.
    Flag(bool),
    /// A number of items, or an id.
    Count(u64),
    /// A counter's value.
    Number(i64),
    /// A value, if there is one.
    Value(Option<Raw<'a>>),
    /// A map's value with its metadata, if the key exists.
    Entry(Option<(Raw<'a>, Metadata)>),
    /// A map's keys and values.
    Items(Vec<(Raw<'a>, Raw<'a>)>),
    /// An item of a priority queue, if there is one.
    Prioritized(Option<Prioritized<Raw<'a>>>),
    /// The claimed job, if there was one to claim.
    Job(Option<Job<Raw<'a>>>),
    /// On a lease or a lock.
    Lease(LeaseOutcome),
}

/// The result of a write to a map.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum MapOutcome<'a> {
    /// The value that an insert or a remove replaced.
    Previous(#[serde(borrow)] Option<Raw<'a>>),
    /// The result of a compare-and-exchange.
    Exchanged {
        /// Whether the key had the expected value.
        swapped: bool,
        /// The value after the operation.
        current: Option<Raw<'a>>,
    },
}

/// What a map records about a key beside its value.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Metadata {
    /// The write that created the key, or `None` if that was under machine version 1.
    pub created: Option<Revision>,
    /// The last write of the key, or `None` if that was under machine version 1.
    pub modified: Option<Revision>,
    /// The lease whose end removes the key, or [`LeaseId::TTL`] if the key has its own TTL.
    pub lease: Option<LeaseId>,
}

/// An item of a priority queue, with its encodings in a `B`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Prioritized<B> {
    /// The key's encoding.
    pub key: B,
    /// The priority's encoding.
    pub priority: B,
    /// The value's encoding.
    pub value: B,
}

impl<B> Prioritized<B> {
    pub(super) fn map<'a, C>(&'a self, convert: impl Fn(&'a B) -> C) -> Prioritized<C> {
        Prioritized {
            key: convert(&self.key),
            priority: convert(&self.priority),
            value: convert(&self.value),
        }
    }
}

/// A job of a work queue, with its encoded value in a `B`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Job<B> {
    /// The id, which grows with each push to the queue.
    pub id: u64,
    /// The value's encoding.
    pub value: B,
    /// How often the job has been claimed, including a current claim.
    pub deliveries: u32,
    /// The lease that has claimed the job.
    pub lease: Option<LeaseId>,
}
