//! Revisions: cursors that stay ordered across disaster recovery and restores.

use std::{fmt, str::FromStr};

use quorate_core::{Cursor, Index, Term};
use serde::{Deserialize, Serialize};

/// The place of a write among all writes of a group, including those of earlier histories.
///
/// A restore can go back to an earlier cursor, but it always raises the epoch. Revisions are
/// therefore ordered by epoch first. The text form is `EPOCH.TERM.INDEX`.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize,
)]
#[non_exhaustive]
pub struct Revision {
    /// The epoch of the write's history.
    pub epoch: u64,
    /// The write's cursor in that history.
    pub cursor: Cursor,
}

impl Revision {
    /// The revision before all writes.
    pub const ZERO: Self = Self::new(0, Cursor::ZERO);

    /// Returns the revision of `cursor` in the history with this epoch.
    pub const fn new(epoch: u64, cursor: Cursor) -> Self {
        Self { epoch, cursor }
    }
}

impl fmt::Display for Revision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Cursor { term, index } = self.cursor;
        write!(f, "{}.{}.{}", self.epoch, term.0, index.0)
    }
}

/// A text is not a [`Revision`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("a revision is three numbers with dots between them, such as 0.2.17")]
#[non_exhaustive]
pub struct ParseRevisionError;

impl FromStr for Revision {
    type Err = ParseRevisionError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let numbers: Result<Vec<u64>, _> = text.trim().splitn(3, '.').map(str::parse).collect();
        match numbers.as_deref() {
            Ok(&[epoch, term, index]) => {
                Ok(Self::new(epoch, Cursor::new(Term(term), Index(index))))
            }
            _ => Err(ParseRevisionError),
        }
    }
}
