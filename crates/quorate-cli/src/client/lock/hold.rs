//! Waiting for a lock, holding it while a command runs, and releasing it.
//!
//! The command must be gone before another holder can start. Without a renewal it therefore gets
//! SIGTERM a grace period before the lease can expire, and SIGKILL when it can. A revoked lease
//! gives no such notice, so the holder also watches the lock.

use std::time::Duration;

use hyper::Method;
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::{
    client::signals::Signals,
    client::{
        self,
        call::ApiRequest,
        keep_alive::{self, KeepAlive},
        session::Session,
    },
    escape,
    http::{AcquiredBody, ContenderBody, LockBody},
    limits::{LOCK_GRACE, LOCK_POLL, WATCH_RETRY},
    outcome::{Code, Failure, Outcome},
    output::{self, Format},
};

use super::{Lock, Options, job::Job};

/// Acquires `lock`, and holds it for the command in `options` or until a signal.
pub(super) fn run(lock: Lock<'_>, value: &str, options: &Options) -> Outcome {
    let mut code = 0;
    let outcome = client::run(async {
        let session = Session::open(&options.target).await?;
        let sent = Instant::now();
        let grant = keep_alive::grant(options.ttl, options.target.timeout_ms);
        let lease = KeepAlive::new(&session, &session.ask(grant).await?, sent)?;
        let mut contender = Contender {
            lock,
            value,
            options,
            lease,
        };
        code = contender.run(&mut Signals::install()?).await?;
        Ok(())
    });
    match outcome {
        Outcome::Well => Outcome::Exit(code),
        failed => failed,
    }
}

/// This process as a waiter, and then as the holder.
struct Contender<'a> {
    lock: Lock<'a>,
    value: &'a str,
    options: &'a Options,
    lease: KeepAlive<'a>,
}

impl Contender<'_> {
    /// Returns the exit code.
    async fn run(&mut self, signals: &mut Signals) -> Result<u8, Failure> {
        let acquired = tokio::select! {
            token = self.acquire() => Ok(token),
            signal = signals.next_stop() => Err(signal),
        };
        let ended = match acquired {
            Ok(Ok(token)) if self.options.command.is_empty() => self.idle(&token, signals).await,
            Ok(Ok(token)) => self.supervise(&token, signals).await,
            Ok(Err(failure)) => Err(failure),
            Err(signal) => Ok(signal.exit_code()),
        };
        tokio::select! {
            revoked = self.lease.revoke() => if let (Err(failure), Ok(_)) = (revoked, &ended) {
                let (lock, why) = (self.lock, failure.message);
                output::say(format_args!("warning: {lock} is released only after its TTL: {why}"));
            },
            _ = signals.next_stop() => {}
        }
        ended
    }

    /// Returns the time that a command has between SIGTERM and SIGKILL.
    fn grace(&self) -> Duration {
        (self.lease.ttl / 5).min(LOCK_GRACE)
    }

    /// Waits for the lock and returns its token. A waiter whose lease ends starts again.
    async fn acquire(&mut self) -> Result<String, Failure> {
        let wait = self
            .options
            .no_wait
            .then_some(Duration::ZERO)
            .or(self.options.wait);
        let until = wait.and_then(|wait| Instant::now().checked_add(wait));
        loop {
            let ended = tokio::select! {
                biased;
                failure = self.lease.run(self.grace()) => failure,
                token = self.wait_in_queue(until) => match token {
                    // The grant of the lock may have been delayed on its way here.
                    Ok(token) => match self.lease.renew_if_due(self.grace()).await {
                        Ok(()) => return Ok(token),
                        Err(failure) => failure,
                    },
                    Err(failure) if failure.code == Code::NotFound => failure,
                    Err(failure) => return Err(failure),
                },
            };
            if until.is_some_and(|until| Instant::now() >= until) {
                return Err(ended);
            }
            output::say(format_args!(
                "note: {}; waiting with a new lease",
                ended.message
            ));
            let (session, timeout) = (self.lease.session, self.options.target.timeout_ms);
            let grant = keep_alive::grant(self.options.ttl, timeout).with_allowance();
            let left = until.map(|until| until.saturating_duration_since(Instant::now()));
            let patience = left.unwrap_or(WATCH_RETRY);
            let (answer, sent) = session.persist(&grant, patience).await?;
            // The old lease may have outlasted the outage, and would then be ahead in the queue.
            self.lease.revoke().await.unwrap_or_default();
            self.lease = KeepAlive::new(session, &answer.judged()?, sent)?;
        }
    }

    async fn wait_in_queue(&self, until: Option<Instant>) -> Result<String, Failure> {
        // The first request only joins the queue, so that the user learns at once who holds it.
        let mut wait = Duration::ZERO;
        loop {
            let mut path = format!("{}?lease={}", self.lock.path(), self.lease.lease);
            if !self.options.no_wait {
                path += &format!("&wait={}ms", wait.as_millis());
            }
            let timeout = self.lease.attempt_timeout();
            let mut call = ApiRequest::new(Method::POST, &path, timeout).with_allowance();
            call.timeout += wait;
            call.body = self.value.to_owned().into();
            let (answer, _) = self.lease.session.persist(&call, Duration::MAX).await?;
            let AcquiredBody { token, holder, .. } = answer.judged()?.json()?;
            if let Some(token) = token {
                return Ok(token);
            }
            let (lock, holder) = (self.lock, describe(holder.as_ref()));
            let left = until.map(|until| until.saturating_duration_since(Instant::now()));
            if left == Some(Duration::ZERO) {
                let hint = "try again later, or leave out --wait and --no-wait to wait for it";
                return Err(Failure::new(
                    Code::Locked,
                    format!("{lock} is held by {holder}"),
                    hint,
                ));
            }
            if wait.is_zero() {
                output::say(format_args!(
                    "waiting for {lock}, which is held by {holder}"
                ));
            }
            wait = left.map_or(LOCK_POLL, |left| left.min(LOCK_POLL));
        }
    }

    /// Holds the lock until a signal.
    async fn idle(&self, token: &str, signals: &mut Signals) -> Result<u8, Failure> {
        let line = match self.options.output.format() {
            Format::Table => format!("{}\n", escape::inert(token)),
            Format::Json | Format::Jsonl => {
                let lease = self.lease.lease.to_string();
                output::line(&json!({"name": self.lock.name, "token": token, "lease": lease}))
            }
        };
        output::say(format_args!(
            "holding {} until Ctrl-C, with the fencing token:",
            self.lock
        ));
        output::background::flush();
        output::background::print(line).map_err(|error| client::unprinted(&error))?;
        tokio::select! {
            why = self.lost(token) => Err(self.loss(&why, "")),
            _ = signals.next_stop() => Ok(0),
        }
    }

    /// Runs the command, and returns its exit code.
    async fn supervise(&self, token: &str, signals: &mut Signals) -> Result<u8, Failure> {
        let lease = self.lease.lease.to_string();
        let variables = [("QUORATE_FENCING_TOKEN", token), ("QUORATE_LEASE", &lease)];
        let mut job = Job::start(&self.options.command, &variables)?;
        let why = tokio::select! {
            biased;
            why = self.lost(token) => why,
            code = job.run(signals, self.grace()) => return code,
        };
        let kill_at = self.lease.deadline().min(Instant::now() + self.grace());
        Err(match job.stop(kill_at).await {
            true => self.loss(&why, "; the command was stopped"),
            false => self.loss(
                &why,
                "; some of the command's processes could NOT be stopped",
            ),
        })
    }

    /// Keeps the lock, and returns the cause once it is lost or about to be.
    async fn lost(&self, token: &str) -> Failure {
        tokio::select! {
            failure = self.lease.run(self.grace()) => failure,
            () = self.replaced(token) => Failure::new(
                Code::Locked,
                "it was released, or its lease was revoked or has expired",
                "another holder may be running; check the result before you try again",
            ),
        }
    }

    /// Waits until a linearizable read shows that `token` no longer holds the lock.
    async fn replaced(&self, token: &str) {
        let mut version = None;
        loop {
            let call = self
                .lock
                .poll(version.as_deref(), self.lease.attempt_timeout());
            let polled = self.lease.session.persist(&call, Duration::MAX).await;
            let state = polled.and_then(|(answer, _)| answer.judged()?.json::<LockBody>());
            match state {
                Ok(state)
                    if state.holder.as_ref().and_then(|it| it.token.as_deref()) == Some(token) =>
                {
                    version = Some(state.version);
                }
                Ok(_) => return,
                // Whether the peer's refusal is final shows in the renewals.
                Err(_) => sleep(LOCK_POLL).await,
            }
        }
    }

    fn loss(&self, why: &Failure, consequence: &str) -> Failure {
        let message = format!("lost {}: {}{consequence}", self.lock, why.message);
        let hint = match why.code {
            Code::Timeout => &why.hint,
            _ => "another holder may be running; check the result before you try again",
        };
        Failure::new(Code::Locked, message, hint)
    }
}

fn describe(holder: Option<&ContenderBody>) -> String {
    match holder {
        Some(holder) if holder.value.is_empty() => {
            format!("lease {}", escape::inert(&holder.lease))
        }
        Some(holder) => escape::quoted(holder.value.as_bytes()),
        None => "another client".to_owned(),
    }
}
