//! Checks that the number of frames that a peer sends per second is bounded.
//!
//! A message storm, such as two peers that answer each other's replies or one that retries without
//! backoff, breaks no other invariant. But it would saturate a real network.

use std::time::Duration;

use crate::util::{clock::nanos, violation::Found};

/// The most frames that a peer may send per second under load. This is ten times what the heaviest
/// workload needs: a few hundred operations per second, with a few frames to each of a few peers.
const FRAMES_PER_SECOND: u64 = 20_000;

/// The most frames that an idle peer may send to each other peer per heartbeat interval.
const FRAMES_PER_HEARTBEAT: u64 = 4;

/// Counts a peer's frames in the current second, for one run of its process.
#[derive(Debug)]
pub(crate) struct MessageRate {
    second: u64,
    frames: u64,
    /// The current limit.
    most: u64,
}

impl Default for MessageRate {
    fn default() -> Self {
        Self {
            second: 0,
            frames: 0,
            most: FRAMES_PER_SECOND,
        }
    }
}

impl MessageRate {
    /// Lowers the limit to that of an idle peer that is connected to `others` peers.
    pub(crate) fn rest(&mut self, others: usize, heartbeat: Duration) {
        let heartbeats = 1_000_000_000 / nanos(heartbeat).max(1) + 1;
        self.most = FRAMES_PER_HEARTBEAT * heartbeats * others as u64;
        self.frames = 0;
    }

    /// Counts a frame.
    pub(crate) fn count(&mut self, at: u64) -> Result<(), Found> {
        let second = at / 1_000_000_000;
        if second != self.second {
            (self.second, self.frames) = (second, 0);
        }
        self.frames += 1;
        if self.frames <= self.most {
            return Ok(());
        }
        Err(Found::new(
            "bounded-chatter",
            format!("more than {} frames are sent in one second", self.most),
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_has_its_share_and_the_next_one_a_new_share() {
        let mut message_rate = MessageRate::default();
        for second in 0..3 {
            for frame in 0..FRAMES_PER_SECOND {
                message_rate.count(second * 1_000_000_000 + frame).unwrap();
            }
        }
        assert!(message_rate.count(2_999_999_999).is_err());
        message_rate.rest(2, Duration::from_millis(500));
        for _ in 0..24 {
            message_rate.count(2_999_999_999).unwrap();
        }
        assert!(message_rate.count(2_999_999_999).is_err());
    }
}
