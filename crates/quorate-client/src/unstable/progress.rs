//! Time limits around a request that do not end its transfer.

use std::{
    pin::pin,
    sync::{Arc, Mutex},
    time::Duration,
};

use quorate_env::unstable::Locked as _;
use tokio::time::{Instant, timeout_at};

/// The time until which a request's transfer counts as progressing. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Progress(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    until: Mutex<Option<Instant>>,
    parts: Vec<Progress>,
}

impl Progress {
    /// Returns the progress of a batch, which is also that of each of its `parts`.
    pub(super) fn of_parts(parts: Vec<Self>) -> Self {
        let until = Mutex::default();
        Self(Arc::new(Shared { until, parts }))
    }

    /// Runs `work`, and returns `None` after `limit`. A transfer restarts that time.
    pub async fn timeout<T>(&self, limit: Duration, work: impl Future<Output = T>) -> Option<T> {
        let mut work = pin!(work);
        let mut since = Instant::now();
        loop {
            if let Ok(done) = timeout_at(since + limit, &mut work).await {
                return Some(done);
            }
            since = self.until().filter(|until| *until > since)?;
        }
    }

    /// Returns `None` if no transfer has made progress yet.
    pub(super) fn until(&self) -> Option<Instant> {
        *self.0.until.locked()
    }

    pub(super) fn record(&self, until: Instant) {
        *self.0.until.locked() = Some(until);
        for part in &self.0.parts {
            part.record(until);
        }
    }
}
