//! Reports what QUIC knows of each link to the core, which adapts election timeouts to it.

use std::{collections::BTreeMap, time::Duration};

use quorate_core::{LinkId, Now, Peer, PeerInput, PeerOutput, Time};
use quorate_net::AnyTransport;

/// The shortest time between two reports.
const INTERVAL: Duration = Duration::from_millis(50);

/// The longest time between two reports while packets arrive. It exceeds the default heartbeat
/// interval, so heartbeats wake the driver first and the timer rarely fires.
const BUSY_INTERVAL: Duration = Duration::from_millis(100);

/// Bytes between two reports that count as bulk data: two full packets.
const BULK_BYTES: u64 = 2_400;

/// The state of the last report.
#[derive(Debug, Default)]
pub(super) struct LinkReports {
    at: Time,
    /// The bytes that each link had received.
    received: BTreeMap<LinkId, u64>,
    /// Whether any link had received bytes since the report before.
    active: bool,
}

impl LinkReports {
    /// Returns when the driver must wake to report. A large frame that is still arriving does not
    /// wake it.
    pub(super) fn deadline(&self) -> Option<Time> {
        self.active.then(|| self.at.after(BUSY_INTERVAL))
    }

    /// Reports every link, unless the last report is recent.
    pub(super) fn report(
        &mut self,
        now: Now,
        transport: &AnyTransport,
        peer: &mut Peer,
        output: &mut PeerOutput,
    ) {
        if now.time.since(self.at) < INTERVAL {
            return;
        }
        let before = std::mem::take(self);
        self.at = now.time;
        for stats in transport.link_stats() {
            let (link, Some(sample)) = (stats.link, stats.round_trip) else {
                continue;
            };
            peer.handle(now, PeerInput::RoundTrip { link, sample }, output);
            let earlier = before.received.get(&stats.link).copied().unwrap_or(0);
            let arrived = stats.received.saturating_sub(earlier);
            if arrived >= BULK_BYTES {
                // The bytes may have arrived right after the last report. Assuming so keeps the
                // failover after a crash as fast as on an idle link.
                peer.handle(
                    now,
                    PeerInput::BulkTraffic {
                        link,
                        at: before.at,
                    },
                    output,
                );
            }
            self.active |= arrived > 0;
            self.received.insert(stats.link, stats.received);
        }
    }
}
