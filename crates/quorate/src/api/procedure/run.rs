//! The attempts of one call.
//!
//! An attempt starts from the local state, because its commit checks every read. An attempt with
//! reads that no condition checks counts only if that state was linearizable.
//!
//! Each ending goes through the log, also a refusal, a panic and a timeout: only the log knows
//! whether another peer has applied an earlier copy of the call.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use quorate_core::Cursor;
use quorate_env::unstable::{self as env, Locked as _};
use quorate_state::unstable::call::{self, Failure};
use tokio::time::{Instant, timeout_at};

use super::{
    Call, LOG, Procedures,
    closure::{Closure, Invocation},
    contention::Turn,
    error::{CallError, result_of},
    migration,
    target::Target,
};
use crate::{
    api::{
        access::sign_outs,
        application,
        client::FAR,
        collection::{handle::Handle, source::NamedPart},
        read::Read,
        transaction::{
            optimistic::{Attempt, CallCommit},
            reservation::{Cost, give_way},
        },
        upgrade,
        write::{Committed, WriteError},
    },
    model::{
        metrics::{OfOutcome, OfProcedure},
        query::ReadError,
        snapshot::Snapshot,
    },
};

/// A call in progress.
struct Run<'a> {
    procedures: &'a Procedures,
    handle: Handle,
    invocation: Invocation,
    target: Target,
    began: Instant,
    timeout: Duration,
    /// Grows with each discarded run, so that a closure which fits the timeout once can run again.
    extension: Duration,
    conflicts: u64,
    /// An entry that was the latest after the call began, so that any later state is linearizable.
    after: Option<Cursor>,
    /// The read for which the next attempt must queue, and the attempt that had it.
    contended: Option<(NamedPart, Bytes)>,
    turn: Option<Turn>,
    cost: Cost,
    awaited: Awaited,
}

/// What a call is waiting for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Awaited {
    Group,
    OtherWriters,
    Thread,
    Closure,
}

impl Procedures {
    /// Returns the first outcome of `invocation` that is no conflict.
    pub(super) async fn run(
        &self,
        invocation: Invocation,
        target: Target,
        timeout: Duration,
    ) -> Result<Committed<Bytes>, WriteError<()>> {
        let mut run = Run {
            procedures: self,
            handle: Handle::new(&self.0.group, ""),
            invocation,
            target,
            began: Instant::now(),
            timeout: timeout.min(FAR),
            extension: Duration::ZERO,
            conflicts: 0,
            after: None,
            contended: None,
            turn: None,
            cost: Cost::default(),
            awaited: Awaited::Group,
        };
        let done = Box::pin(run.complete()).await;
        run.count(done.as_ref().ok());
        done.map_err(|error| run.target.failure(error))
    }

    /// As [`Self::run`], but goes on if the future is dropped. A client may stop waiting during a
    /// repeated run, and its retry then gets that run's result.
    pub(super) async fn run_detached(
        &self,
        invocation: Invocation,
        target: Target,
        timeout: Duration,
    ) -> Result<Committed<Bytes>, WriteError<()>> {
        let procedures = self.clone();
        let task = tokio::spawn(async move { procedures.run(invocation, target, timeout).await });
        task.await.unwrap_or(Err(WriteError::Unknown))
    }
}

impl Run<'_> {
    fn deadline(&self) -> Instant {
        self.began + self.timeout + self.extension.min(self.timeout)
    }

    /// The last quarter of the timeout is for the commit, or for the record of the timeout.
    fn last_attempt(&self) -> Instant {
        self.deadline() - self.timeout / 4
    }

    async fn complete(&mut self) -> Result<Committed<Bytes>, WriteError<()>> {
        // A peer that is not ready records nothing, so that the caller can try another one.
        upgrade::require(&self.handle, call::VERSION, self.timeout / 4).await?;
        let ready = self.handle.snapshot(Read::Local).timeout(self.timeout / 4);
        ready.await.map_err(unreadable)?;
        loop {
            let last_attempt = self.last_attempt();
            let commit = match timeout_at(last_attempt, self.prepare()).await {
                Ok(commit) if self.conflicts == 0 || Instant::now() < last_attempt => commit?,
                _ => Some(self.give_up()?),
            };
            if let Some(commit) = commit
                && let Some(done) = self.commit(commit).await?
            {
                return Ok(done);
            }
            // The next run may also wait for those of other peers.
            self.extension += self.cost.run * 4;
        }
    }

    /// Sends an attempt, and returns its outcome unless that is a conflict.
    async fn commit(
        &mut self,
        commit: CallCommit,
    ) -> Result<Option<Committed<Bytes>>, WriteError<()>> {
        // A migration drops fields on purpose, and runs only while no member is newer.
        let is_migration = self.invocation.closure.kind == migration::KIND;
        let doubt = commit.doubt.filter(|_| !is_migration);
        if let Some(doubt) = &doubt {
            let admitted = application::admit(&self.handle, doubt).await;
            let statistics = &self.invocation.closure.statistics;
            admitted.inspect_err(|_| statistics.locked().declined_at = Some(Instant::now()))?;
        }
        let own = self.turn.as_ref().and_then(Turn::request);
        give_way(&self.handle, &commit.command, own, self.last_attempt()).await;
        let (sent, deadline) = (Instant::now(), self.deadline());
        let done = self
            .target
            .send(self.procedures, commit.command.clone(), deadline)
            .await;
        self.cost.commit = sent.elapsed();
        let may_be_applied = match &done {
            Ok(done) => call::conflict(&done.outcome).is_none(),
            Err(error) => !error.is_surely_not_applied(),
        };
        if may_be_applied {
            application::report(&self.handle.group_shared, doubt);
        }
        let done = done?;
        let conflict = call::conflict(&done.outcome);
        if let Some(turn) = &mut self.turn {
            turn.record(done.cursor, self.cost.commit, conflict.is_some());
        }
        let Some(read) = conflict else {
            sign_outs::complete_all(&self.handle, &commit.signed_out).await;
            return Ok(Some(done));
        };
        self.conflicts += 1;
        self.after = Some(done.cursor);
        let part = commit.reads.into_iter().nth(read as usize);
        self.contended = part.map(|part| (part, commit.command));
        Ok(None)
    }

    /// Runs the closure once it is this call's turn. Returns `None` if it must run again.
    /// Cancel-safe.
    async fn prepare(&mut self) -> Result<Option<CallCommit>, WriteError<()>> {
        let closure = Arc::clone(&self.invocation.closure);
        if self.after.is_none() && closure.needs_read() {
            self.after = Some(self.read(Read::Linearizable).await?.cursor());
        }
        self.wait_for_turn(&closure).await;
        let (base, commit) = self.attempt(&closure).await?;
        if commit.has_unchecked_reads && self.after.is_none() {
            self.after = Some(self.read(Read::Linearizable).await?.cursor());
            if self.after != Some(base) {
                return Ok(None);
            }
        }
        // A new call must not overtake a queue. One that only reads the key harms nobody.
        if self.turn.is_none()
            && let Some(part) = closure.contention.find(&commit.written)
        {
            self.contended = Some((part.clone(), commit.command));
            return Ok(None);
        }
        Ok(Some(commit))
    }

    async fn wait_for_turn(&mut self, closure: &Closure) {
        let Some((part, command)) = &self.contended else {
            return;
        };
        self.awaited = Awaited::OtherWriters;
        // A last attempt without precedence is better than none.
        let needed = self.cost.run + self.timeout / 32;
        let patience = self
            .last_attempt()
            .checked_sub(needed)
            .unwrap_or(self.began);
        let turn = match &mut self.turn {
            Some(turn) => turn,
            none => none.insert(closure.contention.turn(part.clone()).await),
        };
        if Instant::now() < patience {
            let reserving = turn.reserve(&self.handle, command, self.cost);
            timeout_at(patience, reserving).await.unwrap_or_default();
        }
    }

    /// Runs the closure, and returns the cursor of its snapshot with its commit.
    async fn attempt(&mut self, closure: &Closure) -> Result<(Cursor, CallCommit), WriteError<()>> {
        // The thread comes first. Each waiting call would pin another state, and meet a conflict.
        self.awaited = Awaited::Thread;
        let thread = Arc::clone(&closure.threads).acquire_owned().await;
        let thread = thread.map_err(|_| WriteError::Closed { value: () })?;
        self.awaited = Awaited::Group;
        let time = self.procedures.time().await.estimate();
        let after = self.after.max(self.turn.as_ref().and_then(Turn::cursor));
        let state = match after {
            Some(cursor) => self.read_after(cursor).await?,
            None => self.read(Read::Local).await?,
        };
        let base = state.cursor();
        application::check_data(&self.handle.group_shared, &state)?;

        let has_read_time = time.is_none().then(Arc::<AtomicBool>::default);
        let call = Call {
            caller: self.invocation.caller.clone(),
            time: time.unwrap_or_else(env::wall_time),
            has_read_unconfirmed_time: has_read_time.clone(),
        };
        self.awaited = Awaited::Closure;
        let attempt = Attempt::new(self.handle.clone(), state);
        let (commit, took) = self.invocation.run_once(attempt, call, thread).await?;
        if has_read_time.is_some_and(|has_read| has_read.load(Ordering::Relaxed)) {
            return Err(WriteError::Unavailable { value: () });
        }
        self.cost.run = took;
        closure.record_run(&commit, took);
        Ok((base, commit))
    }

    async fn read(&mut self, read: Read) -> Result<Snapshot, WriteError<()>> {
        self.awaited = Awaited::Group;
        self.handle
            .snapshot(read)
            .timeout(self.timeout)
            .await
            .map_err(unreadable)
    }

    /// Returns a state with the committed entry at `cursor`.
    ///
    /// An idle leader delays its commit notice by a tenth of a heartbeat, and the group is idle
    /// while a follower has precedence. A linearizable read makes the leader send it at once.
    async fn read_after(&mut self, cursor: Cursor) -> Result<Snapshot, WriteError<()>> {
        let is_behind = self.handle.group_shared.status.borrow().applied.index < cursor.index;
        let confirmed = self.handle.snapshot(Read::Linearizable);
        tokio::select! {
            biased;
            state = self.read(Read::AtLeast(cursor)) => state,
            Ok(state) = confirmed, if is_behind => Ok(state),
        }
    }

    /// Returns the record of a timeout, or an error if the call is better sent again.
    fn give_up(&mut self) -> Result<CallCommit, WriteError<()>> {
        self.turn = None;
        let (closure, limit) = (&self.invocation.closure, self.last_attempt() - self.began);
        let why = match (&self.contended, self.awaited) {
            (Some(((collection, _), _)), _) => {
                closure.statistics.locked().starved =
                    Some((Instant::now(), Arc::clone(collection)));
                format!("other writers kept changing {collection:?} for {limit:.1?}")
            }
            (None, Awaited::Closure) => format!("the closure did not return within {limit:.1?}"),
            (None, Awaited::Thread) => {
                format!("other calls held all threads of the closure for {limit:.1?}")
            }
            (None, _) => return Err(WriteError::Unavailable { value: () }),
        };
        tracing::warn!(target: LOG, name = closure.name, "a call timed out: {why}");
        if self.target.is_outbox() {
            return Err(WriteError::Unknown);
        }
        // A stored timeout would also be the result of every retry.
        let is_retried = match self.contended {
            Some(_) => self.target.has_callers_key(),
            None => self.awaited == Awaited::Thread,
        };
        if is_retried {
            return Err(WriteError::Busy { value: () });
        }
        Ok(CallCommit::failed(Failure::TimedOut, &why))
    }

    fn count(&self, done: Option<&Committed<Bytes>>) {
        let Closure { kind, name, .. } = *self.invocation.closure;
        let mut statistics = self.invocation.closure.statistics.locked();
        statistics.calls += 1;
        statistics.conflicts += self.conflicts;
        drop(statistics);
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
            .observe(self.began.elapsed().as_secs_f64());
        let labels = OfOutcome {
            group: labels.group,
            kind,
            name,
            outcome,
        };
        metrics.calls.get_or_create(&labels).inc();
    }
}

pub(super) fn unreadable(error: ReadError) -> WriteError<()> {
    match error {
        ReadError::Busy => WriteError::Busy { value: () },
        ReadError::Closed => WriteError::Closed { value: () },
        _ => WriteError::Unavailable { value: () },
    }
}
