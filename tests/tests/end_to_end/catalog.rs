//! The catalog on a `Network`: its discovery sources, its lifetime and its effect on groups.

use std::net::UdpSocket;

use quorate::{
    Address, Bootstrap, GroupKey, Network, NetworkBuilder, PeerId,
    discovery::Source,
    iroh::{Endpoint, EndpointAddr, EndpointId, protocol::Router},
    mesh::{ALPNS, CatalogEvent, JoinError, Mesh},
    presets::Loopback,
    testing::Cluster,
};

use crate::common::{poll_until, rendezvous_dir, soon};

const SECRET: [u8; 32] = [3; 32];

fn apart() -> NetworkBuilder {
    Network::builder("catalog").without_rendezvous()
}

async fn join(builder: NetworkBuilder) -> (Network, Mesh) {
    let net = builder.build().await.unwrap();
    let mesh = net.mesh(SECRET).join().await.unwrap();
    (net, mesh)
}

async fn lists(mesh: &Mesh, peers: usize) {
    let listed = mesh
        .catalog()
        .wait_for(|it| (it.len() == peers).then_some(()));
    soon(listed).await.unwrap();
}

fn socket(net: &Network) -> std::net::SocketAddr {
    match net.addresses()[..] {
        [Address::Ip(socket)] => socket,
        _ => panic!("a peer on loopback has one address"),
    }
}

fn endpoint_addr(net: &Network) -> EndpointAddr {
    let id = EndpointId::from_bytes(&net.peer().0).unwrap();
    EndpointAddr::new(id).with_ip_addr(socket(net))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_ticket_a_named_peer_and_a_host_each_lead_to_the_catalog() {
    let (first, mesh) = join(apart()).await;
    let host = socket(&first).to_string().parse().unwrap();
    let others = [
        join(apart().ticket(&first.ticket(SECRET))).await,
        join(apart().add_peer(first.peer(), first.addresses())).await,
        join(apart().add_host(host)).await,
    ];
    lists(&mesh, 4).await;
    for (_, mesh) in &others {
        lists(mesh, 4).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn groups_on_one_machine_ignore_a_peer_that_is_only_in_the_mesh() {
    let place = rendezvous_dir();
    let here = || Network::builder("catalog").rendezvous(place.path());
    let (_visitor, seen_from) = join(here().mesh_only()).await;
    let net = here().build().await.unwrap();
    let group = net.group(GroupKey::secret("orders", SECRET)).open().await;
    let group = group.unwrap();
    let mesh = net.mesh(SECRET).name("till").join().await.unwrap();
    soon(group.when().leader_elected()).await.unwrap();
    lists(&mesh, 2).await;
    let groups = seen_from.catalog().wait_for(|snapshot| {
        let info = snapshot.get(net.peer())?;
        (info.name() == Some("till")).then_some(info.groups().values().next()?.clone())
    });
    assert_eq!(soon(groups).await.unwrap(), "orders");
    assert_eq!(net.discovery().await.unwrap().peers, []);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_that_know_only_a_peer_without_the_group_find_each_other() {
    let (hub, _) = join(apart()).await;
    let mut members = Vec::new();
    for _ in 0..2 {
        let (net, _) = join(apart().add_peer(hub.peer(), hub.addresses())).await;
        let group = net.group(GroupKey::secret("orders", SECRET));
        let group = group.bootstrap(Bootstrap::Expect(2)).open().await.unwrap();
        members.push((net, group));
    }
    let mut sources = Vec::new();
    for (net, group) in &members {
        soon(group.when().leader_elected()).await.unwrap();
        let peers = net.discovery().await.unwrap().peers;
        sources.extend(peers.into_iter().flat_map(|it| it.addresses).map(|it| it.1));
    }
    assert!(sources.contains(&Source::Catalog), "{sources:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mounted_peer_accepts_the_mesh_on_the_applications_router() {
    let endpoint = Endpoint::builder(Loopback::default()).bind().await.unwrap();
    let (mounted, protocol) = apart().mount(endpoint.clone()).await.unwrap();
    let router = protocol
        .install_with_mesh(Router::builder(endpoint))
        .spawn();
    let mesh = mounted.mesh(SECRET).join().await.unwrap();
    let (_other, other) = join(apart().ticket(&mounted.ticket(SECRET))).await;
    lists(&mesh, 2).await;
    lists(&other, 2).await;
    mounted.close().await;
    lists(&other, 1).await;
    assert!(mesh.is_closed() && !router.endpoint().is_closed());
}

#[tokio::test(start_paused = true)]
async fn the_in_process_cluster_kills_and_partitions_its_mesh() {
    let mut cluster = Cluster::builder(3).memory().mesh().start().await.unwrap();
    lists(&cluster.mesh(0), 3).await;
    lists(&cluster.mesh(2), 3).await;
    cluster.partition(&[&[0, 1], &[2]]);
    lists(&cluster.mesh(0), 2).await;
    lists(&cluster.mesh(2), 1).await;
    cluster.heal();
    lists(&cluster.mesh(0), 3).await;
    let killed = cluster.mesh(1);
    cluster.kill(1);
    assert!(killed.is_closed());
    lists(&cluster.mesh(0), 2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_peer_joins_once_may_join_again_and_departs_when_its_network_closes() {
    let (first, watcher) = join(apart()).await;
    let (net, mesh) = join(apart().ticket(&first.ticket(SECRET))).await;
    let again = net.mesh(SECRET).join().await;
    assert_eq!(again.unwrap_err(), JoinError::AlreadyJoined);
    mesh.close().await;
    let invalid = net.mesh(SECRET).tag("a b", "c").join().await;
    assert!(matches!(invalid, Err(JoinError::Record(_))));
    let mesh = net.mesh(SECRET).name("again").join().await.unwrap();
    let is_named = |peer: PeerId| {
        let catalog = watcher.catalog();
        catalog.wait_for(move |it| it.get(peer)?.name().map(drop))
    };
    soon(is_named(net.peer())).await.unwrap();
    soon(mesh.catalog().synced()).await.unwrap();

    let (mut events, port) = (watcher.catalog().events(), socket(&net));
    net.close().await;
    assert_eq!(
        net.mesh(SECRET).join().await.unwrap_err(),
        JoinError::Closed
    );
    while !matches!(
        soon(events.recv()).await.unwrap(),
        CatalogEvent::Departed(_)
    ) {}
    // The handle of the mesh does not hold the port.
    drop(net);
    poll_until(|| UdpSocket::bind(port).is_ok()).await;
    assert!(mesh.is_closed());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dialer_without_the_secret_receives_no_byte_on_any_alpn() {
    let net = apart().build().await.unwrap();
    let dialer = Endpoint::builder(Loopback::default()).bind().await.unwrap();
    for alpn in ALPNS {
        let refused = soon(dialer.connect(endpoint_addr(&net), alpn)).await;
        assert!(refused.is_err(), "a peer without a mesh offers its ALPN");
    }
    let mesh = net.mesh(SECRET).tag("role", "till").join().await.unwrap();
    for alpn in ALPNS {
        let connection = soon(dialer.connect(endpoint_addr(&net), alpn))
            .await
            .unwrap();
        let (mut send, mut recv) = connection.open_bi().await.unwrap();
        send.write_all(&[0; 64]).await.unwrap();
        assert!(soon(recv.read(&mut [0; 64])).await.is_err());
        soon(connection.closed()).await;
        assert_eq!(connection.stats().frame_rx.stream, 0);
    }
    assert_eq!(mesh.catalog().snapshot().len(), 1);
    dialer.close().await;
}
