//! [`Procedures`], the registry of the transactions that this peer offers.
//!
//! Five kinds of work run a closure. All of them end in one optimistic commit, whose conditions
//! ensure that the work applies once. Everything before that commit only orders the work, so that
//! peers do not repeat each other's runs and a closure that crashes does not end every process.
//!
//! ```text
//! call ------------------------------------------------+
//! queued call (queued) ----------------> delivery -----+
//! schedule (schedule) ---- when due ---> delivery -----+
//! batch (migration) -- one version ----> delivery -----+
//! job (jobs) -- claim -+-- suspected --> delivery -----+
//!   ^                  +-------------------------------+
//!   | at its date                                      v
//! timer (timers)             +-----------------------> run the closure on a snapshot (run)
//!                            |                         |
//!       queue for the key, and ask for                 v
//!       precedence if needed (contention) <-conflict-- commit, if every read is unchanged
//! ```
//!
//! A *delivery* counts the run as a crash before it starts, and keeps other peers away from its
//! *subject*. An orderly end takes both back. TTLs use the lease clock, which stops without a
//! quorum. Dates and periods use the group's time. All other timers use the local monotonic clock.
//!
//! | Timer | Module | Length |
//! |---|---|---|
//! | timeout of a call | `run` | the caller's, or else `BACKGROUND_TIMEOUT` (80 s) |
//! | extension after a discarded run | `run` | four times that run, in all at most the timeout |
//! | wait for a peer that is not ready | `run` | a quarter of the timeout |
//! | last attempt | `run` | until a quarter of the timeout is left for its commit |
//! | wait for precedence | `run` | until one run and 1/32 of the timeout before that |
//! | wait for a closure after its timeout | here | twice `BACKGROUND_TIMEOUT` |
//! | wait to record a queued call | `queued` | a quarter of the timeout |
//! | TTL of an exclusion: the pause after a crash | `delivery` | `CRASH_PAUSE` (8 s) |
//! | renewal of that TTL | `delivery` | each second, for four times `BACKGROUND_TIMEOUT` |
//! | TTL of a queued call's record | `delivery` | a day |
//! | TTL of a job's claim | `jobs` | `JOB_TTL` (5 s) |
//! | wait of a newly suspected job | `jobs` | half of `CRASH_PAUSE` |
//! | backoff of a failed job | `jobs` | 1 s, doubling to 1,024 s; in an outage, to `JOB_TTL` |
//! | backoff of a failed schedule | `schedule` | the same, but at most its period |
//! | pause of a schedule after three crashes | `schedule` | `SCHEDULE_SUSPENSION` (an hour) |
//! | longest sleep of a schedule | `schedule` | `SCHEDULE_CHECK` (5 s) |
//! | delay of a follower's schedule | `schedule` | a quarter of the period, at most 1 s |
//! | delay of a follower's timers | `timers` | 250 ms |
//! | wait of a migration for equal versions | `migration` | 2 s |
//! | wait before unhandled work is reported | `unhandled` | 15 s |
//! | update of problems and gauges | `problems` | 2 s |

pub(crate) mod closure;
mod contention;
mod delivery;
pub(crate) mod error;
mod failed_jobs;
mod jobs;
pub(crate) mod migration;
mod overview;
mod problems;
mod queued;
mod run;
mod schedule;
mod subject;
pub(crate) mod target;
pub(crate) mod timers;
pub(crate) mod unhandled;
pub mod unstable;

use std::{
    any::Any,
    collections::BTreeMap,
    fmt,
    marker::PhantomData,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, SystemTime},
};

use quorate_env::unstable::Locked as _;
use quorate_state::unstable::call::{Failure, RESULT_BYTES};
use serde::{Serialize, de::DeserializeOwned};
use tokio::{
    sync::{oneshot, watch},
    time::timeout,
};

use self::{
    closure::{Closure, Invocation},
    error::{CallError, Failed},
    overview::Monitor,
    target::Target,
};
use super::{
    client::Client,
    group::Group,
    group_time,
    transaction::{optimistic::Attempt, retry::TransactError},
    write::{Committed, Rejected, WriteError},
};
use crate::{
    base::json,
    limits::{BACKGROUND_TIMEOUT, LEAVE_TIME, PROCEDURE_NAME, PROCEDURE_THREADS},
    mailbox::{group_shared::GroupShared, shared::Shared},
    model::group_time::GroupTime,
};

/// The `tracing` target.
const LOG: &str = "quorate::procedure";

/// The name of a procedure, with the types of its arguments and its result. Both travel as JSON.
pub struct Procedure<A, R = ()> {
    name: &'static str,
    types: PhantomData<fn(A) -> R>,
}

/// The circumstances of one run of a closure.
#[derive(Clone, Debug)]
pub struct Call {
    caller: Option<Arc<str>>,
    time: SystemTime,
    /// Present if the voters have not confirmed `time`. A run that reads it is then discarded.
    has_read_unconfirmed_time: Option<Arc<AtomicBool>>,
}

/// The procedures, timers and schedules of this peer in one group. Created by
/// [`Group::procedures`]. They stay until the network closes, even without a handle.
///
/// Each closure is an optimistic transaction as in [`Group::transact`]: it runs again if another
/// writer has changed what it read, and must have no effects outside its [`Attempt`]. It runs on a
/// blocking thread, and a panic fails only its call. The group needs machine version 5.
#[derive(Clone)]
pub struct Procedures(Arc<Inner>);

struct Inner {
    group: Group,
    offered: Mutex<BTreeMap<&'static str, Offered>>,
    monitor: Monitor,
    /// The queues whose timers a task moves. True makes the task look again before it ends.
    timer_queues: Mutex<BTreeMap<Arc<str>, bool>>,
    /// Held while a job or a schedule runs whose last run may have ended its process.
    suspect: tokio::sync::Mutex<()>,
    /// Suspected jobs queue here first, so that a schedule waits for at most one of them.
    next_suspected_job: tokio::sync::Mutex<()>,
    /// Turns true when the network begins to close. Each recorded delivery has a receiver.
    is_stopping: watch::Sender<bool>,
    /// Supplies idempotency keys for the calls that have none.
    client: tokio::sync::Mutex<Option<Client>>,
}

#[derive(Clone)]
struct Offered {
    body: Arc<JsonBody>,
    closure: Arc<Closure>,
}

/// A closure with JSON as its arguments and its result.
type JsonBody = dyn Fn(&mut Attempt, &Call, &str) -> Result<String, Failed> + Send + Sync;

impl<A, R> Procedure<A, R> {
    /// Declares the procedure called `name`.
    ///
    /// # Panics
    /// Unless the name has 1 to 64 ASCII letters, digits and `._-`, and starts with a letter or a
    /// digit. In a constant, that is a compile error.
    pub const fn new(name: &'static str) -> Self {
        check_name(name);
        Self {
            name,
            types: PhantomData,
        }
    }

    /// Returns the procedure's name.
    pub const fn name(&self) -> &'static str {
        self.name
    }
}

#[track_caller]
const fn check_name(name: &str) {
    assert!(unstable::is_name(name), "{}", unstable::NAME_RULE);
}

const _: () = assert!(PROCEDURE_NAME == 64, "the docs and `NAME_RULE` state it");

impl Call {
    /// Returns the name of the caller's stored token, or `None` for the program itself, for a
    /// server's own administrator token, and in a group without tokens.
    ///
    /// The name of a token that has ended can be given to a new one.
    pub fn caller(&self) -> Option<&str> {
        self.caller.as_deref()
    }

    /// Returns the time at the start of the run, on which a majority of the voters agree. The
    /// testkit simulates it.
    ///
    /// If this peer has not found such a majority since its start, the call fails as unavailable.
    pub fn time(&self) -> SystemTime {
        if let Some(has_read) = &self.has_read_unconfirmed_time {
            has_read.store(true, Ordering::Relaxed);
        }
        self.time
    }
}

impl Group {
    /// Returns this peer's procedures for the group. Does no I/O. A `quorate_http::Server` of the
    /// group offers them to clients.
    ///
    /// # Panics
    /// If the first call is outside a tokio runtime.
    pub fn procedures(&self) -> Procedures {
        let mut slot = self.group_shared.procedures.locked();
        let existing = slot
            .as_ref()
            .and_then(|weak| weak.upgrade()?.downcast().ok());
        if let Some(inner) = existing {
            return Procedures(inner);
        }
        let procedures = Procedures(Arc::new(Inner {
            group: self.clone(),
            offered: Mutex::default(),
            monitor: Monitor::default(),
            timer_queues: Mutex::default(),
            suspect: tokio::sync::Mutex::default(),
            next_suspected_job: tokio::sync::Mutex::default(),
            is_stopping: watch::Sender::default(),
            client: tokio::sync::Mutex::default(),
        }));
        self.group_shared.problem_sources.add(procedures.0.clone());
        let owner: Arc<dyn Any + Send + Sync> = procedures.0.clone();
        *slot = Some(Arc::downgrade(&owner));
        // The closures hold handles of the group, so the group could never free them itself.
        procedures.spawn(async move {
            let _owner = owner;
            std::future::pending().await
        });
        procedures
    }
}

impl Procedures {
    /// Offers `procedure` on this peer. `body` refuses a call with [`TransactError::abort`].
    ///
    /// Arguments with a field that `A` lacks are refused. The JSON of a result has at most 16,000
    /// bytes.
    ///
    /// # Panics
    /// If this peer already offers a procedure with that name.
    #[track_caller]
    pub fn add<A: DeserializeOwned, R: Serialize + DeserializeOwned>(
        &self,
        procedure: Procedure<A, R>,
        body: impl Fn(&mut Attempt, &Call, A) -> Result<R, TransactError> + Send + Sync + 'static,
    ) -> &Self {
        let offered = Offered {
            body: Arc::new(move |attempt, call, arguments| {
                let arguments =
                    json::parse(arguments).map_err(|why| Failed::new(Failure::Arguments, why))?;
                encode_result(&body(attempt, call, arguments)?)
            }),
            closure: self.closure("call", procedure.name, PROCEDURE_THREADS),
        };
        let name = procedure.name;
        let mut all = self.0.offered.locked();
        assert!(
            !all.contains_key(name),
            "two procedures have the name {name}: rename one"
        );
        all.insert(name, offered);
        self
    }

    /// Runs `procedure` on this peer, and applies it once through any change of the leader.
    ///
    /// Costs one write for each attempt, also if the procedure only reads or refuses. Takes at most
    /// [`crate::NetworkBuilder::timeout`], and as long again for runs that other writers have
    /// invalidated. If the future is dropped, the call is applied once or not at all.
    ///
    /// # Errors
    /// See [`CallError`].
    pub fn call<A: Serialize, R: DeserializeOwned>(
        &self,
        procedure: Procedure<A, R>,
        arguments: A,
    ) -> impl Future<Output = Result<Committed<R>, CallError>> + Send + use<A, R> {
        let procedures = self.clone();
        let timeout = self.0.group.shared.timeout;
        let arguments = serde_json::to_string(&arguments).map_err(Rejected::encoding);
        async move {
            let arguments = arguments.map_err(WriteError::from)?;
            let invocation = procedures.invocation(procedure.name, arguments, None)?;
            let Committed { cursor, outcome } = procedures.run_own(invocation, timeout).await?;
            let outcome = serde_json::from_str(&outcome).map_err(|error| {
                let reason = error.to_string();
                WriteError::Decoding { cursor, reason }
            })?;
            Ok(Committed { cursor, outcome })
        }
    }

    pub(crate) fn invocation(
        &self,
        name: &str,
        arguments: String,
        caller: Option<&str>,
    ) -> Result<Invocation, CallError> {
        let offered = self.0.offered.locked();
        let Some(Offered { body, closure }) = offered.get(name) else {
            if self.0.group.group_shared.status.borrow().closed {
                return Err(WriteError::Closed { value: () }.into());
            }
            return Err(CallError::NotOffered(name.to_owned()));
        };
        let body = Arc::clone(body);
        Ok(Invocation {
            body: Arc::new(move |attempt, call| body(attempt, call, &arguments)),
            closure: Arc::clone(closure),
            caller: caller.map(Arc::from),
        })
    }

    /// Runs a call of this program.
    async fn run_own(
        &self,
        invocation: Invocation,
        timeout: Duration,
    ) -> Result<Committed<String>, CallError> {
        error::result_of(&self.run(invocation, Target::default(), timeout).await?)
    }

    /// Runs a job or a schedule. After a timeout, waits a while for the closure to return: it can
    /// still end the process, and a reported failure would keep that crash from being counted.
    async fn run_in_background(
        &self,
        mut invocation: Invocation,
    ) -> Result<Committed<String>, CallError> {
        let (running, returned) = oneshot::channel::<()>();
        let body = invocation.body;
        invocation.body = Arc::new(move |attempt, call| {
            let _running = &running;
            body(attempt, call)
        });
        let result = self.run_own(invocation, BACKGROUND_TIMEOUT).await;
        drop(timeout(BACKGROUND_TIMEOUT * 2, returned).await);
        result
    }

    /// Returns the group's time. Without a recent measurement, waits for a quorum. Cancel-safe.
    async fn time(&self) -> GroupTime {
        group_time::recent(&self.0.group.shared, &self.0.group.group_shared).await
    }

    /// Runs `task` until the network closes.
    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let group = Arc::clone(&self.0.group.group_shared);
        tokio::spawn(async move {
            tokio::select! {
                biased;
                () = group.closed() => {}
                () = task => {}
            }
        });
    }
}

fn encode_result<R: Serialize + DeserializeOwned>(result: &R) -> Result<String, Failed> {
    let failed = |why| {
        let why = format!("the result has no JSON (which lacks NaN and infinity): {why}");
        Failed::new(Failure::Failed, why)
    };
    let json = serde_json::to_string(result).map_err(failed)?;
    if json.len() > RESULT_BYTES {
        let why = format!(
            "the result has {} bytes of JSON, and the limit is {RESULT_BYTES}: return less",
            json.len()
        );
        return Err(Failed::new(Failure::Failed, why));
    }
    // A NaN would silently become null.
    serde_json::from_str::<R>(&json).map_err(failed)?;
    Ok(json)
}

/// Withdraws the recorded deliveries of a closing network, so that its stop counts as no crash.
pub(crate) async fn stop(shared: &Shared) {
    let of_group = |group: &GroupShared| {
        let owner = group.procedures.locked().as_ref()?.upgrade()?;
        owner.downcast::<Inner>().ok()
    };
    let all = Vec::from_iter(
        shared
            .groups()
            .iter()
            .filter_map(|(group, _)| of_group(group)),
    );
    let withdrawals = all.iter().map(|inner| {
        inner.is_stopping.send_replace(true);
        inner.is_stopping.closed()
    });
    drop(timeout(LEAVE_TIME, futures::future::join_all(withdrawals)).await);
}

impl<A, R> Clone for Procedure<A, R> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<A, R> Copy for Procedure<A, R> {}

impl<A, R> fmt::Debug for Procedure<A, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Procedure").field(&self.name).finish()
    }
}

impl fmt::Debug for Procedures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Procedures")
            .field(&unstable::names(self))
            .finish()
    }
}
