//! Groups on the in-process network, which has no sockets or addresses.

use crate::common::{assert_equal, poll_until, preload, served, short_log, soon, wait_restored};
use futures::future::{join_all, select_all};
use quorate::{
    Bootstrap, BuildError, Group, GroupKey, GroupStatus, MemoryNetwork, Network, NetworkBuilder,
    Read, testing::Cluster,
};

fn peer(memory_network: &MemoryNetwork) -> NetworkBuilder {
    Network::builder("test").in_process(memory_network)
}

async fn open(net: &Network, bootstrap: Option<Bootstrap>) -> Group {
    let group = net.group(GroupKey::named("orders"));
    let group = match bootstrap {
        Some(bootstrap) => group.bootstrap(bootstrap),
        None => group,
    };
    soon(group.open()).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn peers_with_default_options_form_one_group() {
    let memory_network = MemoryNetwork::new();
    let start = async || {
        let net = soon(peer(&memory_network).build()).await.unwrap();
        let group = open(&net, None).await;
        (net, group)
    };
    let peers = join_all((0..5).map(|_| start())).await;
    // Peers may bootstrap separate groups. Groups without writes then merge into one.
    let history = loop {
        let mut seen = Vec::new();
        for (net, group) in &peers {
            let led = |status: &GroupStatus| status.leader.is_some() && status.genesis.is_some();
            let status = soon(group.when().holds(led)).await.unwrap();
            seen.push(status.genesis);
            assert_eq!(net.addresses(), []);
        }
        if seen.iter().all(|genesis| *genesis == seen[0]) {
            break seen[0];
        }
        let moves = peers.iter().zip(seen).map(|((_, group), genesis)| {
            let moved = move |status: &GroupStatus| status.genesis != genesis;
            Box::pin(group.when().holds(moved))
        });
        soon(select_all(moves)).await.0.unwrap();
    };
    let map = peers[0].1.map::<u64, u64>("n");
    soon(map.insert(1, 2)).await.unwrap();
    for (_, group) in &peers {
        let map = group.map::<u64, u64>("n");
        assert_eq!(soon(map.get(&1, Read::Linearizable)).await, Ok(Some(2)));
    }
    // A peer on another in-process network is unreachable.
    let elsewhere = MemoryNetwork::new();
    let other = soon(peer(&elsewhere).build()).await.unwrap();
    let alone = open(&other, None).await;
    let led = |status: &GroupStatus| status.leader.is_some();
    let status = soon(alone.when().holds(led)).await.unwrap();
    assert_ne!(status.genesis, history);
}

#[tokio::test(start_paused = true)]
async fn without_rendezvous_only_named_peers_are_dialed() {
    let memory_network = MemoryNetwork::new();
    let blind = || peer(&memory_network).without_rendezvous();
    let first = soon(blind().build()).await.unwrap();
    let leader = open(&first, Some(Bootstrap::Alone)).await;
    soon(leader.when().leader_elected()).await.unwrap();
    let second = blind().add_peer(first.peer(), first.addresses());
    let second = soon(second.build()).await.unwrap();
    let joiner = open(&second, Some(Bootstrap::Join)).await;
    soon(joiner.when().caught_up()).await.unwrap();
    let third = soon(blind().build()).await.unwrap();
    let nobody = open(&third, Some(Bootstrap::Join)).await;
    assert!(nobody.status().peers.is_empty());
    // A ticket also names a peer.
    let fourth = blind().ticket(&first.ticket([7; 32])).build();
    let fourth = soon(fourth).await.unwrap();
    let guest = open(&fourth, None).await;
    soon(guest.when().caught_up()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn an_identity_is_exclusive_until_its_peer_stops() {
    let memory_network = MemoryNetwork::new();
    let keyed = || peer(&memory_network).secret_key([3; 32]);
    let first = soon(keyed().build()).await.unwrap();
    let twice = soon(keyed().build()).await;
    match twice.map(drop) {
        Err(BuildError::IdentityInUse { peer, pid }) => {
            assert_eq!((peer, pid), (first.peer(), std::process::id()));
        }
        other => panic!("{other:?}"),
    }
    soon(first.close()).await;
    let second = soon(keyed().build()).await.unwrap();
    // Dropping the handle crashes the peer.
    drop(second);
    soon(keyed().build()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_late_peer_restores_from_all_the_others() {
    let cluster = Cluster::builder(3).memory().profile(short_log());
    let mut cluster = soon(cluster.start()).await.unwrap();
    let (leader, _) = soon(cluster.leader()).await.unwrap();
    let map = cluster.peer(leader).group.map::<u64, u64>("n");
    preload(&map, 20_000).await;
    let late = cluster.add().await.unwrap();
    let mut events = cluster.events(late);
    wait_restored(&mut events).await;
    assert_equal(&cluster).await;
    soon(cluster.close()).await;
}

#[tokio::test(start_paused = true)]
async fn a_peer_that_restarts_with_its_key_is_rediscovered() {
    let mut cluster = soon(Cluster::memory(3)).await.unwrap();
    let (leader, _) = soon(cluster.leader()).await.unwrap();
    let map = cluster.peer((leader + 1) % 3).group.map::<u64, u64>("n");
    soon(map.insert(1, 1)).await.unwrap();
    soon(cluster.restart(leader)).await.unwrap();
    soon(cluster.caught_up(leader)).await.unwrap();
    let map = cluster.peer(leader).group.map::<u64, u64>("n");
    assert_eq!(soon(map.get(&1, Read::Linearizable)).await, Ok(Some(1)));
    soon(cluster.converged()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn metrics_report_in_process_links() {
    let cluster = soon(Cluster::memory(3)).await.unwrap();
    let metrics = cluster.peer(0).net.metrics();
    // A leader needs one of the two links, not both.
    let linked = || metrics.openmetrics().contains("quorate_link_up 2\n");
    poll_until(linked).await;
    let text = metrics.openmetrics();
    assert!(!text.contains("socket_"), "{text}");
}

#[tokio::test(start_paused = true)]
async fn a_peer_restores_no_snapshot_until_one_fits_into_its_memory() {
    let memory_network = MemoryNetwork::new();
    let open = async |net: &Network, bootstrap| {
        let group = net.group(GroupKey::named("orders")).profile(short_log());
        soon(group.bootstrap(bootstrap).open()).await.unwrap()
    };
    let large = soon(peer(&memory_network).build()).await.unwrap();
    let leader = open(&large, Bootstrap::Alone).await;
    let texts = leader.map::<u64, String>("texts");
    for key in 0..200 {
        soon(texts.insert(key, "x".repeat(10_000))).await.unwrap();
    }
    let small = peer(&memory_network).max_memory(2_000_000);
    let small = soon(small.build()).await.unwrap();
    let joiner = open(&small, Bootstrap::Join).await;
    let too_small = || {
        let mut problems = joiner.problems().into_iter();
        problems.find(|problem| problem.kind.name() == "too_small")
    };
    poll_until(|| too_small().is_some()).await;
    let problem = too_small().unwrap().to_string();
    assert!(problem.contains("at most 1.5 MB"), "{problem}");
    let stall = joiner.status().stall().unwrap().to_string();
    assert!(stall.contains("--max-memory"), "{stall}");
    assert_eq!(served(&large), 0);

    for key in 10..200 {
        soon(texts.remove(key)).await.unwrap();
    }
    soon(joiner.when().caught_up()).await.unwrap();
    assert!(served(&large) > 0);
    assert_eq!(too_small(), None);
}
