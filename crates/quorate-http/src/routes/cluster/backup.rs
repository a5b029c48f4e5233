//! The `backup` object of `GET /v1/status`.

use chrono::SecondsFormat;
use quorate::backup::{BackupRole, BackupStatus};
use quorate_api::wire::BackupBody;

pub(crate) fn backup_body(status: BackupStatus) -> BackupBody {
    let (role, writer) = match status.role {
        BackupRole::Writer => ("writer", None),
        BackupRole::Standby { writer } => ("standby", writer),
        BackupRole::OtherHistory { writer, .. } => ("other_history", Some(writer)),
        BackupRole::AwaitingWrites => ("awaiting_writes", None),
        BackupRole::Stopped => ("stopped", None),
        _ => ("starting", None),
    };
    let at = status.failure.as_ref().map(|failure| failure.at);
    BackupBody {
        location: status.location,
        role: role.to_owned(),
        writer,
        restorable_index: status.restorable_index.map(|index| index.0),
        restorable_from: status.restorable_from.map(|index| index.0),
        segment_index: status.segment_index.map(|index| index.0),
        snapshot_index: status.snapshot_index.map(|index| index.0),
        lag_entries: status.lag_entries,
        lag_ms: status.lag.as_millis().try_into().unwrap_or(u64::MAX),
        gaps: status.gaps,
        failures: status.failures,
        error: status.failure.map(|failure| failure.text),
        error_at: at.map(|at| at.to_rfc3339_opts(SecondsFormat::Millis, true)),
        superseded_by: status.superseded_by.map(|id| id.to_string()),
    }
}
