//! The table of operations and of conditions: their names, arguments, rights and commands.

use quorate::{CollectionKind as Kind, Expiry};
use quorate_state::collections::{
    CellOp, Compare, CounterOp, ListOp, MapOp, OnceOp, Op, PriorityQueueOp, QueueOp, Raw, RawRange,
    SetOp, Test,
};

use super::{
    arguments::{
        Argument::{self, *},
        Input,
    },
    kind_name,
};
use crate::auth::rights::Usage;

/// An operation, which is the route `/v1/collections/KIND/NAME/OPERATION`.
#[derive(Debug)]
pub(super) struct Operation {
    pub(super) signature: Signature,
    pub(super) access: Access,
    pub(super) returns: Returns,
    pub(super) run: Run,
}

/// A condition of a transaction.
#[derive(Debug)]
pub(super) struct Condition {
    pub(super) signature: Signature,
    pub(super) test: for<'a> fn(&'a Input) -> Test<'a>,
}

/// How a request names an operation or a condition, and what it passes.
#[derive(Debug)]
pub(super) struct Signature {
    pub(super) kinds: &'static [Kind],
    pub(super) name: &'static str,
    pub(super) required: &'static [Argument],
    pub(super) optional: &'static [Argument],
    pub(super) summary: &'static str,
}

/// What an operation does to its collection. The method and the rights follow from it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Access {
    Read,
    /// Stores data, and creates a missing collection.
    Store,
    /// Changes or removes what exists.
    Change,
    /// As [`Self::Store`], but only as a line of an import.
    Import,
}

/// The form of an operation's result.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Returns {
    Nothing,
    /// Whether the item was added or removed, or is there.
    Flag,
    /// Whether the item was absent before.
    WasAbsent,
    Number,
    Item,
    Exchange,
    Page,
    Stream,
}

/// How an operation is executed.
#[derive(Clone, Copy, Debug)]
pub(super) enum Run {
    /// As this operation of the state machine, alone or in a transaction.
    Apply(for<'a> fn(&'a Input) -> Op<'a>),
    List,
    Available,
    Watch,
}

impl Operation {
    /// Returns the rights on its collection that the operation needs. A write that returns or
    /// tests a stored value also reads.
    pub(super) fn rights(&self) -> Usage {
        let Signature { kinds, name, .. } = self.signature;
        let reveals = match self.returns {
            Returns::Item | Returns::Exchange | Returns::Page | Returns::Stream => true,
            // The stored outcome of these writes has the previous value. Another operation with the
            // same idempotency key could return it.
            Returns::Nothing | Returns::Flag | Returns::WasAbsent => {
                matches!(name, "set" | "set_priority" | "insert_if_absent")
                    || (kinds, name) == (CELL, "clear")
            }
            Returns::Number => kinds == COUNTER,
        };
        match self.access {
            Access::Read => Usage::Read,
            _ if reveals => Usage::Both,
            _ => Usage::Write,
        }
    }

    /// Returns true if the outcome can have a copy of a value that stays stored. Many requests can
    /// then multiply one value, unlike those that remove or replace it.
    pub(super) fn copies_value(&self) -> bool {
        let Signature { kinds, name, .. } = self.signature;
        match self.returns {
            Returns::Exchange => true,
            Returns::Item => matches!(self.access, Access::Read),
            _ => matches!(
                (kinds, name),
                ([Kind::Once], "set") | (_, "set_priority" | "insert_if_absent")
            ),
        }
    }

    pub(super) fn method(&self) -> &'static str {
        if self.access == Access::Read {
            "GET"
        } else {
            "POST"
        }
    }
}

/// Returns the operation `name` of `kind`. `importing` adds those that only an import has.
pub(super) fn operation(
    kind: Kind,
    name: &str,
    importing: bool,
) -> Result<&'static Operation, String> {
    let rows = OPERATIONS.iter().filter(|it| match it.access {
        Access::Store => true,
        Access::Import => importing,
        Access::Read | Access::Change => !importing,
    });
    find(rows, |it| &it.signature, kind, name)
}

pub(super) fn condition(kind: Kind, name: &str) -> Result<&'static Condition, String> {
    find(CONDITIONS.iter(), |it| &it.signature, kind, name)
}

fn find<T>(
    rows: impl Iterator<Item = &'static T> + Clone,
    signature: fn(&T) -> &Signature,
    kind: Kind,
    name: &str,
) -> Result<&'static T, String> {
    let rows = rows.filter(|it| signature(it).kinds.contains(&kind));
    rows.clone()
        .find(|it| signature(it).name == name)
        .ok_or_else(|| {
            let known = Vec::from_iter(rows.map(|it| signature(it).name)).join(", ");
            format!("a {} has no {name:?}, but has {known}", kind_name(kind))
        })
}

const MAP: &[Kind] = &[Kind::Map];
const SET: &[Kind] = &[Kind::Set];
const LIST: &[Kind] = &[Kind::List];
const CELL: &[Kind] = &[Kind::Cell];
const ONCE: &[Kind] = &[Kind::Once];
const COUNTER: &[Kind] = &[Kind::Counter];
const PRIORITY: &[Kind] = &[Kind::PriorityQueue];
const QUEUE: &[Kind] = &[Kind::Queue];
const SORTED: &[Kind] = &[Kind::Map, Kind::Set];
const MANY: &[Kind] = &[
    Kind::Map,
    Kind::Set,
    Kind::List,
    Kind::PriorityQueue,
    Kind::Queue,
];
const ALL: &[Kind] = &[
    Kind::Map,
    Kind::Set,
    Kind::List,
    Kind::Cell,
    Kind::Once,
    Kind::Counter,
    Kind::PriorityQueue,
    Kind::Queue,
];

macro_rules! signature {
    (
        $kinds:expr,
        $name:ident($($required:ident),* $(; $($optional:ident),*)?),
        $($doc:literal)+
    ) => {
        Signature {
            kinds: $kinds,
            name: stringify!($name),
            required: &[$($required),*],
            optional: &[$($($optional),*)?],
            summary: concat!($($doc),+),
        }
    };
}

/// Each row is `KINDS, name(required; optional): access -> result = execution;`.
macro_rules! operations {
    ($(
        $(#[doc = $doc:literal])+
        $kinds:expr, $name:ident $arguments:tt: $access:ident -> $returns:ident = $run:expr;
    )*) => {
        &[$(Operation {
            signature: signature!($kinds, $name $arguments, $($doc)+),
            access: Access::$access,
            returns: Returns::$returns,
            run: $run,
        }),*]
    };
}

macro_rules! conditions {
    ($($(#[doc = $doc:literal])+ $kinds:expr, $name:ident $arguments:tt = $test:expr;)*) => {
        &[$(Condition { signature: signature!($kinds, $name $arguments, $($doc)+), test: $test }),*]
    };
}

/// Runs `$op` on the input's collection, whose kind is `$kind`.
macro_rules! on {
    ($kind:ident, |$it:ident| $op:expr) => {
        Run::Apply(|$it| Op::$kind {
            name: &$it.name,
            op: $op,
        })
    };
}

/// Changes nothing. The operations that precede it in a plan do the work.
const SIZE: Run = Run::Apply(|it| Op::Len {
    kind: it.kind,
    name: &it.name,
});

pub(super) static OPERATIONS: &[Operation] = operations! {
    /// Creates the collection unless it exists.
    ALL, create(): Store -> Nothing = SIZE;
    /// Removes the collection and frees its name. Returns whether it existed.
    ALL, drop(): Change -> Flag = Run::Apply(|it| Op::Drop { name: &it.name });
    /// Starts the import of a collection, which must be empty.
    ALL, restore(; Size): Import -> Nothing = SIZE;
    /// Streams changes as server-sent events.
    SORTED, watch(; Prefix): Read -> Stream = Run::Watch;
    /// Streams changes as server-sent events.
    ALL.split_at(2).1, watch(): Read -> Stream = Run::Watch;
    /// Returns the number of items.
    MANY, size(): Read -> Number = SIZE;
    /// Removes all items, and returns their number.
    MANY, clear(): Change -> Number = Run::Apply(|it| Op::Clear { kind: it.kind, name: &it.name });
    /// Returns a page of items in the order of their keys.
    SORTED, list(; Prefix, Start, Limit, Reverse): Read -> Page = Run::List;
    /// Returns a page of items, from the front.
    &[Kind::List, Kind::PriorityQueue], list(; Start, Limit): Read -> Page = Run::List;
    /// Returns a page of jobs, from the oldest.
    QUEUE, list(; Start, Limit): Read -> Page = Run::List;

    /// Returns the item with this key.
    MAP, get(Key): Read -> Item = on!(Map, |it| MapOp::Get(it.key()));
    /// Sets the value of a key. Returns whether the key is new.
    MAP, insert(Key, Value; Ttl, Lease): Store -> WasAbsent = on!(Map, |it| put(it, false));
    /// Adds a key unless it exists. Returns whether it was added.
    MAP, insert_if_absent(Key, Value; Ttl, Lease): Store -> WasAbsent =
        on!(Map, |it| put(it, true));
    /// Removes a key. Returns whether it existed.
    MAP, remove(Key): Change -> Flag = on!(Map, |it| MapOp::RemoveMany(vec![it.key()]));
    /// Removes the keys with a prefix, and returns their number.
    MAP, remove_prefix(Prefix): Change -> Number = on!(Map, |it| MapOp::RemoveRange(range(it)));
    /// Sets the value, or removes the key, if the key has the expected value or is absent.
    MAP, compare_exchange(Key; Expect, Value): Store -> Exchange = on!(Map, |it| {
        MapOp::CompareExchange { key: it.key(), expect: raw(&it.expect), value: raw(&it.value) }
    });

    /// Returns whether the set has this key.
    SET, contains(Key): Read -> Flag = on!(Set, |it| SetOp::Contains(it.key()));
    /// Adds a key. Returns whether it is new.
    SET, insert(Key): Store -> Flag = on!(Set, |it| SetOp::Insert(it.key()));
    /// Removes a key. Returns whether it existed.
    SET, remove(Key): Change -> Flag = on!(Set, |it| SetOp::Remove(it.key()));
    /// Removes the keys with a prefix, and returns their number.
    SET, remove_prefix(Prefix): Change -> Number = on!(Set, |it| SetOp::RemoveRange(range(it)));

    /// Returns the item at an index.
    LIST, get(Index): Read -> Item = on!(List, |it| ListOp::Get(it.position));
    /// Adds a value at the back. Returns the new size.
    LIST, push(Value; End): Store -> Number = on!(List, |it| ListOp::Push(it.end, it.value()));
    /// Removes the item at the back, and returns it.
    LIST, pop(; End): Change -> Item = on!(List, |it| ListOp::Pop(it.end));
    /// Inserts a value before an index, or at the size.
    LIST, insert(Index, Value): Store -> Nothing =
        on!(List, |it| ListOp::Insert(it.position, it.value()));
    /// Replaces the value at an index.
    LIST, set(Index, Value): Change -> Nothing =
        on!(List, |it| ListOp::Set(it.position, it.value()));
    /// Removes the item at an index, and returns it.
    LIST, remove(Index): Change -> Item = on!(List, |it| ListOp::Remove(it.position));
    /// Keeps the first `size` items. Returns the number of removed ones.
    LIST, truncate(Size): Change -> Number = on!(List, |it| ListOp::Truncate(it.position));

    /// Returns the item.
    CELL, get(): Read -> Item = on!(Cell, |it| CellOp::Get);
    /// Sets the value.
    CELL, set(Value): Store -> Nothing = on!(Cell, |it| CellOp::Set(Some(it.value())));
    /// Removes the value. Returns whether there was one.
    CELL, clear(): Change -> Flag = on!(Cell, |it| CellOp::Set(None));
    /// Sets or removes the value if the cell has the expected value or none.
    CELL, compare_exchange(; Expect, Value): Store -> Exchange = on!(Cell, |it| {
        CellOp::CompareExchange { expect: raw(&it.expect), value: raw(&it.value) }
    });

    /// Returns the item.
    ONCE, get(): Read -> Item = on!(Once, |it| OnceOp::Get);
    /// Sets the value unless there is one. Returns whether this write was the first.
    ONCE, set(Value): Store -> WasAbsent = on!(Once, |it| OnceOp::Set(it.value()));

    /// Returns the number, which starts at 0.
    COUNTER, get(): Read -> Number = on!(Counter, |it| CounterOp::Get);
    /// Adds `delta`, and returns the new number. A result outside the bounds is refused.
    COUNTER, add(Delta; Min, Max): Store -> Number = on!(Counter, |it| {
        CounterOp::Add { delta: it.number, min: it.bounds.0, max: it.bounds.1 }
    });
    /// Sets the number, and returns the previous one.
    COUNTER, set(Number): Store -> Number = on!(Counter, |it| CounterOp::Set(it.number));

    /// Returns the item with this key.
    PRIORITY, get(Key): Read -> Item = on!(PriorityQueue, |it| PriorityQueueOp::Get(it.key()));
    /// Returns the item at the front, which has the lowest priority.
    PRIORITY, peek(; End): Read -> Item = on!(PriorityQueue, |it| PriorityQueueOp::Peek(it.end));
    /// Removes the item at the front, and returns it.
    PRIORITY, pop(; End): Change -> Item = on!(PriorityQueue, |it| PriorityQueueOp::Pop(it.end));
    /// Adds or replaces an item. Returns the item that was replaced or evicted.
    PRIORITY, insert(Key, Priority, Value): Store -> Item = on!(PriorityQueue, |it| {
        let (key, priority, value) = (it.key(), Raw(&it.priority), it.value());
        let (capacity, evict) = it.codec.capacity;
        PriorityQueueOp::Insert { key, priority, value, capacity, evict }
    });
    /// Changes the priority of a key. Returns whether the key exists.
    PRIORITY, set_priority(Key, Priority): Change -> Flag = on!(PriorityQueue, |it| {
        PriorityQueueOp::SetPriority { key: it.key(), priority: Raw(&it.priority) }
    });
    /// Removes a key, and returns its item.
    PRIORITY, remove(Key): Change -> Item =
        on!(PriorityQueue, |it| PriorityQueueOp::Remove(it.key()));

    /// Returns the number of jobs that can be claimed.
    QUEUE, available(; Wait): Read -> Number = Run::Available;
    /// Adds a job, and returns its id.
    QUEUE, push(Value; Delay): Store -> Number = on!(Queue, |it| match it.delay {
        Some(delay) => QueueOp::PushAfter(it.value(), delay),
        None => QueueOp::Push(it.value()),
    });
    /// Claims the oldest available job, under `lease` or under a new lease with `ttl`.
    QUEUE, claim(; Lease, Ttl, Wait): Change -> Item = on!(Queue, |it| QueueOp::Claim(it.holder()));
    /// Removes a job that this lease has claimed.
    QUEUE, ack(Id, Lease): Change -> Nothing =
        on!(Queue, |it| QueueOp::Ack(it.position, it.holder()));
    /// Gives back a job that this lease has claimed.
    QUEUE, nack(Id, Lease; Delay): Change -> Nothing = on!(Queue, |it| match it.delay {
        Some(delay) => QueueOp::ReleaseAfter(it.position, it.holder(), delay),
        None => QueueOp::Release(it.position, it.holder()),
    });
    /// Raises the id of the next job.
    QUEUE, skip_to(Id): Import -> Nothing = on!(Queue, |it| QueueOp::SkipTo(it.position));
};

pub(super) static CONDITIONS: &[Condition] = conditions! {
    /// The key exists.
    &[Kind::Map, Kind::Set, Kind::PriorityQueue], exists(Key) = exists;
    /// The cell has a value.
    &[Kind::Cell, Kind::Once], exists() = exists;
    /// The job has not been acknowledged.
    QUEUE, exists(Id) = exists;
    /// The key has this value.
    &[Kind::Map, Kind::PriorityQueue], equals(Key, Value) = equals;
    /// The list has this value at this index.
    LIST, equals(Index, Value) = equals;
    /// The cell has this value.
    &[Kind::Cell, Kind::Once], equals(Value) = equals;
    /// The key's last write has this revision.
    MAP, unchanged(Key, Modified) = |it| Test::Modified {
        name: &it.name, key: it.key(), compare: Compare::Equal, revision: it.modified,
    };
    /// The counter equals the number.
    COUNTER, equals(Number) = |it| counter(it, Compare::Equal);
    /// The counter is less than the number.
    COUNTER, less(Number) = |it| counter(it, Compare::Less);
    /// The counter is greater than the number.
    COUNTER, greater(Number) = |it| counter(it, Compare::Greater);
    /// The collection has this many items.
    MANY, size_equals(Size) = |it| size(it, Compare::Equal);
    /// The collection has fewer items.
    MANY, size_less(Size) = |it| size(it, Compare::Less);
};

fn raw(bytes: &Option<Vec<u8>>) -> Option<Raw<'_>> {
    bytes.as_deref().map(Raw)
}

fn range(it: &Input) -> RawRange<'_> {
    RawRange::new(&it.key, it.key_end.as_deref())
}

fn put(it: &Input, if_absent: bool) -> MapOp<'_> {
    let (key, value) = (it.key(), it.value());
    match it.ttl.map(Expiry::Ttl).or(it.lease.map(Expiry::Lease)) {
        // This outcome lacks the previous value, which would count against the outcome's limit.
        None if !if_absent => MapOp::Extend(vec![(key, value)]),
        expiry => MapOp::Put {
            key,
            value,
            expiry,
            if_absent,
        },
    }
}

fn exists(it: &Input) -> Test<'_> {
    Test::Exists {
        kind: it.kind,
        name: &it.name,
        key: it.key(),
    }
}

fn equals(it: &Input) -> Test<'_> {
    Test::Value {
        kind: it.kind,
        name: &it.name,
        key: it.key(),
        value: it.value(),
    }
}

fn counter(it: &Input, compare: Compare) -> Test<'_> {
    Test::Counter {
        name: &it.name,
        compare,
        value: it.number,
    }
}

fn size(it: &Input, compare: Compare) -> Test<'_> {
    Test::Len {
        kind: it.kind,
        name: &it.name,
        compare,
        len: it.position,
    }
}
