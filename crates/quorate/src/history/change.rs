//! What a recovery delivers, and the [`Scope`] that selects it.

use bytes::Bytes;
use quorate_core::Cursor;
use quorate_state::{
    StateMachine,
    collections::{self, Key, Kind, Op, decode_key, decode_value, split_key},
    typed::decode_outcome,
};
use serde::de::DeserializeOwned;

use super::error::BoxError;
use crate::base::position::Position;

/// The part of a group's state that a recovery delivers. The default is the whole state.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Scope {
    pub(super) prefix: Bytes,
    map: Option<String>,
}

impl Scope {
    /// Selects one map: its changes, and the commands that name it.
    pub fn map(name: &str) -> Self {
        // No map has a name that is too long, and no key has this length byte before such a name.
        let too_long = || [&[Kind::Map as u8, 0xff][..], &[0xff; 256]].concat();
        let prefix = collections::prefix(Kind::Map, name).unwrap_or_else(too_long);
        Self {
            prefix: prefix.into(),
            map: Some(name.to_owned()),
        }
    }

    /// Selects the changes of a custom machine's [`Table`](crate::Table) with this number, and all
    /// commands.
    pub fn table(number: u8) -> Self {
        Self {
            prefix: vec![number].into(),
            map: None,
        }
    }

    /// Returns true if the command belongs to the scope, even if it changed nothing.
    pub(super) fn includes(&self, command: &[u8]) -> bool {
        let Some(map) = &self.map else {
            return true;
        };
        let names_map = |op: &Op<'_>| matches!(op, Op::Map { name, .. } if name == map);
        match collections::Command::decode(command) {
            Ok(collections::Command::One(op)) => names_map(&op),
            Ok(collections::Command::All(ops)) => ops.iter().any(names_map),
            _ => false,
        }
    }
}

/// An insert, update or removal of one item of a map or a table.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Change {
    pub(super) raw: quorate_state::Change,
    /// Whether the key starts with a collection's name, and not with a table's number.
    pub(super) in_collection: bool,
}

impl Change {
    /// Returns the cursor of the entry that made the change, or of the snapshot that has the item.
    pub fn cursor(&self) -> Cursor {
        self.raw.cursor
    }

    /// Returns the name of the item's map, or `None` in a custom machine.
    pub fn map(&self) -> Option<&str> {
        let (_, name, _) = split_key(&self.raw.key).filter(|_| self.in_collection)?;
        Some(name)
    }

    /// Returns the number of the item's table, or `None` in a group of collections.
    pub fn table(&self) -> Option<u8> {
        self.raw
            .key
            .first()
            .copied()
            .filter(|_| !self.in_collection)
    }

    /// Returns true if the item was removed.
    pub fn is_removal(&self) -> bool {
        self.raw.value.is_none()
    }

    /// Decodes the item's key.
    ///
    /// # Errors
    /// The stored key is not a `K`.
    pub fn key<K: Key>(&self) -> Result<K, BoxError> {
        let encoded = match self.in_collection {
            true => split_key(&self.raw.key).map(|(_, _, key)| key),
            false => self.raw.key.get(1..),
        };
        let failed = || format!("the key at cursor {} has a different type", self.cursor());
        Ok(encoded.and_then(decode_key).ok_or_else(failed)?)
    }

    /// Decodes the new value. Returns `None` if the item was removed.
    ///
    /// # Errors
    /// The stored value is not a `V`.
    pub fn value<V: DeserializeOwned>(&self) -> Result<Option<V>, BoxError> {
        let decoded = self.raw.value.as_deref().map(decode_value).transpose();
        let cursor = self.cursor();
        decoded
            .map_err(|error| format!("cannot decode the value at cursor {cursor}: {error}").into())
    }

    pub(super) fn size(&self) -> usize {
        size_of::<Self>() + self.raw.key.len() + self.raw.value.as_ref().map_or(0, Bytes::len)
    }
}

/// A command that the state machine ran, with its outcome and its changes.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Command {
    /// The command's position in the log.
    pub cursor: Cursor,
    /// The command, in the machine's encoding.
    pub bytes: Bytes,
    /// The machine's answer, in the machine's encoding.
    pub outcome: Bytes,
    /// The changes within the scope, in order. A failed compare-and-set has none.
    pub changes: Vec<Change>,
}

impl Command {
    /// Decodes the command and the outcome of a custom machine. Returns `None` for a command that
    /// the machine did not know, and that therefore changed nothing.
    pub fn decode<M: StateMachine>(&self) -> Option<(M::Command, M::Outcome)> {
        let outcome = decode_outcome(&self.outcome).ok()?;
        Some((decode_value(&self.bytes).ok()?, outcome))
    }

    pub(super) fn size(&self) -> usize {
        self.bytes.len() + self.changes.iter().map(Change::size).sum::<usize>()
    }
}

/// All changes that one entry made within the scope.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Update {
    /// The entry's position. A stream that resumes from it continues with the next update.
    pub position: Position,
    /// The changes, in order; at least one.
    pub changes: Vec<Change>,
}
