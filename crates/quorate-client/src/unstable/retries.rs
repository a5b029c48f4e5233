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
    /// Whether an attempt has been repeated without a pause.
    has_hurried: bool,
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
            has_hurried: false,
        }
    }

    /// Takes the `Retry-After` of a response. A date is ignored, because the clocks may differ.
    pub(super) fn hold(&mut self, peer: String, answer: &Answer) {
        let header = answer.headers.get(RETRY_AFTER);
        if let Some(wanted) = header.and_then(|value| parse_seconds(value.to_str().ok()?)) {
            let time = with_jitter(wanted.min(self.call.longest_hold));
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

    /// Like [`Self::next`], after an attempt whose peer has stopped while another may serve. The
    /// first such attempt is repeated at once.
    pub(super) fn next_elsewhere(
        &mut self,
        sent: Instant,
        has_progressed: bool,
    ) -> Option<Instant> {
        let next = self.next(sent, has_progressed)?;
        if has_progressed || std::mem::replace(&mut self.has_hurried, true) {
            return Some(next);
        }
        Some(Instant::now())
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

/// Proxies send fractions too, and two of them can each add the header.
fn parse_seconds(header: &str) -> Option<Duration> {
    let seconds = header.split(',').next()?.trim().parse().ok()?;
    Duration::try_from_secs_f64(seconds).ok()
}

/// Calls that have failed together must not return together.
fn with_jitter(time: Duration) -> Duration {
    time + time * (env::random() % 250) as u32 / 1_000
}

#[cfg(test)]
mod tests {
    use hyper::{HeaderMap, StatusCode};

    use super::*;
    use crate::{limits::HOLD_MOST, unstable::keep_alive::renew};

    #[tokio::test(start_paused = true)]
    async fn only_the_first_retry_at_another_peer_has_no_pause() {
        let call = ApiRequest::get("/", Duration::from_secs(1));
        let (mut retries, now) = (Retries::new(call, Duration::MAX), Instant::now());
        assert_eq!(retries.next_elsewhere(now, false), Some(now));
        assert!(retries.next_elsewhere(now, false) >= Some(now + PAUSE));
    }

    #[tokio::test(start_paused = true)]
    async fn a_hold_is_limited_and_lets_a_renewal_through_in_time() {
        let second = Duration::from_secs(1);
        let read = ApiRequest::get("/", second);
        for (call, header, least) in [
            (&read, "2 , 3", 2 * second),
            (&read, "1.5", 3 * second / 2),
            (&read, "86400", HOLD_MOST),
            (&read, "Fri, 01 Jan 2100 00:00:00 GMT", Duration::ZERO),
            (&renew("1", second), "30", second),
        ] {
            let mut retries = Retries::new(call.clone(), Duration::MAX);
            let answer = Answer {
                status: StatusCode::SERVICE_UNAVAILABLE,
                headers: HeaderMap::from_iter([(RETRY_AFTER, header.parse().unwrap())]),
                body: Default::default(),
            };
            let began = Instant::now();
            retries.hold("peer".to_owned(), &answer);
            assert!(retries.wait_for("peer").await);
            assert!(
                (least..=least * 5 / 4).contains(&began.elapsed()),
                "{header}"
            );
        }
    }
}
