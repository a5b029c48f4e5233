//! Timers: a closure handles the jobs of a queue, and commits with each job's acknowledgement.
//!
//! Jobs are claimed as bytes, so that one which does not decode cannot block the later ones.
//!
//! The claim counts a delivery, and a failure reports it. A job with an unreported delivery is a
//! *suspect*, as are all jobs of a process that has died. Suspects run one at a time in the whole
//! group, each as a [`super::delivery::Delivery`], so a further crash counts against only one job.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use bytes::Bytes;
use quorate_env::unstable::Locked as _;
use quorate_state::collections::QueueView;
use quorate_state::unstable::call::{self, Failure};
use serde::{Serialize, de::DeserializeOwned};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    task::JoinSet,
    time::sleep,
};

use super::{
    Call, LOG, Procedures,
    closure::{Closure, Invocation},
    delivery::{End, Plan, RECORDS, Record, record_of},
    error::{CallError, Failed},
    failed_jobs::FAILED,
    run::unreadable,
    subject::Subject,
    unhandled::HANDLED,
};
use crate::{
    api::{
        collection::{Named, codec, handle::Handle},
        queue::{Queue, claim::Claim},
        read::Read,
        transaction::{optimistic::Attempt, retry::TransactError},
        upgrade,
        write::WriteError,
    },
    limits::{
        CRASH_PAUSE, CRASHES, FAILURE_BACKOFF, HELD_JOBS, JOB_TTL, LAST_DELIVERY, NAME_BYTES,
        PROCEDURE_THREADS,
    },
    mailbox::request::WriteClass,
};

/// How long a peer takes no work of a kind after it has declined some. The other old peers may each
/// take that work twice before a newer one gets it.
const DECLINED_PAUSE: Duration = Duration::from_secs(20);

/// A job that this peer has claimed.
struct Job {
    procedures: Procedures,
    closure: Arc<Closure>,
    body: Arc<JobBody>,
    claim: Claim<Bytes>,
    subject: Subject,
}

impl Procedures {
    /// Handles the jobs of `queue` on this peer. The writes of `body` commit with the job's
    /// acknowledgement, so they happen exactly once. With [`Queue::push_after`], this is a timer.
    ///
    /// Up to 16 jobs run at once, in no fixed order, and each costs three writes. After an error or
    /// a panic, a job is delivered again with a delay that doubles from 1 s. It moves to the queue
    /// `NAME.failed` after its 12th failure, or after three processes have ended while they ran it.
    /// Each failure is logged, and a job fails if it takes over a minute.
    ///
    /// # Panics
    /// Outside a tokio runtime, or if `NAME.failed` is too long for a collection's name.
    #[track_caller]
    pub fn on_job<T: Serialize + DeserializeOwned + 'static>(
        &self,
        queue: Named<Queue<T>>,
        body: impl Fn(&mut Attempt, &Call, T) -> Result<(), TransactError> + Send + Sync + 'static,
    ) -> &Self {
        let name = queue.name();
        assert!(
            name.len() + FAILED.len() <= NAME_BYTES,
            "the name {name}{FAILED} is too long"
        );
        let body = move |attempt: &mut Attempt, call: &Call, job: &[u8]| {
            let job = codec::value(job).map_err(|why| Failed::new(Failure::Arguments, why.0))?;
            Ok(body(attempt, call, job)?)
        };
        let closure = self.closure("job", name, PROCEDURE_THREADS);
        self.spawn(self.clone().work(closure, Arc::new(body)));
        self.spawn(self.clone().record_handler(name));
        self
    }

    async fn work(self, closure: Arc<Closure>, body: Arc<JobBody>) {
        let slots = Arc::new(Semaphore::new(PROCEDURE_THREADS));
        let mut held = JoinSet::new();
        while let Ok(slot) = Arc::clone(&slots).acquire_owned().await {
            while held.try_join_next().is_some() {}
            if held.len() >= HELD_JOBS {
                held.join_next().await;
            }
            self.may_serve(&closure).await;
            let claim = self.claim(closure.name).await;
            if *self.0.is_stopping.borrow() {
                break;
            }
            let job = Job {
                procedures: self.clone(),
                subject: Subject::job(closure.name, claim.id()),
                closure: Arc::clone(&closure),
                body: Arc::clone(&body),
                claim,
            };
            held.spawn(async move {
                if let Err(error) = job.handle(slot).await {
                    let (_, queue, job) = job.subject.fields();
                    tracing::warn!(target: LOG, queue, job, %error, "gave up the claim of a job");
                }
            });
        }
        while held.join_next().await.is_some() {}
    }

    async fn claim(&self, queue: &'static str) -> Claim<Bytes> {
        let mut failures = 0;
        loop {
            self.upgraded(queue).await;
            match Claim::next_encoded(Handle::new(&self.0.group, queue), JOB_TTL).await {
                Ok(claim) => return claim,
                Err(WriteError::Closed { .. }) => {}
                Err(error) => tracing::warn!(target: LOG, queue, %error, "cannot claim jobs"),
            }
            failures += 1;
            sleep(backoff(failures).min(JOB_TTL)).await;
        }
    }

    /// Waits while a migration that this program lacks keeps it from serving. Also waits after a
    /// declined run, because this peer might otherwise always take the work before a newer one.
    pub(super) async fn may_serve(&self, closure: &Closure) {
        let has_declined = || {
            let declined_at = closure.statistics.locked().declined_at;
            declined_at.is_some_and(|at| at.elapsed() < DECLINED_PAUSE)
        };
        while self.0.monitor.is_outdated.load(Relaxed) || has_declined() {
            sleep(FAILURE_BACKOFF.start).await;
        }
    }

    /// Records that a closure handles `queue`, so that its jobs are reported if that ends.
    ///
    /// The write waits for the queue's first job. Two groups that have no write can still merge.
    async fn record_handler(self, queue: &'static str) {
        let handled = self.0.group.collection(HANDLED);
        loop {
            sleep(FAILURE_BACKOFF.start).await;
            let Ok(state) = self.0.group.snapshot(Read::Local).await else {
                continue;
            };
            if matches!(state.get::<String, ()>(HANDLED.name(), queue), Ok(Some(()))) {
                return;
            }
            if QueueView::new(state.state(), queue).is_some() {
                drop(state);
                let write = handled.insert(queue.to_owned(), ());
                drop(write.class(WriteClass::Bookkeeping).await);
            }
        }
    }

    /// Waits until the group can commit calls, and logs once if a member prevents that.
    pub(super) async fn upgraded(&self, name: &str) {
        let group = &self.0.group;
        let handle = Handle::new(group, "");
        while let Err(error) = upgrade::require(&handle, call::VERSION, group.shared.timeout).await
        {
            if let WriteError::UpgradeRequired { .. } = error {
                tracing::warn!(target: LOG, name, %error, "a timer or a schedule cannot run yet");
                drop(
                    group
                        .when()
                        .holds(|status| status.version >= call::VERSION)
                        .await,
                );
            }
            sleep(FAILURE_BACKOFF.start).await;
        }
    }
}

impl Job {
    /// Runs the job, and reports a failure. After an error, the end of the claim returns the job.
    async fn handle(&self, slot: OwnedSemaphorePermit) -> Result<(), WriteError<()>> {
        let mut record = Record::default();
        if self.claim.deliveries() > 1 {
            let state = self.procedures.0.group.snapshot(Read::Linearizable).await;
            record = record_of(&state.map_err(unreadable)?, &self.subject).unwrap_or_default();
        }
        if record.crashes == 0 && self.claim.deliveries() <= record.reported.saturating_add(1) {
            return self.run(record).await;
        }
        // A waiting suspect must not keep new jobs from running.
        drop(slot);
        if record.crashes == 0 {
            // The lost claim has already taken the other half of the pause.
            sleep(CRASH_PAUSE / 2).await;
        }
        self.run_as_suspect().await
    }

    async fn run_as_suspect(&self) -> Result<(), WriteError<()>> {
        let exclusion = Subject::AllSuspectedJobs;
        let _first = self.procedures.0.next_suspected_job.lock().await;
        while !self.claim.is_lost() {
            let mut plan = Plan::new(
                &self.procedures.vacancy(&exclusion).await?,
                self.subject.clone(),
            );
            let record = plan.before.clone().unwrap_or_default();
            if record.crashes >= CRASHES {
                let error = format!("{CRASHES} processes ended while they ran this job");
                return self.set_aside(record, error).await;
            }
            // The delivery that made the job a suspect had no record.
            plan.crashes = plan.crashes.max(2);
            plan.exclusion = exclusion.clone();
            let _alone = self.procedures.0.suspect.lock().await;
            if let Some(delivery) = self.procedures.deliver(plan).await? {
                let record = Record {
                    crashes: 0,
                    ..record
                };
                let reported = self.run(record.clone()).await;
                // A commit or a report has replaced the delivery's record, so this is for errors.
                delivery.end(End {
                    record: Some(record),
                    pause: None,
                });
                return reported;
            }
        }
        Ok(())
    }

    async fn run(&self, mut record: Record) -> Result<(), WriteError<()>> {
        let run = self.procedures.run_in_background(self.invocation());
        let Err(error) = run.await else {
            return Ok(());
        };
        let (_, queue, job) = self.subject.fields();
        let delivery = self.claim.deliveries();
        // An outage or a full quota is not the job's fault.
        let is_outage = matches!(error, CallError::Write(_));
        record.failures = record.failures.saturating_add((!is_outage).into());
        let is_declined = matches!(error, CallError::Write(WriteError::Outdated { .. }));
        let error = error.to_string();
        if !is_outage && record.failures >= LAST_DELIVERY {
            return self.set_aside(record, error).await;
        }
        let delay = if is_declined {
            FAILURE_BACKOFF.start
        } else if is_outage {
            backoff(delivery).min(JOB_TTL)
        } else {
            backoff(record.failures)
        };
        tracing::warn!(target: LOG, queue, job, delivery, ?delay, error, "a job failed");
        self.give_back(record, delay).await
    }

    fn invocation(&self) -> Invocation {
        let (id, lease, value) = (
            self.claim.id(),
            self.claim.lease(),
            self.claim.value().clone(),
        );
        let (queue, body) = (self.queue(), Arc::clone(&self.body));
        let recorded = (self.claim.deliveries() > 1).then(|| self.subject.clone());
        Invocation {
            closure: Arc::clone(&self.closure),
            body: Arc::new(move |attempt, call| {
                body(attempt, call, &value)?;
                attempt.defer(queue.ack(id, lease));
                if let Some(subject) = &recorded {
                    attempt.defer(attempt.collection(RECORDS).remove(subject.clone()));
                }
                Ok(String::new())
            }),
            caller: None,
        }
    }

    /// Reports this delivery, and makes the job available again after `delay`.
    async fn give_back(&self, mut record: Record, delay: Duration) -> Result<(), WriteError<()>> {
        let group = &self.procedures.0.group;
        record.reported = self.claim.deliveries();
        let nack = self
            .queue()
            .nack_after(self.claim.id(), self.claim.lease(), delay);
        let report = group
            .collection(RECORDS)
            .insert(self.subject.clone(), record);
        group
            .atomically((nack, report))
            .class(WriteClass::Bookkeeping)
            .await
            .map(drop)
    }

    /// Moves the job to `NAME.failed`, with its error.
    async fn set_aside(&self, record: Record, error: String) -> Result<(), WriteError<()>> {
        let group = &self.procedures.0.group;
        let (_, queue, job) = self.subject.fields();
        let name = format!("{queue}{FAILED}");
        let moved = group.transact(|tx| {
            let id = tx.write(group.queue::<()>(&name).push_encoded(self.claim.value()))?;
            let records = tx.collection(RECORDS);
            let failed = Record {
                error: error.clone(),
                ..Record::default()
            };
            tx.defer(records.insert(Subject::job(&name, id), failed));
            tx.defer((records.remove(self.subject.clone()), self.claim.ack_write()));
            Ok(())
        });
        if let Err(cause) = moved.await {
            tracing::warn!(target: LOG, queue, job, error, %cause, "cannot move a job to {name}");
            return self
                .give_back(record, backoff(self.claim.deliveries()))
                .await;
        }
        tracing::error!(target: LOG, queue, job, error, "moved a failing job to {name}");
        Ok(())
    }

    fn queue(&self) -> Queue<()> {
        self.procedures.0.group.queue(self.closure.name)
    }
}

type JobBody = dyn Fn(&mut Attempt, &Call, &[u8]) -> Result<(), Failed> + Send + Sync;

/// Returns the delay after this many failures.
pub(super) fn backoff(failures: u32) -> Duration {
    let factor = 2_u32.saturating_pow(failures.saturating_sub(1));
    FAILURE_BACKOFF.end.min(FAILURE_BACKOFF.start * factor)
}
