//! An operator's request about admission, as the text of an operation; see [`super::member_op`].

use std::fmt;

/// A request about admission at one peer. Other peers are named by their machine.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum AccessRequest {
    Close,
    Rotate,
    Revoke(u64),
    /// Creates the single-use invitation with this code, and with this TTL in milliseconds.
    Invite(u64, u64),
    /// Presents the invitation with this code for a machine, which then restarts.
    Redeem(u64, u64),
    /// Restarts an unlisted machine with this peer's admission, and so with its secrets.
    CopySecrets(u64),
    CreateToken(u64),
    RevokeToken(u64),
    /// Runs a client with this token, which may release its registration at the end.
    UseToken(u64, bool),
}

impl AccessRequest {
    pub(super) fn decode(text: &str) -> Option<Self> {
        let mut words = text.split(' ');
        let verb = words.next()?;
        let numbers: Option<Vec<u64>> = words.map(|it| it.parse().ok()).collect();
        Some(match (verb, &numbers?[..]) {
            ("close", []) => Self::Close,
            ("rotate", []) => Self::Rotate,
            ("revoke", &[machine]) => Self::Revoke(machine),
            ("invite", &[code, ttl]) => Self::Invite(code, ttl),
            ("redeem", &[code, machine]) => Self::Redeem(code, machine),
            ("copy-secrets", &[machine]) => Self::CopySecrets(machine),
            ("create-token", &[token]) => Self::CreateToken(token),
            ("revoke-token", &[token]) => Self::RevokeToken(token),
            ("use-token", &[token]) => Self::UseToken(token, false),
            ("use-token-and-release", &[token]) => Self::UseToken(token, true),
            _ => return None,
        })
    }
}

impl fmt::Display for AccessRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Close => f.write_str("close"),
            Self::Rotate => f.write_str("rotate"),
            Self::Revoke(machine) => write!(f, "revoke {machine}"),
            Self::Invite(code, ttl) => write!(f, "invite {code} {ttl}"),
            Self::Redeem(code, machine) => write!(f, "redeem {code} {machine}"),
            Self::CopySecrets(machine) => write!(f, "copy-secrets {machine}"),
            Self::CreateToken(token) => write!(f, "create-token {token}"),
            Self::RevokeToken(token) => write!(f, "revoke-token {token}"),
            Self::UseToken(token, false) => write!(f, "use-token {token}"),
            Self::UseToken(token, true) => write!(f, "use-token-and-release {token}"),
        }
    }
}
