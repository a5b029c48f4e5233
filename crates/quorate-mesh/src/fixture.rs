//! [`Fixture`]: several meshes in one test, over loopback QUIC or within the process.

use std::{any::Any, collections::BTreeSet, net::Ipv4Addr, time::Duration};

use quorate_core::{NetworkId, PeerId};
use quorate_net::{AnyTransport, MemoryNetwork, Transport, Tuning, bind_exclusive, presets::Lan};

use crate::{
    Mesh,
    host::{self, Profile},
};

pub(crate) const SECRET: [u8; 32] = [7; 32];

/// Peers, numbered from 0, that are all given each other's addresses.
pub(crate) struct Fixture {
    memory: Option<MemoryNetwork>,
    ids: Vec<PeerId>,
    peers: Vec<Option<Peer>>,
    sides: Vec<Vec<usize>>,
}

/// One running peer. Dropping it is a crash.
pub(crate) struct Peer {
    pub(crate) mesh: Mesh,
    pub(crate) transport: AnyTransport,
    /// The router and the queue of link events.
    _parts: Box<dyn Any + Send + Sync>,
}

/// Fails the test if `future` takes longer than even a loaded machine needs.
pub(crate) async fn within<T>(future: impl Future<Output = T>) -> T {
    let result = tokio::time::timeout(Duration::from_secs(120), future).await;
    result.expect("the condition is met in time")
}

pub(crate) fn network() -> NetworkId {
    NetworkId::from_name("fixture")
}

impl Fixture {
    /// Starts `n` peers within the process, and waits until all know each other.
    pub(crate) async fn memory(n: usize) -> Self {
        Self::new(n, Some(MemoryNetwork::new())).await
    }

    /// Starts `n` peers on loopback QUIC, and waits until all know each other.
    pub(crate) async fn quic(n: usize) -> Self {
        Self::new(n, None).await
    }

    async fn new(n: usize, memory: Option<MemoryNetwork>) -> Self {
        let mut fixture = Self {
            memory,
            ids: Vec::new(),
            peers: Vec::new(),
            sides: Vec::new(),
        };
        for _ in 0..n {
            fixture.add().await;
        }
        fixture.converged().await;
        fixture
    }

    pub(crate) fn peer(&self, i: usize) -> &Peer {
        self.peers[i].as_ref().expect("the peer runs")
    }

    pub(crate) fn mesh(&self, i: usize) -> &Mesh {
        &self.peer(i).mesh
    }

    /// Starts one more peer and returns its number, without waiting until it has joined.
    pub(crate) async fn add(&mut self) -> usize {
        let i = self.peers.len();
        self.peers.push(None);
        self.restart(i).await;
        i
    }

    pub(crate) fn kill(&mut self, i: usize) {
        self.peers[i] = None;
    }

    pub(crate) async fn stop(&mut self, i: usize) {
        self.mesh(i).close().await;
        self.kill(i);
    }

    /// Starts peer `i` again with the same key, on a new port. Kills it first if it runs.
    pub(crate) async fn restart(&mut self, i: usize) {
        self.kill(i);
        let peer = self.start_apart(i, &SECRET).await;
        if i == self.ids.len() {
            self.ids.push(peer.mesh.peer());
        }
        for other in self.peers.iter().flatten() {
            peer.discover(other);
            other.discover(&peer);
        }
        self.peers[i] = Some(peer);
        self.block();
    }

    /// Starts a peer that has no seeds and is nobody's seed. `number` determines its key.
    pub(crate) async fn start_apart(&self, number: usize, secret: &[u8; 32]) -> Peer {
        let key = blake3::hash(&number.to_le_bytes()).into();
        let (transport, parts): (AnyTransport, Box<dyn Any + Send + Sync>) = match &self.memory {
            Some(memory) => {
                let (transport, events) = memory.attach(network(), &key).expect("a free key");
                (transport.into(), Box::new(events))
            }
            None => {
                let preset = Lan {
                    listen: (Ipv4Addr::LOCALHOST, 0).into(),
                    tuning: Tuning::lan(),
                };
                let endpoint = bind_exclusive(preset, &key).await.expect("a free port");
                let (transport, events) = Transport::new(endpoint, Tuning::lan());
                let router = transport.serve();
                (transport.into(), Box::new((events, router)))
            }
        };
        let mesh = host::start(&transport, network(), secret, Profile::default());
        Peer {
            mesh: mesh.expect("a new transport has no mesh"),
            transport,
            _parts: parts,
        }
    }

    /// Closes and forbids all connections between peers on different sides.
    pub(crate) fn partition(&mut self, sides: &[&[usize]]) {
        self.sides = sides.iter().map(|side| side.to_vec()).collect();
        self.block();
    }

    pub(crate) fn heal(&mut self) {
        self.partition(&[]);
    }

    /// Waits until each running peer lists exactly the running peers that it can reach, with their
    /// current instances.
    pub(crate) async fn converged(&self) {
        let entry = |info: &crate::PeerInfo| (info.id(), info.instance());
        for (i, peer) in self.running() {
            let blocked = self.blocked(i);
            let all = self.running().map(|(_, it)| it.mesh.catalog().snapshot());
            let all = all.map(|snapshot| entry(snapshot.me()));
            let expected: BTreeSet<_> = all.filter(|(id, _)| !blocked.contains(id)).collect();
            let complete = peer.mesh.catalog().wait_for(|snapshot| {
                let listed = snapshot.iter().map(entry);
                listed.eq(expected.iter().copied()).then_some(())
            });
            within(complete).await.expect("the mesh is open");
        }
    }

    fn running(&self) -> impl Iterator<Item = (usize, &Peer)> {
        let peers = self.peers.iter().enumerate();
        peers.filter_map(|(i, peer)| Some((i, peer.as_ref()?)))
    }

    fn block(&self) {
        for (i, peer) in self.running() {
            peer.transport.block_peers(self.blocked(i));
        }
    }

    fn blocked(&self, i: usize) -> BTreeSet<PeerId> {
        let has_side = self.sides.iter().any(|side| side.contains(&i));
        let others = self.sides.iter().filter(|it| has_side && !it.contains(&i));
        others.flatten().map(|other| self.ids[*other]).collect()
    }
}

impl Peer {
    /// Makes `other` a seed of this peer.
    pub(crate) fn discover(&self, other: &Self) {
        let addresses = other.transport.addresses();
        host::set_seed(&self.mesh, other.mesh.peer(), Some(addresses));
    }
}

impl Drop for Peer {
    fn drop(&mut self) {
        self.transport.crash();
    }
}
