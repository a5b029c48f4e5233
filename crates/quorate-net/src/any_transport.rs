//! [`AnyTransport`], either the QUIC transport or the in-process transport.
//!
//! It is an enum rather than a trait, because there are only two cases and a type parameter would
//! spread to every application handle. The router, addresses and endpoint metrics exist only on
//! [`Transport`].

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_core::{CloseCode, Lane, LinkId, PeerId};

use crate::{
    address::Address,
    link::{LinkPath, LinkStats, SendError},
    memory::MemoryTransport,
    memory_link::LinkEnd,
    transport::{self, TooManyDials, Transport},
};

/// The transport of a peer's links. Clones refer to the same links.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum AnyTransport {
    /// QUIC over an iroh endpoint.
    Endpoint(Transport),
    /// An in-process network.
    Switchboard(MemoryTransport),
}

/// Frames that are sent together when the batch is dropped, as with [`crate::Batch`].
#[derive(Debug)]
#[must_use = "frames are sent through the batch"]
pub struct AnyBatch<'a> {
    link_end: BatchTarget<'a>,
}

#[derive(Debug)]
enum BatchTarget<'a> {
    Endpoint(transport::Batch<'a>),
    Switchboard {
        transport: &'a MemoryTransport,
        /// Links to flush at the end.
        link_ends: Vec<LinkEnd>,
    },
}

impl From<Transport> for AnyTransport {
    fn from(transport: Transport) -> Self {
        Self::Endpoint(transport)
    }
}

impl From<MemoryTransport> for AnyTransport {
    fn from(transport: MemoryTransport) -> Self {
        Self::Switchboard(transport)
    }
}

impl AnyTransport {
    /// Returns this peer's id.
    pub fn peer(&self) -> PeerId {
        match self {
            Self::Endpoint(transport) => transport.peer(),
            Self::Switchboard(transport) => transport.peer(),
        }
    }

    /// Returns this peer's addresses. A peer on an in-process network has none.
    pub fn addresses(&self) -> Vec<Address> {
        match self {
            Self::Endpoint(transport) => transport.addresses(),
            Self::Switchboard(_) => Vec::new(),
        }
    }

    /// Returns the QUIC transport, or `None` on an in-process network.
    pub fn transport(&self) -> Option<&Transport> {
        match self {
            Self::Endpoint(transport) => Some(transport),
            Self::Switchboard(_) => None,
        }
    }

    /// Returns the statistics of every link; see [`Transport::link_stats`].
    pub fn link_stats(&self) -> Vec<LinkStats> {
        match self {
            Self::Endpoint(transport) => transport.link_stats(),
            Self::Switchboard(transport) => transport.link_stats(),
        }
    }

    /// Returns the path of every authenticated link. Links within a process have no path.
    pub fn link_paths(&self) -> Vec<LinkPath> {
        self.transport()
            .map(Transport::link_paths)
            .unwrap_or_default()
    }

    /// Starts to dial a peer; see [`Transport::dial`]. An in-process network needs no addresses.
    ///
    /// # Errors
    /// [`TooManyDials`]; nothing was started.
    pub fn dial(&self, peer: PeerId, addresses: Vec<Address>) -> Result<(), TooManyDials> {
        match self {
            Self::Endpoint(transport) => transport.dial(peer, addresses),
            Self::Switchboard(transport) => transport.dial(peer),
        }
    }

    /// Sends a frame; see [`Transport::send`].
    ///
    /// # Errors
    /// The frame was not queued; see [`SendError`].
    pub fn send(&self, link: LinkId, lane: Lane, frame: Bytes) -> Result<(), SendError> {
        self.batch().send(link, lane, frame)
    }

    /// Starts a batch of frames, which are sent together when the batch is dropped.
    pub fn batch(&self) -> AnyBatch<'_> {
        let link_end = match self {
            Self::Endpoint(transport) => BatchTarget::Endpoint(transport.batch()),
            Self::Switchboard(transport) => BatchTarget::Switchboard {
                transport,
                link_ends: Vec::new(),
            },
        };
        AnyBatch { link_end }
    }

    /// Lifts the limits on unauthenticated peers from a link; see [`Transport::authenticate`].
    pub fn authenticate(&self, link: LinkId) {
        match self {
            Self::Endpoint(transport) => transport.authenticate(link),
            Self::Switchboard(transport) => transport.authenticate(link),
        }
    }

    /// Sends the addresses of other peers over a link; see [`Transport::introduce`].
    pub fn introduce(&self, link: LinkId, peers: &[(PeerId, Vec<Address>)]) {
        match self {
            Self::Endpoint(transport) => transport.introduce(link, peers),
            Self::Switchboard(transport) => transport.introduce(link, peers),
        }
    }

    /// Closes a link; see [`Transport::close`].
    pub fn close(&self, link: LinkId, code: CloseCode, reason: &str) {
        match self {
            Self::Endpoint(transport) => transport.close(link, code, reason),
            Self::Switchboard(transport) => transport.close(link, code, reason),
        }
    }

    /// Closes a link as a network failure would; see [`Transport::abort`].
    pub fn abort(&self, link: LinkId) {
        match self {
            Self::Endpoint(transport) => transport.abort(link),
            Self::Switchboard(transport) => transport.abort(link),
        }
    }

    /// Blocks all links to these peers until the next call; see [`Transport::block_peers`].
    pub fn block_peers(&self, peers: BTreeSet<PeerId>) {
        match self {
            Self::Endpoint(transport) => transport.block_peers(peers),
            Self::Switchboard(transport) => transport.block_peers(peers),
        }
    }

    /// Aborts all links, as a crash would; see [`Transport::crash`].
    pub fn crash(&self) {
        match self {
            Self::Endpoint(transport) => transport.crash(),
            Self::Switchboard(transport) => transport.crash(),
        }
    }

    /// Closes all links gracefully; see [`Transport::shutdown`]. Cancel-safe.
    pub async fn shutdown(&self) {
        match self {
            Self::Endpoint(transport) => transport.shutdown().await,
            Self::Switchboard(transport) => transport.shutdown(),
        }
    }
}

impl AnyBatch<'_> {
    /// As [`AnyTransport::send`], but the frame is sent with the rest of the batch.
    ///
    /// # Errors
    /// The frame was not queued; see [`SendError`].
    pub fn send(&mut self, link: LinkId, lane: Lane, frame: Bytes) -> Result<(), SendError> {
        match &mut self.link_end {
            BatchTarget::Endpoint(batch) => batch.send(link, lane, frame),
            BatchTarget::Switchboard {
                transport,
                link_ends,
            } => {
                let link_end = transport.link_end(link).ok_or(SendError::Down)?;
                if link_end.send(lane, frame)? {
                    link_ends.push(link_end);
                }
                Ok(())
            }
        }
    }
}

impl Drop for AnyBatch<'_> {
    fn drop(&mut self) {
        if let BatchTarget::Switchboard { link_ends, .. } = &self.link_end {
            link_ends.iter().for_each(LinkEnd::flush);
        }
    }
}
