//! The latest measurement of the voters' clocks, from which the group's time continues.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::{Duration, SystemTime},
};

use quorate_core::PeerId;
use quorate_env::unstable::{self as env, Locked as _};

use crate::base::clock::BootInstant;

/// The age at which an agreement is measured again, in the background.
const REFRESH: Duration = Duration::from_secs(60);
/// The same for a disagreement.
pub(crate) const RETRY: Duration = Duration::from_secs(2);
/// The step of this peer's wall clock after which it measures again, before it uses the time.
pub(crate) const JUMP: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct AgreedClock {
    latest: Mutex<Option<Measurement>>,
    /// Held by the task that measures.
    pub(crate) measuring: Arc<tokio::sync::Mutex<()>>,
}

/// The time of the group.
#[derive(Clone, Copy, Debug)]
pub(crate) enum GroupTime {
    Agreed(SystemTime),
    /// No majority agrees. The time continues from the last agreement, if there was one.
    Disputed(Option<SystemTime>),
}

/// Each voter's time at the start of a round.
pub(crate) type Readings = BTreeMap<PeerId, SystemTime>;

#[derive(Debug)]
pub(crate) struct Measurement {
    pub(crate) at: BootInstant,
    pub(crate) own: SystemTime,
    pub(crate) time: GroupTime,
    pub(crate) readings: Readings,
}

/// The latest measurement, continued to the present.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Continued {
    pub(crate) time: GroupTime,
    /// The earliest and the latest of the voters' clocks.
    pub(crate) extremes: Option<[SystemTime; 2]>,
    /// Whether this peer's wall clock was set since the measurement.
    pub(crate) has_jumped: bool,
    age: Duration,
}

impl GroupTime {
    pub(crate) fn estimate(self) -> Option<SystemTime> {
        match self {
            Self::Agreed(time) => Some(time),
            Self::Disputed(estimate) => estimate,
        }
    }

    fn after(self, elapsed: Duration) -> Self {
        match self {
            Self::Agreed(time) => Self::Agreed(time + elapsed),
            Self::Disputed(estimate) => Self::Disputed(estimate.map(|time| time + elapsed)),
        }
    }
}

impl Continued {
    /// Returns true if the clocks should be measured again.
    pub(crate) fn is_due(&self) -> bool {
        self.has_jumped || self.age >= self.refresh()
    }

    /// Returns true if a write may use the time without waiting for that measurement.
    pub(crate) fn is_recent(&self) -> bool {
        !self.has_jumped && self.age < self.refresh() * 5
    }

    fn refresh(&self) -> Duration {
        match self.time {
            GroupTime::Agreed(_) => REFRESH,
            GroupTime::Disputed(_) => RETRY,
        }
    }
}

impl AgreedClock {
    /// Returns the voters' clocks, if they disagreed in a recent measurement.
    pub(crate) fn dispute(&self) -> Option<Readings> {
        let latest = self.latest.locked();
        let latest = latest
            .as_ref()
            .filter(|latest| latest.at.elapsed() < REFRESH)?;
        matches!(latest.time, GroupTime::Disputed(_)).then(|| latest.readings.clone())
    }

    /// Returns `None` before the first measurement.
    pub(crate) fn continued(&self) -> Option<Continued> {
        let latest = self.latest.locked();
        let latest = latest.as_ref()?;
        let age = latest.at.elapsed();
        let clocks = latest.readings.values().map(|time| *time + age);
        Some(Continued {
            time: latest.time.after(age),
            extremes: (clocks.clone().min().zip(clocks.max())).map(Into::into),
            has_jumped: distance(latest.own + age, env::wall_time()) >= JUMP,
            age,
        })
    }

    pub(crate) fn store(&self, mut new: Measurement) {
        let mut latest = self.latest.locked();
        if let (GroupTime::Disputed(estimate), Some(old)) = (&mut new.time, &*latest) {
            let between = old.at.elapsed().saturating_sub(new.at.elapsed());
            *estimate = old.time.after(between).estimate();
        }
        *latest = Some(new);
    }
}

pub(crate) fn distance(one: SystemTime, other: SystemTime) -> Duration {
    one.duration_since(other)
        .unwrap_or_else(|negative| negative.duration())
}
