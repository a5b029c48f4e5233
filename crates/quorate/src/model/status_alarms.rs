//! The log lines and metrics for a state that nears its size limit, falls behind the writes, or
//! differs from other members'.

use std::sync::Arc;

use iroh_metrics::Gauge;
use quorate_core::PeerId;
use tracing::{error, info, warn};

use super::{
    metrics::{Meters, OfGroup},
    status::GroupStatus,
};

const TARGET: &str = "quorate::group";

/// Reports the changes of one group's alarms.
#[derive(Debug)]
pub(crate) struct StatusAlarms {
    group: String,
    limit: Arc<Gauge>,
    near_limit: Arc<Gauge>,
    mismatches: Arc<Gauge>,
    stuck_members: Arc<Gauge>,
    outrun: Arc<Gauge>,
    outrun_written: Arc<Gauge>,
    outrun_received: Arc<Gauge>,
    /// Whether the log has a warning about the size. It is repeated only after the state has been
    /// below 70 % of the limit, so that a size that hovers at 80 % does not fill the log.
    has_warned: bool,
    is_outrun: bool,
    differing: Vec<PeerId>,
}

impl StatusAlarms {
    pub(crate) fn new(meters: &Meters, label: &str) -> Self {
        let of = OfGroup {
            group: label.to_owned(),
        };
        Self {
            limit: meters.group.max_state_bytes.get_or_create(&of),
            near_limit: meters.group.quota_warning.get_or_create(&of),
            mismatches: meters.group.digest_mismatches.get_or_create(&of),
            stuck_members: meters.group.stuck_members.get_or_create(&of),
            outrun: meters.sync.outrun.get_or_create(&of),
            outrun_written: meters.sync.outrun_write_rate.get_or_create(&of),
            outrun_received: meters.sync.outrun_receive_rate.get_or_create(&of),
            group: of.group,
            has_warned: false,
            is_outrun: false,
            differing: Vec::new(),
        }
    }

    pub(crate) fn observe(&mut self, status: &GroupStatus) {
        let (group, bytes) = (self.group.as_str(), status.data_bytes);
        let (limit, is_near) = (status.max_state_bytes.unwrap_or(0), status.is_near_quota());
        self.limit.set(i64::try_from(limit).unwrap_or(i64::MAX));
        self.near_limit.set(is_near.into());
        if is_near && !self.has_warned {
            let (enforced, what) = (status.enforces_quota, "the state is near its size limit");
            warn!(target: TARGET, group, bytes, limit, enforced, "{what}");
        }
        self.has_warned = is_near || (self.has_warned && bytes > limit / 10 * 7);
        self.stuck_members.set(status.stuck_members.len() as i64);
        self.observe_rates(status);
        let group = self.group.as_str();
        if self.differing == status.digest_mismatches {
            return;
        }
        self.differing.clone_from(&status.digest_mismatches);
        self.mismatches.set(self.differing.len() as i64);
        let peers = Vec::from_iter(self.differing.iter().map(|it| it.short())).join(", ");
        if peers.is_empty() {
            info!(target: TARGET, group, "this peer's state equals the other members' again");
        } else {
            error!(target: TARGET, group, peers, "this peer's state differs from other members'");
        }
    }

    fn observe_rates(&mut self, status: &GroupStatus) {
        let written = status.outrun.map_or(0, |rates| rates.written);
        let received = status.outrun.map_or(0, |rates| rates.received);
        self.outrun.set(status.is_outrun.into());
        (self.outrun_written).set(i64::try_from(written).unwrap_or(i64::MAX));
        (self.outrun_received).set(i64::try_from(received).unwrap_or(i64::MAX));
        if status.is_outrun && !self.is_outrun {
            warn!(
                target: TARGET, group = self.group.as_str(), written, received,
                "the group writes more bytes per second than this peer receives"
            );
        } else if self.is_outrun && !status.is_outrun {
            // The end has the level of the warning, so that no filter shows only one of them.
            let group = self.group.as_str();
            warn!(target: TARGET, group, "the group's writes no longer outrun this peer");
        }
        self.is_outrun = status.is_outrun;
    }
}
