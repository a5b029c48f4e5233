//! Tokens, admissions and invitations.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The kind of a grant. `write` does not include `read`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum Right {
    Read,
    Write,
    Lock,
    Admin,
}

/// One thing that a token allows.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct Grant {
    pub right: Right,
    /// The collection's name, for `read` and `write`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub collection: Option<String>,
    /// The start of the keys, or of the locks' names. Without a prefix, the grant covers all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prefix: Option<String>,
    /// Replaces `prefix` if the start of the keys is not UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prefix_base64: Option<String>,
}

/// A stored token, without its secret text.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct TokenBody {
    pub name: String,
    pub grants: Vec<Grant>,
    /// True if the token may read metrics. Earlier releases would fail on a new kind of grant.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub monitor: bool,
    /// The prefixes of the names of the procedures that the token may call.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub call: Vec<String>,
    pub created: String,
    /// Null if the token never expires.
    pub expires: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct TokensBody {
    pub tokens: Vec<TokenBody>,
    /// True if the peer reached no quorum, so that the list may be stale.
    pub local: bool,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct CreateTokenBody {
    pub name: String,
    #[serde(default)]
    pub grants: Vec<Grant>,
    /// Allows reading metrics.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub monitor: bool,
    /// The prefixes of the names of the procedures that the token may call.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub call: Vec<String>,
    /// A duration such as `30d`. Without it, the token never expires.
    #[serde(default)]
    pub ttl: Option<String>,
}

#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct NewTokenBody {
    /// The bearer token. No later response has it.
    pub token: String,
    /// True for the group's first token, which ends anonymous access.
    pub first: bool,
    #[serde(flatten)]
    pub stored: TokenBody,
}

// The token must not reach a log.
impl fmt::Debug for NewTokenBody {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "NewTokenBody({:?})", self.stored)
    }
}

/// Which peers the group admits.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct AccessBody {
    /// True if only listed peers are admitted.
    pub closed: bool,
    /// True while a rotation of the members' secret is unfinished.
    pub rotating: bool,
    /// True if the peer that was asked has the members' current secret.
    pub has_secret: bool,
    pub peers: Vec<AdmissionBody>,
    pub invitations: Vec<InvitationBody>,
    /// True if the peer reached no quorum, so that the lists may be stale.
    pub local: bool,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct AdmissionBody {
    pub peer: String,
    /// The name that the peer last gave itself as a member.
    pub name: Option<String>,
    /// `member`, `listed` (admitted, but no member now) or `revoked`.
    pub state: String,
    /// The member that listed the peer.
    pub admitted_by: Option<String>,
    /// Whether a member has confirmed the current list and secret. Null for other peers.
    pub up_to_date: Option<bool>,
}

/// The response to a revocation.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct RevocationBody {
    /// The revoked peer.
    pub peer: String,
    /// Its state before this request. Null if the group did not know the key.
    pub was: Option<String>,
    #[serde(flatten)]
    pub access: AccessBody,
}

/// A stored invitation, without its code.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct InvitationBody {
    pub id: String,
    pub expires: String,
    pub reusable: bool,
    /// The peer that has used the invitation.
    pub used_by: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct InviteBody {
    /// A duration such as `30m`. The default is `1h`.
    #[serde(default)]
    pub ttl: Option<String>,
    /// Admits any number of peers until the invitation expires.
    #[serde(default)]
    pub reusable: bool,
}

#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct NewInvitationBody {
    /// The text for `quorate up --invite`. No later response has it.
    pub invitation: String,
    pub id: String,
    pub expires: String,
    pub reusable: bool,
}

// The invitation's code must not reach a log.
impl fmt::Debug for NewInvitationBody {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "NewInvitationBody({})", self.id)
    }
}
