//! What a route requires of its caller.
//!
//! A route can only be registered with an [`Action`]. The keys in a body are checked by the one
//! function that parses each kind of element.

use axum::{extract::Request, http::Uri};
use percent_encoding::percent_decode_str;
use quorate::{ClientId, access::Grant};

use crate::{
    auth::{
        audit::record::Trail,
        caller::Caller,
        rights::{Right, Usage, missing_right},
    },
    base::{
        blob::KV,
        error::ApiError,
        fields::Fields,
        params::{self, Params},
        parse,
    },
};

/// The access policy of a route with one method.
#[derive(Clone, Copy)]
pub(crate) struct Action {
    /// The name in the audit log.
    pub(crate) name: &'static str,
    pub(crate) needs: Needs,
    pub(crate) is_diagnostic: bool,
    /// Whether the action only reads, whatever its method is.
    pub(crate) is_read: bool,
}

impl Action {
    pub(crate) const fn new(name: &'static str, needs: Needs) -> Self {
        Self {
            name,
            needs,
            is_diagnostic: false,
            is_read: false,
        }
    }

    /// Returns an action that only reads, even if it is a POST because it needs a body.
    pub(crate) const fn read(name: &'static str, needs: Needs) -> Self {
        Self {
            is_read: true,
            ..Self::new(name, needs)
        }
    }

    /// Returns an action that neither shows data nor changes the group. Operators need those on a
    /// peer that has not caught up, and so cannot know yet whether tokens are required.
    pub(crate) const fn diagnostic(name: &'static str, needs: Needs) -> Self {
        Self {
            is_diagnostic: true,
            ..Self::new(name, needs)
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
    /// A token that may do more than monitor.
    Data,
    /// As `Data`. The handler checks each element: of a body before it writes, of a list before it
    /// responds.
    PerElement,
    Monitor,
    Admin,
    /// As `Admin`. The audit log gets the last segment of the path.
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
        let grant = |right, gives: fn(&Grant) -> bool| match caller.grants().iter().any(gives) {
            true => Ok(()),
            false => Err(missing_right(
                caller.identity().principal().unwrap_or_default(),
                right,
            )),
        };
        if let Some(trail) = caller.trail() {
            self.note_path(uri.path(), trail);
        }
        match self {
            Self::Nothing | Self::AnyToken => Ok(()),
            Self::Data | Self::PerElement => {
                grant("read, write or lock", |it| *it != Grant::Monitor)
            }
            Self::Monitor => grant("monitor", |it| matches!(it, Grant::Monitor | Grant::Admin)),
            Self::Admin | Self::AdminOfName => caller.require(Right::Admin),
            Self::ReadKey | Self::WriteKey => {
                kv(self.key_usage(&Fields::of(headers)), &params::key(uri, "")?)
            }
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

    /// Returns what an operation with `ReadKey` or `WriteKey` does with its key.
    pub(crate) fn key_usage(self, fields: &Fields<'_>) -> Usage {
        match self {
            Self::ReadKey => Usage::Read,
            _ if fields.is_conditional() => Usage::Both,
            _ => Usage::Write,
        }
    }

    /// Adds the name in `path` to the audit log, or the id of a lease or a client without its tag.
    fn note_path(self, path: &str, trail: &Trail) {
        let path = percent_decode_str(path).decode_utf8_lossy();
        let id = |head, ends: &[char]| path.strip_prefix(head)?.split(ends).next();
        let lease = id("/v1/leases/", &['-', '/']).filter(|it| parse::lease(it).is_ok());
        let client = id("/v1/clients/", &['-']).filter(|it| it.parse::<ClientId>().is_ok());
        if let Some(id) = lease.or(client) {
            trail.add(None, Some(id.as_bytes()));
        } else if let (Self::AdminOfName, Some(name)) = (self, path.splitn(5, '/').nth(4)) {
            trail.add_unverified(name.as_bytes());
        }
    }
}
