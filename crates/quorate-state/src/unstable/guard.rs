//! Guards: the checks of a write that are decided in the log. This module has no stable API.
//!
//! From version 4 of the collections on, a command may be wrapped in a guard, which has two parts:
//!
//! - The *caller* is the token that sent the command. The command is refused unless that token
//!   exists at the entry's index, so nothing takes effect after a revocation. An anonymous caller
//!   is refused once the group has stored a token.
//! - The *fingerprint* identifies the request. The outcome echoes it, and the client table stores
//!   the outcome as usual. A request that gets another request's echo was skipped as a duplicate,
//!   and must not be acknowledged.
//!
//! ```text
//! command    MARKER guard command
//! outcome    MARKER fingerprint outcome     only if the guard has a fingerprint
//! ```
//!
//! The marker starts with a command version that earlier machine versions refuse.
//!
//! Rejected alternative: the client table compares the fingerprints. A lookup after a snapshot
//! install knows only the idempotency key, and the released records have no room for more.

use bytes::Bytes;
use quorate_core::unstable::GUARDED as MARKER;
use serde::{Deserialize, Serialize};

use crate::access::Hash;
pub use crate::clients::command::{ACKNOWLEDGING_VERSION, Acknowledgement, ClientCommand, Detail};

/// The first version of [`crate::Collections`] with guards, and with owners of clients and leases.
pub const VERSION: u32 = 4;

/// A token, named by the start of its stored hash, because a token's name can be reused.
pub type Owner = [u8; 16];

/// A hash of a request.
pub type Fingerprint = [u8; 8];

/// The bytes that an echo adds to an outcome.
pub(crate) const ECHO: usize = MARKER.len() + size_of::<Fingerprint>();

// An option and a variant take one byte each.
const _: () = assert!(ECHO + 3 + size_of::<Owner>() <= quorate_core::unstable::GUARD_BYTES);

/// The sender of a command, if its rights can end.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Caller {
    /// A caller without a token.
    Anonymous,
    /// The holder of a stored token.
    Token(Owner),
}

/// The checks of one command. The default checks nothing.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "unstable")]
pub struct Guard {
    /// The request's fingerprint, which matters only beside an idempotency key.
    pub fingerprint: Option<Fingerprint>,
    /// The sender.
    pub caller: Option<Caller>,
}

impl Guard {
    /// Returns `command` inside this guard.
    pub fn wrap(self, command: &[u8]) -> Bytes {
        let mut wrapped = Vec::with_capacity(quorate_core::unstable::GUARD_BYTES + command.len());
        wrapped.extend_from_slice(MARKER);
        let mut wrapped = postcard::to_extend(&self, wrapped).expect("a growing buffer has room");
        wrapped.extend_from_slice(command);
        wrapped.into()
    }

    /// Splits a command into its guard and the rest. A malformed guard stays in the rest, which the
    /// machine then refuses.
    pub fn split(command: &[u8]) -> (Self, &[u8]) {
        let split = command.strip_prefix(MARKER).map(postcard::take_from_bytes);
        split
            .and_then(Result::ok)
            .unwrap_or((Self::default(), command))
    }

    /// Returns the token that sent the command.
    pub fn owner(self) -> Option<Owner> {
        match self.caller? {
            Caller::Token(owner) => Some(owner),
            Caller::Anonymous => None,
        }
    }

    /// Adds the echo of this guard's fingerprint to `outcome`.
    pub(crate) fn echo(self, outcome: Bytes) -> Bytes {
        match self.fingerprint {
            Some(fingerprint) => [MARKER, &fingerprint, &outcome].concat().into(),
            None => outcome,
        }
    }

    /// Returns `outcome` without its echo, or `None` if it is the outcome of another request. An
    /// outcome without an echo predates [`VERSION`] or had no fingerprint, and is accepted.
    pub fn accept(self, outcome: Bytes) -> Option<Bytes> {
        match (self.fingerprint, split_echo(&outcome).0) {
            (Some(own), Some(echo)) => (own == echo).then(|| outcome.slice(ECHO..)),
            _ => Some(outcome),
        }
    }
}

/// Splits an outcome into its echo and the rest.
pub fn split_echo(outcome: &[u8]) -> (Option<Fingerprint>, &[u8]) {
    let split = outcome.strip_prefix(MARKER);
    match split.and_then(<[u8]>::split_first_chunk) {
        Some((echo, rest)) => (Some(*echo), rest),
        None => (None, outcome),
    }
}

/// Returns the fingerprint of a request's bytes.
pub fn fingerprint(request: &[u8]) -> Fingerprint {
    let hash = blake3::hash(request);
    std::array::from_fn(|at| hash.as_bytes()[at])
}

/// Returns the owner that stands for the token with this hash.
pub fn owner(token: &Hash) -> Owner {
    std::array::from_fn(|at| token[at])
}
