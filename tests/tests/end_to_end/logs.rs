//! A peer logs under the documented targets, and logs little in normal operation.

use std::collections::BTreeSet;

use quorate::{GroupKey, GroupStatus, LinkState, Network, testing::Cluster};
use tracing::Level;

use crate::common::{
    fill,
    log_capture::{Capture, Logged},
    soon, steady,
};

/// Counts the events with this target and message, at `level` or a more severe level.
fn count(log: &[Logged], target: &str, level: Level, message: &str) -> usize {
    let this = |it: &&Logged| {
        let text = it.fields.get("message");
        it.target == target && it.level <= level && text.is_some_and(|it| it == message)
    };
    log.iter().filter(this).count()
}

async fn check_bootstrap(cluster: &Cluster, capture: &Capture) -> Vec<Logged> {
    let (leader, term) = soon(cluster.leader()).await.unwrap();
    let linked = |status: &GroupStatus| {
        let up = status.peers.iter().filter(|it| it.link == LinkState::Up);
        up.count() == 2
    };
    for i in 0..3 {
        soon(cluster.peer(i).group.when().holds(linked))
            .await
            .unwrap();
    }
    let formed = capture.take();
    let info = Level::INFO;
    let histories = count(
        &formed,
        "quorate::group",
        info,
        "bootstrapped or joined the group",
    );
    assert_eq!(histories, 3);
    assert!(count(&formed, "quorate::group", info, "leader elected") >= 3);
    let known = formed.iter().find(|it| {
        it.fields.get("leader") == Some(&format!("{:?}", cluster.peer(leader).net.peer().short()))
    });
    let known = &known.expect("the leader is named").fields;
    assert_eq!(
        (known["group"].as_str(), &known["term"]),
        ("\"cluster\"", &term.0.to_string())
    );
    assert!(count(&formed, "quorate::link", Level::DEBUG, "link established") >= 6);
    formed
}

/// A peer with a wrong key is refused repeatedly, but each side warns only once.
async fn check_refusals(cluster: &Cluster, capture: &Capture) -> Vec<Logged> {
    let outsider = Network::builder("cluster")
        .add_peer(cluster.peer(0).net.peer(), cluster.peer(0).net.addresses());
    let outsider = outsider.without_rendezvous().build().await.unwrap();
    let wrong = GroupKey::secret("cluster", [7; 32]);
    let group = outsider.group(wrong).open().await.unwrap();
    let mut events = group.events().await.unwrap();
    for _ in 0..3 {
        soon(crate::common::refused(&mut events)).await;
    }
    let refused = capture.take();
    let warned = count(&refused, "quorate::link", Level::WARN, "peer refused");
    assert!((1..=2).contains(&warned), "{warned} warnings");
    assert!(
        count(
            &refused,
            "quorate::link",
            Level::DEBUG,
            "peer refused again"
        ) >= 2
    );
    refused
}

#[test]
#[ignore = "slow"]
fn a_peer_logs_important_events_under_the_documented_targets() {
    Capture::run(async |capture| {
        let cluster = Cluster::builder(3).profile(steady()).start();
        let mut cluster = soon(cluster).await.unwrap();
        let formed = check_bootstrap(&cluster, capture).await;
        let (info, (leader, _)) = (Level::INFO, soon(cluster.leader()).await.unwrap());

        // Writes log nothing at INFO, but a busy machine may cause a catch-up or an election.
        fill(&cluster.peer(leader).group.map("n"), 0..1_000).await;
        let busy = capture.take();
        let loud: Vec<_> = busy.iter().filter(|it| it.level <= info).collect();
        assert!(loud.len() < 50, "{loud:?}");

        let late = cluster.add().await.unwrap();
        soon(cluster.caught_up(late)).await.unwrap();
        let caught_up = capture.take();
        assert!(count(&caught_up, "quorate::sync", info, "catch-up started") >= 1);
        assert!(count(&caught_up, "quorate::sync", info, "caught up") >= 1);
        assert!(
            count(
                &caught_up,
                "quorate::sync",
                Level::DEBUG,
                "snapshot installed"
            ) >= 1
        );
        assert!(count(&caught_up, "quorate::sync", Level::TRACE, "restored") >= 1);

        let refused = check_refusals(&cluster, capture).await;
        let all = [formed, busy, caught_up, refused].concat();
        let targets: BTreeSet<&str> = all.iter().map(|it| it.target).collect();
        for target in targets {
            let ours = [
                "quorate::group",
                "quorate::link",
                "quorate::sync",
                "quorate::group::problem",
                "quorate::mark",
            ];
            let rest = target.starts_with("quorate_net") || target.starts_with("quorate::driver");
            assert!(ours.contains(&target) || rest, "{target} is not documented");
        }
        let errors: Vec<_> = all.iter().filter(|it| it.level == Level::ERROR).collect();
        assert!(errors.is_empty(), "{errors:?}");
    });
}
