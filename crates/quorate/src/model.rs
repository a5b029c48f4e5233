//! The data that the driver publishes and applications read: status, snapshots, changes and
//! metrics.

pub(crate) mod access;
pub(crate) mod alarm;
pub(crate) mod application;
#[cfg(feature = "backup")]
pub(crate) mod backup_metrics;
pub(crate) mod batches;
mod byte_range;
pub(crate) mod changes;
pub mod checkpoints;
pub mod discovery;
pub(crate) mod event;
pub(crate) mod evicted_log;
pub(crate) mod group_time;
pub(crate) mod leader_clock;
pub(crate) mod log_segment;
pub(crate) mod member_names;
pub(crate) mod meter;
pub(crate) mod metrics;
pub(crate) mod peers;
pub(crate) mod precedence;
pub(crate) mod problem;
pub(crate) mod progress;
pub(crate) mod query;
pub(crate) mod range;
pub(crate) mod recovery;
pub(crate) mod replay;
pub(crate) mod replay_channel;
pub(crate) mod snapshot;
pub(crate) mod stall;
pub(crate) mod status;
pub(crate) mod status_gauges;
pub(crate) mod voting;
