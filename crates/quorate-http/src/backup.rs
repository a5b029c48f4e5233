//! The `backup` object of `GET /v1/status`, and its line in `quorate status`.

use chrono::SecondsFormat;
use quorate::backup::{BackupRole, BackupStatus};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::words;

/// The progress of this peer's backup.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, ToSchema)]
pub(crate) struct BackupBody {
    location: String,
    /// `starting`, `writer`, `standby`, `other_history`, `awaiting_writes` or `stopped`.
    role: String,
    /// The peer that writes, if it is another one.
    writer: Option<String>,
    restorable_index: Option<u64>,
    /// The first index of the range without gaps that ends at `restorable_index`.
    #[serde(default)]
    restorable_from: Option<u64>,
    segment_index: Option<u64>,
    snapshot_index: Option<u64>,
    lag_entries: u64,
    lag_ms: u64,
    gaps: usize,
    failures: u64,
    /// The current failure.
    error: Option<String>,
    error_at: Option<String>,
    /// The newer history that a restore uses by default, if one has replaced this peer's.
    #[serde(default)]
    superseded_by: Option<String>,
}

impl From<BackupStatus> for BackupBody {
    fn from(status: BackupStatus) -> Self {
        let (role, writer) = match status.role {
            BackupRole::Writer => ("writer", None),
            BackupRole::Standby { writer } => ("standby", writer),
            BackupRole::OtherHistory { writer, .. } => ("other_history", Some(writer)),
            BackupRole::AwaitingWrites => ("awaiting_writes", None),
            BackupRole::Stopped => ("stopped", None),
            _ => ("starting", None),
        };
        let at = status.failure.as_ref().map(|failure| failure.at);
        Self {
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
}

impl BackupBody {
    /// Describes the backup in one line.
    pub(crate) fn describe(&self) -> String {
        let writer = self.writer.as_deref().map(|id| words::id(id, false));
        let role = match (self.role.as_str(), writer) {
            ("writer", _) => "this peer writes".to_owned(),
            ("standby", Some(writer)) => format!("{writer} writes"),
            ("other_history", Some(writer)) => {
                format!("NOT BACKED UP while {writer} writes another history")
            }
            ("awaiting_writes", _) => "has an earlier history; waiting for a write".to_owned(),
            (role, _) => role.to_owned(),
        };
        let mut text = format!("{}: {role}, ", self.location);
        text += &match self.restorable_index {
            Some(index) => format!("restorable to index {index}"),
            None => "nothing restorable yet".to_owned(),
        };
        let (entries, seconds) = (self.lag_entries, self.lag_ms as f64 / 1e3);
        text += &format!(", lag {entries} ({seconds:.1} s)");
        for (count, what) in [(self.gaps as u64, "gap"), (self.failures, "failure")] {
            if count > 0 {
                text += &format!(", {}", words::count(count, what));
            }
        }
        if let Some(history) = &self.superseded_by {
            let history = words::id(history, false);
            text += &format!("; a restore uses the NEWER HISTORY {history} by default");
        }
        if let Some(error) = &self.error {
            text += &format!("; FAILING: {error}");
        }
        text
    }
}
