//! [`Connection`], an authenticated connection of one protocol to one peer.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use iroh::endpoint::{self, ConnectionError, VarInt};
use quorate_core::PeerId;

use super::{Protocol, RecvStream, SendStream, StreamError, memory};
use crate::codes;

pub(super) const SHUT_DOWN: &str = "the peer has left the mesh";

/// The only close code. The reason is text.
pub(super) const CLOSED: VarInt = VarInt::from_u32(1);

/// An authenticated connection. It closes when its last clone and its last stream are dropped.
#[derive(Clone, Debug)]
pub struct Connection(Arc<Inner>);

#[derive(Debug)]
pub(super) struct WeakConnection(Weak<Inner>);

#[derive(Debug)]
struct Inner {
    peer: PeerId,
    protocol: Protocol,
    kind: Kind,
}

#[derive(Debug)]
pub(super) enum Kind {
    Quic(endpoint::Connection),
    Memory(memory::End),
}

impl Connection {
    pub(super) fn new(peer: PeerId, protocol: Protocol, kind: Kind) -> Self {
        Self(Arc::new(Inner {
            peer,
            protocol,
            kind,
        }))
    }

    /// Returns the authenticated id of the other peer.
    pub fn peer(&self) -> PeerId {
        self.0.peer
    }

    /// Returns the connection's protocol.
    pub fn protocol(&self) -> Protocol {
        self.0.protocol
    }

    /// Returns QUIC's estimate of the round-trip time, which is zero within a process.
    pub fn rtt(&self) -> Option<Duration> {
        let connection = match &self.0.kind {
            Kind::Quic(connection) => connection,
            Kind::Memory(end) => return Some(end.round_trip()),
        };
        let paths = connection.paths();
        let path = paths.iter().max_by_key(|path| path.is_selected())?;
        Some(path.rtt())
    }

    /// Opens a stream, which the other peer sees at the first write. Only the dialer may open
    /// streams. Waits while [`MESH_STREAMS`](crate::limits::MESH_STREAMS) are open. Cancel-safe.
    ///
    /// # Errors
    /// [`StreamError::Lost`].
    pub async fn open_bi(&self) -> Result<(SendStream, RecvStream), StreamError> {
        match &self.0.kind {
            Kind::Quic(connection) => self.quic_streams(connection.open_bi().await),
            Kind::Memory(end) => Ok(self.memory_streams(end.open().await?)),
        }
    }

    /// Waits for the next stream that the dialer opens. Cancel-safe.
    ///
    /// # Errors
    /// [`StreamError::Lost`].
    pub async fn accept_bi(&self) -> Result<(SendStream, RecvStream), StreamError> {
        match &self.0.kind {
            Kind::Quic(connection) => self.quic_streams(connection.accept_bi().await),
            Kind::Memory(end) => Ok(self.memory_streams(end.accept().await?)),
        }
    }

    /// Closes the connection at once. Data that the other peer has not received is lost.
    pub fn close(&self, reason: &str) {
        match &self.0.kind {
            Kind::Quic(connection) => connection.close(CLOSED, codes::clip(reason)),
            Kind::Memory(end) => end.close(reason),
        }
    }

    /// Returns true if the connection is known to be closed.
    pub fn is_closed(&self) -> bool {
        match &self.0.kind {
            Kind::Quic(connection) => connection.close_reason().is_some(),
            Kind::Memory(end) => end.is_closed(),
        }
    }

    /// Waits until the connection is closed, and returns the reason. Cancel-safe.
    pub async fn closed(&self) -> String {
        match &self.0.kind {
            Kind::Quic(connection) => reason(&connection.closed().await),
            Kind::Memory(end) => end.closed().await,
        }
    }

    /// Returns true if a stream or another clone of this connection exists.
    pub fn is_in_use(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }

    pub(super) fn quic(&self) -> Option<&endpoint::Connection> {
        match &self.0.kind {
            Kind::Quic(connection) => Some(connection),
            Kind::Memory(_) => None,
        }
    }

    pub(super) fn downgrade(&self) -> WeakConnection {
        WeakConnection(Arc::downgrade(&self.0))
    }

    fn quic_streams(
        &self,
        opened: Result<(endpoint::SendStream, endpoint::RecvStream), ConnectionError>,
    ) -> Result<(SendStream, RecvStream), StreamError> {
        let (send, recv) = opened.map_err(|error| StreamError::Lost(reason(&error)))?;
        Ok((SendStream::quic(send, self), RecvStream::quic(recv, self)))
    }

    fn memory_streams(&self, (send, recv): memory::Halves) -> (SendStream, RecvStream) {
        (
            SendStream::memory(send, self),
            RecvStream::memory(recv, self),
        )
    }
}

impl WeakConnection {
    pub(super) fn upgrade(&self) -> Option<Connection> {
        self.0.upgrade().map(Connection)
    }

    pub(super) fn is_alive(&self) -> bool {
        self.0.strong_count() > 0
    }
}

/// Describes why a connection has ended.
pub(super) fn reason(error: &ConnectionError) -> String {
    match error {
        ConnectionError::ApplicationClosed(close) if close.reason.is_empty() => {
            "the peer closed the connection".to_owned()
        }
        // The text comes from another peer, and ends up in logs and on terminals.
        ConnectionError::ApplicationClosed(close) => close.reason.escape_ascii().to_string(),
        ConnectionError::LocallyClosed => "this peer closed the connection".to_owned(),
        error => codes::read(error).1,
    }
}
