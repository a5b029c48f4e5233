//! The handle that renders a peer's metrics in the OpenMetrics format.

use std::{collections::BTreeMap, fmt, sync::Arc};

use iroh_metrics::{MetricsSource, Registry};
use quorate_core::PeerId;
use quorate_net::AnyTransport;

use crate::{
    mailbox::shared::Shared,
    model::metrics::{Meters, OfLink, number},
};

/// The metrics of one peer; clones show the same.
///
/// | Metric | Labels | What |
/// |---|---|---|
/// | `quorate_group_role` | group, role | 1 for the role that this peer is in, else 0 |
/// | `quorate_group_voter` | group | 1 if this peer counts for quorums |
/// | `quorate_group_term` | group | the latest term |
/// | `quorate_group_commit_index`, `_applied_index` | group | how far log and state are |
/// | `quorate_group_last_index`, `_base_index` | group | the end of the log, and before its start |
/// | `quorate_group_items`, `_state_bytes` | group | what the state holds |
/// | `quorate_group_leader_changes_total` | group | how often the leader changed, or was lost |
/// | `quorate_group_follower_lag_entries` | group, peer | on the leader: entries a member lacks |
/// | `quorate_group_commit_seconds` | group | from a write's arrival here to its outcome |
/// | `quorate_group_apply_seconds` | group | what applying one batch of entries took |
/// | `quorate_group_uncommitted_bytes`, `_waiting_requests` | group | what waits in the core |
/// | `quorate_group_undecodable_rows_total` | group | rows that deprecated methods skipped |
/// | `quorate_sync_sessions_total`, `_session_active` | group | catch-ups of this peer |
/// | `quorate_sync_fetched_bytes_total` | group, provider | bytes that it brought |
/// | `quorate_sync_fetched_items_total` | group, provider | items that it brought |
/// | `quorate_sync_snapshots_held`, `_snapshots_cut_total` | group | snapshots kept for others |
/// | `quorate_sync_pinned_bytes` | group | what they keep in memory that the state does not |
/// | `quorate_sync_served_chunks_total`, `_served_bytes_total` | group | parts of them sent |
/// | `quorate_checkpoint_index` | group | up to where the latest checkpoint here goes |
/// | `quorate_checkpoints_kept`, `_written_total` | group | those there are; those written |
/// | `quorate_checkpoint_failures_total` | group | those that could not be written or read |
/// | `quorate_checkpoint_written_bytes_total` | group | bytes of parts that were new |
/// | `quorate_checkpoint_seconds` | group | from the fork of a state until it is kept |
/// | `quorate_link_up` | | links that stand |
/// | `quorate_link_round_trip_microseconds` | peer | as QUIC estimates it |
/// | `quorate_link_queue_bytes` | peer | frames that QUIC has not taken |
/// | `quorate_driver_turns_total` | | turns of the driver |
/// | `quorate_driver_door_requests`, `_door_bytes` | | requests that wait for the driver |
/// | `endpoint_...` | | the endpoint's own |
#[derive(Clone)]
pub struct Metrics {
    inner: Arc<Inner>,
}

struct Inner {
    registry: Registry,
    meters: Arc<Meters>,
    shared: Arc<Shared>,
    transport: AnyTransport,
}

impl Metrics {
    pub(crate) fn new(
        meters: &Arc<Meters>,
        shared: &Arc<Shared>,
        transport: &AnyTransport,
    ) -> Self {
        let mut registry = Registry::default();
        let ours = registry.sub_registry_with_prefix("quorate");
        ours.register(meters.group.clone());
        ours.register(meters.sync.clone());
        ours.register(meters.checkpoint.clone());
        ours.register(meters.checkpoints.clone());
        ours.register(meters.link.clone());
        ours.register(meters.driver.clone());
        if let Some(transport) = transport.transport() {
            registry.register_all_prefixed(transport.endpoint().metrics());
        }
        Self {
            inner: Arc::new(Inner {
                registry,
                meters: Arc::clone(meters),
                shared: Arc::clone(shared),
                transport: transport.clone(),
            }),
        }
    }

    /// Writes all metrics in the OpenMetrics text format, `# EOF` included.
    ///
    /// Looks at every link and queue; what the driver counts is as of its last turn.
    pub fn openmetrics(&self) -> String {
        self.look();
        let text = self.inner.registry.encode_openmetrics_to_string();
        text.expect("writing to a String cannot fail")
    }

    /// Looks at links and queues.
    fn look(&self) {
        let Inner {
            meters,
            shared,
            transport,
            ..
        } = &*self.inner;
        let (requests, bytes) = shared.mailbox.waiting();
        meters.driver.door_requests.set(number(requests));
        meters.driver.door_bytes.set(number(bytes));
        // Two links to one peer stand until one of them has won.
        let mut links = BTreeMap::<PeerId, (Option<u64>, usize)>::new();
        for link in transport.link_stats().iter().filter(|link| link.proven) {
            let micros = link.round_trip.map(|it| it.as_micros());
            let micros = micros.map(|it| u64::try_from(it).unwrap_or(u64::MAX));
            let of_peer = links.entry(link.peer).or_default();
            of_peer.0 = of_peer.0.into_iter().chain(micros).min();
            of_peer.1 += link.queued;
        }
        meters.link.up.set(number(links.len()));
        meters.link.round_trip_microseconds.clear();
        meters.link.queue_bytes.clear();
        for (peer, (micros, queued)) in links {
            let peer = OfLink { peer: peer.short() };
            let queue = meters.link.queue_bytes.get_or_create(&peer);
            queue.set(number(queued));
            if let Some(micros) = micros {
                let round_trip = meters.link.round_trip_microseconds.get_or_create(&peer);
                round_trip.set(number(micros));
            }
        }
    }
}

impl fmt::Debug for Metrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Metrics").finish_non_exhaustive()
    }
}
