//! [`Cluster`]: peers that a test can add, kill, pause, partition and restart.

use std::{collections::BTreeSet, io, path::PathBuf, time::Duration};

use futures::future::{select_all, try_join_all};
use quorate_core::{Bootstrap, Cursor, GroupKey, GroupProfile, MemberName, PeerId, Term};
use quorate_net::{MemoryNetwork, iroh::SecretKey};
use tokio::sync::oneshot;

use super::directory::Directory;
use crate::{
    api::{
        group::{Group, StateDigest},
        network::{BuildError, Network},
        open::OpenError,
        when::WhenClosed,
    },
    model::{
        event::{Events, EventsClosed},
        query::ReadError,
        status::GroupStatus,
    },
};

/// The peers of one group in one process. Each has its own endpoint on 127.0.0.1, or all share one
/// in-process network ([`Cluster::memory`]).
///
/// Peers are numbered from 0 and by default keep their logs in memory. Dropping the cluster crashes
/// every peer, and [`Cluster::close`] shuts them down gracefully.
#[derive(Debug)]
pub struct Cluster {
    builder: ClusterBuilder,
    peers: Vec<Slot>,
    /// The sides of the current partition.
    sides: Vec<BTreeSet<usize>>,
    place: Place,
}

/// The means by which the peers discover each other.
#[derive(Debug)]
enum Place {
    Directory(Directory),
    InProcess(MemoryNetwork),
}

#[derive(Debug)]
struct Slot {
    running: Option<ClusterPeer>,
    /// Present while the peer is paused. Dropping it resumes the peer.
    paused: Option<oneshot::Sender<()>>,
    /// The peer's events since its start, until [`Cluster::events`] takes them.
    events: Option<Events>,
}

/// One peer of a cluster.
#[derive(Clone, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct ClusterPeer {
    /// The peer's network handle.
    pub net: Network,
    /// The peer's handle to the cluster's group.
    pub group: Group,
}

/// Configures and starts a cluster. Created by [`Cluster::builder`].
#[derive(Clone, Debug)]
#[must_use = "a builder does nothing until `start` is called"]
pub struct ClusterBuilder {
    peers: usize,
    seed: u64,
    network: String,
    key: GroupKey,
    profile: GroupProfile,
    timeout: Option<Duration>,
    memory: bool,
    #[cfg(feature = "mesh")]
    mesh: bool,
    data_dirs: Option<PathBuf>,
    names: Vec<MemberName>,
}

/// A cluster could not be started, or a wait on it failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ClusterError {
    /// The cluster, or the set of peers to wait for, is empty.
    #[error("a cluster needs at least one peer")]
    Empty,
    /// The rendezvous directory could not be created.
    #[error("cannot create the cluster's rendezvous directory")]
    Directory(#[from] io::Error),
    /// A peer could not be started.
    #[error(transparent)]
    Build(#[from] BuildError),
    /// A peer could not open the group.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// A peer was closed during the wait.
    #[error(transparent)]
    Closed(#[from] WhenClosed),
    /// A peer was closed before the cluster could subscribe to its events.
    #[error(transparent)]
    Unwatched(#[from] EventsClosed),
    /// A peer's state could not be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// Two peers hold different states at one cursor.
    #[error("peers {one} and {other} hold different states at cursor {}", at.cursor)]
    Diverged {
        /// The number of the first peer.
        one: usize,
        /// The number of the second peer.
        other: usize,
        /// The digest of the first peer.
        at: StateDigest,
    },
    /// A peer could not join the mesh.
    #[cfg(feature = "mesh")]
    #[error(transparent)]
    Mesh(#[from] quorate_mesh::JoinError),
}

impl Cluster {
    /// Starts `n` peers on loopback QUIC that bootstrap a group together, and waits until all of
    /// them know the leader.
    ///
    /// # Errors
    /// See [`ClusterError`].
    pub async fn local(n: usize) -> Result<Self, ClusterError> {
        Self::builder(n).start().await
    }

    /// Like [`Self::local`], but on an in-process network.
    ///
    /// # Errors
    /// See [`ClusterError`].
    pub async fn memory(n: usize) -> Result<Self, ClusterError> {
        Self::builder(n).memory().start().await
    }

    /// Returns a builder for a cluster of `n` initial peers.
    pub fn builder(n: usize) -> ClusterBuilder {
        ClusterBuilder {
            peers: n,
            seed: 0,
            network: "cluster".to_owned(),
            key: GroupKey::named("cluster"),
            profile: GroupProfile::lan(),
            timeout: None,
            memory: false,
            #[cfg(feature = "mesh")]
            mesh: false,
            data_dirs: None,
            names: Vec::new(),
        }
    }

    /// Returns the number of peers, including stopped ones.
    pub fn len(&self) -> usize {
        self.peers.len()
    }

    /// Returns false, because a cluster has at least one peer.
    pub fn is_empty(&self) -> bool {
        self.peers.is_empty()
    }

    /// Returns running peer `i`.
    ///
    /// # Panics
    /// If peer `i` does not exist or is not running.
    pub fn peer(&self, i: usize) -> &ClusterPeer {
        self.peers[i].running.as_ref().expect("the peer runs")
    }

    /// Returns the mesh of running peer `i`. [`Self::pause`] does not suspend it.
    ///
    /// # Panics
    /// If peer `i` does not exist or is not running, or without [`ClusterBuilder::mesh`].
    #[cfg(feature = "mesh")]
    pub fn mesh(&self, i: usize) -> quorate_mesh::Mesh {
        let mesh = self.peer(i).net.joined_mesh();
        mesh.expect("the cluster was built with a mesh")
    }

    /// Takes the stream of peer `i`'s events since its start.
    ///
    /// # Panics
    /// If peer `i` does not exist, or its events were already taken.
    pub fn events(&mut self, i: usize) -> Events {
        self.peers[i].events.take().expect("events are taken once")
    }

    /// Returns the numbers of the running peers, in order.
    pub fn living(&self) -> Vec<usize> {
        let runs = |i: &usize| self.peers[*i].running.is_some();
        (0..self.peers.len()).filter(runs).collect()
    }

    /// Returns the numbers of the running peers that are not paused, in order.
    pub fn awake(&self) -> Vec<usize> {
        let awake = |i: &usize| self.peers[*i].paused.is_none();
        self.living().into_iter().filter(awake).collect()
    }

    /// Returns the number of the running peer with this id.
    pub fn number_of(&self, peer: PeerId) -> Option<usize> {
        self.living()
            .into_iter()
            .find(|i| self.peer(*i).net.peer() == peer)
    }

    /// Starts one more peer and returns its number, without waiting until it has joined.
    ///
    /// # Errors
    /// See [`ClusterError`].
    pub async fn add(&mut self) -> Result<usize, ClusterError> {
        let i = self.peers.len();
        let slot = self.start(i).await?;
        self.peers.push(slot);
        Ok(i)
    }

    /// Starts peer `i`, on its side of the partition if there is one.
    async fn start(&self, i: usize) -> Result<Slot, ClusterError> {
        let blocked = self.blocked(i);
        let starting = self.builder.spawn(&self.place, i, Bootstrap::Join, blocked);
        starting.await
    }

    /// Crashes peer `i`. It does not notify the other peers. Without a data directory, it loses
    /// its log and its state.
    ///
    /// # Panics
    /// If peer `i` does not exist.
    pub fn kill(&mut self, i: usize) {
        self.peers[i].paused = None;
        if let Some(peer) = self.peers[i].running.take() {
            peer.net.crash();
        }
    }

    /// Shuts peer `i` down gracefully, with [`Network::close`].
    ///
    /// # Panics
    /// If peer `i` does not exist.
    pub async fn stop(&mut self, i: usize) {
        self.peers[i].paused = None;
        if let Some(peer) = self.peers[i].running.take() {
            peer.net.close().await;
        }
    }

    /// Suspends peer `i` until [`Self::resume`], as `SIGSTOP` would, and returns once it is
    /// suspended.
    ///
    /// Incoming messages and operations through the peer wait. Its clock keeps running.
    ///
    /// # Panics
    /// If peer `i` does not exist or is not running.
    pub async fn pause(&mut self, i: usize) {
        if self.peers[i].paused.is_none() {
            self.peers[i].paused = self.peer(i).net.pause().await;
        }
    }

    /// Resumes a paused peer.
    ///
    /// # Panics
    /// If peer `i` does not exist.
    pub fn resume(&mut self, i: usize) {
        self.peers[i].paused = None;
    }

    /// Partitions the network: peers on different `sides` cannot connect until [`Self::heal`].
    /// Existing links between the sides are aborted.
    ///
    /// Peers that are on no side, including peers added later, reach everyone. A restarted peer
    /// stays on its side. Each call replaces the previous partition.
    pub fn partition(&mut self, sides: &[&[usize]]) {
        let side = |side: &&[usize]| side.iter().copied().collect();
        self.sides = sides.iter().map(side).collect();
        self.block_peers();
    }

    /// Ends the partition. Peers reconnect within about two seconds.
    pub fn heal(&mut self) {
        self.sides.clear();
        self.block_peers();
    }

    fn block_peers(&self) {
        for i in self.living() {
            self.peer(i).net.block_peers(self.blocked(i));
        }
    }

    /// Returns the peers that the partition separates from peer `i`.
    fn blocked(&self, i: usize) -> BTreeSet<PeerId> {
        let Some(own) = self.sides.iter().find(|side| side.contains(&i)) else {
            return BTreeSet::new();
        };
        let others = self.sides.iter().flatten();
        let others = others.filter(|other| !own.contains(*other));
        others.map(|other| self.builder.id_of(*other)).collect()
    }

    /// Restarts peer `i` with the same key: from its data directory, or else with an empty log, as
    /// a new incarnation. Kills it first if it is running.
    ///
    /// # Errors
    /// See [`ClusterError`].
    ///
    /// # Panics
    /// If peer `i` does not exist.
    pub async fn restart(&mut self, i: usize) -> Result<(), ClusterError> {
        self.kill(i);
        self.peers[i] = self.start(i).await?;
        Ok(())
    }

    /// Waits until all running peers agree on a leader among them, and returns its number and term.
    ///
    /// Like the other waits, it ignores paused peers and has no timeout.
    ///
    /// # Errors
    /// [`ClusterError::Closed`].
    pub async fn leader(&self) -> Result<(usize, Term), ClusterError> {
        self.leader_among(&self.awake()).await
    }

    /// Waits until `peers`, such as one side of a partition, agree on a leader among them. Returns
    /// the leader's number and term.
    ///
    /// # Errors
    /// [`ClusterError::Closed`], or [`ClusterError::Empty`] if `peers` is empty.
    pub async fn leader_among(&self, peers: &[usize]) -> Result<(usize, Term), ClusterError> {
        let among = peers;
        loop {
            let peers = among.iter();
            let mut watched: Vec<_> = peers.map(|i| self.peer(*i).group.watch()).collect();
            let known: Vec<_> = watched
                .iter_mut()
                .map(|status| status.borrow_and_update().clone())
                .collect();
            if known.is_empty() {
                return Err(ClusterError::Empty);
            }
            if known.iter().any(|status| status.closed) {
                return Err(WhenClosed.into());
            }
            if let Some((leader, term)) = self.agreed(&known)
                && among.contains(&leader)
            {
                return Ok((leader, term));
            }
            let changed = watched.iter_mut().map(|status| Box::pin(status.changed()));
            select_all(changed).await.0.map_err(|_| WhenClosed)?;
        }
    }

    /// Returns the leader and its term, if all statuses agree on them.
    fn agreed(&self, known: &[GroupStatus]) -> Option<(usize, Term)> {
        let first = known.first()?;
        let same =
            |status: &GroupStatus| (status.leader, status.term) == (first.leader, first.term);
        let leader = self.number_of(first.leader?.peer)?;
        known.iter().all(same).then_some((leader, first.term))
    }

    /// Waits until peer `i` has caught up; see [`GroupStatus::is_caught_up`].
    ///
    /// # Errors
    /// [`ClusterError::Closed`].
    ///
    /// # Panics
    /// If peer `i` does not exist or is not running.
    pub async fn caught_up(&self, i: usize) -> Result<GroupStatus, ClusterError> {
        Ok(self.peer(i).group.when().caught_up().await?)
    }

    /// Waits until all running peers have applied everything up to `cursor`.
    ///
    /// # Errors
    /// [`ClusterError::Closed`].
    pub async fn applied(&self, cursor: Cursor) -> Result<(), ClusterError> {
        for i in self.awake() {
            self.peer(i).group.when().applied(cursor).await?;
        }
        Ok(())
    }

    /// Waits until all running peers have applied the same cursor, and returns their digests.
    ///
    /// May not return while writes, elections or membership changes continue.
    ///
    /// # Errors
    /// [`ClusterError::Closed`] or [`ClusterError::Read`].
    pub async fn digests(&self) -> Result<Vec<(usize, StateDigest)>, ClusterError> {
        loop {
            let furthest = self
                .awake()
                .into_iter()
                .map(|i| self.peer(i).group.status().applied)
                .max()
                .ok_or(ClusterError::Empty)?;
            self.applied(furthest).await?;
            let mut digests = Vec::new();
            for i in self.awake() {
                digests.push((i, self.peer(i).group.digest().await?));
            }
            let cursor = digests[0].1.cursor;
            if digests.iter().all(|(_, digest)| digest.cursor == cursor) {
                return Ok(digests);
            }
        }
    }

    /// Waits as [`Self::digests`] does, checks that all digests are equal, and returns the digest.
    ///
    /// # Errors
    /// [`ClusterError::Diverged`] if two digests differ, and the errors of [`Self::digests`].
    pub async fn converged(&self) -> Result<StateDigest, ClusterError> {
        let digests = self.digests().await?;
        let (one, at) = *digests.first().ok_or(ClusterError::Empty)?;
        match digests.iter().find(|(_, digest)| *digest != at) {
            Some((other, _)) => Err(ClusterError::Diverged {
                one,
                other: *other,
                at,
            }),
            None => Ok(at),
        }
    }

    /// Shuts every peer down gracefully.
    pub async fn close(mut self) {
        for i in 0..self.peers.len() {
            self.stop(i).await;
        }
    }
}

impl ClusterBuilder {
    /// Sets the seed from which the peers' keys are derived. The default is 0.
    pub fn seed(mut self, seed: u64) -> Self {
        self.seed = seed;
        self
    }

    /// Sets the network's name.
    pub fn network(mut self, name: &str) -> Self {
        name.clone_into(&mut self.network);
        self
    }

    /// Sets the group's key.
    pub fn key(mut self, key: GroupKey) -> Self {
        self.key = key;
        self
    }

    /// Sets the [`GroupProfile`] of every peer.
    pub fn profile(mut self, profile: GroupProfile) -> Self {
        self.profile = profile;
        self
    }

    /// Sets the default timeout of operations; see [`crate::NetworkBuilder::timeout`].
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout);
        self
    }

    /// Uses an in-process network, without sockets or encryption.
    pub fn memory(mut self) -> Self {
        self.memory = true;
        self
    }

    /// Makes every peer join the mesh; see [`Cluster::mesh`]. Kills and partitions apply to it too.
    #[cfg(feature = "mesh")]
    pub fn mesh(mut self) -> Self {
        self.mesh = true;
        self
    }

    /// Gives peer `i` the data directory `parent/i`, so that it keeps its log across a restart.
    /// The caller removes `parent`.
    pub fn data_dirs(mut self, parent: impl Into<PathBuf>) -> Self {
        self.data_dirs = Some(parent.into());
        self
    }

    /// Names the peers in order. Peers beyond the end of `names` have no name.
    pub fn member_names(mut self, names: impl IntoIterator<Item = MemberName>) -> Self {
        self.names = names.into_iter().collect();
        self
    }

    /// Starts the initial peers and waits until all of them know the leader.
    ///
    /// # Errors
    /// See [`ClusterError`].
    pub async fn start(self) -> Result<Cluster, ClusterError> {
        if self.peers == 0 {
            return Err(ClusterError::Empty);
        }
        let place = if self.memory {
            Place::InProcess(MemoryNetwork::new())
        } else {
            Place::Directory(Directory::new()?)
        };
        let form = Bootstrap::Expect(self.peers);
        let initial = (0..self.peers).map(|i| self.spawn(&place, i, form, BTreeSet::new()));
        let peers = try_join_all(initial).await?;
        let cluster = Cluster {
            builder: self,
            peers,
            sides: Vec::new(),
            place,
        };
        cluster.leader().await?;
        Ok(cluster)
    }

    async fn spawn(
        &self,
        place: &Place,
        i: usize,
        form: Bootstrap,
        blocked: BTreeSet<PeerId>,
    ) -> Result<Slot, ClusterError> {
        let net = Network::builder(&self.network).secret_key(self.key_of(i));
        let mut net = match place {
            Place::Directory(directory) => net.rendezvous(directory.path()),
            Place::InProcess(memory) => net.in_process(memory),
        };
        if let Some(timeout) = self.timeout {
            net = net.timeout(timeout);
        }
        if let Some(parent) = &self.data_dirs {
            net = net.data_dir(parent.join(i.to_string()));
        }
        let net = net.build().await?;
        // Block peers before the group is opened, and so before the first dial.
        net.block_peers(blocked);
        #[cfg(feature = "mesh")]
        if self.mesh {
            let secret = blake3::derive_key(
                "quorate 2026 test cluster's secret",
                &self.seed.to_le_bytes(),
            );
            net.mesh(secret).join().await?;
        }
        let events = net.events().await?;
        let mut group = net
            .group(self.key.clone())
            .bootstrap(form)
            .profile(self.profile.clone());
        if let Some(name) = self.names.get(i) {
            group = group.member_name(name.clone());
        }
        let group = group.open().await?;
        Ok(Slot {
            running: Some(ClusterPeer { net, group }),
            paused: None,
            events: Some(events),
        })
    }

    /// The id of peer `i`, whether it runs or not.
    fn id_of(&self, i: usize) -> PeerId {
        PeerId(*SecretKey::from_bytes(&self.key_of(i)).public().as_bytes())
    }

    /// The secret key of peer `i`.
    fn key_of(&self, i: usize) -> [u8; 32] {
        let mut hasher =
            blake3::Hasher::new_derive_key("quorate 2026 key of a test cluster's peer");
        hasher
            .update(&self.seed.to_le_bytes())
            .update(&(i as u64).to_le_bytes());
        *hasher.finalize().as_bytes()
    }
}
