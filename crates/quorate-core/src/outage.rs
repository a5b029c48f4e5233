//! The time for which a member waits for a late peer whose link keeps failing.
//!
//! A fixed timeout is either shorter than the outages, which repeats a catch-up's work for ever, or
//! keeps memory for a long time after every peer that dies. So the timeout starts at zero, and
//! grows only when the peer has shown that it returns.

use std::time::Duration;

use crate::time::Time;

/// The timeout as a multiple of the longest outage, because outages vary.
const MARGIN: u32 = 4;

/// The longest timeout, in snapshot TTLs: an hour by default.
pub const LONGEST_OUTAGE_TTLS: u32 = 360;

/// A timer that adapts to the outages of one peer.
#[derive(Clone, Copy, Hash, Debug)]
pub(crate) struct OutageTimer {
    heard_at: Time,
    timeout: Duration,
}

impl OutageTimer {
    pub(crate) fn new(now: Time) -> Self {
        Self {
            heard_at: now,
            timeout: Duration::ZERO,
        }
    }

    /// Records a message from the peer, which ends an outage if it follows a silence of more than
    /// `least`. Returns true if the timeout has grown.
    pub(crate) fn on_contact(&mut self, now: Time, least: Duration, ttl: Duration) -> bool {
        let silence = now.since(self.heard_at);
        let longest = ttl.saturating_mul(LONGEST_OUTAGE_TTLS);
        let before = self.timeout;
        self.heard_at = now;
        if silence > longest {
            self.timeout = Duration::ZERO;
        } else if silence > least {
            self.timeout = before.max(silence.saturating_mul(MARGIN).min(longest));
        }
        self.timeout > before
    }

    /// Restarts the timer after a silence that was no outage. An expired timeout is forgotten.
    pub(crate) fn restart(&mut self, now: Time) {
        if self.deadline() <= now {
            self.timeout = Duration::ZERO;
        }
        self.heard_at = now;
    }

    /// Returns the time until which the peer is expected back.
    pub(crate) fn deadline(&self) -> Time {
        self.heard_at.after(self.timeout)
    }
}
