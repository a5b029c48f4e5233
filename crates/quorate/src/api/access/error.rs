//! The errors of access control.

use quorate_core::{MemberError, PeerId};
use quorate_state::access::Refusal;

use crate::limits::{CREDENTIAL, TOKEN_CONTACT};

/// A change of tokens or admission failed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AccessError {
    /// The change is not allowed.
    #[error(transparent)]
    Refused(Refusal),
    /// Members run a release without access control.
    #[error(
        "these members are too old for access control: {}; upgrade them",
        list(peers)
    )]
    TooOld {
        /// The members.
        peers: Vec<PeerId>,
    },
    /// This peer has no link to some members, so their release is unknown.
    #[error(
        "these members are unreachable and may be too old for access control: {}; start or remove \
         them",
        list(peers)
    )]
    Unreachable {
        /// The members.
        peers: Vec<PeerId>,
    },
    /// Members hold upgrades, and the held release has no access control.
    #[error(
        "these members hold upgrades, which rules out access control: {}; restart them without \
         the hold",
        list(peers)
    )]
    Held {
        /// The members.
        peers: Vec<PeerId>,
    },
    /// Some members might not understand [`Grant::Monitor`](crate::access::Grant::Monitor).
    #[error(
        "the grant monitor needs release 0.1.3 or later on every member, but {reason}: {}",
        list(peers)
    )]
    #[non_exhaustive]
    UnsupportedGrant {
        /// The members.
        peers: Vec<PeerId>,
        /// Their problem, and the next step.
        reason: &'static str,
    },
    /// A server makes the change for a client whose token is no longer valid.
    #[error("the caller's token is no longer valid: ask an administrator for a new one")]
    Unauthorized,
    /// The member to revoke could not be removed.
    #[error(transparent)]
    Member(MemberError),
    /// There was no leader or no quorum in time. The change may still take effect.
    #[error("the change timed out (no leader or no quorum) and may still complete: repeat it")]
    Unavailable,
    /// The network is closed on this peer.
    #[error("the network is closed on this peer")]
    Closed,
    /// The group's machine version lacks [`Grant::Call`](crate::access::Grant::Call).
    #[error("the grant call is not available: {reason}")]
    #[non_exhaustive]
    UpgradeRequired {
        /// The members that prevent the upgrade, and the next step.
        reason: String,
    },
    /// The change depends on the time, on which the voters' clocks disagree. Nothing was changed.
    #[error(
        "the voters' clocks disagree, so no expiry can be set or checked: synchronize them with \
         NTP, and start any missing voter"
    )]
    NoAgreedTime,
}

fn list(peers: &[PeerId]) -> String {
    Vec::from_iter(peers.iter().map(PeerId::short)).join(", ")
}

/// A token is not accepted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TokenError {
    /// This peer has no record of the token. [`super::Access::sync`] fetches a recent one.
    #[error("the token is unknown or was revoked: ask an administrator for a new one")]
    Unknown,
    /// The token has expired.
    #[error("the token has expired: ask an administrator for a new one")]
    Expired,
    /// This peer may have missed a revocation, so it accepts no token.
    #[error(
        "this peer cannot check tokens, because it has not caught up with a leader in the last \
         {} s: use another peer",
        TOKEN_CONTACT.as_secs()
    )]
    OutOfContact,
    /// The token has expired by one voter's clock, but not by another's, and no majority of the
    /// voters agrees on the time.
    #[error(
        "this peer cannot tell whether the token has expired, because the voters' clocks \
         disagree: use another peer, and synchronize the clocks with NTP"
    )]
    NoAgreedTime,
}

/// An invitation could not be redeemed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RedeemError {
    /// The member refused, for this reason. Control characters in it are escaped.
    #[error("the member refused the invitation: {0}")]
    Refused(String),
    /// The member did not decide in time. The invitation can be redeemed again with the same key.
    #[error(
        "the inviting member did not answer in time: check that it is running, is reachable and \
         has a quorum, and try again"
    )]
    Unreachable,
    /// The invitation is for another network.
    #[error("the invitation is for the network {invitation:?}: start the peer with that name")]
    OtherNetwork {
        /// The name in the invitation.
        invitation: String,
    },
    /// The credential and the group's name do not fit into a request.
    #[error("the credential and the group's name exceed {CREDENTIAL} bytes: use a shorter one")]
    TooLarge,
    /// The network is closed on this peer.
    #[error("the network is closed on this peer")]
    Closed,
}
