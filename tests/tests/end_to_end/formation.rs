//! Peers find each other, form groups, and take writes through any of them.

use std::{collections::BTreeSet, time::Duration};

use crate::common::{assert_equal, peer_in, poll_until, rendezvous_dir, soon, steady};
use futures::StreamExt;
use quorate::{
    Bootstrap, GroupKey, GroupProfile, GroupStatus, MemoryNetwork, Network, OpenError, Read,
    WriteError,
    iroh::{
        Endpoint,
        endpoint::Connection,
        protocol::{AcceptError, ProtocolHandler, Router},
    },
    testing::Cluster,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn every_peer_of_a_formed_group_takes_writes() {
    let cluster = soon(Cluster::builder(3).profile(steady()).start())
        .await
        .unwrap();
    for i in 0..3 {
        let map = cluster.peer(i).group.map::<u64, String>("who");
        let done = soon(map.insert(i as u64, format!("peer {i}")))
            .await
            .unwrap();
        assert_eq!(done.outcome, None);
    }
    for i in 0..3 {
        let map = cluster.peer(i).group.map::<u64, String>("who");
        for key in 0..3 {
            let value = soon(map.get(&key, Read::Linearizable)).await.unwrap();
            assert_eq!(value, Some(format!("peer {key}")));
        }
    }
    assert_equal(&cluster).await;
    let voters = |i: usize| cluster.peer(i).group.status().configuration.voters.clone();
    assert_eq!(voters(0).len(), 3);
    assert_eq!(voters(0), voters(1));
    cluster.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_peer_forms_a_group() {
    let directory = rendezvous_dir();
    let key = GroupKey::named("alone");
    let (net, group) = peer_in(directory.path(), key, Bootstrap::Alone, GroupProfile::lan()).await;
    soon(group.when().leader_elected()).await.unwrap();
    let map = group.map::<String, u64>("stock");
    let done = soon(map.insert("apple".to_owned(), 7)).await.unwrap();
    let seven = soon(map.get("apple", Read::AtLeast(done.cursor))).await;
    assert_eq!(seven.unwrap(), Some(7));
    net.close().await;
}

#[tokio::test(start_paused = true)]
async fn joiners_become_voters_up_to_the_next_odd_number() {
    let mut cluster = soon(Cluster::memory(1)).await.unwrap();
    cluster.add().await.unwrap();
    cluster.add().await.unwrap();
    let status = soon(cluster.peer(0).group.when().voters(3)).await.unwrap();
    let peers: BTreeSet<_> = status.configuration.voters.iter().map(|m| m.peer).collect();
    let living: BTreeSet<_> = cluster
        .living()
        .iter()
        .map(|i| cluster.peer(*i).net.peer())
        .collect();
    assert_eq!(peers, living);
    soon(cluster.peer(2).group.when().voter()).await.unwrap();
    cluster.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn peers_that_know_each_other_need_no_directory() {
    let first = Network::builder("known")
        .without_rendezvous()
        .build()
        .await
        .unwrap();
    let second = Network::builder("known")
        .without_rendezvous()
        .add_peer(first.peer(), first.addresses())
        .build()
        .await
        .unwrap();
    let key = GroupKey::named("known");
    let one = first
        .group(key.clone())
        .bootstrap(Bootstrap::Alone)
        .open()
        .await
        .unwrap();
    let two = second
        .group(key)
        .bootstrap(Bootstrap::Join)
        .open()
        .await
        .unwrap();
    soon(two.when().caught_up()).await.unwrap();
    let done = soon(two.map::<u64, u64>("n").insert(1, 2)).await.unwrap();
    let read = soon(one.map::<u64, u64>("n").get(&1, Read::AtLeast(done.cursor))).await;
    assert_eq!(read.unwrap(), Some(2));
    second.close().await;
    first.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_network_shares_an_endpoint_with_the_applications_protocols() {
    #[derive(Debug)]
    struct Echo;

    impl ProtocolHandler for Echo {
        async fn accept(&self, connection: Connection) -> Result<(), AcceptError> {
            let (mut send, mut recv) = connection.accept_bi().await?;
            let said = recv.read_to_end(64).await.map_err(AcceptError::from_err)?;
            send.write_all(&said).await.map_err(AcceptError::from_err)?;
            send.finish()?;
            connection.closed().await;
            Ok(())
        }
    }

    let directory = rendezvous_dir();
    let endpoint = loopback().await;
    let builder = Network::builder("test").rendezvous(directory.path());
    let (net, protocol) = builder.mount(endpoint.clone()).await.unwrap();
    let router = Router::builder(endpoint.clone())
        .accept(b"/echo/1", Echo)
        .accept(quorate::ALPN, protocol)
        .spawn();
    let key = GroupKey::named("mounted");
    let group = net
        .group(key.clone())
        .bootstrap(Bootstrap::Expect(2))
        .open()
        .await
        .unwrap();
    let (other, joined) = peer_in(
        directory.path(),
        key,
        Bootstrap::Expect(2),
        GroupProfile::lan(),
    )
    .await;
    soon(joined.when().leader_elected()).await.unwrap();
    soon(group.map::<u64, u64>("n").insert(1, 1)).await.unwrap();

    let client = loopback().await;
    let echoing = soon(client.connect(endpoint.addr(), b"/echo/1"))
        .await
        .unwrap();
    let (mut send, mut recv) = echoing.open_bi().await.unwrap();
    send.write_all(b"still here").await.unwrap();
    send.finish().unwrap();
    assert_eq!(soon(recv.read_to_end(64)).await.unwrap(), b"still here");

    net.close().await;
    assert!(
        !endpoint.is_closed(),
        "the application's endpoint is its own"
    );
    other.close().await;
    soon(router.shutdown()).await.unwrap();
    client.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_peer_stops_and_reports_the_cause_when_its_endpoint_closes() {
    let endpoint = loopback().await;
    let builder = Network::builder("test").without_rendezvous();
    let (net, protocol) = builder.mount(endpoint.clone()).await.unwrap();
    let router = Router::builder(endpoint.clone()).accept(quorate::ALPN, protocol);
    let _router = router.spawn();
    let group = net
        .group(GroupKey::named("cut off"))
        .bootstrap(Bootstrap::Alone);
    let group = group.open().await.unwrap();
    let mut events = net.events().await.unwrap();
    soon(group.map::<u64, u64>("n").insert(1, 1)).await.unwrap();
    assert_eq!(net.endpoint_failure(), None);

    // An endpoint also closes by itself when it loses its address.
    endpoint.close().await;
    while soon(events.next()).await.is_some() {}
    assert!(group.status().closed);
    let late = soon(group.map::<u64, u64>("n").insert(2, 2)).await;
    assert!(matches!(late, Err(WriteError::Closed { .. })), "{late:?}");
    let why = net.endpoint_failure().unwrap();
    assert!(why.contains("127.0.0.1"), "{why}");
    soon(net.close()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn peers_are_found_again_after_their_directory_was_removed() {
    let place = rendezvous_dir();
    let directory = place.path().join("peers");
    let start = async || {
        let net = Network::builder("test").rendezvous(&directory);
        let net = net.build().await.unwrap();
        let group = net.group(GroupKey::named("found again"));
        let group = group.open().await.unwrap();
        (net, group)
    };
    let (first, one) = start().await;
    let (second, two) = start().await;
    soon(two.when().caught_up()).await.unwrap();
    soon(one.map::<u64, u64>("n").insert(1, 1)).await.unwrap();

    // A rename is atomic, so no peer can write into a half-removed directory.
    std::fs::rename(&directory, place.path().join("removed")).unwrap();
    let (third, three) = start().await;
    // On a busy machine the third peer bootstraps first, and then discards its empty history.
    let history = soon(one.when().caught_up()).await.unwrap().genesis;
    let has_joined = |it: &GroupStatus| it.genesis == history && it.is_caught_up();
    soon(three.when().holds(has_joined)).await.unwrap();
    let value = soon(three.map::<u64, u64>("n").get(&1, Read::Linearizable)).await;
    assert_eq!(value, Ok(Some(1)));
    let mut peers = [&first, &second, &third].map(Network::peer);
    peers.sort_unstable();
    let listed = || quorate::rendezvous::live("test", Some(&directory)).unwrap();
    poll_until(|| listed().iter().map(|(peer, _)| *peer).eq(peers)).await;
    for net in [first, second, third] {
        net.close().await;
    }
}

async fn loopback() -> Endpoint {
    let preset = quorate::presets::Loopback::default();
    Endpoint::builder(preset).bind().await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_closed_network_refuses_a_write_and_returns_its_value() {
    let mut cluster = soon(Cluster::memory(3)).await.unwrap();
    let peer = cluster.peer(0).clone();
    let mut events = cluster.events(0);
    let map = peer.group.map::<String, u64>("stock");
    soon(map.insert("apple".to_owned(), 1)).await.unwrap();
    peer.net.close().await;
    match soon(map.insert("pear".to_owned(), 2)).await {
        Err(WriteError::Closed { value }) => assert_eq!(value, ("pear".to_owned(), 2)),
        other => panic!("{other:?}"),
    }
    assert!(soon(map.get("apple", Read::Local)).await.is_err());
    assert!(peer.group.status().closed);
    while soon(events.next()).await.is_some() {}
    let again = peer.net.group(GroupKey::named("more")).open().await;
    assert_eq!(again.unwrap_err(), OpenError::Closed);
    // The other two peers still have a quorum.
    let other = cluster.peer(1).group.map::<String, u64>("stock");
    let pear = other
        .insert("pear".to_owned(), 3)
        .timeout(Duration::from_secs(60));
    soon(pear).await.unwrap();
    peer.net.close().await;
}

#[tokio::test(start_paused = true)]
async fn without_a_quorum_a_write_fails_and_returns_its_value() {
    let mut cluster = soon(Cluster::memory(3)).await.unwrap();
    let write = cluster.peer(0).group.map::<u64, u64>("n").insert(1, 1);
    let done = soon(write).await.unwrap();
    soon(cluster.applied(done.cursor)).await.unwrap();
    cluster.kill(1);
    cluster.kill(2);
    let alone = cluster.peer(0).group.clone();
    // A leader steps down without a quorum, and a follower times out without a leader.
    soon(alone.when().holds(|status| status.leader.is_none()))
        .await
        .unwrap();
    let write = alone.map::<u64, u64>("n").insert(2, 2);
    match soon(write.timeout(Duration::from_millis(300))).await {
        Err(WriteError::Unavailable { value }) => assert_eq!(value, (2, 2)),
        other => panic!("{other:?}"),
    }
    let read = alone.map::<u64, u64>("n").get(&1, Read::Linearizable);
    assert!(
        soon(read.timeout(Duration::from_millis(300)))
            .await
            .is_err()
    );
    let local = soon(alone.map::<u64, u64>("n").get(&1, Read::Local)).await;
    assert_eq!(local.unwrap(), Some(1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_group_options_are_refused() {
    let net = Network::builder("none")
        .without_rendezvous()
        .build()
        .await
        .unwrap();
    let group = |n| {
        net.group(GroupKey::named("none"))
            .bootstrap(Bootstrap::Expect(n))
    };
    assert_eq!(
        group(0).open().await.unwrap_err(),
        OpenError::NobodyExpected
    );
    let many = group(1_000).open().await.unwrap_err();
    assert!(many.to_string().contains("15"), "{many}");
    let restless = GroupProfile {
        heartbeat: Duration::from_secs(1),
        ..GroupProfile::lan()
    };
    let restless = group(1).profile(restless).open().await.unwrap_err();
    assert!(restless.to_string().contains("heartbeat"), "{restless}");
    net.close().await;
}

#[tokio::test(start_paused = true)]
async fn two_groups_share_their_peers_and_nothing_else() {
    let memory = MemoryNetwork::new();
    let mut nets = Vec::new();
    for _ in 0..3 {
        let net = Network::builder("test")
            .in_process(&memory)
            .build()
            .await
            .unwrap();
        for name in ["red", "blue"] {
            let group = net
                .group(GroupKey::named(name))
                .bootstrap(Bootstrap::Expect(3));
            group.open().await.unwrap();
        }
        nets.push(net);
    }
    for name in ["red", "blue"] {
        // A second `open` returns the group that is already open.
        let group = nets[0].group(GroupKey::named(name)).open().await.unwrap();
        soon(group.when().leader_elected()).await.unwrap();
        let map = group.map::<u64, String>("name");
        soon(map.insert(1, name.to_owned())).await.unwrap();
    }
    for name in ["red", "blue"] {
        let group = nets[2].group(GroupKey::named(name)).open().await.unwrap();
        let map = group.map::<u64, String>("name");
        let value = soon(map.get(&1, Read::Linearizable)).await.unwrap();
        assert_eq!(value.as_deref(), Some(name));
    }
    for net in nets {
        net.close().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_peer_with_many_groups_accepts_joiners_in_any_of_them() {
    let directory = rendezvous_dir();
    let network = || Network::builder("test").rendezvous(directory.path());
    let name = |number: u32| GroupKey::named(&format!("group {number}"));
    let busy = network().build().await.unwrap();
    for number in 0..400 {
        let group = busy.group(name(number)).bootstrap(Bootstrap::Alone);
        group.open().await.unwrap();
    }
    // The first frame of a link has room for the key proofs of only some groups.
    for number in [0, 200, 399] {
        let net = network().build().await.unwrap();
        let group = net.group(name(number)).bootstrap(Bootstrap::Join);
        let group = soon(group.open()).await.unwrap();
        let map = group.map::<u64, u64>("map");
        soon(map.insert(1, 1)).await.unwrap();
        net.close().await;
    }
    busy.close().await;
}
