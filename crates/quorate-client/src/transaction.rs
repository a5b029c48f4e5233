//! Transactions: conditions, and operations that are applied atomically.

use std::ops::Not;

use data_encoding::BASE64;
use hyper::Method;
use quorate_api::{
    entry::{self, Scalar, text_or_base64},
    wire::{self, ConditionBody, OperationBody, ResultBody, TxnBody, TxnResultBody},
};

use crate::{
    client::{Client, body},
    error::Error,
    kv::{Cursor, Entry, Expiry},
    unstable::answer::Answer,
};

/// A transaction that is not committed yet. Created by [`Client::transaction`].
#[derive(Clone, Debug)]
#[must_use = "a transaction does nothing until it is committed"]
pub struct Transaction {
    client: Client,
    body: TxnBody,
}

/// A condition of a transaction. `!condition` negates it. The constructors refer to the map `kv`;
/// see also [`Lock::held`](crate::Lock::held).
#[derive(Clone, Debug)]
pub struct Condition(pub(crate) ConditionBody);

/// An operation of a transaction. The constructors refer to the map `kv`.
#[derive(Clone, Debug)]
pub struct Operation(OperationBody);

/// The result of a committed transaction.
#[derive(Clone, Debug)]
pub struct Outcome {
    succeeded: bool,
    cursor: Cursor,
    entries: Vec<Entry>,
}

impl Client {
    /// Starts a transaction. Only [`Transaction::commit`] sends a request.
    pub fn transaction(&self) -> Transaction {
        Transaction {
            client: self.clone(),
            body: TxnBody::default(),
        }
    }
}

impl Transaction {
    /// Adds a condition. All conditions must hold.
    pub fn when(mut self, condition: Condition) -> Self {
        self.body.conditions.push(condition.0);
        self
    }

    /// Adds an operation that runs if the conditions hold.
    pub fn then(mut self, operation: Operation) -> Self {
        self.body.then.push(operation.0);
        self
    }

    /// Adds an operation that runs if a condition does not hold.
    pub fn otherwise(mut self, operation: Operation) -> Self {
        self.body.otherwise.push(operation.0);
        self
    }

    /// Evaluates the conditions and runs one branch, as one log entry. A condition that does not
    /// hold is not an error. A dropped commit may still be applied.
    ///
    /// # Errors
    /// [`ErrorKind::InvalidInput`](crate::ErrorKind::InvalidInput) if the transaction is empty, has
    /// an invalid key, or exceeds the group's limit on operations or on 1 MiB of data.
    pub async fn commit(self) -> Result<Outcome, Error> {
        let request = self
            .client
            .request(Method::POST, "/v1/txn")
            .with_json(&self.body);
        self.client.write(request, Outcome::of).await
    }
}

impl Condition {
    /// Holds if the key exists.
    pub fn exists(key: impl AsRef<[u8]>) -> Self {
        Self(ConditionBody {
            exists: Some(true),
            ..about(key.as_ref())
        })
    }

    /// Holds if the key has this value.
    pub fn value_is(key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Self {
        Self(ConditionBody {
            value_base64: Some(BASE64.encode(value.as_ref())),
            ..about(key.as_ref())
        })
    }

    /// Holds if the key of `entry` has not been written or deleted since it was read.
    pub fn unchanged(entry: &Entry) -> Self {
        // A key without a recorded revision has the revision zero.
        let revision = entry.modified.as_deref().unwrap_or("0.0.0");
        Self(ConditionBody {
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
        self.0.not = !self.0.not;
        self
    }
}

impl Operation {
    /// Reads a key into [`Outcome::entries`].
    pub fn get(key: impl AsRef<[u8]>) -> Self {
        Self::new(wire::Operation::Get, key.as_ref(), None)
    }

    /// Writes a permanent key.
    pub fn put(key: impl AsRef<[u8]>, value: impl Into<Vec<u8>>) -> Self {
        Self::new(wire::Operation::Put, key.as_ref(), Some(&value.into()))
    }

    /// Writes a key that is deleted at `expiry`.
    pub fn put_with(key: impl AsRef<[u8]>, value: impl Into<Vec<u8>>, expiry: Expiry) -> Self {
        Self(OperationBody {
            ttl: expiry.ttl.map(Scalar::Text),
            lease: expiry.lease,
            ..Self::put(key, value).0
        })
    }

    /// Deletes a key, if it exists.
    pub fn delete(key: impl AsRef<[u8]>) -> Self {
        Self::new(wire::Operation::Delete, key.as_ref(), None)
    }

    fn new(op: wire::Operation, key: &[u8], value: Option<&[u8]>) -> Self {
        let (key, key_base64) = text_or_base64(key.to_vec());
        Self(OperationBody {
            op,
            key,
            key_base64,
            prefix: None,
            value: None,
            value_base64: value.map(|value| BASE64.encode(value)),
            ttl: None,
            lease: None,
        })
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
