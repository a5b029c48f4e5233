//! Checkpoints of a group's state on this peer.
//!
//! A peer with a data directory keeps its state now and then, and starts from what it kept last.
//! When it does is up to [`CheckpointPolicy`]; [`crate::Group::checkpoint`] asks for one at once.
//!
//! Where they lie, [`crate::data_dir::vaults`] tells. A [`Vault`] is read by anybody at any time;
//! a [`Checkpointer`] changes it, in a directory that is [held](crate::data_dir::hold).
//!
//! A state of your own that is in no group can be kept in a vault of its own: see [`Checkpoint`].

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

/// How the checkpoints of a group stand on this peer.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct Checkpoints {
    /// When this peer keeps its state.
    pub policy: CheckpointPolicy,
    /// What is done just now.
    pub activity: Activity,
    /// The checkpoints that are kept, oldest first.
    pub kept: Arc<[ListedCheckpoint]>,
    /// Bytes that they took together when this peer started.
    pub bytes: u64,
    /// From which one the state went on when it began here; nothing if it began empty.
    pub started_from: Option<StartedFrom>,
    /// What failed last, whether or not something has succeeded since.
    pub failure: Option<CheckpointFailure>,
}

impl Checkpoints {
    pub(crate) fn of(policy: CheckpointPolicy) -> Self {
        Self {
            policy,
            ..Self::default()
        }
    }

    /// Returns the latest one that is kept.
    pub fn latest(&self) -> Option<&ListedCheckpoint> {
        self.kept.last()
    }
}

/// What a keeper of checkpoints does.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub enum Activity {
    /// Nothing is to be done.
    #[default]
    Idle,
    /// One is to be written, and cannot be.
    Delayed {
        /// Since when.
        since: DateTime<Utc>,
        /// Why.
        reason: String,
    },
    /// One is being written.
    InProgress {
        /// Since when.
        since: DateTime<Utc>,
        /// Parts of the state that are done.
        done: u64,
        /// How many there are; 0 while they are being counted.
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

/// From which checkpoint a state went on.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StartedFrom {
    /// Where it was cut; the log has the rest.
    pub cursor: Cursor,
    /// Bytes that were read.
    pub bytes: u64,
    /// How long that took.
    pub took: Duration,
    /// Newer ones that were bad, and why.
    pub skipped: Vec<String>,
}

/// A checkpoint that could not be written or read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CheckpointFailure {
    /// When.
    pub at: DateTime<Utc>,
    /// Why.
    pub text: String,
}

/// What a group's handles have of the keeper of its checkpoints.
#[derive(Clone, Debug)]
pub(crate) struct CheckpointHandle {
    /// How they stand.
    pub(crate) shown: watch::Receiver<Checkpoints>,
    /// The way to name one.
    pub(crate) names: mpsc::Sender<Naming>,
}

/// A name for a checkpoint.
#[derive(Debug)]
pub(crate) struct Naming {
    pub(crate) id: CheckpointId,
    pub(crate) identifier: String,
    /// Hears whether it has it now.
    pub(crate) told: oneshot::Sender<Result<(), ChangeError>>,
}

/// A checkpoint was not named, as far as is known.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum NamingError {
    /// The name was refused, or the list of checkpoints not written.
    #[error(transparent)]
    Refused(#[from] ChangeError),
    /// This peer keeps no checkpoints, or the network is closed on it.
    #[error("this peer has no data directory, or its network is closed")]
    Closed,
}

/// The state was not kept.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CheckpointError {
    /// This peer keeps none, it could not be written, or not in time: [`Group::checkpoints`] says
    /// more.
    #[error("no checkpoint was written before the deadline; one may still complete")]
    Unavailable,
    /// Too many ask for one already.
    #[error(
        "too many requests wait for a checkpoint (limit: {} per group): try again later",
        quorate_core::limits::ADMIN_REQUESTS
    )]
    Busy,
    /// The network is closed on this peer.
    #[error("the network is closed on this peer")]
    Closed,
}
