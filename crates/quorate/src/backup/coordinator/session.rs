//! The state that the tasks of one history's backup share, and the loop that runs a worker.

use std::{
    io,
    sync::{Arc, OnceLock},
    time::Duration,
};

use chrono::{DateTime, Utc};
use quorate_backup::{Position, StoreError, Writer};
use quorate_core::{Entry, GenesisId, Index, Time};
use quorate_env::unstable as env;
use quorate_net::with_causes;
use quorate_state::replica::salt;
use tokio::{
    sync::watch,
    task::spawn_blocking,
    time::{Instant, sleep},
};

use super::{Context, configurations, log_match::LogMatch, marks::Marks, segments, snapshots};
use crate::{
    api::read::{Read, Reading},
    backup::{
        status::{BackupFailure, BackupRole},
        tap,
    },
    base::clock,
    base::memory::Pressure,
    limits::{BACKUP_BACKOFF, BACKUP_MARK_DELAY, BACKUP_POLL},
    mailbox::tap::{Forked, GroupState, Polled},
    model::stall::{Stall, StallReason},
};

/// A task that can fail.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Task {
    Lease,
    Configurations,
    Segments,
    Snapshots,
    LogMatch,
    AuditNewest,
    AuditAll,
}

pub(super) const WORKERS: [Task; 3] = [Task::Configurations, Task::Segments, Task::Snapshots];

/// The reason why a step failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum StepError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("cannot serialize the state for a snapshot")]
    State(#[source] io::Error),
    #[error(
        "the group is NOT backed up: the store has entries up to index {} that the group does not \
         have, as after its directories were put back from a copy; to keep the group's state, \
         back up to a new location; to get the stored writes back, see `quorate restore --help`",
        .0.0
    )]
    Diverged(Index),
    #[error(
        "some points cannot be restored, because the store lacks at least {count} of their \
         objects; the first: {first}; turn off whatever deletes them, and once a later write has \
         caused a new snapshot, `quorate backup prune --keep-last 1` removes ALL older points"
    )]
    Unrestorable { count: usize, first: String },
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
    /// The driver's time of the leader's last message, and when a poll first reported that time.
    leader_heard: (Option<Time>, Instant),
    /// The newest fork at a multiple of the snapshot interval that is not stored, and its time.
    pub(super) boundary: Option<(Forked, DateTime<Utc>)>,
    /// The current failure of each [`Task`].
    pub(super) failures: [Option<BackupFailure>; 7],
    /// The result of the last comparison of the stored log with this member's.
    pub(super) log_match: LogMatch,
    /// The stored log may not be continued before this index, because it could not be compared.
    pub(super) resume_from: Index,
    /// The newest point is damaged until a snapshot at or after this index is stored.
    pub(super) repair_at: Option<Index>,
}

impl State {
    /// Returns the index after which this member's entries may be appended to the store.
    pub(super) fn base(&self) -> Index {
        self.group.base.max(self.resume_from)
    }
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
                leader_heard: (None, Instant::now()),
                boundary: None,
                failures: Default::default(),
                log_match: LogMatch::Unknown,
                resume_from: Index(0),
                repair_at: None,
            }),
        }
    }

    pub(super) fn group(&self) -> GroupState {
        self.state.borrow().group
    }

    pub(super) fn base(&self) -> Index {
        self.state.borrow().base()
    }

    /// Returns the index after which the log must keep its entries. The last stored segment stays
    /// too, and everything stays until it has been compared with the store.
    pub(super) fn held(&self) -> Index {
        let (base, log_match) = (self.group().base, self.state.borrow().log_match);
        let writer = self.writer.get().filter(|_| log_match == LogMatch::Same);
        let held = writer.map(Writer::position).and_then(|position| {
            let after = resume(&position, base)?;
            let tip = position.tip.filter(|tip| tip.last.index == after);
            Some(tip.map_or(after, |tip| Index(tip.first.index.0 - 1)))
        });
        held.unwrap_or(base).max(base)
    }

    /// Returns the first applied entries in `(after, upto]`; none if the log no longer has them.
    pub(super) async fn read_log(&self, after: Index, upto: Index) -> Vec<Entry> {
        let context = &self.context;
        let range = tap::read_log(&context.shared, context.group.group, after, upto).await;
        let range = range.filter(|range| range.genesis == self.genesis);
        range.map(|range| range.entries).unwrap_or_default()
    }

    /// Returns the applied index after a linearizable read, or `None` if no quorum confirms it.
    pub(super) async fn read_index(&self) -> Option<Index> {
        let context = &self.context;
        let limit = (context.options.lease_timeout / 5).clamp(BACKUP_MARK_DELAY, BACKUP_BACKOFF);
        let read = Reading::snapshot(&context.shared, &context.group, Read::Linearizable);
        let state = read.timeout(limit).await.ok()?;
        (state.tree().salt() == salt(self.genesis)).then(|| state.cursor().index)
    }

    /// Confirms that this member is up to date whenever its marks are in doubt.
    pub(super) async fn confirm_marks(self: Arc<Self>) {
        let mut changes = self.state.subscribe();
        while changes.changed().await.is_ok() {
            if changes.borrow_and_update().marks.is_confirmed() || !self.has_leader() {
                continue;
            }
            let began = Instant::now();
            if let Some(index) = self.read_index().await {
                let now = self.context.options.store.now();
                self.state
                    .send_modify(|state| state.marks.confirm(index, began, now));
            }
        }
    }

    fn has_leader(&self) -> bool {
        let status = self.context.group.status.borrow();
        let is_led = |stall: Stall| {
            use StallReason::{FullDisk, Lagging, SlowWrites, StuckVoters};
            matches!(stall.cause, FullDisk | Lagging | SlowWrites | StuckVoters)
        };
        status.leader.is_some() && status.stall().is_none_or(is_led)
    }

    /// Takes the result of a poll, and drops what the store no longer needs.
    pub(super) fn observe(&self, polled: Option<Polled>) {
        let position = self.writer.get().map(Writer::position);
        let now = self.context.options.store.now();
        let has_leader = polled.is_some() && self.has_leader();
        self.state.send_modify(|state| {
            state.usable = polled.is_some();
            if let Some(Polled {
                group,
                boundary,
                leader_heard,
            }) = polled
            {
                state.group = group;
                if group.leads || leader_heard != state.leader_heard.0 {
                    state.leader_heard = (leader_heard, Instant::now());
                }
                if let Some(forked) = boundary {
                    free(state.boundary.replace((forked, now)));
                }
            }
            if self.context.shared.memory.pressure() >= Pressure::Critical {
                // The log is stored without this fork, and a required snapshot takes a new one.
                free(state.boundary.take());
            }
            // A learner keeps its leader for long after the last message.
            let is_heard = state.leader_heard.1.elapsed() <= BACKUP_MARK_DELAY;
            state
                .marks
                .observe(state.group.applied, now, has_leader && is_heard);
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
                (Some(writer), Task::Configurations) => configurations::step(&self, writer).await,
                (Some(writer), Task::Segments) => segments::step(&self, writer).await,
                (Some(writer), Task::Snapshots) => snapshots::step(&self, writer).await,
                _ => Ok(false),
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
                _ => with_causes(error),
            },
        };
        self.state.send_modify(|state| {
            state.failures[task as usize] = Some(failure.clone());
        });
        self.context.show_failure(&failure);
    }

    pub(super) fn succeeded(&self, task: Task) {
        self.state.send_if_modified(|state| {
            state.failures[task as usize] = None;
            false
        });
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
        let percent = 50 + env::random() % 51;
        self.0 * percent as u32 / 100
    }
}
