//! Discovery without a rendezvous directory: hosts, peers added later, saved options and probes.

use std::net::UdpSocket;

use quorate::{
    AddPeerError, Address, Bootstrap, BuildError, CloseCode, Group, GroupKey, Network,
    NetworkBuilder, Read,
    discovery::{DiscoveryStatus, HostPort, Problem, Source},
    iroh::Endpoint,
    limits::HOSTS,
    presets::Loopback,
};

use crate::common::{eventually, soon};

fn builder() -> NetworkBuilder {
    Network::builder("shop").without_rendezvous()
}

async fn open(net: &Network, mode: Bootstrap) -> Group {
    let group = net.group(GroupKey::secret("orders", [42; 32]));
    group.bootstrap(mode).open().await.unwrap()
}

fn socket(net: &Network) -> std::net::SocketAddr {
    match net.addresses()[..] {
        [Address::Ip(socket)] => socket,
        ref other => panic!("{other:?}"),
    }
}

fn localhost(net: &Network) -> HostPort {
    format!("localhost:{}", socket(net).port()).parse().unwrap()
}

/// Polls, because the discovery status has no subscription.
async fn until(net: &Network, holds: impl Fn(&DiscoveryStatus) -> bool) -> DiscoveryStatus {
    eventually(async || Some(net.discovery().await.unwrap()).filter(&holds)).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn peers_that_list_all_hosts_including_their_own_bootstrap_one_group() {
    let mut nets = Vec::new();
    for _ in 0..3 {
        nets.push(builder().build().await.unwrap());
    }
    let mut groups = Vec::new();
    for net in &nets {
        groups.push(open(net, Bootstrap::Expect(3)).await);
        for other in &nets {
            net.add_host(localhost(other)).await.unwrap();
        }
    }
    for group in &groups {
        soon(group.when().voters(3)).await.unwrap();
        assert_eq!(group.status().genesis, groups[0].status().genesis);
    }
    let all_answer = |it: &DiscoveryStatus| it.hosts.iter().all(|host| !host.answered.is_empty());
    let status = until(&nets[0], |it| {
        all_answer(it) && it.peers.iter().all(|peer| peer.path.is_some())
    });
    let status = status.await;
    assert_eq!((status.peers.len(), &status.problems[..]), (2, &[][..]));
    let (known, address) = (
        status.peer(nets[1].peer()).unwrap(),
        socket(&nets[1]).into(),
    );
    assert_eq!(known.path.as_ref().unwrap().remote, address);
    assert_eq!(known.addresses[0], (address, Source::Host));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_peer_added_after_the_start_is_dialed() {
    let (first, second) = (builder().build().await, builder().build().await);
    let (first, second) = (first.unwrap(), second.unwrap());
    let _leader = open(&first, Bootstrap::Alone).await;
    let joiner = open(&second, Bootstrap::Join).await;
    second
        .add_peer(first.peer(), first.addresses())
        .await
        .unwrap();
    soon(joiner.when().caught_up()).await.unwrap();
    second.close().await;
    let late = second.add_peer(first.peer(), Vec::new()).await;
    assert_eq!(late, Err(AddPeerError::Closed));
    assert!(second.discovery().await.is_none());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_peer_announces_a_new_address_to_its_connected_peers() {
    let endpoint = Endpoint::builder(Loopback::default()).bind().await.unwrap();
    let (moving, transport) = builder().mount(endpoint).await.unwrap();
    let _router = transport.serve();
    let _leader = open(&moving, Bootstrap::Alone).await;
    let other = builder().ticket(&moving.ticket([0; 32]));
    let other = other.build().await.unwrap();
    let joiner = open(&other, Bootstrap::Join).await;
    soon(joiner.when().caught_up()).await.unwrap();

    let forwarded = UdpSocket::bind("127.0.0.1:0").unwrap();
    let new = forwarded.local_addr().unwrap();
    transport.set_advertised(&[], &[new]).await;
    let announced = (new.into(), Source::Announced);
    until(&other, |it| it.peers[0].addresses.contains(&announced)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_silent_host_and_a_wrong_secret_are_named_and_nothing_is_bootstrapped() {
    let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
    let host = HostPort::from(silent.local_addr().unwrap());
    let other = builder().build().await.unwrap();
    let _other = open(&other, Bootstrap::Alone).await;
    let net = builder().add_host(host.clone()).add_host(localhost(&other));
    let net = net.build().await.unwrap();
    let group = net.group(GroupKey::secret("orders", [1; 32]));
    let group = group.open().await.unwrap();
    let expected = [
        Problem::NoAnswer { host },
        Problem::Refused {
            peer: other.peer(),
            address: Some(socket(&other).into()),
            code: CloseCode::WrongKey,
        },
    ];
    until(&net, |status| status.problems == expected).await;
    assert_eq!(group.status().genesis, None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_number_of_hosts_is_limited() {
    let memory = quorate::MemoryNetwork::new();
    let host = |port| format!("localhost:{port}").parse().unwrap();
    let hosts = (1..=HOSTS + 1).map(host);
    let builder = hosts.fold(builder().in_process(&memory), NetworkBuilder::add_host);
    let error = builder.build().await.unwrap_err();
    assert!(matches!(error, BuildError::TooManyHosts { .. }), "{error}");
}

// Only Linux has all of 127.0.0.0/8. Each test has an address of its own, so that no other test can
// take its ports.
#[cfg(target_os = "linux")]
mod on_own_addresses {
    use super::*;

    /// Closes a peer, and waits until its port is free.
    async fn stop(net: Network) -> UdpSocket {
        let address = socket(&net);
        net.close().await;
        drop(net);
        eventually(async || UdpSocket::bind(address).ok()).await
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_restart_reuses_the_saved_address_and_port_unless_the_port_is_taken() {
        let data = tempfile::tempdir().unwrap();
        let durable = || builder().data_dir(data.path());
        let net = durable().listen("127.0.36.1:0".parse().unwrap());
        let net = net.build().await.unwrap();
        let first = socket(&net);
        drop(stop(net).await);

        let net = durable().restore_options().build().await.unwrap();
        assert_eq!(socket(&net), first);
        assert_eq!(net.restored_options(), ["--listen 127.0.36.1:0"]);
        let _taken = stop(net).await;

        let net = durable().restore_options().build().await.unwrap();
        assert_eq!(socket(&net).ip(), first.ip());
        assert_ne!(socket(&net), first);
        net.close().await;

        let net = durable().build().await.unwrap();
        assert_eq!(socket(&net).ip().to_string(), "127.0.0.1");
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn members_find_a_wiped_machine_at_its_old_address() {
        let (lost, kept) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let first = builder().data_dir(lost.path());
        let first = first.listen("127.0.36.2:0".parse().unwrap());
        let first = first.build().await.unwrap();
        let (address, ticket) = (socket(&first), first.ticket([0; 32]));
        let mut members = Vec::new();
        for number in ["2", "3"] {
            let net = builder().data_dir(kept.path().join(number)).ticket(&ticket);
            let net = net.build().await.unwrap();
            members.push((open(&net, Bootstrap::Expect(3)).await, net));
        }
        let group = open(&first, Bootstrap::Expect(3)).await;
        soon(group.when().voters(3)).await.unwrap();
        soon(group.map::<u64, u64>("n").insert(1, 7)).await.unwrap();
        drop(group);
        drop(stop(first).await);

        // The new peer has another key and knows no address.
        let wiped = builder().listen(address).build().await.unwrap();
        let group = open(&wiped, Bootstrap::Auto { locked: false }).await;
        let history = members[0].0.status().genesis;
        soon(group.when().holds(|it| it.genesis == history))
            .await
            .unwrap();
        soon(group.when().caught_up()).await.unwrap();
        let read = group.map::<u64, u64>("n").get(&1, Read::Linearizable);
        assert_eq!(soon(read).await.unwrap(), Some(7));
    }
}
