//! The entries of a group's log.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{
    configuration::Configuration,
    cursor::{Cursor, Index, Term},
    id::{GenesisId, GroupId, Member, SessionId, derive},
    time::Wall,
};

#[allow(deprecated)]
pub use crate::compat::entry::*;

/// One entry of the log: its term and its payload.
///
/// The entry's position in the log gives its index. Clones share the command's bytes.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Entry {
    /// The term in which a leader proposed it.
    pub term: Term,
    /// The payload.
    pub body: Body,
}

/// The payload of an entry.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Body {
    /// The first entry of a leader's term. Committing it also commits all earlier entries.
    Noop,
    /// The group's membership from this entry on.
    Configuration(Box<Configuration>),
    /// A state machine command without an idempotency key. It is never resent.
    Command(Bytes),
    /// A state machine command with an idempotency key. It is applied at most once.
    Named(Box<SessionCommand>),
    /// Registers a client: its id is the index of this entry.
    Register {
        /// The leader's wall-clock time when it appended the entry.
        at: Wall,
    },
    /// Makes every peer that applies this entry take a snapshot.
    Marker(Box<Marker>),
    /// Dissolves this history in favour of another one, unless a user command precedes this entry
    /// ([`crate::HistoryStatus`]).
    Dissolve {
        /// The history that the members join.
        into: GenesisId,
    },
    /// Raises the state machine version for all later commands. The entry has no effect unless its
    /// version is higher than the active one.
    Upgrade {
        /// The version.
        version: u32,
    },
}

impl Body {
    /// Returns the active state machine version after this entry, given the version `before` it.
    #[inline]
    pub fn version_after(&self, before: u32) -> u32 {
        match self {
            Self::Upgrade { version } => before.max(*version),
            _ => before,
        }
    }

    /// Returns true for the entries that replication and apply must inspect: configurations,
    /// markers and upgrades.
    pub(crate) fn is_special(&self) -> bool {
        matches!(
            self,
            Self::Configuration(_) | Self::Marker(_) | Self::Upgrade { .. }
        )
    }

    /// Tells whether the state machine runs this entry.
    pub fn is_command(&self) -> bool {
        matches!(self, Self::Command(_) | Self::Named(_))
    }
}

/// A state machine command as a client submits it, with its optional idempotency key.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Command {
    /// The idempotency key, or [`ClientSequence::ANONYMOUS`] for a command that is never resent.
    pub client: ClientSequence,
    /// The write, in the machine's own encoding.
    pub bytes: Bytes,
}

/// A command with an idempotency key, as the log stores it.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct SessionCommand {
    /// The idempotency key.
    pub client: ClientSequence,
    /// The leader's wall-clock time when it appended the entry. Clients expire by these timestamps,
    /// so they expire identically on every peer.
    pub at: Wall,
    /// The write, in the machine's own encoding.
    pub bytes: Bytes,
}

/// A command's idempotency key: a client id and a sequence number.
///
/// A command with a key may be sent any number of times, through any peers, and is applied at most
/// once. A client id is valid only within its history.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize,
)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct ClientSequence {
    /// The client id: the index of the entry that registered the client, or 0 for no client.
    pub client: Index,
    /// The number of the command among those of its client.
    pub sequence: u64,
    /// The lowest sequence number that the client may still retry. Earlier outcomes are dropped.
    pub open: u64,
}

impl ClientSequence {
    /// The value for a command without an idempotency key, which must never be resent.
    pub const ANONYMOUS: Self = Self {
        client: Index(0),
        sequence: 0,
        open: 0,
    };

    /// Returns true if this value has no client id, and so is not an idempotency key.
    pub fn is_anonymous(self) -> bool {
        self.client == Index(0)
    }
}

impl Command {
    /// Creates a command without an idempotency key, which must never be resent.
    pub fn anonymous(bytes: Bytes) -> Self {
        Self {
            client: ClientSequence::ANONYMOUS,
            bytes,
        }
    }
}

/// The entry that requests a snapshot. Every peer takes it exactly at the marker's index.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Marker {
    /// The peers that requested the snapshot.
    pub requesters: Vec<Requester>,
    /// The leader's wall-clock time at the proposal. It is for display, and decides nothing.
    pub requested_at: Wall,
}

/// A peer that asks for a snapshot.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Requester {
    /// The requesting member, as authenticated by its link or by a member that vouches for it.
    pub member: Member,
    /// Its session.
    pub session: SessionId,
    /// The last cursor it has applied.
    pub have: Cursor,
}

/// The first entry of a history, on which the initial voters agree.
///
/// The entry is at [`Genesis::CURSOR`], and determines the salt of the state's tree.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Genesis {
    /// The group.
    pub group: GroupId,
    /// A random value that distinguishes two bootstraps by the same voters.
    pub nonce: u64,
    /// The first voters, sorted.
    pub voters: Vec<Member>,
}

impl Genesis {
    /// The cursor of the genesis entry. No leader is ever elected in its term.
    pub const CURSOR: Cursor = Cursor::new(Term(1), Index(1));

    /// Returns the id of the history that starts with this genesis.
    pub fn id(&self) -> GenesisId {
        let mut voters = Vec::with_capacity(self.voters.len() * 40);
        for member in &self.voters {
            voters.extend_from_slice(&member.peer.0);
            voters.extend_from_slice(&member.incarnation.0.to_le_bytes());
        }
        GenesisId(derive(
            "quorate 2026 genesis",
            &[&self.group.0, &self.nonce.to_le_bytes(), &voters],
        ))
    }

    /// Returns the salt of the history's tree: the key of the hash that picks node boundaries.
    pub fn salt(id: GenesisId) -> [u8; 32] {
        blake3::derive_key("quorate 2026 tree salt", &id.0)
    }

    /// Returns the first configuration.
    pub fn configuration(&self) -> Configuration {
        Configuration::of_voters(self.voters.clone())
    }
}
