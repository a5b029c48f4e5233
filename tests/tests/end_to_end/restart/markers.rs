//! A restarted peer applies the markers of earlier catch-ups again.

use quorate::{Bootstrap, Network};

use crate::{
    common::{fill, soon},
    data_dir::Directories,
};

fn snapshots_cut(net: &Network) -> u64 {
    let metrics = net.metrics().openmetrics();
    let lines = metrics.lines().filter(|line| !line.starts_with('#'));
    let counters = lines.filter(|line| line.contains("snapshots_cut"));
    let values = counters.map(|line| line.rsplit_once(' ').unwrap().1.parse::<u64>().unwrap());
    values.sum()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_marker_from_before_the_start_causes_no_snapshot() {
    let dirs = Directories::checkpoint_every(1_000_000);
    let start = || dirs.start_with(0, |group| group.bootstrap(Bootstrap::Alone));
    let voter = start().await;
    // Two checkpoints compact the log, so the joiner needs a snapshot.
    for keys in [0..400, 400..500] {
        fill(&voter.group.map("n"), keys).await;
        soon(voter.group.checkpoint()).await.unwrap();
    }
    let joiner = dirs
        .start_with(1, |group| group.bootstrap(Bootstrap::Join).reader())
        .await;
    assert_eq!(joiner.len().await, 500);
    assert!(snapshots_cut(&voter.net) > 0);
    for peer in [joiner, voter] {
        soon(peer.net.close()).await;
    }

    let voter = start().await;
    fill(&voter.group.map("n"), 500..501).await;
    assert_eq!(snapshots_cut(&voter.net), 0);
}
