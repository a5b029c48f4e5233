//! The handle that renders a peer's metrics in the OpenMetrics format.

use std::{collections::BTreeMap, fmt, sync::Arc};

use iroh_metrics::{MetricsSource, Registry};
use quorate_core::PeerId;
use quorate_net::AnyTransport;

use crate::{
    mailbox::shared::Shared,
    model::metrics::{Meters, OfLink, number},
};

/// The metrics of one peer. Clones refer to the same metrics.
///
/// The label `group` is that of the group's key. A further group with that label is called
/// `LABEL/MACHINE`, here and in log lines, so open such groups in a fixed order.
///
/// | Metric | Labels | Meaning |
/// |---|---|---|
/// | `quorate_group_role` | group, role | 1 for this peer's Raft role, else 0 |
/// | `quorate_group_voter` | group | 1 if this peer is a voter |
/// | `quorate_group_tolerated_failures` | group | Further voters that may fail, or -1 if unknown |
/// | `quorate_group_stuck_members` | group | Stuck members; only the leader counts learners |
/// | `quorate_group_survives_zone_loss` | group, zone | 1 if the group survives the zone's loss |
/// | `quorate_group_term` | group | Current term |
/// | `quorate_group_commit_index`, `_applied_index` | group | Commit index, applied index |
/// | `quorate_group_last_index`, `_base_index` | group | Last index, last compacted index |
/// | `quorate_group_items`, `_state_bytes` | group | Size of the state |
/// | `quorate_group_leader_changes_total` | group | Times the leader changed or was lost |
/// | `quorate_group_follower_lag_entries` | group, peer | Replication lag, on the leader |
/// | `quorate_group_commit_seconds` | group | Write latency at this peer |
/// | `quorate_group_apply_seconds` | group | Time to apply one batch of entries |
/// | `quorate_group_uncommitted_bytes`, `_waiting_requests` | group | Pending proposals |
/// | `quorate_group_undecodable_rows_total` | group | Rows that deprecated methods skipped |
/// | `quorate_group_row_errors_total` | group | Commands and queries that met an undecodable row |
/// | `quorate_sync_sessions_total`, `_session_active` | group | Catch-ups of this peer |
/// | `quorate_sync_outrun` | group | 1 if the group writes faster than this peer receives |
/// | `quorate_sync_outrun_write_rate`, `_receive_rate` | group | Those rates, in bytes per second |
/// | `quorate_sync_fetched_bytes_total` | group, provider | Bytes fetched from a provider |
/// | `quorate_sync_fetched_items_total` | group, provider | Items fetched from a provider |
/// | `quorate_sync_snapshots_held`, `_snapshots_cut_total` | group | Snapshots for other peers |
/// | `quorate_sync_pinned_bytes` | group | Extra memory of those snapshots |
/// | `quorate_sync_served_chunks_total`, `_served_bytes_total` | group | Snapshot data served |
/// | `quorate_checkpoint_index` | group | Log index of the latest checkpoint |
/// | `quorate_checkpoints_kept`, `_written_total` | group | Checkpoints on disk, and written |
/// | `quorate_checkpoint_failures_total` | group | Failed checkpoint writes and reads |
/// | `quorate_checkpoint_written_bytes_total` | group | Bytes written, after deduplication |
/// | `quorate_checkpoint_seconds` | group | Time until a checkpoint is durable |
/// | `quorate_procedure_calls_total` | group, kind, name, outcome | Calls, jobs and schedules |
/// | `quorate_procedure_conflicts_total`, `_seconds` | group, kind, name | Conflicts, and latency |
/// | `quorate_link_up` | | Established links |
/// | `quorate_link_round_trip_microseconds` | peer | QUIC's round-trip estimate |
/// | `quorate_link_queue_bytes` | peer | Bytes in the send queues |
/// | `quorate_driver_turns_total` | | Iterations of the driver's event loop |
/// | `quorate_driver_door_requests`, `_door_bytes` | | Requests queued for the driver |
/// | `quorate_backup_writer` | group | 1 if this peer writes the backup |
/// | `quorate_backup_heartbeat_timestamp_seconds` | group | Time of the last poll of the group |
/// | `quorate_backup_restorable_index` | group | Newest index that can be restored |
/// | `quorate_backup_segment_index`, `_snapshot_index` | group | Positions of these workers |
/// | `quorate_backup_configuration_index` | group | Index of the newest configuration record |
/// | `quorate_backup_lag_entries`, `_lag_seconds` | group | Applied but not restorable |
/// | `quorate_backup_lag_milliseconds` | group | The same age in milliseconds |
/// | `quorate_backup_gaps` | group | Ranges of the history that cannot be restored |
/// | `quorate_backup_failures_total`, `_uploaded_bytes_total` | group | Failures, and uploads |
/// | `endpoint_...` | | The metrics of the iroh endpoint |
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
        ours.register(meters.procedure.clone());
        ours.register(meters.link.clone());
        ours.register(meters.driver.clone());
        #[cfg(feature = "backup")]
        ours.register(meters.backup.clone());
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

    /// Renders all metrics in the OpenMetrics text format, including the final `# EOF`.
    ///
    /// Samples every link and queue. The other values are as of the driver's last turn.
    pub fn openmetrics(&self) -> String {
        self.look();
        let text = self.inner.registry.encode_openmetrics_to_string();
        text.expect("writing to a String cannot fail")
    }

    /// Samples the links and the mailbox.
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
        // A peer can have two links until one of them is closed as a duplicate.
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
