//! The pkarr lookup, which opens new HTTP connections whenever this peer's addresses change.
//!
//! A pooled TCP connection is bound to the old address. A request on it would wait for a timeout,
//! exactly when the new address must be published and the other peers must be looked up.

use std::sync::{Mutex, MutexGuard};

use futures::stream::BoxStream;
use iroh::{
    Endpoint, EndpointId, RelayUrl, SecretKey,
    address_lookup::{
        AddrFilter, AddressLookup, AddressLookupBuilder, AddressLookupBuilderError, EndpointData,
        Error, Item, PkarrPublisher, PkarrResolver,
    },
    dns::DnsResolver,
};

#[derive(Debug)]
pub(super) struct PkarrOptions {
    pub(super) server: RelayUrl,
    pub(super) filter: AddrFilter,
}

#[derive(Debug)]
struct PkarrLookup {
    options: PkarrOptions,
    key: SecretKey,
    dns: DnsResolver,
    tls: rustls::ClientConfig,
    /// The clients for the current addresses. Dropping a publisher stops it.
    clients: Mutex<Option<(PkarrPublisher, PkarrResolver)>>,
}

impl AddressLookupBuilder for PkarrOptions {
    fn into_address_lookup(
        self,
        endpoint: &Endpoint,
    ) -> Result<impl AddressLookup, AddressLookupBuilderError> {
        Ok(PkarrLookup {
            options: self,
            key: endpoint.secret_key().clone(),
            dns: endpoint.dns_resolver()?.clone(),
            tls: endpoint.tls_config().clone(),
            clients: Mutex::default(),
        })
    }
}

impl PkarrLookup {
    fn new_clients(&self) -> (PkarrPublisher, PkarrResolver) {
        // A `RelayUrl` may end with a slash, and iroh adds another one before the key.
        let mut server = (*self.options.server).clone();
        server.set_path(self.options.server.path().trim_end_matches('/'));
        let publisher = PkarrPublisher::builder(server.clone())
            .addr_filter(self.options.filter.clone())
            .dns_resolver(self.dns.clone())
            .build(self.key.clone(), self.tls.clone());
        let resolver = PkarrResolver::builder(server)
            .dns_resolver(self.dns.clone())
            .build(self.tls.clone());
        (publisher, resolver)
    }

    fn clients(&self) -> MutexGuard<'_, Option<(PkarrPublisher, PkarrResolver)>> {
        let clients = self.clients.lock();
        clients.expect("nothing panics while it holds the clients")
    }
}

impl AddressLookup for PkarrLookup {
    fn publish(&self, data: &EndpointData) {
        let clients = self.new_clients();
        clients.0.publish(data);
        *self.clients() = Some(clients);
    }

    fn resolve(&self, id: EndpointId) -> Option<BoxStream<'static, Result<Item, Error>>> {
        let mut clients = self.clients();
        let (_, resolver) = clients.get_or_insert_with(|| self.new_clients());
        resolver.resolve(id)
    }
}
