//! An iroh relay on loopback without TLS, for the tests of a page that dials by key. It takes an
//! optional port, and prints its URL.
//!
//! This is an example of the package `quorate-tests`, whose build already contains the server.

use std::{
    env,
    io::{self, Write as _},
    net::Ipv4Addr,
};

use anyhow::Context as _;
use iroh_relay::server::{RelayConfig, Server, ServerConfig};

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let port = env::args().nth(1).map_or(Ok(0), |port| port.parse());
    let mut relay = RelayConfig::new((Ipv4Addr::LOCALHOST, port.context("usage: relay [PORT]")?));
    relay.key_cache_capacity = Some(1024);
    let mut config = ServerConfig::default();
    config.relay = Some(relay);
    let server = Server::spawn(config).await?;
    let address = server.http_addr().context("the relay has no address")?;
    writeln!(io::stdout(), "http://{address}")?;
    std::future::pending().await
}
