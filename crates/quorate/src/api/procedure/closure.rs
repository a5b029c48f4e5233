//! [`Closure`], what all calls of one procedure, queue or schedule share, and one run of it.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Arc, Mutex},
    time::Duration,
};

use quorate_env::unstable::{self as env, Locked as _};
use quorate_state::unstable::call::Failure;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    task::spawn_blocking,
    time::{Instant, sleep},
};

use super::{Call, LOG, Procedures, contention::Contention, error::Failed};
use crate::api::{
    application::{Doubt, doubt_about},
    transaction::optimistic::{Attempt, CallCommit},
    write::WriteError,
};
use crate::model::application::typed_values;

/// The time from which a repeated run costs more than a linearizable read before every call.
const SLOW_READER: Duration = Duration::from_millis(50);

pub(super) struct Closure {
    /// `call`, `job`, `schedule` or `migration`.
    pub(super) kind: &'static str,
    pub(super) name: &'static str,
    pub(super) threads: Arc<Semaphore>,
    pub(super) contention: Contention,
    pub(super) statistics: Mutex<Statistics>,
}

/// What the calls on this peer have shown.
#[derive(Default)]
pub(super) struct Statistics {
    pub(super) calls: u64,
    pub(super) conflicts: u64,
    /// When other writers last made a call give up, and the collection that they changed.
    pub(super) starved: Option<(Instant, Arc<str>)>,
    /// When this peer last left a run to a newer member.
    pub(super) declined_at: Option<Instant>,
    had_unchecked_reads: bool,
    is_slow_reader: bool,
}

/// A closure with its arguments.
pub(crate) struct Invocation {
    pub(super) closure: Arc<Closure>,
    pub(super) body: Arc<Body>,
    pub(super) caller: Option<Arc<str>>,
}

type Body = dyn Fn(&mut Attempt, &Call) -> Result<String, Failed> + Send + Sync;

impl Procedures {
    pub(super) fn closure(
        &self,
        kind: &'static str,
        name: &'static str,
        threads: usize,
    ) -> Arc<Closure> {
        let closure = Arc::new(Closure {
            kind,
            name,
            threads: Arc::new(Semaphore::new(threads)),
            contention: Contention::default(),
            statistics: Mutex::default(),
        });
        self.monitor(&closure);
        closure
    }
}

impl Closure {
    /// Returns true if the next run will probably need a linearizable snapshot.
    pub(super) fn needs_read(&self) -> bool {
        let statistics = self.statistics.locked();
        statistics.had_unchecked_reads || statistics.is_slow_reader
    }

    pub(super) fn record_run(&self, commit: &CallCommit, took: Duration) {
        let mut statistics = self.statistics.locked();
        statistics.had_unchecked_reads = commit.has_unchecked_reads;
        statistics.is_slow_reader |= commit.has_unchecked_reads && took >= SLOW_READER;
    }
}

impl Invocation {
    /// Runs the closure on a blocking thread, where it cannot delay heartbeats. Also returns the
    /// time that it took.
    pub(super) async fn run_once(
        &self,
        attempt: Attempt,
        call: Call,
        thread: OwnedSemaphorePermit,
    ) -> Result<(CallCommit, Duration), WriteError<()>> {
        let body = Arc::clone(&self.body);
        let span = tracing::info_span!(target: LOG, "procedure", name = self.closure.name);
        let work = move || span.in_scope(|| execute(&*body, attempt, &call));
        // A blocking job takes no simulated time either, and would start a thread.
        if let Some(host) = env::host() {
            host.take_work();
            let commit = work();
            let took = host.take_work();
            if !took.is_zero() {
                // Like a thread, the task keeps the closure and its permit beyond a timeout.
                let held = (Arc::clone(&self.body), thread);
                let working = tokio::spawn(async move {
                    sleep(took).await;
                    drop(held);
                });
                working.await.unwrap_or_default();
            }
            return Ok((commit, took));
        }
        let running = spawn_blocking(move || {
            let _thread = thread;
            let began = Instant::now();
            (work(), began.elapsed())
        });
        running.await.map_err(|_| WriteError::Closed { value: () })
    }
}

fn execute(body: &Body, mut attempt: Attempt, call: &Call) -> CallCommit {
    // The panic hook has printed the message, which may hold data that the caller must not see.
    let (result, values) =
        typed_values::record(|| catch_unwind(AssertUnwindSafe(|| body(&mut attempt, call))));
    let result = result.unwrap_or_else(|_| {
        Err(Failed::new(
            Failure::Failed,
            "it panicked; see the peer's output",
        ))
    });
    let result =
        result.map_err(|failed| failed.after_using(attempt.reads.latest_collection().as_deref()));
    let doubt = match &result {
        Ok(_) => doubt_about(
            &attempt.handle().group_shared,
            attempt.dropped_fields(&values),
        ),
        Err(failed) if failed.is_undecodable => Some(Doubt::Undecodable(failed.message.clone())),
        Err(_) => None,
    };
    let result = result
        .as_deref()
        .map_err(|failed| (failed.failure, failed.message.as_str()));
    match attempt.into_call(result) {
        Ok(commit) => CallCommit { doubt, ..commit },
        Err(error) => CallCommit::failed(Failure::Failed, &error.to_string()),
    }
}
