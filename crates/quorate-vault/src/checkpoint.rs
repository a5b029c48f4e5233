//! What is known of a checkpoint without reading its parts.

use std::{fmt, num::ParseIntError, str::FromStr};

use chrono::{DateTime, Utc};
use quorate_core::Cursor;
use serde::{Deserialize, Serialize};

use crate::{
    error::IdentifierError,
    hash::{Digest, hex},
    limits::TEXT_BYTES,
};

/// The number of a checkpoint in its vault: each is larger than all before it.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize,
)]
#[serde(transparent)]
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

/// What its maker says about a checkpoint.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct About {
    /// A name that people gave it: see [`check_identifier`].
    pub identifier: Option<String>,
    /// What kind of state it is: only a program that names the same kind can restore it.
    pub fingerprint: String,
    /// The last entry of the log that the state reflects.
    pub cursor: Cursor,
    /// Commands that led to the state; nothing if its maker does not know how many.
    #[serde(default)]
    pub commands: Option<u64>,
    /// Items in the state.
    pub items: u64,
    /// Bytes of the state, as the state counts them.
    pub state_bytes: u64,
    /// What stands for the state's whole content.
    #[serde(with = "hex")]
    pub digest: [u8; 32],
    /// When it was made.
    pub created: DateTime<Utc>,
}

impl About {
    /// Tells what of it could not be written, or not be read again.
    pub(crate) fn flaw(&self) -> Option<&'static str> {
        if self.fingerprint.len() > TEXT_BYTES {
            return Some("its fingerprint is too long");
        }
        // Not every time that can be computed can be written down.
        let text = serde_json::to_vec(self).unwrap_or_default();
        let same = serde_json::from_slice::<Self>(&text).is_ok_and(|read| read == *self);
        (!same).then_some("its creation time cannot be encoded")
    }
}

/// Refuses what people could not read on a list, or tell from nothing.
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

/// A checkpoint as the list of its vault has it: all but its parts.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ListedCheckpoint {
    /// Its number.
    pub id: CheckpointId,
    /// What its maker said about it.
    #[serde(flatten)]
    pub about: About,
    /// Bytes of all its parts. Those it shares with others lie on the store once.
    pub bytes: u64,
    /// The number of its parts.
    pub parts: u64,
    /// Why it is never collected; nothing if it may be.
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
