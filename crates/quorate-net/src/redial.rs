//! Further attempts within a dial, so that a peer reconnects soon after an outage.
//!
//! QUIC repeats an unanswered first packet with exponential backoff, and not at all to an
//! [absent](crate::unanswered) peer. A network that returns would thus stay unused for seconds. A
//! dial without an answer therefore starts further connections, and keeps the first that succeeds.
//!
//! An attempt costs two full packets, so all dials of a transport take turns. The total rate does
//! not depend on the size of the group:
//!
//! | This peer | Time between attempts |
//! |---|---|
//! | has a leader in every group, so the absent peer is the one that hurries | no attempts |
//! | has no link, so its own network is probably down | 250 ms, growing to 1 s in four minutes |
//! | has a link, whose traffic the attempts must not disturb | 1 s, for two minutes |
//! | has just got its first link | none, for a few dials |

use std::{pin::pin, time::Duration};

use futures::{StreamExt, stream::FuturesUnordered};
use tokio::{
    sync::{Mutex, Notify},
    time::{sleep, timeout},
};

use crate::limits::DIAL_TIME;

const SHORTEST_INTERVAL: Duration = Duration::from_millis(250);
const LONGEST_INTERVAL: Duration = Duration::from_secs(1);

/// Between those limits, the interval of a peer without links is this fraction of the silence.
const SILENCE_DIVISOR: u32 = 240;

/// The silence before a peer without links makes further attempts: more than the round trip of a
/// satellite link.
const PATIENCE: Duration = Duration::from_secs(1);

/// The silence after which a peer with links takes the other peer for dead.
const HOPELESS: Duration = Duration::from_secs(120);

/// How long a further attempt waits for its answer. The dial's first attempt covers longer round
/// trips.
const ATTEMPT_TIME: Duration = Duration::from_secs(2);

/// The dials that try again as soon as the first link is up: one for each further voter.
const IMMEDIATE_ATTEMPTS: usize = 4;

/// The state of an unanswered dial.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Outage {
    /// The time since the first dial that the other peer has not answered.
    pub(crate) silence: Duration,
    /// Whether this peer has no link at all.
    pub(crate) is_isolated: bool,
    /// Whether every group of this peer has a leader.
    pub(crate) has_leaders: bool,
}

impl Outage {
    /// Returns the pause before the next attempt, if one is to be made.
    fn interval(self) -> Option<Duration> {
        if self.has_leaders {
            None
        } else if self.is_isolated {
            let interval = self.silence / SILENCE_DIVISOR;
            (self.silence >= PATIENCE).then(|| interval.clamp(SHORTEST_INTERVAL, LONGEST_INTERVAL))
        } else {
            // A handshake on a busy thin link takes seconds, and more attempts would slow it down.
            ((DIAL_TIME..HOPELESS).contains(&self.silence)).then_some(LONGEST_INTERVAL)
        }
    }
}

/// The turns of one transport's dials.
#[derive(Debug, Default)]
pub(crate) struct Redial {
    /// Held during the pause before an attempt. The mutex is fair.
    turn: Mutex<()>,
    first_link: Notify,
}

impl Redial {
    /// Returns the result of `first`, unless a further attempt connects earlier.
    pub(crate) async fn race<T, E, Attempt: Future<Output = Result<T, E>>>(
        &self,
        first: Attempt,
        attempt: impl Fn() -> Attempt,
        outage: impl Fn() -> Outage,
    ) -> Result<T, E> {
        let (mut first, mut further) = (pin!(first), FuturesUnordered::new());
        let mut turn = pin!(self.next_turn(&outage));
        loop {
            tokio::select! {
                biased;
                result = &mut first => return result,
                Some(result) = further.next() => {
                    if let Ok(Ok(connection)) = result {
                        return Ok(connection);
                    }
                }
                () = &mut turn => {
                    further.push(timeout(ATTEMPT_TIME, attempt()));
                    turn.set(self.next_turn(&outage));
                }
            }
        }
    }

    /// Reports that the transport has a link again, so the other peers are probably reachable too.
    pub(crate) fn on_first_link(&self) {
        for _ in 0..IMMEDIATE_ATTEMPTS {
            self.first_link.notify_one();
        }
    }

    async fn next_turn(&self, outage: &impl Fn() -> Outage) {
        while outage().interval().is_none() {
            sleep(SHORTEST_INTERVAL).await;
        }
        let paced = async {
            loop {
                let turn = self.turn.lock().await;
                if let Some(interval) = outage().interval() {
                    return sleep(interval).await;
                }
                drop(turn);
                sleep(SHORTEST_INTERVAL).await;
            }
        };
        tokio::select! {
            () = paced => {}
            () = self.first_link.notified() => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::{Cell, RefCell};

    use futures::future::{join_all, pending};
    use tokio::time::Instant;

    use super::*;

    const ROUND_TRIP: Duration = Duration::from_millis(50);

    /// A network that drops every attempt until it returns.
    struct Network {
        redial: Redial,
        start: Instant,
        returns_after: Duration,
        /// The silence before the dials of the test.
        earlier: Duration,
        is_isolated: Cell<bool>,
        has_leaders: bool,
        attempts: RefCell<Vec<Duration>>,
    }

    impl Network {
        fn new(earlier: u64, returns_after: Duration, is_isolated: bool) -> Self {
            Self {
                redial: Redial::default(),
                start: Instant::now(),
                returns_after,
                earlier: Duration::from_secs(earlier),
                is_isolated: Cell::new(is_isolated),
                has_leaders: false,
                attempts: RefCell::default(),
            }
        }

        async fn attempt(&self) -> Result<(), ()> {
            self.attempts.borrow_mut().push(self.start.elapsed());
            if self.start.elapsed() < self.returns_after {
                return pending().await;
            }
            sleep(ROUND_TRIP).await;
            Ok(())
        }

        /// Returns when the dial has connected, unless it times out.
        async fn dial(&self) -> Option<Duration> {
            let outage = || Outage {
                silence: self.earlier + self.start.elapsed(),
                is_isolated: self.is_isolated.get(),
                has_leaders: self.has_leaders,
            };
            let race = self.redial.race(self.attempt(), || self.attempt(), outage);
            timeout(DIAL_TIME, race).await.ok()?.unwrap();
            if self.is_isolated.replace(false) {
                self.redial.on_first_link();
            }
            Some(self.start.elapsed())
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_isolated_peer_reaches_all_voters_within_an_interval_and_two_handshakes() {
        let outage = Duration::from_millis(2_100);
        for (earlier, interval) in [(0, SHORTEST_INTERVAL), (86_400, LONGEST_INTERVAL)] {
            let network = Network::new(earlier, outage, true);
            for connected in join_all((0..5).map(|_| network.dial())).await {
                assert!(connected.unwrap() <= outage + interval + 2 * ROUND_TRIP);
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_peer_with_leaders_makes_no_further_attempts() {
        for is_isolated in [false, true] {
            let mut network = Network::new(10, Duration::MAX, is_isolated);
            network.has_leaders = true;
            assert_eq!(network.dial().await, None);
            assert_eq!(network.attempts.borrow().len(), 1);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_hundred_dials_make_as_many_further_attempts_as_one() {
        for (earlier, is_isolated, expected) in [
            (10, true, 19..=20),
            (10, false, 4..=5),
            (0, false, 0..=0),
            (600, false, 0..=0),
        ] {
            for dials in [1, 100] {
                let network = Network::new(earlier, Duration::MAX, is_isolated);
                join_all((0..dials).map(|_| network.dial())).await;
                let further = network.attempts.borrow().len() - dials;
                assert!(expected.contains(&further), "{further} after {earlier} s");
            }
        }
    }
}
