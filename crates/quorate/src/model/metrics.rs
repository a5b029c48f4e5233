//! The metric definitions of one peer.
//!
//! Each network has its own registry, so that several peers in one process stay separate. The
//! driver updates its metrics once per turn and counts latencies in a plain array. Links and queues
//! are sampled at scrape time. A write therefore costs a few additions and no lock, whereas shared
//! atomics would add a contended cache line to every write.

use std::sync::Arc;

use iroh_metrics::{Counter, EncodeLabelSet, Family, Gauge, Histogram, MetricsGroup};

use super::meter::{BUCKETS, CHECKPOINT_SECONDS};

/// All metrics of one peer, by subject.
#[derive(Debug, Default)]
pub(crate) struct Meters {
    pub(crate) group: Arc<GroupMetrics>,
    pub(crate) sync: Arc<SyncMetrics>,
    pub(crate) checkpoint: Arc<CheckpointMetrics>,
    pub(crate) checkpoints: Arc<CheckpointsMetrics>,
    pub(crate) driver: Arc<DriverMetrics>,
    pub(crate) disk: Arc<DiskMetrics>,
    pub(crate) build: Arc<BuildMetrics>,
    pub(crate) link: Arc<LinkMetrics>,
    pub(crate) procedure: Arc<ProcedureMetrics>,
    #[cfg(feature = "backup")]
    pub(crate) backup: Arc<super::backup_metrics::BackupMetrics>,
}

/// The labels of a metric per group.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, EncodeLabelSet)]
pub(crate) struct OfGroup {
    pub(crate) group: String,
}

/// The labels of a metric per group and role.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, EncodeLabelSet)]
pub(crate) struct OfRole {
    pub(crate) group: String,
    pub(crate) role: &'static str,
}

/// The labels of a metric per group and peer.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, EncodeLabelSet)]
pub(crate) struct OfPeer {
    pub(crate) group: String,
    pub(crate) peer: String,
}

/// The labels of a metric per group and zone.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, EncodeLabelSet)]
pub(crate) struct OfZone {
    pub(crate) group: String,
    pub(crate) zone: String,
}

/// The labels of a metric per group and version of the application.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, EncodeLabelSet)]
pub(crate) struct OfVersion {
    pub(crate) group: String,
    pub(crate) version: String,
}

/// The labels of a metric per group and snapshot provider.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, EncodeLabelSet)]
pub(crate) struct OfProvider {
    pub(crate) group: String,
    pub(crate) provider: String,
}

/// The labels of a metric per link.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, EncodeLabelSet)]
pub(crate) struct OfLink {
    pub(crate) peer: String,
}

/// The labels of a metric per procedure, timer or schedule.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, EncodeLabelSet)]
pub(crate) struct OfProcedure {
    pub(crate) group: String,
    pub(crate) kind: &'static str,
    pub(crate) name: &'static str,
}

/// The labels of [`OfProcedure`], and the outcome of a call.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, EncodeLabelSet)]
pub(crate) struct OfOutcome {
    pub(crate) group: String,
    pub(crate) kind: &'static str,
    pub(crate) name: &'static str,
    pub(crate) outcome: &'static str,
}

/// The labels of a metric per group and kind of problem.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, EncodeLabelSet)]
pub(crate) struct OfProblem {
    pub(crate) group: String,
    pub(crate) kind: &'static str,
    pub(crate) severity: &'static str,
}

/// The labels of a metric per volume.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, EncodeLabelSet)]
pub(crate) struct OfVolume {
    pub(crate) volume: &'static str,
}

/// The labels that describe the build.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, EncodeLabelSet)]
pub(crate) struct OfBuild {
    pub(crate) release: &'static str,
}

/// The metrics of the data directory's volume.
#[derive(Debug, MetricsGroup)]
#[metrics(default, name = "disk")]
pub(crate) struct DiskMetrics {
    /// Free space of the volume
    pub(crate) free_bytes: Family<OfVolume, Gauge>,
    /// Size of the volume
    pub(crate) size_bytes: Family<OfVolume, Gauge>,
}

/// The metric that names the release.
#[derive(Debug, MetricsGroup)]
#[metrics(default, name = "build")]
pub(crate) struct BuildMetrics {
    /// Always 1, with the release of Quorate as a label
    pub(crate) info: Family<OfBuild, Gauge>,
}

/// The metrics of procedures, timers and schedules.
#[derive(Debug, MetricsGroup)]
#[metrics(default, name = "procedure")]
pub(crate) struct ProcedureMetrics {
    /// Calls that have ended on this peer, including retries
    pub(crate) calls: Family<OfOutcome, Counter>,
    /// Attempts whose reads another writer had changed
    pub(crate) conflicts: Family<OfProcedure, Counter>,
    /// Jobs of a queue that are waiting, delayed or running, including timers for a date
    pub(crate) pending_jobs: Family<OfProcedure, Gauge>,
    /// Jobs in the queue NAME.failed
    pub(crate) failed_jobs: Family<OfProcedure, Gauge>,
    /// Unix time of a schedule's last run
    pub(crate) last_run_timestamp_seconds: Family<OfProcedure, Gauge>,
    /// Time of a call with all its attempts
    #[default(Family::with_constructor(histogram))]
    pub(crate) seconds: Family<OfProcedure, Histogram>,
}

/// The metrics of this peer's groups.
#[derive(Debug, MetricsGroup)]
#[metrics(default, name = "group")]
pub(crate) struct GroupMetrics {
    /// Current problems of this kind
    pub(crate) problems: Family<OfProblem, Gauge>,
    /// 1 if this peer has this Raft role
    pub(crate) role: Family<OfRole, Gauge>,
    /// 1 if this peer is a voter
    pub(crate) voter: Family<OfGroup, Gauge>,
    /// 1 if this peer knows a leader
    pub(crate) has_leader: Family<OfGroup, Gauge>,
    /// Voters in the latest configuration
    pub(crate) voters: Family<OfGroup, Gauge>,
    /// Voters to which this peer has a link or needs none, including itself
    pub(crate) connected_voters: Family<OfGroup, Gauge>,
    /// Further voters that may fail before the quorum is lost, or -1 if that is unknown
    pub(crate) tolerated_failures: Family<OfGroup, Gauge>,
    /// Members that answer but do not keep up: all on the leader, and the voters elsewhere
    pub(crate) stuck_members: Family<OfGroup, Gauge>,
    /// 1 if the group survives the loss of this zone
    pub(crate) survives_zone_loss: Family<OfZone, Gauge>,
    /// 1 for the version that this peer's application has declared
    pub(crate) application_version: Family<OfVersion, Gauge>,
    /// 1 if the volume of the log is full
    pub(crate) disk_full: Family<OfGroup, Gauge>,
    /// Other histories of the group that this one conflicts with (split brain)
    pub(crate) conflicts: Family<OfGroup, Gauge>,
    /// Current Raft term
    pub(crate) term: Family<OfGroup, Gauge>,
    /// Highest log index known to be committed
    pub(crate) commit_index: Family<OfGroup, Gauge>,
    /// Highest log index applied to the state machine
    pub(crate) applied_index: Family<OfGroup, Gauge>,
    /// Index of the last log entry
    pub(crate) last_index: Family<OfGroup, Gauge>,
    /// Highest log index removed by compaction
    pub(crate) base_index: Family<OfGroup, Gauge>,
    /// Items in the state
    pub(crate) items: Family<OfGroup, Gauge>,
    /// Bytes of keys and values in the state
    pub(crate) state_bytes: Family<OfGroup, Gauge>,
    /// The limit on the application's keys and values in bytes, or 0 if there is none
    pub(crate) max_state_bytes: Family<OfGroup, Gauge>,
    /// 1 if the state has reached 80 percent of its limit
    pub(crate) quota_warning: Family<OfGroup, Gauge>,
    /// Members whose state differed from this peer's at their last comparison of digests
    pub(crate) digest_mismatches: Family<OfGroup, Gauge>,
    /// Times the leader changed or was lost
    pub(crate) leader_changes: Family<OfGroup, Counter>,
    /// Replication lag of a member in entries, reported by the leader
    pub(crate) follower_lag_entries: Family<OfPeer, Gauge>,
    /// Write latency, from arrival at this peer to the outcome
    #[default(Family::with_constructor(histogram))]
    pub(crate) commit_seconds: Family<OfGroup, Histogram>,
    /// Time to apply one batch of entries
    #[default(Family::with_constructor(histogram))]
    pub(crate) apply_seconds: Family<OfGroup, Histogram>,
    /// Bytes of proposed entries that are not committed
    pub(crate) uncommitted_bytes: Family<OfGroup, Gauge>,
    /// Requests that wait for a leader or a commit
    pub(crate) waiting_requests: Family<OfGroup, Gauge>,
    /// Undecodable rows that a deprecated method of a table or sequence treated as absent
    pub(crate) undecodable_rows: Family<OfGroup, Counter>,
    /// Commands and queries that got an error because a row of a table does not decode.
    pub(crate) row_errors: Family<OfGroup, Counter>,
}

/// The metrics of state sync.
#[derive(Debug, Default, MetricsGroup)]
#[metrics(name = "sync")]
pub(crate) struct SyncMetrics {
    /// Catch-up sessions started by this peer
    pub(crate) sessions: Family<OfGroup, Counter>,
    /// 1 if this peer is catching up
    pub(crate) session_active: Family<OfGroup, Gauge>,
    /// 1 if this peer cannot catch up, because the group writes faster than it receives
    pub(crate) outrun: Family<OfGroup, Gauge>,
    /// Bytes per second that the group writes while this peer cannot catch up, or else 0
    pub(crate) outrun_write_rate: Family<OfGroup, Gauge>,
    /// Bytes per second that this peer receives while it cannot catch up, or else 0
    pub(crate) outrun_receive_rate: Family<OfGroup, Gauge>,
    /// Bytes of keys and values fetched from a provider
    pub(crate) fetched_bytes: Family<OfProvider, Counter>,
    /// Items fetched from a provider
    pub(crate) fetched_items: Family<OfProvider, Counter>,
    /// Snapshots held for peers that are catching up
    pub(crate) snapshots_held: Family<OfGroup, Gauge>,
    /// Bytes that held snapshots use in addition to the live state
    pub(crate) pinned_bytes: Family<OfGroup, Gauge>,
    /// Snapshots taken for peers that are catching up
    pub(crate) snapshots_cut: Family<OfGroup, Counter>,
    /// Snapshot chunks served to other peers
    pub(crate) served_chunks: Family<OfGroup, Counter>,
    /// Bytes of snapshot chunks served to other peers
    pub(crate) served_bytes: Family<OfGroup, Counter>,
}

/// The metrics of checkpoint writes.
#[derive(Debug, MetricsGroup)]
#[metrics(default, name = "checkpoint")]
pub(crate) struct CheckpointMetrics {
    /// Log index of the latest checkpoint
    pub(crate) index: Family<OfGroup, Gauge>,
    /// Checkpoints that could not be written or read
    pub(crate) failures: Family<OfGroup, Counter>,
    /// Bytes written for checkpoints, after deduplication
    pub(crate) written_bytes: Family<OfGroup, Counter>,
    /// Time from the start of a checkpoint until it is durable
    #[default(Family::with_constructor(|| Histogram::new(CHECKPOINT_SECONDS.to_vec())))]
    pub(crate) seconds: Family<OfGroup, Histogram>,
}

/// The numbers of checkpoints.
#[derive(Debug, Default, MetricsGroup)]
#[metrics(name = "checkpoints")]
pub(crate) struct CheckpointsMetrics {
    /// Checkpoints on disk
    pub(crate) kept: Family<OfGroup, Gauge>,
    /// Checkpoints that this peer has written since it started
    pub(crate) written: Family<OfGroup, Counter>,
}

/// The metrics of links.
#[derive(Debug, Default, MetricsGroup)]
#[metrics(name = "link")]
pub(crate) struct LinkMetrics {
    /// Established links
    pub(crate) up: Gauge,
    /// Round-trip time as estimated by QUIC
    pub(crate) round_trip_microseconds: Family<OfLink, Gauge>,
    /// Bytes in the send queues of a link
    pub(crate) queue_bytes: Family<OfLink, Gauge>,
}

/// The metrics of the driver.
#[derive(Debug, Default, MetricsGroup)]
#[metrics(name = "driver")]
pub(crate) struct DriverMetrics {
    /// Iterations of the event loop of the driver
    pub(crate) turns: Counter,
    /// Requests queued for the driver
    pub(crate) door_requests: Gauge,
    /// Bytes of commands and keys queued for the driver
    pub(crate) door_bytes: Gauge,
}

fn histogram() -> Histogram {
    Histogram::new(BUCKETS.map(|bound| bound.as_secs_f64()).to_vec())
}

/// Converts a number to a gauge's value, saturating at `i64::MAX`.
pub(crate) fn number(number: impl TryInto<i64>) -> i64 {
    number.try_into().unwrap_or(i64::MAX)
}
