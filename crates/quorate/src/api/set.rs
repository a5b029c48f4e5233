//! [`Set`], the handle to a typed, ordered, replicated set.

use std::marker::PhantomData;

use quorate_state::collections::{
    self, Event, Key, Kind, Lookup, Op, Raw, SetOp, encode_key, encode_lookup,
};

use super::{
    collection::{
        ReadWrite,
        codec::{self, Encoded, Mistyped},
        collection,
        handle::Handle,
        many_items,
        source::Part,
        view,
    },
    group::Group,
    read::{Read, Reading},
    transaction::condition::Condition,
    write::Write,
};
use crate::model::{query::ReadError, range::KeyRange};

/// A handle to a replicated, ordered set of keys. Clones refer to the same set.
///
/// An operation on one key costs O(log n) in addition to the cost of its [`Write`] or [`Read`].
/// Writes fail with a [`crate::WriteError`], and reads with a [`ReadError`].
pub struct Set<K, A = ReadWrite> {
    pub(super) handle: Handle,
    types: PhantomData<fn(A) -> K>,
}

collection!(Set<K: [Key]>, SetView<K>, SetEvent<K>);
many_items!(Set<K>);

view! {
    /// A [`Set`] at one cursor. A key of another type is a [`ReadError::Decoding`].
    SetView<K>
}

/// One change of a [`Set`].
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum SetEvent<K> {
    /// The key was added.
    Inserted(K),
    /// The key was removed.
    Removed(K),
    /// All keys in the range were removed, too many to report one by one.
    RangeRemoved(KeyRange<K>),
    /// The set was cleared. The removals were reported before.
    Cleared,
    /// The set was dropped. The removals were reported before.
    Dropped,
}

impl Group {
    /// Returns a handle to the set called `name`. Does no I/O; the first write creates the set.
    pub fn set<K: Key>(&self, name: &str) -> Set<K> {
        Set {
            handle: Handle::new(self, name),
            types: PhantomData,
        }
    }
}

impl<K: Key> Set<K> {
    /// Adds `key`. The outcome is true if the key is new.
    pub fn insert(&self, key: K) -> Write<K, bool> {
        let encoded = encode_key(&key);
        let op = self.op(SetOp::Insert(Raw(&encoded)));
        self.handle.submit(op, key, codec::flag)
    }

    /// Removes `key`. The outcome is true if the key was there.
    pub fn remove(&self, key: K) -> Write<K, bool> {
        let encoded = encode_key(&key);
        let op = self.op(SetOp::Remove(Raw(&encoded)));
        self.handle.submit(op, key, codec::flag)
    }

    /// Adds up to [`crate::limits::COMMAND_ITEMS`] keys atomically. The outcome is the number of
    /// keys that are new.
    pub fn extend(&self, keys: impl IntoIterator<Item = K>) -> Write<Vec<K>, u64> {
        let (keys, encoded) = codec::keys(keys);
        let op = self.op(SetOp::Extend(codec::raws(&encoded)));
        self.handle.submit(op, keys, codec::count)
    }

    /// Removes up to [`crate::limits::COMMAND_ITEMS`] keys atomically. The outcome is the number of
    /// keys that were there.
    pub fn remove_many(&self, keys: impl IntoIterator<Item = K>) -> Write<Vec<K>, u64> {
        let (keys, encoded) = codec::keys(keys);
        let op = self.op(SetOp::RemoveMany(codec::raws(&encoded)));
        self.handle.submit(op, keys, codec::count)
    }

    /// Removes all keys in `range` in O(log n). The outcome is their number.
    pub fn remove_range(&self, range: &KeyRange<K>) -> Write<(), u64> {
        let bounds = range.bounds();
        let op = self.op(SetOp::RemoveRange(bounds.raw()));
        self.handle.submit(op, (), codec::count)
    }
}

impl<K: Key + 'static, A: 'static> Set<K, A> {
    /// Returns true if the set has `key`.
    pub fn contains<Q: Lookup<K> + ?Sized>(&self, key: &Q, read: Read) -> Reading<bool> {
        let key = Encoded::new(key);
        self.look(read, move |set| Ok(set.contains(&key)))
    }

    /// Returns the number of keys.
    pub fn len(&self, read: Read) -> Reading<u64> {
        self.look(read, |set| Ok(set.len()))
    }

    /// Returns the first `limit` keys in `range`, in the range's direction.
    pub fn range(&self, range: &KeyRange<K>, limit: usize, read: Read) -> Reading<Vec<K>> {
        let range = range.clone();
        self.look(read, move |set| set.range(&range).take(limit).collect())
    }
}

impl<K: Key, A> Set<K, A> {
    /// Like [`Self::contains`], as an operation of a [`crate::Transaction`].
    pub fn fetch<Q: Lookup<K> + ?Sized>(&self, key: &Q) -> Write<(), bool> {
        let key = encode_lookup(key);
        let op = self.op(SetOp::Contains(Raw(&key)));
        self.handle.submit(op, (), codec::flag)
    }

    /// Returns the condition that the set has `key`.
    pub fn has_key<Q: Lookup<K> + ?Sized>(&self, key: &Q) -> Condition {
        self.handle.exists_condition(Kind::Set, &encode_lookup(key))
    }

    fn op<'a>(&'a self, op: SetOp<'a>) -> Op<'a> {
        let name = self.name();
        Op::Set { name, op }
    }
}

impl<K: Key> SetView<K> {
    /// Returns true if the set has `key`.
    pub fn contains<Q: Lookup<K> + ?Sized>(&self, key: &Q) -> bool {
        let key = encode_lookup(key);
        let state = self.source.part(|| Part::Member(key.clone()));
        collections::SetView::new(state, &self.source.name).is_some_and(|set| set.contains(&key))
    }

    /// Returns the number of keys.
    pub fn len(&self) -> u64 {
        self.source.len()
    }

    /// Returns true if the set has no keys.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Iterates over all keys in order.
    pub fn iter(&self) -> impl Iterator<Item = Result<K, ReadError>> + use<'_, K> {
        self.range(&KeyRange::all())
    }

    /// Iterates over the keys in `range`, in the range's direction.
    pub fn range(
        &self,
        range: &KeyRange<K>,
    ) -> impl Iterator<Item = Result<K, ReadError>> + use<'_, K> {
        let bounds = range.bounds();
        let (start, end) = (&bounds.start, bounds.end.as_deref());
        let set = collections::SetView::new(self.source.state(), &self.source.name);
        let keys = set.map(|set| {
            if bounds.reverse {
                (None, Some(set.range_rev(start, end)))
            } else {
                (Some(set.range(start, end)), None)
            }
        });
        let (ascending, descending) = keys.unwrap_or((None, None));
        let keys = ascending.into_iter().flatten();
        let keys = keys.chain(descending.into_iter().flatten());
        keys.map(|key| Ok(codec::key(key)?))
    }
}

impl<K: Key> SetEvent<K> {
    fn decode(event: Event<'_>) -> Result<Option<Self>, Mistyped> {
        Ok(Some(match event {
            Event::Put { key, .. } => Self::Inserted(codec::key(key)?),
            Event::Removed { key, .. } => Self::Removed(codec::key(key)?),
            Event::RangeRemoved { range, .. } => Self::RangeRemoved(KeyRange::from_raw(&range)),
            Event::Cleared => Self::Cleared,
            Event::Dropped => Self::Dropped,
            _ => return Ok(None),
        }))
    }
}
