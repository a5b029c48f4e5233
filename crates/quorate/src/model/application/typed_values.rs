//! The types with which a closure reads and writes values, and the fields that its writes drop.
//!
//! A command has only bytes. So while a closure runs, the codec notes the type of each value on the
//! closure's thread. A write drops a field if it replaces or removes a value which that type does
//! not keep whole, and the closure stores a value of that type. Reading alone drops nothing, and
//! neither does a removal, but a move to another key does.

use std::{
    any::type_name,
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    hash::{DefaultHasher, Hasher as _},
};

use bytes::Bytes;
use quorate_state::{
    View,
    collections::{
        CellOp, CellView, End, ListOp, ListView, MapOp, MapView, Op, PriorityQueueOp,
        PriorityQueueView, QueueOp, QueueView, Raw,
    },
    value::{ValueError, decode_value},
};
use serde::{Serialize, de::DeserializeOwned};

use super::fields::unknown_fields;
use crate::{
    limits::{DROPPED_FIELDS, TYPED_VALUES},
    model::application::Field,
};

thread_local! {
    static RUNNING: RefCell<Option<TypedValues>> = const { RefCell::new(None) };
}

type UnknownFields = fn(&[u8]) -> Vec<String>;

/// What one run of a closure has decoded and encoded.
#[derive(Default)]
pub(crate) struct TypedValues {
    /// The name of each value's type, by the hash of the value's bytes.
    types: BTreeMap<u64, &'static str>,
    /// The types that the closure stores.
    stored: BTreeMap<&'static str, UnknownFields>,
}

/// A stored value that an operation removes, and the value that takes its place.
type Displaced<'a> = (Bytes, Option<Raw<'a>>);

/// Runs a closure, and returns its values. A guard ends the record even if the closure panics.
pub(crate) fn record<T>(closure: impl FnOnce() -> T) -> (T, TypedValues) {
    struct Restore(Option<TypedValues>);
    impl Drop for Restore {
        fn drop(&mut self) {
            RUNNING.set(self.0.take());
        }
    }
    let _outer = Restore(RUNNING.replace(Some(TypedValues::default())));
    let result = closure();
    (result, RUNNING.take().unwrap_or_default())
}

/// Decodes a stored value. Every read of a collection's values goes through this function.
pub(crate) fn decode<V: DeserializeOwned>(bytes: &[u8]) -> Result<V, ValueError> {
    RUNNING.with_borrow_mut(|running| {
        if let Some(values) = running.as_mut().filter(|it| it.types.len() < TYPED_VALUES) {
            values.types.insert(hash(bytes), type_name::<V>());
        }
    });
    decode_value(bytes)
}

pub(crate) fn note_encoded<V: Serialize + DeserializeOwned>(bytes: &[u8]) {
    RUNNING.with_borrow_mut(|running| {
        if let Some(values) = running {
            values.types.insert(hash(bytes), type_name::<V>());
            values.stored.insert(type_name::<V>(), unknown_fields::<V>);
        }
    });
}

fn hash(bytes: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(bytes);
    hasher.finish()
}

impl TypedValues {
    /// Returns the fields that `ops` would drop from `state`.
    pub(crate) fn dropped_by(&self, state: View<'_>, ops: &[Op<'_>]) -> Vec<Field> {
        let mut fields = BTreeSet::new();
        let stored_type = |bytes: &[u8]| self.stored.get(self.types.get(&hash(bytes))?);
        for op in ops.iter().filter(|_| !self.stored.is_empty()) {
            for (old, new) in displaced(state, op).unwrap_or_default() {
                let unknown = new.and_then(|new| stored_type(new.0));
                let unknown = unknown.or_else(|| stored_type(&old));
                let paths = unknown.map(|unknown| unknown(&old)).unwrap_or_default();
                fields.extend(paths.into_iter().map(|path| Field {
                    collection: op.name().unwrap_or_default().to_owned(),
                    path,
                }));
            }
        }
        fields.into_iter().take(DROPPED_FIELDS).collect()
    }
}

/// Returns the values in `state` that `op` replaces or removes one by one.
pub(crate) fn displaced<'a>(state: View<'_>, op: &Op<'a>) -> Option<Vec<Displaced<'a>>> {
    let one = match *op {
        Op::Map { name, ref op } => return Some(displaced_in_map(MapView::new(state, name)?, op)),
        Op::Cell {
            name,
            op: CellOp::Set(value) | CellOp::CompareExchange { value, .. },
        } => (CellView::new(state, name)?.get()?.to_bytes(), value),
        Op::List { name, ref op } => {
            let list = ListView::new(state, name)?;
            let (index, value) = match *op {
                ListOp::Set(index, value) => (index, Some(value)),
                ListOp::Remove(index) => (index, None),
                ListOp::Pop(End::Front) => (0, None),
                ListOp::Pop(End::Back) => (list.len().checked_sub(1)?, None),
                _ => return None,
            };
            (list.get(index)?.to_bytes(), value)
        }
        Op::PriorityQueue { name, ref op } => {
            let queue = PriorityQueueView::new(state, name)?;
            match *op {
                PriorityQueueOp::Insert { key, value, .. } => {
                    (queue.get(key.0)?.value, Some(value))
                }
                PriorityQueueOp::Remove(key) => (queue.get(key.0)?.value, None),
                PriorityQueueOp::Pop(end) => (queue.peek(end)?.value, None),
                _ => return None,
            }
        }
        Op::Queue {
            name,
            op: QueueOp::Ack(id, _) | QueueOp::Remove(id),
        } => (QueueView::new(state, name)?.get(id)?.value.to_bytes(), None),
        _ => return None,
    };
    Some(vec![one])
}

fn displaced_in_map<'a>(map: MapView<'_>, op: &MapOp<'a>) -> Vec<Displaced<'a>> {
    let keys = match *op {
        MapOp::Insert { key, value }
        | MapOp::Put {
            key,
            value,
            if_absent: false,
            ..
        } => vec![(key, Some(value))],
        MapOp::CompareExchange { key, value, .. } => vec![(key, value)],
        MapOp::Remove { key } => vec![(key, None)],
        MapOp::Extend(ref items) => items.iter().map(|(key, new)| (*key, Some(*new))).collect(),
        MapOp::RemoveMany(ref keys) => keys.iter().map(|key| (*key, None)).collect(),
        _ => Vec::new(),
    };
    let stored = |(key, new): (Raw<'_>, _)| Some((map.get(key.0)?.to_bytes(), new));
    keys.into_iter().filter_map(stored).collect()
}
