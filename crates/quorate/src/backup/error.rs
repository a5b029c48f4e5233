//! The errors of starting a backup and of restoring from one.

use std::{io, path::PathBuf};

use quorate_backup::StoreError;
use quorate_core::Index;

use crate::data_dir::HistoryError;

/// A backup could not be started or flushed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BackupError {
    /// The segment size or the snapshot interval is 0.
    #[error("the segment size and the snapshot interval must be at least 1")]
    ZeroSize,
    /// A snapshot would not be at the end of a segment.
    #[error("the snapshot interval {interval} is not a multiple of the segment size {segment}")]
    Misaligned {
        /// The segment size.
        segment: u64,
        /// The snapshot interval.
        interval: u64,
    },
    /// The store has the backup of a group with another name, key or state machine.
    #[error("{location} has the backup of another group ({group:?} in network {network:?})")]
    OtherGroup {
        /// The store.
        location: String,
        /// The other group's network.
        network: String,
        /// The other group's name.
        group: String,
    },
    /// This peer already backs up the group.
    #[error("this peer already runs a backup of the group")]
    AlreadyRunning,
    /// The network is closed on this peer.
    #[error("the network is closed on this peer")]
    Closed,
    /// The store's configuration or its key is wrong.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// A restore or a replay failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RestoreError {
    /// The store is unavailable or damaged.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The directory has other files than those of an interrupted restore.
    #[error("{} is not empty", path.display())]
    NotEmpty {
        /// The directory.
        path: PathBuf,
    },
    /// Another restore into the directory is running.
    #[error("another restore into {} is running", path.display())]
    Locked {
        /// The directory.
        path: PathBuf,
    },
    /// The backup is of another state machine.
    #[error("the backup is of state machine {stored:?}, not of {given:?}")]
    OtherMachine {
        /// The name in the backup.
        stored: String,
        /// The name of the machine that was given.
        given: String,
    },
    /// The state machine cannot run a version that the backup needs.
    #[error("index {} needs the unsupported version {version} of the state machine", index.0)]
    MachineVersion {
        /// The first index that needs the version.
        index: Index,
        /// The version.
        version: u32,
    },
    /// A snapshot does not have its digest, or the state machine cannot read it.
    #[error("the snapshot at index {} is unusable: {reason}", index.0)]
    Snapshot {
        /// The snapshot's index.
        index: Index,
        /// What is wrong.
        reason: String,
    },
    /// The state machine panicked, or entries are missing.
    #[error("cannot apply the entries after index {}: {reason}", after.0)]
    Replay {
        /// The last index that was applied.
        after: Index,
        /// What went wrong.
        reason: String,
    },
    /// The new data directory could not be written.
    #[error(transparent)]
    History(#[from] HistoryError),
    /// A file operation failed.
    #[error("cannot write {}", path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The runtime is shutting down.
    #[error("the restore was cancelled")]
    Cancelled,
}

impl RestoreError {
    /// Returns true if the backup is damaged or does not match, so that a retry cannot help.
    pub fn is_damage(&self) -> bool {
        match self {
            Self::Store(error) => error.is_damage(),
            Self::Snapshot { .. } | Self::Replay { .. } => true,
            _ => false,
        }
    }
}
