//! Writes at a steady rate that overwrite random keys of the state.

use std::{
    sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    thread,
    time::{Duration, Instant},
};

use crate::{
    group::{Group, Peer},
    state::{self, LAST_KEY, State, random_bytes},
    wait,
};

/// The time between two batches of writes.
const INTERVAL: Duration = Duration::from_millis(100);

/// Under writes, a joiner is current once it lags by less than this.
const CURRENT: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Writer {
    began: Instant,
    written: AtomicUsize,
    stop: AtomicBool,
}

impl Writer {
    /// Runs `measure` while `rate` bytes of values are written per second.
    pub(crate) fn during<T>(
        group: &Group,
        state: &State,
        rate: usize,
        measure: impl FnOnce(&Self) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let writer = Self {
            began: Instant::now(),
            written: AtomicUsize::new(0),
            stop: AtomicBool::new(false),
        };
        thread::scope(|scope| {
            let writing = scope.spawn(|| writer.run(group, state, rate));
            let measured = measure(&writer);
            writer.stop.store(true, Relaxed);
            writing.join().expect("the writer does not panic")?;
            measured
        })
    }

    /// Returns the bytes of the acknowledged values.
    pub(crate) fn written(&self) -> usize {
        self.written.load(Relaxed)
    }

    /// Returns true if `joiner` has applied a recent write. Fails if its process has ended.
    pub(crate) fn has_reached(&self, joiner: &Peer) -> anyhow::Result<bool> {
        joiner.0.ensure_running()?;
        let stamp = joiner.read_local(LAST_KEY);
        Ok(stamp.is_some_and(|stamp| is_current(&stamp, self.began)))
    }

    /// Each batch ends with [`LAST_KEY`], which gets the milliseconds since the start.
    fn run(&self, group: &Group, state: &State, rate: usize) -> anyhow::Result<()> {
        let (mut random, value_bytes) = (fastrand::Rng::with_seed(1), state.value_bytes());
        let (mut due, mut sent) = (self.began, 0);
        while !self.stop.load(Relaxed) {
            // After a slow write, a larger batch makes up for the lost time.
            due = (due + INTERVAL).max(Instant::now());
            wait::pause_until(due)?;
            let owed = ((due - self.began).as_secs_f64() * rate as f64) as usize - sent;
            let count = owed.min(rate.max(value_bytes)) / value_bytes;
            sent += count * value_bytes;
            let mut batch = Vec::from_iter((0..count).map(|_| {
                let key = state::key(random.usize(..state.keys()));
                (key, random_bytes(&mut random, value_bytes))
            }));
            let stamp = self.began.elapsed().as_millis().to_string();
            batch.push((LAST_KEY.to_owned(), stamp.into_bytes()));
            group.import(batch.iter().map(|(key, value)| (key.clone(), &value[..])))?;
            self.written.fetch_add(count * value_bytes, Relaxed);
        }
        Ok(())
    }
}

/// Returns true if `stamp`, in milliseconds since `began`, is recent.
pub(crate) fn is_current(stamp: &[u8], began: Instant) -> bool {
    let millis = String::from_utf8_lossy(stamp).parse();
    millis.is_ok_and(|millis| began.elapsed() < Duration::from_millis(millis) + CURRENT)
}
