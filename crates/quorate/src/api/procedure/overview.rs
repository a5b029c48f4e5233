//! The overview of procedures, queues and schedules that an operator sees.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, atomic::AtomicBool},
    time::Duration,
};

use quorate_env::unstable::Locked as _;
use quorate_state::collections::{self, Kind, QueueView};
use tokio::time::Instant;

use super::{
    Procedures,
    closure::Closure,
    delivery::{Record, record_of},
    failed_jobs::FAILED,
    migration::{self, MigrationRow},
    problems::starving,
    schedule::{LAST_RUNS, last_run},
    subject::Subject,
    timers,
    unhandled::{BlockedCalls, timer_queues},
};
use crate::{
    limits::BACKGROUND_TIMEOUT,
    model::{problem::Problem, snapshot::Snapshot},
};

/// The schedules of other peers that an overview lists.
const STORED_SCHEDULES: usize = 1_000;
/// The least delay at which a schedule is late. A failover takes less.
const LATE: Duration = Duration::from_secs(10);

/// The closures of this peer, and what was last found about them.
#[derive(Default)]
pub(super) struct Monitor {
    pub(super) closures: Mutex<Vec<Arc<Closure>>>,
    schedules: Mutex<BTreeMap<&'static str, Due>>,
    pub(super) problems: Mutex<Vec<Problem>>,
    pub(super) blocked_calls: Mutex<BlockedCalls>,
    pub(super) is_started: AtomicBool,
    /// Whether an unknown migration keeps this peer from running jobs and schedules.
    pub(super) is_outdated: AtomicBool,
}

struct Due {
    period: Duration,
    last_run: Option<u64>,
    /// When the next run is due, or when this peer first saw that it is overdue.
    at: Option<Instant>,
}

/// The procedures of this peer, and the schedules and queues of this peer or of the state.
#[derive(Debug)]
#[non_exhaustive]
pub struct Overview {
    /// The procedures.
    pub procedures: Vec<ProcedureRow>,
    /// The schedules.
    pub schedules: Vec<ScheduleRow>,
    /// The queues.
    pub queues: Vec<QueueRow>,
    /// The migrations.
    pub migrations: Vec<MigrationRow>,
}

/// A procedure, with its counts since this peer's start.
#[derive(Debug)]
#[non_exhaustive]
pub struct ProcedureRow {
    /// The name.
    pub name: String,
    /// The calls that have ended.
    pub calls: u64,
    /// The attempts that other writers have invalidated.
    pub conflicts: u64,
    /// Whether a call has recently run out of time because of other writers.
    pub is_starving: bool,
}

/// A schedule.
#[derive(Debug)]
#[non_exhaustive]
pub struct ScheduleRow {
    /// The name.
    pub name: String,
    /// The period, if this peer has the schedule.
    pub period: Option<Duration>,
    /// The last run, in milliseconds since the Unix epoch.
    pub last_run: Option<u64>,
    /// Whether the next run is overdue.
    pub is_late: bool,
    /// Why the latest attempt has failed.
    pub error: Option<String>,
}

/// A queue, with the number of its jobs in each state.
#[derive(Debug)]
#[non_exhaustive]
pub struct QueueRow {
    /// The name.
    pub name: String,
    /// The jobs that wait for a delay or a date.
    pub timers: u64,
    /// The jobs that wait for a worker.
    pub available: u64,
    /// The claimed jobs.
    pub running: u64,
    /// The jobs in `NAME.failed`.
    pub failed: u64,
}

/// Returns the overview; O(collections).
pub fn overview(procedures: &Procedures, state: &Snapshot) -> Overview {
    let monitor = &procedures.0.monitor;
    let closures = monitor.closures.locked().clone();
    let of_kind = |kind| closures.iter().filter(move |closure| closure.kind == kind);
    let names = |kind| BTreeSet::from_iter(of_kind(kind).map(|closure| closure.name.to_owned()));
    let (mut schedules, mut queues) = (names("schedule"), names("job"));
    let stored = state.iter::<String, u64>(LAST_RUNS.name()).flatten();
    schedules.extend(stored.take(STORED_SCHEDULES).map(|(name, _)| name));
    queues.extend(timer_queues(state));
    for collection in collections::list(state.state()) {
        let name = collection.name.strip_suffix(FAILED);
        queues.extend(
            name.filter(|_| collection.kind == Kind::Queue)
                .map(str::to_owned),
        );
    }
    Overview {
        procedures: of_kind("call")
            .map(|closure| procedure_row(closure))
            .collect(),
        schedules: schedules
            .iter()
            .map(|name| monitor.schedule_row(state, name))
            .collect(),
        queues: queues.iter().map(|name| queue_row(state, name)).collect(),
        migrations: migration::rows(&procedures.0.group.group_shared, state),
    }
}

fn procedure_row(closure: &Closure) -> ProcedureRow {
    let is_starving = starving(closure).is_some();
    let statistics = closure.statistics.locked();
    ProcedureRow {
        name: closure.name.to_owned(),
        calls: statistics.calls,
        conflicts: statistics.conflicts,
        is_starving,
    }
}

pub(super) fn queue_row(state: &Snapshot, name: &str) -> QueueRow {
    let queue = QueueView::new(state.state(), name);
    let available = queue.as_ref().map_or(0, QueueView::available);
    let running = queue.as_ref().map_or(0, QueueView::claimed);
    let delayed = state.len_of(Kind::Queue, name) - available - running;
    QueueRow {
        name: name.to_owned(),
        timers: delayed + timers::count(state, name),
        available,
        running,
        failed: state.len_of(Kind::Queue, &format!("{name}{FAILED}")),
    }
}

impl Monitor {
    /// Records a schedule. `next` has its last run and the time until the next one, once known.
    pub(super) fn set_due(
        &self,
        name: &'static str,
        period: Duration,
        next: Option<(Option<u64>, Duration)>,
    ) {
        let mut schedules = self.schedules.locked();
        let due = schedules.entry(name).or_insert(Due {
            period,
            last_run: None,
            at: None,
        });
        if let Some((last_run, wait)) = next
            && (due.at.is_none_or(|at| at > Instant::now())
                || last_run != due.last_run
                || !wait.is_zero())
        {
            due.last_run = last_run;
            due.at = Some(Instant::now() + wait);
        }
    }

    pub(super) fn schedule_row(&self, state: &Snapshot, name: &str) -> ScheduleRow {
        let (schedules, last_run) = (self.schedules.locked(), last_run(state, name));
        let due = schedules.get(name);
        let is_overdue = due.is_some_and(|due| {
            let tolerance = due.period.clamp(LATE, BACKGROUND_TIMEOUT);
            due.last_run == last_run && due.at.is_some_and(|at| at.elapsed() > tolerance)
        });
        let error = record_of(state, &Subject::schedule(name)).and_then(Record::into_error);
        ScheduleRow {
            name: name.to_owned(),
            period: due.map(|due| due.period),
            last_run,
            is_late: is_overdue,
            error,
        }
    }
}
