//! What a route requires of its caller.
//!
//! A route can only be registered with an [`Action`]. The keys in a body are checked by the one
//! function that parses each kind of element.

use axum::{
    extract::Request,
    http::{HeaderMap, Uri, header},
};

use crate::{
    auth::{
        caller::Caller,
        rights::{Right, Usage},
    },
    base::{
        blob::KV,
        error::ApiError,
        params::{self, Params},
    },
};

/// The access policy of a route with one method.
#[derive(Clone, Copy)]
pub(crate) struct Action {
    /// The name in the audit log.
    pub(crate) name: &'static str,
    pub(crate) needs: Needs,
    pub(crate) is_diagnostic: bool,
}

impl Action {
    pub(crate) const fn new(name: &'static str, needs: Needs) -> Self {
        Self {
            name,
            needs,
            is_diagnostic: false,
        }
    }

    /// Returns an action that neither shows data nor changes the group. Operators need those on a
    /// peer that has not caught up, and so cannot know yet whether tokens are required.
    pub(crate) const fn diagnostic(name: &'static str, needs: Needs) -> Self {
        Self {
            name,
            needs,
            is_diagnostic: true,
        }
    }
}

/// The rights that a route needs, as far as the head of a request tells.
#[derive(Clone, Copy)]
pub(crate) enum Needs {
    /// Not even a token.
    Nothing,
    /// A valid token with any grants.
    AnyToken,
    /// The handler checks each element: of a body before it writes, of a list before it responds.
    PerElement,
    Admin,
    /// As `Admin`. The audit log gets the last segment of the path if the request succeeds.
    AdminOfName,
    ReadKey,
    /// Also the right to read the key, if the request has a precondition.
    WriteKey,
    /// Both rights on the key before `/cas`.
    SwapKey,
    /// A right on the parameter `prefix`.
    Prefix(Usage),
    Lock,
    Election,
    AllLocks,
    /// The right to have leases. The id of a lease proves who owns it.
    Leases,
    Custom(fn(&Uri, &Caller) -> Result<(), ApiError>),
}

impl Needs {
    /// Fails unless `caller` has these rights for `request`.
    pub(crate) fn check(self, request: &Request, caller: &Caller) -> Result<(), ApiError> {
        let (uri, headers) = (request.uri(), request.headers());
        let kv = |usage, key: &[u8]| caller.require(Right::Keys(usage, KV, key));
        let lock = |head| caller.require(Right::Lock(&params::path_part(uri, head, "")?));
        match self {
            Self::Nothing | Self::AnyToken | Self::PerElement => Ok(()),
            Self::Admin => caller.require(Right::Admin),
            Self::AdminOfName => {
                if let Some(trail) = caller.trail() {
                    trail.add_unverified(uri.path().rsplit('/').next().map(str::as_bytes));
                }
                caller.require(Right::Admin)
            }
            Self::ReadKey => kv(Usage::Read, &params::key(uri, "")?),
            Self::WriteKey if is_conditional(headers) => kv(Usage::Both, &params::key(uri, "")?),
            Self::WriteKey => kv(Usage::Write, &params::key(uri, "")?),
            Self::SwapKey => kv(Usage::Both, &params::key(uri, "/cas")?),
            Self::Prefix(usage) => {
                let params = Params::unchecked(uri);
                kv(usage, params.bytes("prefix").unwrap_or_default())
            }
            Self::Lock => lock("/v1/locks/"),
            Self::Election => lock("/v1/elections/"),
            Self::AllLocks => caller.require(Right::Lock(b"")),
            Self::Leases => caller.require(Right::Leases),
            Self::Custom(check) => check(uri, caller),
        }
    }
}

fn is_conditional(headers: &HeaderMap) -> bool {
    headers.contains_key(header::IF_MATCH) || headers.contains_key(header::IF_NONE_MATCH)
}
