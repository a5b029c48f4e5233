//! The pauses between the attempts of one call, so that a client in trouble sends fewer requests.

use std::{collections::BTreeMap, time::Duration};

use hyper::header::RETRY_AFTER;
use quorate_env::unstable as env;
use tokio::time::{Instant, sleep};

use crate::{
    limits::{TRANSFER_PAUSE_MOST, TRANSFER_SILENCE},
    unstable::{answer::Answer, call::ApiRequest},
};

/// The least time between the starts of two attempts.
const PAUSE: Duration = Duration::from_millis(100);

/// The time to which that grows, apart from jitter. A call notices a recovery this much later.
const PAUSE_MOST: Duration = Duration::from_secs(1);

/// The longest `Retry-After` that counts in full. A call may have no deadline.
const HOLD_MOST: Duration = Duration::from_secs(60);

/// The attempts of one request.
pub(super) struct Retries {
    pub(super) call: ApiRequest,
    began: Instant,
    /// No attempt starts after this time has passed.
    patience: Duration,
    /// Whether the time of a transfer has been added to `patience`.
    is_extended: bool,
    /// The pause after the next failed transfer, which is expensive to repeat on a thin link.
    backoff: Duration,
    /// The time from the start of any other failed attempt to the next.
    interval: Duration,
    /// When each peer that has sent `Retry-After` may be asked again.
    holds: BTreeMap<String, Instant>,
}

impl Retries {
    pub(super) fn new(call: ApiRequest, patience: Duration) -> Self {
        Self {
            call,
            began: Instant::now(),
            patience,
            is_extended: false,
            backoff: PAUSE,
            interval: PAUSE,
            holds: BTreeMap::new(),
        }
    }

    /// Takes the `Retry-After` of a response. A date is ignored, because the clocks may differ.
    pub(super) fn hold(&mut self, peer: String, answer: &Answer) {
        let header = answer.headers.get(RETRY_AFTER);
        if let Some(seconds) = header.and_then(|value| value.to_str().ok()?.parse().ok()) {
            let time = with_jitter(Duration::from_secs(seconds).min(HOLD_MOST));
            self.holds.insert(peer, Instant::now() + time);
        }
    }

    /// Waits until `peer` may be asked again. Returns false if the time is up before that.
    pub(super) async fn wait_for(&mut self, peer: &str) -> bool {
        let Some(until) = self.holds.remove(peer) else {
            return true;
        };
        let wait = until.saturating_duration_since(Instant::now());
        let left = self.patience.saturating_sub(self.began.elapsed());
        sleep(wait.min(left)).await;
        wait <= left
    }

    /// Returns when to repeat an attempt that began at `sent`, or `None` if the time is up.
    pub(super) fn next(&mut self, sent: Instant, has_progressed: bool) -> Option<Instant> {
        // A slow transfer must leave time for a failover. A peer that breaks off every transfer
        // must not hold the call for ever.
        if has_progressed && !self.is_extended {
            self.is_extended = true;
            self.patience = self.patience.saturating_add(sent.elapsed());
        }
        let left = self.patience.saturating_sub(self.began.elapsed());
        if left.is_zero() {
            return None;
        }
        if !has_progressed && !self.call.is_large() {
            // A call near its deadline still gets another attempt.
            let interval = with_jitter(self.interval).min(PAUSE.max(left / 2));
            self.interval = PAUSE_MOST.min(self.interval * 3 / 2);
            return Some(sent + interval);
        }
        let pause = with_jitter(self.backoff).min(left);
        self.backoff = (self.backoff * 2).min(TRANSFER_PAUSE_MOST);
        // Without a time limit, a link whose stalls are a little too long would never get through.
        if self.patience == Duration::MAX {
            self.call.silence = (self.call.longest_silence() * 2).min(TRANSFER_SILENCE);
        }
        Some(Instant::now() + pause)
    }
}

/// Calls that have failed together must not return together.
fn with_jitter(time: Duration) -> Duration {
    time + time * (env::random() % 250) as u32 / 1_000
}
