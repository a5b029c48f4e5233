//! A relay on loopback.
//!
//! A network of `mosaik` is built only once its endpoint has a relay. The public ones would do, but
//! what is measured must not leave the machine. No measured traffic of `mosaik` goes through the
//! relay, because its peers tell each other their addresses.

use std::net::Ipv4Addr;

use anyhow::Context as _;
use iroh_relay::server::{RelayConfig, Server, ServerConfig};
use mosaik::iroh::RelayMode;

/// A relay that ends when it is dropped.
pub(crate) struct Relay {
    server: Server,
}

impl Relay {
    /// Starts a relay without TLS on a free port.
    pub(crate) async fn start() -> anyhow::Result<Self> {
        let mut config = ServerConfig::default();
        config.relay = Some(RelayConfig::new((Ipv4Addr::LOCALHOST, 0)));
        Ok(Self {
            server: Server::spawn(config).await?,
        })
    }

    /// Returns what an endpoint is told to use this relay and no other.
    pub(crate) fn mode(&self) -> anyhow::Result<RelayMode> {
        Ok(RelayMode::custom([self.url()?.parse()?]))
    }

    fn url(&self) -> anyhow::Result<String> {
        let address = self.server.http_addr();
        let address = address.context("the relay has no address")?;
        Ok(format!("http://{address}"))
    }
}

/// Starts a relay, prints its URL, and serves until the process is killed.
pub(crate) async fn serve() -> anyhow::Result<()> {
    let relay = Relay::start().await?;
    println!("{}", relay.url()?);
    std::future::pending().await
}
