//! [`RecoveryError`], the failure of a recovery.

use quorate_backup::StoreError;
use quorate_core::{GenesisId, Index};

/// An error of the application's handler or store.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// A recovery failed. The saved state and position still match, so a later run resumes from them.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RecoveryError {
    /// No source has these entries, because of a gap in the backup, pruning or log compaction.
    #[error(
        "no source has entries {} to {} ({sources}): start at a later snapshot", .first.0, .last.0
    )]
    Missing {
        /// The first missing entry.
        first: Index,
        /// The last missing entry.
        last: Index,
        /// What the sources have, for people.
        sources: String,
    },
    /// The requested start or end is after the last available entry.
    #[error("index {} is after the end of the history, which is index {}", .index.0, .end.0)]
    AfterEnd {
        /// The requested index.
        index: Index,
        /// The last entry.
        end: Index,
    },
    /// The position belongs to another history, for example to the one before a restore.
    #[error(
        "the position belongs to history {position}, but the source has history {found}: read \
         that history from a backup, or reset the recovery"
    )]
    OtherHistory {
        /// The history of the saved or requested position.
        position: GenesisId,
        /// The history of the source.
        found: GenesisId,
    },
    /// The backup belongs to another group than the peers.
    #[error("the backup belongs to another group ({name:?}): use this group's backup")]
    OtherGroup {
        /// The name of the backup's group.
        name: String,
    },
    /// The backup was written by another state machine.
    #[error(
        "the backup holds the state machine {backup:?}, not {given:?}: replay it with that machine"
    )]
    OtherMachine {
        /// The name of the backup's machine.
        backup: String,
        /// The name of the recovery's machine.
        given: String,
    },
    /// The log needs a version of the state machine that this program does not have.
    #[error(
        "index {} needs version {version} of the state machine, which this program lacks", .index.0
    )]
    MachineVersion {
        /// The index from which the version applies.
        index: Index,
        /// The version.
        version: u32,
    },
    /// The state machine panicked during the replay.
    #[error("the state machine panicked on an entry after index {}", .after.0)]
    MachinePanic {
        /// The last entry that is known to apply.
        after: Index,
    },
    /// Entries or a snapshot failed a check, or two sources disagree.
    #[error("the history does not verify at index {}: {reason}", .index.0)]
    Mismatch {
        /// The first index of the data that failed.
        index: Index,
        /// The check that failed.
        reason: String,
    },
    /// The saved state has another [`Handler::VERSION`](super::Handler::VERSION).
    #[error(
        "recovery {name:?} was saved by version {saved} of its handler, and this is version \
         {current}: run that version, or reset the recovery"
    )]
    HandlerVersion {
        /// The handler's name.
        name: &'static str,
        /// The version that saved the state.
        saved: u32,
        /// The version of this handler.
        current: u32,
    },
    /// The saved position is damaged, or was written by a later release.
    #[error(
        "the saved position of recovery {name:?} is unreadable: upgrade, or reset the recovery"
    )]
    UnreadablePosition {
        /// The handler's name.
        name: &'static str,
    },
    /// Another run changed the saved position. This run committed nothing after that.
    #[error("another run of recovery {name:?} uses the same store: run only one at a time")]
    Concurrent {
        /// The handler's name.
        name: &'static str,
    },
    /// A fetch or a commit failed as often as [`max_attempts`](super::Recovery::max_attempts)
    /// allows.
    #[error("gave up after {attempts} attempts: {reason}")]
    GaveUp {
        /// The number of attempts.
        attempts: u32,
        /// The last failure.
        reason: String,
    },
    /// The backup is damaged or cannot be read, and no other source has the data.
    #[error(transparent)]
    Backup(#[from] StoreError),
    /// The application's handler failed.
    #[error("the handler failed")]
    Handler(#[source] BoxError),
    /// The application's store failed.
    #[error("the application's store failed")]
    Store(#[source] BoxError),
    /// Live changes were requested from a recovery that has only a backup.
    #[error("a backup has no live changes: create the recovery with `Recovery::from_peers`")]
    NoPeers,
    /// The network is closed on this peer, or the runtime is shutting down.
    #[error("the network is closed on this peer")]
    Closed,
}
