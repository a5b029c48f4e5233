//! Simulated TCP, for a program's own servers and clients.
//!
//! The streams implement tokio's I/O traits, so hyper can serve or call over them.

use std::{io, net::Ipv4Addr};

use quorate_env::unstable::{self as env, Host as _};
use tokio::io::{AsyncRead, AsyncWrite};

use crate::Host;

/// A port that [`Host::listen`] has bound. Dropping it frees the port.
#[derive(Debug)]
pub struct Listener(env::Listener);

impl Host {
    /// Binds a port on all addresses of this host.
    ///
    /// # Errors
    /// The port is in use.
    pub fn listen(&self, port: u16) -> io::Result<Listener> {
        self.boot
            .listen((Ipv4Addr::UNSPECIFIED, port).into())
            .map(Listener)
    }

    /// Connects to a port of the host with this name or address. Has no timeout. Cancel-safe.
    ///
    /// # Errors
    /// There is no such host, or nothing listens on the port.
    pub async fn connect(
        &self,
        host: &str,
        port: u16,
    ) -> io::Result<impl AsyncRead + AsyncWrite + Send + Unpin + use<>> {
        Ok(self.boot.dial(host, port).await?.0)
    }
}

impl Listener {
    /// Waits for the next connection. Cancel-safe.
    ///
    /// # Errors
    /// The run has ended.
    pub async fn accept(
        &mut self,
    ) -> io::Result<impl AsyncRead + AsyncWrite + Send + Unpin + use<>> {
        let accepted = self.0.connections.recv().await;
        Ok(accepted.ok_or(io::ErrorKind::NotConnected)?.stream)
    }
}
