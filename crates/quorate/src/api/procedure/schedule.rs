//! Schedules: a closure runs once per period of wall time, on whichever peer commits first.
//!
//! The map [`LAST_RUNS`] has the time of each schedule's last run, which a run reads and writes.
//!
//! A peer whose clock is ahead stores a time in the others' future, and then runs the schedule
//! alone, still once per period. The others take over only after that time has stood still for two
//! periods. If they did so at once, the two sides would take turns without any pause.

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use quorate_core::Role;
use quorate_env::unstable as env;
use tokio::{
    sync::Semaphore,
    time::{Instant, sleep},
};

use super::{Call, LOG, Procedures, check_name, error::CallError, jobs::backoff, run::Invocation};
use crate::{
    api::{
        collection::Named,
        map::Map,
        read::Read,
        transaction::{optimistic::Attempt, retry::TransactError},
    },
    limits::{BACKGROUND_TIMEOUT, MAX_TTL, SCHEDULE_CHECK, SHORTEST_PERIOD},
};

/// The time of each schedule's last run, in milliseconds since the Unix epoch.
const LAST_RUNS: Named<Map<String, u64>> = Named::new("quorate.schedules");

type Body = dyn Fn(&mut Attempt, &Call) -> Result<(), TransactError> + Send + Sync;

struct Schedule {
    procedures: Procedures,
    name: &'static str,
    period: Duration,
    body: Arc<Body>,
    thread: Arc<Semaphore>,
    last_run: Option<u64>,
    /// When this peer first saw `last_run`.
    seen: Instant,
}

impl Procedures {
    /// Commits `body` once per `period` in the whole group, on one of the peers that make this
    /// call.
    ///
    /// Periods count from the Unix epoch by the wall clock, so a period of a day begins at midnight
    /// UTC. A new schedule runs at once, and all missed periods together run once. An error or a
    /// panic is logged, and the run is repeated with a delay that doubles from 1 s up to `period`.
    /// So is a run that takes over a minute.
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
        check_name(name);
        assert!(
            (SHORTEST_PERIOD..=MAX_TTL).contains(&period),
            "the schedule {name} has a period of {period:?}: use 100 ms to ten years"
        );
        let schedule = Schedule {
            procedures: self.clone(),
            name,
            period,
            body: Arc::new(body),
            thread: Arc::new(Semaphore::new(1)),
            last_run: None,
            seen: Instant::now(),
        };
        self.spawn(schedule.repeat());
        self
    }
}

impl Schedule {
    async fn repeat(mut self) {
        self.procedures.upgraded(self.name).await;
        let group = self.procedures.0.group.clone();
        let mut failures = 0;
        loop {
            // After an error, the run itself finds out whether it is due.
            let stored = group
                .collection(LAST_RUNS)
                .get(self.name, Read::Local)
                .await;
            if let Some(last_run) = stored.ok().filter(|stored| *stored != self.last_run) {
                self.last_run = last_run;
                self.seen = Instant::now();
                failures = 0;
            }
            let is_leader = group.group_shared.status.borrow().role == Role::Leader;
            let wait = self.time_until_due(is_leader);
            if !wait.is_zero() {
                sleep(wait.min(SCHEDULE_CHECK)).await;
                continue;
            }
            match self
                .procedures
                .run_own(self.invocation(), BACKGROUND_TIMEOUT)
                .await
            {
                Ok(done) => drop(group.snapshot(Read::AtLeast(done.cursor)).await),
                Err(error) => {
                    failures += 1;
                    let mut delay = backoff(failures).min(self.period);
                    if let CallError::Write(_) = error {
                        delay = delay.min(SCHEDULE_CHECK);
                    }
                    let (name, error) = (self.name, error.to_string());
                    tracing::warn!(target: LOG, name, ?delay, error, "a schedule's run failed");
                    sleep(delay).await;
                }
            }
        }
    }

    fn time_until_due(&self, is_leader: bool) -> Duration {
        let Some(last_run) = self.last_run else {
            return Duration::ZERO;
        };
        let period = self.period.as_millis() as u64;
        // The other peers come later, so that the closure usually runs only once.
        let delay = if is_leader {
            0
        } else {
            (period / 4).min(1_000)
        };
        let due = (last_run - last_run % period).saturating_add(period + delay);
        let by_wall_clock = Duration::from_millis(due.saturating_sub(millis(env::wall_time())));
        by_wall_clock.min((self.period * 2).saturating_sub(self.seen.elapsed()))
    }

    fn invocation(&self) -> Invocation {
        let (name, expected) = (self.name, self.last_run);
        let body = Arc::clone(&self.body);
        let run = move |attempt: &mut Attempt, call: &Call| -> Result<(), TransactError> {
            let last_runs = attempt.collection(LAST_RUNS);
            // Otherwise another peer was first.
            if attempt.view(&last_runs)?.get(name)? == expected {
                attempt.write(last_runs.insert(name.to_owned(), millis(call.time())))?;
                body(attempt, call)?;
            }
            Ok(())
        };
        Invocation {
            kind: "schedule",
            name,
            body: Arc::new(move |attempt, call| Ok(run(attempt, call).map(|()| String::new())?)),
            threads: Arc::clone(&self.thread),
            caller: None,
        }
    }
}

fn millis(time: SystemTime) -> u64 {
    let since_epoch = time
        .duration_since(SystemTime::UNIX_EPOCH)
        .unwrap_or_default();
    since_epoch.as_millis() as u64
}
