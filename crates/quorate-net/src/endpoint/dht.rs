//! The DHT lookup, which publishes a record until it can read the record back.
//!
//! A DHT node accepts a write only with a token that it has issued to the writer's IP address. The
//! tokens are stale exactly when there is a new address to publish, so each attempt starts with a
//! read, which fetches new tokens.

use std::{collections::BTreeSet, sync::Mutex};

use futures::{StreamExt, stream::BoxStream};
use iroh::{
    Endpoint, EndpointId,
    address_lookup::{
        AddrFilter, AddressLookup, AddressLookupBuilder, AddressLookupBuilderError, EndpointData,
        Error, Item,
    },
};
use iroh_mainline_address_lookup::DhtAddressLookup;
use tokio::task::JoinSet;

use crate::limits::{DHT_RETRY_MAX, DHT_RETRY_MIN};

#[derive(Debug)]
pub(super) struct DhtOptions {
    /// The bootstrap nodes, or `None` for those of the public DHT.
    pub(super) nodes: Option<Vec<String>>,
    pub(super) filter: AddrFilter,
}

#[derive(Debug)]
struct DhtLookup {
    dht: DhtAddressLookup,
    id: EndpointId,
    filter: AddrFilter,
    /// The publication in progress. Dropping the set aborts it.
    publication: Mutex<JoinSet<()>>,
}

impl AddressLookupBuilder for DhtOptions {
    fn into_address_lookup(
        self,
        endpoint: &Endpoint,
    ) -> Result<impl AddressLookup, AddressLookupBuilderError> {
        let mut node = n0_mainline::Dht::builder();
        // The default port is BitTorrent's, which a client on this machine may need.
        node.port(0);
        if let Some(nodes) = &self.nodes {
            node.bootstrap(nodes);
        }
        let dht = DhtAddressLookup::builder()
            .dht_builder(node)
            .secret_key(endpoint.secret_key().clone())
            .addr_filter(AddrFilter::unfiltered())
            .build()?;
        Ok(DhtLookup {
            dht,
            id: endpoint.id(),
            filter: self.filter,
            publication: Mutex::default(),
        })
    }
}

impl AddressLookup for DhtLookup {
    fn publish(&self, data: &EndpointData) {
        let data = data.apply_filter(&self.filter).into_owned();
        let mut publication = JoinSet::new();
        if data.has_addrs() {
            publication.spawn(publish(self.dht.clone(), self.id, data));
        }
        let current = self.publication.lock();
        *current.expect("nothing panics while it holds the publication") = publication;
    }

    fn resolve(&self, id: EndpointId) -> Option<BoxStream<'static, Result<Item, Error>>> {
        self.dht.resolve(id)
    }
}

/// Publishes at least once, which also starts the periodic renewal of the record.
async fn publish(dht: DhtAddressLookup, id: EndpointId, data: EndpointData) {
    let mut backoff = DHT_RETRY_MIN;
    is_stored(&dht, id, &data).await;
    loop {
        dht.publish(&data);
        tokio::time::sleep(backoff).await;
        if is_stored(&dht, id, &data).await {
            return;
        }
        backoff = (backoff * 2).min(DHT_RETRY_MAX);
    }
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
