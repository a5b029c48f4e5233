//! An application that records every change that it receives, and a database that fails on demand.

use std::{ops::Range, time::Duration};

use futures::StreamExt as _;
use quorate::history::{
    BoxError, Change, Conflict, Handler, MemoryStore, MemoryTransaction, Progress, Recovered,
    Recovery, RecoveryError, Store,
};
use tokio::{sync::watch, time::Instant};

use super::simulated_time::elapse;

/// The index, key and value of a change.
pub(super) type Seen = (u64, u64, Option<u64>);

/// Appends to a list, so that a lost or repeated change shows in the result.
#[derive(Default)]
pub(super) struct Recorder<const VERSION: u32 = 1> {
    pub(super) seen: Vec<Seen>,
    /// The simulated time that each change takes.
    pub(super) delay: Duration,
    pub(super) fails_in_pre_finalize: bool,
    /// The number of changes at the last save.
    pub(super) committed: watch::Sender<usize>,
}

impl<const VERSION: u32> Handler for Recorder<VERSION> {
    type Transaction = MemoryTransaction;
    const NAME: &'static str = "recorder";
    const VERSION: u32 = VERSION;

    async fn load(&mut self, transaction: &mut MemoryTransaction) -> Result<(), BoxError> {
        self.seen = seen_in(transaction);
        Ok(())
    }

    async fn handle_change(&mut self, change: &Change) -> Result<(), BoxError> {
        if !self.delay.is_zero() {
            elapse(self.delay).await;
        }
        let index = change.cursor().index.0;
        self.seen.push((index, change.key()?, change.value()?));
        Ok(())
    }

    async fn save(&mut self, transaction: &mut MemoryTransaction) -> Result<(), BoxError> {
        transaction.insert("seen".to_owned(), serde_json::to_vec(&self.seen)?);
        Ok(())
    }

    fn saved(&mut self) {
        self.committed.send_replace(self.seen.len());
    }

    async fn pre_finalize(&mut self) -> Result<(), BoxError> {
        match self.fails_in_pre_finalize {
            true => Err("stopped in pre_finalize".into()),
            false => Ok(()),
        }
    }

    async fn finalize(&mut self, transaction: &mut MemoryTransaction) -> Result<(), BoxError> {
        transaction.entry("finalized".into()).or_default().push(1);
        Ok(())
    }

    async fn reset(&mut self, transaction: &mut MemoryTransaction) -> Result<(), BoxError> {
        transaction.retain(|key, _| key != "seen" && key != "finalized");
        Ok(())
    }
}

fn seen_in(contents: &MemoryTransaction) -> Vec<Seen> {
    let stored = contents.get("seen");
    stored.map_or(Vec::new(), |it| serde_json::from_slice(it).unwrap())
}

/// A database in memory whose commits can fail. Commits are counted from 0.
#[derive(Clone, Default)]
pub(super) struct Database {
    pub(super) memory: MemoryStore,
    /// The time of each attempt to commit.
    pub(super) commits: Vec<Instant>,
    /// The commit that fails, and whether it takes effect first.
    pub(super) crash: Option<(usize, bool)>,
    pub(super) conflicts: Range<usize>,
    /// What another run commits instead of the first conflicting commit.
    pub(super) rival: Option<MemoryStore>,
}

impl Database {
    pub(super) fn seen(&self) -> Vec<Seen> {
        seen_in(self.memory.contents())
    }

    /// Returns how often `finalize` has taken effect.
    pub(super) fn finalized(&self) -> usize {
        self.memory.contents().get("finalized").map_or(0, Vec::len)
    }

    pub(super) async fn run(&mut self, recovery: Recovery) -> Result<Recovered, RecoveryError> {
        recovery.run(&mut Recorder::<1>::default(), self).await
    }

    /// Runs a recovery, and returns its progress as well.
    pub(super) async fn watch(
        &mut self,
        recovery: Recovery,
        handler: &mut Recorder,
    ) -> (Result<Recovered, RecoveryError>, Vec<Progress>) {
        let progress = recovery.progress().collect();
        tokio::join!(recovery.run(handler, self), progress)
    }
}

impl Store for Database {
    type Transaction = MemoryTransaction;

    async fn begin(&mut self) -> Result<MemoryTransaction, BoxError> {
        // A reader of the progress gets a turn before every transaction.
        tokio::task::yield_now().await;
        self.memory.begin().await
    }

    async fn get(
        &mut self,
        transaction: &mut MemoryTransaction,
        key: &str,
    ) -> Result<Option<Vec<u8>>, BoxError> {
        self.memory.get(transaction, key).await
    }

    async fn set(
        &mut self,
        transaction: &mut MemoryTransaction,
        key: &str,
        value: Option<&[u8]>,
    ) -> Result<(), BoxError> {
        self.memory.set(transaction, key, value).await
    }

    async fn commit(&mut self, transaction: MemoryTransaction) -> Result<(), BoxError> {
        let number = self.commits.len();
        self.commits.push(Instant::now());
        if self.conflicts.contains(&number) {
            if let Some(rival) = self.rival.take() {
                self.memory = rival;
            }
            return Err(Conflict.into());
        }
        if self.crash != Some((number, false)) {
            self.memory.commit(transaction).await?;
        }
        match self.crash.is_some_and(|(at, _)| at == number) {
            true => Err("crashed".into()),
            false => Ok(()),
        }
    }
}

/// Runs a recovery on a new database, and returns the changes that it delivered.
pub(super) async fn recover(recovery: Recovery) -> Result<Vec<Seen>, RecoveryError> {
    let mut database = Database::default();
    database.run(recovery).await?;
    assert_eq!(database.finalized(), 1);
    Ok(database.seen())
}
