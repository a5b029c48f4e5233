//! Round-trip times and bulk traffic of links, to which groups adapt their timeouts.
//!
//! The driver reports the transport's estimate, which includes queueing at a bottleneck. The side
//! that sends bulk data gets many samples and sees a queue build up at once, while the side that
//! only acknowledges lags by seconds. Each side therefore sends its estimate to the other, and both
//! use the larger one.
//!
//! An estimate rises at once and falls only after [`HOLD`], so that the timeouts still fit when the
//! next burst of writes fills the queue again. A link's first samples include the time of its
//! handshake, which does not come again. So no sample is held for longer than the link has existed.

use std::time::Duration;

use super::Peer;
use crate::{
    effect::{Effect, Effects, Lane},
    id::LinkId,
    limits,
    sync::Arrival,
    time::{Now, Time},
    wire::Extension,
};

/// Shorter round trips count as zero, so that links within a LAN cause no messages and no work.
const NEGLIGIBLE: Duration = Duration::from_millis(10);

/// How long an estimate is kept after the last sample that was at least half as large.
const HOLD: Duration = Duration::from_secs(10);

/// The round-trip time of one link.
#[derive(Clone, Copy, Hash, Debug, Default)]
pub(crate) struct RoundTrip {
    local: Duration,
    first_sampled: Option<Time>,
    /// When `local` may fall.
    held_until: Time,
    /// The last value of `local` that was sent to the other side.
    sent: Duration,
    remote: Duration,
}

impl RoundTrip {
    /// Returns the larger of the two sides' estimates.
    pub(crate) fn get(&self) -> Duration {
        self.local.max(self.remote)
    }

    /// Takes a sample. Small changes are ignored, because each change costs a message.
    fn sample(&mut self, now: Time, sample: Duration) {
        let sample = match sample {
            sample if sample < NEGLIGIBLE => Duration::ZERO,
            sample => sample.min(limits::ROUND_TRIP),
        };
        let much_lower = sample < self.local / 2;
        if sample > self.local + self.local / 4 || (much_lower && now >= self.held_until) {
            self.local = sample;
        }
        let age = now.since(*self.first_sampled.get_or_insert(now));
        if !sample.is_zero() && sample >= self.local / 2 {
            self.held_until = now.after(HOLD.min(age));
        }
    }
}

impl Peer {
    /// Handles [`crate::PeerInput::RoundTrip`].
    pub(super) fn on_round_trip_sample(
        &mut self,
        now: Now,
        link: LinkId,
        sample: Duration,
        effects: &mut Effects,
    ) {
        let Some(state) = self.links.authenticated_mut(link) else {
            return;
        };
        let estimate = &mut state.round_trip;
        let before = estimate.get();
        estimate.sample(now.time, sample);
        let (local, changed) = (estimate.local, estimate.get() != before);
        if std::mem::replace(&mut estimate.sent, local) != local {
            self.send_extension(link, Extension::RoundTrip(local), effects);
        }
        if changed {
            self.publish_round_trip(now, link, effects);
        }
    }

    /// Handles [`crate::PeerInput::BulkTraffic`].
    pub(super) fn on_bulk_traffic(
        &mut self,
        now: Now,
        link: LinkId,
        at: Time,
        effects: &mut Effects,
    ) {
        let Some(state) = self.links.authenticated_mut(link) else {
            return;
        };
        let peer = state.peer;
        self.quiescent.note_traffic(peer, at);
        let awake = self.groups.iter().filter(|(_, it)| !it.is_quiescent());
        let awake = awake.map(|(id, _)| *id);
        for id in Vec::from_iter(awake.filter(|id| state.proven.contains(id))) {
            self.with_group(now, id, effects, |group, _| {
                if let Some(raft) = &mut group.raft {
                    raft.on_bulk_traffic(peer, at);
                }
            });
        }
    }

    /// Handles [`crate::PeerInput::Arriving`].
    pub(super) fn on_arriving(
        &mut self,
        now: Now,
        link: LinkId,
        (entries, bulk): (bool, bool),
        effects: &mut Effects,
    ) {
        let Some(state) = self.links.authenticated_mut(link) else {
            return;
        };
        let peer = state.peer;
        let lagging = self.groups.iter().filter(|(_, it)| it.awaits_data());
        let lagging = lagging.map(|(id, _)| *id);
        for id in Vec::from_iter(lagging.filter(|id| state.proven.contains(id))) {
            self.with_group(now, id, effects, |group, out| {
                for (is, arrival) in [(entries, Arrival::Entries), (bulk, Arrival::Chunks)] {
                    if is {
                        group.on_arrival(now.time, peer, arrival, out);
                    }
                }
            });
        }
    }

    /// Takes the other side's estimate.
    pub(super) fn on_round_trip(
        &mut self,
        now: Now,
        link: LinkId,
        remote: Duration,
        effects: &mut Effects,
    ) {
        if let Some(state) = self.links.authenticated_mut(link) {
            state.round_trip.remote = remote.min(limits::ROUND_TRIP);
            self.publish_round_trip(now, link, effects);
        }
    }

    /// Passes a link's round-trip time to the groups that use the link.
    fn publish_round_trip(&mut self, now: Now, link: LinkId, effects: &mut Effects) {
        let routed = |peer| self.links.route_of(peer) == Some(link);
        let Some(state) = self.links.get(link).filter(|state| routed(state.peer)) else {
            return;
        };
        let (peer, time) = (state.peer, state.round_trip.get());
        for id in state.proven.clone() {
            // Waking many groups lengthens the round trip, which must not wake them again.
            self.call_group(now, id, effects, |group, quiescent, _| {
                if group.depends_on_round_trip(peer, time)
                    && let Some(raft) = &mut group.raft
                {
                    quiescent.wake(now.time, raft);
                }
                group.set_round_trip(peer, time);
            });
        }
    }

    /// Sends an extension message if the other side has announced that it understands it.
    pub(super) fn send_extension(&self, link: LinkId, message: Extension, effects: &mut Effects) {
        if self.links.has(link, message.requires()) {
            effects.push(Effect::Send {
                link,
                lane: Lane::Control,
                frame: message.encode(),
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_estimate_rises_at_once_and_falls_after_the_hold_time() {
        let (mut link, ms) = (RoundTrip::default(), Duration::from_millis);
        let mut sample = |at: u64, time: u64| {
            link.sample(Time(0).after(ms(at)), ms(time));
            link.get()
        };
        assert_eq!(sample(0, 9), ms(0));
        assert_eq!(sample(20_100, 200), ms(200));
        assert_eq!(sample(20_200, 240), ms(200));
        assert_eq!(sample(30_100, 20), ms(200));
        assert_eq!(sample(30_200, 20), ms(20));
        assert_eq!(sample(30_300, 60_000), limits::ROUND_TRIP);
    }

    #[test]
    fn a_slow_handshake_is_not_held() {
        let (mut link, ms) = (RoundTrip::default(), Duration::from_millis);
        for (at, sample, estimate) in [(0, 30, 30), (100, 16, 30), (150, 1, 30), (200, 1, 0)] {
            link.sample(Time(0).after(ms(at)), ms(sample));
            assert_eq!(link.get(), ms(estimate), "at {at} ms");
        }
    }
}
