//! [`PriorityQueue`], the handle to a typed, keyed, double-ended priority queue.

use std::marker::PhantomData;

use bytes::Bytes;
use quorate_state::collections::{
    self, Command, End, Event, Key, Kind, Lookup, Op, OpOutcome, PriorityQueueOp, Raw, encode_key,
    encode_lookup,
};
use serde::{Serialize, de::DeserializeOwned};

use super::{
    collection::{
        Named, ReadWrite,
        codec::{self, Encoded, Mistyped},
        collection,
        handle::{Handle, Limits},
        many_items, view,
    },
    group::Group,
    read::{Read, Reading},
    transaction::condition::Condition,
    write::{Undecoded, Write, single},
};
use crate::model::query::ReadError;

/// A handle to a replicated priority queue with unique keys `K`, priorities `P` and values `V`.
/// Clones refer to the same queue.
///
/// Priorities are ordered as keys are. Among equal priorities, both ends yield the oldest item
/// first. An operation costs O(log n) in addition to the cost of its [`Write`] or [`Read`]. Writes
/// fail with a [`crate::WriteError`], and reads with a [`ReadError`].
pub struct PriorityQueue<K, P, V, A = ReadWrite> {
    pub(super) handle: Handle,
    types: Types<(K, P, V), A>,
}

type Types<T, A> = PhantomData<fn(A) -> T>;

collection!(
    PriorityQueue<K: [Key], P: [Key], V: [DeserializeOwned]>,
    PriorityQueueView<K, P, V>,
    PriorityQueueEvent<K, P, V>
);
many_items!(PriorityQueue<K, P, V>);

view! {
    /// A [`PriorityQueue`] at one cursor. An item of other types is a [`ReadError::Decoding`].
    PriorityQueueView<K, P, V>
}

/// An item of a [`PriorityQueue`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Prioritized<K, P, V> {
    /// The item's unique key.
    pub key: K,
    /// The item's priority.
    pub priority: P,
    /// The item's value.
    pub value: V,
}

/// An item of a [`PriorityQueue`], if there is one.
type Found<K, P, V> = Option<Prioritized<K, P, V>>;

/// What a [`PriorityQueue`] at its capacity does with a new key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum WhenFull {
    /// Refuses the insert with [`crate::WriteRefusal::Full`].
    Refuse,
    /// Evicts the item with the lowest priority, which can be the new one.
    EvictMin,
    /// Evicts the item with the highest priority, which can be the new one.
    EvictMax,
}

/// One change of a [`PriorityQueue`].
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum PriorityQueueEvent<K, P, V> {
    /// The item was inserted, or its priority or its value changed.
    Inserted(Prioritized<K, P, V>),
    /// The item with this key was popped, removed or evicted.
    Removed(K),
    /// All items were removed.
    Cleared,
    /// The queue was dropped.
    Dropped,
}

impl Group {
    /// Returns a handle to the priority queue called `name`. Does no I/O; the first write creates
    /// the queue.
    pub fn priority_queue<K: Key, P: Key, V: Serialize + DeserializeOwned>(
        &self,
        name: &str,
    ) -> PriorityQueue<K, P, V> {
        PriorityQueue {
            handle: Handle::new(self, name),
            types: PhantomData,
        }
    }
}

impl<K, P, V> Named<PriorityQueue<K, P, V>> {
    /// Declares the queue with a capacity; see [`PriorityQueue::with_capacity`].
    #[must_use]
    pub const fn with_capacity(mut self, capacity: u64, when_full: WhenFull) -> Self {
        self.limits = limits(capacity, when_full);
        self
    }
}

impl<K: Key, P: Key, V: Serialize + DeserializeOwned> PriorityQueue<K, P, V> {
    /// Keeps this handle's inserts from growing the queue beyond `capacity` items.
    ///
    /// The capacity travels with each insert and is not stored, so it does not restrict other
    /// handles. Programs can share it in a [`Named`].
    #[must_use]
    pub fn with_capacity(mut self, capacity: u64, when_full: WhenFull) -> Self {
        self.handle.limits = limits(capacity, when_full);
        self
    }

    /// Inserts an item. The outcome is the item that had this key, or the one that was evicted.
    pub fn insert(&self, key: K, priority: P, value: V) -> Write<(K, P, V), Found<K, P, V>> {
        let command = codec::encode(&value).map(|value| {
            self.command(PriorityQueueOp::Insert {
                key: Raw(&encode_key(&key)),
                priority: Raw(&encode_key(&priority)),
                value: Raw(&value),
                capacity: self.handle.limits.capacity,
                evict: self.handle.limits.evict,
            })
        });
        self.handle.write(command, (key, priority, value), found)
    }

    /// Changes the priority of `key`. The outcome is the previous priority, or `None` if the key is
    /// absent.
    pub fn set_priority(&self, key: K, priority: P) -> Write<(K, P), Option<P>> {
        let command = self.command(PriorityQueueOp::SetPriority {
            key: Raw(&encode_key(&key)),
            priority: Raw(&encode_key(&priority)),
        });
        self.handle
            .write(Ok(command), (key, priority), |it| match single(it)? {
                OpOutcome::Value(old) => Ok(old.map(|old| codec::key(old.0)).transpose()?),
                _ => Err(Undecoded::unexpected()),
            })
    }

    /// Removes `key`. The outcome is its item.
    pub fn remove(&self, key: K) -> Write<K, Found<K, P, V>> {
        let command = self.command(PriorityQueueOp::Remove(Raw(&encode_key(&key))));
        self.handle.write(Ok(command), key, found)
    }

    /// Removes the item with the lowest priority. The outcome is that item.
    pub fn pop_min(&self) -> Write<(), Found<K, P, V>> {
        self.submit(PriorityQueueOp::Pop(End::Front))
    }

    /// Removes the item with the highest priority. The outcome is that item.
    pub fn pop_max(&self) -> Write<(), Found<K, P, V>> {
        self.submit(PriorityQueueOp::Pop(End::Back))
    }
}

impl<K, P, V, A> PriorityQueue<K, P, V, A>
where
    K: Key + 'static,
    P: Key + 'static,
    V: DeserializeOwned + 'static,
    A: 'static,
{
    /// Returns the item of `key`.
    pub fn get<Q: Lookup<K> + ?Sized>(&self, key: &Q, read: Read) -> Reading<Found<K, P, V>> {
        let key = Encoded::new(key);
        self.look(read, move |queue| queue.get(&key))
    }

    /// Returns the item with the lowest priority.
    pub fn peek_min(&self, read: Read) -> Reading<Found<K, P, V>> {
        self.look(read, |queue| queue.peek_min())
    }

    /// Returns the item with the highest priority.
    pub fn peek_max(&self, read: Read) -> Reading<Found<K, P, V>> {
        self.look(read, |queue| queue.peek_max())
    }

    /// Returns the number of items.
    pub fn len(&self, read: Read) -> Reading<u64> {
        self.look(read, |queue| Ok(queue.len()))
    }
}

impl<K: Key, P: Key, V: DeserializeOwned, A> PriorityQueue<K, P, V, A> {
    /// Like [`Self::get`], as an operation of a [`crate::Transaction`].
    pub fn fetch<Q: Lookup<K> + ?Sized>(&self, key: &Q) -> Write<(), Found<K, P, V>> {
        self.submit(PriorityQueueOp::Get(Raw(&encode_lookup(key))))
    }

    /// Returns the condition that the queue has an item with `key`.
    pub fn has_key<Q: Lookup<K> + ?Sized>(&self, key: &Q) -> Condition {
        self.handle
            .exists_condition(Kind::PriorityQueue, &encode_lookup(key))
    }

    fn submit(&self, op: PriorityQueueOp<'_>) -> Write<(), Found<K, P, V>> {
        self.handle.write(Ok(self.command(op)), (), found)
    }

    fn command(&self, op: PriorityQueueOp<'_>) -> Bytes {
        let name = self.name();
        Command::One(Op::PriorityQueue { name, op }).encode()
    }
}

impl<K: Key, P: Key, V: DeserializeOwned> PriorityQueueView<K, P, V> {
    /// Returns the item of `key`.
    pub fn get<Q: Lookup<K> + ?Sized>(&self, key: &Q) -> Result<Found<K, P, V>, ReadError> {
        let item = self.raw().and_then(|queue| queue.get(&encode_lookup(key)));
        item.map(stored).transpose()
    }

    /// Returns the item with the lowest priority.
    pub fn peek_min(&self) -> Result<Found<K, P, V>, ReadError> {
        self.iter().next().transpose()
    }

    /// Returns the item with the highest priority.
    pub fn peek_max(&self) -> Result<Found<K, P, V>, ReadError> {
        self.iter_rev().next().transpose()
    }

    /// Returns the number of items.
    pub fn len(&self) -> u64 {
        self.source.len()
    }

    /// Returns true if the queue has no items.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Iterates in the order in which [`PriorityQueue::pop_min`] would remove the items.
    pub fn iter(&self) -> impl Iterator<Item = Result<Prioritized<K, P, V>, ReadError>> {
        self.items(End::Front)
    }

    /// Iterates in the order in which [`PriorityQueue::pop_max`] would remove the items.
    pub fn iter_rev(&self) -> impl Iterator<Item = Result<Prioritized<K, P, V>, ReadError>> {
        self.items(End::Back)
    }

    fn items(&self, from: End) -> impl Iterator<Item = Result<Prioritized<K, P, V>, ReadError>> {
        let items = self.raw().map(|queue| queue.iter(from));
        items.into_iter().flatten().map(stored)
    }

    fn raw(&self) -> Option<collections::PriorityQueueView<'_>> {
        collections::PriorityQueueView::new(self.source.state(), &self.source.name)
    }
}

impl<K: Key, P: Key, V: DeserializeOwned> PriorityQueueEvent<K, P, V> {
    fn decode(event: Event<'_>) -> Result<Option<Self>, Mistyped> {
        Ok(Some(match event {
            Event::Prioritized(it) => Self::Inserted(typed(it.key, it.priority, it.value)?),
            Event::Removed { key, .. } => Self::Removed(codec::key(key)?),
            Event::Cleared => Self::Cleared,
            Event::Dropped => Self::Dropped,
            _ => return Ok(None),
        }))
    }
}

const fn limits(capacity: u64, when_full: WhenFull) -> Limits {
    Limits {
        capacity: Some(capacity),
        evict: match when_full {
            WhenFull::Refuse => None,
            WhenFull::EvictMin => Some(End::Front),
            WhenFull::EvictMax => Some(End::Back),
        },
        ..Limits::NONE
    }
}

fn typed<K: Key, P: Key, V: DeserializeOwned>(
    key: &[u8],
    priority: &[u8],
    value: &[u8],
) -> Result<Prioritized<K, P, V>, Mistyped> {
    Ok(Prioritized {
        key: codec::key(key)?,
        priority: codec::key(priority)?,
        value: codec::value(value)?,
    })
}

fn stored<K: Key, P: Key, V: DeserializeOwned>(
    item: collections::Prioritized<Bytes>,
) -> Result<Prioritized<K, P, V>, ReadError> {
    Ok(typed(&item.key, &item.priority, &item.value)?)
}

fn found<K: Key, P: Key, V: DeserializeOwned>(
    outcome: &Bytes,
) -> Result<Found<K, P, V>, Undecoded> {
    let OpOutcome::Prioritized(item) = single(outcome)? else {
        return Err(Undecoded::unexpected());
    };
    let item = item.map(|it| typed(it.key.0, it.priority.0, it.value.0));
    Ok(item.transpose()?)
}
