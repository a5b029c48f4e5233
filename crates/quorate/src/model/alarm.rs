//! The alarm for the rows of a `Table` or a `Sequence` that do not decode.

use std::{ops::RangeInclusive, sync::Arc};

use bytes::Bytes;
use iroh_metrics::Counter;
use quorate_state::{
    ApplyContext, Machine, UndecodableRows, tree::OpaqueKind, unstable::first_undecodable,
};
use tracing::{error, warn};

use super::metrics::{Meters, OfGroup};

const LOGGED_KEY_BYTES: usize = 64;

/// Reports the undecodable rows of one group to the log and the metrics.
pub(crate) struct RowAlarm {
    group: String,
    /// The rows that deprecated methods have skipped.
    total: Arc<Counter>,
    /// The commands and queries that got an error for a row.
    errors: Arc<Counter>,
}

impl RowAlarm {
    pub(crate) fn new(meters: &Meters, label: &str) -> Self {
        let of = OfGroup {
            group: label.to_owned(),
        };
        Self {
            total: meters.group.undecodable_rows.get_or_create(&of),
            errors: meters.group.row_errors.get_or_create(&of),
            group: of.group,
        }
    }

    /// Returns `machine`, wrapped so that each command raises this alarm if it needs to.
    pub(crate) fn watching(self, machine: Arc<dyn Machine>) -> Arc<dyn Machine> {
        Arc::new(Watched {
            machine,
            alarm: self,
        })
    }

    /// Returns true if `rows` has anything to report.
    pub(crate) fn is_due(rows: &UndecodableRows) -> bool {
        rows.count() > 0 || first_undecodable(rows).is_some()
    }

    /// Counts `rows`. Logs the first row and each doubling of the total, because every later
    /// command may meet the same row.
    pub(crate) fn raise(&self, rows: &UndecodableRows) {
        if rows.count() == 0
            && let Some((table, key)) = first_undecodable(rows)
            && (self.errors.inc() + 1).is_power_of_two()
        {
            let key = key[..key.len().min(LOGGED_KEY_BYTES)].escape_ascii();
            warn!(
                target: "quorate::group", group = %self.group, table, %key,
                "a row does not decode: read it as the type that wrote it"
            );
        }
        let before = self.total.inc_by(rows.count());
        let total = before.saturating_add(rows.count());
        if total.checked_ilog2() > before.checked_ilog2() {
            error!(target: "quorate::group", group = %self.group, total, "{rows}");
        }
    }
}

struct Watched {
    machine: Arc<dyn Machine>,
    alarm: RowAlarm,
}

impl Machine for Watched {
    fn name(&self) -> &str {
        self.machine.name()
    }

    fn versions(&self) -> RangeInclusive<u32> {
        self.machine.versions()
    }

    fn opaque(&self) -> Option<OpaqueKind> {
        self.machine.opaque()
    }

    fn is_exempt_from_quota(&self, command: &[u8]) -> bool {
        self.machine.is_exempt_from_quota(command)
    }

    fn apply(&self, cx: &mut ApplyContext<'_>, command: &[u8]) -> Bytes {
        let outcome = self.machine.apply(cx, command);
        if RowAlarm::is_due(cx.undecodable_rows()) {
            self.alarm.raise(cx.undecodable_rows());
        }
        outcome
    }
}
