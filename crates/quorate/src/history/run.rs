//! Passes a history to the handler, and decides when to save.
//!
//! Invariant: whenever a save starts, the handler has received exactly what the record says.

use std::{pin::pin, time::Duration};

use futures::{FutureExt as _, Stream, StreamExt as _};
use quorate_state::View;
use tokio::time::{Instant, timeout_at};

use super::{
    change::{Command, Update},
    error::RecoveryError,
    handler::{Handler, Segment},
    items::{Item, Items},
    journal::{Journal, Step},
    limits::SAVE_BYTES,
    progress::Phase,
    record::{ItemCount, Record, Stage},
    replay::ReplayingReplica,
    retry::Task,
    sources::Options,
    store::Store,
};

/// One run of a recovery.
pub(super) struct Run<'a, 'b, H, S> {
    journal: &'a mut Journal<'b, H, S>,
    options: &'a Options,
    record: Record,
    /// The record of the last save.
    saved: Record,
    interval: Duration,
    due: Instant,
    /// The bytes that the handler has received since the last save.
    unsaved_bytes: usize,
}

impl<'a, 'b, S: Store, H: Handler<Transaction = S::Transaction>> Run<'a, 'b, H, S> {
    pub(super) fn new(
        journal: &'a mut Journal<'b, H, S>,
        options: &'a Options,
        record: Record,
        interval: Duration,
    ) -> Self {
        Self {
            journal,
            options,
            saved: record.clone(),
            record,
            interval,
            due: Instant::now() + interval,
            unsaved_bytes: 0,
        }
    }

    /// Handles everything up to the end. `replay` stands at the record's position.
    pub(super) async fn replay(
        &mut self,
        mut replay: ReplayingReplica,
    ) -> Result<(), RecoveryError> {
        // The first save stores the end, before the handler receives anything.
        self.save().await?;
        self.options.retry.reporter.enter(Phase::Running);
        if self.record.stage != Stage::Log {
            self.handle_snapshot(&mut replay).await?;
        }
        while let Some(commands) = self.fetch(&mut replay).await? {
            self.handle_commands(&commands).await?;
            self.record.position.cursor = replay.applied();
            self.save_if_due().await?;
        }
        self.save_if_changed().await
    }

    /// Finalizes, and returns the record of the marker.
    pub(super) async fn finalize(mut self) -> Result<Record, RecoveryError> {
        self.options.retry.reporter.enter(Phase::Finalizing);
        let prepared = self.journal.handler.pre_finalize().await;
        prepared.map_err(RecoveryError::Handler)?;
        self.save().await?;
        self.record.items = None;
        self.journal.execute(Step::Finalize(&self.record)).await?;
        Ok(self.record)
    }

    /// Handles live updates until they end, and saves whenever no update is waiting.
    pub(super) async fn follow(
        mut self,
        mut updates: impl Stream<Item = Result<Update, RecoveryError>> + Unpin,
    ) -> Result<(), RecoveryError> {
        loop {
            let next = match updates.next().now_or_never() {
                Some(next) => next,
                None => {
                    self.save_if_changed().await?;
                    updates.next().await
                }
            };
            let update = match next {
                Some(Ok(update)) => update,
                Some(Err(error)) => return self.save_if_changed().await.and(Err(error)),
                None => return self.save_if_changed().await,
            };
            for change in &update.changes {
                let handled = self.journal.handler.handle_change(change).await;
                handled.map_err(RecoveryError::Handler)?;
                self.unsaved_bytes += change.size();
            }
            self.record.position = update.position;
            self.save_if_due().await?;
        }
    }

    /// Waits for the next commands. A slow or failed source does not keep earlier work unsaved.
    async fn fetch(
        &mut self,
        replay: &mut ReplayingReplica,
    ) -> Result<Option<Vec<Command>>, RecoveryError> {
        let mut next = pin!(replay.next());
        let next = match timeout_at(self.due, &mut next).await {
            Ok(next) => next,
            Err(_) => {
                self.save_if_changed().await?;
                next.await
            }
        };
        if next.is_err() {
            self.save_if_changed().await?;
        }
        next
    }

    async fn handle_commands(&mut self, mut commands: &[Command]) -> Result<(), RecoveryError> {
        while !commands.is_empty() {
            let mut segment = Segment::new(commands, self.due);
            let handled = self.journal.handler.handle_segment(&mut segment).await;
            handled.map_err(RecoveryError::Handler)?;
            let (taken, rest) = commands.split_at(segment.taken);
            let Some(last) = taken.last() else {
                let error = "`handle_segment` took no command from its segment";
                return Err(RecoveryError::Handler(error.into()));
            };
            self.record.position.cursor = last.cursor;
            self.unsaved_bytes += taken.iter().map(Command::size).sum::<usize>();
            commands = rest;
            self.save_if_due().await?;
        }
        Ok(())
    }

    async fn handle_snapshot(
        &mut self,
        replay: &mut ReplayingReplica,
    ) -> Result<(), RecoveryError> {
        let (tree, options) = (replay.state()?, self.options);
        let (cursor, prefix) = (replay.applied(), &options.scope.prefix);
        let in_collections = options.in_collections();
        let from = match &self.record.stage {
            Stage::Items(key) => key.clone(),
            _ => {
                let handled = self.journal.handler.handle_snapshot(View::new(&tree));
                handled.map_err(RecoveryError::Handler)?;
                let (tree, prefix) = (tree.clone(), prefix.clone());
                let counting = move || Items::new(&tree, cursor, in_collections).count(&prefix);
                let all = Task::blocking(counting).join().await?;
                self.record.items = Some(ItemCount { handled: 0, all });
                Vec::new()
            }
        };
        let items = Items::new(&tree, cursor, in_collections);
        for Item { change, hold } in items.under(prefix, &from) {
            if self.is_due() {
                self.record.stage = Stage::Items(change.raw.key.to_vec());
                self.save().await?;
            }
            for change in [change].into_iter().chain(hold) {
                let handled = self.journal.handler.handle_change(&change).await;
                handled.map_err(RecoveryError::Handler)?;
                self.unsaved_bytes += change.size();
            }
            if let Some(items) = &mut self.record.items {
                items.handled += 1;
            }
            // A handler that never waits would otherwise block the thread for the whole snapshot.
            tokio::task::coop::consume_budget().await;
        }
        self.record.stage = Stage::Log;
        self.save_if_due().await
    }

    fn is_due(&self) -> bool {
        Instant::now() >= self.due || self.unsaved_bytes >= SAVE_BYTES
    }

    async fn save_if_due(&mut self) -> Result<(), RecoveryError> {
        match self.is_due() {
            true => self.save_if_changed().await,
            false => Ok(()),
        }
    }

    async fn save_if_changed(&mut self) -> Result<(), RecoveryError> {
        match self.record == self.saved {
            true => Ok(()),
            false => self.save().await,
        }
    }

    async fn save(&mut self) -> Result<(), RecoveryError> {
        self.journal.execute(Step::Save(&self.record)).await?;
        self.saved = self.record.clone();
        (self.due, self.unsaved_bytes) = (Instant::now() + self.interval, 0);
        self.options.retry.reporter.saved(&self.record);
        Ok(())
    }
}
