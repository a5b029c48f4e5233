//! The status of a history as of its last applied entry: empty, used or dissolved.
//!
//! A history may be dissolved in favour of another one only if it has no user commands. All members
//! must agree on that, so the log alone decides: the first command or dissolve entry fixes the
//! status for ever. Entries after an effective dissolve change nothing. An upgrade does not count
//! as a user command, because it changes no user data.

use crate::{entry::Body, id::GenesisId};

#[allow(deprecated)]
pub use crate::compat::fate::*;

/// The successor in the tombstone of a history that an operator made a peer give up.
///
/// Unlike a dissolved history, such a history may have user commands and may still be running.
pub const STEPPED_ASIDE: GenesisId = GenesisId([0; 16]);

/// The status of a history, which decides whether it may be dissolved.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum HistoryStatus {
    /// No user command was applied.
    #[default]
    Empty,
    /// A user command was applied, so this history is never dissolved.
    Used,
    /// The history was dissolved before any user command was applied.
    Dissolved {
        /// The history that its members join.
        into: GenesisId,
    },
}

impl HistoryStatus {
    /// Returns the status after applying an entry with this body.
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
            (status, _) => status,
        }
    }

    /// Tells whether a user command was applied.
    pub fn is_used(self) -> bool {
        self == Self::Used
    }

    /// Returns the history that this one was dissolved into, if any.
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
