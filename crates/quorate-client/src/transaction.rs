//! Transactions: conditions, and operations that are applied atomically.

use std::{ops::Not, sync::Arc};

use data_encoding::BASE64;
use hyper::Method;
use quorate_api::{
    entry::{self, Scalar, text_or_base64},
    wire::{self, ConditionBody, OperationBody, ResultBody, TxnBody, TxnResultBody},
};
use serde_json::value::RawValue;

use crate::{
    client::{Client, body},
    collections::{Op, Step},
    error::Error,
    kv::{Cursor, Entry, Expiry},
    unstable::answer::Answer,
};

mod across;

/// A transaction on `kv` and on any collections. Created by [`Client::transaction`].
#[derive(Clone, Debug)]
#[must_use = "a transaction does nothing until it is committed"]
pub struct Transaction {
    client: Client,
    conditions: Vec<Condition>,
    then: Vec<Operation>,
    otherwise: Vec<Operation>,
}

/// A condition of a transaction. `!condition` negates it. The constructors refer to the map `kv`;
/// see also [`Lock::held`](crate::Lock::held) and the handles in
/// [`collections`](crate::collections).
#[derive(Clone, Debug)]
pub struct Condition {
    part: Part<ConditionBody>,
    is_negated: bool,
}

/// An operation of a transaction. The constructors refer to the map `kv`. An [`Op`] of a collection
/// converts into this type, and then runs on the transaction's client.
#[derive(Clone, Debug)]
pub struct Operation(Part<OperationBody>);

#[derive(Clone, Debug)]
enum Part<T> {
    /// The form for `/v1/txn`, which has `kv` and locks.
    Kv(Box<T>),
    Collection(Arc<Step>),
}

/// The result of a committed transaction.
#[derive(Clone, Debug)]
pub struct Outcome {
    succeeded: bool,
    cursor: Cursor,
    entries: Vec<Entry>,
    results: Vec<(Arc<Step>, Box<RawValue>)>,
}

impl Client {
    /// Starts a transaction. Only [`Transaction::commit`] sends a request.
    pub fn transaction(&self) -> Transaction {
        Transaction {
            client: self.clone(),
            conditions: Vec::new(),
            then: Vec::new(),
            otherwise: Vec::new(),
        }
    }
}

impl Transaction {
    /// Adds a condition. All conditions must hold.
    pub fn when(mut self, condition: Condition) -> Self {
        self.conditions.push(condition);
        self
    }

    /// Adds an operation that runs if the conditions hold.
    pub fn then(mut self, operation: impl Into<Operation>) -> Self {
        self.then.push(operation.into());
        self
    }

    /// Adds an operation that runs if a condition does not hold.
    pub fn otherwise(mut self, operation: impl Into<Operation>) -> Self {
        self.otherwise.push(operation.into());
        self
    }

    /// Evaluates the conditions and runs one branch, as one log entry. A condition that does not
    /// hold is not an error. A refused operation fails the commit, and undoes the others. A dropped
    /// commit may still be applied.
    ///
    /// # Errors
    /// [`ErrorKind::InvalidInput`](crate::ErrorKind::InvalidInput) if the transaction is empty, has
    /// an invalid key, or exceeds the group's limit on operations or on 1 MiB of data.
    pub async fn commit(self) -> Result<Outcome, Error> {
        let Some(body) = self.kv_body() else {
            return self.commit_across().await;
        };
        let request = self.client.request(Method::POST, "/v1/txn");
        let request = request.with_json(&body);
        self.client.write(request, Outcome::of).await
    }

    /// Returns `None` if the transaction names a collection.
    fn kv_body(&self) -> Option<TxnBody> {
        let branch = |all: &[Operation]| all.iter().map(|it| it.0.kv()).collect::<Option<_>>();
        let condition = |it: &Condition| {
            let not = it.is_negated;
            it.part.kv().map(|body| ConditionBody { not, ..body })
        };
        Some(TxnBody {
            conditions: self
                .conditions
                .iter()
                .map(condition)
                .collect::<Option<_>>()?,
            then: branch(&self.then)?,
            otherwise: branch(&self.otherwise)?,
        })
    }
}

impl<T: Clone> Part<T> {
    fn kv(&self) -> Option<T> {
        match self {
            Self::Kv(body) => Some(T::clone(body)),
            Self::Collection(_) => None,
        }
    }
}

impl Condition {
    pub(crate) fn on_kv(body: ConditionBody) -> Self {
        Self {
            part: Part::Kv(Box::new(body)),
            is_negated: false,
        }
    }

    pub(crate) fn on_collection(step: Step) -> Self {
        Self {
            part: Part::Collection(Arc::new(step)),
            is_negated: false,
        }
    }

    /// Holds if the key exists.
    pub fn exists(key: impl AsRef<[u8]>) -> Self {
        Self::on_kv(ConditionBody {
            exists: Some(true),
            ..about(key.as_ref())
        })
    }

    /// Holds if the key has this value.
    pub fn value_is(key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Self {
        Self::on_kv(ConditionBody {
            value_base64: Some(BASE64.encode(value.as_ref())),
            ..about(key.as_ref())
        })
    }

    /// Holds if the key of `entry` has not been written or deleted since it was read.
    pub fn unchanged(entry: &Entry) -> Self {
        // A key without a recorded revision has the revision zero.
        let revision = entry.modified.as_deref().unwrap_or("0.0.0");
        Self::on_kv(ConditionBody {
            modified: Some(revision.to_owned()),
            ..about(&entry.key)
        })
    }
}

fn about(key: &[u8]) -> ConditionBody {
    let (key, key_base64) = text_or_base64(key.to_vec());
    ConditionBody {
        key,
        key_base64,
        ..ConditionBody::default()
    }
}

impl Not for Condition {
    type Output = Self;

    fn not(mut self) -> Self {
        self.is_negated = !self.is_negated;
        self
    }
}

impl Operation {
    /// Reads a key into [`Outcome::entries`].
    pub fn get(key: impl AsRef<[u8]>) -> Self {
        Self::new(wire::Operation::Get, key.as_ref(), None, None)
    }

    /// Writes a permanent key.
    pub fn put(key: impl AsRef<[u8]>, value: impl Into<Vec<u8>>) -> Self {
        Self::new(
            wire::Operation::Put,
            key.as_ref(),
            Some(&value.into()),
            None,
        )
    }

    /// Writes a key that is deleted at `expiry`.
    pub fn put_with(key: impl AsRef<[u8]>, value: impl Into<Vec<u8>>, expiry: Expiry) -> Self {
        let value = value.into();
        Self::new(
            wire::Operation::Put,
            key.as_ref(),
            Some(&value),
            Some(expiry),
        )
    }

    /// Deletes a key, if it exists.
    pub fn delete(key: impl AsRef<[u8]>) -> Self {
        Self::new(wire::Operation::Delete, key.as_ref(), None, None)
    }

    fn new(op: wire::Operation, key: &[u8], value: Option<&[u8]>, expiry: Option<Expiry>) -> Self {
        let (ttl, lease) = expiry.map(|it| (it.ttl, it.lease)).unwrap_or_default();
        let (key, key_base64) = text_or_base64(key.to_vec());
        Self(Part::Kv(Box::new(OperationBody {
            op,
            key,
            key_base64,
            prefix: None,
            value: None,
            value_base64: value.map(|value| BASE64.encode(value)),
            ttl: ttl.map(Scalar::Text),
            lease,
        })))
    }
}

impl<T> From<Op<T>> for Operation {
    fn from(op: Op<T>) -> Self {
        Self::from(&op)
    }
}

/// Leaves the operation to the caller, for [`Outcome::result`].
impl<T> From<&Op<T>> for Operation {
    fn from(op: &Op<T>) -> Self {
        Self(Part::Collection(Arc::clone(&op.step)))
    }
}

impl Outcome {
    /// Returns true if all conditions held, so that the operations of [`Transaction::then`] ran.
    pub fn succeeded(&self) -> bool {
        self.succeeded
    }

    /// Returns the position of the transaction.
    pub fn cursor(&self) -> &Cursor {
        &self.cursor
    }

    /// Returns what each [`Operation::get`] found, in order. Missing keys are left out.
    pub fn entries(&self) -> &[Entry] {
        &self.entries
    }

    /// Returns the result of an operation that was added by reference, or `None` if it was not in
    /// the branch that ran. An operation that ran several times has its last result.
    ///
    /// # Errors
    /// [`ErrorKind::TypeMismatch`](crate::ErrorKind::TypeMismatch). The transaction was applied.
    pub fn result<T>(&self, op: &Op<T>) -> Result<Option<T>, Error> {
        let found = self.results.iter().rfind(|it| Arc::ptr_eq(&it.0, &op.step));
        found.map(|(_, json)| op.finish(json)).transpose()
    }

    fn of(answer: &Answer) -> Result<Self, Error> {
        let TxnResultBody {
            succeeded, results, ..
        } = body(answer)?;
        let found = results
            .into_iter()
            .filter(|it| it.op == "get" && it.existed == Some(true));
        let entries: Result<_, _> = found.map(read_entry).collect();
        Ok(Self {
            succeeded,
            cursor: Cursor::of(answer)?,
            entries: entries.map_err(Error::foreign)?,
            results: Vec::new(),
        })
    }
}

fn read_entry(result: ResultBody) -> Result<Entry, String> {
    Ok(Entry {
        key: entry::key_from(result.key, result.key_base64)?,
        value: match result.value_base64 {
            Some(value) => entry::decode("value_base64", &value)?,
            None => result.value.unwrap_or_default().into_bytes(),
        },
        modified: result.metadata.and_then(|it| it.modified),
    })
}
