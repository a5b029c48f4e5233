//! `queue work`: claims jobs, runs a command for each, and acks or nacks them.
//!
//! The worker grants its lease before it claims. It can therefore give a job back by revoking the
//! lease, even if the response to the claim has not arrived. One lease serves all jobs until the
//! queue is empty, so an idle worker writes nothing.
//!
//! Only a refusal ends the worker. An outage costs at most the running job, which is delivered
//! again.

use std::{future::pending, pin::pin, sync::Arc, time::Duration};

use quorate_api::{
    escape,
    wire::{CollectionItem, OperationResult},
};
use quorate_client::unstable::{
    answer::{foreign, is_error},
    keep_alive::{self, KeepAlive},
    session::Session,
    writer::{Deadline, Writer},
};
use tokio::time::{Instant, timeout};

use crate::{
    base::{
        limits::{JOB_DELAY, JOB_DELAY_MOST, JOB_POLL, STOP_TIME},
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
        code = worker.run().await?;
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
            claimed = renewing(lease, claim) => claimed?,
        };
        let Some(item) = claimed.result else {
            return Ok(Next::Wait);
        };
        let numbers = item.id.zip(item.deliveries);
        let (id, deliveries) = numbers.ok_or_else(|| foreign("the job has no id"))?;
        let Some(value) = &item.value else {
            let why = "its value has no JSON";
            return self.settle(lease, id, Some((why, deliveries))).await;
        };
        let text = json::string(value).filter(|_| self.args.text);
        let input = text.unwrap_or_else(|| format!("{}\n", value.get()));
        // The claim may have waited for an outage, and its lease may be about to expire.
        lease.renew_if_due(lease.grace()).await.map_err(lost(id))?;
        let Some(code) = self.supervise(lease, id, deliveries, input).await? else {
            output::say(format_args!("job {id} was stopped, and is given back"));
            return Ok(Next::Exit(0));
        };
        let why = format!("exit code {code}");
        let failure = (code != 0).then_some((why.as_str(), deliveries));
        let next = self.settle(lease, id, failure).await?;
        if let 126 | 127 = code {
            output::say(format_args!(
                "error: the worker stops, because exit code {code} means that a command could not \
                 start\nhint: check the command, and start the worker again"
            ));
            return Ok(Next::Exit(code));
        }
        Ok(next)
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
        let kill_at = lease.deadline().min(Instant::now() + grace);
        if !renewing(lease, job.stop(kill_at)).await {
            output::say("warning: some of the command's processes could not be stopped");
        }
        // An earlier end of the input would look like a complete value.
        feeding.abort();
        Ok(match ended? {
            Event::Ended(status) => Some(process::exit_code(status)),
            Event::Stop(_) => None,
        })
    }

    /// Acks the job, or nacks it after a `failure`: its cause, and the job's deliveries.
    async fn settle(
        &mut self,
        lease: &KeepAlive,
        id: u64,
        failure: Option<(&str, u32)>,
    ) -> Result<Next, Failure> {
        let mut arguments = vec![("id", json::of(id)), ("lease", json::of(&lease.lease))];
        if let Some((why, deliveries)) = failure {
            let delay = delay(deliveries);
            arguments.push(("delay", json::time(delay)));
            output::say(format_args!(
                "job {id} failed at delivery {deliveries}: {why}; it runs again in {}",
                humantime::format_duration(delay)
            ));
        }
        let operation = if failure.is_some() { "nack" } else { "ack" };
        let write =
            self.queue
                .write_with::<()>(&self.writer, Deadline::Never, operation, arguments);
        let mut write = pin!(renewing(lease, write));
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

/// Renews the lease during `work`. The next request reports the loss of the lease.
async fn renewing<T>(lease: &KeepAlive, work: impl Future<Output = T>) -> T {
    let renew = async {
        lease.run_through_outages().await;
        pending().await
    };
    tokio::select! {
        done = Box::pin(work) => done,
        never = Box::pin(renew) => never,
    }
}

/// Returns the time for which a failed job waits.
fn delay(deliveries: u32) -> Duration {
    let factor = 2_u32.saturating_pow(deliveries.saturating_sub(1));
    JOB_DELAY.saturating_mul(factor).min(JOB_DELAY_MOST)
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

/// Returns true if the failure ends only the current claim.
fn is_lost(failure: &Failure) -> bool {
    let errors = [
        "lease_not_found",
        "not_claimed",
        "answer_dropped",
        "client_expired",
    ];
    failure.code == Code::Locked || errors.iter().any(|error| is_error(failure, error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_doubles_up_to_its_limit() {
        let seconds = [1, 2, 3, 9, 10, u32::MAX].map(|deliveries| delay(deliveries).as_secs());
        assert_eq!(seconds, [1, 2, 4, 256, 300, 300]);
    }
}
