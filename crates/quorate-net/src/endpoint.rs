//! [`EndpointOptions`]: an endpoint with a dual-stack socket, relays and address lookups.
//!
//! The endpoint contacts only the servers that its options name. In particular, it resolves names
//! through the system's name servers alone, although iroh would fall back to public resolvers.

#[cfg(feature = "dht-lookup")]
mod dht;
mod lookup;
mod pkarr;
mod relay;

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use iroh::{
    Endpoint,
    dns::DnsResolver,
    endpoint::{BindOpts, Builder},
};

pub use self::{lookup::Lookup, relay::Relay};
use crate::{
    fixed_address,
    limits::PORT_ATTEMPTS,
    presets::{BindError, CongestionControl, Lan, Tuning, bind_with},
};

/// The options of an endpoint that serves only Quorate.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct EndpointOptions {
    /// The UDP address to listen on. `[::]` listens on IPv4 and IPv6 with one port, or on IPv4
    /// alone if the machine has no IPv6. Port 0 picks a free port.
    pub listen: SocketAddr,
    /// QUIC parameters of the links.
    pub tuning: Tuning,
    /// The congestion controller of incoming links.
    pub congestion_control: CongestionControl,
    /// Relay servers. The endpoint stays connected to the nearest one.
    pub relays: Vec<Relay>,
    /// The bearer token for the relays that are given by URL. The public relays never get it.
    pub relay_token: Option<String>,
    /// Services that publish this peer's addresses and resolve those of other peers.
    pub lookups: Vec<Lookup>,
    /// Further addresses at which this peer is reachable, such as a forwarded port.
    pub advertise: Vec<SocketAddr>,
}

/// A string does not name a [`Relay`] or a [`Lookup`].
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("invalid {kind} {text:?}: expected {expected}")]
pub struct OptionError {
    kind: &'static str,
    text: String,
    expected: &'static str,
}

impl EndpointOptions {
    /// Returns options without relays, lookups or advertised addresses.
    pub fn new(listen: SocketAddr, tuning: Tuning) -> Self {
        Self {
            listen,
            tuning,
            congestion_control: CongestionControl::default(),
            relays: Vec::new(),
            relay_token: None,
            lookups: Vec::new(),
            advertise: Vec::new(),
        }
    }

    /// Binds an endpoint whose identity is `secret_key`, with the limits of
    /// [`bind_exclusive`](crate::bind_exclusive). Does not wait for a relay or a lookup.
    ///
    /// # Errors
    /// The port is in use, the address does not belong to this machine, or an option needs a cargo
    /// feature that is off.
    pub async fn bind(&self, secret_key: &[u8; 32]) -> Result<Endpoint, BindError> {
        if self.listen.ip() != Ipv6Addr::UNSPECIFIED || self.listen.port() != 0 {
            return self.bind_port(self.listen.port(), secret_key).await;
        }
        // The kernel picks a free port for one IP version at a time, and another process may take
        // that port before the endpoint does.
        let mut attempts = 1;
        loop {
            let port = free_port().map_err(BindError::new)?;
            match self.bind_port(port, secret_key).await {
                Err(error) if error.is_address_in_use() && attempts < PORT_ATTEMPTS => {
                    attempts += 1;
                }
                bound => return bound,
            }
        }
    }

    async fn bind_port(&self, port: u16, secret_key: &[u8; 32]) -> Result<Endpoint, BindError> {
        let mut builder = self
            .sockets(port)?
            .transport_config(self.tuning.exclusive_quic(self.congestion_control));
        for address in &self.advertise {
            builder = builder.external_addr(*address);
        }
        let resolver = DnsResolver::builder().with_system_defaults();
        builder = builder.dns_resolver(resolver.disable_fallback().build());
        if !self.relays.is_empty() || !self.lookups.is_empty() {
            builder = trust_system_roots(builder);
        }
        builder = relay::configure(builder, self)?;
        builder = lookup::configure(builder, self)?;
        bind_with(builder, secret_key).await
    }

    fn sockets(&self, port: u16) -> Result<Builder, BindError> {
        let on = |listen| {
            let tuning = self.tuning.clone();
            Endpoint::builder(Lan { listen, tuning })
        };
        if self.listen.ip() != Ipv6Addr::UNSPECIFIED {
            return fixed_address::with_spare(on(self.listen), self.listen);
        }
        // A port that is taken in IPv6 is an error, but a kernel without IPv6 is not.
        let has_ipv6 = UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0)).is_ok();
        let options = BindOpts::default().set_is_required(has_ipv6);
        on((Ipv4Addr::UNSPECIFIED, port).into())
            .bind_addr_with_opts((Ipv6Addr::UNSPECIFIED, port), options)
            .map_err(BindError::new)
    }
}

fn free_port() -> std::io::Result<u16> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
    Ok(socket.local_addr()?.port())
}

/// Adds the system's certificate authorities, or those in `SSL_CERT_FILE`, to the built-in ones.
#[cfg(any(feature = "relay", feature = "dns-lookup"))]
fn trust_system_roots(builder: Builder) -> Builder {
    let roots = rustls_native_certs::load_native_certs();
    for error in &roots.errors {
        tracing::warn!(%error, "cannot load a trusted certificate");
    }
    builder.ca_tls_config(iroh::tls::CaTlsConfig::embedded().with_extra_roots(roots.certs))
}

#[cfg(not(any(feature = "relay", feature = "dns-lookup")))]
fn trust_system_roots(builder: Builder) -> Builder {
    builder
}

fn missing_feature(feature: &str) -> BindError {
    BindError::new(format!(
        "this program was built without Quorate's cargo feature `{feature}`"
    ))
}

/// Parses an HTTP or HTTPS URL.
fn http_url(text: &str) -> Option<iroh::RelayUrl> {
    let url: iroh::RelayUrl = text.parse().ok()?;
    matches!(url.scheme(), "http" | "https").then_some(url)
}
