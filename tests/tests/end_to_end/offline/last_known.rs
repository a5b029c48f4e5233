//! The last known state is committed, complete after a clean stop, and never silently empty.

use std::{fs, time::Duration};

use quorate::{Bootstrap, Cursor, MemoryNetwork, Network, Position, Read, ReadError};

use super::{Peers, items};
use crate::common::{
    PATIENCE,
    bank::{Ask, bank, deposit_to},
    eventually, fill, soon,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_clean_stop_keeps_everything_and_the_live_state_takes_over() {
    let mut peers = Peers::start().await;
    let cursor = peers.write(0, 1, 7).await;
    peers.isolate(0);
    peers.stop(0, true).await;

    let group = peers.restart(0).await;
    let known = soon(group.last_known()).await.unwrap();
    assert!(known.snapshot.cursor() >= cursor);
    assert_eq!(Some(known.genesis), group.status().genesis);
    let map = group.map::<u64, u64>("n");
    assert_eq!(known.snapshot.view(&map).unwrap().get(&1), Ok(Some(7)));
    let local = map.get(&1, Read::Local).timeout(Duration::from_millis(10));
    assert_eq!(soon(local).await, Err(ReadError::NotCaughtUp));
    assert!(soon(group.last_known()).await.unwrap().age > known.age);

    peers.cluster.heal();
    peers.write(1, 1, 8).await;
    assert_eq!(items(&soon(group.last_known()).await.unwrap()), [(1, 8)]);
    assert_eq!(items(&known), [(1, 7)]);
    peers.cluster.close().await;
    assert_eq!(group.last_known().await.unwrap_err(), ReadError::Closed);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_crash_keeps_the_recorded_state_of_a_compacted_log() {
    let mut peers = Peers::start().await;
    let group = peers.group(0);
    for keys in [0..200, 200..400] {
        fill(&group.map("n"), keys).await;
        soon(group.snapshot(Read::Linearizable)).await.unwrap();
        soon(group.checkpoint()).await.unwrap();
    }
    let cursor = peers.write(0, 400, 400).await;
    let compacted = group.when().holds(|status| status.base > Cursor::ZERO);
    soon(compacted).await.unwrap();
    // A follower may store its record before its fsync ends, and again only after the next entry.
    eventually(async || {
        peers.write(0, 400, 400).await;
        (peers.recorded(0) >= cursor).then_some(())
    })
    .await;
    peers.stop(0, false).await;
    peers.isolate(0);

    let known = soon(peers.restart(0).await.last_known()).await.unwrap();
    assert_eq!(items(&known), Vec::from_iter((0..=400).map(|it| (it, it))));

    // Without its checkpoints, the rest of the log must not pass for the state.
    peers.stop(0, true).await;
    fs::remove_dir_all(peers.directory(0).join("checkpoints")).unwrap();
    let known = soon(peers.restart(0).await.last_known()).await;
    assert_eq!(known.unwrap_err(), ReadError::NotCaughtUp);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_uncommitted_end_of_the_log_stays_hidden() {
    let mut peers = Peers::start().await;
    peers.write(0, 1, 7).await;
    let leader = loop {
        let (leader, _) = soon(peers.cluster.leader()).await.unwrap();
        let group = peers.group(leader);
        let before = group.status().last;
        peers.isolate(leader);
        let write = group.map::<u64, u64>("n").insert(1, 8);
        let failed = write.timeout(Duration::from_millis(50)).await.unwrap_err();
        // On a slow machine the leader may have stepped down first.
        if !failed.is_surely_not_applied() && group.status().last > before {
            break leader;
        }
        peers.cluster.heal();
    };
    peers.stop(leader, true).await;
    let group = peers.restart(leader).await;
    let known = soon(group.last_known()).await.unwrap();
    assert!(group.status().last > known.snapshot.cursor());
    assert_eq!(items(&known), [(1, 7)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_record_counts_only_if_the_log_has_its_entry() {
    let mut peers = Peers::start().await;
    let older = peers.write(0, 1, 7).await;
    let newer = peers.write(0, 1, 8).await;
    let genesis = peers.group(0).status().genesis.unwrap();
    peers.isolate(0);
    let at = |cursor| Position::new(genesis, cursor).to_string();
    let (mut beyond, mut other_term) = (newer, newer);
    beyond.index.0 += 1_000;
    other_term.term.0 += 1;
    let other_history = format!("{}/{}/{}", "0".repeat(32), newer.term.0, newer.index.0);
    for (applied, durable, expected) in [
        (at(beyond), at(older), Ok(vec![(1, 7)])),
        (at(other_term), at(other_term), Err(ReadError::NotCaughtUp)),
        (
            other_history.clone(),
            other_history,
            Err(ReadError::NotCaughtUp),
        ),
    ] {
        peers.stop(0, true).await;
        peers.edit_records(0, |it| (it[2], it[3]) = (applied.clone(), durable.clone()));
        let known = soon(peers.restart(0).await.last_known()).await;
        assert_eq!(known.map(|it| items(&it)), expected);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_record_there_is_an_error_until_the_next_contact() {
    let mut peers = Peers::start().await;
    peers.write(0, 1, 7).await;
    soon(peers.group(0).checkpoint()).await.unwrap();
    peers.isolate(0);
    // The directory of an earlier release has no record, and a damaged one counts as missing.
    for damage in [None, Some("quorate-applied 1\n")] {
        peers.stop(0, true).await;
        for path in peers.records(0) {
            match damage {
                Some(text) => fs::write(path, text).unwrap(),
                None => fs::remove_file(path).unwrap_or_default(),
            }
        }
        let known = soon(peers.restart(0).await.last_known()).await;
        assert_eq!(known.unwrap_err(), ReadError::NotCaughtUp);
    }
    peers.cluster.heal();
    soon(peers.cluster.caught_up(0)).await.unwrap();
    let known = soon(peers.group(0).last_known()).await.unwrap();
    assert_eq!(items(&known), [(1, 7)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_custom_machine_answers_queries_but_not_before_it_had_the_state() {
    let (memory, data) = (MemoryNetwork::new(), tempfile::tempdir().unwrap());
    let start = async |name: &str| {
        let net = Network::builder("test").in_process(&memory);
        let net = net.data_dir(data.path().join(name)).timeout(PATIENCE);
        let net = soon(net.build()).await.unwrap();
        let group = bank(&net).bootstrap(Bootstrap::Expect(2)).open().await;
        (net, group.unwrap())
    };
    let (net, group) = start("laptop").await;
    let known = soon(group.last_known()).await;
    assert_eq!(known.unwrap_err(), ReadError::NotCaughtUp);
    let (home, _) = start("home").await;
    let done = soon(group.execute(deposit_to("ada", 5))).await.unwrap();
    soon(group.when().applied(done.cursor)).await.unwrap();
    tokio::join!(net.close(), home.close());

    let (net, group) = start("laptop").await;
    let known = soon(group.last_known()).await.unwrap();
    assert_eq!(group.query_at(Ask::Total, &known.snapshot), 5);
    net.close().await;
}
