//! The state that the tasks of one history's backup share, and the loop that runs a worker.

use std::{
    hash::{BuildHasher, RandomState},
    io,
    sync::{Arc, OnceLock},
    time::Duration,
};

use chrono::{DateTime, Utc};
use quorate_backup::{Position, StoreError, Writer};
use quorate_core::{GenesisId, Index};
use quorate_net::with_causes;
use tokio::{sync::watch, task::spawn_blocking, time::sleep};

use super::{Context, configurations, marks::Marks, segments, snapshots};
use crate::{
    backup::status::{BackupFailure, BackupRole},
    base::clock,
    limits::{BACKUP_BACKOFF, BACKUP_POLL},
    mailbox::tap::{Forked, GroupState, Polled},
};

/// A task that can fail.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Task {
    Lease,
    Configurations,
    Segments,
    Snapshots,
}

pub(super) const WORKERS: [Task; 3] = [Task::Configurations, Task::Segments, Task::Snapshots];

/// The reason why a step failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum StepError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("cannot serialize the state for a snapshot")]
    State(#[source] io::Error),
}

/// The backup of one history on this peer.
pub(super) struct Session {
    pub(super) context: Arc<Context>,
    pub(super) genesis: GenesisId,
    /// Set once the store has been opened.
    pub(super) writer: OnceLock<Writer>,
    /// Every poll changes the state, which wakes the workers.
    pub(super) state: watch::Sender<State>,
}

/// What the poll and the tasks tell each other.
pub(super) struct State {
    pub(super) group: GroupState,
    /// Whether the last poll found a usable state. If not, `group` is older.
    pub(super) usable: bool,
    pub(super) role: BackupRole,
    /// The configuration records up to this index are stored.
    pub(super) configured: Index,
    pub(super) marks: Marks,
    /// The newest fork at a multiple of the snapshot interval that is not stored, and its time.
    pub(super) boundary: Option<(Forked, DateTime<Utc>)>,
    /// The current failure of each [`Task`].
    pub(super) failures: [Option<BackupFailure>; 4],
}

impl Session {
    pub(super) fn new(context: &Arc<Context>, group: GroupState) -> Self {
        Self {
            context: Arc::clone(context),
            genesis: group.genesis,
            writer: OnceLock::new(),
            state: watch::Sender::new(State {
                group,
                usable: true,
                role: BackupRole::Starting,
                configured: Index(0),
                marks: Marks::default(),
                boundary: None,
                failures: Default::default(),
            }),
        }
    }

    pub(super) fn group(&self) -> GroupState {
        self.state.borrow().group
    }

    /// Returns the index after which the log must keep its entries.
    pub(super) fn held(&self) -> Index {
        let base = self.group().base;
        let position = self.writer.get().map(Writer::position);
        position.and_then(|it| resume(&it, base)).unwrap_or(base)
    }

    /// Takes the result of a poll, and drops what the store no longer needs.
    pub(super) fn observe(&self, polled: Option<Polled>) {
        let position = self.writer.get().map(Writer::position);
        let now = clock::today();
        self.state.send_modify(|state| {
            state.usable = polled.is_some();
            if let Some(Polled { group, boundary }) = polled {
                state.group = group;
                state.marks.push(group.applied, now);
                if let Some(forked) = boundary {
                    free(state.boundary.replace((forked, now)));
                }
            }
            if let Some(position) = position {
                let stored = position.log.min(position.restorable);
                state.marks.forget(stored.unwrap_or_default());
                let is_stored = |it: &Forked| Some(it.fork.anchor.index) <= position.snapshot;
                free(state.boundary.take_if(|(forked, _)| is_stored(forked)));
            }
        });
    }

    /// Repeats a worker's step while this member is the writer.
    pub(super) async fn work(self: Arc<Self>, task: Task) {
        let mut changes = self.state.subscribe();
        let mut backoff = Backoff::default();
        loop {
            let writes = changes.borrow_and_update().role == BackupRole::Writer;
            let step = match (self.writer.get().filter(|_| writes), task) {
                (None, _) | (_, Task::Lease) => Ok(false),
                (Some(writer), Task::Configurations) => configurations::step(&self, writer).await,
                (Some(writer), Task::Segments) => segments::step(&self, writer).await,
                (Some(writer), Task::Snapshots) => snapshots::step(&self, writer).await,
            };
            match step {
                Ok(progressed) => {
                    backoff = Backoff::default();
                    self.succeeded(task);
                    if !progressed && changes.changed().await.is_err() {
                        return;
                    }
                }
                // The lease task finds out who writes now.
                Err(StepError::Store(StoreError::Fenced)) => sleep(BACKUP_POLL).await,
                Err(error) => {
                    self.failed(task, &error);
                    sleep(backoff.next()).await;
                }
            }
        }
    }

    pub(super) fn failed(&self, task: Task, error: &StepError) {
        let failure = BackupFailure {
            at: clock::today(),
            text: match error {
                StepError::Store(cause) => format!("{}; {}", with_causes(cause), cause.hint()),
                StepError::State(_) => with_causes(error),
            },
        };
        let mut is_new = false;
        self.state.send_modify(|state| {
            is_new = state.failures.iter().all(Option::is_none);
            state.failures[task as usize] = Some(failure.clone());
        });
        self.context.show_failure(&failure, is_new);
    }

    pub(super) fn succeeded(&self, task: Task) {
        let mut recovered = false;
        self.state.send_if_modified(|state| {
            recovered = state.failures[task as usize].take().is_some()
                && state.failures.iter().all(Option::is_none);
            false
        });
        if recovered {
            self.context.show_recovery();
        }
    }
}

/// Returns the index after which the next segment starts, given a local log that starts after
/// `base`. Returns `None` if only a new snapshot can connect that log to the store.
pub(super) fn resume(position: &Position, base: Index) -> Option<Index> {
    let starts = [Some(position.log.unwrap_or_default()), position.snapshot];
    starts.into_iter().flatten().find(|index| *index >= base)
}

/// Drops a value on a blocking thread, because freeing a state is O(state size).
pub(super) fn free<T: Send + 'static>(value: Option<T>) {
    if let Some(value) = value {
        drop(spawn_blocking(move || drop(value)));
    }
}

/// Exponential backoff with jitter.
#[derive(Debug, Default)]
pub(super) struct Backoff(Duration);

impl Backoff {
    pub(super) fn next(&mut self) -> Duration {
        self.0 = (self.0 * 2).clamp(BACKUP_POLL, BACKUP_BACKOFF);
        let percent = 50 + RandomState::new().hash_one(()) % 51;
        self.0 * percent as u32 / 100
    }
}
