//! `queue work`: claims jobs, runs a command for each, and acks or nacks them.
//!
//! The worker grants its lease before it claims. It can therefore give a job back by revoking the
//! lease, even if the response to the claim has not arrived. One lease serves all jobs until the
//! queue is empty, so an idle worker writes nothing.
//!
//! Only a refusal ends the worker. An outage costs at most the running job, which is delivered
//! again.
//!
//! The group counts every claim as a delivery. After a failure that is not the job's, the worker
//! therefore keeps its claim and tries again.

use std::{collections::BTreeMap, pin::pin, sync::Arc, time::Duration};

use hyper::Method;
use quorate_api::{
    escape,
    wire::{CollectionItem, OperationResult},
};
use quorate_client::unstable::{
    answer::{Answer, foreign, is_error},
    call::ApiRequest,
    job_delay,
    keep_alive::{self, KeepAlive},
    session::Session,
    writer::{Deadline, Writer},
};
use serde_json::value::RawValue;
use tokio::time::{sleep, timeout};

use crate::{
    base::{
        limits::{JOB_POLL, JOB_QUOTA_PAUSE, STOP_TIME},
        outcome::{Code, Failure, Outcome},
        output,
        process::signals::Signals,
        runtime,
    },
    commands::client::{
        collection::Collection,
        job::{Event, Job},
        json,
    },
    platform::process,
};

use super::WorkArgs;

/// Runs jobs until a signal or a refusal.
pub(super) fn run(args: &WorkArgs) -> Outcome {
    let mut code = 0;
    let outcome = runtime::run(async {
        if args.dead_letter.as_ref() == Some(&args.name) {
            return Err(Failure::usage(
                "the dead-letter queue is the work queue itself",
                "give --dead-letter another name",
            ));
        }
        let session = Session::open(args.target.selector()).await?;
        let mut worker = Worker {
            args,
            queue: args.target.collection("queue", &args.name),
            writer: Writer::new(Arc::clone(&session)),
            session,
            signals: Signals::install()?,
        };
        let name = escape::quoted(args.name.as_bytes());
        output::say(format_args!("running the jobs of {name} until Ctrl-C"));
        let ended = worker.run().await;
        worker.writer.close().await;
        code = ended?;
        Ok(())
    });
    match outcome {
        Outcome::Well => Outcome::Exit(code),
        failed => failed,
    }
}

struct Worker<'a> {
    args: &'a WorkArgs,
    queue: Collection<'a>,
    session: Arc<Session>,
    writer: Writer,
    signals: Signals,
}

/// What the worker does next.
enum Next {
    Claim,
    /// Revoke the lease, and wait for a job.
    Wait,
    /// Revoke the lease, and exit with this code.
    Exit(u8),
}

/// A claimed job.
#[derive(Clone, Copy)]
struct Claimed<'a> {
    id: u64,
    deliveries: u32,
    /// `None` if the value has no JSON.
    value: Option<&'a RawValue>,
}

impl Worker<'_> {
    /// Returns the exit code.
    async fn run(&mut self) -> Result<u8, Failure> {
        loop {
            let lease = tokio::select! {
                lease = lease_for_job(&self.session, self.queue, self.args.ttl) => lease?,
                _ = self.signals.next_stop() => return Ok(0),
            };
            let mut next = Ok(Next::Claim);
            while let Ok(Next::Claim) = next {
                next = self.claim_and_run(&lease).await;
            }
            if self.revoke(lease).await {
                return Ok(0);
            }
            match next {
                Ok(Next::Exit(code)) => return Ok(code),
                Err(failure) if !is_lost(&failure) => return Err(failure),
                Err(Failure { message, .. }) => output::say(format_args!("warning: {message}")),
                Ok(_) => {}
            }
        }
    }

    /// Revokes the lease. Returns true if a signal has arrived meanwhile.
    async fn revoke(&mut self, lease: KeepAlive) -> bool {
        let mut revoking = pin!(lease.revoke());
        let (revoked, is_stopped) = tokio::select! {
            revoked = &mut revoking => (Ok(revoked), false),
            // Programs such as `timeout` send their signal twice.
            _ = self.signals.next_stop() => (timeout(STOP_TIME, revoking).await, true),
        };
        let why = match revoked {
            Ok(Ok(_)) => return is_stopped,
            Ok(Err(failure)) => failure.message,
            Err(_) => "the worker was stopped".to_owned(),
        };
        output::say(format_args!(
            "warning: a claimed job is given back only after its TTL: {why}"
        ));
        is_stopped
    }

    async fn claim_and_run(&mut self, lease: &KeepAlive) -> Result<Next, Failure> {
        let arguments = [("lease", json::of(&lease.lease))];
        let claim = self
            .queue
            .write_with(&self.writer, Deadline::Never, "claim", arguments);
        let claimed: OperationResult<Option<CollectionItem>> = tokio::select! {
            biased;
            _ = self.signals.next_stop() => return Ok(Next::Exit(0)),
            claimed = lease.during(claim) => claimed?,
        };
        let Some(item) = claimed.result else {
            return Ok(Next::Wait);
        };
        let numbers = item.id.zip(item.deliveries);
        let (id, deliveries) = numbers.ok_or_else(|| foreign("the job has no id"))?;
        let job = Claimed {
            id,
            deliveries,
            value: item.value.as_deref(),
        };
        let Some(value) = job.value else {
            return self.settle(lease, job, Some("its value has no JSON")).await;
        };
        // A job that kills its worker is never seen to fail.
        if self.args.max_deliveries.is_some_and(|it| deliveries > it) {
            let why = "it was not run, because its deliveries are used up";
            return self.settle(lease, job, Some(why)).await;
        }
        let text = json::string(value).filter(|_| self.args.text);
        let input = text.unwrap_or_else(|| format!("{}\n", value.get()));
        let Some(code) = self.run_with_retries(lease, job, &input).await? else {
            output::say(format_args!("job {id} was stopped, and is given back"));
            return Ok(Next::Exit(0));
        };
        let why = format!("exit code {code}");
        let failure = (code != 0).then_some(why.as_str());
        let next = self.settle(lease, job, failure).await?;
        if let 126 | 127 = code {
            output::say(format_args!(
                "error: the worker stops, because exit code {code} means that a command could not \
                 start\nhint: check the command, and start the worker again"
            ));
            return Ok(Next::Exit(code));
        }
        Ok(next)
    }

    /// Runs the command until its exit code is not that of `--retry-on`. Returns that code, or
    /// `None` after a signal.
    async fn run_with_retries(
        &mut self,
        lease: &KeepAlive,
        job: Claimed<'_>,
        input: &str,
    ) -> Result<Option<u8>, Failure> {
        let Claimed { id, deliveries, .. } = job;
        let mut runs = 0_u32;
        loop {
            // The worker may have waited through an outage, and its lease may be about to expire.
            lease.renew_if_due(lease.grace()).await.map_err(lost(id))?;
            let ended = self.supervise(lease, id, deliveries, input.to_owned());
            let code = match ended.await? {
                Some(code) if Some(code) == self.args.retry_on => code,
                ended => return Ok(ended),
            };
            runs = runs.saturating_add(1);
            let delay = job_delay(runs);
            output::say(format_args!(
                "job {id} stays at delivery {deliveries} after exit code {code}; it runs again \
                 in {}",
                humantime::format_duration(delay)
            ));
            tokio::select! {
                () = lease.during(sleep(delay)) => {}
                _ = self.signals.next_stop() => return Ok(None),
            }
        }
    }

    /// Runs the command, and returns its exit code, or `None` after a signal. None of its processes
    /// remains.
    async fn supervise(
        &mut self,
        lease: &KeepAlive,
        id: u64,
        deliveries: u32,
        input: String,
    ) -> Result<Option<u8>, Failure> {
        let numbers = [id.to_string(), deliveries.to_string()];
        let variables = [
            ("QUORATE_JOB_ID", numbers[0].as_str()),
            ("QUORATE_JOB_DELIVERIES", numbers[1].as_str()),
        ];
        let grace = lease.grace();
        let mut job = match Job::start(&self.args.command, &variables, grace, true) {
            Ok(job) => job,
            Err(code) => return Ok(Some(code)),
        };
        let feeding = tokio::spawn(job.feed(input));
        let ended = tokio::select! {
            biased;
            why = lease.run(grace) => Err(lost(id)(why)),
            event = job.next_event(&mut self.signals) => event,
        };
        if !lease.during(job.stop(lease.remaining().min(grace))).await {
            output::say("warning: some of the command's processes could not be stopped");
        }
        // An earlier end of the input would look like a complete value.
        feeding.abort();
        Ok(match ended? {
            Event::Ended(status) => Some(process::exit_code(status)),
            Event::Stop(_) => None,
        })
    }

    /// Acks the job. After a `failure`, nacks it or moves it to the dead-letter queue.
    async fn settle(
        &mut self,
        lease: &KeepAlive,
        job: Claimed<'_>,
        failure: Option<&str>,
    ) -> Result<Next, Failure> {
        let Claimed { id, deliveries, .. } = job;
        let mut fields = BTreeMap::from([("id", json::of(id)), ("lease", json::of(&lease.lease))]);
        let is_last = self.args.max_deliveries.is_some_and(|it| deliveries >= it);
        let dead_letter = self.args.dead_letter.as_deref().filter(|_| is_last);
        let post = |path: &str| ApiRequest::new(Method::POST, path, self.args.target.timeout_ms);
        let (operation, call) = match (failure, dead_letter.zip(job.value)) {
            (None, _) => ("ack", post(&self.queue.path("ack")).with_json(&fields)),
            (Some(why), Some((name, value))) => {
                output::say(format_args!(
                    "job {id} failed at delivery {deliveries}: {why}; it moves to the queue {}",
                    escape::quoted(name.as_bytes())
                ));
                let push = BTreeMap::from([("value", value.to_owned())]);
                let steps = [
                    step(&self.args.name, "ack", fields),
                    step(name, "push", push),
                ];
                let body = BTreeMap::from([("then", steps)]);
                ("move", post("/v1/collections/transaction").with_json(&body))
            }
            (Some(why), None) => {
                let delay = job_delay(deliveries);
                fields.insert("delay", json::time(delay));
                output::say(format_args!(
                    "job {id} failed at delivery {deliveries}: {why}; it runs again in {}",
                    humantime::format_duration(delay)
                ));
                ("nack", post(&self.queue.path("nack")).with_json(&fields))
            }
        };
        let write = write_when_room(&self.writer, &call);
        let mut write = pin!(lease.during(write));
        let (written, next) = tokio::select! {
            written = &mut write => (Ok(written), Next::Claim),
            // Without its ack, a finished job would run again.
            _ = self.signals.next_stop() => {
                (timeout(self.args.target.timeout_ms, write).await, Next::Exit(0))
            }
        };
        match (written, next) {
            (Ok(Ok(_)), next) => Ok(next),
            (Ok(Err(failure)), Next::Claim) if is_lost(&failure) => Err(lost(id)(failure)),
            (Ok(Err(failure)), Next::Claim) => Err(failure),
            (_, next) => {
                output::say(format_args!("warning: the {operation} of job {id} failed"));
                Ok(next)
            }
        }
    }
}

/// Waits until a job is available, and then grants a lease.
async fn lease_for_job(
    session: &Arc<Session>,
    queue: Collection<'_>,
    ttl: Duration,
) -> Result<KeepAlive, Failure> {
    let mut poll = queue.request("available", &format!("&wait={}s", JOB_POLL.as_secs()));
    poll = poll.with_allowance();
    poll.timeout += JOB_POLL;
    loop {
        let available: OperationResult<u64> = session.outlast(&poll).await?.0.judged()?.json()?;
        if available.result > 0 {
            let grant = keep_alive::grant(ttl, queue.target.timeout_ms).with_allowance();
            let (answer, sent) = session.outlast(&grant).await?;
            return KeepAlive::new(session, &answer.judged()?, sent);
        }
    }
}

/// Repeats a write for as long as the group is at its quota.
async fn write_when_room(writer: &Writer, call: &ApiRequest) -> Result<Answer, Failure> {
    let mut has_warned = false;
    loop {
        let failure = match writer.write(call.clone(), Deadline::Never).await {
            Err(failure) if is_error(&failure, "quota_exceeded") => failure,
            ended => return ended,
        };
        if !has_warned {
            has_warned = true;
            let why = failure.message;
            output::say(format_args!("warning: {why}; the job waits for room"));
        }
        sleep(JOB_QUOTA_PAUSE).await;
    }
}

type Fields = BTreeMap<&'static str, json::Json>;

/// Makes the arguments of an operation on a queue into a step of a transaction.
fn step(queue: &str, operation: &str, mut fields: Fields) -> Fields {
    let names = [("kind", "queue"), ("name", queue), ("op", operation)];
    fields.extend(names.map(|(field, text)| (field, json::of(text))));
    fields
}

fn lost(id: u64) -> impl FnOnce(Failure) -> Failure {
    move |why| {
        let message = format!(
            "lost the claim of job {id}, which may run again: {}",
            why.message
        );
        Failure::new(Code::Locked, message, why.hint)
    }
}

/// Returns true if the failure ends only the current claim, as an unknown outcome does.
fn is_lost(failure: &Failure) -> bool {
    let errors = [
        "lease_not_found",
        "not_claimed",
        "client_expired",
        "name_in_use",
    ];
    matches!(failure.code, Code::Locked | Code::Timeout)
        || errors.iter().any(|error| is_error(failure, error))
}
