//! The time by which tokens and invitations expire.
//!
//! It is the group's time, so one wrong clock neither ends nor extends anybody's access. A peer
//! that has seen no agreement uses its own clock, but treats a record as gone only once it has
//! expired by every voter's clock.

use std::time::Duration;

use quorate_env::unstable as env;
use tokio::time::timeout;

use super::{Access, error::AccessError};
use crate::{
    api::group_time::{self, to_millis},
    model::group_time::{Continued, GroupTime},
};

/// The longest wait of a check for a measurement. It lets a disagreement show, which takes 1.75 s.
const MEASUREMENT_WAIT: Duration = Duration::from_secs(3);

/// The present, in milliseconds since the Unix epoch.
#[derive(Clone, Copy, Debug)]
pub(super) struct AccessTime {
    /// A record is valid only if it expires after this time.
    pub(super) now: u64,
    /// A record has surely expired if it expires by this time, which is at most `now`.
    pub(super) passed: u64,
}

impl AccessTime {
    fn of(continued: Option<Continued>) -> Self {
        let estimate = continued.and_then(|continued| continued.time.estimate());
        let now = estimate.unwrap_or_else(env::wall_time);
        let passed = match continued {
            Some(Continued {
                time: GroupTime::Disputed(None),
                earliest: Some(earliest),
                ..
            }) => earliest.min(now),
            _ => now,
        };
        Self {
            now: to_millis(now),
            passed: to_millis(passed),
        }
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
