//! An invalid frame, a wrong key or a wrong network closes one link and does not affect the group.

use crate::common::{peer_in, refused, rendezvous_dir, soon};
use futures::StreamExt;
use quorate::{
    ALPN, Bootstrap, CloseCode, Event, GroupKey, GroupProfile, Network, NetworkId,
    iroh::{
        Endpoint, EndpointAddr, EndpointId,
        endpoint::{Connection, ConnectionError, RecvStream, SendStream},
    },
    presets::Loopback,
    testing::{Cluster, ClusterPeer},
};
use quorate_core::Lineage;
use quorate_core::wire::{Control, Hello, PROTOCOL_VERSION, encode_control};

/// The tag that a control stream begins with.
const CONTROL: u8 = 1;

async fn bare_endpoint() -> Endpoint {
    Endpoint::builder(Loopback::default()).bind().await.unwrap()
}

/// Connects to a peer and opens the control stream.
async fn connect_to(from: &Endpoint, at: &ClusterPeer) -> (Connection, SendStream, RecvStream) {
    let id = EndpointId::from_bytes(&at.net.peer().0).unwrap();
    let addresses = at.net.addresses().into_iter().map(Into::into);
    let addr = EndpointAddr::from_parts(id, addresses);
    let connection = soon(from.connect(addr, ALPN)).await.unwrap();
    let (mut send, recv) = connection.open_bi().await.unwrap();
    send.write_all(&[CONTROL]).await.unwrap();
    (connection, send, recv)
}

fn framed(frame: &[u8]) -> Vec<u8> {
    let mut bytes = u32::try_from(frame.len()).unwrap().to_le_bytes().to_vec();
    bytes.extend_from_slice(frame);
    bytes
}

fn hello(version: u16, network: &str) -> Vec<u8> {
    let hello = Hello {
        version,
        network: NetworkId::from_name(network),
        incarnation: quorate::Incarnation(1),
        lineage: Lineage::from_parts(1, vec![1], false).unwrap(),
        proofs: Vec::new(),
    };
    let mut frame = Vec::new();
    encode_control(&[Control::Hello(hello)], |bytes| {
        frame.extend_from_slice(&bytes)
    });
    framed(&frame)
}

/// Sends `bytes` to a peer, and returns the code with which the peer closes the link.
async fn close_code_for(at: &ClusterPeer, bytes: &[u8]) -> Option<CloseCode> {
    let endpoint = bare_endpoint().await;
    // Dropping the receive stream would send STOP_SENDING.
    let (connection, mut send, _recv) = connect_to(&endpoint, at).await;
    // The peer may close the link during the write.
    send.write_all(bytes).await.unwrap_or_default();
    let closed = soon(connection.closed()).await;
    endpoint.close().await;
    match closed {
        ConnectionError::ApplicationClosed(close) => {
            CloseCode::from_number(u32::try_from(close.error_code.into_inner()).unwrap())
        }
        other => panic!("{other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn an_invalid_frame_closes_only_its_own_link() {
    // Long timeouts keep a busy machine from causing an election.
    let cluster = Cluster::builder(3)
        .network("hostile")
        .profile(GroupProfile::wan())
        .start();
    let mut cluster = soon(cluster).await.unwrap();
    let (leader, term) = soon(cluster.leader()).await.unwrap();
    let mut events = cluster.events(leader);
    let target = cluster.peer(leader).clone();
    let garbage = close_code_for(&target, &framed(&[0xff; 40])).await;
    assert_eq!(garbage, Some(CloseCode::BadFrame));
    let empty = close_code_for(&target, &[0, 0, 0, 0]).await;
    assert_eq!(empty, Some(CloseCode::BadFrame));
    let oversized = close_code_for(&target, &u32::MAX.to_le_bytes()).await;
    assert_eq!(oversized, Some(CloseCode::TooLarge));
    let version = close_code_for(&target, &hello(PROTOCOL_VERSION + 1, "hostile")).await;
    assert_eq!(version, Some(CloseCode::UnknownVersion));
    let network = close_code_for(&target, &hello(PROTOCOL_VERSION, "another")).await;
    assert_eq!(network, Some(CloseCode::WrongNetwork));
    let silent = close_code_for(&target, &hello(PROTOCOL_VERSION, "hostile")).await;
    assert_eq!(silent, Some(CloseCode::Stranger));

    // The group has the same leader and term, and has lost no link between members.
    let map = cluster.peer((leader + 1) % 3).group.map::<u64, u64>("n");
    soon(map.insert(1, 1)).await.unwrap();
    assert_eq!(soon(cluster.leader()).await.unwrap(), (leader, term));
    let members: Vec<_> = (0..3).map(|i| cluster.peer(i).net.peer()).collect();
    target.net.close().await;
    while let Some(event) = soon(events.next()).await {
        if let Ok(Event::PeerDown { peer, code }) = event {
            // Two members that dialed each other at the same time close the duplicate link.
            let harmless = [Some(CloseCode::Shutdown), Some(CloseCode::Duplicate)];
            let ours = members.contains(&peer) && !harmless.contains(&code);
            assert!(!ours, "{peer:?} {code:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrong_group_key_is_refused_and_reported_on_both_sides() {
    let directory = rendezvous_dir();
    let right = GroupKey::secret("orders", [1; 32]);
    let wrong = GroupKey::secret("orders", [2; 32]);
    let profile = GroupProfile::lan;
    let (net, group) = peer_in(directory.path(), right, Bootstrap::Alone, profile()).await;
    soon(group.when().leader_elected()).await.unwrap();
    let mut events = net.events().await.unwrap();
    let (other, joiner) = peer_in(directory.path(), wrong, Bootstrap::Join, profile()).await;

    let refused = soon(joiner.when().holds(|status| status.refused.is_some()))
        .await
        .unwrap();
    assert_eq!(refused.refused, Some((net.peer(), CloseCode::WrongKey)));
    assert!(refused.genesis.is_none());
    let seen = soon(async {
        loop {
            if let Some(Ok(Event::PeerRefused { peer, code })) = events.next().await {
                return (peer, code);
            }
        }
    })
    .await;
    assert_eq!(seen, (other.peer(), CloseCode::WrongKey));
    assert!(CloseCode::WrongKey.reason().contains("key"));
    let status = soon(group.when().members(1)).await.unwrap();
    assert_eq!(status.configuration.members().len(), 1);
    other.close().await;
    net.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_peer_of_another_network_cannot_join_with_the_same_group_key() {
    let directory = rendezvous_dir();
    let key = GroupKey::named("same key");
    let build = |name| Network::builder(name).rendezvous(directory.path()).build();
    let (red, blue) = (build("red").await.unwrap(), build("blue").await.unwrap());
    let one = red
        .group(key.clone())
        .bootstrap(Bootstrap::Alone)
        .open()
        .await
        .unwrap();
    let two = blue
        .group(key.clone())
        .bootstrap(Bootstrap::Join)
        .open()
        .await
        .unwrap();
    soon(one.when().leader_elected()).await.unwrap();
    // The control peer starts last, and differs from the blue peer only in its network.
    let control = build("red").await.unwrap();
    let joined = control.group(key).bootstrap(Bootstrap::Join).open().await;
    let status = soon(joined.unwrap().when().caught_up()).await.unwrap();
    assert_eq!(status.genesis, one.status().genesis);

    // The rendezvous directory hides other networks, so only a named peer is dialed.
    assert_eq!(blue.discovery().await.unwrap().peers, []);
    let mut events = blue.events().await.unwrap();
    blue.add_peer(red.peer(), red.addresses()).await.unwrap();
    assert_eq!(soon(refused(&mut events)).await, CloseCode::WrongNetwork);
    assert_eq!(one.status().configuration.life_of(blue.peer()), None);
    assert!(two.status().genesis.is_none());
    control.close().await;
    red.close().await;
    blue.close().await;
}
