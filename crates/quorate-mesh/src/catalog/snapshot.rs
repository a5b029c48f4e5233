//! [`CatalogSnapshot`] and [`PeerInfo`], the immutable views of the catalog.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
    time::Duration,
};

use quorate_core::{GroupId, PeerId};
use quorate_net::Address;
use tokio::sync::Notify;

use super::{
    Content, PeerFilter,
    replica::{Entry, State},
    rtt::Demand,
};

/// The peers of the mesh at one moment, including this peer. Cloning is O(1).
#[derive(Clone, Debug)]
pub struct CatalogSnapshot(Arc<Peers>);

#[derive(Clone, Debug)]
struct Peers {
    me: PeerId,
    live: BTreeMap<PeerId, PeerInfo>,
    /// The peers whose departure the replica still remembers.
    departed: BTreeSet<PeerId>,
}

/// One peer's record, and this peer's observations of it. Cloning is O(1).
#[derive(Clone)]
pub struct PeerInfo {
    id: PeerId,
    instance: u64,
    content: Arc<Content>,
    addresses: Arc<[Address]>,
    is_suspected: bool,
    pub(super) rtt: Option<Duration>,
    pub(super) demand: Arc<Demand>,
}

impl CatalogSnapshot {
    pub(super) fn new(mut me: PeerInfo) -> Self {
        me.rtt = Some(Duration::ZERO);
        Self(Arc::new(Peers {
            me: me.id,
            live: BTreeMap::from([(me.id, me)]),
            departed: BTreeSet::new(),
        }))
    }

    /// Returns the entry of `peer`.
    pub fn get(&self, peer: PeerId) -> Option<&PeerInfo> {
        self.0.live.get(&peer)
    }

    /// Returns this peer's own entry.
    pub fn me(&self) -> &PeerInfo {
        &self.0.live[&self.0.me]
    }

    /// Returns all peers, sorted by id.
    pub fn iter(&self) -> impl Iterator<Item = &PeerInfo> {
        self.0.live.values()
    }

    /// Returns all peers except this one, sorted by id.
    pub fn others(&self) -> impl Iterator<Item = &PeerInfo> {
        self.iter().filter(|info| info.id != self.0.me)
    }

    /// Returns the peers that match `filter`, sorted by id.
    pub fn matching<'a>(&'a self, filter: &'a PeerFilter) -> impl Iterator<Item = &'a PeerInfo> {
        self.iter().filter(|info| filter.matches(info))
    }

    /// Returns the number of peers, including this one.
    pub fn len(&self) -> usize {
        self.0.live.len()
    }

    /// Returns false, because a snapshot always lists this peer.
    pub fn is_empty(&self) -> bool {
        self.0.live.is_empty()
    }

    pub(super) fn has_departed(&self, peer: PeerId) -> bool {
        self.0.departed.contains(&peer)
    }

    pub(super) fn insert(&mut self, info: PeerInfo) {
        let peers = Arc::make_mut(&mut self.0);
        peers.departed.remove(&info.id);
        peers.live.insert(info.id, info);
    }

    /// Takes over the replica's entry of `peer`. Returns true if an application can see a change,
    /// which a mere renewal is not.
    pub(super) fn apply(
        &mut self,
        peer: PeerId,
        entry: Option<&Entry>,
        rtt_wanted: &Arc<Notify>,
    ) -> bool {
        let Some(entry) = entry.filter(|entry| entry.is_live()) else {
            let peers = Arc::make_mut(&mut self.0);
            peers.departed.remove(&peer);
            if entry.is_some_and(|entry| entry.record.header.is_departure()) {
                peers.departed.insert(peer);
            }
            return peers.live.remove(&peer).is_some();
        };
        let instance = entry.record.header.stamp.instance;
        let content = Arc::clone(&entry.record.content);
        let known = self.get(peer);
        let mut info = match known {
            Some(known) => known.with_content(instance, content),
            None => PeerInfo::new(peer, instance, content, rtt_wanted),
        };
        info.is_suspected = entry.state == State::Suspected;
        let is_same =
            |it: &PeerInfo| it.has_record_of(&info) && it.is_suspected == info.is_suspected;
        if known.is_some_and(is_same) {
            return false;
        }
        self.insert(info);
        true
    }
}

impl PeerInfo {
    pub(super) fn new(
        id: PeerId,
        instance: u64,
        content: Arc<Content>,
        rtt_wanted: &Arc<Notify>,
    ) -> Self {
        Self {
            id,
            instance,
            addresses: content.parse_addresses().into(),
            content,
            is_suspected: false,
            rtt: None,
            demand: Arc::new(Demand::new(rtt_wanted)),
        }
    }

    /// Returns the peer's id, which is the key that signed its record.
    pub fn id(&self) -> PeerId {
        self.id
    }

    /// Returns a random number that changes whenever the peer joins anew, as after a restart.
    pub fn instance(&self) -> u64 {
        self.instance
    }

    /// Returns the name that the peer has chosen. Names need not be unique.
    pub fn name(&self) -> Option<&str> {
        self.content.name.as_deref()
    }

    /// Returns the peer's addresses. A peer on an in-process network has none.
    pub fn addresses(&self) -> &[Address] {
        &self.addresses
    }

    /// Returns the peer's tags.
    pub fn tags(&self) -> &BTreeMap<String, String> {
        &self.content.tags
    }

    /// Returns the value of one tag.
    pub fn tag(&self, key: &str) -> Option<&str> {
        self.content.tags.get(key).map(String::as_str)
    }

    /// Returns the groups that the peer has open, with their display names.
    pub fn groups(&self) -> &BTreeMap<GroupId, String> {
        &self.content.groups
    }

    /// Returns the names of the streams that the peer produces.
    pub fn streams(&self) -> &BTreeSet<String> {
        &self.content.streams
    }

    /// Returns the names of the streams that the peer consumes.
    pub fn subscriptions(&self) -> &BTreeSet<String> {
        &self.content.subscriptions
    }

    /// Returns the names of the functions that the peer serves.
    pub fn functions(&self) -> &BTreeSet<String> {
        &self.content.functions
    }

    /// Returns true if some peer has failed to reach this one, which then expires after
    /// [`SUSPICION_TIME`](crate::limits::SUSPICION_TIME) unless it answers.
    pub fn is_suspected(&self) -> bool {
        self.is_suspected
    }

    /// Returns the round-trip time to the peer, which is zero for this peer itself.
    ///
    /// The RTT of a connected peer is always known. Other peers are measured on demand: this call
    /// starts a measurement if there is no recent one, and a later snapshot has the result.
    pub fn rtt(&self) -> Option<Duration> {
        self.demand.raise();
        self.rtt
    }

    pub(super) fn content(&self) -> &Arc<Content> {
        &self.content
    }

    pub(super) fn with_content(&self, instance: u64, content: Arc<Content>) -> Self {
        Self {
            instance,
            addresses: content.parse_addresses().into(),
            content,
            ..self.clone()
        }
    }

    pub(super) fn has_record_of(&self, other: &Self) -> bool {
        self.instance == other.instance && self.content == other.content
    }
}

impl fmt::Debug for PeerInfo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PeerInfo")
            .field("id", &self.id)
            .field("content", &self.content)
            .field("is_suspected", &self.is_suspected)
            .field("rtt", &self.rtt)
            .finish_non_exhaustive()
    }
}
