//! [`Store`], the application's transactional database.

use std::{collections::BTreeMap, future::Future};

use super::error::BoxError;

/// The database that holds both the application's derived state and the recovery's position.
///
/// The recovery uses two keys, `NAME/progress` and `NAME/finalized`, with short text values. A
/// transaction must be atomic, and dropping it must roll it back. If two runs can use the database
/// at once, transactions must also be serializable.
pub trait Store: Send {
    /// A read-write transaction.
    type Transaction: Send;

    /// Starts a transaction.
    fn begin(&mut self) -> impl Future<Output = Result<Self::Transaction, BoxError>> + Send;

    /// Reads one of the recovery's keys.
    fn get(
        &mut self,
        transaction: &mut Self::Transaction,
        key: &str,
    ) -> impl Future<Output = Result<Option<Vec<u8>>, BoxError>> + Send;

    /// Writes one of the recovery's keys, or deletes it if `value` is `None`.
    fn set(
        &mut self,
        transaction: &mut Self::Transaction,
        key: &str,
        value: Option<&[u8]>,
    ) -> impl Future<Output = Result<(), BoxError>> + Send;

    /// Commits a transaction. The error [`Conflict`] retries it, and any other error ends the run.
    fn commit(
        &mut self,
        transaction: Self::Transaction,
    ) -> impl Future<Output = Result<(), BoxError>> + Send;
}

/// The transaction had no effect and may be tried again. Any method of a [`Store`] or a
/// [`Handler`](super::Handler) that takes a transaction may return `Err(Conflict.into())`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the transaction conflicted with another transaction")]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Conflict;

/// A [`Store`] in memory, for a recovery that need not survive its process. Each transaction copies
/// the contents.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct MemoryStore {
    committed: MemoryTransaction,
}

/// The transaction of a [`MemoryStore`].
pub type MemoryTransaction = BTreeMap<String, Vec<u8>>;

impl MemoryStore {
    /// Returns the committed contents.
    pub fn contents(&self) -> &MemoryTransaction {
        &self.committed
    }
}

impl Store for MemoryStore {
    type Transaction = MemoryTransaction;

    async fn begin(&mut self) -> Result<MemoryTransaction, BoxError> {
        Ok(self.committed.clone())
    }

    async fn get(
        &mut self,
        transaction: &mut MemoryTransaction,
        key: &str,
    ) -> Result<Option<Vec<u8>>, BoxError> {
        Ok(transaction.get(key).cloned())
    }

    async fn set(
        &mut self,
        transaction: &mut MemoryTransaction,
        key: &str,
        value: Option<&[u8]>,
    ) -> Result<(), BoxError> {
        match value {
            Some(value) => transaction.insert(key.to_owned(), value.to_vec()),
            None => transaction.remove(key),
        };
        Ok(())
    }

    async fn commit(&mut self, transaction: MemoryTransaction) -> Result<(), BoxError> {
        self.committed = transaction;
        Ok(())
    }
}
