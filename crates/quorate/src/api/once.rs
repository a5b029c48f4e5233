//! [`Once`], the handle to a replicated value that only the first write sets.

use std::{future::Future, marker::PhantomData};

use bytes::Bytes;
use quorate_state::collections::{Command, Kind, OnceOp, Op, Raw};
use serde::{Serialize, de::DeserializeOwned};

use super::{
    cell::{CellEvent, CellView},
    collection::{ReadWrite, codec, collection, handle::Handle},
    group::Group,
    read::{Read, Reading},
    transaction::condition::Condition,
    write::Write,
};
use crate::model::query::ReadError;

/// A handle to a replicated value that is written once. Clones refer to the same value.
///
/// Only [`Group::drop_collection`] removes the value. Writes fail with a [`crate::WriteError`], and
/// reads with a [`ReadError`].
pub struct Once<V, A = ReadWrite> {
    pub(super) handle: Handle,
    types: PhantomData<fn(A) -> V>,
}

collection!(Once<V: [DeserializeOwned]>, CellView<V>, CellEvent<V>);

/// The outcome of [`Once::set`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum FirstWrite<V> {
    /// This write set the value.
    Won,
    /// An earlier write has set this value, which stays.
    Lost(V),
}

impl Group {
    /// Returns a handle to the write-once value called `name`. Does no I/O.
    pub fn once<V: Serialize + DeserializeOwned>(&self, name: &str) -> Once<V> {
        Once {
            handle: Handle::new(self, name),
            types: PhantomData,
        }
    }
}

impl<V: Serialize + DeserializeOwned> Once<V> {
    /// Sets the value, unless it is set already. The outcome tells which.
    pub fn set(&self, value: V) -> Write<V, FirstWrite<V>> {
        let command = codec::encode(&value).map(|it| self.command(OnceOp::Set(Raw(&it))));
        self.handle.write(command, value, |outcome| {
            Ok(codec::maybe_value(outcome)?.map_or(FirstWrite::Won, FirstWrite::Lost))
        })
    }
}

impl<V: DeserializeOwned + 'static, A: 'static> Once<V, A> {
    /// Returns the value, if it is set.
    pub fn get(&self, read: Read) -> Reading<Option<V>> {
        self.look(read, |once| once.get())
    }

    /// Waits until the value is set, and returns it. See [`Self::wait_until`] for the errors.
    pub fn wait(&self) -> impl Future<Output = Result<V, ReadError>> + Send + use<V, A> {
        self.handle
            .wait_for_view::<Self, _, _>(|once: CellView<V>| once.get())
    }
}

impl<V: Serialize + DeserializeOwned, A> Once<V, A> {
    /// Like [`Self::get`], as an operation of a [`crate::Transaction`].
    pub fn fetch(&self) -> Write<(), Option<V>> {
        let command = self.command(OnceOp::Get);
        self.handle.write(Ok(command), (), codec::maybe_value)
    }

    /// Returns the condition that the value is `value`.
    pub fn value_is(&self, value: &V) -> Condition {
        self.handle.value_condition(Kind::Once, &[], value)
    }

    /// Returns the condition that the value is set.
    pub fn has_value(&self) -> Condition {
        self.handle.exists_condition(Kind::Once, &[])
    }

    fn command(&self, op: OnceOp<'_>) -> Bytes {
        let name = self.name();
        Command::One(Op::Once { name, op }).encode()
    }
}
