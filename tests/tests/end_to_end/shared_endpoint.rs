//! Quorate beside iroh-gossip on one endpoint and one router.

use futures::StreamExt;
use quorate::{
    Bootstrap, Group, GroupKey, Network, Read,
    iroh::{Endpoint, address_lookup::memory::MemoryLookup, protocol::Router},
    presets::Loopback,
};
use quorate_tests::iroh_gossip::{self, Gossip, TopicId, api::Event};

use crate::common::{rendezvous_dir, soon};

/// Far more than the window of an unauthenticated Quorate peer.
const MESSAGE_BYTES: usize = 200_000;

struct Node {
    router: Router,
    gossip: Gossip,
    net: Network,
    group: Group,
}

async fn start(rendezvous: &std::path::Path, lookup: &MemoryLookup) -> Node {
    let endpoint = Endpoint::builder(Loopback::default()).address_lookup(lookup.clone());
    let endpoint = endpoint.bind().await.unwrap();
    lookup.add_endpoint_info(endpoint.addr());
    let gossip = Gossip::builder().max_message_size(2 * MESSAGE_BYTES);
    let gossip = gossip.spawn(endpoint.clone());
    let builder = Network::builder("test").rendezvous(rendezvous);
    let (net, protocol) = builder.mount(endpoint.clone()).await.unwrap();
    let router = Router::builder(endpoint)
        .accept(iroh_gossip::ALPN, gossip.clone())
        .accept(quorate::ALPN, protocol)
        .spawn();
    let group = net
        .group(GroupKey::named("shared"))
        .bootstrap(Bootstrap::Expect(2));
    let group = group.open().await.unwrap();
    Node {
        router,
        gossip,
        net,
        group,
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn gossip_and_a_group_work_on_one_endpoint() {
    let (rendezvous, lookup) = (rendezvous_dir(), MemoryLookup::new());
    let a = start(rendezvous.path(), &lookup).await;
    let b = start(rendezvous.path(), &lookup).await;

    let topic = TopicId::from_bytes([7; 32]);
    let mut at_a = a.gossip.subscribe(topic, Vec::new()).await.unwrap();
    let joining = b
        .gossip
        .subscribe_and_join(topic, vec![a.router.endpoint().id()]);
    let mut at_b = soon(joining).await.unwrap();
    soon(at_a.joined()).await.unwrap();
    let message = vec![42; MESSAGE_BYTES];
    at_a.broadcast(message.clone().into()).await.unwrap();
    let received = loop {
        if let Event::Received(received) = soon(at_b.next()).await.unwrap().unwrap() {
            break received.content;
        }
    };
    assert_eq!(received, message);

    soon(a.group.when().caught_up()).await.unwrap();
    let (written, read) = (a.group.map::<u64, u64>("n"), b.group.map::<u64, u64>("n"));
    soon(written.insert(1, 2)).await.unwrap();
    let value = soon(read.get(&1, Read::Linearizable)).await.unwrap();
    assert_eq!(value, Some(2));

    for node in [a, b] {
        node.net.close().await;
        soon(node.router.shutdown()).await.unwrap();
    }
}
