//! [`BackupStatus`], the progress of a backup as one member sees it.

use std::time::Duration;

use chrono::{DateTime, Utc};
use quorate_core::{GenesisId, Index};

/// The progress of a backup. A standby learns the positions from the store, about once a second
/// while the group writes.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct BackupStatus {
    /// The store's URL or path.
    pub location: String,
    /// What this member does.
    pub role: BackupRole,
    /// The newest index of this history that can be restored.
    pub restorable_index: Option<Index>,
    /// The first index of the range without gaps that ends at `restorable_index`.
    pub restorable_from: Option<Index>,
    /// The last index in a stored segment.
    pub segment_index: Option<Index>,
    /// The index of the newest stored snapshot.
    pub snapshot_index: Option<Index>,
    /// The index of the newest stored configuration record.
    pub configuration_index: Option<Index>,
    /// The number of entries that this peer has applied after `restorable_index`.
    pub lag_entries: u64,
    /// The time since this peer applied the oldest of those entries.
    pub lag: Duration,
    /// The number of ranges in this history that cannot be restored.
    pub gaps: usize,
    /// The number of failed operations since the backup started.
    pub failures: u64,
    /// The latest failure, until a retry succeeds. Missing objects count as a failure until they
    /// are pruned.
    pub failure: Option<BackupFailure>,
    /// The history that has replaced this one in the store. A restore uses that one by default.
    pub superseded_by: Option<GenesisId>,
}

/// A member's part in a backup.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub enum BackupRole {
    /// The member waits for the group's state or for the store.
    #[default]
    Starting,
    /// The member uploads.
    Writer,
    /// The member takes over if the writer fails.
    Standby {
        /// The writer's peer id, if there is a writer.
        writer: Option<String>,
    },
    /// A peer of another history of the group writes to the store, so this history is not backed
    /// up until that peer stops.
    OtherHistory {
        /// The other history.
        history: GenesisId,
        /// The writer's peer id.
        writer: String,
    },
    /// The store has another history, and this history has no writes. The backup waits for the
    /// first write, so that an empty group does not become the default source of a restore.
    AwaitingWrites,
    /// The backup or the network was closed.
    Stopped,
}

/// A failed operation of a backup. The backup retries it.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct BackupFailure {
    /// The time of the failure.
    pub at: DateTime<Utc>,
    /// The error, its causes and the next step.
    pub text: String,
}
