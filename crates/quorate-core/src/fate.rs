//! What has become of a history, as far as its entries were applied.
//!
//! A history without user commands may be given up for another one of the same group; one with
//! them never. Which it is must be the same for every member, so it is decided by the log alone:
//! the first command and the first dissolve entry race, and whichever comes first in the log has
//! won for ever. What comes after a dissolve that took effect changes nothing any more. An upgrade
//! is no user command: without one it has changed the state of nobody.

use crate::{entry::Body, id::GenesisId};

#[allow(deprecated)]
pub use crate::compat::fate::*;

/// The successor in the tombstone of a history that an operator made a peer give up.
///
/// Unlike a dissolved history, such a history may have user commands and may still be running.
pub const STEPPED_ASIDE: GenesisId = GenesisId([0; 16]);

/// What has become of a history.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum HistoryStatus {
    /// No user command was applied.
    #[default]
    Empty,
    /// A user command was applied: this history stays.
    Used,
    /// It was given up for another history; no command was ever applied.
    Dissolved {
        /// The history that its members go to.
        into: GenesisId,
    },
}

impl HistoryStatus {
    /// Returns what becomes of the history by an entry that is applied.
    #[must_use]
    pub fn after(self, body: &Body) -> Self {
        match (self, body) {
            (Self::Empty, Body::Dissolve { into }) => Self::Dissolved { into: *into },
            (
                Self::Empty,
                Body::Noop
                | Body::Configuration(_)
                | Body::Register { .. }
                | Body::Marker(_)
                | Body::Upgrade { .. },
            ) => Self::Empty,
            (Self::Empty, _) => Self::Used,
            (fate, _) => fate,
        }
    }

    /// Tells whether a user command was applied.
    pub fn is_used(self) -> bool {
        self == Self::Used
    }

    /// Returns the history that this one was given up for, if it was.
    pub fn dissolved_into(self) -> Option<GenesisId> {
        match self {
            Self::Dissolved { into } => Some(into),
            Self::Empty | Self::Used => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::time::Wall;

    #[test]
    fn whichever_of_a_command_and_a_dissolve_comes_first_decides() {
        let into = GenesisId([1; 16]);
        let dissolve = Body::Dissolve { into };
        let command = Body::Command(Bytes::new());
        let quiet = HistoryStatus::Empty
            .after(&Body::Noop)
            .after(&Body::Register { at: Wall(1) });
        let quiet = quiet.after(&Body::Upgrade { version: 2 });
        assert_eq!(quiet, HistoryStatus::Empty);
        assert_eq!(quiet.after(&command).after(&dissolve), HistoryStatus::Used);
        let gone = quiet.after(&dissolve);
        assert_eq!(gone, HistoryStatus::Dissolved { into });
        let other = Body::Dissolve {
            into: GenesisId([2; 16]),
        };
        assert_eq!(gone.after(&command).after(&other), gone);
    }
}
