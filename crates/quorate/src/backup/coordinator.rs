//! The backup coordinator: a poll of the group, a lease, and three workers.
//!
//! ```text
//! poll --> configuration records --> segments
//!                               \--> snapshots
//! ```
//!
//! The poll moves the hold on the log, collects time marks and forks, and publishes the status. It
//! never waits for the store. The lease task decides whether this member is the writer. Each worker
//! is a task that repeats one step, and each step derives its work from the store's position. A
//! retry, a restart and a takeover are therefore the same case.
//!
//! Invariants:
//!
//! - The configuration records up to an index are stored before any segment or snapshot that
//!   reaches that index.
//! - A member takes the lease only if the stored log is a prefix of its own ([`log_match`]).
//! - The entries just before a snapshot are stored before the snapshot, so that this check covers
//!   snapshots too.
//!
//! The coordinator runs on its own tasks. The driver only copies bounded ranges of the log, and
//! forks the state at multiples of the snapshot interval. The hold delays compaction up to a limit,
//! so a slow store causes a gap in the backup and never a blocked write.

mod audit;
mod configurations;
mod lease;
mod log_match;
mod marks;
mod report;
mod segments;
mod session;
mod snapshots;

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use quorate_core::Index;
use tokio::{
    sync::{Notify, oneshot, watch},
    task::JoinSet,
    time::timeout,
};

use self::session::Session;
use super::{options::BackupOptions, status::BackupStatus, tap};
use crate::{
    api::group::Group,
    limits::BACKUP_POLL,
    mailbox::{
        group_shared::GroupShared,
        shared::Shared,
        tap::{Hold, TapRequest},
    },
};

/// The state that outlives a history of the group, shared with the handle.
pub(super) struct Context {
    pub(super) shared: Arc<Shared>,
    pub(super) group: Arc<GroupShared>,
    /// The name of the group's state machine.
    machine: String,
    options: BackupOptions,
    pub(super) status: watch::Sender<BackupStatus>,
    /// Entries up to this index are uploaded without waiting for a full segment.
    flush_upto: AtomicU64,
    stopping: AtomicBool,
    /// Starts the next poll early.
    wake: Notify,
}

impl Context {
    pub(super) fn new<M>(group: &Group<M>, machine: &str, options: BackupOptions) -> Self {
        Self {
            shared: Arc::clone(&group.shared),
            group: Arc::clone(&group.group_shared),
            machine: machine.to_owned(),
            status: watch::Sender::new(BackupStatus {
                location: options.store.location().to_owned(),
                ..BackupStatus::default()
            }),
            options,
            flush_upto: AtomicU64::new(0),
            stopping: AtomicBool::new(false),
            wake: Notify::new(),
        }
    }

    pub(super) async fn ask<R>(
        &self,
        make: impl FnOnce(oneshot::Sender<R>) -> TapRequest,
    ) -> Option<R> {
        tap::ask(&self.shared, self.group.group, make).await
    }

    pub(super) fn flush(&self, upto: Index) {
        self.flush_upto.fetch_max(upto.0, Ordering::Relaxed);
        self.wake.notify_one();
    }

    pub(super) fn stop(&self) {
        self.stopping.store(true, Ordering::Relaxed);
        self.wake.notify_one();
    }

    fn has_ended(&self) -> bool {
        self.stopping.load(Ordering::Relaxed) || self.group.status.borrow().closed
    }
}

/// The backup of the group's current history. Dropping it aborts its tasks.
struct Running {
    session: Arc<Session>,
    tasks: JoinSet<()>,
}

impl Running {
    fn start(session: Session) -> Self {
        let session = Arc::new(session);
        let mut tasks = JoinSet::new();
        tasks.spawn(lease::run(Arc::clone(&session)));
        tasks.spawn(audit::run(Arc::clone(&session)));
        tasks.spawn(Arc::clone(&session).confirm_marks());
        for worker in session::WORKERS {
            tasks.spawn(Arc::clone(&session).work(worker));
        }
        Self { session, tasks }
    }

    async fn stop(mut self) {
        self.tasks.shutdown().await;
        lease::release(&self.session).await;
    }
}

/// Polls the group until the backup or the network is closed.
pub(super) async fn run(context: Arc<Context>) {
    let shortest = Duration::from_millis(10);
    let period = (context.options.max_lag / 4).clamp(shortest, BACKUP_POLL);
    let mut running: Option<Running> = None;
    // Stopping a history's backup waits for the store, which the poll must not do.
    let mut ending = JoinSet::new();
    while !context.has_ended() {
        let hold = Hold {
            after: running.as_ref().map_or(Index(0), |it| it.session.held()),
            bytes: context.options.held_bytes,
        };
        let polled = context.ask(|reply| TapRequest::Poll { hold, reply }).await;
        if let Some(group) = polled.as_ref().map(|polled| polled.group) {
            if let Some(old) = running.take_if(|it| it.session.genesis != group.genesis) {
                ending.spawn(old.stop());
            }
            running.get_or_insert_with(|| Running::start(Session::new(&context, group)));
        }
        if let Some(Running { session, .. }) = &running {
            session.observe(polled);
            context.show(session);
        }
        context.show_heartbeat();
        drop(timeout(period, context.wake.notified()).await);
    }
    if let Some(running) = running {
        running.stop().await;
    }
    context.show_stopped();
}
