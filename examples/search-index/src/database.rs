//! Lets a recovery keep its position in a redb database.
//!
//! redb blocks while it commits. That is harmless here, because the recovery runs on the main
//! thread and its fetches run on the runtime's workers.

use quorate::history::{BoxError, Store};
use redb::{ReadableTable as _, TableDefinition, WriteTransaction};

const RECOVERY: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("recovery");

/// The database that holds both the index and the recovery's position.
pub(crate) struct Database(pub(crate) redb::Database);

impl Store for Database {
    type Transaction = WriteTransaction;

    async fn begin(&mut self) -> Result<WriteTransaction, BoxError> {
        Ok(self.0.begin_write()?)
    }

    async fn get(
        &mut self,
        transaction: &mut WriteTransaction,
        key: &str,
    ) -> Result<Option<Vec<u8>>, BoxError> {
        let table = transaction.open_table(RECOVERY)?;
        Ok(table.get(key)?.map(|value| value.value().to_vec()))
    }

    async fn set(
        &mut self,
        transaction: &mut WriteTransaction,
        key: &str,
        value: Option<&[u8]>,
    ) -> Result<(), BoxError> {
        let mut table = transaction.open_table(RECOVERY)?;
        match value {
            Some(value) => table.insert(key, value)?,
            None => table.remove(key)?,
        };
        Ok(())
    }

    async fn commit(&mut self, transaction: WriteTransaction) -> Result<(), BoxError> {
        Ok(transaction.commit()?)
    }
}
