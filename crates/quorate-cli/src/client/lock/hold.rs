//! Waiting for a lock, holding it while a command runs, and releasing it.
//!
//! The command must be gone before another holder can start. Without a renewal it therefore gets
//! SIGTERM a grace period before the lease can expire, and SIGKILL when it can. A revoked lease
//! gives no such notice, so the holder also watches the lock.

use std::time::Duration;

use hyper::Method;
use quorate_api::{
    escape,
    wire::{AcquiredBody, ContenderBody, LockBody},
};
use serde_json::json;
use tokio::time::{Instant, sleep, timeout};

use crate::{
    client::{
        self,
        call::ApiRequest,
        keep_alive::{self, KeepAlive},
        session::Session,
    },
    limits::{ANSWER_TIME, LOCK_GRACE, LOCK_LAST_ANSWER, LOCK_POLL, LOCK_TTL_ADVISED},
    outcome::{Code, Failure, Outcome},
    output::{self, Format},
    process::{
        self,
        signals::{Signal, Signals},
        supervisor,
    },
};

use super::{Lock, Options, job::Job};

/// Acquires `lock`, and holds it for the command in `options` or until a signal.
pub(super) fn run(lock: Lock<'_>, value: &str, options: &Options) -> Outcome {
    if options.ttl < LOCK_TTL_ADVISED {
        let advised = humantime::format_duration(LOCK_TTL_ADVISED);
        output::say(format_args!(
            "warning: with a TTL below {advised}, one slow peer can cost {lock}; \
             use --ttl {advised} or more"
        ));
    }
    let mut ending = Ending::Code(0);
    let outcome = client::run(async {
        let wait = Wait::begin(options);
        let opened = wait.limit(Session::open(&options.target)).await;
        let session = opened.ok_or_else(|| wait.missed(lock, "no peer responded"))??;
        let sent = Instant::now();
        let grant = keep_alive::grant(options.ttl, options.target.timeout_ms);
        let granted = wait.limit(session.ask(grant)).await;
        let granted = granted.ok_or_else(|| wait.missed(lock, &session.problem()))??;
        let mut contender = Contender {
            lock,
            value,
            options,
            lease: KeepAlive::new(&session, &granted, sent)?,
        };
        ending = contender.run(wait, &mut Signals::install()?).await?;
        Ok(())
    });
    match (outcome, ending) {
        (Outcome::Well, Ending::Code(code)) => Outcome::Exit(code),
        (Outcome::Well, Ending::Interrupted) => {
            supervisor::die_of(Signal::Interrupt.number());
            Outcome::Exit(Signal::Interrupt.exit_code())
        }
        (failed, _) => failed,
    }
}

/// How this process ends once the lock is released.
#[derive(Clone, Copy)]
enum Ending {
    Code(u8),
    /// By SIGINT. After Ctrl-C, bash continues its script if the child exits with any code.
    Interrupted,
}

/// The limit that `--wait` or `--no-wait` sets.
#[derive(Clone, Copy)]
struct Wait {
    began: Instant,
    /// The end of the wait for a lock that is held.
    until: Option<Instant>,
    /// The time after which unanswered requests are abandoned.
    patience: Duration,
}

impl Wait {
    fn begin(options: &Options) -> Self {
        let wait = options.no_wait.then_some(Duration::ZERO).or(options.wait);
        let began = Instant::now();
        Self {
            began,
            until: wait.and_then(|wait| began.checked_add(wait)),
            patience: match wait {
                None => Duration::MAX,
                Some(Duration::ZERO) => options.target.timeout_ms + ANSWER_TIME,
                // Even the shortest wait must leave time to acquire a free lock.
                Some(wait) => wait.saturating_add(LOCK_LAST_ANSWER).max(ANSWER_TIME),
            },
        }
    }

    async fn limit<T>(self, work: impl Future<Output = T>) -> Option<T> {
        let left = self.patience.saturating_sub(self.began.elapsed());
        timeout(left, Box::pin(work)).await.ok()
    }

    fn missed(self, lock: Lock<'_>, why: &str) -> Failure {
        let waited = self.began.elapsed().as_secs();
        Failure::new(
            Code::Timeout,
            format!("gave up on {lock} after {waited} s: {why}"),
            "run `quorate status`; list several peers in --http, or allow more time with --wait",
        )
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
    async fn run(&mut self, wait: Wait, signals: &mut Signals) -> Result<Ending, Failure> {
        let acquired = tokio::select! {
            token = wait.limit(self.acquire(wait.until)) => Ok(token),
            signal = signals.next_stop() => Err(signal),
        };
        let is_overdue = matches!(acquired, Ok(None));
        let ended = match acquired {
            Ok(Some(Ok(token))) if self.options.command.is_empty() => {
                self.idle(&token, signals).await.map(Ending::Code)
            }
            Ok(Some(Ok(token))) => self.supervise(&token, signals).await,
            Ok(Some(Err(failure))) => Err(failure),
            Ok(None) => Err(wait.missed(self.lock, &self.lease.session.problem())),
            Err(Signal::Interrupt) => Ok(Ending::Interrupted),
            Err(signal) => Ok(Ending::Code(signal.exit_code())),
        };
        let (lock, lease) = (self.lock, self.lease.lease);
        tokio::select! {
            revoked = self.lease.revoke() => if let (Err(failure), Ok(_)) = (revoked, &ended) {
                let why = failure.message;
                output::say(format_args!("warning: {lock} is released only after its TTL: {why}"));
            },
            () = sleep(LOCK_LAST_ANSWER), if is_overdue => output::say(format_args!(
                "warning: the lease may stay in the queue for its TTL; \
                 `quorate lease revoke {lease}` removes it"
            )),
            _ = signals.next_stop() => {}
        }
        ended
    }

    /// Returns the time that a command has between SIGTERM and SIGKILL.
    fn grace(&self) -> Duration {
        (self.lease.ttl / 5).min(LOCK_GRACE)
    }

    /// Waits for the lock and returns its token. A waiter whose lease ends starts again.
    async fn acquire(&mut self, until: Option<Instant>) -> Result<String, Failure> {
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
            let (answer, sent) = session.outlast(&grant).await?;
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

    /// Runs the command until it ends or the lock is lost.
    async fn supervise(&self, token: &str, signals: &mut Signals) -> Result<Ending, Failure> {
        let lease = self.lease.lease.to_string();
        let variables = [("QUORATE_FENCING_TOKEN", token), ("QUORATE_LEASE", &lease)];
        let mut job = Job::start(&self.options.command, &variables, self.grace())?;
        let why = tokio::select! {
            biased;
            why = self.lost(token) => why,
            status = job.run(signals) => {
                let status = status?;
                let signal = process::fatal_signal(status);
                let is_interrupt = signal == Some(Signal::Interrupt.number());
                return Ok(match is_interrupt && signals.saw_interrupt {
                    true => Ending::Interrupted,
                    false => Ending::Code(process::exit_code(status)),
                });
            }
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
