//! Registrations of clients that outlast their requests.
//!
//! A registration has no idempotency key. If a commit takes longer than a request waits, each
//! retry would start another registration, and none would end in time. The next request of the
//! same kind therefore continues one that was abandoned.

use std::{
    collections::VecDeque,
    fmt,
    sync::{Mutex, MutexGuard},
    time::Duration,
};

use futures::future::BoxFuture;
use quorate::{Client, ClientError, Group, unstable::register_client};
use quorate_env::unstable::Locked as _;
use quorate_state::unstable::guard::Owner;
use tokio::time::Instant;

/// The most abandoned registrations that are kept.
const KEPT: usize = 64;

/// How long one is kept: far less than an unused client lasts.
const KEPT_FOR: Duration = Duration::from_secs(60);

/// The abandoned registrations, each with the end of its last request, oldest first.
#[derive(Default)]
pub(crate) struct Registrations(Mutex<VecDeque<(Registration, Instant)>>);

struct Registration {
    owner: Option<Owner>,
    acknowledges: bool,
    outcome: BoxFuture<'static, Result<Client, ClientError>>,
}

/// Keeps its registration for the next request if it is dropped too early.
struct Awaited<'a> {
    all: &'a Registrations,
    registration: Option<Registration>,
}

impl Registrations {
    /// As [`register_client`]. After a cancellation, the next call continues the registration.
    pub(crate) async fn register(
        &self,
        group: &Group,
        owner: Option<Owner>,
        acknowledges: bool,
    ) -> Result<Client, ClientError> {
        // An earlier failure says nothing about the group's present state.
        if let Some(earlier) = self.take(owner, acknowledges)
            && let Ok(client) = self.finish(earlier).await
        {
            return Ok(client);
        }
        let group = group.clone();
        let outcome = Box::pin(async move { register_client(&group, owner, acknowledges).await });
        self.finish(Registration {
            owner,
            acknowledges,
            outcome,
        })
        .await
    }

    async fn finish(&self, registration: Registration) -> Result<Client, ClientError> {
        let mut awaited = Awaited {
            all: self,
            registration: None,
        };
        let registration = awaited.registration.insert(registration);
        let outcome = registration.outcome.as_mut().await;
        awaited.registration = None;
        outcome
    }

    fn take(&self, owner: Option<Owner>, acknowledges: bool) -> Option<Registration> {
        let mut abandoned = self.lock();
        abandoned.retain(|(_, since)| since.elapsed() < KEPT_FOR);
        let position = abandoned.iter().position(|(earlier, _)| {
            earlier.owner == owner && earlier.acknowledges == acknowledges
        })?;
        abandoned.remove(position).map(|(earlier, _)| earlier)
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<(Registration, Instant)>> {
        self.0.locked()
    }
}

impl Drop for Awaited<'_> {
    fn drop(&mut self) {
        if let Some(registration) = self.registration.take() {
            let mut abandoned = self.all.lock();
            if abandoned.len() >= KEPT {
                abandoned.pop_front();
            }
            abandoned.push_back((registration, Instant::now()));
        }
    }
}

impl fmt::Debug for Registrations {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Registrations").finish_non_exhaustive()
    }
}
