//! The group that is measured: peers of one process that write to one replicated map.
//!
//! `Map<u64, String>` is the type that the rows of Quorate write to as well. Of what `mosaik` has
//! it is the nearest: a group with a state machine of one's own replays the whole log to who comes
//! late, while a map hands over its state.

use std::{
    collections::BTreeSet,
    net::{Ipv4Addr, SocketAddr},
    time::Duration,
};

use anyhow::Context as _;
use mosaik::{
    Network,
    collections::{CollectionConfig, Error, MapWriter, SyncConfig, Version},
    discovery,
    iroh::address_lookup::MemoryLookup,
};

use crate::relay::Relay;

/// The map that is written to.
pub(crate) type Entries = MapWriter<u64, String>;

/// Entries that a late peer asks for at once: 2.5 MB of them, as the library's documentation
/// advises. Its default of 2,000 is for larger ones.
const BATCH: u64 = 25_000;
/// How long a provider may take for a batch, and how long it keeps an unused snapshot. A late peer
/// drops a provider that misses the default of 5 s, and waits for ever once it has dropped all.
const SYNC_PATIENCE: Duration = Duration::from_secs(120);
/// Entries that one command writes while the map is filled.
const BULK: u64 = 1_000;

/// Peers that know each other.
pub(crate) struct Peers {
    relay: Relay,
    /// Where each can be reached.
    addresses: MemoryLookup,
    networks: Vec<Network>,
    /// The map as each peer sees it.
    pub(crate) maps: Vec<Entries>,
}

impl Peers {
    /// Starts only the relay. `connect` adds peers.
    pub(crate) async fn empty() -> anyhow::Result<Self> {
        Ok(Self {
            relay: Relay::start().await?,
            addresses: MemoryLookup::new(),
            networks: Vec::new(),
            maps: Vec::new(),
        })
    }

    /// Starts three peers and waits until each can write.
    pub(crate) async fn start() -> anyhow::Result<Self> {
        let mut peers = Self::empty().await?;
        for _ in 0..3 {
            peers.connect().await?;
        }
        peers.maps = peers.networks.iter().map(open).collect();
        for map in &peers.maps {
            map.when().online().await;
        }
        Ok(peers)
    }

    /// Starts one more peer, which does not open the map yet, and makes it known to the others.
    pub(crate) async fn connect(&mut self) -> anyhow::Result<&Network> {
        let network = Network::builder("quorate-bench")
            .with_relay_mode(self.relay.mode()?)
            .with_addresses(BTreeSet::from([SocketAddr::from((Ipv4Addr::LOCALHOST, 0))]))
            .with_discovery(discovery::Config::builder().no_dht_bootstrap())
            .build()
            .await?;
        // The endpoint would ask public directories where others are.
        let lookup = network.local().endpoint().address_lookup()?;
        lookup.clear();
        lookup.add(self.addresses.clone());
        self.addresses.add_endpoint_info(network.local().addr());
        for other in &self.networks {
            network.discovery().sync_with(other.local().addr()).await?;
            other.discovery().sync_with(network.local().addr()).await?;
        }
        self.networks.push(network);
        self.networks.last().context("it was just put there")
    }

    /// Writes the entries `0..count`; returns the map's version that has them all.
    pub(crate) async fn load(&self, count: u64) -> anyhow::Result<Version> {
        let mut version = None;
        for first in (0..count).step_by(BULK as usize) {
            let keys = || (first..count.min(first + BULK)).map(|key| (key, value(key)));
            version = Some(loop {
                match self.maps[0].extend(keys()).await {
                    Ok(version) => break version,
                    // Its group elects another leader.
                    Err(Error::Offline(_)) => self.maps[0].when().online().await,
                    Err(error) => return Err(error).context("a bulk of writes was refused"),
                }
            });
        }
        version.context("there is nothing to load")
    }
}

/// Opens the map as a peer that writes too.
pub(crate) fn open(network: &Network) -> Entries {
    let sync = SyncConfig::default()
        .with_fetch_batch_size(BATCH)
        .with_fetch_timeout(SYNC_PATIENCE)
        .with_snapshot_ttl(SYNC_PATIENCE);
    Entries::writer_with_config(network, "entries", CollectionConfig::from(sync))
}

/// Makes the value of entry `key`: the 100 bytes that it has in the other rows.
pub(crate) fn value(key: u64) -> String {
    format!("{key:.<100}")
}

/// Writes one entry; writing it again is harmless. The write leaves at once, not with the first
/// poll.
pub(crate) fn write(map: &Entries, key: u64) -> impl Future<Output = anyhow::Result<()>> {
    let mut written = map.insert(key, value(key));
    async move {
        loop {
            match written.await {
                Ok(_) => return Ok(()),
                Err(Error::Offline(_)) => map.when().online().await,
                Err(error) => return Err(error).context("a write was refused"),
            }
            written = map.insert(key, value(key));
        }
    }
}
