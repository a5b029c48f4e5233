//! Restarts. A peer without a data directory returns as a new incarnation with the same key. The
//! submodules cover missed entries, reads and watches on a peer with a data directory.

mod markers;
mod missed_entries;
mod reads;
mod shared_replays;
mod watches;

use crate::common::{assert_equal, fill, short_log, soon};
use quorate::{Incarnation, PeerId, Read, testing::Cluster};

fn life_of(cluster: &Cluster, i: usize, peer: PeerId) -> Option<Incarnation> {
    let status = cluster.peer(i).group.status();
    status
        .configuration
        .life_of(peer)
        .map(|member| member.incarnation)
}

#[tokio::test(start_paused = true)]
async fn a_restarted_memory_peer_becomes_a_voter_as_a_new_incarnation() {
    let cluster = Cluster::builder(3).memory().profile(short_log()).start();
    let mut cluster = soon(cluster).await.unwrap();
    fill(&cluster.peer(0).group.map("n"), 0..200).await;
    let (leader, _) = soon(cluster.leader()).await.unwrap();
    let again = (leader + 1) % 3;
    let peer = cluster.peer(again).net.peer();
    let before = life_of(&cluster, leader, peer).unwrap();
    cluster.kill(again);
    fill(&cluster.peer(leader).group.map("n"), 200..300).await;
    cluster.restart(again).await.unwrap();
    assert_eq!(cluster.peer(again).net.peer(), peer);

    let status = soon(cluster.peer(again).group.when().voter())
        .await
        .unwrap();
    let me = status.me.unwrap();
    assert_ne!(me.incarnation, before);
    let replaced = |status: &quorate::GroupStatus| {
        let configuration = &status.configuration;
        status.configuration_committed
            && !configuration.is_joint()
            && configuration.is_voter(me)
            && configuration.members().len() == 3
    };
    for i in cluster.living() {
        soon(cluster.peer(i).group.when().holds(replaced))
            .await
            .unwrap();
    }
    let map = cluster.peer(again).group.map::<u64, u64>("n");
    assert_eq!(soon(map.len(Read::Linearizable)).await, Ok(300));
    assert_equal(&cluster).await;
    cluster.close().await;
}

#[tokio::test(start_paused = true)]
async fn a_restarted_leader_comes_back_while_another_leads() {
    let mut cluster = soon(Cluster::memory(3)).await.unwrap();
    fill(&cluster.peer(1).group.map("n"), 0..500).await;
    let (leader, term) = soon(cluster.leader()).await.unwrap();
    cluster.kill(leader);
    let (other, next) = soon(cluster.leader()).await.unwrap();
    assert!(next > term);
    fill(&cluster.peer(other).group.map("n"), 500..600).await;
    cluster.restart(leader).await.unwrap();
    soon(cluster.peer(leader).group.when().voter())
        .await
        .unwrap();
    let map = cluster.peer(leader).group.map::<u64, u64>("n");
    assert_eq!(soon(map.len(Read::Linearizable)).await, Ok(600));
    assert_equal(&cluster).await;
    cluster.close().await;
}
