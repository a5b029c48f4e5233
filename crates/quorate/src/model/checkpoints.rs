//! Checkpoints: durable snapshots of a group's state on this peer.
//!
//! A peer with a data directory writes checkpoints according to its [`CheckpointPolicy`], and
//! [`crate::Group::checkpoint`] writes one on demand. A restart loads the latest checkpoint and
//! replays the log after it.
//!
//! Checkpoints are stored in a *vault*, which [`crate::data_dir::vaults`] locates. A [`Vault`] can
//! be read at any time. To change it with a [`Checkpointer`], first [hold](crate::data_dir::hold)
//! the data directory.
//!
//! An application can also store a value that belongs to no group in a separate vault; see
//! [`Checkpoint`].

use std::{sync::Arc, time::Duration};

use chrono::{DateTime, Utc};
use quorate_core::Cursor;
use tokio::sync::{mpsc, oneshot, watch};

pub use quorate_core::CheckpointPolicy;
pub use quorate_vault::{
    About, ChangeError, Checkpoint, CheckpointId, Checkpointer, Collected, CreateError, Depth,
    IdentifierError, Latest, LatestError, ListedCheckpoint, Listing, Opened, Problem, Rebuilt,
    RestoreError, Stateless, Unusable, Vault, VaultError, Wanted, check_identifier, is_denied,
    rebuild_catalog_local,
};

/// The status of a group's checkpoints on this peer.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct Checkpoints {
    /// The policy that triggers checkpoints. The default policy's limit in bytes is a minimum; see
    /// [`crate::GroupBuilder::checkpoints`].
    pub policy: CheckpointPolicy,
    /// The current activity of the checkpoint task.
    pub activity: Activity,
    /// The stored checkpoints, oldest first.
    pub kept: Arc<[ListedCheckpoint]>,
    /// The size of the vault in bytes when this peer started.
    pub bytes: u64,
    /// The checkpoint that was loaded at startup, or `None` if the state started empty.
    pub started_from: Option<StartedFrom>,
    /// The last failure, even if a later attempt succeeded.
    pub failure: Option<CheckpointFailure>,
}

impl Checkpoints {
    pub(crate) fn of(policy: CheckpointPolicy) -> Self {
        Self {
            policy,
            ..Self::default()
        }
    }

    /// Returns the newest stored checkpoint.
    pub fn latest(&self) -> Option<&ListedCheckpoint> {
        self.kept.last()
    }
}

/// The current activity of a group's checkpoint task.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub enum Activity {
    /// No checkpoint is due.
    #[default]
    Idle,
    /// A checkpoint is due but cannot be written.
    Delayed {
        /// When the delay began.
        since: DateTime<Utc>,
        /// The cause.
        reason: String,
    },
    /// A checkpoint is being written, or the stored ones are being verified for a request.
    InProgress {
        /// When the write or the verification began.
        since: DateTime<Utc>,
        /// Parts of the state that are finished.
        done: u64,
        /// The total number of parts, or 0 during the verification and while they are counted.
        of: u64,
    },
}

impl Activity {
    pub(crate) fn advance(&mut self, parts: u64, all: u64) {
        if let Self::InProgress { done, of, .. } = self {
            (*done, *of) = (parts, all);
        }
    }
}

/// The checkpoint that a peer loaded at startup.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct StartedFrom {
    /// The checkpoint's cursor. Later entries come from the log.
    pub cursor: Cursor,
    /// Bytes read.
    pub bytes: u64,
    /// The time that loading took.
    pub took: Duration,
    /// Newer checkpoints that were unusable, each with the reason.
    pub skipped: Vec<String>,
}

/// A failure to write or read a checkpoint.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct CheckpointFailure {
    /// The time of the failure.
    pub at: DateTime<Utc>,
    /// The error message.
    pub text: String,
}

/// A group's handle to its checkpoint task.
#[derive(Clone, Debug)]
pub(crate) struct CheckpointHandle {
    /// The published status.
    pub(crate) shown: watch::Receiver<Checkpoints>,
    /// The queue of naming requests.
    pub(crate) names: mpsc::Sender<Naming>,
    /// The requests to verify the stored checkpoints.
    pub(crate) scrubs: mpsc::Sender<()>,
}

/// A name for a checkpoint.
#[derive(Debug)]
pub(crate) struct Naming {
    pub(crate) id: CheckpointId,
    pub(crate) identifier: String,
    /// Receives the result.
    pub(crate) told: oneshot::Sender<Result<(), ChangeError>>,
}

/// Naming a checkpoint failed, or the result is unknown.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum NamingError {
    /// The name was refused, or the catalog could not be written.
    #[error(transparent)]
    Refused(#[from] ChangeError),
    /// This peer has no data directory, or its network is closed.
    #[error("this peer has no data directory, or its network is closed")]
    Closed,
}

/// A requested checkpoint was not confirmed. The state is unchanged.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CheckpointError {
    /// This peer has no data directory, or the write failed or timed out. See
    /// [`crate::Group::checkpoints`] for details.
    #[error("no checkpoint was written before the deadline; one may still complete")]
    Unavailable,
    /// Too many admin requests are in progress. Try again later.
    #[error(
        "too many requests wait for a checkpoint (limit: {} per group): try again later",
        quorate_core::limits::ADMIN_REQUESTS
    )]
    Busy,
    /// The network is closed on this peer.
    #[error("the network is closed on this peer")]
    Closed,
}
