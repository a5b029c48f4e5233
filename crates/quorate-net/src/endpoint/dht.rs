//! The DHT lookup, which publishes a record until it can read the record back.
//!
//! A DHT node accepts a write only with a token that it has issued to the writer's IP address. The
//! tokens are stale exactly when there is a new address to publish, so each attempt starts with a
//! read, which fetches new tokens.
//!
//! The library resolves its bootstrap nodes only once, and blocks while it does. The names are
//! therefore resolved here, and the node is replaced if it fails while they have new addresses.

use std::{
    collections::BTreeSet,
    net::{SocketAddr, SocketAddrV4},
};

use futures::{StreamExt, future::join_all, stream::BoxStream};
use iroh::{
    Endpoint, EndpointId, SecretKey,
    address_lookup::{
        AddrFilter, AddressLookup, AddressLookupBuilder, AddressLookupBuilderError, EndpointData,
        Error, Item,
    },
};
use iroh_mainline_address_lookup::DhtAddressLookup;
use n0_mainline::{Dht, DhtBuilder, RequestFilter, RequestSpecific, ServerSettings};
use tokio::{net::lookup_host, sync::watch, task::JoinSet, time::sleep};
use tracing::warn;

use crate::{
    causes::with_causes,
    limits::{DHT_CHECK, DHT_NODE_RECORDS, DHT_RETRY_MAX, DHT_RETRY_MIN, DHT_STARTS},
};

/// The bootstrap nodes of the public DHT. The library uses the same, but does not export them.
const PUBLIC_NODES: [&str; 4] = [
    "router.bittorrent.com:6881",
    "dht.transmissionbt.com:6881",
    "dht.libtorrent.org:25401",
    "relay.pkarr.org:6881",
];

#[derive(Debug)]
pub(super) struct DhtOptions {
    /// The bootstrap nodes, or `None` for those of the public DHT.
    pub(super) nodes: Option<Vec<String>>,
    pub(super) filter: AddrFilter,
}

#[derive(Debug)]
struct DhtLookup {
    node: watch::Receiver<Option<DhtAddressLookup>>,
    filter: AddrFilter,
    data: watch::Sender<Option<EndpointData>>,
    /// Dropping the set aborts the [`Publisher`].
    _task: JoinSet<()>,
}

/// The task that starts the node and keeps the record published.
struct Publisher {
    names: Vec<String>,
    key: SecretKey,
    /// The addresses that the node was started with.
    bootstrap: BTreeSet<SocketAddr>,
    node: watch::Sender<Option<DhtAddressLookup>>,
    starts: usize,
    has_warned: bool,
}

impl AddressLookupBuilder for DhtOptions {
    fn into_address_lookup(
        self,
        endpoint: &Endpoint,
    ) -> Result<impl AddressLookup, AddressLookupBuilderError> {
        let (node_sender, node) = watch::channel(None);
        let (data, changes) = watch::channel(None);
        let public = || PUBLIC_NODES.map(str::to_owned).into();
        let publisher = Publisher {
            names: self.nodes.unwrap_or_else(public),
            key: endpoint.secret_key().clone(),
            bootstrap: BTreeSet::new(),
            node: node_sender,
            starts: 0,
            has_warned: false,
        };
        let mut task = JoinSet::new();
        task.spawn(publisher.run(changes));
        Ok(DhtLookup {
            node,
            filter: self.filter,
            data,
            _task: task,
        })
    }
}

impl AddressLookup for DhtLookup {
    fn publish(&self, data: &EndpointData) {
        let data = data.apply_filter(&self.filter).into_owned();
        self.data.send_replace(data.has_addrs().then_some(data));
    }

    fn resolve(&self, id: EndpointId) -> Option<BoxStream<'static, Result<Item, Error>>> {
        self.node.borrow().as_ref()?.resolve(id)
    }
}

impl Publisher {
    async fn run(mut self, mut changes: watch::Receiver<Option<EndpointData>>) {
        loop {
            let data = changes.borrow_and_update().clone();
            tokio::select! {
                changed = changes.changed() => {
                    let Ok(()) = changed else { return };
                }
                () = self.publish(data.as_ref()) => {}
            }
        }
    }

    /// Publishes at least once, which also starts the periodic renewal of the record. Returns when
    /// the DHT has lost the record.
    async fn publish(&mut self, data: Option<&EndpointData>) {
        let (id, mut backoff) = (self.key.public(), DHT_RETRY_MIN);
        loop {
            // A running node gets its first attempt without a wait for DNS.
            if backoff > DHT_RETRY_MIN || self.bootstrap.is_empty() {
                let started = self.start_node().await;
                started.unwrap_or_else(|problem| self.log(problem));
            }
            let node = self.node.borrow().clone();
            if let Some((node, data)) = node.zip(data) {
                is_stored(&node, id, data).await;
                node.publish(data);
                sleep(backoff).await;
                if is_stored(&node, id, data).await {
                    self.has_warned = false;
                    sleep(DHT_CHECK).await;
                    while is_stored(&node, id, data).await {
                        sleep(DHT_CHECK).await;
                    }
                    return;
                }
                if backoff > DHT_RETRY_MIN * 2 {
                    let names = self.names.join(", ");
                    self.log(format!("no node stores the record; allow UDP to {names}"));
                }
            } else {
                sleep(backoff).await;
            }
            backoff = (backoff * 2).min(DHT_RETRY_MAX);
        }
    }

    /// Starts a node, unless the running one has all current addresses of the bootstrap nodes.
    async fn start_node(&mut self) -> Result<(), String> {
        let (mut found, mut cause) = (BTreeSet::new(), "no IPv4 address".to_owned());
        for result in join_all(self.names.iter().map(lookup_host)).await {
            match result {
                Ok(all) => found.extend(all.filter(SocketAddr::is_ipv4).take(DHT_NODE_RECORDS)),
                Err(error) => cause = error.to_string(),
            }
        }
        if found.is_empty() {
            let names = self.names.join(", ");
            return Err(format!(
                "cannot resolve {names} ({cause}); check the name servers"
            ));
        }
        if !found.is_subset(&self.bootstrap) && self.starts < DHT_STARTS {
            let node = DhtAddressLookup::builder()
                .dht_builder(client(&Vec::from_iter(found.iter().copied())))
                .secret_key(self.key.clone())
                .addr_filter(AddrFilter::unfiltered());
            let node = node.build().map_err(with_causes)?;
            self.node.send_replace(Some(node));
            self.starts += 1;
            (self.bootstrap, self.has_warned) = (found, false);
        }
        Ok(())
    }

    /// Logs the first problem since the last success, which is the cause of later ones.
    fn log(&mut self, problem: String) {
        if !std::mem::replace(&mut self.has_warned, true) {
            warn!("the DHT lookup fails, and keeps trying: {problem}");
        }
    }
}

/// Refuses every request. The library makes a server of each node that has been reachable for 15
/// minutes, and has no switch for that.
#[derive(Clone, Debug)]
struct ServeNobody;

impl RequestFilter for ServeNobody {
    fn allow_request(&self, _: &RequestSpecific, _: SocketAddrV4) -> bool {
        false
    }
}

fn client(bootstrap: &[SocketAddr]) -> DhtBuilder {
    let mut node = Dht::builder();
    // The default port is BitTorrent's, which a client on this machine may need.
    node.port(0).bootstrap(bootstrap);
    node.server_settings(ServerSettings {
        filter: Box::new(ServeNobody),
        ..ServerSettings::default()
    });
    node
}

async fn is_stored(dht: &DhtAddressLookup, id: EndpointId, data: &EndpointData) -> bool {
    let Some(mut records) = dht.resolve(id) else {
        return false;
    };
    let Some(Ok(record)) = records.next().await else {
        return false;
    };
    let stored: BTreeSet<_> = record.endpoint_info().addrs().collect();
    data.addrs().collect::<BTreeSet<_>>() == stored
}
