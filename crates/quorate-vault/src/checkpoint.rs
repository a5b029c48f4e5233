//! The id and metadata of a checkpoint.

use std::{fmt, num::ParseIntError, str::FromStr};

use chrono::{DateTime, Utc};
use quorate_core::Cursor;
use serde::{Deserialize, Serialize};

use crate::{
    error::IdentifierError,
    hash::{Digest, hex},
    limits::TEXT_BYTES,
};

/// The id of a checkpoint within its vault. Ids increase and are never reused.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize,
)]
#[serde(transparent)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct CheckpointId(pub u64);

impl fmt::Display for CheckpointId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl FromStr for CheckpointId {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<Self, ParseIntError> {
        text.parse().map(Self)
    }
}

/// The metadata of a checkpoint, supplied by its creator.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct About {
    /// An optional name; see [`check_identifier`].
    pub identifier: Option<String>,
    /// The kind of state. Only a program that asks for the same fingerprint can load the
    /// checkpoint.
    pub fingerprint: String,
    /// The last log entry that the state includes.
    pub cursor: Cursor,
    /// The number of commands applied to the state, if known.
    #[serde(default)]
    pub commands: Option<u64>,
    /// The number of items in the state.
    pub items: u64,
    /// The state's size in bytes, by its own count.
    pub state_bytes: u64,
    /// The digest of the whole state.
    #[serde(with = "hex")]
    pub digest: [u8; 32],
    /// The creation time.
    pub created: DateTime<Utc>,
}

impl About {
    /// Returns the reason why the metadata cannot be stored and read back, if any.
    pub(crate) fn flaw(&self) -> Option<&'static str> {
        if self.fingerprint.len() > TEXT_BYTES {
            return Some("its fingerprint is too long");
        }
        // Some `DateTime` values do not survive a round trip through JSON.
        let text = serde_json::to_vec(self).unwrap_or_default();
        let same = serde_json::from_slice::<Self>(&text).is_ok_and(|read| read == *self);
        (!same).then_some("its creation time cannot be encoded")
    }
}

/// Checks that `identifier` is a valid checkpoint name.
///
/// # Errors
/// The name is blank, is too long, or contains control characters.
pub fn check_identifier(identifier: &str) -> Result<(), IdentifierError> {
    if identifier.trim().is_empty() {
        return Err(IdentifierError::Empty);
    }
    if identifier.len() > TEXT_BYTES {
        return Err(IdentifierError::TooLong);
    }
    if identifier.chars().any(char::is_control) {
        return Err(IdentifierError::Control);
    }
    Ok(())
}

/// A checkpoint's entry in the catalog.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ListedCheckpoint {
    /// The checkpoint's id.
    pub id: CheckpointId,
    /// The checkpoint's metadata.
    #[serde(flatten)]
    pub about: About,
    /// The total size of the parts in bytes, including parts shared with other checkpoints.
    pub bytes: u64,
    /// The number of parts.
    pub parts: u64,
    /// The reason why the checkpoint is exempt from garbage collection, or `None` if it is not.
    pub pinned: Option<String>,
    /// The name of its manifest.
    pub(crate) manifest: Digest,
}

impl fmt::Display for ListedCheckpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "checkpoint {}", self.id)?;
        if let Some(identifier) = &self.about.identifier {
            write!(f, " ({identifier})")?;
        }
        write!(f, " at {}", self.about.cursor)
    }
}
