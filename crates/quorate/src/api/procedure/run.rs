//! The attempts of one call.
//!
//! An attempt starts from the local state, because its commit checks every read. Each ending goes
//! through the log, also a refusal, a panic and a timeout: only the log knows whether another peer
//! has applied an earlier copy of the call.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use quorate_core::Cursor;
use quorate_env::unstable as env;
use quorate_state::unstable::call::{self, Failure};
use tokio::{
    sync::Semaphore,
    task::spawn_blocking,
    time::{Instant, sleep, timeout_at},
};

use super::{
    Call, LOG, Procedures,
    contention::Turn,
    error::{CallError, Failed, result_of},
    target::Target,
};
use crate::{
    api::{
        client::FAR,
        collection::{handle::Handle, source::NamedPart},
        read::Read,
        transaction::optimistic::{Attempt, CallCommit},
        upgrade,
        write::{Committed, WriteError},
    },
    model::{
        metrics::{OfOutcome, OfProcedure},
        query::ReadError,
        snapshot::Snapshot,
    },
};

/// A closure with its arguments.
pub(crate) struct Invocation {
    /// `call`, `job` or `schedule`.
    pub(super) kind: &'static str,
    pub(super) name: &'static str,
    pub(super) body: Arc<Body>,
    pub(super) threads: Arc<Semaphore>,
    pub(super) caller: Option<Arc<str>>,
}

type Body = dyn Fn(&mut Attempt, &Call) -> Result<String, Failed> + Send + Sync;

/// A call in progress.
struct Run<'a> {
    procedures: &'a Procedures,
    handle: Handle,
    invocation: Invocation,
    target: Target,
    conflicts: u64,
    /// The entry of the last conflict.
    after: Option<Cursor>,
    /// The read for which the next attempt must queue.
    contended: Option<NamedPart>,
    turn: Option<Turn>,
    /// Whether the closure has had a thread.
    has_run: bool,
}

impl Procedures {
    /// Returns the first outcome of `invocation` that is no conflict.
    pub(crate) async fn run(
        &self,
        invocation: Invocation,
        target: Target,
        timeout: Duration,
    ) -> Result<Committed<Bytes>, WriteError<()>> {
        let began = Instant::now();
        let mut run = Run {
            procedures: self,
            handle: Handle::new(&self.0.group, ""),
            invocation,
            target,
            conflicts: 0,
            after: None,
            contended: None,
            turn: None,
            has_run: false,
        };
        let done = Box::pin(run.complete(timeout.min(FAR))).await;
        run.count(done.as_ref().ok(), began.elapsed());
        done.map_err(|error| run.target.failure(error))
    }
}

impl Run<'_> {
    async fn complete(&mut self, timeout: Duration) -> Result<Committed<Bytes>, WriteError<()>> {
        let deadline = Instant::now() + timeout;
        // The last quarter is for the commit, or for the record of the timeout.
        let last_attempt = deadline - timeout / 4;
        // A peer that is not ready records nothing, so that the caller can try another one.
        upgrade::require(&self.handle, call::VERSION, timeout / 4).await?;
        let ready = self.handle.snapshot(Read::Local).timeout(timeout / 4);
        let mut state = Some(ready.await.map_err(unreadable)?);
        loop {
            let commit = match timeout_at(last_attempt, self.prepare(state.take())).await {
                Ok(commit) if self.conflicts == 0 || Instant::now() < last_attempt => commit?,
                _ => self.give_up(timeout - timeout / 4)?,
            };
            let sent = Instant::now();
            let done = self
                .target
                .send(self.procedures, commit.command, deadline)
                .await?;
            let conflict = call::conflict(&done.outcome);
            if let Some(turn) = &mut self.turn {
                turn.record(done.cursor, sent.elapsed(), conflict.is_some());
            }
            let Some(read) = conflict else {
                return Ok(done);
            };
            self.conflicts += 1;
            self.after = Some(done.cursor);
            self.contended = commit.reads.into_iter().nth(read as usize);
        }
    }

    /// Returns the next attempt, once it is this call's turn. Cancel-safe.
    async fn prepare(&mut self, first: Option<Snapshot>) -> Result<CallCommit, WriteError<()>> {
        let contention = &self.procedures.0.contention;
        if let Some(state) = first {
            let commit = self.attempt(state).await?;
            // A new call must not overtake a queue. One that only reads the key harms nobody.
            self.contended = contention.find(&commit.written).cloned();
            if self.contended.is_none() {
                return Ok(commit);
            }
        }
        if let (None, Some(part)) = (&self.turn, &self.contended) {
            self.turn = Some(contention.turn(part.clone()).await);
        }
        let after = self.after.max(self.turn.as_ref().map(|turn| turn.cursor));
        let read = after
            .filter(|cursor| *cursor > Cursor::ZERO)
            .map_or(Read::Local, Read::AtLeast);
        let state = self.handle.snapshot(read).await.map_err(unreadable)?;
        let commit = self.attempt(state).await?;
        if let Some(delay) = self.turn.as_ref().and_then(|turn| turn.delay()) {
            sleep(delay).await;
        }
        Ok(commit)
    }

    /// Runs the closure on a blocking thread, where it cannot delay heartbeats.
    async fn attempt(&mut self, mut state: Snapshot) -> Result<CallCommit, WriteError<()>> {
        let Invocation {
            name,
            body,
            threads,
            caller,
            ..
        } = &self.invocation;
        let mut permit = Arc::clone(threads).try_acquire_owned().ok();
        if permit.is_none() {
            // Each waiting call would pin another state, and then meet a conflict.
            drop(state);
            permit = Arc::clone(threads).acquire_owned().await.ok();
            state = self
                .handle
                .snapshot(Read::Local)
                .await
                .map_err(unreadable)?;
        }
        self.has_run = true;
        let attempt = Attempt::new(self.handle.clone(), state);
        let call = Call {
            caller: caller.clone(),
            time: env::wall_time(),
        };
        let body = Arc::clone(body);
        let span = tracing::info_span!(target: LOG, "procedure", name);
        let work = move || {
            let _permit = permit;
            span.in_scope(|| execute(&*body, attempt, &call))
        };
        // A blocking job takes no simulated time either, and would start a thread.
        if env::is_simulated() {
            return Ok(work());
        }
        spawn_blocking(work)
            .await
            .map_err(|_| WriteError::Closed { value: () })
    }

    /// Returns the record of a timeout, or an error if the call is better sent again.
    fn give_up(&mut self, limit: Duration) -> Result<CallCommit, WriteError<()>> {
        self.turn = None;
        let why = match &self.contended {
            Some((collection, _)) => {
                format!("other writers kept changing {collection:?} for {limit:.1?}")
            }
            None if self.has_run => format!("the closure did not return within {limit:.1?}"),
            None => format!("other calls held all threads of the closure for {limit:.1?}"),
        };
        tracing::warn!(target: LOG, name = self.invocation.name, "a call timed out: {why}");
        if self.target.is_outbox() {
            return Err(WriteError::Unknown);
        }
        if !self.has_run {
            // Another peer may have a free thread.
            return Err(WriteError::Busy { value: () });
        }
        Ok(CallCommit::failed(Failure::TimedOut, &why))
    }

    fn count(&self, done: Option<&Committed<Bytes>>, took: Duration) {
        let Invocation { kind, name, .. } = self.invocation;
        let group = self.handle.group_shared.log_label.clone();
        let outcome = match done.map(result_of) {
            Some(Ok(_)) => "applied",
            Some(Err(CallError::Refused(_) | CallError::Arguments(_))) => "refused",
            Some(Err(CallError::Failed(_))) => "failed",
            Some(Err(CallError::TimedOut(_))) => "timed_out",
            _ => "undecided",
        };
        let metrics = &self.handle.shared.meters.procedure;
        let labels = OfProcedure { group, kind, name };
        metrics
            .conflicts
            .get_or_create(&labels)
            .inc_by(self.conflicts);
        metrics
            .seconds
            .get_or_create(&labels)
            .observe(took.as_secs_f64());
        let labels = OfOutcome {
            group: labels.group,
            kind,
            name,
            outcome,
        };
        metrics.calls.get_or_create(&labels).inc();
    }
}

fn execute(body: &Body, mut attempt: Attempt, call: &Call) -> CallCommit {
    // The panic hook has printed the message, which may hold data that the caller must not see.
    let result = catch_unwind(AssertUnwindSafe(|| body(&mut attempt, call))).unwrap_or_else(|_| {
        Err(Failed::new(
            Failure::Failed,
            "it panicked; see the peer's output",
        ))
    });
    let result =
        result.map_err(|failed| failed.after_using(attempt.reads.latest_collection().as_deref()));
    let result = result
        .as_deref()
        .map_err(|failed| (failed.failure, failed.message.as_str()));
    attempt
        .into_call(result)
        .unwrap_or_else(|error| CallCommit::failed(Failure::Failed, &error.to_string()))
}

fn unreadable(error: ReadError) -> WriteError<()> {
    match error {
        ReadError::Busy => WriteError::Busy { value: () },
        ReadError::Closed => WriteError::Closed { value: () },
        _ => WriteError::Unavailable { value: () },
    }
}
