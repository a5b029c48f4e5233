//! Executes the log's file requests: on the disk thread, or in a task of a simulated host.

use std::{
    io,
    sync::{
        Arc, Mutex,
        mpsc::{self as std_mpsc, RecvTimeoutError},
    },
    thread,
    time::Duration,
};

use quorate_env::unstable::{self as env, Locked as _};
use quorate_store::{FileOp, FileOpId, FileRequest, FileResult};
use tokio::{
    sync::mpsc,
    time::{sleep, timeout},
};

use super::monitor::SpaceMonitor;
use crate::{
    data_dir::{DirLock, inventory::Inventory},
    driver::discovery::own_record::GuardWrite,
    limits::DISK_MESSAGES,
};

pub(super) type Results = Vec<(FileOpId, FileResult)>;

/// The most milliseconds that a simulated disk takes before, and again after, a batch of requests.
const SIMULATED_DELAY: u64 = 2;

/// The driver's end of the queue of requests. Dropping it ends the worker.
#[derive(Debug)]
pub(super) enum Requests {
    Thread(std_mpsc::SyncSender<(Vec<FileRequest>, InFlight)>),
    Task(mpsc::Sender<Vec<FileRequest>>),
}

impl Requests {
    /// Queues requests. Returns them if the queue is full.
    pub(super) fn try_send(&self, files: Vec<FileRequest>) -> Vec<FileRequest> {
        match self {
            Self::Thread(queue) => match queue.try_send((files, InFlight::begin())) {
                Err(std_mpsc::TrySendError::Full((files, _))) => files,
                _ => Vec::new(),
            },
            Self::Task(queue) => match queue.try_send(files) {
                Err(mpsc::error::TrySendError::Full(files)) => files,
                _ => Vec::new(),
            },
        }
    }
}

/// Keeps the paused clock of a test from advancing while the disk thread has work. tokio knows
/// only of its own blocking threads.
#[derive(Debug)]
pub(super) struct InFlight {
    #[cfg(test)]
    _done: std_mpsc::SyncSender<()>,
}

impl InFlight {
    #[cfg(not(test))]
    fn begin() -> Self {
        Self {}
    }

    #[cfg(test)]
    fn begin() -> Self {
        let (_done, ended) = std_mpsc::sync_channel(0);
        drop(tokio::task::spawn_blocking(move || ended.recv()));
        Self { _done }
    }
}

/// The changes of bootstrap guards that precede the next requests: a few for each history.
#[derive(Clone, Debug, Default)]
pub(super) struct Guards(Arc<Mutex<Vec<GuardWrite>>>);

impl Guards {
    pub(super) fn push(&self, guard: GuardWrite) {
        self.0.locked().push(guard);
    }

    fn execute(&self) {
        // The driver takes the lock too, so it is not held while the disk works.
        let pending = std::mem::take(&mut *self.0.locked());
        for guard in pending {
            guard.execute();
        }
    }
}

/// The files of one data directory.
pub(super) struct Worker {
    pub(super) guards: Guards,
    pub(super) files: Inventory,
    pub(super) monitor: SpaceMonitor,
    pub(super) _lock: Arc<DirLock>,
}

impl Worker {
    /// Starts to execute requests. `told` closes when the last one is done.
    pub(super) fn start(self, told: mpsc::Sender<Results>) -> io::Result<Requests> {
        if env::is_simulated() {
            let (requests, asked) = mpsc::channel(DISK_MESSAGES);
            tokio::spawn(self.run_as_task(asked, told));
            return Ok(Requests::Task(requests));
        }
        let (requests, asked) = std_mpsc::sync_channel(DISK_MESSAGES);
        let thread = thread::Builder::new().name("quorate-disk".to_owned());
        thread.spawn(move || self.run(&asked, &told))?;
        Ok(Requests::Thread(requests))
    }

    fn run(
        mut self,
        asked: &std_mpsc::Receiver<(Vec<FileRequest>, InFlight)>,
        told: &mpsc::Sender<Results>,
    ) {
        loop {
            let (requests, _in_flight) = match asked.recv_timeout(self.monitor.period()) {
                Ok((requests, in_flight)) => (requests, Some(in_flight)),
                Err(RecvTimeoutError::Timeout) => (Vec::new(), None),
                Err(RecvTimeoutError::Disconnected) => return,
            };
            // The remaining requests are executed even if the driver has stopped.
            self.execute(requests, |results| {
                told.blocking_send(results).unwrap_or_default();
            });
        }
    }

    async fn run_as_task(
        mut self,
        mut asked: mpsc::Receiver<Vec<FileRequest>>,
        told: mpsc::Sender<Results>,
    ) {
        let delay = || sleep(Duration::from_millis(env::random() % (SIMULATED_DELAY + 1)));
        loop {
            let requests = timeout(self.monitor.period(), asked.recv()).await;
            let Some(requests) = requests.unwrap_or(Some(Vec::new())) else {
                // The directory must be free when the driver sees the end of the results.
                return drop(self);
            };
            let mut batches = Vec::new();
            delay().await;
            self.execute(requests, |results| batches.push(results));
            delay().await;
            for results in batches {
                told.send(results).await.unwrap_or_default();
            }
        }
    }

    /// Returns true if the free space has changed. A lost directory must not get a new ballast.
    fn measure(&mut self) -> bool {
        !self.files.watch().is_lost() && self.monitor.update()
    }

    /// Executes requests in order, and passes on their results after each fsync and at the end.
    fn execute(&mut self, requests: Vec<FileRequest>, mut tell: impl FnMut(Results)) {
        self.guards.execute();
        let mut results = Vec::with_capacity(requests.len());
        for request in requests {
            let synced = matches!(request.op, FileOp::Sync { .. });
            self.monitor.note_request(&request.op);
            let (id, result) = self.files.execute(request);
            self.monitor.note_result(&result);
            results.push((id, result));
            if synced {
                // The space that a write took must be known when the write is reported.
                self.measure();
                tell(std::mem::take(&mut results));
            }
        }
        // An empty message wakes the driver for a loss, or for a new measurement.
        if self.files.update() || self.measure() || !results.is_empty() {
            tell(results);
        }
    }
}
