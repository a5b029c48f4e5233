//! Schedules: a closure runs once per period of the group's time.
//!
//! The map [`LAST_RUNS`] has the time of each schedule's last run, which a run reads and writes.
//! Each run is a [`super::delivery::Delivery`], so one peer at a time tries it, and all peers share
//! its backoff.

use std::{sync::Arc, time::Duration};

use quorate_core::Role;
use tokio::time::{Instant, sleep};

use super::{
    Call, LOG, Procedures, check_name,
    closure::{Closure, Invocation},
    delivery::{End, Plan, RECORDS, RUNNING, Record, is_running},
    error::CallError,
    jobs::backoff,
    run::unreadable,
    subject::Subject,
};
use crate::{
    api::group_time::{SPREAD, to_millis},
    api::{
        collection::Named,
        group::Group,
        map::Map,
        read::Read,
        transaction::{optimistic::Attempt, retry::TransactError},
        write::{Write, WriteError},
    },
    limits::{
        CLOCK_SKEW, CRASHES, FAILURE_BACKOFF, MAX_TTL, SCHEDULE_CHECK, SCHEDULE_SUSPENSION,
        SHORTEST_PERIOD,
    },
    model::group_time::GroupTime,
    model::snapshot::Snapshot,
};

/// The time of each schedule's last run, in milliseconds since the Unix epoch.
pub(super) const LAST_RUNS: Named<Map<String, u64>> = Named::new("quorate.schedules");

type Body = dyn Fn(&mut Attempt, &Call) -> Result<(), TransactError> + Send + Sync;

struct Schedule {
    procedures: Procedures,
    closure: Arc<Closure>,
    period: Duration,
    /// A schedule with an offset waits for its first period.
    offset: Option<Duration>,
    body: Arc<Body>,
    /// When this peer last committed a run.
    ran: Option<Instant>,
}

impl Procedures {
    /// Commits `body` once per `period` in the whole group, on one of the peers that make this
    /// call.
    ///
    /// Periods count from the Unix epoch by [`Call::time`], so a period of a day begins at midnight
    /// UTC. A new schedule runs at once, and all missed periods together run once. An error or a
    /// panic is logged, and the run is repeated with a delay that doubles from 1 s up to `period`.
    /// So is a run that takes over a minute. After three runs have ended their processes, the
    /// schedule is tried once an hour.
    ///
    /// # Panics
    /// Outside a tokio runtime, if `name` could not name a [`super::Procedure`], or unless `period`
    /// is between 100 ms and ten years.
    #[track_caller]
    pub fn every(
        &self,
        name: &'static str,
        period: Duration,
        body: impl Fn(&mut Attempt, &Call) -> Result<(), TransactError> + Send + Sync + 'static,
    ) -> &Self {
        self.schedule(name, period, None, Arc::new(body))
    }

    /// As [`Self::every`], with periods that begin `offset` later. A period of a day and an offset
    /// of three hours mean daily at 03:00 UTC. A new schedule waits for the next such time.
    ///
    /// # Panics
    /// As [`Self::every`], and unless `offset` is shorter than `period`.
    #[track_caller]
    pub fn every_at(
        &self,
        name: &'static str,
        period: Duration,
        offset: Duration,
        body: impl Fn(&mut Attempt, &Call) -> Result<(), TransactError> + Send + Sync + 'static,
    ) -> &Self {
        assert!(
            offset < period,
            "the schedule {name} has an offset of {offset:?}: use less than its period, {period:?}"
        );
        self.schedule(name, period, Some(offset), Arc::new(body))
    }

    #[track_caller]
    fn schedule(
        &self,
        name: &'static str,
        period: Duration,
        offset: Option<Duration>,
        body: Arc<Body>,
    ) -> &Self {
        check_name(name);
        assert!(
            (SHORTEST_PERIOD..=MAX_TTL).contains(&period),
            "the schedule {name} has a period of {period:?}: use 100 ms to ten years"
        );
        self.0.monitor.set_due(name, period, None);
        let schedule = Schedule {
            procedures: self.clone(),
            closure: self.closure("schedule", name, 1),
            period,
            offset,
            body,
            ran: None,
        };
        self.spawn(schedule.repeat());
        self
    }
}

impl Schedule {
    async fn repeat(mut self) {
        self.procedures.upgraded(self.closure.name).await;
        loop {
            self.procedures.may_serve(&self.closure).await;
            let wait = self
                .step()
                .await
                .unwrap_or(FAILURE_BACKOFF.start.min(self.period / 4));
            sleep(wait.min(SCHEDULE_CHECK)).await;
        }
    }

    /// Runs the closure if it is due, and returns the time until the next step.
    async fn step(&mut self) -> Result<Duration, WriteError<()>> {
        let (inner, name) = (&self.procedures.0, self.closure.name);
        let GroupTime::Agreed(now) = self.procedures.time().await else {
            return Ok(FAILURE_BACKOFF.start);
        };
        let state = inner
            .group
            .snapshot(Read::Local)
            .await
            .map_err(unreadable)?;
        let (now, last_run) = (to_millis(now), last_run(&state, name));
        let due = self.due(last_run, now);
        let until = |time: u64| Duration::from_millis(time.saturating_sub(now));
        inner
            .monitor
            .set_due(name, self.period, Some((last_run, until(due))));
        // The other peers come later, so that usually only one of them writes.
        let stagger = (self.period / 4).min(FAILURE_BACKOFF.start);
        let is_first =
            last_run.is_none() || inner.group.group_shared.status.borrow().role == Role::Leader;
        let wait = until(if is_first {
            due
        } else {
            due + stagger.as_millis() as u64
        });
        if !wait.is_zero() {
            return Ok(wait);
        }
        if is_running(&state, &Subject::schedule(name)) {
            return Ok(stagger);
        }
        let plan = Plan::new(&state, Subject::schedule(name));
        drop(state);
        self.run(plan, self.invocation(last_run, now)).await?;
        Ok(Duration::ZERO)
    }

    /// Returns the start of the period after `last_run`, in milliseconds since the Unix epoch.
    fn due(&self, last_run: Option<u64>, now: u64) -> u64 {
        let period = self.period.as_millis() as u64;
        let shift = period.saturating_sub(self.offset.unwrap_or_default().as_millis() as u64);
        let next = |time: u64| time + period - (time + shift) % period;
        let tolerance = self.period.clamp(SPREAD * 2, CLOCK_SKEW).as_millis() as u64;
        match last_run {
            Some(last_run) if last_run <= now + tolerance => next(last_run),
            // A released peer whose clock is ahead would otherwise take turns with this one.
            Some(_) if self.ran.is_some_and(|ran| ran.elapsed() < self.period) => next(now),
            // A time in the future comes from wrong clocks, and says nothing.
            _ => 0,
        }
    }

    async fn run(&mut self, mut plan: Plan, invocation: Invocation) -> Result<(), WriteError<()>> {
        let procedures = &self.procedures;
        let _alone = if plan.crashes > 1 {
            Some(procedures.0.suspect.lock().await)
        } else {
            None
        };
        if plan.crashes >= CRASHES {
            plan.pause = SCHEDULE_SUSPENSION;
        }
        let failures = plan
            .before
            .as_ref()
            .map_or(1, |record| record.failures.saturating_add(1));
        let Some(delivery) = procedures.deliver(plan).await? else {
            return Ok(());
        };
        match procedures.run_in_background(invocation).await {
            Ok(done) => {
                delivery.end(End::default());
                self.ran = Some(Instant::now());
                drop(
                    procedures
                        .0
                        .group
                        .snapshot(Read::AtLeast(done.cursor))
                        .await,
                );
            }
            Err(error) => {
                let mut delay = backoff(failures).min(self.period);
                if let CallError::Write(_) = error {
                    delay = delay.min(SCHEDULE_CHECK);
                }
                let (name, error) = (self.closure.name, error.to_string());
                tracing::warn!(target: LOG, name, ?delay, error, "a schedule's run failed");
                let record = Record {
                    failures,
                    error,
                    ..Record::default()
                };
                delivery.end(End {
                    record: Some(record),
                    pause: Some(delay),
                });
            }
        }
        Ok(())
    }

    fn invocation(&self, expected: Option<u64>, now: u64) -> Invocation {
        let (name, body) = (self.closure.name, Arc::clone(&self.body));
        let is_registration = expected.is_none() && self.offset.is_some();
        let run = move |attempt: &mut Attempt, call: &Call| -> Result<(), TransactError> {
            let last_runs = attempt.collection(LAST_RUNS);
            // Otherwise another peer was first.
            if attempt.view(&last_runs)?.get(name)? == expected {
                // A new measurement can move the time back into the previous period.
                let time = now.max(to_millis(call.time()));
                attempt.write(last_runs.insert(name.to_owned(), time))?;
                if !is_registration {
                    body(attempt, call)?;
                }
            }
            Ok(())
        };
        Invocation {
            closure: Arc::clone(&self.closure),
            body: Arc::new(move |attempt, call| Ok(run(attempt, call).map(|()| String::new())?)),
            caller: None,
        }
    }
}

pub(super) fn last_run(state: &Snapshot, name: &str) -> Option<u64> {
    state.get::<String, u64>(LAST_RUNS.name(), name).ok()?
}

/// Ends the backoff of a schedule or a migration. The outcome is false if its last run has not
/// failed.
pub fn resume_schedule(group: &Group, name: &str) -> Write<(), bool> {
    let subjects = || [Subject::schedule(name), Subject::migration(name)];
    let record = group.collection(RECORDS).remove_many(subjects());
    let pause = group.collection(RUNNING).remove_many(subjects());
    group
        .atomically((record, pause))
        .map_outcome(|(records, _)| records > 0)
}
