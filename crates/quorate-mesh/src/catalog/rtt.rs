//! The task that keeps the snapshot's round-trip times up to date.
//!
//! Open connections give their RTT for free. Any other peer costs a handshake, so it is probed only
//! after the application has read its RTT. Probing every peer would cost the network O(peers^2).

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures::{StreamExt as _, stream::FuturesUnordered};
use quorate_core::PeerId;
use quorate_net::mesh::{MeshTransport, Protocol};
use tokio::{
    sync::Notify,
    time::{Instant, MissedTickBehavior, interval},
};

use super::{Catalog, PeerInfo};
use crate::limits::{RTT_AGE, RTT_INTERVAL, RTT_PROBES};

/// Whether the application has read a peer's RTT since its last probe.
#[derive(Debug)]
pub(super) struct Demand {
    is_raised: AtomicBool,
    wake: Arc<Notify>,
}

impl Demand {
    pub(super) fn new(wake: &Arc<Notify>) -> Self {
        Self {
            is_raised: AtomicBool::new(false),
            wake: Arc::clone(wake),
        }
    }

    pub(super) fn raise(&self) {
        if !self.is_raised.swap(true, Ordering::AcqRel) {
            self.wake.notify_one();
        }
    }
}

pub(crate) async fn measure_rtts(catalog: Catalog, transport: Arc<MeshTransport>) {
    // The earliest time of each peer's next probe.
    let mut not_before: BTreeMap<PeerId, Instant> = BTreeMap::new();
    let mut probes = FuturesUnordered::new();
    let mut ticks = interval(RTT_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let mut samples = BTreeMap::new();
        tokio::select! {
            _ = ticks.tick() => {}
            () = catalog.0.rtt_wanted.notified() => {}
            Some((peer, rtt)) = probes.next() => match rtt {
                Some(rtt) => drop(samples.insert(peer, rtt)),
                None => drop(not_before.insert(peer, Instant::now() + RTT_INTERVAL)),
            },
        }
        for connection in transport.connections() {
            let Some(rtt) = connection.rtt() else {
                continue;
            };
            // A busy connection also measures its own queues, so the lowest value counts.
            let sample = samples.entry(connection.peer()).or_insert(rtt);
            *sample = rtt.min(*sample);
        }
        record(&catalog, &samples);
        let (snapshot, now) = (catalog.snapshot(), Instant::now());
        not_before.extend(samples.keys().map(|peer| (*peer, now + RTT_AGE)));
        // A peer that leaves and returns has lost its RTT, and needs a new probe.
        let has_rtt = |peer: &PeerId| snapshot.get(*peer).is_some_and(|it| it.rtt.is_some());
        not_before.retain(|peer, at| *at > now && (has_rtt(peer) || *at <= now + RTT_INTERVAL * 2));
        for info in snapshot.others() {
            let is_due = probes.len() < RTT_PROBES && !not_before.contains_key(&info.id());
            if is_due && info.demand.is_raised.load(Ordering::Acquire) {
                not_before.insert(info.id(), now + RTT_INTERVAL * 2);
                probes.push(probe(&catalog, &transport, info.clone()));
            }
        }
    }
}

async fn probe(
    catalog: &Catalog,
    transport: &MeshTransport,
    info: PeerInfo,
) -> (PeerId, Option<Duration>) {
    let peer = info.id();
    let addresses = catalog.addresses(peer).unwrap_or_default();
    let connection = transport.dial(peer, addresses, Protocol::Catalog).await;
    let rtt = connection.ok().and_then(|connection| connection.rtt());
    // After a failure the demand stays, because a reader may be waiting for the result.
    info.demand
        .is_raised
        .store(rtt.is_none(), Ordering::Release);
    (peer, rtt)
}

/// Stores the samples that differ noticeably, because each change wakes all watchers.
fn record(catalog: &Catalog, samples: &BTreeMap<PeerId, Duration>) {
    catalog.0.snapshot.send_if_modified(|snapshot| {
        let mut is_modified = false;
        for (peer, rtt) in samples {
            let differs = |old: Duration| old.abs_diff(*rtt) > old / 4;
            if let Some(info) = snapshot.get(*peer).filter(|it| it.rtt.is_none_or(differs)) {
                let mut info = info.clone();
                info.rtt = Some(*rtt);
                snapshot.insert(info);
                is_modified = true;
            }
        }
        is_modified
    });
}
