//! Waiting for a lock, holding it while a command runs, and releasing it.
//!
//! The command must be gone before another holder can start. Without a renewal it therefore gets
//! SIGTERM a grace period before the lease can expire, and SIGKILL when it can.

use std::time::Duration;

use quorate_api::escape;
use quorate_client::unstable::{
    ANSWER_TIME,
    clock::BootInstant,
    contender::{Contender, LockName},
    keep_alive::{self, KeepAlive},
    session::Session,
};
use serde_json::json;
use tokio::time::{Instant, sleep, timeout};

use crate::{
    base::{
        limits::{LOCK_LAST_ANSWER, LOCK_TTL_ADVISED},
        outcome::{Code, Failure, Outcome},
        output::{self, Format},
        process::{signals::Signals, supervisor},
        runtime, stdout,
    },
    platform::{process, signals::Signal},
};

use super::{Options, job::Job};

/// Acquires `lock`, and holds it for the command in `options` or until a signal.
pub(super) fn run(lock: &LockName, value: &str, options: &Options) -> Outcome {
    if options.ttl < LOCK_TTL_ADVISED {
        let advised = humantime::format_duration(LOCK_TTL_ADVISED);
        output::say(format_args!(
            "warning: with a TTL below {advised}, one slow peer can cost {lock}; \
             use --ttl {advised} or more"
        ));
    }
    let mut ending = Ending::Code(0);
    let outcome = runtime::run(async {
        let wait = Wait::begin(options);
        let opened = wait.limit(Session::open(options.target.selector())).await;
        let session = opened.ok_or_else(|| wait.missed(lock, "no peer responded"))??;
        let grant = keep_alive::grant(options.ttl, options.target.timeout_ms);
        let sent = BootInstant::now();
        let (granted, sent) = if wait.until.is_none() {
            let grant = grant.with_allowance();
            let (answer, sent) = session.outlast_if_reachable(&grant).await?;
            (answer.judged()?, sent)
        } else {
            let granted = wait.limit(session.ask(grant)).await;
            (
                granted.ok_or_else(|| wait.missed(lock, &session.problem()))??,
                sent,
            )
        };
        let contender = Contender {
            lock: lock.clone(),
            value: value.to_owned(),
            no_wait: options.no_wait,
            lease: KeepAlive::new(&session, &granted, sent)?,
        };
        let mut holder = Holder { contender, options };
        ending = holder.run(wait, &mut Signals::install()?).await?;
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

    fn missed(self, lock: &LockName, why: &str) -> Failure {
        let waited = self.began.elapsed().as_secs();
        Failure::new(
            Code::Timeout,
            format!("gave up on {lock} after {waited} s: {why}"),
            "run `quorate status`; list several peers in --http, or allow more time with --wait",
        )
    }
}

/// This process as a waiter, and then as the holder.
struct Holder<'a> {
    contender: Contender,
    options: &'a Options,
}

impl Holder<'_> {
    async fn run(&mut self, wait: Wait, signals: &mut Signals) -> Result<Ending, Failure> {
        let acquired = tokio::select! {
            token = wait.limit(self.contender.acquire(wait.until)) => Ok(token),
            signal = signals.next_stop() => Err(signal),
        };
        let is_overdue = matches!(acquired, Ok(None));
        let ended = match acquired {
            Ok(Some(Ok(token))) if self.options.command.is_empty() => {
                self.idle(&token, signals).await.map(Ending::Code)
            }
            Ok(Some(Ok(token))) => self.supervise(&token, signals).await,
            Ok(Some(Err(failure))) => Err(failure),
            Ok(None) => Err(wait.missed(
                &self.contender.lock,
                &self.contender.lease.session.problem(),
            )),
            Err(Signal::Interrupt) => Ok(Ending::Interrupted),
            Err(signal) => Ok(Ending::Code(signal.exit_code())),
        };
        let (lock, lease) = (&self.contender.lock, &self.contender.lease.lease);
        let revoking = self.contender.lease.revoke();
        tokio::select! {
            revoked = revoking => if let (Err(failure), Ok(_)) = (revoked, &ended) {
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

    /// Holds the lock until a signal.
    async fn idle(&self, token: &str, signals: &mut Signals) -> Result<u8, Failure> {
        let line = match self.options.output.format() {
            Format::Table => format!("{}\n", escape::inert(token)),
            Format::Json | Format::Jsonl => {
                let lease = &self.contender.lease.lease;
                output::line(
                    &json!({"name": self.contender.lock.name, "token": token, "lease": lease}),
                )
            }
        };
        output::say(format_args!(
            "holding {} until Ctrl-C, with the fencing token:",
            self.contender.lock
        ));
        output::background::flush();
        output::background::print(line).map_err(|error| stdout::unprinted(&error))?;
        tokio::select! {
            why = self.contender.lost(token) => Err(self.loss(&why, "")),
            _ = signals.next_stop() => Ok(0),
        }
    }

    /// Runs the command until it ends or the lock is lost.
    async fn supervise(&self, token: &str, signals: &mut Signals) -> Result<Ending, Failure> {
        let lease = &self.contender.lease.lease;
        let variables = [
            ("QUORATE_FENCING_TOKEN", token),
            ("QUORATE_LEASE", lease.as_str()),
        ];
        let grace = self.contender.lease.grace();
        let mut job = match Job::start(&self.options.command, &variables, grace, false) {
            Ok(job) => job,
            Err(code) => return Ok(Ending::Code(code)),
        };
        let why = tokio::select! {
            biased;
            why = self.contender.lost(token) => why,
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
        let grace = self.contender.lease.remaining().min(grace);
        Err(match job.stop(grace).await {
            true => self.loss(&why, "; the command was stopped"),
            false => self.loss(
                &why,
                "; some of the command's processes could NOT be stopped",
            ),
        })
    }

    fn loss(&self, why: &Failure, consequence: &str) -> Failure {
        let message = format!("lost {}: {}{consequence}", self.contender.lock, why.message);
        let hint = match why.code {
            Code::Timeout => &why.hint,
            _ => "another holder may be running; check the result before you try again",
        };
        Failure::new(Code::Locked, message, hint)
    }
}
