//! [`Transact`], the future that repeats an optimistic write until it meets no conflict.

use std::{
    error::Error,
    fmt,
    future::Future,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use futures::future::BoxFuture;
use quorate_env::unstable as env;
use quorate_state::unstable::call;
use tokio::time::{Instant, sleep};

use super::reservation::{Cost, Reservation};
use crate::{
    api::{
        access::sign_outs,
        application,
        client::Client,
        collection::handle::Handle,
        read::Read,
        upgrade,
        write::{Committed, Rejected, Write, WriteError},
    },
    limits::CONFLICT_BACKOFF,
    mailbox::request::WriteClass,
    model::{
        application::Field, precedence::footprint::Footprint, query::ReadError, snapshot::Snapshot,
    },
};

/// The time of lost attempts after which a transaction asks for precedence.
const STARVING: Duration = Duration::from_secs(1);

/// The future of [`crate::Group::transact`] and of an `update`.
///
/// The first poll starts the first attempt. Dropping the future stops the retries, and an attempt
/// in progress may or may not be applied.
#[must_use = "a transaction does nothing unless it is awaited"]
pub struct Transact<'a, T> {
    /// The settings and the attempts, until the first poll.
    new: Option<(Settings, Box<Planner<'a, T>>)>,
    running: Option<BoxFuture<'a, Result<Committed<T>, TransactError>>>,
}

/// An optimistic transaction or an update failed. Nothing was changed, unless the error is a
/// [`Self::Write`] that says otherwise; see [`Self::is_surely_not_applied`].
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TransactError {
    /// The snapshot could not be taken, or an item in it could not be decoded.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// A write was refused, or the commit failed.
    #[error(transparent)]
    Write(#[from] WriteError<()>),
    /// Other writers changed what each attempt had read, until the timeout.
    #[error(
        "other writers changed the data in each of {attempts} attempts: the transaction was not \
         applied; read less in it, or raise its timeout"
    )]
    #[non_exhaustive]
    Conflict {
        /// The number of attempts.
        attempts: u32,
    },
    /// A condition given to [`crate::Attempt::require`] did not hold.
    #[error("a required condition does not hold: the transaction was not applied")]
    ConditionFailed,
    /// The closure returned [`Self::abort`].
    #[error("the transaction was aborted: {0}")]
    Aborted(Box<dyn Error + Send + Sync>),
}

impl TransactError {
    /// Wraps the application's own error or message, with which a closure discards its writes.
    pub fn abort(reason: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        Self::Aborted(reason.into())
    }

    /// Returns true if the transaction has certainly changed nothing and never will.
    pub fn is_surely_not_applied(&self) -> bool {
        !matches!(self, Self::Write(error) if !error.is_surely_not_applied())
    }
}

impl From<Rejected> for TransactError {
    fn from(rejected: Rejected) -> Self {
        Self::Write(rejected.into())
    }
}

/// The result of one attempt's write.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Verdict {
    Applied,
    Conflict,
    ConditionFailed,
}

/// One attempt.
pub(crate) struct Plan<T> {
    pub(crate) outcome: T,
    /// The write that must succeed for the outcome to be valid.
    pub(crate) write: Option<Write<(), Verdict>>,
    pub(crate) drops: Vec<Field>,
    /// The users whose sessions the write ends.
    pub(crate) signed_out: Vec<String>,
}

type Planner<'a, T> = dyn FnMut(Snapshot) -> Result<Plan<T>, TransactError> + Send + 'a;

struct Settings {
    handle: Handle,
    /// Whether the snapshots must be of machine version 2, which records revisions.
    needs_revisions: bool,
    timeout: Duration,
    client: Option<Client>,
}

impl<'a, T> Transact<'a, T> {
    pub(crate) fn new(
        handle: Handle,
        plan: impl FnMut(Snapshot) -> Result<Plan<T>, TransactError> + Send + 'a,
    ) -> Self {
        let settings = Settings {
            timeout: handle.shared.timeout,
            handle,
            needs_revisions: false,
            client: None,
        };
        Self {
            new: Some((settings, Box::new(plan))),
            running: None,
        }
    }

    pub(super) fn needing_revisions(self) -> Self {
        self.with(|settings| settings.needs_revisions = true)
    }

    /// Sets the time after which no new attempt starts, which is also the timeout of each read and
    /// write. The default is [`crate::NetworkBuilder::timeout`].
    pub fn timeout(self, timeout: Duration) -> Self {
        self.with(|settings| settings.timeout = timeout)
    }

    /// Commits each attempt through `client`, with an idempotency key of its own. A leader change
    /// or a lost reply then does not end in [`WriteError::Unknown`] before the timeout.
    pub fn client(self, client: &Client) -> Self {
        self.with(|settings| settings.client = Some(client.clone()))
    }

    fn with(mut self, change: impl FnOnce(&mut Settings)) -> Self {
        if let Some((settings, _)) = &mut self.new {
            change(settings);
        }
        self
    }
}

async fn run<T>(
    settings: Settings,
    mut plan: Box<Planner<'_, T>>,
) -> Result<Committed<T>, TransactError> {
    let (handle, timeout, start) = (&settings.handle, settings.timeout, Instant::now());
    if settings.needs_revisions {
        upgrade::require(handle, upgrade::VERSION, timeout).await?;
    }
    let (mut read, mut attempts) = (Read::Linearizable, 0);
    let (mut reservation, mut requests) = (None::<Reservation>, 0);
    loop {
        attempts += 1;
        let snapshot = handle.snapshot(read).timeout(timeout).await?;
        let cursor = snapshot.cursor();
        let began = Instant::now();
        application::check_data(&handle.group_shared, &snapshot)?;
        let planned = plan(snapshot)?;
        let outcome = planned.outcome;
        let Some(write) = planned.write else {
            return Ok(Committed { cursor, outcome });
        };
        let mut write = write.timeout(timeout);
        if reservation.is_some() {
            write = write.class(WriteClass::Undelayed);
        }
        let command = write.command().unwrap_or_default();
        let sent = Instant::now();
        let done = commit(&settings, write, planned.drops, &planned.signed_out).await?;
        let cursor = done.cursor;
        match done.outcome {
            Verdict::Applied => return Ok(Committed { cursor, outcome }),
            Verdict::ConditionFailed => return Err(TransactError::ConditionFailed),
            Verdict::Conflict if start.elapsed() >= timeout => {
                return Err(TransactError::Conflict { attempts });
            }
            // The conflict was committed after the start, so a later state is still linearizable.
            Verdict::Conflict => read = Read::AtLeast(cursor),
        }
        // Backoff settles most conflicts without the two writes that precedence costs.
        let is_starving = attempts > 1 && start.elapsed() > STARVING.min(timeout / 8);
        if !is_starving || handle.group_shared.status.borrow().version < call::VERSION {
            sleep(backoff(attempts)).await;
            continue;
        }
        let cost = Cost {
            run: sent - began,
            commit: sent.elapsed(),
        };
        reservation.take_if(|own| !own.has_time_for(cost));
        if reservation.is_none() {
            let reserving = async {
                let own =
                    Reservation::request(handle, Footprint::of(&command), cost, requests).await?;
                own.granted(cost).await;
                Some(own)
            };
            let patience = timeout.saturating_sub(start.elapsed()) / 2;
            reservation = tokio::time::timeout(patience, reserving)
                .await
                .ok()
                .flatten();
            requests += u32::from(reservation.is_some());
        }
        if reservation.is_none() {
            sleep(backoff(attempts)).await;
        }
    }
}

/// Sends an attempt, unless a newer member should make it.
async fn commit(
    settings: &Settings,
    write: Write<(), Verdict>,
    drops: Vec<Field>,
    signed_out: &[String],
) -> Result<Committed<Verdict>, WriteError<()>> {
    let handle = &settings.handle;
    let doubt = application::doubt_about(&handle.group_shared, drops);
    if let Some(doubt) = &doubt {
        Box::pin(application::admit(handle, doubt)).await?;
    }
    let done = match &settings.client {
        Some(client) => client.write(write).await,
        None => write.await,
    };
    let may_be_applied = match &done {
        Ok(done) => matches!(done.outcome, Verdict::Applied),
        Err(error) => !error.is_surely_not_applied(),
    };
    if may_be_applied {
        application::report(&handle.group_shared, doubt);
        sign_outs::complete_all(handle, signed_out).await;
    }
    done
}

/// Returns a random pause, so that writers who conflict do not retry in step.
fn backoff(attempts: u32) -> Duration {
    let most = Duration::from_millis(1 << attempts.min(16)).min(CONFLICT_BACKOFF);
    most / 1_000 * (env::random() % 1_000) as u32
}

impl<'a, T: Send + 'a> Future for Transact<'a, T> {
    type Output = Result<Committed<T>, TransactError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        if let Some((settings, plan)) = self.new.take() {
            self.running = Some(Box::pin(run(settings, plan)));
        }
        let running = self.running.as_mut().expect("it was started above");
        running.as_mut().poll(cx)
    }
}

impl<T> fmt::Debug for Transact<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Transact").finish_non_exhaustive()
    }
}
