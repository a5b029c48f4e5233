//! [`Cell`], the handle to one typed, replicated value.

use std::marker::PhantomData;

use bytes::Bytes;
use quorate_state::collections::{self, CellOp, Command, Event, Kind, Op, Raw};
use serde::{Serialize, de::DeserializeOwned};

use super::{
    collection::{
        ReadWrite,
        codec::{self, Mistyped},
        collection,
        handle::Handle,
        view,
    },
    exchange::{self, Exchange},
    group::Group,
    read::{Read, Reading},
    transaction::{condition::Condition, retry::Transact},
    write::Write,
};
use crate::model::query::ReadError;

/// A handle to a replicated value, which may be absent. Clones refer to the same cell.
///
/// Writes fail with a [`crate::WriteError`], and reads with a [`ReadError`].
pub struct Cell<V, A = ReadWrite> {
    pub(super) handle: Handle,
    types: PhantomData<fn(A) -> V>,
}

collection!(Cell<V: [DeserializeOwned]>, CellView<V>, CellEvent<V>);

view! {
    /// A [`Cell`] or a [`crate::Once`] at one cursor.
    CellView<V>
}

/// One change of a [`Cell`] or a [`crate::Once`].
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum CellEvent<V> {
    /// The value was set.
    Set(V),
    /// The value was removed.
    Cleared,
    /// The cell was dropped.
    Dropped,
}

impl Group {
    /// Returns a handle to the cell called `name`. Does no I/O; the first write creates the cell.
    pub fn cell<V: Serialize + DeserializeOwned>(&self, name: &str) -> Cell<V> {
        Cell {
            handle: Handle::new(self, name),
            types: PhantomData,
        }
    }
}

impl<V: Serialize + DeserializeOwned> Cell<V> {
    /// Sets the value. The outcome is the previous value.
    pub fn set(&self, value: V) -> Write<V, Option<V>> {
        let encoded = codec::encode(&value);
        let command = encoded.map(|it| command(self.name(), CellOp::Set(Some(Raw(&it)))));
        self.handle.write(command, value, codec::maybe_value)
    }

    /// Removes the value. The outcome is the previous value.
    pub fn clear(&self) -> Write<(), Option<V>> {
        let command = command(self.name(), CellOp::Set(None));
        self.handle.write(Ok(command), (), codec::maybe_value)
    }

    /// Atomically sets the value to `value` if it is `expect`. `None` means absent, in both
    /// arguments. Values are compared as in [`crate::Map::compare_exchange`].
    pub fn compare_exchange(
        &self,
        expect: Option<V>,
        value: Option<V>,
    ) -> Write<(Option<V>, Option<V>), Exchange<V>> {
        let command = exchange::encode(expect.as_ref(), value.as_ref(), |expect, value| {
            command(self.name(), CellOp::CompareExchange { expect, value })
        });
        self.handle
            .write(command, (expect, value), codec::exchanged)
            .comparing(&self.handle.shared, |(expect, _), stored| {
                exchange::compare(expect.as_ref(), stored)
            })
    }

    /// Replaces the value with what `change` makes of it, as [`crate::Map::update`] does.
    pub fn update<'a>(
        &self,
        mut change: impl FnMut(Option<V>) -> Option<V> + Send + 'a,
    ) -> Transact<'a, Option<V>> {
        let handle = self.handle.clone();
        Transact::new(handle.clone(), move |snapshot| {
            snapshot.check_kind(Kind::Cell, &handle.name)?;
            let cell = collections::CellView::new(snapshot.state(), &handle.name);
            let stored = cell.and_then(|cell| cell.get());
            exchange::plan_update(&handle.name, stored, &mut change, |expect, value| {
                let command = command(&handle.name, CellOp::CompareExchange { expect, value });
                handle.write(Ok(command), (), codec::swapped)
            })
        })
    }
}

impl<V: DeserializeOwned + 'static, A: 'static> Cell<V, A> {
    /// Returns the value.
    pub fn get(&self, read: Read) -> Reading<Option<V>> {
        self.look(read, |cell| cell.get())
    }
}

impl<V: Serialize + DeserializeOwned, A> Cell<V, A> {
    /// Like [`Self::get`], as an operation of a [`crate::Transaction`].
    pub fn fetch(&self) -> Write<(), Option<V>> {
        let command = command(self.name(), CellOp::Get);
        self.handle.write(Ok(command), (), codec::maybe_value)
    }

    /// Returns the condition that the cell holds `value`.
    pub fn value_is(&self, value: &V) -> Condition {
        self.handle.value_condition(Kind::Cell, &[], value)
    }

    /// Returns the condition that the cell holds any value.
    pub fn has_value(&self) -> Condition {
        self.handle.exists_condition(Kind::Cell, &[])
    }
}

impl<V: DeserializeOwned> CellView<V> {
    /// Returns the value.
    ///
    /// # Errors
    /// [`ReadError::Decoding`] if the stored value is not a `V`.
    pub fn get(&self) -> Result<Option<V>, ReadError> {
        let (state, name) = (self.source.state(), &self.source.name);
        let value = match self.source.kind {
            Kind::Once => collections::OnceView::new(state, name).and_then(|once| once.get()),
            _ => collections::CellView::new(state, name).and_then(|cell| cell.get()),
        };
        value.map(codec::stored).transpose()
    }
}

impl<V: DeserializeOwned> CellEvent<V> {
    pub(super) fn decode(event: Event<'_>) -> Result<Option<Self>, Mistyped> {
        Ok(Some(match event {
            Event::Put { value, .. } => Self::Set(codec::value(value)?),
            Event::Removed { .. } | Event::Cleared => Self::Cleared,
            Event::Dropped => Self::Dropped,
            _ => return Ok(None),
        }))
    }
}

fn command(name: &str, op: CellOp<'_>) -> Bytes {
    Command::One(Op::Cell { name, op }).encode()
}
