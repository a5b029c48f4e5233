//! What can go wrong, for whoever has to do something about it.
//!
//! Each error names the object or the path, and says whether anything was changed and whether to
//! try again. What the store said is kept as the source.

use std::{error::Error, fmt, io, iter, path::PathBuf};

use quorate_core::{Cursor, Index};

use crate::{checkpoint::CheckpointId, limits};

/// A vault cannot be read or written.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum VaultError {
    /// Another process writes to the directory, or another part of this one.
    #[error("{} is in use{}; nothing was changed", path.display(), by(*holder))]
    Locked {
        /// The directory.
        path: PathBuf,
        /// The process, by its own account.
        holder: Option<u32>,
    },
    /// There are checkpoints, and nothing that lists them.
    #[error(
        "the checkpoint catalog in {place} is missing or damaged; nothing was changed, and \
         `quorate checkpoint rebuild-catalog` restores it"
    )]
    CatalogLost {
        /// Where the checkpoints lie.
        place: String,
    },
    /// An object without which nothing can be told cannot be used; nothing was changed.
    #[error(transparent)]
    Unusable(#[from] Unusable),
    /// The catalog changes each time it is looked at.
    #[error("the catalog in {place} changes faster than it can be read: try again")]
    Restless {
        /// Where the checkpoints lie.
        place: String,
    },
    /// The store did not take a new catalog.
    #[error("cannot write {object}; the checkpoint list is unchanged: try again")]
    Unwritten {
        /// The catalog.
        object: String,
        /// Why not.
        #[source]
        source: object_store::Error,
    },
    /// It is not known whether the store took a new catalog for good.
    #[error("cannot tell whether {object} was written: list the checkpoints before you try again")]
    Unsure {
        /// The catalog.
        object: String,
        /// What happened.
        #[source]
        source: object_store::Error,
    },
    /// Somebody else wrote the next catalog.
    #[error(
        "{object} already exists: another writer is using {place}; this change was not made, and \
         the catalog was reloaded"
    )]
    Contended {
        /// The catalog.
        object: String,
        /// Where the checkpoints lie.
        place: String,
    },
    /// The operating system refused something.
    #[error("cannot {doing} {}", path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// What was to be done.
        doing: &'static str,
        /// Why not.
        #[source]
        source: io::Error,
    },
}

fn by(holder: Option<u32>) -> String {
    holder.map_or_else(String::new, |pid| format!(" by process {pid}"))
}

/// Tells whether it came down to something that this user may not read or write.
///
/// Then nothing is damaged or lost, and nothing gets better by itself.
pub fn is_denied(error: &(dyn Error + 'static)) -> bool {
    use object_store::Error::{PermissionDenied, Unauthenticated};
    let mut causes = iter::successors(Some(error), |&error| error.source());
    causes.any(|cause| {
        let of_system = cause.downcast_ref::<io::Error>();
        let of_store = cause.downcast_ref::<object_store::Error>();
        of_system.is_some_and(|error| error.kind() == io::ErrorKind::PermissionDenied)
            || matches!(
                of_store,
                Some(PermissionDenied { .. } | Unauthenticated { .. })
            )
    })
}

/// Returns true if the cause of an error is a full volume or an exhausted quota.
pub fn is_out_of_space(error: &(dyn Error + 'static)) -> bool {
    use io::ErrorKind::{QuotaExceeded, StorageFull};
    let causes = iter::successors(Some(error), |&error| error.source());
    let mut of_system = causes.filter_map(|cause| cause.downcast_ref::<io::Error>());
    of_system.any(|error| matches!(error.kind(), StorageFull | QuotaExceeded))
}

/// A checkpoint cannot be called that.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum IdentifierError {
    /// There is nothing to be seen in it.
    #[error("the identifier is empty")]
    Empty,
    /// It is too long for a list.
    #[error("the identifier has more than {} bytes", limits::TEXT_BYTES)]
    TooLong,
    /// It would not stay on its line.
    #[error("the identifier has control characters, such as line breaks")]
    Control,
}

/// No checkpoint was made, unless it says that this is not known. What was written for it is
/// removed again: now, or by the next collection or opening.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CreateError {
    /// It was called off.
    #[error("the checkpoint was cancelled; the checkpoint list is unchanged")]
    Abandoned,
    /// What the caller says about it cannot be kept.
    #[error("cannot create the checkpoint: {0}; nothing was changed")]
    About(&'static str),
    /// It cannot be called that.
    #[error("cannot create the checkpoint: {0}; nothing was changed")]
    Identifier(#[from] IdentifierError),
    /// The caller's state has a part that is too large.
    #[error(
        "part {part} of the state has {bytes} bytes (limit: {}); the checkpoint list is unchanged",
        limits::PART_BYTES
    )]
    PartTooLarge {
        /// Its place, from zero.
        part: usize,
        /// Its length.
        bytes: usize,
    },
    /// The caller's state has too many parts.
    #[error(
        "the state has more than {} parts; the checkpoint list is unchanged",
        limits::PARTS
    )]
    TooManyParts,
    /// Nobody collects them.
    #[error(
        "the limit of {} checkpoints is reached: unpin and collect those that are not needed; \
         nothing was changed",
        limits::CHECKPOINTS
    )]
    TooMany,
    /// The store did not take an object.
    #[error("cannot write {object}; the checkpoint list is unchanged: try again")]
    Unwritten {
        /// The part or the manifest.
        object: String,
        /// Why not.
        #[source]
        source: object_store::Error,
    },
    /// The vault cannot be read, or its list not be written.
    #[error(transparent)]
    Vault(#[from] VaultError),
}

/// The list of checkpoints was not changed as asked, and nothing was deleted.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ChangeError {
    /// There is no such checkpoint.
    #[error("there is no checkpoint {id}; nothing was changed")]
    Unknown {
        /// Which.
        id: CheckpointId,
    },
    /// It would remove what somebody wants to be kept.
    #[error("checkpoint {id} is newer, and pinned ({reason}): unpin it first; nothing was changed")]
    Pinned {
        /// Which.
        id: CheckpointId,
        /// Why it is pinned.
        reason: String,
    },
    /// The reason for a pin is too long.
    #[error(
        "the reason has more than {} bytes; nothing was changed",
        limits::TEXT_BYTES
    )]
    TooLong,
    /// It cannot be called that.
    #[error("{0}; nothing was changed")]
    Identifier(#[from] IdentifierError),
    /// It has another name, which somebody may look for.
    #[error("checkpoint {id} is already named {identifier:?}; nothing was changed")]
    Named {
        /// Which.
        id: CheckpointId,
        /// What it is called.
        identifier: String,
    },
    /// What a checkpoint that stays consists of cannot be told, so that nothing may be deleted.
    #[error(
        "cannot tell which parts checkpoint {id} needs, so nothing was removed; unless it is \
         pinned, it is dropped once there are {} newer checkpoints",
        limits::KEPT
    )]
    Unreadable {
        /// Which.
        id: CheckpointId,
        /// What is wrong with it.
        #[source]
        source: Unusable,
    },
    /// The vault cannot be read, or its list not be written.
    #[error(transparent)]
    Vault(#[from] VaultError),
}

/// No checkpoint was loaded, and falling back to an older one would be wrong.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LatestError {
    /// The state is of another kind than the program's.
    #[error(
        "checkpoint {id} in {place} holds a state of kind {found:?}, but this program uses \
         {wanted:?}: start the program that wrote it, or pass --accept-older to recover from an \
         older checkpoint, the log or the other peers"
    )]
    OtherFingerprint {
        /// The checkpoint.
        id: CheckpointId,
        /// Where it lies.
        place: String,
        /// The kind of its state.
        found: String,
        /// The kind that was asked for.
        wanted: String,
    },
    /// The vault cannot be read.
    #[error(transparent)]
    Vault(#[from] VaultError),
}

/// Why an object, and with it a checkpoint, cannot be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Unusable {
    /// An object is gone.
    #[error("{object} is missing")]
    Missing {
        /// The object.
        object: String,
    },
    /// An object is not what was written.
    #[error("{object} is damaged: {what}")]
    Damaged {
        /// The object.
        object: String,
        /// What is wrong with it.
        what: &'static str,
    },
    /// An object was written by a newer version.
    #[error(
        "{object} has format {found}, but this release reads formats up to {known}: use the \
         release that wrote it"
    )]
    Format {
        /// The object.
        object: String,
        /// Its format.
        found: u32,
        /// The newest format that this version knows.
        known: u32,
    },
    /// The store does not give an object out.
    #[error("cannot read {object}")]
    Unread {
        /// The object.
        object: String,
        /// Why not.
        #[source]
        source: object_store::Error,
    },
    /// The caller has no use for a state that old.
    #[error("its cursor {cursor} is before index {}", not_before.0)]
    TooOld {
        /// The checkpoint's cursor.
        cursor: Cursor,
        /// The first index that is of use.
        not_before: Index,
    },
    /// The state is of another kind, and the caller accepts an older one.
    #[error("it holds a state of kind {found:?}")]
    OtherFingerprint {
        /// The kind of its state.
        found: String,
    },
    /// The parts are what was written, but no state comes of them.
    #[error("its parts do not decode as a state")]
    Content(#[source] Box<dyn Error + Send + Sync>),
}

impl Unusable {
    /// For loaders: the parts are sound, and mean nothing.
    pub fn content(reason: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        Self::Content(reason.into())
    }

    /// Returns the object, if it is one that is at fault.
    pub(crate) fn object(&self) -> &str {
        match self {
            Self::Missing { object }
            | Self::Damaged { object, .. }
            | Self::Format { object, .. }
            | Self::Unread { object, .. } => object,
            _ => "",
        }
    }

    /// Tells whether an object is certainly not what was written, or gone.
    pub(crate) fn is_damage(&self) -> bool {
        matches!(self, Self::Missing { .. } | Self::Damaged { .. })
    }

    /// Tells whether the object may be good, and only cannot be judged just now or by us.
    pub(crate) fn is_open(&self) -> bool {
        matches!(self, Self::Unread { .. } | Self::Format { .. })
    }
}

/// Bytes that are no value of the type that was to be restored.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RestoreError(pub(crate) &'static str);

impl RestoreError {
    /// Says what is wrong with the bytes.
    pub fn new(what: &'static str) -> Self {
        Self(what)
    }
}

impl fmt::Display for RestoreError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "cannot restore the value: {}", self.0)
    }
}

impl Error for RestoreError {}
