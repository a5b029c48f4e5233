//! The address of a client behind a reverse proxy.
//!
//! Any client can send `X-Forwarded-For`, and each proxy appends the address that it saw. The
//! header is therefore read from its end, and only as far as trusted proxies have written it.

use std::net::{IpAddr, SocketAddr};

use axum::{extract::Request, http::HeaderMap};
use ipnet::IpNet;

use crate::base::connection::Origin;

/// The addresses of trusted reverse proxies: one address, or a network.
#[derive(Clone, Copy, Debug)]
pub struct TrustedProxy(IpNet);

/// Parses an IP address, or a network such as `10.0.0.0/8`.
///
/// # Errors
/// The expected form.
pub fn trusted_proxy(text: &str) -> Result<TrustedProxy, String> {
    let address = text.parse().map(|it: IpAddr| it.to_canonical().into());
    let network = address.or_else(|_| text.parse()).map(TrustedProxy);
    network.map_err(|_| "expected an IP address, or a network such as 10.0.0.0/8".to_owned())
}

/// Where a request has come from.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Source {
    pub(crate) client: Option<IpAddr>,
    /// The address of the connection, if that is a proxy which has named the client.
    pub(crate) proxy: Option<IpAddr>,
}

impl Source {
    pub(crate) fn of(request: &Request, origin: Option<&Origin>, trusted: &[TrustedProxy]) -> Self {
        let direct = origin.and_then(Origin::source);
        // A client that dials by key writes all of its headers itself.
        let tcp = direct.filter(|_| matches!(origin, Some(Origin::Tcp(_))));
        let forwarded = tcp.and_then(|it| forwarded(it, request.headers(), trusted));
        Self {
            client: forwarded.or(direct),
            proxy: forwarded.and(direct),
        }
    }
}

fn forwarded(direct: IpAddr, headers: &HeaderMap, trusted: &[TrustedProxy]) -> Option<IpAddr> {
    let is_trusted = |address: IpAddr| trusted.iter().any(|it| it.0.contains(&address));
    if !is_trusted(direct) {
        return None;
    }
    let values = headers.get_all("x-forwarded-for").iter().rev();
    let hops = values.flat_map(|it| it.as_bytes().rsplit(|byte| *byte == b','));
    let mut client = None;
    for hop in hops.map_while(address) {
        client = Some(hop);
        if !is_trusted(hop) {
            break;
        }
    }
    client
}

/// Some proxies add the client's port.
fn address(hop: &[u8]) -> Option<IpAddr> {
    let text = str::from_utf8(hop).ok()?.trim();
    let with_port = |_| text.parse().map(|it: SocketAddr| it.ip());
    let address = text.trim_matches(['[', ']']).parse().or_else(with_port);
    Some(address.ok()?.to_canonical())
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;

    use super::*;

    #[test]
    fn the_client_is_the_last_address_that_is_no_trusted_proxy() {
        let trusted = ["10.0.0.0/8", "::1"].map(|it| trusted_proxy(it).unwrap());
        let cases: [(_, &[&[u8]], _); 9] = [
            ("192.0.2.1", &[b"192.0.2.7"], None),
            ("10.0.0.1", &[], None),
            ("10.0.0.1", &[b"192.0.2.7, unknown"], None),
            ("10.0.0.1", &[b"10.0.0.3"], Some("10.0.0.3")),
            ("::1", &[b"192.0.2.6, 192.0.2.7"], Some("192.0.2.7")),
            ("::1", &[b"192.0.2.6", b"192.0.2.7,::1"], Some("192.0.2.7")),
            ("::1", &[b"\xff, 192.0.2.7:80"], Some("192.0.2.7")),
            ("::1", &[b"[2001:db8::1]:80"], Some("2001:db8::1")),
            ("::1", &[b"::ffff:192.0.2.7"], Some("192.0.2.7")),
        ];
        for (direct, values, expected) in cases {
            let mut headers = HeaderMap::new();
            for value in values {
                headers.append("x-forwarded-for", HeaderValue::from_bytes(value).unwrap());
            }
            let client = forwarded(direct.parse().unwrap(), &headers, &trusted);
            assert_eq!(client, expected.map(|it| it.parse().unwrap()), "{values:?}");
        }
        assert!(trusted_proxy("proxy.example").is_err());
    }
}
