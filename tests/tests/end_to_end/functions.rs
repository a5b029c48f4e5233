//! Functions on a mounted endpoint and in the in-process cluster.

use quorate::{
    Network,
    iroh::{Endpoint, protocol::Router},
    mesh::{Function, Handler, Mesh},
    presets::Loopback,
    testing::Cluster,
};

use crate::common::soon;

const SECRET: [u8; 32] = [5; 32];
const WHO: Function<(), usize> = Function::new("who").idempotent();

fn serve(mesh: &Mesh, number: usize) -> Handler {
    let handler = mesh.handler(&WHO);
    handler
        .serve(move |_, ()| async move { Ok(number) })
        .unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mounted_peer_serves_calls() {
    let builder = || Network::builder("functions").without_rendezvous();
    let endpoint = Endpoint::builder(Loopback::default()).bind().await.unwrap();
    let (mounted, protocol) = builder().mount(endpoint.clone()).await.unwrap();
    let _router = protocol
        .install_with_mesh(Router::builder(endpoint))
        .spawn();
    let _handler = serve(&mounted.mesh(SECRET).join().await.unwrap(), 7);
    let other = builder().ticket(&mounted.ticket(SECRET));
    let other = other.build().await.unwrap();
    let caller = other.mesh(SECRET).join().await.unwrap().caller(&WHO);
    assert_eq!(caller.call(&()).await, Ok(7));
}

#[tokio::test(start_paused = true)]
async fn a_call_in_the_in_process_cluster_moves_on_when_its_handler_is_killed() {
    let cluster = Cluster::builder(3).memory().mesh().start();
    let mut cluster = soon(cluster).await.unwrap();
    let _handlers = [1, 2].map(|number| serve(&cluster.mesh(number), number));
    let caller = cluster.mesh(0).caller(&WHO);
    let first = caller.call(&()).await.unwrap();
    cluster.kill(first);
    assert_eq!(caller.call(&()).await, Ok(3 - first));
}
