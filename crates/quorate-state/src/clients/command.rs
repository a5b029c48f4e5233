//! The commands that register a token's client and release a client. They have no stable API.
//!
//! Both have the runtime's own idempotency key, so the leader timestamps them and a peer resends
//! them. A duplicate registration only creates an unused client. Before [`crate::guard::VERSION`],
//! the table takes them for commands of an expired client, as every release does.

use quorate_core::{Command, Index, SessionCommand, access::SYSTEM};
use serde::{Deserialize, Serialize};

use crate::guard::Owner;

/// The start of a command, with its format version.
const PREFIX: &[u8] = b"quorate client 1\0";

/// A change of the client table.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ClientCommand {
    /// Registers a client of this token. The result is "expired" if the token is revoked.
    Register(Owner),
    /// Forgets a client and its numbers. The result is always "expired".
    Release(Index),
}

impl ClientCommand {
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
