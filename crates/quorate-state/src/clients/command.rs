//! The commands that change only the client table. They have no stable API.
//!
//! All have the runtime's own idempotency key, so the leader timestamps them and a peer resends
//! them. A duplicate registration only creates an unused client. Before their machine version,
//! the table takes them for commands of an expired client, as every release does.

use std::collections::BTreeSet;

use quorate_core::{Command, Index, SessionCommand, access::SYSTEM};
use serde::{Deserialize, Serialize};

use crate::guard::Owner;

/// The first version of [`crate::Collections`] in which clients acknowledge their outcomes.
pub const ACKNOWLEDGING_VERSION: u32 = 6;

/// The start of a command, with its format version.
const PREFIX: &[u8] = b"quorate client 1\0";

/// A change of the client table.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ClientCommand {
    /// Registers a client of this token. The result is "expired" if the token is revoked.
    Register(Owner),
    /// Forgets a client and its numbers. The result is always "expired".
    Release(Index),
    /// Registers a client whose outcomes are kept until it acknowledges them.
    RegisterAcknowledging(Option<Owner>, Detail),
    /// Frees a client's outcomes. The result is always "expired".
    Acknowledge(Acknowledgement),
}

/// The part of its outcomes that a client needs.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[allow(clippy::exhaustive_enums, reason = "unstable")]
pub enum Detail {
    /// Everything.
    Whole,
    /// A previous value may be empty. HTTP shows only whether there was one, and overwrites
    /// of large values would otherwise wait for room.
    WithoutPrevious,
}

/// The numbers that a client has closed. It stays true, so it may arrive late, twice or never.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "unstable")]
pub struct Acknowledgement {
    /// The client's id.
    pub client: Index,
    /// Counts only for a client that has not registered as one that acknowledges.
    pub detail: Detail,
    /// The highest number that the client has used.
    pub last: u64,
    /// The numbers up to `last` that the client may still retry.
    pub open: BTreeSet<u64>,
}

impl Acknowledgement {
    pub(super) fn lowest_open(&self) -> u64 {
        let next = self.last.saturating_add(1);
        self.open.first().map_or(next, |first| next.min(*first))
    }

    pub(super) fn covers(&self, sequence: u64) -> bool {
        sequence <= self.last && !self.open.contains(&sequence)
    }
}

impl ClientCommand {
    /// Returns the first machine version that has the command.
    pub(crate) fn version(&self) -> u32 {
        match self {
            Self::Register(_) | Self::Release(_) => crate::guard::VERSION,
            Self::RegisterAcknowledging(..) | Self::Acknowledge(_) => ACKNOWLEDGING_VERSION,
        }
    }

    /// Encodes the command.
    pub fn encode(self) -> Command {
        let bytes = postcard::to_extend(&self, PREFIX.to_vec());
        Command {
            client: SYSTEM,
            bytes: bytes.expect("a growing buffer has room").into(),
        }
    }

    /// Returns the change that an entry makes, if it is one.
    pub fn decode(command: &SessionCommand) -> Option<Self> {
        let bytes = (command.client == SYSTEM).then_some(&command.bytes)?;
        postcard::from_bytes(bytes.strip_prefix(PREFIX)?).ok()
    }
}
