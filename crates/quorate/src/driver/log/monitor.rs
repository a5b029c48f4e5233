//! Measures the free space of the log's volume, on the disk thread.
//!
//! `statvfs` can take a round trip on a network file system, so it does not follow every write.
//! The driver is woken only when the free space has changed noticeably.

use std::time::Duration;

use quorate_store::{FileError, FileOp, FileResult};
use tokio::{sync::watch, time::Instant};

use crate::data_dir::volume::Volume;

/// The time between two measurements while this peer writes little.
const PERIOD: Duration = Duration::from_secs(1);

/// The same below [`LOW_BYTES`], where throttled writes may be waiting for the next measurement.
const LOW_PERIOD: Duration = Duration::from_millis(100);
const LOW_BYTES: u64 = 64 << 20;

/// A change, or a write, of more than one part in this many of the free space is noticeable.
const PRECISION: u64 = 32;

/// Watches the free space of one data directory.
#[derive(Debug)]
pub(super) struct SpaceMonitor {
    volume: Volume,
    free: watch::Sender<Option<u64>>,
    measured_at: Instant,
    /// Bytes written or reserved since then; `u64::MAX` forces a measurement.
    written: u64,
    /// Whether a request has found no space since then.
    exhausted: bool,
}

impl SpaceMonitor {
    /// Takes the first measurement. The receiver holds the free bytes, if they are known.
    pub(super) fn new(mut volume: Volume) -> (Self, watch::Receiver<Option<u64>>) {
        let (free, receiver) = watch::channel(volume.check());
        let monitor = Self {
            volume,
            free,
            measured_at: Instant::now(),
            written: 0,
            exhausted: false,
        };
        (monitor, receiver)
    }

    /// Returns the longest time between two calls of [`Self::update`].
    pub(super) fn period(&self) -> Duration {
        match *self.free.borrow() {
            Some(free) if free < LOW_BYTES => LOW_PERIOD,
            _ => PERIOD,
        }
    }

    /// Accounts for a request that is about to be executed.
    pub(super) fn note_request(&mut self, op: &FileOp) {
        self.written = self.written.saturating_add(match op {
            FileOp::Write { bytes, .. } => bytes.len() as u64,
            FileOp::Reserve { length, .. } => *length,
            FileOp::Remove { .. } => u64::MAX,
            _ => 0,
        });
    }

    /// Accounts for the result of a request.
    pub(super) fn note_result(&mut self, result: &FileResult) {
        self.exhausted |= matches!(result, Err(FileError::NoSpace));
    }

    /// Measures if that is due. Returns true if the receiver holds a new value.
    pub(super) fn update(&mut self) -> bool {
        let known = *self.free.borrow();
        let noticeable = known.map_or(u64::MAX, |free| free / PRECISION);
        let exhausted = std::mem::take(&mut self.exhausted);
        if !exhausted && self.written <= noticeable && self.measured_at.elapsed() < self.period() {
            return false;
        }
        (self.measured_at, self.written) = (Instant::now(), 0);
        let measured = if exhausted {
            // A quota can be exhausted on a volume that reports free space.
            self.volume.release();
            Some(0)
        } else {
            self.volume.check()
        };
        let changed = match (known, measured) {
            (Some(known), Some(measured)) => known.abs_diff(measured) > noticeable,
            (known, measured) => known != measured,
        };
        if changed {
            self.free.send_replace(measured);
        }
        changed
    }
}
