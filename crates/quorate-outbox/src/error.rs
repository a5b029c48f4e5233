//! The errors of an outbox.

use std::path::PathBuf;

use crate::{Stop, limits};

/// An operation on an outbox failed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OutboxError {
    /// The outbox has 100,000 pending writes, or 128 MiB of writes. Nothing was queued.
    #[error(
        "the outbox is full: it holds at most {} pending writes and {} MiB; \
         connect to the group, and dismiss the decided writes",
        limits::PENDING,
        limits::BYTES >> 20
    )]
    Full,
    /// The outbox has 100,000 decided writes. Nothing was queued.
    #[error(
        "the outbox holds the outcomes of {} writes; dismiss them before queuing more",
        limits::OUTCOMES
    )]
    TooManyOutcomes,
    /// The write cannot be queued, for this reason.
    #[error("the write cannot be queued: {0}")]
    Invalid(String),
    /// No write has this id. It may have been dismissed.
    #[error("the outbox has no write {0}; it may have been dismissed")]
    Unknown(u64),
    /// The write has no result yet. It cannot be dismissed, because the group may have applied it.
    #[error("write {0} is pending; wait for its outcome first, also after withdrawing it")]
    Pending(u64),
    /// The write's result or content cannot be returned.
    #[error("write {id} has no result: {reason}")]
    NoResult {
        /// The write's id.
        id: u64,
        /// The cause.
        reason: String,
    },
    /// The outbox sends nothing until it is restarted.
    #[error("the outbox has stopped: {0}; review the pending writes, then restart the outbox")]
    Stopped(Stop),
    /// Only a stopped outbox can be restarted.
    #[error("the outbox has not stopped, and a restart could repeat its writes")]
    NotStopped,
    /// The file is already open.
    #[error("{} is already open; stop the other process, or use another directory", .0.display())]
    InUse(PathBuf),
    /// The file cannot be read or written. A push that fails in this way may still be queued. An
    /// open outbox continues by itself once the disk works again.
    #[error("cannot use {}: {reason}", path.display())]
    #[non_exhaustive]
    Storage {
        /// The file.
        path: PathBuf,
        /// The cause, and the next step.
        reason: String,
    },
    /// The outbox has been closed. Its writes stay on disk.
    #[error(
        "the outbox is closed; open it again to continue. A member's outbox closes with its \
         network, which ends by itself if its data directory is an older copy"
    )]
    Closed,
}
