//! The problems and the gauges of procedures, queues and schedules.

use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use chrono::{DateTime, SecondsFormat, Utc};
use quorate_env::unstable::{self as env, Locked as _};
use quorate_state::collections::{QueueView, outbox::Device};
use tokio::time::sleep;

use super::{
    Inner, Procedures,
    closure::Closure,
    delivery::{RECORDS, Record, record_of},
    migration,
    overview::{QueueRow, ScheduleRow, queue_row},
    subject::Subject,
    unhandled::{self, IdleQueues},
};
use crate::{
    api::{
        access::sign_outs,
        application::{self, declare, dropped_fields},
        collection::handle::Handle,
        group_time::to_millis,
        read::Read,
    },
    limits::{CRASHES, MOVED_JOBS},
    model::{
        metrics::{OfProcedure, number},
        problem::{Problem, ProblemSource, kind::ProblemKind, problem},
        range::KeyRange,
        snapshot::Snapshot,
    },
};

/// The interval at which the problems and the gauges follow the state.
const CHECK: Duration = Duration::from_secs(2);
/// The time for which a call that has starved is reported.
const STARVED: Duration = Duration::from_secs(60);
/// The suspects that are reported at a time.
const SUSPECTS: usize = 16;

impl Procedures {
    /// Includes `closure` in the problems and the metrics. This peer now runs an application.
    pub(super) fn monitor(&self, closure: &Arc<Closure>) {
        self.0.monitor.closures.locked().push(Arc::clone(closure));
        let group = &self.0.group;
        declare(&group.shared, &group.group_shared, |application| {
            application.is_running = true;
        });
        self.start_monitor();
    }

    /// Ensures that a task keeps the problems and the gauges current.
    pub(crate) fn start_monitor(&self) {
        if !self.0.monitor.is_started.swap(true, Relaxed) {
            self.spawn(self.clone().follow_state());
        }
    }

    /// Notes that this peer has declined the write of `device` that follows `decided` others.
    pub(crate) fn note_blocked(&self, device: Device, decided: u64, procedure: &str) {
        let is_offered = self.0.offered.locked().contains_key(procedure);
        self.0
            .monitor
            .blocked_calls
            .locked()
            .note(device, decided, procedure, is_offered);
        self.start_monitor();
    }

    async fn follow_state(self) {
        let (group, monitor) = (&self.0.group, &self.0.monitor);
        let (mut scan, mut idle_queues) = (RecordScan::default(), IdleQueues::default());
        loop {
            sleep(CHECK).await;
            let Ok(state) = group.snapshot(Read::Local).await else {
                continue;
            };
            let closures = monitor.closures.locked().clone();
            let mut problems = Vec::from_iter(
                closures
                    .iter()
                    .filter_map(|closure| self.check(&state, closure)),
            );
            let orphans = scan.advance(&state);
            problems.extend(scan.suspects.iter().map(suspect));
            let newer = application::announced_newer(&group.group_shared);
            let blocked_calls = &monitor.blocked_calls;
            problems.extend(blocked_calls.locked().check(&state, newer.as_deref()));
            problems.extend(migration::problem(&group.group_shared, &state));
            let is_outdated = migration::unknown(&group.group_shared, &state).is_some();
            monitor.is_outdated.store(is_outdated, Relaxed);
            // A peer that is behind sees jobs that others have long taken.
            if group.group_shared.status.borrow().stall().is_none() {
                let handlers = closures.iter().filter(|closure| closure.kind == "job");
                let own = Vec::from_iter(handlers.map(|closure| closure.name));
                problems.extend(idle_queues.check(&state, to_millis(env::wall_time()), &own));
            }
            *monitor.problems.locked() = problems;
            let signed_out = sign_outs::requested(&state);
            let mut refused =
                Vec::from_iter(self.0.offered.locked().keys().map(|it| it.to_string()));
            refused.retain(|procedure| unhandled::is_refused(&state, procedure));
            let dropped = dropped_fields::reconcile(group, &state);
            drop(state);
            unhandled::end_refusals(group, refused).await;
            dropped_fields::store(group, dropped).await;
            sign_outs::complete_all(&Handle::new(group, ""), &signed_out).await;
            if !orphans.is_empty() {
                drop(group.collection(RECORDS).remove_many(orphans).await);
            }
        }
    }

    /// Updates the gauges of a queue or a schedule, and returns its problem.
    fn check(&self, state: &Snapshot, closure: &Closure) -> Option<Problem> {
        let Closure { kind, name, .. } = *closure;
        let group = self.0.group.group_shared.log_label.clone();
        let (metrics, labels) = (
            &self.0.group.shared.meters.procedure,
            OfProcedure { group, kind, name },
        );
        match kind {
            "job" => {
                let row = queue_row(state, name);
                let pending = row.timers + row.available + row.running;
                metrics
                    .pending_jobs
                    .get_or_create(&labels)
                    .set(number(pending));
                metrics
                    .failed_jobs
                    .get_or_create(&labels)
                    .set(number(row.failed));
                (row.failed > 0).then(|| failed(&row))
            }
            "schedule" => {
                let row = self.0.monitor.schedule_row(state, name);
                let gauge = metrics.last_run_timestamp_seconds.get_or_create(&labels);
                gauge.set(number(row.last_run.unwrap_or(0) / 1_000));
                row.is_late.then(|| late(&row))
            }
            _ => None,
        }
    }
}

/// A walk over the records of deliveries, one page at each check.
#[derive(Default)]
struct RecordScan {
    next: Option<Subject>,
    suspects: BTreeSet<Subject>,
}

impl RecordScan {
    /// Updates the suspects, and returns the records whose jobs are gone.
    fn advance(&mut self, state: &Snapshot) -> Vec<Subject> {
        let range = match self.next.take() {
            Some(next) => KeyRange::all().start_at(&next),
            None => KeyRange::all(),
        };
        let mut records = state
            .range::<Subject, Record>(RECORDS.name(), &range)
            .flatten();
        let mut orphans = Vec::new();
        for (subject, record) in records.by_ref().take(MOVED_JOBS) {
            if let Subject::Job { queue, id } = &subject
                && QueueView::new(state.state(), queue).is_none_or(|jobs| jobs.get(*id).is_none())
            {
                orphans.push(subject);
            } else if record.crashes >= CRASHES && self.suspects.len() < SUSPECTS {
                self.suspects.insert(subject);
            }
        }
        self.next = records.next().map(|(subject, _)| subject);
        self.suspects.retain(|subject| {
            record_of(state, subject).is_some_and(|record| record.crashes >= CRASHES)
        });
        orphans
    }
}

impl ProblemSource for Inner {
    fn report(&self, problems: &mut Vec<Problem>) {
        problems.extend(self.monitor.problems.locked().iter().cloned());
        problems.extend(
            self.monitor
                .closures
                .locked()
                .iter()
                .filter_map(|closure| starving(closure)),
        );
        let Some(readings) = self.group.group_shared.clock.dispute() else {
            return;
        };
        let status = self.group.group_shared.status.borrow();
        let clocks = Vec::from_iter(readings.into_iter().map(|(voter, time)| {
            let time = DateTime::<Utc>::from(time).to_rfc3339_opts(SecondsFormat::Secs, true);
            format!("{} has {time}", status.names.describe(voter))
        }));
        let clocks = clocks.join(", ");
        problems.push(problem(
            ProblemKind::NoAgreedTime,
            format!("schedules wait, because no majority of the voters has one time: {clocks}"),
            "synchronize their clocks with NTP, and start any missing voter",
        ));
    }
}

pub(super) fn named(kind: ProblemKind, name: &str, message: String, next_step: String) -> Problem {
    Problem {
        cause: name.to_owned(),
        ..problem(kind, message, next_step)
    }
}

pub(super) fn starving(closure: &Closure) -> Option<Problem> {
    let (at, collection) = closure.statistics.locked().starved.clone()?;
    let Closure { kind, name, .. } = *closure;
    (at.elapsed() < STARVED).then(|| {
        named(
            ProblemKind::StarvingProcedure,
            name,
            format!("the {kind} {name:?} ran out of time while others changed {collection:?}"),
            "make fewer calls at once, or let the closure read less or use `snapshot_view`"
                .to_owned(),
        )
    })
}

fn failed(queue: &QueueRow) -> Problem {
    let QueueRow { name, failed, .. } = queue;
    let jobs = if *failed == 1 { "job" } else { "jobs" };
    named(
        ProblemKind::FailedJobs,
        name,
        format!("the queue {name:?} has {failed} failed {jobs}"),
        "see the errors with `quorate job list`, and then retry or discard the jobs".to_owned(),
    )
}

/// The error is left out, because it may hold data that a reader of the status must not see.
fn late(schedule: &ScheduleRow) -> Problem {
    let name = &schedule.name;
    let cause = schedule
        .error
        .as_ref()
        .map_or("", |_| ", because its runs fail");
    named(
        ProblemKind::LateSchedule,
        name,
        format!("the schedule {name:?} is late{cause}"),
        "see `quorate job list` and the other problems for the cause".to_owned(),
    )
}

fn suspect(subject: &Subject) -> Problem {
    let (kind, name, id) = subject.fields();
    let (what, then) = match subject {
        Subject::Job { .. } | Subject::AllSuspectedJobs => {
            (format!("job {id} of the queue {name:?}"), String::new())
        }
        Subject::Schedule { .. } | Subject::Migration { .. } => (
            format!("the {kind} {name:?}"),
            format!(", then run `quorate job resume {}`", name.escape_debug()),
        ),
        Subject::QueuedCall { .. } | Subject::AllSuspectedCalls => {
            (format!("a queued call of {name:?}"), String::new())
        }
    };
    named(
        ProblemKind::CrashingClosure,
        &what,
        format!("several processes ended while they ran {what}"),
        format!("fix the crash that their output shows{then}"),
    )
}
