//! A peer's memory budget, and the pressure on it.
//!
//! Queues and bodies have shares of the budget. A fork of the state cannot have one: it costs
//! nothing when it is taken, and a second of scattered writes can make it a whole copy. Reserving
//! that copy for each fork would leave no room for the state. So the peer measures the process, and
//! the holders of forks give them up under pressure. The measurement also includes what no share
//! counts, such as frames and the allocator's overhead.
//!
//! Memory that stays in use although the forks are gone belongs to the state or the application. A
//! threshold then moves above it, because no listing and no catch-up would ever complete otherwise.
//!
//! There is no timer. The process is measured when somebody asks, as the driver does in its turns.

use std::{
    sync::{Mutex, MutexGuard},
    time::Duration,
};

use quorate_env::unstable::{self as env, Locked as _};
use tokio::time::{Instant, sleep};

use crate::{
    limits::{
        ALLOCATION_RATE, LASTING_PRESSURE, MEMORY_CHECKS, MEMORY_LIMIT_CHECK, PRESSURE_PERCENT,
    },
    platform::{memory_limit, resident_memory},
};

/// The memory that a peer may use. The default has no limit.
#[derive(Debug, Default)]
pub struct Memory {
    /// The limit at the start.
    limit: Option<u64>,
    gauge: Mutex<Gauge>,
}

/// How close the process is to its limit.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
#[allow(clippy::exhaustive_enums, reason = "unstable")]
pub enum Pressure {
    /// There is room.
    #[default]
    Normal,
    /// Work that is cheap to repeat gives up its memory.
    High,
    /// All work for clients that can be repeated gives up its memory, and large writes wait.
    Critical,
    /// The snapshots for other peers go too. They go last, so that clients cannot starve a joiner.
    Extreme,
}

#[derive(Debug, Default)]
struct Gauge {
    /// The system's limit, and the time at which it was read.
    system: Option<(Option<u64>, Instant)>,
    pressure: Pressure,
    reported: Pressure,
    spare: u64,
    /// The time until which `pressure` is taken to hold.
    expires: Option<Instant>,
    /// The thresholds of high, critical and extreme pressure.
    thresholds: [Threshold; 3],
}

#[derive(Debug, Default)]
struct Threshold {
    bytes: u64,
    exceeded_since: Option<Instant>,
}

impl Memory {
    /// Returns the smaller of the `wanted` limit and that of the system.
    pub(crate) fn new(wanted: Option<u64>) -> Self {
        Self {
            limit: wanted.into_iter().chain(system_limit()).min(),
            gauge: Mutex::default(),
        }
    }

    /// Returns the limit in bytes, if it is known. It follows a container that shrinks, and is
    /// never above the limit at the start.
    pub fn limit(&self) -> Option<u64> {
        let now = Instant::now();
        Some(self.gauge(now).limit(now, self.limit?, system_limit))
    }

    /// Returns the limit divided by `divisor`, or the maximum if there is no limit.
    pub(crate) fn share(&self, divisor: u64) -> usize {
        let share = self
            .limit()
            .and_then(|limit| usize::try_from(limit / divisor).ok());
        share.unwrap_or(usize::MAX)
    }

    /// Measures the bytes that the process uses. Only Linux tells them.
    pub fn used(&self) -> Option<u64> {
        (!env::is_simulated()).then(resident_memory).flatten()
    }

    /// Returns the pressure for the operator, which ignores that the thresholds may have moved,
    /// and is at most critical.
    pub fn reported_pressure(&self) -> Pressure {
        self.gauge(Instant::now()).reported
    }

    /// Returns the pressure on which the holders of memory act.
    pub fn pressure(&self) -> Pressure {
        self.gauge(Instant::now()).pressure
    }

    /// Returns the bytes that may be borrowed beyond a share, which are none once the process uses
    /// half of its limit, or if its use is unknown.
    pub fn spare(&self) -> usize {
        usize::try_from(self.gauge(Instant::now()).spare).unwrap_or(usize::MAX)
    }

    /// Returns true if `bytes` fit into `share` and the spare memory.
    pub fn fits(&self, bytes: usize, share: usize) -> bool {
        bytes <= share || bytes - share <= self.spare()
    }

    /// Returns the time until the pressure can change, which is never zero.
    pub fn next_check(&self) -> Duration {
        let now = Instant::now();
        self.gauge(now)
            .expires
            .map_or(MEMORY_CHECKS.end, |expires| expires - now)
    }

    /// Waits until the pressure is at least `level`. Cancel-safe.
    pub(crate) async fn until(&self, level: Pressure) {
        while self.pressure() < level {
            sleep(self.next_check()).await;
        }
    }

    fn gauge(&self, now: Instant) -> MutexGuard<'_, Gauge> {
        let mut gauge = self.gauge.locked();
        if gauge.expires.is_none_or(|expires| expires <= now) {
            let limit = self
                .limit
                .map(|first| gauge.limit(now, first, system_limit));
            let measured = limit.zip(self.used());
            let holds = measured.map(|(limit, used)| gauge.update(now, limit, used));
            gauge.expires = Some(now + holds.unwrap_or(MEMORY_CHECKS.end));
        }
        gauge
    }
}

/// A simulation must not depend on the machine.
fn system_limit() -> Option<u64> {
    (!env::is_simulated()).then(memory_limit).flatten()
}

impl Gauge {
    /// Returns the smaller of `first` and the system's limit, which it reads from time to time.
    fn limit(&mut self, now: Instant, first: u64, read: impl FnOnce() -> Option<u64>) -> u64 {
        self.system
            .take_if(|(_, at)| now - *at >= MEMORY_LIMIT_CHECK);
        let (system, _) = self.system.get_or_insert_with(|| (read(), now));
        system.map_or(first, |system| system.min(first))
    }

    /// Takes a measurement, and returns the time until the next.
    fn update(&mut self, now: Instant, limit: u64, used: u64) -> Duration {
        let least = PRESSURE_PERCENT.map(|percent| limit / 100 * percent);
        let raised = used + (limit.saturating_sub(used) / 3).max(limit / 32);
        self.pressure = Pressure::Normal;
        self.reported = Pressure::Normal;
        // The state may grow while memory is borrowed, so it keeps half of the room.
        self.spare = (limit / 2).saturating_sub(used) / 2;
        let levels = [Pressure::High, Pressure::Critical, Pressure::Extreme];
        for (level, pressure) in levels.into_iter().enumerate() {
            if used > least[level] {
                self.reported = pressure.min(Pressure::Critical);
            }
            let threshold = &mut self.thresholds[level];
            let has_lasted = |since| now - since >= LASTING_PRESSURE;
            if threshold.exceeded_since.is_some_and(has_lasted) {
                threshold.bytes = raised;
            }
            threshold.bytes = threshold.bytes.min(raised).max(least[level]);
            if used > threshold.bytes {
                threshold.exceeded_since.get_or_insert(now);
                self.pressure = pressure;
            } else {
                threshold.exceeded_since = None;
            }
        }
        let room = least[0].saturating_sub(used);
        Duration::from_millis(room / ALLOCATION_RATE).clamp(MEMORY_CHECKS.start, MEMORY_CHECKS.end)
    }
}

#[cfg(test)]
mod tests {
    use super::{Pressure::*, *};

    /// Returns the pressure after each measurement, given as seconds and thousandths of the limit.
    fn pressures<const N: usize>(measurements: [(u64, u64); N]) -> [Pressure; N] {
        let (start, mut gauge) = (Instant::now(), Gauge::default());
        measurements.map(|(second, used)| {
            gauge.update(start + Duration::from_secs(second), 1_000, used);
            assert_eq!(gauge.reported == Critical, used > 800);
            gauge.pressure
        })
    }

    #[test]
    fn the_limit_follows_the_system_up_to_that_of_the_start() {
        let (start, mut gauge) = (Instant::now(), Gauge::default());
        let limits = [(0, 900), (1, 500), (5, 500), (10, 2_000)].map(|(second, system)| {
            gauge.limit(start + Duration::from_secs(second), 1_000, || Some(system))
        });
        assert_eq!(limits, [900, 900, 500, 1_000]);
    }

    #[test]
    fn pressure_that_keeps_ending_moves_no_threshold() {
        let found = pressures([
            (0, 710),
            (9, 690),
            (10, 810),
            (19, 690),
            (20, 710),
            (21, 810),
        ]);
        assert_eq!(found, [High, Normal, Critical, Normal, High, Critical]);
    }

    #[test]
    fn memory_that_cannot_be_freed_causes_no_lasting_pressure() {
        let found = pressures([(0, 850), (10, 850), (11, 910), (12, 400), (13, 710)]);
        assert_eq!(found, [Critical, Normal, Extreme, Normal, High]);
        assert_eq!(pressures([(0, 2_000), (10, 2_000)]), [Extreme, Normal]);
    }
}
