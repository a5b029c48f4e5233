//! The access records of a group: tokens, invitations and the admission policy. This module has no
//! stable API.
//!
//! The records are in the runtime's own keys, so they work with any machine, and no machine or
//! collection reaches them. Values are postcard.
//!
//! ```text
//! 0 12 0         the revision, which counts the edits
//! 0 12 1         the policy
//! 0 12 2 hash    a token
//! 0 12 3 name    the hash of the token with that name
//! 0 12 4 hash    an invitation
//! 0 12 5 key     the last name of a peer; release 0.1.2 stores these without reading them
//! ```
//!
//! The only command is an *edit*: a compare-and-swap on the revision, with a list of writes.
//! Members are trusted, so the proposing peer makes all decisions (`plan`), and the rules can
//! change without a new version of the command. A duplicate of an edit fails its comparison, so an
//! edit is safe to resend.
//!
//! Release 0.1.1 would take an edit for a command of an expired client. A peer therefore proposes
//! the first edit only if all members have announced the capability, and a group with records
//! refuses links without it.

mod plan;
#[cfg(test)]
mod tests;

use std::fmt;

use bytes::Bytes;
use quorate_core::{
    PeerId, SessionCommand,
    access::{Policy, SYSTEM},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{
    guard::{Caller, Owner},
    space::ACCESS,
    tree::{Salt, Tree},
};
pub use plan::{Change, Context, Refusal, plan};

const REVISION: u8 = 0;
const POLICY: u8 = 1;
const TOKEN: u8 = 2;
const TOKEN_NAME: u8 = 3;
const INVITATION: u8 = 4;
const PEER_NAME: u8 = 5;

/// The start of an edit, with its format version.
const EDIT: &[u8] = b"quorate access 1\0";

/// The outcome of an edit that has taken effect. Any other edit has an empty outcome.
pub const APPLIED: &[u8] = &[1];

/// The hash under which a token or an invitation is stored.
pub type Hash = [u8; 32];

/// Hashes a token or an invitation's code. Both are random, so a fast hash is enough.
pub fn hash(credential: &[u8]) -> Hash {
    blake3::derive_key("quorate 2026 stored credential", credential)
}

/// One right of a token.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Grant {
    /// Reading the keys of a collection that start with a prefix.
    Read {
        /// The collection's name.
        collection: String,
        /// The prefix. An empty prefix covers the whole collection.
        prefix: Vec<u8>,
    },
    /// Writing the keys of a collection that start with a prefix. It does not include reading.
    Write {
        /// The collection's name.
        collection: String,
        /// The prefix. An empty prefix covers the whole collection.
        prefix: Vec<u8>,
    },
    /// Using the locks and elections whose names start with a prefix.
    Lock {
        /// The prefix.
        prefix: String,
    },
    /// Every right.
    Admin,
    /// Reading a peer's metrics. Any token may read its status.
    Monitor,
    /// Calling the procedures whose names start with a prefix. A procedure itself may read and
    /// write everything.
    Call {
        /// The prefix.
        prefix: String,
    },
}

/// A stored token, without its text.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Token {
    /// The token's unique name.
    pub name: String,
    /// The token's rights.
    pub grants: Vec<Grant>,
    /// The time of creation, in milliseconds since the Unix epoch.
    pub created: u64,
    /// The time of expiry, in milliseconds since the Unix epoch.
    pub expires: Option<u64>,
    key: [u8; 32],
}

impl Token {
    /// Creates a record. `key` must be random.
    #[doc(hidden)]
    pub fn new(name: &str, grants: Vec<Grant>, life: (u64, Option<u64>), key: [u8; 32]) -> Self {
        Self {
            name: name.to_owned(),
            grants,
            created: life.0,
            expires: life.1,
            key,
        }
    }

    /// Returns a MAC of `message` under a key of this token, which every member knows and the
    /// token's holder does not. A server can thus bind an id to the token without storing it.
    pub fn tag(&self, message: &[u8]) -> [u8; 16] {
        let mac = blake3::keyed_hash(&self.key, message);
        std::array::from_fn(|at| mac.as_bytes()[at])
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Token")
            .field("name", &self.name)
            .field("grants", &self.grants)
            .field("expires", &self.expires)
            .finish_non_exhaustive()
    }
}

/// A stored invitation, without its code.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct InvitationInfo {
    /// The id by which the invitation is listed and revoked.
    pub id: String,
    /// The member that created the invitation.
    pub by: PeerId,
    /// The time of expiry, in milliseconds since the Unix epoch.
    pub expires: u64,
    /// Whether more than one peer may use the invitation.
    pub reusable: bool,
    /// The last peer that has used the invitation.
    pub used_by: Option<PeerId>,
}

/// A compare-and-swap on the records. Keys lack the records' prefix, and `None` removes a key.
#[derive(Debug, Serialize, Deserialize)]
struct Edit {
    revision: u64,
    writes: Vec<(Vec<u8>, Option<Vec<u8>>)>,
}

/// Returns true if `command` is an edit of the records, which no machine sees.
pub fn is_edit(command: &SessionCommand) -> bool {
    command.client == SYSTEM && command.bytes.starts_with(EDIT)
}

/// Returns the tokens that an edit removes.
pub(crate) fn revoked_by(command: &[u8]) -> Vec<Owner> {
    let edit = command.strip_prefix(EDIT).map(postcard::from_bytes::<Edit>);
    let writes = edit
        .and_then(Result::ok)
        .into_iter()
        .flat_map(|it| it.writes);
    let removed = writes.filter(|(_, value)| value.is_none());
    let owner = |key: &[u8]| key.strip_prefix(&[TOKEN])?.first_chunk().copied();
    removed.filter_map(|(key, _)| owner(&key)).collect()
}

/// Returns true if a state, or a copy of its records, has this token; O(log n).
pub(crate) fn has_token(tree: &Tree, owner: &Owner) -> bool {
    let mut prefix = [TOKEN; ACCESS.len() + 1 + size_of::<Owner>()];
    prefix[..ACCESS.len()].copy_from_slice(&ACCESS);
    prefix[ACCESS.len() + 1..].copy_from_slice(owner);
    tree.first(&prefix).is_some()
}

/// The access records of one state. Cloning is O(1).
#[derive(Clone, Debug)]
pub struct Records {
    tree: Tree,
    /// A copy of the stored revision, which the driver reads at every turn.
    revision: u64,
    /// A copy of the policy's field, which every anonymous write reads.
    has_tokens: bool,
}

impl Default for Records {
    fn default() -> Self {
        Self::of(Tree::new(Salt([0; 32])))
    }
}

impl Records {
    /// Reads the records in a state, and keeps that whole state alive; O(log n).
    pub fn of(tree: Tree) -> Self {
        let mut records = Self {
            tree,
            revision: 0,
            has_tokens: false,
        };
        records.has_tokens = records.policy().has_tokens;
        records.revision = records.get(REVISION, &[]).unwrap_or(0);
        records
    }

    /// Copies the records out of a state; O(records).
    pub(crate) fn copy_of(state: &Tree) -> Self {
        let mut tree = Tree::new(state.salt());
        for (key, value) in state.prefix(&ACCESS) {
            write(&mut tree, key, Some(&value.to_bytes()));
        }
        Self::of(tree)
    }

    /// Applies an edit to `state` and to this copy of its records, and returns the outcome.
    pub(crate) fn apply(&mut self, state: &mut Tree, command: &[u8]) -> Bytes {
        let edit = command.strip_prefix(EDIT).map(postcard::from_bytes::<Edit>);
        let edit = edit.and_then(Result::ok);
        let Some(mut edit) = edit.filter(|it| it.revision == self.revision) else {
            return Bytes::new();
        };
        self.revision = self.revision.saturating_add(1);
        edit.writes
            .push((vec![REVISION], Some(encode(&self.revision))));
        for (key, value) in edit.writes {
            let key = [&ACCESS, key.as_slice()].concat();
            write(state, &key, value.as_deref());
            write(&mut self.tree, &key, value.as_deref());
        }
        self.has_tokens = self.policy().has_tokens;
        Bytes::from_static(APPLIED)
    }

    /// Returns true if `caller` may still write; O(log tokens). Expiry is not checked, because it
    /// depends on a clock.
    pub(crate) fn admits(&self, caller: Caller) -> bool {
        match caller {
            Caller::Anonymous => !self.has_tokens,
            Caller::Token(owner) => has_token(&self.tree, &owner),
        }
    }

    /// Returns the number of edits that have taken effect.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Returns the admission policy; O(listed and revoked peers).
    pub fn policy(&self) -> Policy {
        self.get(POLICY, &[]).unwrap_or_default()
    }

    /// Returns the token with this hash, even if it has expired.
    pub fn token(&self, hash: &Hash) -> Option<Token> {
        self.get(TOKEN, hash)
    }

    /// Returns the token called `name`, even if it has expired.
    pub fn token_named(&self, name: &str) -> Option<Token> {
        self.token(&self.get(TOKEN_NAME, name.as_bytes())?)
    }

    /// Returns all tokens, ordered by name.
    pub fn tokens(&self) -> Vec<Token> {
        let hashes = self.all::<Hash>(TOKEN_NAME);
        hashes.filter_map(|(_, hash)| self.token(&hash)).collect()
    }

    /// Returns all invitations.
    pub fn invitations(&self) -> Vec<InvitationInfo> {
        self.all(INVITATION).map(|(_, it)| it).collect()
    }

    /// Returns the invitation with this hash.
    pub fn invitation(&self, hash: &Hash) -> Option<InvitationInfo> {
        self.get(INVITATION, hash)
    }

    /// Returns the last name that was stored for `peer`.
    pub fn peer_name(&self, peer: PeerId) -> Option<String> {
        self.get(PEER_NAME, &peer.0)
    }

    fn get<T: DeserializeOwned>(&self, table: u8, key: &[u8]) -> Option<T> {
        let value = self.tree.get(&[&ACCESS[..], &[table], key].concat())?;
        postcard::from_bytes(&value.in_one_piece()).ok()
    }

    /// Returns the keys and values of a table.
    fn all<T: DeserializeOwned>(&self, table: u8) -> impl Iterator<Item = (&[u8], T)> {
        let items = self.tree.prefix(&[ACCESS[0], ACCESS[1], table]);
        items.filter_map(|(key, value)| {
            let value = postcard::from_bytes(&value.in_one_piece()).ok()?;
            Some((key.get(ACCESS.len() + 1..)?, value))
        })
    }
}

fn encode(value: &impl Serialize) -> Vec<u8> {
    postcard::to_extend(value, Vec::new()).expect("a growing buffer has room")
}

fn write(tree: &mut Tree, key: &[u8], value: Option<&[u8]>) {
    match value {
        // Every peer skips an item beyond the tree's limits, which no plan produces.
        Some(value) => drop(tree.insert(key, value)),
        None => drop(tree.remove(key)),
    }
}
