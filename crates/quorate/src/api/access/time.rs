//! The time by which tokens and invitations expire.
//!
//! It is the group's time, so one wrong clock neither ends nor extends anybody's access. A peer
//! that has seen no agreement decides only what every voter's clock would decide alike.

use std::time::Duration;

use quorate_env::unstable as env;
use tokio::time::timeout;

use super::{Access, error::AccessError};
use crate::{
    api::group_time::{self, to_millis},
    limits::CLOCK_SKEW,
    model::group_time::Continued,
};

/// The longest wait of a check for a measurement. It lets a disagreement show, which takes 1.75 s.
const MEASUREMENT_WAIT: Duration = Duration::from_secs(3);

/// The bounds of the present, in milliseconds since the Unix epoch. They differ only on a peer that
/// has seen no agreement.
#[derive(Clone, Copy, Debug)]
pub(super) struct AccessTime {
    pub(super) earliest: u64,
    pub(super) latest: u64,
}

impl AccessTime {
    fn of(continued: Option<Continued>) -> Self {
        let bounds = continued.and_then(|continued| match continued.time.estimate() {
            Some(time) => Some([time; 2]),
            None => continued.extremes,
        });
        let [earliest, latest] = bounds.unwrap_or([env::wall_time(); 2]).map(to_millis);
        Self { earliest, latest }
    }

    /// Returns whether the time `expires` has come, or `None` if the voters' clocks differ on that.
    pub(super) fn has_reached(self, expires: u64) -> Option<bool> {
        let has_reached = expires <= self.earliest;
        (has_reached == (expires <= self.latest)).then_some(has_reached)
    }

    /// Returns the time from which a new expiry counts. A wrong one would outlast the correction of
    /// the clock.
    pub(super) fn start(self) -> Result<u64, AccessError> {
        let is_close = Duration::from_millis(self.latest - self.earliest) < CLOCK_SKEW;
        is_close
            .then_some(self.latest)
            .ok_or(AccessError::NoAgreedTime)
    }
}

impl Access {
    /// Returns the time for a check, which cannot wait.
    pub(super) fn latest_time(&self) -> AccessTime {
        AccessTime::of(group_time::latest(&self.shared, &self.group))
    }

    /// Returns the time for a change. Without a recent measurement, waits for a quorum.
    pub(super) async fn recent_time(&self) -> Result<AccessTime, AccessError> {
        let measured = group_time::recent(&self.shared, &self.group);
        let measured = timeout(self.shared.timeout, measured).await;
        measured.map_err(|_| AccessError::Unavailable)?;
        Ok(self.latest_time())
    }

    /// Returns true if this peer could measure the voters' clocks, and has not done so since its
    /// start or since its own clock was set.
    pub(super) fn lacks_time(&self) -> bool {
        let continued = self.group.clock.continued();
        continued.is_none_or(|continued| continued.has_jumped)
            && self.group.status.borrow().leader.is_some()
    }

    /// Waits a short while for the measurement that this peer [lacks](Self::lacks_time).
    pub(super) async fn learn_time(&self) {
        if self.lacks_time() {
            let measured = group_time::recent(&self.shared, &self.group);
            drop(timeout(MEASUREMENT_WAIT, measured).await);
        }
    }
}
