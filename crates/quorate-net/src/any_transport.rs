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

/// What carries a peer's links; clones are handles to the same links.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum AnyTransport {
    /// QUIC, over an endpoint of iroh.
    Endpoint(Transport),
    /// The process itself.
    Switchboard(MemoryTransport),
}

/// Frames sent together, as with [`crate::Batch`]; they leave when it is dropped.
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

    /// Returns where this peer can be reached; nowhere but in its process at an in-process network.
    pub fn addresses(&self) -> Vec<Address> {
        match self {
            Self::Endpoint(transport) => transport.addresses(),
            Self::Switchboard(_) => Vec::new(),
        }
    }

    /// Returns the transport, if it is one over an endpoint.
    pub fn transport(&self) -> Option<&Transport> {
        match self {
            Self::Endpoint(transport) => Some(transport),
            Self::Switchboard(_) => None,
        }
    }

    /// Returns how every link does; see [`Transport::link_stats`].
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

    /// Starts to dial a peer; see [`Transport::dial`]. A in-process network needs no addresses.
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

    /// Begins a batch of frames that leave together when it is dropped.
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

    /// Tells a peer where peers can be reached; see [`Transport::introduce`].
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

    /// Closes a link as if the network were gone; see [`Transport::abort`].
    pub fn abort(&self, link: LinkId) {
        match self {
            Self::Endpoint(transport) => transport.abort(link),
            Self::Switchboard(transport) => transport.abort(link),
        }
    }

    /// Allows no links to these peers until it is called again; see [`Transport::bar`].
    pub fn block_peers(&self, peers: BTreeSet<PeerId>) {
        match self {
            Self::Endpoint(transport) => transport.block_peers(peers),
            Self::Switchboard(transport) => transport.block_peers(peers),
        }
    }

    /// Does to all links what the end of the process would; see [`Transport::crash`].
    pub fn crash(&self) {
        match self {
            Self::Endpoint(transport) => transport.crash(),
            Self::Switchboard(transport) => transport.crash(),
        }
    }

    /// Closes all links in good order; see [`Transport::shutdown`]. Cancel-safe.
    pub async fn shutdown(&self) {
        match self {
            Self::Endpoint(transport) => transport.shutdown().await,
            Self::Switchboard(transport) => transport.shutdown(),
        }
    }
}

impl AnyBatch<'_> {
    /// Adds a frame; as [`AnyTransport::send`], but it leaves with the others.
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
