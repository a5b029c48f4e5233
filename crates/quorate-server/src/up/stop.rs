//! The requests to stop a server, and the wait for its end.

use std::{future::pending, time::Duration};

use quorate::Network;
use tokio::{sync::mpsc, time::timeout};

use crate::base::{
    data_dir,
    limits::STOP_TIME,
    outcome::{Code, Failure},
    process::signals::Signals,
};

/// The source of the requests to stop.
pub(crate) enum StopRequests {
    /// The server owns its process. The handlers exist after [`Self::listen`].
    Signals(Option<Signals>),
    /// The server is one part of a program.
    Channel(mpsc::Receiver<()>),
}

impl StopRequests {
    pub(super) fn owns_process(&self) -> bool {
        matches!(self, Self::Signals(_))
    }

    pub(super) fn listen(&mut self) -> Result<(), Failure> {
        if let Self::Signals(signals) = self {
            *signals = Some(Signals::install_for_peer(&[])?);
        }
        Ok(())
    }

    /// Waits for the next request. Cancel-safe.
    pub(super) async fn next(&mut self) {
        match self {
            Self::Signals(Some(signals)) => drop(signals.next_stop().await),
            Self::Signals(None) => pending().await,
            Self::Channel(requests) => requests.recv().await.unwrap_or_default(),
        }
    }

    /// Waits for `work`, which is short, or for a signal, which [`Self::next`] then reports.
    pub(super) async fn interruptible(&mut self, work: impl Future) {
        match self {
            Self::Signals(Some(signals)) => signals.interruptible(work).await,
            _ => drop(work.await),
        }
    }
}

/// Waits for `saving`, and then up to [`STOP_TIME`] and `extra` for `stopping`. `signal` ends both
/// waits. Returns the log line.
pub(super) async fn wait_for_stop(
    saving: impl Future,
    stopping: impl Future,
    extra: Duration,
    signal: impl Future,
) -> &'static str {
    let stopped = async {
        saving.await;
        timeout(STOP_TIME + extra, stopping).await
    };
    tokio::select! {
        _ = stopped => "stopped",
        _ = signal => "stopped immediately",
    }
}

/// Fails if the peer has stopped by itself.
pub(super) fn check_end(network: &Network) -> Result<(), Failure> {
    if network.has_ended() {
        return Err(data_dir::stale());
    }
    network.endpoint_failure().map_or(Ok(()), |why| {
        Err(Failure::new(
            Code::Failed,
            format!("this peer lost its network endpoint: {why}"),
            "restart the peer when its address is available again, or with another --listen \
             address",
        ))
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::{Instant, sleep};

    use super::wait_for_stop;

    #[tokio::test(start_paused = true)]
    async fn a_stop_takes_at_most_two_seconds_and_ends_at_a_second_signal() {
        let after = |ms| sleep(Duration::from_millis(ms));
        for (shutdown_ms, signal_ms, expected) in [
            (300, 60_000, ("stopped", 300)),
            (60_000, 60_000, ("stopped", 2_000)),
            (60_000, 500, ("stopped immediately", 500)),
        ] {
            let began = Instant::now();
            let line = wait_for_stop(
                async {},
                after(shutdown_ms),
                Duration::ZERO,
                after(signal_ms),
            )
            .await;
            assert_eq!((line, began.elapsed().as_millis()), expected);
        }
    }
}
