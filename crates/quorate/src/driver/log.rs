//! The peer's log, as the driver sees it: in memory, or on the disk of a data directory.
//!
//! In memory mode this module has nothing to do. The core holds the entries, and an entry is
//! durable as long as the running processes of a majority hold it.
//!
//! On disk, the store (`quorate-store`) turns operations into file requests. One thread per data
//! directory executes them in order, and returns the results through a queue that wakes the driver.
//! The thread returns results after each fsync, so a durable write is reported before the next
//! write starts.
//!
//! The thread exits once the driver has dropped its end of the queue and all requests are done.
//! Only then is the directory's lock released, so no other process opens a directory that is still
//! being written.
//!
//! One thread suffices, because writes are ordered and fsync blocks. In memory mode a write
//! completes at once; writing to in-memory files instead is a third slower.

mod monitor;
mod worker;

use std::{path::PathBuf, sync::Arc};

use quorate_core::{Boot, Cursor, DiskOp, GenesisId, GroupId, Member, Time};
use quorate_store::{
    DiskCompletion, Store, StoreEffects, StoreTimer, limits::segment_bytes, unstable::StoredLog,
};
use tokio::sync::{mpsc, oneshot, watch};

use super::discovery::own_record::GuardWrite;
use crate::{
    data_dir::{
        DirLock, LOG, RealFiles,
        inventory::{DirWatch, Inventory},
        volume::Volume,
    },
    limits::DISK_MESSAGES,
    model::evicted_log::LogFiles,
};
use monitor::SpaceMonitor;
use worker::{Guards, Requests, Results, Worker};

/// The peer's log.
#[derive(Debug)]
pub(crate) enum Log {
    /// In memory, and lost when the process exits.
    Memory,
    /// On a disk.
    Disk(Box<DiskLog>),
}

/// A log on a disk.
#[derive(Debug)]
pub(crate) struct DiskLog {
    path: PathBuf,
    store: Store,
    effects: StoreEffects,
    requests: Option<Requests>,
    results: mpsc::Receiver<Results>,
    /// The results that [`Log::ready`] took from the queue when it woke the driver.
    first: Option<Results>,
    timer: StoreTimer,
    /// Whether a disk failure has been logged.
    failed: bool,
    watch: Arc<DirWatch>,
    has_reported_loss: bool,
    guards: Guards,
    /// The free bytes on the volume, as the disk thread has last measured them.
    free: watch::Receiver<Option<u64>>,
    /// The value that the core was last told.
    reported_free: Option<u64>,
}

impl Log {
    /// Submits operations as one batch, and appends the finished ones to `done`.
    pub(super) fn submit_all(
        &mut self,
        ops: impl IntoIterator<Item = DiskOp>,
        now: Time,
        done: &mut Vec<DiskCompletion>,
    ) {
        match self {
            Self::Memory => done.extend(ops.into_iter().map(|op| {
                let (id, result) = (op.id, Ok(()));
                DiskCompletion { id, result }
            })),
            Self::Disk(log) => {
                log.store.submit_all(ops, &mut log.effects);
                log.pass_on(now, done);
            }
        }
    }

    /// Stores the latest boots of other members; see [`Store::remember`].
    pub(super) fn remember(&mut self, boots: Vec<(Member, Boot)>) {
        if let Self::Disk(log) = self {
            log.store.remember(boots, &mut log.effects);
        }
    }

    /// Ends the incarnation; see [`Store::end_incarnation`].
    pub(super) fn end_incarnation(&mut self) {
        if let Self::Disk(log) = self {
            log.store.end_incarnation(&mut log.effects);
        }
    }

    /// Takes the groups whose logs should be copied forward, so that old segments can be removed.
    pub(super) fn take_cold(&mut self) -> Vec<GroupId> {
        match self {
            Self::Memory => Vec::new(),
            Self::Disk(log) => std::mem::take(&mut log.effects.cold),
        }
    }

    /// Returns the files with a group's entries up to `upto`, which are durable.
    pub(super) fn files(
        &self,
        group: GroupId,
        genesis: GenesisId,
        upto: Cursor,
    ) -> Option<LogFiles> {
        let Self::Disk(log) = self else {
            return None;
        };
        Some(LogFiles {
            directory: log.path.join(LOG),
            places: StoredLog::of(&log.store, group),
            genesis,
            upto,
        })
    }

    /// Returns true if file requests are waiting to be sent to the disk thread.
    pub(super) fn has_more(&self) -> bool {
        matches!(self, Self::Disk(log) if !log.effects.files.is_empty())
    }

    /// Processes the disk thread's results and the store's timers.
    pub(super) fn work(&mut self, now: Time, done: &mut Vec<DiskCompletion>) {
        if let Self::Disk(log) = self {
            log.work(now, done);
        }
    }

    /// Returns true once, after the log's files have left the data directory.
    pub(super) fn take_loss(&mut self) -> bool {
        let Self::Disk(log) = self else {
            return false;
        };
        log.watch.is_lost() && !std::mem::replace(&mut log.has_reported_loss, true)
    }

    /// Makes the disk thread look for all files now. In memory mode, `reply` is dropped.
    pub(super) fn check_files(&self, reply: oneshot::Sender<bool>) {
        if let Self::Disk(log) = self {
            log.watch.request_check(reply);
            log.wake();
        }
    }

    /// Makes the disk thread change a bootstrap guard before it executes any later operation.
    pub(super) fn write_guard(&self, guard: Option<GuardWrite>) {
        if let Self::Disk(log) = self
            && let Some(guard) = guard
        {
            log.guards.push(guard);
            log.wake();
        }
    }

    /// Returns the watch on the data directory, which reports nothing in memory mode.
    pub(super) fn watch(&self) -> Arc<DirWatch> {
        match self {
            Self::Memory => Arc::default(),
            Self::Disk(log) => Arc::clone(&log.watch),
        }
    }

    /// Returns whether the disk has space, if that has changed since the last call.
    pub(super) fn space(&mut self) -> Option<bool> {
        let Self::Disk(log) = self else {
            return None;
        };
        log.timer.take_space_change(&log.store)
    }

    /// Returns true if [`Self::take_free_space`] has a value. A turn may already have taken the
    /// message that announced it.
    pub(super) fn has_new_free_space(&self) -> bool {
        matches!(self, Self::Disk(log) if log.reported_free != Some(log.free_space()))
    }

    /// Returns the free bytes on the volume if they have changed since the last call, and sizes the
    /// log's segments by them.
    pub(super) fn take_free_space(&mut self) -> Option<u64> {
        let Self::Disk(log) = self else {
            return None;
        };
        let free = log.free_space();
        if log.reported_free.replace(free) == Some(free) {
            return None;
        }
        log.store.set_segment_bytes(segment_bytes(free));
        Some(free)
    }

    /// Returns the time at which [`Self::work`] is next due.
    pub(super) fn deadline(&self) -> Option<Time> {
        match self {
            Self::Memory => None,
            Self::Disk(log) => log.timer.deadline(),
        }
    }

    /// Waits until the disk thread has results. Never completes in memory mode. Cancel-safe.
    pub(super) async fn ready(&mut self) {
        let results = match self {
            Self::Memory => None,
            Self::Disk(log) if log.first.is_some() => return,
            Self::Disk(log) => log.results.recv().await,
        };
        match (self, results) {
            (Self::Disk(log), Some(results)) => log.first = Some(results),
            (Self::Disk(log), None) => {
                // Pending operations never complete, as with a disk that hangs.
                if !std::mem::replace(&mut log.failed, true) {
                    let path = log.path.display();
                    tracing::error!(target: "quorate::disk", %path, "the disk thread has exited");
                }
                std::future::pending().await
            }
            _ => std::future::pending().await,
        }
    }

    /// Finishes the pending writes, seals the log, and releases the directory.
    pub(super) async fn close(&mut self, now: Time) {
        let Self::Disk(log) = self else {
            return;
        };
        let mut done = Vec::new();
        log.pass_on(now, &mut done);
        loop {
            if log.store.needs_seal() {
                log.store.seal(&mut log.effects);
            }
            log.pass_on(now, &mut done);
            let hopeless = log.store.failure().is_some() || log.store.is_short_of_space();
            if log.store.is_idle() || hopeless {
                break;
            }
            let Some(results) = log.results.recv().await else {
                break;
            };
            log.take(&results);
        }
        log.requests = None;
        // The channel closes when the thread exits.
        while log.results.recv().await.is_some() {}
    }
}

impl DiskLog {
    /// Starts the thread that executes the requests of `store` on `files`. Blocks.
    pub(crate) fn start(
        path: PathBuf,
        store: Store,
        files: RealFiles,
        volume: Volume,
        lock: Arc<DirLock>,
    ) -> std::io::Result<Self> {
        let (told, results) = mpsc::channel(DISK_MESSAGES);
        let (monitor, free) = SpaceMonitor::new(volume);
        let files = Inventory::new(&path, files)?;
        let watch = Arc::clone(files.watch());
        let guards = Guards::default();
        let worker = Worker {
            guards: guards.clone(),
            files,
            monitor,
            _lock: lock,
        };
        let requests = worker.start(told)?;
        Ok(Self {
            path,
            store,
            effects: StoreEffects::default(),
            requests: Some(requests),
            results,
            first: None,
            timer: StoreTimer::default(),
            failed: false,
            watch,
            has_reported_loss: false,
            guards,
            free,
            reported_free: None,
        })
    }

    /// Wakes the disk thread with an empty batch. With a full queue, the thread is awake already.
    fn wake(&self) {
        if let Some(requests) = &self.requests {
            requests.try_send(Vec::new());
        }
    }

    fn work(&mut self, now: Time, done: &mut Vec<DiskCompletion>) {
        let mut next = self.first.take().or_else(|| self.results.try_recv().ok());
        while let Some(results) = next {
            self.take(&results);
            next = self.results.try_recv().ok();
        }
        self.timer.tick(now, &mut self.store, &mut self.effects);
        self.pass_on(now, done);
    }

    /// Returns the free bytes on the volume. Unknown space counts as unlimited.
    fn free_space(&self) -> u64 {
        self.free.borrow().unwrap_or(u64::MAX)
    }

    fn take(&mut self, results: &Results) {
        for (id, result) in results {
            self.timer.completed(*id);
            self.store.completed(*id, result, &mut self.effects);
        }
    }

    /// Passes requests to the thread and completions to the driver, and updates the timer.
    fn pass_on(&mut self, now: Time, done: &mut Vec<DiskCompletion>) {
        done.append(&mut self.effects.done);
        if !self.effects.files.is_empty()
            && let Some(requests) = &self.requests
        {
            let files = std::mem::take(&mut self.effects.files);
            // The store waits for results before it asks for more, so the queue is never full for
            // long. Requests that do not fit are sent after the next results.
            self.effects.files = requests.try_send(files);
        }
        self.timer.update(now, &self.store);
        let has_failed = self.store.failure().is_some() && !self.watch.is_lost();
        if has_failed && !std::mem::replace(&mut self.failed, true) {
            let path = self.path.display();
            tracing::error!(
                target: "quorate::disk",
                %path,
                "a disk write failed, and the latest writes may not be durable; this peer has \
                 stopped serving its groups: check the disk, then restart the peer"
            );
        }
    }
}
