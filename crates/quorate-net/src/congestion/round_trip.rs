//! A smoothed round-trip time without the samples that span a stall.
//!
//! After either process was paused, QUIC takes the late acks for samples, and needs dozens of
//! packets to forget them. This estimate ignores the packets that were sent before the stall ended.
//! The first later packet always counts, because the path may really have become longer.

use std::time::{Duration, Instant};

/// The estimate of one path.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RoundTrip {
    smoothed: Option<Duration>,
    /// When the newest packet of the current batch of acks was sent.
    newest: Option<Instant>,
    /// The end of the last stall, until a later packet is acknowledged.
    stall_end: Option<Instant>,
}

impl RoundTrip {
    pub(super) fn get(&self) -> Option<Duration> {
        self.smoothed
    }

    pub(super) fn on_ack(&mut self, sent: Instant) {
        self.newest = self.newest.max(Some(sent));
    }

    pub(super) fn on_end_acks(&mut self, now: Instant, ends_stall: bool) {
        if ends_stall {
            self.stall_end.get_or_insert(now);
        }
        let newest = self.newest.take();
        let Some(sent) = newest.filter(|sent| self.stall_end.is_none_or(|end| *sent >= end)) else {
            return;
        };
        self.stall_end = None;
        let sample = now.saturating_duration_since(sent);
        // The weights of RFC 9002, so that a growing queue shows as early as in QUIC's estimate.
        self.smoothed = Some((self.smoothed.unwrap_or(sample) * 7 + sample) / 8);
    }
}
