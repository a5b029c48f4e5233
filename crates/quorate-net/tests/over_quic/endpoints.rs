//! Endpoint options, the key probe and link paths.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use futures::StreamExt;
use quorate_net::{
    Address, EndpointOptions, Event, Lane, LinkId, PeerId, ProbeError, Tuning, limits::DIAL_TIME,
    probe,
};

use crate::common::{PATIENCE, Peer, connect};

fn options(listen: &str) -> EndpointOptions {
    EndpointOptions::new(listen.parse().unwrap(), Tuning::lan())
}

async fn start(options: &EndpointOptions, seed: u8) -> Peer {
    Peer::on(options.bind(&[seed; 32]).await.unwrap(), Tuning::lan())
}

fn sockets(peer: &Peer) -> Vec<SocketAddr> {
    let transport = peer.transport.transport().unwrap();
    transport.endpoint().bound_sockets()
}

/// Probes until the peer answers, which can take longer than one probe on a loaded machine.
async fn id_at(address: SocketAddr) -> PeerId {
    let answered = async {
        loop {
            match probe(address).await {
                Err(ProbeError::NoAnswer) => {}
                answer => return answer.unwrap(),
            }
        }
    };
    tokio::time::timeout(PATIENCE, answered).await.unwrap()
}

#[tokio::test]
async fn a_probe_learns_each_id_and_creates_no_link() {
    let (mut a, mut b) = (Peer::start(1).await, Peer::start(2).await);
    for peer in [&a, &b, &a, &b] {
        assert_eq!(id_at(sockets(peer)[0]).await, peer.id());
    }
    assert_eq!(connect(&mut a, &mut b).await, (LinkId(1), LinkId(1)));
    let paths = a.transport.link_paths();
    assert_eq!(paths.len(), 1);
    assert_eq!(paths[0].peer, b.id());
    assert_eq!(paths[0].remote, Address::Ip(sockets(&b)[0]));
}

#[tokio::test]
#[ignore = "slow"]
async fn a_dial_reaches_a_peer_that_linked_from_a_new_port_while_its_old_link_was_open() {
    let (mut a, mut old) = (Peer::start(1).await, Peer::start(2).await);
    let (_, outdated) = connect(&mut old, &mut a).await;
    let mut restarted = Peer::start(2).await;
    connect(&mut restarted, &mut a).await;
    a.transport.abort(outdated);
    a.link_down(outdated).await;
    old.router.unwrap().shutdown().await.unwrap();

    let has_linked = |event: &Event| match event {
        Event::LinkUp { .. } => Some(true),
        Event::DialFailed { .. } => Some(false),
        _ => None,
    };
    let dials = async {
        a.dial(&restarted);
        while !a.wait("the end of a dial", has_linked).await {
            a.dial(&restarted);
        }
    };
    let linked = tokio::time::timeout(PATIENCE, dials).await;
    linked.expect("no dial was answered");
}

#[tokio::test]
#[ignore = "slow"]
async fn failed_dials_leave_a_working_link_open() {
    let (mut a, mut b) = (Peer::start(1).await, Peer::start(2).await);
    let (at_b, at_a) = connect(&mut b, &mut a).await;
    // Without a protocol, the endpoint refuses every handshake and keeps its connections.
    let transport = b.transport.transport().unwrap();
    transport.endpoint().set_alpns(Vec::new());
    a.dial(&b);
    a.dial_failed().await;
    // The transport checks the path only once this time has passed since the first dial.
    tokio::time::sleep(DIAL_TIME).await;
    a.dial(&b);
    a.dial_failed().await;
    a.send(at_a, Lane::Control, &b"still here"[..]);
    assert_eq!(b.frame(at_b, Lane::Control).await, "still here");
}

#[tokio::test]
#[ignore = "slow"]
async fn a_probe_of_a_silent_port_ends() {
    let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
    let error = probe(silent.local_addr().unwrap()).await.unwrap_err();
    assert!(matches!(error, ProbeError::NoAnswer), "{error}");
}

#[tokio::test]
async fn the_unspecified_ipv6_address_serves_both_versions_on_one_port() {
    let peer = start(&options("[::]:0"), 1).await;
    let port = sockets(&peer)[0].port();
    assert_eq!(id_at((Ipv4Addr::LOCALHOST, port).into()).await, peer.id());
    if UdpSocket::bind("[::1]:0").is_ok() {
        assert_eq!(id_at((Ipv6Addr::LOCALHOST, port).into()).await, peer.id());
    }
    let taken = options(&format!("[::]:{port}")).bind(&[2; 32]).await;
    assert!(taken.unwrap_err().is_address_in_use());
}

#[tokio::test]
async fn advertised_addresses_are_listed_and_can_be_replaced() {
    let mapped = [(); 2].map(|()| UdpSocket::bind("127.0.0.1:0").unwrap());
    let [old, new] = mapped.each_ref().map(|it| it.local_addr().unwrap());
    let mut options = options("127.0.0.1:0");
    options.advertise.push(old);
    let peer = start(&options, 1).await;
    assert!(peer.addresses().contains(&old.into()));

    let transport = peer.transport.transport().unwrap();
    let mut changes = transport.watch_addresses();
    transport.set_advertised(&[old], &[new]).await;
    loop {
        let next = tokio::time::timeout(PATIENCE, changes.next());
        let addresses = next.await.unwrap().unwrap();
        if addresses.contains(&new.into()) && !addresses.contains(&old.into()) {
            break;
        }
    }
}
