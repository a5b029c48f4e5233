//! A stalled group reports the reason, the missing voters and the start time.

use crate::common::{peer_in, preload, rendezvous_dir, short_log, soon};
use quorate::{
    Bootstrap, Group, GroupKey, GroupProfile, GroupStatus, LinkState, SessionPhase, Stall,
    StallReason, testing::Cluster,
};

/// Waits until a group stalls for a reason that satisfies `kind`.
async fn wait_stalled(group: &Group, kind: impl Fn(&StallReason) -> bool + Sync) -> Stall {
    let is_stalled = |status: &GroupStatus| {
        let stall = status.stall();
        stall.is_some_and(|it| kind(&it.cause))
    };
    let status = soon(group.when().holds(is_stalled)).await.unwrap();
    status.stall().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_peer_without_a_group_reports_why_it_waits() {
    let place = rendezvous_dir();
    let key = || GroupKey::named("orders");
    let lan = GroupProfile::lan;
    let (_first_net, first) = peer_in(place.path(), key(), Bootstrap::Expect(3), lan()).await;
    let founding = |here| StallReason::Founding { wanted: 3, here };
    wait_stalled(&first, |cause| *cause == founding(1)).await;
    let (_second_net, second) = peer_in(place.path(), key(), Bootstrap::Expect(3), lan()).await;
    wait_stalled(&first, |cause| *cause == founding(2)).await;
    let elsewhere = rendezvous_dir();
    let (_lonely_net, lonely) = peer_in(elsewhere.path(), key(), Bootstrap::Join, lan()).await;
    let nobody = wait_stalled(&lonely, |cause| *cause == StallReason::NobodyInSight).await;
    assert!(
        nobody
            .to_string()
            .starts_with("waiting for peers: none discovered for ")
    );
    let (_third_net, _third) = peer_in(place.path(), key(), Bootstrap::Expect(3), lan()).await;
    for group in [&first, &second] {
        let is_available = |status: &GroupStatus| status.stall().is_none();
        soon(group.when().holds(is_available)).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_lost_quorum_names_the_crashed_voters() {
    let mut cluster = soon(Cluster::memory(3)).await.unwrap();
    let ids: Vec<_> = (0..3).map(|i| cluster.peer(i).net.peer()).collect();
    let left = cluster.peer(0).group.clone();
    assert_eq!(left.status().stall(), None);
    let linked = |status: &GroupStatus| {
        let up = |peer| status.peer(peer).is_some_and(|it| it.link == LinkState::Up);
        up(ids[1]) && up(ids[2])
    };
    soon(left.when().holds(linked)).await.unwrap();
    // Two voters crash, so the third sees only that its links are down.
    cluster.kill(1);
    cluster.kill(2);
    let stall = wait_stalled(&left, |cause| *cause == StallReason::NoQuorum { voters: 3 });
    let stall = stall.await;
    let mut missing: Vec<_> = stall.missing.iter().map(|it| it.peer).collect();
    missing.sort_unstable();
    let mut expected = ids[1..].to_vec();
    expected.sort_unstable();
    assert_eq!(missing, expected);
    assert!(stall.missing.iter().all(|it| !it.said_goodbye()));
    let message = stall.to_string();
    for peer in expected {
        assert!(message.contains(&peer.short()), "{message}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn other_peers_report_a_graceful_stop() {
    let cluster = soon(Cluster::local(3)).await.unwrap();
    let (leader, _) = soon(cluster.leader()).await.unwrap();
    let gone = &cluster.peer((leader + 1) % 3).net;
    let id = gone.peer();
    let stays = cluster.peer((leader + 2) % 3).group.clone();
    let up = |status: &GroupStatus| status.peer(id).is_some_and(|it| it.link == LinkState::Up);
    soon(stays.when().holds(up)).await.unwrap();
    soon(gone.close()).await;
    let goodbye = |status: &GroupStatus| status.peer(id).is_some_and(|it| it.said_goodbye());
    soon(stays.when().holds(goodbye)).await.unwrap();
    let closed = cluster.peer((leader + 1) % 3).group.status();
    assert_eq!(closed.stall().unwrap().cause, StallReason::Closed);
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_catch_up_reports_its_progress() {
    // The rate limit makes the restore take simulated time.
    let profile = GroupProfile {
        catch_up_rate: Some(100_000),
        ..short_log()
    };
    let cluster = Cluster::builder(3).memory().profile(profile).start();
    let mut cluster = soon(cluster).await.unwrap();
    preload(&cluster.peer(0).group.map("n"), 20_000).await;
    let late = cluster.add().await.unwrap();
    let group = cluster.peer(late).group.clone();
    let far = |status: &GroupStatus| {
        status.progress.as_ref().is_some_and(|progress| {
            let brought: u64 = progress.sources.iter().map(|it| it.bytes).sum();
            assert_eq!(brought, progress.bytes);
            assert!(progress.items <= progress.items_total);
            progress.phase == SessionPhase::Restoring && progress.items > 10_000
        })
    };
    let status = soon(group.when().holds(far)).await.unwrap();
    let progress = status.progress.clone().unwrap();
    assert!(
        progress.items_total >= 20_000 && progress.rate > 0,
        "{progress:?}"
    );
    assert!(
        progress.left.is_some() && progress.anchor.is_some(),
        "{progress:?}"
    );
    let over = soon(group.when().caught_up()).await.unwrap();
    assert_eq!(over.progress, None);
    assert_eq!(over.stall(), None);
}
