//! CUBIC with a window that stops growing once packets wait in a queue.
//!
//! A WebSocket buffers without limit and never drops a packet. On a thin link, plain CUBIC would
//! move a whole upload into that buffer, and probes and lease renewals would time out after it.

use std::{any::Any, sync::Arc, time::Duration};

use noq_proto::{
    RttEstimator,
    congestion::{Controller, ControllerFactory, CubicConfig},
};
use web_time::Instant;

/// The queueing delay at which growth stops. Slow start overshoots to about twice this value.
const QUEUE_TIME: Duration = Duration::from_millis(250);

pub(crate) struct Factory;

impl ControllerFactory for Factory {
    fn build(self: Arc<Self>, now: Instant, mtu: u16) -> Box<dyn Controller> {
        let cubic = Arc::new(CubicConfig::default()).build(now, mtu);
        Box::new(DelayLimited { cubic })
    }
}

#[derive(Debug)]
struct DelayLimited {
    cubic: Box<dyn Controller>,
}

impl Controller for DelayLimited {
    fn on_ack(
        &mut self,
        now: Instant,
        sent: Instant,
        bytes: u64,
        packet: u64,
        is_app_limited: bool,
        rtt: &RttEstimator,
    ) {
        let is_queued = now.saturating_duration_since(sent) > rtt.min() + QUEUE_TIME;
        let keeps_window = is_app_limited || is_queued;
        self.cubic
            .on_ack(now, sent, bytes, packet, keeps_window, rtt);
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
        self.cubic
            .on_congestion_event(now, sent, is_persistent, is_ecn, lost_bytes, last_lost);
    }

    fn on_spurious_congestion_event(&mut self) {
        self.cubic.on_spurious_congestion_event();
    }

    fn on_mtu_update(&mut self, mtu: u16) {
        self.cubic.on_mtu_update(mtu);
    }

    fn window(&self) -> u64 {
        self.cubic.window()
    }

    fn initial_window(&self) -> u64 {
        self.cubic.initial_window()
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        let cubic = self.cubic.clone_box();
        Box::new(Self { cubic })
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}
