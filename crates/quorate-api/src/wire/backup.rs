//! The `backup` object of a status, and its line in `quorate status`.

use serde::{Deserialize, Serialize};

use crate::text;

/// The progress of this peer's backup.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct BackupBody {
    pub location: String,
    /// `starting`, `writer`, `standby`, `other_history`, `awaiting_writes` or `stopped`.
    pub role: String,
    /// The peer that writes, if it is another one.
    pub writer: Option<String>,
    pub restorable_index: Option<u64>,
    /// The first index of the range without gaps that ends at `restorable_index`.
    #[serde(default)]
    pub restorable_from: Option<u64>,
    pub segment_index: Option<u64>,
    pub snapshot_index: Option<u64>,
    pub lag_entries: u64,
    pub lag_ms: u64,
    pub gaps: usize,
    pub failures: u64,
    /// The current failure.
    pub error: Option<String>,
    pub error_at: Option<String>,
    /// The newer history that a restore uses by default, if one has replaced this peer's.
    #[serde(default)]
    pub superseded_by: Option<String>,
}

impl BackupBody {
    /// Describes the backup in one line.
    pub fn describe(&self) -> String {
        let writer = self.writer.as_deref().map(|id| text::id(id, false));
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
                text += &format!(", {}", text::count(count, what));
            }
        }
        if let Some(history) = &self.superseded_by {
            let history = text::id(history, false);
            text += &format!("; a restore uses the NEWER HISTORY {history} by default");
        }
        if let Some(error) = &self.error {
            text += &format!("; FAILING: {error}");
        }
        text
    }
}
