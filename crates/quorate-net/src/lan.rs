//! [`LanDiscovery`], which finds peers on the local network through mDNS and DNS-SD.
//!
//! Every peer announces its id and addresses under one service name, with one tag per group key. A
//! tag is a keyed hash of the network, the id and the addresses. It reveals neither the key nor the
//! network's name, and it is valid for no other id or address. Only a peer with a valid tag is
//! reported. Other peers are counted in a small table of their own.
//!
//! The responder is Quorate's own, because three properties must hold whatever the LAN sends: a tag
//! is checked before anything is stored, other peers cannot delay an announcement, and
//! every interface is used, also on a host without a default route.

#[cfg(feature = "mdns")]
mod announcement;
#[cfg(feature = "mdns")]
mod codec;
#[cfg(feature = "mdns")]
pub(crate) mod name;
#[cfg(feature = "mdns")]
mod records;
#[cfg(feature = "mdns")]
mod responder;
#[cfg(feature = "mdns")]
mod schedule;
#[cfg(feature = "mdns")]
mod sockets;
#[cfg(feature = "mdns")]
mod table;

use std::{
    pin::Pin,
    task::{Context, Poll},
};

use futures::Stream;
use quorate_core::{GroupKey, NetworkId, PeerId};
use tokio::sync::{mpsc, watch};

use crate::{address::Address, limits::LAN_KEYS, transport::Transport};

/// Announces a peer on every multicast interface that it listens on, and finds the peers that share
/// one of its group keys. Dropping it stops both.
#[derive(Debug)]
pub struct LanDiscovery {
    keys: watch::Sender<Keys>,
    report: watch::Receiver<Report>,
}

/// The state that the responder publishes.
#[derive(Debug, Default)]
struct Report {
    status: LanStatus,
    failure: Option<String>,
}

/// The keys that a peer announces.
#[derive(Clone, Debug, Default)]
struct Keys {
    groups: Vec<GroupKey>,
    #[cfg_attr(not(feature = "mdns"), allow(dead_code))]
    mesh: Option<GroupKey>,
}

/// A change among the peers on the LAN that share a group key with this peer.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum LanEvent {
    /// A peer has appeared, or its addresses have changed.
    Found {
        /// The peer, which is never this one.
        peer: PeerId,
        /// All of its announced addresses.
        addresses: Vec<Address>,
    },
    /// A peer has been silent for [`LAN_EXPIRY`](crate::limits::LAN_EXPIRY).
    Lost {
        /// The peer.
        peer: PeerId,
    },
    /// Like [`Self::Found`], for a peer that shares the mesh key and no group key.
    FoundInMesh {
        /// The peer, which is never this one.
        peer: PeerId,
        /// All of its announced addresses.
        addresses: Vec<Address>,
    },
}

/// The events of a [`LanDiscovery`]. A slow reader delays events and does not delay announcements.
#[derive(Debug)]
pub struct LanEvents(mpsc::Receiver<LanEvent>);

/// What a [`LanDiscovery`] currently sees.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct LanStatus {
    /// Peers that share a group key with this peer.
    pub peers: usize,
    /// Peers with another secret or network name, up to
    /// [`LAN_OTHER_PEERS`](crate::limits::LAN_OTHER_PEERS). Anybody on the LAN can raise it.
    pub other_peers: usize,
    /// Interfaces in use. With none, no peer can be found.
    pub interfaces: usize,
}

/// Why LAN discovery did not start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LanError {
    /// The cargo feature `mdns` is off.
    #[error("this program was built without Quorate's cargo feature `mdns`")]
    Unsupported,
}

impl LanDiscovery {
    /// Starts discovery for the peer of `transport`, and follows changes of its addresses. Nothing
    /// is announced before [`Self::add_key`].
    ///
    /// An unusable interface is not an error, because it may come up later; see
    /// [`LanStatus::interfaces`].
    ///
    /// # Errors
    /// See [`LanError`].
    ///
    /// # Panics
    /// Outside a tokio runtime.
    #[cfg_attr(not(feature = "mdns"), expect(unused_variables))]
    pub fn start(transport: &Transport, network: NetworkId) -> Result<(Self, LanEvents), LanError> {
        #[cfg(feature = "mdns")]
        return Ok(responder::spawn(transport, network));
        #[cfg(not(feature = "mdns"))]
        Err(LanError::Unsupported)
    }

    /// Announces `key`, and looks for peers that have it. A known key changes nothing. Keys beyond
    /// [`LAN_KEYS`] are left out with a warning.
    pub fn add_key(&self, key: &GroupKey) {
        self.keys.send_if_modified(|Keys { groups: keys, .. }| {
            // Keys that differ only in their labels have the same tag.
            let id = key.group_id("");
            if keys.iter().any(|known| known.group_id("") == id) {
                return false;
            }
            if keys.len() >= LAN_KEYS {
                let group = key.label();
                tracing::warn!(
                    group,
                    "not announced on the LAN: the limit is {LAN_KEYS} keys"
                );
                return false;
            }
            keys.push(key.clone());
            true
        });
    }

    /// Announces the key of the mesh, and looks for peers that have it. The key is left out of
    /// announcements while there are [`LAN_KEYS`] group keys.
    pub fn set_mesh_key(&self, key: &GroupKey) {
        self.keys.send_modify(|keys| keys.mesh = Some(key.clone()));
    }

    /// Returns the current counts; O(1).
    pub fn status(&self) -> LanStatus {
        self.report.borrow().status
    }

    /// Returns the system's error if there are multicast interfaces and none of them works.
    /// Discovery keeps trying.
    pub fn failure(&self) -> Option<String> {
        self.report.borrow().failure.clone()
    }
}

impl LanEvents {
    /// Returns the next event, or `None` once discovery has stopped. Cancel-safe.
    pub async fn recv(&mut self) -> Option<LanEvent> {
        self.0.recv().await
    }
}

impl Stream for LanEvents {
    type Item = LanEvent;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<LanEvent>> {
        self.0.poll_recv(cx)
    }
}
