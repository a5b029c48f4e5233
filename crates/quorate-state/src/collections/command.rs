//! Commands and their outcomes, encoded as a version byte followed by postcard.
//!
//! All types borrow from the bytes that they were decoded from, so decoding allocates only lists.
//! An undecodable command gets a refusal as its outcome, which is the same on every peer.

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use super::{Condition, Kind, Op, OpOutcome, lease::LeaseRefusal, outbox};
use crate::{
    guard::{Guard, split_echo},
    limits,
    tree::InsertError,
    unstable::{call, devices},
};

/// The version of these encodings.
pub(super) const VERSION: u8 = 1;

/// A write.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Command<'a> {
    /// One operation.
    #[serde(borrow)]
    One(Op<'a>),
    /// Runs these operations in order, atomically. A failed compare-and-exchange or a refused
    /// operation undoes the earlier ones.
    All(#[serde(deserialize_with = "bounded")] Vec<Op<'a>>),
    /// Runs one of two lists of operations, atomically. A refused operation undoes the others.
    Transaction {
        /// The conditions, which are tested before any operation runs.
        #[serde(deserialize_with = "bounded")]
        conditions: Vec<Condition<'a>>,
        /// The operations to run if all conditions hold.
        #[serde(deserialize_with = "bounded")]
        then: Vec<Op<'a>>,
        /// The operations to run if a condition does not hold.
        #[serde(deserialize_with = "bounded")]
        otherwise: Vec<Op<'a>>,
    },
    /// A write of a device's outbox. The variant has no stable API.
    #[doc(hidden)]
    Outbox(outbox::Step<'a>),
    /// Retires those of these concatenated device hashes that have no write at this index or
    /// later. The outcome is their count. The variant has no stable API.
    #[doc(hidden)]
    RetireDevices(Raw<'a>, u64),
    /// An attempt of a procedure's call. The variant has no stable API.
    #[doc(hidden)]
    Call(call::Commit<'a>),
}

/// The result of a command.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Outcome<'a> {
    /// The outcome of the one operation.
    #[serde(borrow)]
    One(OpOutcome<'a>),
    /// The outcomes of all operations, in order.
    All(Vec<OpOutcome<'a>>),
    /// Nothing was changed.
    Refused(Refusal),
    /// The outcome of a transaction.
    Transaction {
        /// The position of the first condition that did not hold, or `None` if all held.
        failed: Option<u32>,
        /// The outcomes of the branch that ran, in order.
        outcomes: Vec<OpOutcome<'a>>,
    },
    /// The outcome of a write of a device's outbox. The variant has no stable API.
    #[doc(hidden)]
    Outbox(outbox::Reply<'a>),
    /// The final outcome of a call. The variant has no stable API.
    #[doc(hidden)]
    Call(#[serde(borrow)] call::CallResult<'a>),
    /// The read of a call at this position has changed. The variant has no stable API.
    #[doc(hidden)]
    Conflict(u32),
}

/// Why a command changed nothing.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum Refusal {
    /// The bytes are not a command of this version.
    #[error("the command is malformed")]
    Malformed,
    /// The version is unknown.
    #[error("the command has an unknown version")]
    Version,
    /// The collection's name is longer than [`limits::NAME`].
    #[error("the collection's name is too long (at most {} bytes)", limits::NAME)]
    Name,
    /// The key, with the collection's name, is longer than [`limits::KEY`].
    #[error("the key is too long")]
    Key,
    /// The value is longer than [`limits::VALUE`].
    #[error("the value is too long")]
    Value,
    /// There are more operations or conditions than [`limits::TRANSACTION`].
    #[error(
        "the transaction has too many operations (at most {}): split it",
        limits::TRANSACTION
    )]
    TooMany,
    /// A compare-and-exchange in a `Command::All` found another value.
    #[error("operation {at} of the transaction found another value than expected")]
    Mismatch {
        /// The position of the operation.
        at: u32,
    },
    /// The name belongs to a collection of another kind.
    #[error("the name belongs to a {found}: use another name, or drop that collection")]
    WrongKind {
        /// The kind of the existing collection.
        found: Kind,
    },
    /// The list is too short.
    #[error("index {index} is out of range: the list has length {len}")]
    OutOfRange {
        /// The requested index.
        index: u64,
        /// The length of the list.
        len: u64,
    },
    /// The counter would leave the range of an `i64`.
    #[error("the counter is at {value} and would overflow")]
    Overflow {
        /// The counter's value.
        value: i64,
    },
    /// The counter would leave its bounds.
    #[error("the counter is at {value} and would leave its bounds")]
    OutOfBounds {
        /// The counter's value.
        value: i64,
    },
    /// The priority queue is at its capacity.
    #[error("the priority queue is full (capacity: {capacity}): remove an item first")]
    Full {
        /// The capacity.
        capacity: u64,
    },
    /// The lease has no claim on the job.
    #[error("job {id} is not claimed under this lease: it was finished or given back")]
    NotClaimed {
        /// The job's id.
        id: u64,
    },
    /// The lists of the command have more than [`limits::COMMAND_ITEMS`] items together.
    #[error(
        "the write has too many items (at most {}): split it",
        limits::COMMAND_ITEMS
    )]
    TooManyItems,
    /// The outcome would be longer than [`limits::OUTCOME`].
    #[error(
        "the outcome would be too large (at most {} bytes): read or replace fewer values at once",
        limits::OUTCOME
    )]
    OutcomeTooLarge,
    /// The conditions cover more than [`limits::SCANNED_KEYS`] keys.
    #[error(
        "the transaction depends on too many keys (at most {}): read smaller ranges",
        limits::SCANNED_KEYS
    )]
    ScanTooLarge,
    /// This kind of collection does not have the operation.
    #[error("this kind of collection does not support the operation")]
    Unsupported,
    /// A lease, a TTL or a lock was refused.
    #[error("{0}")]
    Lease(LeaseRefusal),
    /// The collection exists, and is not recorded to hold JSON.
    #[error("the collection does not hold JSON")]
    NotJson,
    /// The sender's token was revoked before the command was applied, or the sender had none and
    /// the group now requires one.
    #[error("the sender's token was revoked, or the group now requires a token")]
    Unauthorized,
}

/// The bytes are not an outcome that this version knows.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the outcome comes from another version or another state machine")]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct OutcomeError;

impl<'a> Command<'a> {
    /// Encodes the command.
    pub fn encode(&self) -> Bytes {
        encode(self)
    }

    /// Decodes a command of any machine version; allocates at most in proportion to its length.
    ///
    /// # Errors
    ///
    /// Refuses unknown versions, malformed bytes, and too many operations, conditions or items.
    pub fn decode(bytes: &'a [u8]) -> Result<Self, Refusal> {
        Self::decode_as(Guard::split(bytes).1, u32::MAX)
    }

    /// Decodes a command as machine `version` does, which is at least 2.
    pub(super) fn decode_as(bytes: &'a [u8], version: u32) -> Result<Self, Refusal> {
        let command: Self = decode(bytes)?;
        // A release that has only `version` cannot decode later operations.
        if command.version() > version {
            return Err(Refusal::Malformed);
        }
        let conditions = match &command {
            Self::Transaction { conditions, .. } => conditions.len(),
            Self::Call(commit) => commit.conditions.len(),
            _ => 0,
        };
        if command.ops().count().max(conditions) > limits::TRANSACTION {
            return Err(Refusal::TooMany);
        }
        if command.ops().map(Op::items).sum::<usize>() > limits::COMMAND_ITEMS {
            return Err(Refusal::TooManyItems);
        }
        Ok(command)
    }

    /// Iterates over the command's operations on collections, in both branches of a transaction.
    pub fn ops(&self) -> impl Iterator<Item = &Op<'a>> {
        let (first, second): (&[_], &[_]) = match self {
            Self::One(op) => (std::slice::from_ref(op), &[]),
            Self::All(ops) => (ops, &[]),
            Self::Transaction {
                then, otherwise, ..
            } => (then, otherwise),
            Self::Call(commit) => (&commit.ops, &[]),
            Self::Outbox(_) | Self::RetireDevices(..) => (&[], &[]),
        };
        first.iter().chain(second)
    }

    /// Returns true if one of the command's operations names this collection.
    pub fn names(&self, name: &str) -> bool {
        match self {
            Self::Outbox(step) => step.command().is_some_and(|it| it.names(name)),
            _ => self.ops().any(|op| op.name() == Some(name)),
        }
    }

    /// Returns the lowest machine version that has the command. Earlier versions refuse it as
    /// [`Refusal::Malformed`].
    pub fn version(&self) -> u32 {
        let least = match self {
            Self::One(_) | Self::All(_) => 1,
            Self::Transaction { .. } => 2,
            Self::Outbox(step) if step.is_call() => call::VERSION,
            Self::Call(_) => call::VERSION,
            Self::Outbox(_) => 3,
            Self::RetireDevices(..) => devices::VERSION,
        };
        self.ops().map(Op::version).fold(least, u32::max)
    }
}

impl<'a> Outcome<'a> {
    /// Encodes the outcome.
    pub fn encode(&self) -> Bytes {
        encode(self)
    }

    /// Decodes an outcome.
    ///
    /// # Errors
    ///
    /// Refuses bytes that no known version writes.
    pub fn decode(bytes: &'a [u8]) -> Result<Self, OutcomeError> {
        decode(split_echo(bytes).1).map_err(|_| OutcomeError)
    }
}

impl From<InsertError> for Refusal {
    fn from(error: InsertError) -> Self {
        match error {
            InsertError::KeyTooLong { .. } => Self::Key,
            InsertError::ValueTooLong { .. } => Self::Value,
        }
    }
}

const ALWAYS_ENCODES: &str = "numbers, lists, texts and bytes always encode";

/// Returns the length of the encoding of `value`, without copying its bytes.
pub(super) fn encoded_len(value: &impl Serialize) -> usize {
    postcard::serialize_with_flavor(value, postcard::ser_flavors::Size::default())
        .expect(ALWAYS_ENCODES)
}

/// Appends the encoding of `value` to `buffer`.
pub(super) fn append(buffer: &mut Vec<u8>, value: &impl Serialize) {
    *buffer = postcard::to_extend(value, std::mem::take(buffer)).expect(ALWAYS_ENCODES);
}

/// Returns the encoding of `value`, without a version.
pub(super) fn to_vec(value: &impl Serialize) -> Vec<u8> {
    let mut buffer = Vec::with_capacity(encoded_len(value));
    append(&mut buffer, value);
    buffer
}

pub(super) fn encode(message: &impl Serialize) -> Bytes {
    let mut buffer = Vec::with_capacity(1 + encoded_len(message));
    buffer.push(VERSION);
    append(&mut buffer, message);
    buffer.into()
}

pub(super) fn decode<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, Refusal> {
    match bytes.split_first() {
        Some((&VERSION, rest)) => match postcard::take_from_bytes(rest) {
            Ok((message, [])) => Ok(message),
            _ => Err(Refusal::Malformed),
        },
        Some(_) => Err(Refusal::Version),
        None => Err(Refusal::Malformed),
    }
}

/// Decodes a list, and keeps at most one element more than any list of a command may have.
pub(crate) fn bounded<'de, T, D>(deserializer: D) -> Result<Vec<T>, D::Error>
where
    T: Deserialize<'de>,
    D: Deserializer<'de>,
{
    struct Elements<T>(std::marker::PhantomData<T>);

    impl<'de, T: Deserialize<'de>> de::Visitor<'de> for Elements<T> {
        type Value = Vec<T>;

        fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            f.write_str("a list")
        }

        fn visit_seq<A: de::SeqAccess<'de>>(self, mut seq: A) -> Result<Self::Value, A::Error> {
            let mut elements = Vec::new();
            while let Some(element) = seq.next_element()? {
                if elements.len() <= limits::COMMAND_ITEMS {
                    elements.push(element);
                }
            }
            Ok(elements)
        }
    }

    deserializer.deserialize_seq(Elements(std::marker::PhantomData))
}

const _: () = assert!(limits::TRANSACTION <= limits::COMMAND_ITEMS);

/// A byte slice that is serialized as one byte string, not as a sequence of numbers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Raw<'a>(pub &'a [u8]);

impl Serialize for Raw<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self.0)
    }
}

impl<'de: 'a, 'a> Deserialize<'de> for Raw<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Borrowed;

        impl<'de> de::Visitor<'de> for Borrowed {
            type Value = Raw<'de>;

            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str("bytes")
            }

            fn visit_borrowed_bytes<E>(self, bytes: &'de [u8]) -> Result<Raw<'de>, E> {
                Ok(Raw(bytes))
            }
        }

        deserializer.deserialize_bytes(Borrowed)
    }
}
