//! Access control for the HTTP API.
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

use std::net::IpAddr;

use axum::{
    extract::Request,
    http::{HeaderMap, StatusCode, Uri, header},
    response::{IntoResponse as _, Response},
};
use subtle::ConstantTimeEq as _;

use super::{app::CURSOR, cors, error::ApiError, health, ui};

/// The credentials that a request needs.
#[derive(Debug, Default)]
#[allow(clippy::exhaustive_structs, reason = "unstable")]
pub struct Guard {
    /// The token, if one is needed.
    pub token: Option<String>,
    /// The foreign origins whose pages may call the API, as browsers send them.
    pub origins: Vec<String>,
}

/// How much of its response an admitted request may see.
#[derive(Clone, Copy, Debug)]
pub(super) enum Access {
    Full,
    /// A probe without a token sees only the status code.
    Probe,
    /// A request for the dashboard's files without a token does not see the cursor.
    Page,
}

impl Access {
    pub(super) fn restrict(self, mut response: Response) -> Response {
        match self {
            Self::Full => response,
            Self::Probe => health::bare(response.status()),
            Self::Page => {
                response.headers_mut().remove(CURSOR);
                response
            }
        }
    }
}

impl Guard {
    /// Admits or refuses a request.
    pub(super) fn check(&self, request: &Request) -> Result<Access, ApiError> {
        let (uri, headers) = (request.uri(), request.headers());
        match self.admit(uri, headers) {
            Ok(()) => Ok(Access::Full),
            Err(refused) if refused.status() != StatusCode::UNAUTHORIZED => Err(refused),
            Err(_)
                if health::is_probe(uri.path()) && !headers.contains_key(header::AUTHORIZATION) =>
            {
                Ok(Access::Probe)
            }
            Err(_) if ui::is_page(uri.path()) => Ok(Access::Page),
            Err(refused) => Err(refused),
        }
    }

    /// Returns the response to a request that [`Self::check`] has refused.
    pub(super) fn refusal(refused: ApiError) -> Response {
        let mut response = refused.into_response();
        if response.status() == StatusCode::UNAUTHORIZED {
            let scheme = header::HeaderValue::from_static("Bearer");
            response
                .headers_mut()
                .insert(header::WWW_AUTHENTICATE, scheme);
        }
        response
    }

    fn admit(&self, uri: &Uri, headers: &HeaderMap) -> Result<(), ApiError> {
        if !self.is_same_origin(headers) && cors::allowed(&self.origins, headers).is_none() {
            return Err(forbidden(
                "requests from web pages of another origin are refused",
                "start the peer with --http-allow-origin ORIGIN, or use the dashboard at /ui",
            ));
        }
        let check_host = |host: &str| match self.token {
            Some(_) => Ok(()),
            None => local(host),
        };
        if let Some(authority) = uri.authority() {
            check_host(authority.as_str())?;
        }
        let mut hosts = headers.get_all(header::HOST).iter();
        match (hosts.next(), hosts.next()) {
            (Some(host), None) => check_host(&String::from_utf8_lossy(host.as_bytes()))?,
            (None, _) if uri.authority().is_some() => {}
            _ => {
                return Err(ApiError::malformed(
                    "the request must have exactly one Host header",
                    "set Host to the address that you connected to",
                ));
            }
        }
        self.token(headers)
    }

    /// Returns true unless a page of another origin made the request.
    fn is_same_origin(&self, headers: &HeaderMap) -> bool {
        let host = headers.get(header::HOST).map(|host| host.as_bytes());
        let matches_host = |origin: &header::HeaderValue| {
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

    fn token(&self, headers: &HeaderMap) -> Result<(), ApiError> {
        let Some(token) = &self.token else {
            return Ok(());
        };
        let shown = headers.get(header::AUTHORIZATION);
        let shown = shown.map(|value| value.as_bytes()).unwrap_or_default();
        let shown = match shown.split_at_checked(BEARER.len()) {
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case(BEARER) => rest,
            _ => &[],
        };
        if bool::from(shown.ct_eq(token.as_bytes())) {
            Ok(())
        } else {
            Err(ApiError::new(
                StatusCode::UNAUTHORIZED,
                "unauthorized",
                "the bearer token is missing or wrong",
                "send `Authorization: Bearer TOKEN`, or pass --http-token-file FILE",
            ))
        }
    }
}

const BEARER: &[u8] = b"Bearer ";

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
        "use the address that `quorate up` printed; a peer that is started with \
         --http-token-file accepts any name",
    ))
}

fn forbidden(message: impl Into<String>, hint: impl Into<String>) -> ApiError {
    ApiError::new(StatusCode::FORBIDDEN, "forbidden", message, hint)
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
            guard.token(&headers).is_ok()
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
