//! The metrics for a state that nears its size limit, falls behind the writes, or differs from
//! other members'.

use std::sync::Arc;

use iroh_metrics::Gauge;

use super::{
    metrics::{Meters, OfGroup, number},
    status::GroupStatus,
};

/// The gauges that follow one group's status.
#[derive(Debug)]
pub(crate) struct StatusGauges {
    limit: Arc<Gauge>,
    near_limit: Arc<Gauge>,
    mismatches: Arc<Gauge>,
    stuck_members: Arc<Gauge>,
    outrun: Arc<Gauge>,
    outrun_written: Arc<Gauge>,
    outrun_received: Arc<Gauge>,
}

impl StatusGauges {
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
        }
    }

    pub(crate) fn observe(&self, status: &GroupStatus) {
        self.limit.set(number(status.max_state_bytes.unwrap_or(0)));
        self.near_limit.set(status.is_near_quota().into());
        self.stuck_members.set(number(status.stuck_members.len()));
        self.mismatches.set(number(status.digest_mismatches.len()));
        self.outrun.set(status.is_outrun.into());
        let written = status.outrun.map_or(0, |rates| rates.written);
        let received = status.outrun.map_or(0, |rates| rates.received);
        self.outrun_written.set(number(written));
        self.outrun_received.set(number(received));
    }
}
