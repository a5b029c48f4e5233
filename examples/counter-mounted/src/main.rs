//! Quorate on an iroh endpoint and router that the application owns.
//!
//! An application that already uses iroh needs no second socket or identity. It mounts the network
//! on its endpoint, and registers the returned protocol on its router. This example runs three
//! nodes in one process. They share a counter and also serve an echo protocol.
//!
//! ```text
//! node                               node
//!   endpoint, one key, one port  <---> endpoint
//!   router                             router
//!     quorate::ALPN    the group         quorate::ALPN
//!     b"/echo/1"       the echo          b"/echo/1"
//! ```

#![forbid(unsafe_code)]
// The example prints to the terminal.
#![allow(clippy::print_stdout)]

mod echo;

use futures::future::{join_all, try_join_all};
use quorate::{
    iroh::{Endpoint, protocol::Router},
    prelude::*,
    presets::Loopback,
};

use self::echo::Echo;

/// How many times each node increments the counter.
const COUNTS: u64 = 100;

/// One application instance, with its router and its Quorate peer.
struct Node {
    router: Router,
    net: Network,
    counter: Map<String, u64>,
}

#[tokio::main]
pub(crate) async fn main() -> anyhow::Result<()> {
    let nodes = try_join_all((0..3).map(|_| start())).await?;
    println!("3 nodes, each with one endpoint for two protocols");

    // All nodes increment concurrently, and no increment is lost.
    try_join_all(nodes.iter().map(count)).await?;
    let counted = nodes[0].counter.get("total", Read::Linearizable).await?;
    println!("they counted to {} together", counted.unwrap_or(0));

    // The echo protocol runs on the same endpoints.
    let (first, last) = (&nodes[0].router, &nodes[2].router);
    let answer = echo::ask(first.endpoint(), last.endpoint().addr(), "are you there?").await?;
    println!("the echo between the first and the last says: {answer}");

    // Closing a network leaves the application's endpoint open.
    join_all(nodes.iter().map(|node| node.net.close())).await;
    let answer = echo::ask(first.endpoint(), last.endpoint().addr(), "still there?").await?;
    println!("after the networks are closed it says: {answer}");
    try_join_all(nodes.iter().map(|node| node.router.shutdown())).await?;
    Ok(())
}

async fn start() -> anyhow::Result<Node> {
    // The application configures the endpoint: here loopback only, without relays.
    let endpoint = Endpoint::builder(Loopback::default()).bind().await?;
    let net = Network::builder("counter-mounted");
    let (net, protocol) = net.mount(endpoint.clone()).await?;
    let router = Router::builder(endpoint)
        .accept(echo::ALPN, Echo)
        .accept(quorate::ALPN, protocol)
        .spawn();
    // The first three peers bootstrap the group together.
    let group = net
        .group(GroupKey::named("count"))
        .bootstrap(Bootstrap::Expect(3));
    let group = group.open().await?;
    group.when().caught_up().await?;
    let counter = group.map("counter");
    Ok(Node {
        router,
        net,
        counter,
    })
}

/// Increments the shared counter `COUNTS` times with compare-and-swap.
async fn count(node: &Node) -> anyhow::Result<()> {
    let mut seen = None;
    for _ in 0..COUNTS {
        loop {
            let next = seen.unwrap_or(0) + 1;
            let total = "total".to_owned();
            let done = node
                .counter
                .compare_exchange(total, seen, Some(next))
                .await?;
            // The next attempt starts from the current value, whichever node wrote it.
            seen = done.outcome.current;
            if done.outcome.swapped {
                break;
            }
        }
    }
    Ok(())
}
