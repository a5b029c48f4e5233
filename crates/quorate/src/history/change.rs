//! What a recovery delivers, and the [`Scope`] that selects it.
//!
//! Unlike a watch, a recovery reports every key of a large removal. A handler that mirrors a map
//! key by key would otherwise go wrong silently.

use std::slice;

use bytes::Bytes;
use quorate_core::Cursor;
use quorate_state::{
    StateMachine,
    collections::{
        self, Cause, Event, Key, Kind, Op, collection_of, concerns, decode_key, decode_value,
        lease::LeaseOp,
    },
    typed::decode_outcome,
};
use serde::de::DeserializeOwned;

use super::error::BoxError;
use crate::{
    api::collection::{Collection, Named},
    base::position::Position,
};

/// The part of a group's state that a recovery delivers. The default is the whole state.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Scope {
    pub(super) prefix: Bytes,
    collection: Option<String>,
}

impl Scope {
    /// Selects one map: its changes, and the commands that name it.
    pub fn map(name: &str) -> Self {
        Self::collection(Kind::Map, name)
    }

    /// Selects one collection: its changes, and the commands that name it. A [`Named`] collection
    /// also converts into its scope.
    pub fn collection(kind: Kind, name: &str) -> Self {
        // No collection's name is too long, and no key has this length byte before such a name.
        let too_long = || [&[kind as u8, 0xff][..], &[0xff; 256]].concat();
        let prefix = collections::prefix(kind, name).unwrap_or_else(too_long);
        Self {
            prefix: prefix.into(),
            collection: Some(name.to_owned()),
        }
    }

    /// Selects the changes of a custom machine's [`Table`](crate::Table) with this number, and all
    /// commands.
    pub fn table(number: u8) -> Self {
        Self {
            prefix: vec![number].into(),
            collection: None,
        }
    }

    /// Returns true if a command of the collections belongs to the scope, even if it changed
    /// nothing. The leader's ticks of the lease clock matter only if they expire something.
    pub(super) fn includes(&self, command: &[u8]) -> bool {
        match (collections::Command::decode(command), &self.collection) {
            (Ok(collections::Command::One(Op::Lease(LeaseOp::Tick(_)))), _) => false,
            (_, None) => true,
            (command, Some(name)) => command.is_ok_and(|command| command.names(name)),
        }
    }

    /// Like [`Self::includes`], for the commands of a custom machine.
    pub(super) fn includes_custom(&self) -> bool {
        self.collection.is_none()
    }
}

impl<C: Collection> From<Named<C>> for Scope {
    fn from(named: Named<C>) -> Self {
        Self::collection(C::KIND, named.name())
    }
}

/// One change of a collection, or of an item of a custom machine's table.
///
/// [`event`](Self::event) gives the change of any collection with its types. For a map or a table,
/// [`key`](Self::key) and [`value`](Self::value) say the same.
///
/// A map or a set reports each key that `clear`, `remove_range` or `drop_collection` removes, and
/// no event for the whole. Leases and locks have no changes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Change {
    pub(super) raw: quorate_state::Change,
    pub(super) form: Form,
}

/// How a [`Change`]'s key and value are read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Form {
    /// An item of a custom machine.
    Table,
    /// A change that the collections reported, with its cause if it is a removal.
    Reported(Cause),
    /// The value at this index of a snapshot's list.
    ListValue(u64),
    /// The claim of the job with this id in a snapshot.
    Claim(u64),
    /// The delay of the job with this id in a snapshot.
    Delay(u64),
}

impl Change {
    /// Converts the changes that the machine reported for one entry, and keeps those in `scope`.
    pub(super) fn of_entry(
        reported: &[quorate_state::Change],
        scope: &Scope,
        in_collections: bool,
    ) -> Vec<Self> {
        let form = |at: usize| {
            if !in_collections {
                return reported[at]
                    .key
                    .starts_with(&scope.prefix)
                    .then_some(Form::Table);
            }
            let event = collections::event(reported, at);
            match event.filter(|_| concerns(&reported[at], &scope.prefix))? {
                (Kind::Map | Kind::Set, _, Event::Cleared | Event::Dropped) => None,
                (.., Event::Removed { cause, .. }) => Some(Form::Reported(cause)),
                _ => Some(Form::Reported(Cause::Removed)),
            }
        };
        let change = |at| {
            let (form, raw) = (form(at)?, reported[at].clone());
            Some(Self { raw, form })
        };
        (0..reported.len()).filter_map(change).collect()
    }

    /// Returns the cursor of the entry that made the change, or of the snapshot that has the item.
    pub fn cursor(&self) -> Cursor {
        self.raw.cursor
    }

    /// Returns the kind and the name of the collection, or `None` in a custom machine.
    pub fn collection(&self) -> Option<(Kind, &str)> {
        collection_of(&self.raw.key).filter(|_| self.form != Form::Table)
    }

    /// Returns the name of the item's map, or `None` for another kind of collection or a table.
    pub fn map(&self) -> Option<&str> {
        let (_, name) = self.collection().filter(|(kind, _)| *kind == Kind::Map)?;
        Some(name)
    }

    /// Returns the number of the item's table, or `None` in a group of collections.
    pub fn table(&self) -> Option<u8> {
        let number = self.raw.key.first().copied();
        number.filter(|_| self.form == Form::Table)
    }

    /// Decodes the change as an event of `collection`, such as a [`ListEvent`](crate::ListEvent).
    /// Returns `None` for a change of another collection.
    ///
    /// # Errors
    /// The stored key, priority or value has another type.
    pub fn event<C: Collection>(&self, collection: Named<C>) -> Result<Option<C::Event>, BoxError> {
        match self.collection() {
            Some((_, name)) if name == collection.name() => self.event_as::<C>(),
            _ => Ok(None),
        }
    }

    /// Like [`event`](Self::event), for a collection of any name. Returns `None` for another kind.
    ///
    /// # Errors
    /// The stored key, priority or value has another type.
    pub fn event_as<C: Collection>(&self) -> Result<Option<C::Event>, BoxError> {
        let is_kind = self.collection().is_some_and(|(kind, _)| kind == C::KIND);
        let Some(event) = self.encoded_event().filter(|_| is_kind) else {
            return Ok(None);
        };
        let cursor = self.cursor();
        C::event_of(event)
            .map_err(|why| format!("cannot decode the change at cursor {cursor}: {}", why.0).into())
    }

    /// Returns the change with its keys and values still encoded, for tools that do not know their
    /// types. Returns `None` in a custom machine.
    pub fn encoded_event(&self) -> Option<Event<'_>> {
        Some(match self.form {
            Form::Table => return None,
            Form::Reported(cause) => match collections::event(slice::from_ref(&self.raw), 0)?.2 {
                Event::Removed { key, .. } => Event::Removed { key, cause },
                event => event,
            },
            Form::ListValue(index) => Event::ListInserted {
                index,
                value: self.raw.value.as_deref()?,
            },
            Form::Claim(id) => Event::JobClaimed { id },
            Form::Delay(id) => Event::JobDelayed { id },
        })
    }

    /// Returns true if one item was removed.
    pub fn is_removal(&self) -> bool {
        self.raw.value.is_none() || matches!(self.encoded_event(), Some(Event::ListRemoved { .. }))
    }

    /// Returns true if a map's key was removed because its TTL or its lease ended.
    pub fn is_expiry(&self) -> bool {
        self.form == Form::Reported(Cause::Expired)
    }

    /// Decodes the key of an item of a map, a set, a priority queue or a table.
    ///
    /// # Errors
    /// The stored key is not a `K`, or the change has no key.
    pub fn key<K: Key>(&self) -> Result<K, BoxError> {
        let cursor = self.cursor();
        let encoded = match self.encoded_event() {
            None => self.raw.key.get(1..),
            Some(Event::Put { key, .. } | Event::Removed { key, .. }) => Some(key),
            Some(Event::Prioritized(item)) => Some(item.key),
            Some(_) => Err(format!(
                "the change at cursor {cursor} has no key; use `event`"
            ))?,
        };
        let failed = || format!("the key at cursor {cursor} has a different type");
        Ok(encoded.and_then(decode_key).ok_or_else(failed)?)
    }

    /// Decodes the new value. Returns `None` if the change wrote none, as a removal does.
    ///
    /// # Errors
    /// The stored value is not a `V`.
    pub fn value<V: DeserializeOwned>(&self) -> Result<Option<V>, BoxError> {
        let encoded = match self.encoded_event() {
            None | Some(Event::Put { .. } | Event::Counter(_) | Event::JobPushed { .. }) => {
                self.raw.value.as_deref()
            }
            Some(Event::ListInserted { value, .. } | Event::ListSet { value, .. }) => Some(value),
            Some(Event::Prioritized(item)) => Some(item.value),
            Some(_) => None,
        };
        let (decoded, cursor) = (encoded.map(decode_value).transpose(), self.cursor());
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
    /// The changes, in order. Only
    /// [`updates_with_progress`](super::Recovered::updates_with_progress) yields updates without.
    pub changes: Vec<Change>,
}
