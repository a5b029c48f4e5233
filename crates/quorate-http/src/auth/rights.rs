//! The rights that a request can need, and the grants that give them.

use axum::http::StatusCode;
use quorate::access::Grant;
use quorate_api::escape;

use crate::base::error::ApiError;

/// What an operation does with keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Usage {
    Read,
    Write,
    /// A write that returns or tests a stored value.
    Both,
}

/// A permission that a request needs.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Right<'a> {
    Admin,
    /// All keys of a collection that start with the bytes.
    Keys(Usage, &'a str, &'a [u8]),
    /// At least one key of a collection.
    AnyKey(Usage, &'a str),
    /// All locks and elections whose names start with the bytes.
    Lock(&'a [u8]),
    /// The procedure with this name.
    Call(&'a [u8]),
    /// Leases of the caller's own, which are useful only for writes and locks.
    Leases,
}

impl Right<'_> {
    /// Returns the part of this right that `grants` lack.
    pub(crate) fn missing_from(self, grants: &[Grant]) -> Option<Self> {
        let lacks = |right: &Self| !grants.iter().any(|grant| right.is_given_by(grant));
        let halves = [Usage::Read, Usage::Write];
        let parts = match self {
            Self::Keys(Usage::Both, name, key) => halves.map(|it| Self::Keys(it, name, key)),
            Self::AnyKey(Usage::Both, name) => halves.map(|it| Self::AnyKey(it, name)),
            _ => return Some(self).filter(lacks),
        };
        match parts.map(|part| lacks(&part)) {
            [true, true] => Some(self),
            [true, false] => Some(parts[0]),
            [false, true] => Some(parts[1]),
            [false, false] => None,
        }
    }

    fn is_given_by(self, grant: &Grant) -> bool {
        let (given, collection, prefix) = match grant {
            Grant::Admin => return true,
            Grant::Read { collection, prefix } => (Usage::Read, collection, prefix),
            Grant::Write { collection, prefix } => (Usage::Write, collection, prefix),
            Grant::Lock { prefix } => {
                return match self {
                    Self::Lock(name) => name.starts_with(prefix.as_bytes()),
                    _ => matches!(self, Self::Leases),
                };
            }
            Grant::Call { prefix } => {
                return matches!(self, Self::Call(name) if name.starts_with(prefix.as_bytes()));
            }
            _ => return false,
        };
        match self {
            Self::Keys(usage, name, key) => {
                usage == given && name == collection && key.starts_with(prefix)
            }
            Self::AnyKey(usage, name) => usage == given && name == collection,
            Self::Leases => given == Usage::Write,
            Self::Admin | Self::Lock(_) | Self::Call(_) => false,
        }
    }

    /// Returns the error for the token `name`, which lacks this right.
    pub(crate) fn refusal(self, name: &str) -> ApiError {
        let verb = |usage| match usage {
            Usage::Read => "read",
            Usage::Write => "write",
            Usage::Both => "read and write",
        };
        let right = match self {
            Self::Admin => "admin".to_owned(),
            Self::Keys(usage, name, b"") => format!("{} on all of {name:?}", verb(usage)),
            Self::Keys(usage, name, key) => {
                format!("{} on {} in {name:?}", verb(usage), escape::quoted(key))
            }
            Self::AnyKey(usage, name) => format!("{} on {name:?}", verb(usage)),
            Self::Lock(b"") => "lock on all names".to_owned(),
            Self::Lock(name) => format!("lock on {}", escape::quoted(name)),
            Self::Call(name) => format!("call on {}", escape::quoted(name)),
            Self::Leases => "write or lock, which a lease needs".to_owned(),
        };
        missing_right(name, &right)
    }
}

/// Returns the error for the token `name`, which lacks the right that the text `right` describes.
pub(crate) fn missing_right(name: &str, right: &str) -> ApiError {
    ApiError::new(
        StatusCode::FORBIDDEN,
        "missing_right",
        format!("the token {name:?} lacks the right {right}"),
        "ask an administrator for a token with this right; the route /v1/access/self lists this \
         token's grants",
    )
}
