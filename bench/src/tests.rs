//! Short runs of the benchmarks that use Quorate.

use crate::{
    backup, catch_up, cluster, core_loop, history, offline, summing,
    sums::{Sums, command},
};

#[test]
fn the_core_orders_every_command_once() {
    let mut trio = core_loop::Trio::start().unwrap();
    trio.run(1, 500).unwrap();
    trio.run(64, 5_000).unwrap();
    trio.finish().unwrap();
}

#[tokio::test]
async fn the_summing_peers_agree_with_the_table() {
    let peers = summing::Peers::start().await.unwrap();
    let mut sums = Sums::new();
    for number in 0..200 {
        let written = peers.leader().execute(command(number)).await.unwrap();
        assert_eq!(written.outcome.unwrap(), sums.apply(command(number)));
    }
    peers.close().await;
}

#[tokio::test]
async fn a_late_peer_restores_what_was_loaded() {
    let mut cluster = cluster::start_with_short_log().await.unwrap();
    cluster::load(&cluster, 30_000).await.unwrap();
    catch_up::add_peer(&mut cluster).await.unwrap();
    cluster.close().await;
}

#[tokio::test]
async fn the_measured_recoveries_deliver_every_change() {
    // The benchmark spawns its rows, so their futures must be `Send`.
    let measuring = tokio::spawn(history::speedup(1_500, 1));
    measuring.await.unwrap().unwrap();
}

#[tokio::test]
async fn a_backup_is_written_restored_and_extended() {
    assert!(backup::write_ratio(500).await.unwrap() > 0.0);
    let costs = backup::costs(40_000).await.unwrap();
    assert!(
        costs.adjacent_percent < costs.scattered_percent,
        "{costs:?}"
    );
}

#[tokio::test]
async fn an_outbox_drains_through_the_delaying_proxy() {
    // One round trip learns the history, and each of the two batches takes another.
    assert!(offline::drain_round_trips(600).await.unwrap() >= 3.0);
}
