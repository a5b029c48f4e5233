//! The congestion controller: the QUIC library's CUBIC, with three additions.
//!
//! | Addition | Problem |
//! |---|---|
//! | [`burst_limit`] | A burst on a thin uplink delays the heartbeats of other links. |
//! | [`loss_filter`], if enabled | CUBIC takes random loss for congestion. |
//! | [`stall`] | After an outage, a full window waits for a probe timeout of several seconds. |
//!
//! A stall that has lost packets was an outage, and the path starts like a new one. CUBIC would
//! take those losses for congestion, and then need many seconds without slow start to regain the
//! link. Keeping the window would flood a path that has become thinner.
//!
//! A stall without losses was a pause of the receiver, and changes nothing. A receiver that is
//! paused again and again would otherwise get only the first few packets each time.

mod burst_limit;
mod loss_filter;
mod round_trip;
pub(crate) mod stall;

use std::{any::Any, sync::Arc, time::Instant};

use noq_proto::{
    RttEstimator,
    congestion::{Controller, ControllerFactory, ControllerMetrics, CubicConfig},
};

use self::{burst_limit::BurstLimit, loss_filter::LossFilter, stall::Stall};

/// Builds a [`Cubic`] for each path.
#[derive(Debug)]
pub(crate) struct CubicFactory {
    /// The initial congestion window, in bytes.
    pub(crate) initial_window: u64,
    /// Whether losses without a sign of congestion are ignored.
    pub(crate) filters_loss: bool,
}

#[derive(Debug)]
struct Cubic {
    inner: Box<dyn Controller>,
    limit: BurstLimit,
    filter: Option<LossFilter>,
    /// Whether `inner` was told of the last loss.
    saw_last_loss: bool,
    stall: Stall,
    factory: Arc<CubicFactory>,
    mtu: u16,
    /// The number of the latest packet.
    last_packet: u64,
    /// The number of the last packet before the end of the latest stall.
    stalled_upto: Option<u64>,
    /// The same for the latest stall that has lost packets.
    restarted_after: Option<u64>,
}

impl ControllerFactory for CubicFactory {
    fn build(self: Arc<Self>, now: Instant, current_mtu: u16) -> Box<dyn Controller> {
        Box::new(Cubic::new(self, now, current_mtu))
    }
}

impl Cubic {
    fn new(factory: Arc<CubicFactory>, now: Instant, mtu: u16) -> Self {
        let mut config = CubicConfig::default();
        config.initial_window(factory.initial_window);
        Self {
            inner: Arc::new(config).build(now, mtu),
            limit: BurstLimit::new(now),
            filter: factory.filters_loss.then(|| LossFilter::new(now)),
            saw_last_loss: false,
            stall: Stall::new(now),
            factory,
            mtu,
            last_packet: 0,
            stalled_upto: None,
            restarted_after: None,
        }
    }

    fn restart(&mut self, now: Instant) {
        *self = Self {
            stall: self.stall.clone(),
            last_packet: self.last_packet,
            stalled_upto: self.stalled_upto,
            restarted_after: self.stalled_upto,
            ..Self::new(self.factory.clone(), now, self.mtu)
        };
        self.limit.on_mtu_update(self.mtu);
    }

    fn predates_restart(&self, packet: u64) -> bool {
        Some(packet) <= self.restarted_after
    }

    fn predates_end_of_stall(&self, packet: u64) -> bool {
        Some(packet) <= self.stalled_upto
    }
}

// CUBIC ignores the trait's other events.
impl Controller for Cubic {
    fn on_packet_sent(&mut self, now: Instant, _: u16, packet: u64) {
        self.last_packet = packet;
        self.stall.on_sent(now);
    }

    fn on_ack(
        &mut self,
        now: Instant,
        sent: Instant,
        bytes: u64,
        packet: u64,
        app_limited: bool,
        rtt: &RttEstimator,
    ) {
        self.stall.on_ack(sent);
        if self.predates_restart(packet) {
            return;
        }
        self.limit.on_ack(now, sent, bytes, rtt.min());
        if let Some(filter) = &mut self.filter {
            filter.on_ack(now, now.saturating_duration_since(sent));
        }
        (self.inner).on_ack(now, sent, bytes, packet, app_limited, rtt);
    }

    fn on_end_acks(&mut self, now: Instant, in_flight: u64, _: bool, _: Option<u64>) {
        self.limit.on_end_acks(in_flight);
        if self.stall.on_end_acks(now, in_flight) {
            self.stalled_upto = Some(self.last_packet);
        }
    }

    fn on_packet_lost(&mut self, bytes: u16, packet: u64, _: Instant) {
        if self.predates_end_of_stall(packet) {
            return;
        }
        // A packet with only acks has the size 0. QUIC reports its loss but never its delivery, so
        // a receiver would seem to lose everything.
        if let Some(filter) = &mut self.filter
            && bytes > 0
        {
            filter.on_packet_lost();
        }
    }

    fn on_congestion_event(
        &mut self,
        now: Instant,
        sent: Instant,
        is_persistent: bool,
        is_ecn: bool,
        lost_bytes: u64,
        last_lost: u64,
    ) {
        if !is_ecn && self.predates_end_of_stall(last_lost) {
            if !self.predates_restart(last_lost) {
                self.restart(now);
            }
            self.saw_last_loss = false;
            return;
        }
        let is_certain = is_persistent || is_ecn;
        let filter = self.filter.as_mut();
        self.saw_last_loss = filter.is_none_or(|filter| filter.is_congestion(now, is_certain));
        if self.saw_last_loss {
            let inner = &mut self.inner;
            inner.on_congestion_event(now, sent, is_persistent, is_ecn, lost_bytes, last_lost);
        }
    }

    fn on_spurious_congestion_event(&mut self) {
        // After an ignored loss, CUBIC would undo its response to an earlier, real one.
        if self.saw_last_loss {
            self.inner.on_spurious_congestion_event();
        }
    }

    fn on_mtu_update(&mut self, mtu: u16) {
        self.mtu = mtu;
        self.limit.on_mtu_update(mtu);
        self.inner.on_mtu_update(mtu);
    }

    fn window(&self) -> u64 {
        if self.stall.is_probe_allowed() {
            return u64::from(u32::MAX);
        }
        self.inner.window().min(self.limit.window())
    }

    /// The pacer follows CUBIC's own window. With the limited one, slow start would be much slower.
    fn metrics(&self) -> ControllerMetrics {
        self.inner.metrics()
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        Box::new(Self {
            inner: self.inner.clone_box(),
            stall: self.stall.clone(),
            factory: self.factory.clone(),
            ..*self
        })
    }

    fn initial_window(&self) -> u64 {
        self.inner.initial_window()
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const WINDOW: u64 = 120_000;

    fn controller(filters_loss: bool, now: Instant) -> Box<dyn Controller> {
        let factory = CubicFactory {
            initial_window: WINDOW,
            filters_loss,
        };
        Arc::new(factory).build(now, 1_200)
    }

    #[test]
    fn only_the_filter_ignores_a_loss_and_it_never_ignores_ecn_or_persistent_congestion() {
        for (filters_loss, is_persistent, is_ecn, shrinks) in [
            (false, false, false, true),
            (true, false, false, false),
            (true, true, false, true),
            (true, false, true, true),
        ] {
            let now = Instant::now();
            let mut cubic = controller(filters_loss, now)
                .into_any()
                .downcast::<Cubic>()
                .unwrap();
            if let Some(filter) = &mut cubic.filter {
                filter.on_ack(now, Duration::from_millis(50));
            }
            cubic.on_packet_lost(1_200, 1, now);
            cubic.on_congestion_event(now, now, is_persistent, is_ecn, 1_200, 1);
            assert_eq!(cubic.metrics().congestion_window < WINDOW, shrinks);
        }
    }

    /// Returns a controller whose packet 2 has waited for `delay`, and the time after that. Its
    /// burst limit has grown, and its path has a round trip of 100 ms.
    fn after_a_delay(delay: Duration) -> (Box<Cubic>, Instant) {
        let round_trip = Duration::from_millis(100);
        let start = Instant::now();
        let controller = controller(false, start).into_any();
        let mut cubic = controller.downcast::<Cubic>().unwrap();
        cubic.on_packet_sent(start, 1_200, 1);
        let acked = start + round_trip;
        cubic.stall.on_ack(start);
        cubic.limit.on_ack(acked, start, WINDOW, round_trip);
        cubic.on_end_acks(acked, 0, false, None);
        assert_eq!(cubic.window(), WINDOW);

        cubic.on_packet_sent(acked, 1_200, 2);
        cubic.on_end_acks(acked + delay, 0, false, None);
        (cubic, acked + delay)
    }

    #[test]
    fn a_paused_receiver_costs_no_window() {
        let (cubic, _) = after_a_delay(Duration::from_secs(2));
        assert!(cubic.predates_end_of_stall(2));
        assert_eq!(cubic.window(), WINDOW);
    }

    #[test]
    fn only_the_losses_of_an_outage_leave_a_new_paths_windows() {
        for (millis, is_outage) in [(200, false), (2_000, true)] {
            let delay = Duration::from_millis(millis);
            let (mut cubic, now) = after_a_delay(delay);
            cubic.on_congestion_event(now, now - delay, true, false, 1_200, 2);
            assert_eq!(cubic.metrics().congestion_window == WINDOW, is_outage);
            let first_burst = BurstLimit::new(now).window();
            assert_eq!(cubic.limit.window() == first_burst, is_outage);

            // Neither a later loss nor a late report of the outage's starts the path again.
            let later = now + Duration::from_millis(100);
            cubic.on_packet_sent(later, 1_200, 3);
            cubic.on_congestion_event(later, later, false, false, 1_200, 3);
            cubic.on_congestion_event(later, now - delay, false, false, 1_200, 2);
            assert!(cubic.metrics().congestion_window < WINDOW);
        }
    }

    #[test]
    fn lost_acks_do_not_count_as_heavy_loss() {
        for (bytes, shrinks) in [(0, false), (1_200, true)] {
            let now = Instant::now();
            let mut cubic = controller(true, now)
                .into_any()
                .downcast::<Cubic>()
                .unwrap();
            let filter = cubic.filter.as_mut().unwrap();
            filter.on_ack(now, Duration::from_millis(50));
            for packet in 0..100 {
                cubic.on_packet_lost(bytes, packet, now);
            }
            cubic.on_packet_lost(1_200, 100, now);
            cubic.on_congestion_event(now, now, false, false, 1_200, 100);
            assert_eq!(cubic.metrics().congestion_window < WINDOW, shrinks);
        }
    }

    #[test]
    fn a_probe_allowed_through_a_copy_opens_the_window_for_one_packet() {
        let now = Instant::now();
        let mut cubic = controller(true, now);
        let window = cubic.window();
        let copy = cubic.clone_box().into_any().downcast::<Cubic>().unwrap();
        copy.stall.allow_probe();
        assert!(cubic.window() > 1 << 30);
        cubic.on_packet_sent(now, 1_200, 1);
        assert_eq!(cubic.window(), window);
    }
}
