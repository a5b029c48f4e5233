//! Stores how far each group is applied, off the driver task: at most once a second while that
//! changes, and when the peer stops. The task of an idle peer waits without a timer.

use std::sync::{Arc, Mutex};

use quorate_env::unstable::Locked as _;
use tokio::{
    sync::watch,
    task::{JoinHandle, spawn_blocking},
    time::sleep,
};

use crate::{
    base::clock::Clock,
    data_dir::applied::{AppliedFiles, Records},
    limits::APPLIED_INTERVAL,
    mailbox::shared::Shared,
};

/// The latest records, and the task that stores them.
#[derive(Debug)]
pub(super) struct AppliedStore {
    pub(super) latest: watch::Sender<Records>,
    is_durable: bool,
    writer: Writer,
    saver: JoinHandle<()>,
}

#[derive(Clone, Debug)]
struct Writer {
    /// `None` without a data directory, and once another peer may have locked the directory.
    files: Arc<Mutex<Option<AppliedFiles>>>,
    clock: Clock,
}

impl AppliedStore {
    pub(super) fn start(shared: &Shared, stored: Option<(AppliedFiles, Records)>) -> Self {
        let (files, records) = stored.unzip();
        let (latest, mut changes) = watch::channel(records.unwrap_or_default());
        let is_durable = files.is_some();
        let writer = Writer {
            files: Arc::new(Mutex::new(files)),
            clock: shared.clock,
        };
        let periodic = writer.clone();
        let saver = tokio::spawn(async move {
            let mut has_failed = false;
            while is_durable && changes.changed().await.is_ok() {
                let records = changes.borrow_and_update().clone();
                has_failed = !periodic.save(records, false, has_failed).await;
                sleep(APPLIED_INTERVAL).await;
            }
        });
        Self {
            latest,
            is_durable,
            writer,
            saver,
        }
    }

    /// Starts no further write, because the directory is no longer this peer's.
    pub(super) fn stop_saving(&mut self) {
        self.saver.abort();
        self.is_durable = false;
    }

    /// Makes the last write.
    pub(super) async fn close(&self) {
        self.saver.abort();
        let records = self.latest.borrow().clone();
        if self.is_durable && !records.is_empty() {
            self.writer.save(records, true, false).await;
        }
    }

    /// Prevents further writes, as a crash would. Blocks while a write is in progress.
    pub(super) fn abandon(&self) {
        self.saver.abort();
        *self.writer.files.locked() = None;
    }
}

impl Writer {
    /// Returns false after a failure, which is logged unless it `has_failed` before. The previous
    /// record then stays in effect, with its age.
    async fn save(&self, records: Records, is_last: bool, has_failed: bool) -> bool {
        let writer = self.clone();
        let saving = spawn_blocking(move || {
            let mut files = writer.files.locked();
            let save = |it: &mut AppliedFiles| it.save(&records, writer.clock.now());
            let saved = files.as_mut().map_or(Ok(()), save);
            files.take_if(|_| is_last);
            saved
        });
        let saved = saving.await.unwrap_or(Ok(()));
        if let (Err(error), false) = (&saved, has_failed) {
            tracing::warn!(target: "quorate::disk", %error, "cannot record the last known state");
        }
        saved.is_ok()
    }
}
