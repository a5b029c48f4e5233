//! Timeouts, retries with jittered backoff, and tasks that end with their owner.

use std::{future::Future, panic::resume_unwind, pin::pin, time::Duration};

use backon::{BackoffBuilder as _, ExponentialBackoff, ExponentialBuilder};
use quorate_backup::{Reader, StoreError, unstable::received_bytes};
use quorate_env::unstable as env;
use quorate_net::with_causes;
use tokio::{
    task::{JoinHandle, spawn_blocking},
    time::{Instant, sleep, timeout},
};

use super::{
    error::RecoveryError,
    limits::{MAX_BACKOFF, MIN_BACKOFF, TIMEOUT_GROWTH},
    progress::{Reporter, Retrying},
};

/// The failure of one attempt.
#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    #[error("{0}")]
    Transient(String),
    #[error(transparent)]
    Fatal(#[from] RecoveryError),
}

impl Failure {
    /// Returns the failure of a fetch that failed on two sources. It is transient if either is.
    pub(super) fn combine(self, other: Self) -> Self {
        match (self, other) {
            (one @ Self::Transient(_), other) | (other, one @ Self::Transient(_)) => {
                Self::Transient(format!("{one}; {other}"))
            }
            (
                Self::Fatal(RecoveryError::Missing {
                    first,
                    last,
                    sources,
                }),
                Self::Fatal(RecoveryError::Missing { sources: more, .. }),
            ) => Self::Fatal(RecoveryError::Missing {
                first,
                last,
                sources: format!("{sources}; {more}"),
            }),
            // A disagreement says more than damage, and damage says more than an absence.
            (_, other @ Self::Fatal(RecoveryError::Mismatch { .. })) => other,
            (Self::Fatal(RecoveryError::Missing { .. }), other) | (other, _) => other,
        }
    }
}

/// The retry policy of a recovery.
#[derive(Clone, Debug)]
pub(super) struct Retry {
    pub(super) timeout: Duration,
    pub(super) max_attempts: u32,
    pub(super) reporter: Reporter,
}

/// The attempts of one operation.
pub(super) struct Attempts<'a> {
    failed: u32,
    most: u32,
    delays: ExponentialBackoff,
    shown: Retrying<'a>,
}

impl Retry {
    pub(super) fn attempts(&self) -> Attempts<'_> {
        Attempts {
            failed: 0,
            most: self.max_attempts,
            delays: delays(),
            shown: self.reporter.retrying(),
        }
    }

    /// Repeats `attempt` after transient failures. Its argument is the timeout of each request.
    pub(super) async fn run<T, F>(
        &self,
        attempt: impl Fn(Duration) -> F,
    ) -> Result<T, RecoveryError>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        let (mut attempts, mut limit) = (self.attempts(), self.timeout);
        loop {
            let began = Instant::now();
            let reason = match attempt(limit).await {
                Ok(value) => return Ok(value),
                Err(Failure::Fatal(error)) => return Err(error),
                Err(Failure::Transient(reason)) => reason,
            };
            if began.elapsed() >= limit {
                let longest = self.timeout.saturating_mul(TIMEOUT_GROWTH);
                limit = limit.saturating_mul(2).min(longest);
            }
            attempts.back_off(reason).await?;
        }
    }
}

impl Attempts<'_> {
    /// Reports a failure and waits until the next attempt is due.
    pub(super) async fn back_off(&mut self, reason: String) -> Result<(), RecoveryError> {
        self.failed = self.failed.saturating_add(1);
        let attempts = self.failed;
        if attempts >= self.most {
            return Err(RecoveryError::GaveUp { attempts, reason });
        }
        tracing::debug!(target: "quorate::history", attempts, reason, "retrying");
        self.shown.failed(attempts, reason);
        sleep(self.delays.next().unwrap_or(MAX_BACKOFF)).await;
        Ok(())
    }
}

fn delays() -> ExponentialBackoff {
    // The jitter adds up to the delay itself.
    let builder = ExponentialBuilder::new().with_jitter().without_max_times();
    let builder = builder
        .with_jitter_seed(env::random())
        .with_min_delay(MIN_BACKOFF);
    builder.with_max_delay(MAX_BACKOFF / 2).build()
}

/// Waits for a request to the backup, until no download of `reader` has progressed for `limit`.
/// The downloads share a link, so a request may wait behind the bytes of the others.
pub(super) async fn ask_backup<T>(
    reader: &Reader,
    limit: Duration,
    request: impl Future<Output = Result<T, StoreError>>,
) -> Result<T, Failure> {
    let mut request = pin!(request);
    let answer = loop {
        let before = received_bytes(reader);
        let answer = timeout(limit, &mut request).await;
        if answer.is_ok() || received_bytes(reader) == before {
            break answer;
        }
    };
    match answer {
        Ok(Ok(value)) => Ok(value),
        Ok(Err(error)) if error.is_transient() => Err(Failure::Transient(with_causes(&error))),
        Ok(Err(error)) => Err(Failure::Fatal(error.into())),
        Err(_) => Err(Failure::Transient(format!(
            "the backup did not answer within {} ms",
            limit.as_millis()
        ))),
    }
}

/// A task that runs without being polled, and is aborted when it is dropped.
pub(super) struct Task<T>(JoinHandle<T>);

impl<T: Send + 'static> Task<T> {
    pub(super) fn spawn(work: impl Future<Output = T> + Send + 'static) -> Self {
        Self(tokio::spawn(work))
    }

    pub(super) fn blocking(work: impl FnOnce() -> T + Send + 'static) -> Self {
        Self(spawn_blocking(work))
    }

    pub(super) async fn join(mut self) -> Result<T, RecoveryError> {
        match (&mut self.0).await {
            Ok(value) => Ok(value),
            Err(error) if error.is_panic() => resume_unwind(error.into_panic()),
            Err(_) => Err(RecoveryError::Closed),
        }
    }
}

impl<T> Drop for Task<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_backoff_grows_from_10_ms_to_120_s_with_jitter() {
        let taken: Vec<Duration> = delays().take(100).collect();
        assert!((MIN_BACKOFF..=2 * MIN_BACKOFF).contains(&taken[0]));
        let late = MAX_BACKOFF / 2..=MAX_BACKOFF;
        assert!(taken[20..].iter().all(|delay| late.contains(delay)));
        assert!(taken[20..].iter().any(|delay| *delay != taken[20]));
    }
}
