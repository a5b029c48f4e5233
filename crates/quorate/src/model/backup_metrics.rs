//! The metric definitions of backups.

use iroh_metrics::{Counter, Family, Gauge, MetricsGroup};

use super::metrics::OfGroup;

/// The backups that run on this peer.
#[derive(Debug, Default, MetricsGroup)]
#[metrics(name = "backup")]
pub(crate) struct BackupMetrics {
    /// 1 if this peer writes the backup
    pub(crate) writer: Family<OfGroup, Gauge>,
    /// Unix time of the last poll of the group
    pub(crate) heartbeat_timestamp_seconds: Family<OfGroup, Gauge>,
    /// Newest log index that can be restored
    pub(crate) restorable_index: Family<OfGroup, Gauge>,
    /// Last log index in a stored segment
    pub(crate) segment_index: Family<OfGroup, Gauge>,
    /// Log index of the newest stored snapshot
    pub(crate) snapshot_index: Family<OfGroup, Gauge>,
    /// Log index of the newest stored configuration record
    pub(crate) configuration_index: Family<OfGroup, Gauge>,
    /// Applied entries that cannot be restored yet
    pub(crate) lag_entries: Family<OfGroup, Gauge>,
    /// Age of the oldest applied entry that cannot be restored yet
    pub(crate) lag_milliseconds: Family<OfGroup, Gauge>,
    /// The same age in whole seconds, the base unit that Prometheus expects
    pub(crate) lag_seconds: Family<OfGroup, Gauge>,
    /// Ranges of the history that cannot be restored
    pub(crate) gaps: Family<OfGroup, Gauge>,
    /// 1 while an upload fails, the store lacks objects, or the group's log is not the stored one
    pub(crate) failing: Family<OfGroup, Gauge>,
    /// Failed operations on the store
    pub(crate) failures: Family<OfGroup, Counter>,
    /// Bytes of segments and snapshots that this peer has uploaded
    pub(crate) uploaded_bytes: Family<OfGroup, Counter>,
}
