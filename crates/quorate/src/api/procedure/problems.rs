//! The problems and the gauges of procedures, queues and schedules.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use chrono::{DateTime, SecondsFormat, Utc};
use quorate_state::collections::QueueView;
use tokio::time::sleep;

use super::{
    Inner, Procedures,
    closure::Closure,
    delivery::{RECORDS, Record, record_of},
    locked,
    overview::{QueueRow, ScheduleRow, queue_row},
    subject::Subject,
};
use crate::{
    api::read::Read,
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
    /// Includes `closure` in the problems and the metrics.
    pub(super) fn monitor(&self, closure: &Arc<Closure>) {
        let mut closures = locked(&self.0.monitor.closures);
        if closures.is_empty() {
            self.spawn(self.clone().follow_state());
        }
        closures.push(Arc::clone(closure));
    }

    async fn follow_state(self) {
        let mut scan = RecordScan::default();
        loop {
            sleep(CHECK).await;
            let Ok(state) = self.0.group.snapshot(Read::Local).await else {
                continue;
            };
            let closures = locked(&self.0.monitor.closures).clone();
            let mut problems = Vec::from_iter(
                closures
                    .iter()
                    .filter_map(|closure| self.check(&state, closure)),
            );
            let orphans = scan.advance(&state);
            problems.extend(scan.suspects.iter().map(suspect));
            *locked(&self.0.monitor.problems) = problems;
            drop(state);
            if !orphans.is_empty() {
                drop(self.0.group.collection(RECORDS).remove_many(orphans).await);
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
        problems.extend(locked(&self.monitor.problems).iter().cloned());
        problems.extend(
            locked(&self.monitor.closures)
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

fn named(kind: ProblemKind, name: &str, message: String, next_step: String) -> Problem {
    Problem {
        cause: name.to_owned(),
        ..problem(kind, message, next_step)
    }
}

pub(super) fn starving(closure: &Closure) -> Option<Problem> {
    let (at, collection) = locked(&closure.statistics).starved.clone()?;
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
    let (_, name, id) = subject.fields();
    let (what, then) = match subject {
        Subject::Job { .. } | Subject::AllSuspectedJobs => {
            (format!("job {id} of the queue {name:?}"), String::new())
        }
        Subject::Schedule { .. } => (
            format!("the schedule {name:?}"),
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
