//! Reports what QUIC knows of each link to the core, which adapts its timeouts to it.

use std::{collections::BTreeMap, time::Duration};

use quorate_core::{LinkId, Now, PeerInput, Time};
use quorate_net::Transport;

use crate::driver::{Driver, pause_filter::PauseFilter};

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
    /// The bytes that each link had received: in all, of entries, and of bulk messages.
    received: BTreeMap<LinkId, ([u64; 3], PauseFilter)>,
    /// Whether any link had received bytes since the report before.
    active: bool,
}

impl LinkReports {
    /// Returns when the driver must wake to report. A large frame that is still arriving does not
    /// wake it.
    pub(super) fn deadline(&self) -> Option<Time> {
        self.active.then(|| self.at.after(BUSY_INTERVAL))
    }
}

impl Driver {
    /// Reports every link, unless the last report is recent.
    pub(super) fn report_links(&mut self, now: Now) {
        if now.time.since(self.link_reports.at) < INTERVAL {
            return;
        }
        let before = std::mem::take(&mut self.link_reports);
        self.link_reports.at = now.time;
        let keep_alive = self.transport.transport().map(Transport::keep_alive);
        for stats in self.transport.link_stats() {
            let link = stats.link;
            let counts = [stats.received, stats.received_entries, stats.received_bulk];
            let (earlier, mut pauses) = before.received.get(&link).copied().unwrap_or_default();
            let [arrived, entries, bulk] =
                [0, 1, 2].map(|it| counts[it].saturating_sub(earlier[it]));
            let round_trip = stats.round_trip.map(|sample| {
                let filter = |limit| pauses.filter(now.time, (sample, arrived > 0), limit);
                let sample = keep_alive.map_or(sample, filter);
                PeerInput::RoundTrip { link, sample }
            });
            // The bytes may have arrived right after the last report. Assuming so keeps the
            // failover after a crash as fast as on an idle link.
            let at = before.at;
            let traffic = (arrived >= BULK_BYTES).then_some(PeerInput::BulkTraffic { link, at });
            let (entries, bulk) = (entries > 0, bulk > 0);
            let arriving = (entries || bulk).then_some(PeerInput::Arriving {
                link,
                entries,
                bulk,
            });
            for input in [round_trip, traffic, arriving].into_iter().flatten() {
                self.peer.handle(now, input, &mut self.output);
            }
            if bulk {
                self.log_fetches.on_arriving(link);
            }
            self.link_reports.active |= arrived > 0;
            self.link_reports.received.insert(link, (counts, pauses));
        }
    }
}
