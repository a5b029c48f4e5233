//! The notes in a peer's rendezvous record, by which `quorate status` and the other commands find
//! its server.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use quorate::NetworkBuilder;

use crate::serve::tls::Tls;

/// The note that holds the server's address.
pub const HTTP_NOTE: &str = "http";

/// The note that holds the name of the served group.
pub const GROUP_NOTE: &str = "group";

/// The note that the administrator's token is in the peer's data directory, if it has one.
pub const LOCAL_TOKEN_NOTE: &str = "admin-token-in-directory";

/// The note that holds the fingerprint of the server's TLS certificate.
pub const CERTIFICATE_NOTE: &str = "http-certificate";

/// Tells the clients on this machine where the peer serves HTTP, and with which certificate.
pub(super) fn note_http(
    builder: NetworkBuilder,
    http: SocketAddr,
    tls: Option<&Tls>,
) -> NetworkBuilder {
    let http = reachable(http);
    match tls {
        Some(tls) => builder
            .note(HTTP_NOTE, &format!("https://{http}"))
            .note(CERTIFICATE_NOTE, &tls.fingerprint),
        None => builder.note(HTTP_NOTE, &http.to_string()),
    }
}

/// Returns the address at which this machine reaches a listener that is bound to `address`.
pub(crate) fn reachable(mut address: SocketAddr) -> SocketAddr {
    if address.ip().is_unspecified() {
        address.set_ip(match address {
            SocketAddr::V4(_) => Ipv4Addr::LOCALHOST.into(),
            SocketAddr::V6(_) => Ipv6Addr::LOCALHOST.into(),
        });
    }
    address
}
