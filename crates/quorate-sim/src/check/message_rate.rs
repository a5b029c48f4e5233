//! Checks that the number of frames that a peer sends per second is bounded.
//!
//! Two peers that answer each other's answers, or one that asks again at once, do no harm that any
//! other checker sees: everything stays correct, and a real network is full.

use std::time::Duration;

use crate::util::{clock::nanos, violation::Found};

/// Frames that a peer sends in a second under load, at most: an order above what the heaviest load
/// drawn needs (a few hundred operations a second, a few frames to each of a few peers for one).
const FRAMES_PER_SECOND: u64 = 20_000;

/// Frames that a peer with nothing to do may send to another for each heartbeat of the profile.
const FRAMES_PER_HEARTBEAT: u64 = 4;

/// The frames of one start of a peer in the present second.
#[derive(Debug)]
pub(crate) struct MessageRate {
    second: u64,
    frames: u64,
    /// How many there may be.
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
    /// From here on the peer has nothing to do but to be there, for so many others.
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
