//! The checks of a request's origin, host and token.
//!
//! The API listens on the machine on which its users' browsers run. Any web page can make a browser
//! send requests to 127.0.0.1. With DNS rebinding, the page can also read the responses. The guard
//! refuses both attacks. A cross-origin request has an `Origin` that differs from `Host`, and DNS
//! rebinding leaves the attacker's name in `Host`. Only `localhost` and IP addresses count as names
//! of this machine. The operator can list foreign origins that are admitted.
//!
//! A server that other machines can reach needs a token, which is compared in constant time. A page
//! cannot know the token, so a peer that has one accepts any `Host`, such as a service name or a
//! proxy's.
//!
//! Load balancers and orchestrators have no token. The probe routes answer them with a status code
//! and nothing else. The dashboard's files need no token either, because the page asks for it.

use std::sync::Arc;
use std::{fmt, net::IpAddr};

use axum::http::{HeaderMap, HeaderValue, StatusCode, Uri, header};
use quorate::access::{Access, Token, TokenError};
use subtle::ConstantTimeEq as _;

use crate::{
    auth::{audit::Audit, cors, proxy::TrustedProxy},
    base::{error::ApiError, limits::AUDIT_SECRET_BYTES},
    peer::urls::MemberOrigins,
};

/// The credentials that a request needs, and the log of its use of them.
#[derive(Clone, Default)]
#[allow(clippy::exhaustive_structs, reason = "unstable")]
pub struct Guard {
    /// The administrator's token. With it, every request needs a token.
    pub token: Option<String>,
    /// Another token of the administrator, which leaves the checks of `Host` as they are.
    pub local_token: Option<String>,
    /// The foreign origins whose pages may call the API, as browsers send them.
    pub origins: Vec<String>,
    /// The origins of the members' own pages, which may call the API too.
    pub member_origins: Option<Arc<MemberOrigins>>,
    /// The proxies whose `X-Forwarded-For` names the client.
    pub proxies: Vec<TrustedProxy>,
    /// The log that gets a line for every request.
    pub audit: Option<Arc<Audit>>,
}

// This implementation leaves out the tokens.
impl fmt::Debug for Guard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Guard")
            .field("origins", &self.origins)
            .finish_non_exhaustive()
    }
}

/// Why a request's token does not admit it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum TokenFailure {
    /// The request has no token, and the peer has one of its own.
    Missing,
    /// The request has no token, and the group has stored tokens.
    Required,
    /// The token is not the administrator's, and lacks the form of a stored one.
    Wrong,
    Unknown,
    Expired,
    OutOfContact,
    NoAgreedTime,
}

impl From<TokenError> for TokenFailure {
    fn from(error: TokenError) -> Self {
        match error {
            TokenError::Expired => Self::Expired,
            TokenError::OutOfContact => Self::OutOfContact,
            TokenError::NoAgreedTime => Self::NoAgreedTime,
            _ => Self::Unknown,
        }
    }
}

impl From<TokenFailure> for ApiError {
    fn from(failure: TokenFailure) -> Self {
        const SEND: &str = "send `Authorization: Bearer TOKEN`, or pass --http-token-file FILE";
        const RENEW: &str = "ask an administrator for a new one from `quorate token create`";
        let (message, hint) = match failure {
            TokenFailure::Missing | TokenFailure::Wrong => {
                ("the bearer token is missing or wrong", SEND)
            }
            TokenFailure::Required => (
                "the bearer token is missing, and this group requires one",
                "send `Authorization: Bearer TOKEN`, or pass --http-token-file FILE; the \
                 administrator's is the file admin-token in the peer's data directory",
            ),
            TokenFailure::Unknown => ("the bearer token is unknown or was revoked", RENEW),
            TokenFailure::Expired => ("the bearer token has expired", RENEW),
            TokenFailure::OutOfContact => {
                return Self::new(
                    StatusCode::SERVICE_UNAVAILABLE,
                    "out_of_contact",
                    "this peer has no contact with a leader, is still catching up or has a full \
                     disk, so it cannot tell whether the token is valid: nothing was changed",
                    "ask another peer, or use the administrator's token",
                );
            }
            TokenFailure::NoAgreedTime => {
                return Self::new(
                    StatusCode::SERVICE_UNAVAILABLE,
                    "no_agreed_time",
                    "the voters' clocks disagree, so this peer can neither set nor check an \
                     expiry: nothing was changed",
                    "synchronize the voters' clocks with NTP, and start any missing voter",
                );
            }
        };
        Self::new(StatusCode::UNAUTHORIZED, "unauthorized", message, hint)
    }
}

impl Guard {
    /// Returns the request's origin if its pages may call the API.
    pub(crate) fn allowed_origin<'a>(&self, headers: &'a HeaderMap) -> Option<&'a HeaderValue> {
        cors::allowed(&self.origins, headers).or_else(|| {
            let members = self.member_origins.as_ref()?;
            let origin = headers.get(header::ORIGIN)?;
            members.contains(origin.to_str().ok()?).then_some(origin)
        })
    }

    /// Refuses a request from a foreign page, or for a foreign name.
    pub(crate) fn check_origin(&self, uri: &Uri, headers: &HeaderMap) -> Result<(), ApiError> {
        if !self.is_same_origin(headers) && self.allowed_origin(headers).is_none() {
            return Err(forbidden(
                "requests from web pages of another origin are refused",
                "start the peer with --http-allow-origin ORIGIN, or use the dashboard at /ui",
            ));
        }
        let check_host = |host: &[u8]| match self.token {
            Some(_) => Ok(()),
            None if is_usual_host(host) => Ok(()),
            None => local(
                &str::from_utf8(host).map_or_else(|_| String::from_utf8_lossy(host), Into::into),
            ),
        };
        if let Some(authority) = uri.authority() {
            check_host(authority.as_str().as_bytes())?;
        }
        let mut hosts = headers.get_all(header::HOST).iter();
        match (hosts.next(), hosts.next()) {
            (Some(host), None) => check_host(host.as_bytes())?,
            (None, _) if uri.authority().is_some() => {}
            _ => {
                return Err(ApiError::malformed(
                    "the request must have exactly one Host header",
                    "set Host to the address that you connected to",
                ));
            }
        }
        Ok(())
    }

    /// Returns true unless a page of another origin made the request.
    fn is_same_origin(&self, headers: &HeaderMap) -> bool {
        if !headers.contains_key(header::ORIGIN) {
            return true;
        }
        let host = headers.get(header::HOST).map(|host| host.as_bytes());
        let matches_host = |origin: &HeaderValue| {
            let origin = origin.as_bytes();
            let authority = origin.strip_prefix(b"http://");
            let authority = authority.or_else(|| origin.strip_prefix(b"https://"));
            authority
                .zip(host)
                .is_some_and(|(one, other)| one.eq_ignore_ascii_case(other))
        };
        // A proxy may rewrite `Host`, but no page can forge this header. Without a token, the
        // rewritten `Host` would also hide DNS rebinding.
        let site = headers.get("sec-fetch-site");
        let through_proxy = self.token.is_some() && site.is_some_and(|it| it == "same-origin");
        through_proxy || headers.get_all(header::ORIGIN).iter().all(matches_host)
    }

    /// Returns true if `name` could be a token, an invitation or a key.
    pub(crate) fn may_be_secret(&self, name: &[u8]) -> bool {
        // Every credential that Quorate generates is long. An operator's token may be short.
        name.len() >= AUDIT_SECRET_BYTES || self.has_token(&String::from_utf8_lossy(name))
    }

    /// Returns true if `text` contains an administrator's token, or the form of a stored one.
    pub(crate) fn has_token(&self, text: &str) -> bool {
        let is_random = |it: &str| {
            let start = it.as_bytes().get(..AUDIT_SECRET_BYTES);
            start.is_some_and(|it| it.iter().all(u8::is_ascii_alphanumeric))
        };
        let mut own = self.token.iter().chain(&self.local_token);
        text.split(STORED).skip(1).any(is_random) || own.any(|token| text.contains(token))
    }

    /// Like [`Self::identify`], but refuses the rights that exist only on the peer's own machine:
    /// anonymous access and the local token.
    pub(crate) fn identify_remote(
        &self,
        headers: &HeaderMap,
        access: Option<&Access>,
    ) -> Result<Identity, TokenFailure> {
        let token = self.token.clone();
        let remote = Self {
            token,
            ..Self::default()
        };
        match remote.identify(headers, access) {
            Ok(Identity::Anonymous) | Err(TokenFailure::Required) => Err(TokenFailure::Missing),
            identified => identified,
        }
    }

    /// Finds the sender by its token, among the peer's own and those in `access`.
    pub(crate) fn identify(
        &self,
        headers: &HeaderMap,
        access: Option<&Access>,
    ) -> Result<Identity, TokenFailure> {
        let header = headers.get(header::AUTHORIZATION);
        let shown = bearer(header);
        let mut own = self.token.iter().chain(&self.local_token);
        if own.any(|token| !shown.is_empty() && bool::from(shown.ct_eq(token.as_bytes()))) {
            return Ok(Identity::Administrator);
        }
        // A stored token never falls back to the rights of an anonymous caller.
        if let (Some(access), Ok(text)) = (access, str::from_utf8(shown))
            && text.starts_with(STORED)
        {
            let (token, text) = (access.authenticate(text)?, text.to_owned());
            return Ok(Identity::Stored { token, text });
        }
        match (&self.token, header) {
            (None, _) if !access.is_some_and(Access::requires_tokens) => Ok(Identity::Anonymous),
            (None, None) => Err(TokenFailure::Required),
            (Some(_), None) => Err(TokenFailure::Missing),
            (_, Some(_)) => Err(TokenFailure::Wrong),
        }
    }
}

/// The start of every stored token.
const STORED: &str = "qt_";

const BEARER: &[u8] = b"Bearer ";

/// Returns the token of an `Authorization` header, or nothing.
pub(crate) fn bearer(header: Option<&HeaderValue>) -> &[u8] {
    let shown = header.map(HeaderValue::as_bytes).unwrap_or_default();
    match shown.split_at_checked(BEARER.len()) {
        Some((scheme, rest)) if scheme.eq_ignore_ascii_case(BEARER) => rest,
        _ => &[],
    }
}

/// Recognizes the address that a server prints, at a tenth of the cost of parsing it.
fn is_usual_host(host: &[u8]) -> bool {
    let port = host.strip_prefix(b"127.0.0.1:");
    port.is_some_and(|port| port.iter().all(u8::is_ascii_digit))
}

/// Checks that a host, with or without a port, is a name of this machine.
fn local(host: &str) -> Result<(), ApiError> {
    let name = match host.strip_prefix('[') {
        Some(rest) => rest.split_once(']').map_or(rest, |(name, _)| name),
        None => host.rsplit_once(':').map_or(host, |(name, _)| name),
    };
    if name.eq_ignore_ascii_case("localhost") || name.parse::<IpAddr>().is_ok() {
        return Ok(());
    }
    Err(forbidden(
        format!("the Host {host:?} is neither localhost nor an IP address"),
        "use the address that the server printed; a peer that is started with \
         --http-token-file accepts any name",
    ))
}

fn forbidden(message: impl Into<String>, hint: impl Into<String>) -> ApiError {
    ApiError::new(StatusCode::FORBIDDEN, "forbidden", message, hint)
}

/// What a request's credentials have proved.
#[derive(Clone)]
pub(crate) enum Identity {
    /// The request has the peer's own token.
    Administrator,
    /// The peer has no token of its own, so the caller is an administrator until the group has one.
    Anonymous,
    Stored {
        token: Token,
        text: String,
    },
    /// A probe or a request for the dashboard's files, without a token.
    Guest,
    /// The request is routed only to find its action for the audit log.
    Refused,
}

impl Identity {
    /// Returns the name in the audit log. The parentheses set it apart from a token's name.
    pub(crate) fn principal(&self) -> Option<&str> {
        match self {
            Self::Administrator => Some("(administrator)"),
            Self::Anonymous => Some("(anonymous)"),
            Self::Stored { token, .. } => Some(&token.name),
            Self::Guest | Self::Refused => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_addresses_and_localhost_are_names_of_this_machine() {
        for host in [
            "127.0.0.1",
            "127.0.0.1:80",
            "[::1]",
            "[::1]:80",
            "LocalHost:9",
        ] {
            assert!(local(host).is_ok(), "{host}");
        }
        for host in [
            "evil.example",
            "evil.example:80",
            "localhost.evil.example",
            "",
            ":80",
        ] {
            assert!(local(host).is_err(), "{host}");
        }
        assert!(is_usual_host(b"127.0.0.1:8080"));
        assert!(!is_usual_host(b"127.0.0.1:80.evil.example:80"));
    }

    #[test]
    fn a_token_must_be_shown_whole() {
        let guard = Guard {
            token: Some("s3cret".to_owned()),
            ..Guard::default()
        };
        let admit = |shown: Option<&str>| {
            let mut headers = HeaderMap::new();
            if let Some(shown) = shown {
                headers.insert(header::AUTHORIZATION, shown.parse().unwrap());
            }
            guard.identify(&headers, None).is_ok()
        };
        assert!(admit(Some("Bearer s3cret")));
        assert!(admit(Some("bearer s3cret")));
        for wrong in [
            "",
            "s3cret",
            "Bearer",
            "Bearer s3cre",
            "Bearer s3crets",
            "Basic s3cret",
        ] {
            assert!(!admit(Some(wrong)), "{wrong}");
        }
        assert!(!admit(None));
    }
}
