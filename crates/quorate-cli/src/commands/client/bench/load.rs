//! The load generator: one task per connection, each with one request in flight.

use std::{
    hash::{BuildHasher as _, RandomState},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use hdrhistogram::Histogram;
use hyper::Method;
use indicatif::{HumanCount, ProgressBar, ProgressDrawTarget, ProgressStyle};
use quorate_client::unstable::{ANSWER_TIME, call::ApiRequest, endpoint::Connection};
use tokio::{
    task::JoinSet,
    time::{Instant, interval, sleep, sleep_until},
};

use crate::base::{limits::BENCH_DURATION, outcome::Failure, process::signals::Signals};

/// The pause of a connection after an error, so that a stopped peer is not dialed in a busy loop.
const BACKOFF: Duration = Duration::from_millis(100);

/// The time between two updates of the progress line.
const REFRESH: Duration = Duration::from_millis(250);

/// Builds the requests of one run.
#[derive(Debug)]
pub(super) struct Requests {
    pub(super) prefix: String,
    pub(super) value: Bytes,
    /// The query parameter of a read, with its leading `&`.
    pub(super) consistency: String,
    pub(super) timeout: Duration,
}

impl Requests {
    pub(super) fn key(prefix: &str, number: u64) -> String {
        format!("{prefix}{number:08}")
    }

    pub(super) fn get(&self, key: u64) -> ApiRequest {
        self.request(key, &self.consistency)
    }

    /// Returns a linearizable read, after which the peer has applied all acknowledged writes.
    pub(super) fn barrier(&self) -> ApiRequest {
        self.request(0, "")
    }

    fn put(&self, key: u64) -> ApiRequest {
        ApiRequest {
            method: Method::PUT,
            body: self.value.clone(),
            ..self.request(key, "")
        }
    }

    fn request(&self, key: u64, parameters: &str) -> ApiRequest {
        let (key, ms) = (Self::key(&self.prefix, key), self.timeout.as_millis());
        let path = format!("/v1/kv/{key}?timeout_ms={ms}{parameters}");
        ApiRequest::get(path, self.timeout + ANSWER_TIME)
    }
}

/// How the key of each request is chosen.
#[derive(Clone, Copy, Debug)]
pub(super) enum KeyOrder {
    Sequential,
    Random,
}

/// The requests to send, and when to stop.
#[derive(Clone, Copy, Debug)]
pub(super) struct Load {
    pub(super) keys: u64,
    pub(super) order: KeyOrder,
    pub(super) read_percent: u64,
    pub(super) requests: Option<u64>,
    pub(super) duration: Option<Duration>,
    /// Requests per second.
    pub(super) rate: Option<u64>,
    pub(super) stops_at_error: bool,
}

/// The results of a load. Latencies are in microseconds, and only of successful requests.
#[derive(Clone, Debug)]
pub(super) struct Samples {
    pub(super) puts: Histogram<u64>,
    pub(super) gets: Histogram<u64>,
    pub(super) errors: u64,
    pub(super) first_error: Option<Failure>,
    pub(super) elapsed: Duration,
    pub(super) interrupted: bool,
}

impl Default for Samples {
    fn default() -> Self {
        let most = BENCH_DURATION.as_micros() as u64;
        let histogram = Histogram::new_with_max(most, 3).expect("the bounds are valid");
        Self {
            puts: histogram.clone(),
            gets: histogram,
            errors: 0,
            first_error: None,
            elapsed: Duration::ZERO,
            interrupted: false,
        }
    }
}

/// The state that the tasks of a load share.
struct Run {
    load: Load,
    requests: Arc<Requests>,
    began: Instant,
    random: RandomState,
    /// The number of the next request, and the results so far.
    state: Mutex<(u64, Samples)>,
}

impl Load {
    /// Returns the load that writes each key once.
    pub(super) fn preload(keys: u64) -> Self {
        Self {
            keys,
            order: KeyOrder::Sequential,
            read_percent: 0,
            requests: Some(keys),
            duration: None,
            rate: None,
            stops_at_error: true,
        }
    }

    /// Sends the load, until it ends or a signal arrives, and waits for the requests in flight.
    /// A write that is still in flight could otherwise be applied after the keys are deleted.
    pub(super) async fn run(
        self,
        requests: &Arc<Requests>,
        connections: &mut Vec<Connection>,
        signals: &mut Signals,
    ) -> Samples {
        let run = Arc::new(Run {
            load: self,
            requests: Arc::clone(requests),
            began: Instant::now(),
            random: RandomState::new(),
            state: Mutex::default(),
        });
        let send = |connection| Arc::clone(&run).send(connection);
        let mut tasks: JoinSet<_> = connections.drain(..).map(send).collect();
        let style = ProgressStyle::with_template("{msg}").expect("the template is valid");
        let bar = ProgressBar::with_draw_target(None, ProgressDrawTarget::stderr());
        bar.set_style(style);
        let mut refresh = interval(REFRESH);
        while !tasks.is_empty() {
            tokio::select! {
                Some(ended) = tasks.join_next() => connections.extend(ended.ok()),
                _ = refresh.tick() => bar.set_message(run.progress()),
                _ = signals.next_stop() => {
                    if std::mem::replace(&mut run.state().1.interrupted, true) {
                        break;
                    }
                }
            }
        }
        bar.finish_and_clear();
        Samples {
            elapsed: run.began.elapsed(),
            ..run.state().1.clone()
        }
    }

    /// Returns when request `number` is due, after the start.
    fn due(&self, number: u64) -> Option<Duration> {
        (self.rate).map(|rate| Duration::from_secs_f64(number as f64 / rate as f64))
    }
}

impl Run {
    fn state(&self) -> MutexGuard<'_, (u64, Samples)> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn send(self: Arc<Self>, mut connection: Connection) -> Connection {
        while let Some(number) = self.next_number() {
            let Some(began) = self.wait_until_due(number).await else {
                break;
            };
            let random = self.random.hash_one(number);
            let key = match self.load.order {
                KeyOrder::Sequential => number,
                KeyOrder::Random => random / 100 % self.load.keys,
            };
            let is_read = random % 100 < self.load.read_percent;
            let call = match is_read {
                true => self.requests.get(key),
                false => self.requests.put(key),
            };
            match connection.exchange(&call).await {
                Ok(()) => self.record(is_read, began.elapsed()),
                Err(failure) => {
                    self.record_error(failure);
                    sleep(BACKOFF).await;
                }
            }
        }
        connection
    }

    /// Returns the number of the next request, or `None` if the load has ended.
    fn next_number(&self) -> Option<u64> {
        let (next, samples) = &mut *self.state();
        let (load, number) = (&self.load, *next);
        let starts = load.due(number).unwrap_or_default();
        let starts = starts.max(self.began.elapsed());
        let has_ended = samples.interrupted
            || (load.stops_at_error && samples.errors > 0)
            || load.requests.is_some_and(|requests| number >= requests)
            || load.duration.is_some_and(|duration| starts >= duration);
        *next += 1;
        (!has_ended).then_some(number)
    }

    /// Returns the start of the request's latency, or `None` after an interrupt.
    ///
    /// A late request counts from the time when it was due, which avoids coordinated omission. A
    /// request that waits counts from its wake-up, because the timer rounds up to milliseconds.
    async fn wait_until_due(&self, number: u64) -> Option<Instant> {
        let Some(due) = self.load.due(number).map(|due| self.began + due) else {
            return Some(Instant::now());
        };
        if due <= Instant::now() {
            return Some(due);
        }
        while Instant::now() < due {
            sleep_until(due.min(Instant::now() + REFRESH)).await;
            if self.state().1.interrupted {
                return None;
            }
        }
        Some(Instant::now())
    }

    fn record(&self, is_read: bool, latency: Duration) {
        let samples = &mut self.state().1;
        let histogram = match is_read {
            true => &mut samples.gets,
            false => &mut samples.puts,
        };
        histogram.saturating_record(u64::try_from(latency.as_micros()).unwrap_or(u64::MAX));
    }

    fn record_error(&self, failure: Failure) {
        let samples = &mut self.state().1;
        samples.errors += 1;
        samples.first_error.get_or_insert(failure);
    }

    fn progress(&self) -> String {
        let (samples, elapsed) = (&self.state().1, self.began.elapsed());
        let done = HumanCount(samples.puts.len() + samples.gets.len());
        match self.load.order {
            _ if samples.interrupted => "waiting for the requests in flight".to_owned(),
            KeyOrder::Sequential => {
                format!("writing keys: {done} of {}", HumanCount(self.load.keys))
            }
            KeyOrder::Random => format!(
                "{} s: {done} requests, {} errors",
                elapsed.as_secs(),
                HumanCount(samples.errors)
            ),
        }
    }
}
