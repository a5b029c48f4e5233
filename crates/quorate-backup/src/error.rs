//! The error of all operations on a backup store.

use std::{io, path::PathBuf};

use quorate_core::Index;
use quorate_vault::{is_denied, is_out_of_space};

use crate::diagnosis::{self, Diagnosis};

/// An operation on a backup store failed. [`StoreError::hint`] gives the next step.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StoreError {
    /// The location, or an option of it, is invalid.
    #[error("{} {location}: {reason}", location_problem(reason))]
    Location {
        /// The location, without credentials.
        location: String,
        /// The reason.
        reason: String,
    },
    /// A key is malformed, or none could be generated.
    #[error("invalid backup key: {0}")]
    Key(String),
    /// A local file or directory cannot be used.
    #[error("cannot {action} {}", path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The action that failed.
        action: &'static str,
        /// The cause.
        source: io::Error,
    },
    /// A remote store was to be written without a key and without the choice of plaintext.
    #[error("{0} is a remote store, so the backup needs a key or an explicit choice of plaintext")]
    EncryptionUndecided(String),
    /// The backup is encrypted, and no key was given.
    #[error("the backup at {0} is encrypted, and no key was given")]
    KeyRequired(String),
    /// The backup is encrypted with another key.
    #[error("wrong key: the backup at {0} is encrypted with another key")]
    WrongKey(String),
    /// A key was given, but the backup is not encrypted.
    #[error("a key was given, but the backup at {0} is not encrypted")]
    NotEncrypted(String),
    /// The location holds no backup.
    #[error("there is no backup at {0}")]
    NoBackup(String),
    /// The store has lost data that this process or the local cache has seen.
    #[error("the backup at {location} had data up to journal record {seen}, which is gone")]
    Lost {
        /// The store.
        location: String,
        /// The newest journal record that was seen.
        seen: u64,
        /// The cache directory that remembers the record, if any.
        cache: Option<PathBuf>,
    },
    /// The store belongs to another group.
    #[error("the backup at {location} belongs to another group: {group}")]
    OtherGroup {
        /// The store.
        location: String,
        /// The name and id of the store's group.
        group: String,
    },
    /// The store overwrites an object when asked to create it, so writers cannot be fenced.
    #[error("{0} does not refuse to create an object twice, so it cannot fence a former writer")]
    NoConditionalCreate(String),
    /// A request failed, also when it was retried. A write may still have taken effect.
    #[error("cannot {action} {object}{}", known_cause(source))]
    Request {
        /// The object or the listed prefix.
        object: String,
        /// The action that failed.
        action: &'static str,
        /// The cause.
        source: Box<object_store::Error>,
    },
    /// An object that the backup needs does not exist.
    #[error("{object} is missing")]
    Missing {
        /// The object.
        object: String,
    },
    /// An object is truncated, altered or malformed.
    #[error("{object} is damaged: {reason}")]
    Damaged {
        /// The object.
        object: String,
        /// The check that failed.
        reason: String,
    },
    /// A newer version of Quorate wrote the backup.
    #[error("{object} has format version {found}, and this program reads only version 1")]
    Format {
        /// The object.
        object: String,
        /// The object's version.
        found: u32,
    },
    /// This writer does not hold the lease. Nothing was committed.
    #[error("this peer does not hold the backup's writer lease")]
    Fenced,
    /// Another process changed the backup meanwhile. The operation can be repeated.
    #[error("another process changed the backup during the operation")]
    Conflict,
    /// The target is not restorable.
    #[error("{target} is outside the restorable range: {available}")]
    OutOfRange {
        /// The index, time or range that was asked for.
        target: String,
        /// The ranges that the backup has.
        available: String,
    },
    /// The stored times do not show which index the group had reached at the target time.
    #[error(
        "cannot tell the state at {time}, because {reason}; it is probably between index {} and {}",
        first.0, last.0
    )]
    UncertainTime {
        /// The time that was asked for.
        time: String,
        /// The reason.
        reason: String,
        /// The earliest candidate.
        first: Index,
        /// The latest candidate.
        last: Index,
    },
    /// The backup has no restorable point yet.
    #[error("the backup has no restorable point yet")]
    NothingRestorable,
    /// The backup has no such history or pin.
    #[error("the backup has no {0}")]
    Unknown(String),
    /// The caller's input exceeds a limit or breaks a rule of the store.
    #[error("{0}")]
    Invalid(String),
}

impl StoreError {
    /// Returns true if stored data is missing or damaged.
    pub fn is_damage(&self) -> bool {
        matches!(
            self,
            Self::Missing { .. } | Self::Damaged { .. } | Self::Lost { .. }
        )
    }

    /// Returns true if the same call may succeed later without a change by the user.
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Request { source, .. } => {
                !is_denied(source.as_ref()) && !diagnosis::is_permanent(source)
            }
            Self::Conflict => true,
            _ => false,
        }
    }

    /// Returns the next step for a user of the `quorate` command.
    pub fn hint(&self) -> String {
        let known = match self {
            Self::Location { reason, .. } => Diagnosis::of_text(reason),
            Self::Request { source, .. } => Diagnosis::of(source),
            _ => None,
        };
        if let Some(known) = known {
            return known.hint.to_owned();
        }
        let hint = match self {
            Self::Location { .. } => {
                "give a directory, or a URL such as s3://bucket/prefix, gs://bucket/prefix or \
                 az://container/prefix"
            }
            Self::Key(_) => "use the backup's key file; `quorate backup keygen FILE` creates one",
            Self::Io { .. } => "check the path and its permissions",
            Self::EncryptionUndecided(_) => {
                "create a key with `quorate backup keygen backup.key` and pass \
                 `--backup-key-file backup.key`, or pass `--backup-plaintext`"
            }
            Self::KeyRequired(_) | Self::WrongKey(_) => {
                "pass `--backup-key-file` with the key that the backup was created with"
            }
            Self::NotEncrypted(_) => {
                "omit `--backup-key-file`, or start an encrypted backup at a new location"
            }
            Self::NoBackup(_) => "check the location; a server's `--backup URL` starts a backup",
            Self::Lost {
                cache: Some(cache), ..
            } => {
                return format!(
                    "check the location, its mount and the credentials; if the backup was \
                     deleted or replaced on purpose, delete {}",
                    cache.display()
                );
            }
            Self::Lost { .. } => "check the location, its mount and the credentials",
            Self::OtherGroup { .. } => "give each group its own directory or prefix",
            Self::NoConditionalCreate(_) => "use a store with conditional writes (If-None-Match)",
            Self::Request { source, .. } if is_out_of_space(source.as_ref()) => {
                "the store is full: free some space, then run `quorate backup prune`"
            }
            Self::Request { source, .. } if is_denied(source.as_ref()) => {
                "access was denied: check the credentials, and whether the store is read-only"
            }
            Self::Request { source, .. } if is_read_only(source.as_ref()) => {
                "the file system is read-only: mount it for writing"
            }
            Self::Request { .. } => "check that the store is reachable, then try again",
            Self::Missing { object } if object.ends_with(crate::header::HEADER) => {
                "put backup.json back from a copy; if the backup was deleted on purpose, delete \
                 the objects that remain there"
            }
            Self::Missing { .. } | Self::Damaged { .. } => {
                "run `quorate backup verify --deep` on the backup to see all damage"
            }
            Self::Format { .. } => "use the version of quorate that wrote it, or a newer one",
            Self::Fenced => "no action is needed if another member writes the backup",
            Self::Conflict => "try again",
            Self::OutOfRange { .. } => "choose a target within a range, or none for the latest",
            Self::UncertainTime { .. } => {
                "choose the point with `--to-index N`; `quorate history` shows the change at each \
                 index"
            }
            Self::NothingRestorable => "wait until the group has uploaded its first snapshot",
            Self::Unknown(_) | Self::Invalid(_) => "`quorate backup list` shows the contents",
        };
        hint.to_owned()
    }
}

fn location_problem(reason: &str) -> &'static str {
    match Diagnosis::of_text(reason) {
        Some(_) => "cannot use the backup at",
        None => "invalid backup location",
    }
}

fn known_cause(error: &object_store::Error) -> String {
    diagnosis::cause(error).map_or_else(String::new, |cause| format!(": {cause}"))
}

fn is_read_only(error: &(dyn std::error::Error + 'static)) -> bool {
    let causes = std::iter::successors(Some(error), |&error| error.source());
    let mut of_system = causes.filter_map(|cause| cause.downcast_ref::<io::Error>());
    of_system.any(|error| error.kind() == io::ErrorKind::ReadOnlyFilesystem)
}

/// The result of an operation on a backup store.
pub(crate) type Result<T, E = StoreError> = std::result::Result<T, E>;
