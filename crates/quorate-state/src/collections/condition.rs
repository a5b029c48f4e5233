//! The conditions of a transaction.

use std::{cmp::Ordering, ops::Not};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{
    Collection, Kind, Metadata, Raw, RawRange, Refusal, Revision,
    cell::counter_value,
    command::{decode, encode},
    layout::count,
    lease::{self, Fence},
    list::List,
    map, priority_queue, registry,
};
use crate::{machine::View, tree::ValueRef};

/// A [`Test`], or with `!` its negation.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Condition<'a> {
    /// The test.
    #[serde(borrow)]
    pub test: Test<'a>,
    /// Whether the condition holds if the test is false.
    pub negated: bool,
}

/// A statement about the state before a transaction.
///
/// The `key` of a cell or a counter is empty. The `key` of a list or a queue is the index or the
/// job's id as eight big-endian bytes.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Test<'a> {
    /// The item exists.
    Exists {
        /// The collection's kind.
        kind: Kind,
        /// The collection's name.
        name: &'a str,
        /// The key's encoding.
        key: Raw<'a>,
    },
    /// The item exists and has this value.
    Value {
        /// The collection's kind.
        kind: Kind,
        /// The collection's name.
        name: &'a str,
        /// The key's encoding.
        key: Raw<'a>,
        /// The value's encoding.
        value: Raw<'a>,
    },
    /// A map's key exists, and its created revision compares like this. An unknown revision counts
    /// as [`Revision::ZERO`].
    Created {
        /// The map's name.
        name: &'a str,
        /// The key's encoding.
        key: Raw<'a>,
        /// The comparison, with the key's revision on the left.
        compare: Compare,
        /// The revision on the right.
        revision: Revision,
    },
    /// As [`Self::Created`], for the modified revision.
    Modified {
        /// The map's name.
        name: &'a str,
        /// The key's encoding.
        key: Raw<'a>,
        /// The comparison, with the key's revision on the left.
        compare: Compare,
        /// The revision on the right.
        revision: Revision,
    },
    /// A counter compares like this.
    Counter {
        /// The counter's name.
        name: &'a str,
        /// The comparison, with the counter on the left.
        compare: Compare,
        /// The number on the right.
        value: i64,
    },
    /// The number of a collection's items compares like this.
    Len {
        /// The collection's kind.
        kind: Kind,
        /// The collection's name.
        name: &'a str,
        /// The comparison, with the collection's length on the left.
        compare: Compare,
        /// The number on the right.
        len: u64,
    },
    /// A range of a map is as it was in an earlier state of this history, under machine version 2
    /// or later. Costs O(keys in the range), up to [`crate::limits::SCANNED_KEYS`].
    RangeUnchanged {
        /// The map's name.
        name: &'a str,
        /// The keys.
        range: RawRange<'a>,
        /// The number of keys that the range had in that state.
        len: u64,
        /// The epoch and the cursor of that state.
        since: Revision,
    },
    /// A collection that is not a map has not been written since [`super::modified`] returned this.
    Unchanged {
        /// The collection's name.
        name: &'a str,
        /// The collection's last write.
        modified: Option<Revision>,
    },
    /// A lock or an election is held with this fencing token.
    Fence(Fence<'a>),
}

/// A comparison. The other three are negations.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Compare {
    /// `==`
    Equal,
    /// `<`
    Less,
    /// `>`
    Greater,
}

impl Compare {
    fn holds<T: Ord>(self, left: &T, right: &T) -> bool {
        left.cmp(right)
            == match self {
                Self::Equal => Ordering::Equal,
                Self::Less => Ordering::Less,
                Self::Greater => Ordering::Greater,
            }
    }
}

impl<'a> From<Test<'a>> for Condition<'a> {
    fn from(test: Test<'a>) -> Self {
        let negated = false;
        Self { test, negated }
    }
}

impl Not for Condition<'_> {
    type Output = Self;

    fn not(self) -> Self {
        let negated = !self.negated;
        Self { negated, ..self }
    }
}

impl<'a> Condition<'a> {
    /// Encodes the condition, so that it can be kept without its borrowed parts.
    pub fn encode(&self) -> Bytes {
        encode(self)
    }

    /// Decodes the result of [`Self::encode`].
    ///
    /// # Errors
    ///
    /// Refuses unknown versions and malformed bytes.
    pub fn decode(bytes: &'a [u8]) -> Result<Self, Refusal> {
        decode(bytes)
    }

    /// Tests the condition, and subtracts the keys that it scans from `budget`.
    pub(super) fn holds(&self, view: View<'_>, budget: &mut u64) -> Result<bool, Refusal> {
        let open =
            |kind, name| registry::check_kind(view, kind, name).map(|()| Collection { kind, name });
        let is_true = match self.test {
            Test::Exists { kind, name, key } => item(view, open(kind, name)?, key.0).is_some(),
            Test::Value {
                kind,
                name,
                key,
                value,
            } => item(view, open(kind, name)?, key.0).is_some_and(|it| has_value(kind, it, value)),
            Test::Created {
                name,
                key,
                compare,
                revision,
            } => metadata(view, open(Kind::Map, name)?, key.0)
                .is_some_and(|it| compare.holds(&it.created.unwrap_or_default(), &revision)),
            Test::Modified {
                name,
                key,
                compare,
                revision,
            } => metadata(view, open(Kind::Map, name)?, key.0)
                .is_some_and(|it| compare.holds(&it.modified.unwrap_or_default(), &revision)),
            Test::Counter {
                name,
                compare,
                value,
            } => {
                let stored = open(Kind::Counter, name)?.get(view, &[]);
                compare.holds(&counter_value(stored), &value)
            }
            Test::Len {
                kind,
                name,
                compare,
                len,
            } => compare.holds(&open(kind, name)?.len(view), &len),
            Test::RangeUnchanged {
                name,
                range,
                len,
                since,
            } => is_unchanged(view, open(Kind::Map, name)?, range, len, since, budget)?,
            Test::Unchanged { name, modified } => match registry::kind_of(view, name) {
                Some(found @ Kind::Map) => return Err(Refusal::WrongKind { found }),
                _ => registry::modified(view, name) == modified,
            },
            Test::Fence(ref fence) => lease::holds(view, fence),
        };
        Ok(is_true != self.negated)
    }
}

fn item<'v>(view: View<'v>, collection: Collection<'_>, key: &[u8]) -> Option<ValueRef<'v>> {
    if collection.kind != Kind::List {
        return collection.get(view, key);
    }
    List::new(view, collection).get(view, u64::from_be_bytes(key.try_into().ok()?))
}

fn has_value(kind: Kind, stored: ValueRef<'_>, expected: Raw<'_>) -> bool {
    if kind != Kind::PriorityQueue {
        return stored == *expected.0;
    }
    postcard::from_bytes::<priority_queue::Stored<'_>>(&stored.in_one_piece())
        .is_ok_and(|stored| stored.value.0 == expected.0)
}

fn metadata(view: View<'_>, map: Collection<'_>, key: &[u8]) -> Option<Metadata> {
    map::entry(view, map, key).map(|(_, metadata)| metadata)
}

/// Returns true if a range is unchanged since `since`. An insert or an update leaves a later
/// revision, and a removal alone changes the number of keys.
fn is_unchanged(
    view: View<'_>,
    map: Collection<'_>,
    range: RawRange<'_>,
    len: u64,
    since: Revision,
    budget: &mut u64,
) -> Result<bool, Refusal> {
    if since.epoch != view.epoch() || count(&map.ranks(view, range)) != len {
        return Ok(false);
    }
    *budget = budget.checked_sub(len).ok_or(Refusal::ScanTooLarge)?;
    Ok(map::revisions(view, map, range).all(|modified| modified <= since))
}
