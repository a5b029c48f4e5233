//! The transactions of a recovery on the application's store.
//!
//! Invariant: a transaction commits only if the recovery's keys still hold what this run last read
//! or wrote. Of two concurrent runs, only one can therefore continue from any position.

use super::{
    error::{BoxError, RecoveryError},
    handler::Handler,
    record::Record,
    retry::Retry,
    store::{Conflict, Store},
};

/// The values of the keys `NAME/progress` and `NAME/finalized`.
type Values = [Option<Vec<u8>>; 2];

/// A handler with its store.
pub(super) struct Journal<'a, H, S> {
    pub(super) handler: &'a mut H,
    store: &'a mut S,
    retry: Retry,
    stored: Values,
}

/// The record that an earlier run left.
pub(super) enum Saved {
    Nothing,
    Progress(Record),
    Finalized(Record),
}

/// One kind of transaction.
#[derive(Clone, Copy)]
pub(super) enum Step<'a> {
    /// Reads the recovery's keys.
    Read,
    /// Loads the handler's state.
    Load,
    /// Saves the handler's state and its position, in the key that is in use.
    Save(&'a Record),
    /// Finalizes, deletes the progress and writes the marker.
    Finalize(&'a Record),
    /// Resets the handler's state, and deletes both keys.
    Reset,
}

impl<'a, S: Store, H: Handler<Transaction = S::Transaction>> Journal<'a, H, S> {
    pub(super) fn new(handler: &'a mut H, store: &'a mut S, retry: Retry) -> Self {
        Self {
            handler,
            store,
            retry,
            stored: [None, None],
        }
    }

    /// Decodes what [`Step::Read`] has found.
    pub(super) fn saved(&self) -> Result<Saved, RecoveryError> {
        let (bytes, saved): (_, fn(Record) -> Saved) = match &self.stored {
            [_, Some(bytes)] => (bytes, Saved::Finalized),
            [Some(bytes), None] => (bytes, Saved::Progress),
            [None, None] => return Ok(Saved::Nothing),
        };
        let name = H::NAME;
        let record = Record::decode(bytes).ok_or(RecoveryError::UnreadablePosition { name })?;
        if record.version != H::VERSION {
            return Err(RecoveryError::HandlerVersion {
                name,
                saved: record.version,
                current: H::VERSION,
            });
        }
        Ok(saved(record))
    }

    /// Runs one transaction, and repeats it after a conflict.
    pub(super) async fn execute(&mut self, step: Step<'_>) -> Result<(), RecoveryError> {
        let retry = self.retry.clone();
        let mut attempts = retry.attempts();
        loop {
            match self.attempt(step).await {
                Err(RecoveryError::Store(error) | RecoveryError::Handler(error))
                    if error.is::<Conflict>() =>
                {
                    attempts.back_off(error.to_string()).await?;
                }
                ended => return ended,
            }
        }
    }

    async fn attempt(&mut self, step: Step<'_>) -> Result<(), RecoveryError> {
        let keys = ["progress", "finalized"].map(|key| format!("{}/{key}", H::NAME));
        let mut transaction = self.store.begin().await.map_err(RecoveryError::Store)?;
        let mut found = [None, None];
        for (key, value) in keys.iter().zip(&mut found) {
            let read = self.store.get(&mut transaction, key).await;
            *value = read.map_err(RecoveryError::Store)?;
        }
        if matches!(step, Step::Read) {
            self.stored = found;
            return Ok(());
        }
        if found != self.stored {
            return Err(RecoveryError::Concurrent { name: H::NAME });
        }
        let called = self.call_handler(step, &mut transaction).await;
        called.map_err(RecoveryError::Handler)?;
        let values = match step {
            Step::Read | Step::Load => return Ok(()),
            Step::Save(record) if found[1].is_none() => [Some(record.encode()), None],
            Step::Save(record) | Step::Finalize(record) => [None, Some(record.encode())],
            Step::Reset => [None, None],
        };
        for ((key, new), old) in keys.iter().zip(&values).zip(&found) {
            if new != old {
                let written = self.store.set(&mut transaction, key, new.as_deref()).await;
                written.map_err(RecoveryError::Store)?;
            }
        }
        let committed = self.store.commit(transaction).await;
        committed.map_err(RecoveryError::Store)?;
        self.stored = values;
        if matches!(step, Step::Save(_)) {
            self.handler.saved();
        }
        Ok(())
    }

    async fn call_handler(
        &mut self,
        step: Step<'_>,
        transaction: &mut S::Transaction,
    ) -> Result<(), BoxError> {
        match step {
            Step::Read => Ok(()),
            Step::Load => self.handler.load(transaction).await,
            Step::Save(_) => self.handler.save(transaction).await,
            Step::Finalize(_) => self.handler.finalize(transaction).await,
            Step::Reset => self.handler.reset(transaction).await,
        }
    }
}
