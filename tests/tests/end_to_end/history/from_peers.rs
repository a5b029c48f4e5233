//! Recovery from the peers' logs, alone and with a backup, and the hand-off to live changes.

use std::{ops::Range, time::Duration};

use futures::{StreamExt as _, stream};
use quorate::{
    Bootstrap, Cursor, Group, GroupKey, GroupProfile, Index, Network, Position, Queue, QueueEvent,
    Read, WriteRefusal,
    backup::{
        Backup, BackupOptions,
        store::{Reader, StoreConfig, testing::Faults},
    },
    history::{
        BoxError, Change, Command, Handler, MemoryStore, MemoryTransaction, Recovery,
        RecoveryError, Scope, Start,
    },
    limits::{BUFFERED_CHANGES, REPORTED_REMOVALS, SUBSCRIBER_CHANGES},
    testing::Cluster,
};

use super::{
    application::{Database, Recorder, Seen, recover},
    simulated_time::elapse,
    stored_log::{StoredLog, docs as docs_of_backup, faulty_store, open_writer},
};
use crate::common::{
    PATIENCE,
    bank::{Bank, Order, Refused, bank, deposit_to},
    eventually, fill, preload, short_log, soon, steady,
};

fn docs(group: &Group) -> Recovery {
    Recovery::from_peers(group).scope(Scope::map("docs"))
}

/// Writes `key -> key` for all keys, and returns the changes in log order.
async fn write(group: &Group, keys: Range<u64>) -> Vec<Seen> {
    let map = group.map::<u64, u64>("docs");
    let writes = stream::iter(keys).map(|key| {
        let writing = map.insert(key, key).timeout(Duration::from_secs(60));
        async move { (writing.await.unwrap().cursor.index.0, key, Some(key)) }
    });
    let mut changes: Vec<Seen> = soon(writes.buffer_unordered(512).collect()).await;
    changes.sort_unstable();
    changes
}

/// Starts a group of one peer without a data directory.
async fn alone(profile: GroupProfile) -> (Cluster, Group) {
    let cluster = Cluster::builder(1).memory().profile(profile).start();
    let cluster = cluster.await.unwrap();
    let group = cluster.peer(0).group.clone();
    (cluster, group)
}

/// Starts a backup that has the log from its first entry.
async fn back_up(group: &Group, config: &StoreConfig) -> (Backup, Reader) {
    let options = BackupOptions::new(config.clone()).segment(100);
    let backup = Backup::start(group, options.snapshot_interval(1_000_000));
    let backup = Box::pin(backup).await.unwrap();
    soon(backup.flush()).await.unwrap();
    (backup, Reader::open(config).await.unwrap())
}

/// Adds a peer that compacts its own log at once, and so must ask the others.
async fn add_reader(cluster: &Cluster) -> (Network, Group) {
    let net = Network::builder("history").without_rendezvous();
    let peers = (0..cluster.len()).map(|i| &cluster.peer(i).net);
    let net = peers.fold(net, |net, it| net.add_peer(it.peer(), it.addresses()));
    let net = net.build().await.unwrap();
    let profile = GroupProfile {
        reader: true,
        ..steady()
    };
    let group = net.group(GroupKey::named("docs")).profile(profile);
    let group = group.bootstrap(Bootstrap::Join).open().await.unwrap();
    soon(group.when().caught_up()).await.unwrap();
    (net, group)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn other_peers_serve_their_logs_over_quic_even_if_one_never_answers() {
    let profile = GroupProfile {
        reserve_entries: 8_192,
        ..steady()
    };
    let cluster = Cluster::builder(3).network("history").profile(profile);
    let mut cluster = cluster.key(GroupKey::named("docs")).start().await.unwrap();
    let (net, group) = add_reader(&cluster).await;
    let mut expected = write(&group, 0..1_500).await;
    // Large entries of another map make the peers' replies shorter than the requests.
    for key in 0..12 {
        let large = group.map::<u64, String>("large");
        let writing = large.insert(key, "x".repeat(200_000));
        writing.timeout(Duration::from_secs(60)).await.unwrap();
    }
    expected.extend(write(&group, 1_500..3_000).await);
    assert!(group.status().base.index > Index(1_000));
    assert_eq!(soon(recover(docs(&group))).await.unwrap(), expected);

    let (leader, _) = cluster.leader().await.unwrap();
    cluster.pause((leader + 1) % 3).await;
    let recovery = docs(&group).fetch_timeout(Duration::from_millis(300));
    assert_eq!(soon(recover(recovery)).await.unwrap(), expected);
    cluster.resume((leader + 1) % 3);
    drop((net, cluster));
}

#[tokio::test(start_paused = true)]
async fn a_compacted_log_is_an_error_and_the_live_state_is_a_snapshot() {
    let (_cluster, group) = alone(short_log()).await;
    write(&group, 0..2_000).await;
    let error = soon(recover(docs(&group))).await.unwrap_err();
    assert!(
        matches!(
            error,
            RecoveryError::Missing {
                first: Index(1),
                ..
            }
        ),
        "{error}"
    );
    let seen = soon(recover(docs(&group).start(Start::Snapshot))).await;
    let index = group.status().applied.index.0;
    let items: Vec<Seen> = (0..2_000).map(|key| (index, key, Some(key))).collect();
    assert_eq!(seen.unwrap(), items);
}

#[tokio::test(start_paused = true)]
async fn the_peers_continue_a_backup_and_replace_one_that_never_answers() {
    let ((_cluster, group), (store, config)) = (alone(GroupProfile::lan()).await, faulty_store(1));
    let (backup, reader) = back_up(&group, &config).await;
    let mut expected = write(&group, 0..500).await;
    soon(backup.flush()).await.unwrap();
    backup.close(Duration::from_secs(60)).await;
    assert_eq!(recover(docs_of_backup(&reader)).await.unwrap(), expected);
    expected.extend(write(&group, 500..900).await);
    let both = || docs(&group).backup(reader.clone());
    assert_eq!(soon(recover(both())).await.unwrap(), expected);
    store.set(Faults {
        latency: Duration::from_secs(3_600),
        ..Faults::default()
    });
    let recovery = both().fetch_timeout(Duration::from_millis(50));
    assert_eq!(soon(recover(recovery)).await.unwrap(), expected);
}

#[tokio::test(start_paused = true)]
async fn entries_from_peers_must_match_the_chain_of_the_backup() {
    let (_cluster, group) = alone(GroupProfile::lan()).await;
    write(&group, 0..50).await;
    let directory = tempfile::tempdir().unwrap();
    let config = StoreConfig::directory(directory.path());
    let writer = open_writer(&config, group.status().genesis.unwrap(), group.id()).await;
    StoredLog::generate(0, 20).append(&writer, 1..=20).await;
    let reader = writer.reader();
    let both = || docs(&group).backup(reader.clone());
    // The backup's terms and the peer's do not join.
    let mut database = Database::default();
    let error = soon(database.run(both())).await.unwrap_err().to_string();
    assert!(
        error.contains("at index 21: the entries do not continue"),
        "{error}"
    );

    // Without the segment, only its chain in the catalog is left.
    std::fs::remove_dir_all(directory.path().join("segment")).unwrap();
    let mut database = Database::default();
    let error = soon(database.run(both())).await.unwrap_err().to_string();
    assert!(
        error.contains("do not match the backup's hash chain"),
        "{error}"
    );
    assert!(database.seen().is_empty());
}

#[tokio::test(start_paused = true)]
async fn live_changes_follow_without_a_gap_after_the_buffer_and_the_log_have_moved_on() {
    let ((_cluster, group), (_, config)) = (alone(short_log()).await, faulty_store(2));
    let (_backup, reader) = back_up(&group, &config).await;
    let mut expected = write(&group, 0..300).await;
    let (mut handler, mut database) = (Recorder::<1>::default(), Database::default());
    let recovery = docs(&group).backup(reader);
    let done = soon(recovery.run(&mut handler, &mut database)).await;
    let (done, mut committed) = (done.unwrap(), handler.committed.subscribe());
    // Each round first overruns the buffer, then writes while it follows, and is then cancelled.
    for backlog in [BUFFERED_CHANGES as u64 + 500, 10] {
        let next = expected.len() as u64;
        expected.extend(write(&group, next..next + backlog).await);
        let writing = async {
            expected.extend(write(&group, next + backlog..next + backlog + 300).await);
            let all = committed.wait_for(|count| *count >= expected.len());
            soon(all).await.unwrap();
        };
        tokio::select! {
            ended = done.follow(&mut handler, &mut database) => panic!("{ended:?}"),
            () = writing => {}
        }
        assert_eq!(database.seen(), expected);
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_slow_subscriber_misses_nothing_and_another_history_is_refused() {
    let profile = GroupProfile {
        reserve_entries: 1 << 20,
        ..GroupProfile::lan()
    };
    let (_cluster, group) = alone(profile).await;
    let done = soon(Database::default().run(docs(&group))).await.unwrap();
    let mut updates = done.updates(done.position());
    write(&group, 0..1).await;
    soon(updates.next()).await.unwrap().unwrap();
    let many = SUBSCRIBER_CHANGES.max(BUFFERED_CHANGES) as u64 + 500;
    for (index, key, _) in write(&group, 1..many).await {
        let update = soon(updates.next()).await.unwrap().unwrap();
        assert_eq!(update.position.cursor.index, Index(index));
        assert_eq!(update.changes[0].key::<u64>().unwrap(), key);
    }
    let foreign = Position::new(super::stored_log::GENESIS, done.position().cursor);
    let ended: Vec<_> = soon(done.updates(foreign).collect()).await;
    assert!(matches!(
        ended[..],
        [Err(RecoveryError::OtherHistory { .. })]
    ));
}

#[tokio::test(start_paused = true)]
async fn a_peer_that_installs_a_snapshot_still_delivers_every_change() {
    let cluster = Cluster::builder(3).memory().profile(short_log());
    let mut cluster = cluster.start().await.unwrap();
    let (leader, _) = cluster.leader().await.unwrap();
    let (late, third) = ((leader + 1) % 3, (leader + 2) % 3);
    let [group, follower] = [leader, late].map(|i| cluster.peer(i).group.clone());
    let (_backup, reader) = back_up(&group, &faulty_store(3).1).await;
    let recovery = docs(&follower).backup(reader);
    let done = soon(Database::default().run(recovery)).await.unwrap();
    let mut updates = done.updates(done.position());
    write(&group, 0..1).await;
    soon(updates.next()).await.unwrap().unwrap();

    cluster.partition(&[&[leader, third], &[late]]);
    let mut expected = Vec::new();
    // The same keys are overwritten, so the differences between two states would lose changes.
    eventually(async || {
        expected.extend(write(&group, 0..50).await);
        (group.status().base.index > follower.status().last.index).then_some(())
    })
    .await;
    cluster.heal();
    for (index, key, _) in expected {
        let update = soon(updates.next()).await.unwrap().unwrap();
        assert_eq!(update.position.cursor.index, Index(index));
        assert_eq!(update.changes[0].key::<u64>().unwrap(), key);
    }
}

#[tokio::test(start_paused = true)]
async fn a_spawned_recovery_follows_until_the_network_closes() {
    let (cluster, group) = alone(GroupProfile::lan()).await;
    let (recovery, mut handler) = (docs(&group), Recorder::<1>::default());
    let (mut committed, mut progress) = (handler.committed.subscribe(), recovery.progress());
    let following = tokio::spawn(async move {
        let mut database = Database::default();
        let done = recovery.run(&mut handler, &mut database).await?;
        done.follow(&mut handler, &mut database).await?;
        Ok::<_, RecoveryError>(database.seen())
    });
    while soon(progress.next()).await.is_some() {}
    let expected = write(&group, 0..20).await;
    soon(committed.wait_for(|count| *count == 20))
        .await
        .unwrap();
    cluster.close().await;
    assert_eq!(soon(following).await.unwrap().unwrap(), expected);
}

/// Writes to another map until the log no longer has the entries that it had before.
async fn compact(group: &Group) {
    let (before, other) = (group.status().applied.index, group.map::<u64, u64>("other"));
    while group.status().base.index <= before {
        fill(&other, 0..BUFFERED_CHANGES as u64 / 4).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_saved_position_follows_writes_outside_the_scope() {
    let (_cluster, group) = alone(short_log()).await;
    let mut expected = write(&group, 0..3).await;
    let (mut handler, mut database) = (Recorder::<1>::default(), Database::default());
    let done = soon(docs(&group).run(&mut handler, &mut database)).await;
    let (done, mut committed) = (done.unwrap(), handler.committed.subscribe());
    let writing = async {
        for _ in 0..5 {
            compact(&group).await;
        }
        elapse(Duration::from_secs(2)).await;
    };
    tokio::select! {
        ended = done.follow(&mut handler, &mut database) => panic!("{ended:?}"),
        () = writing => {}
    }
    let done = soon(docs(&group).run(&mut handler, &mut database)).await;
    let done = done.unwrap();
    assert_eq!(done.position().cursor, group.status().applied);

    expected.extend(write(&group, 3..4).await);
    let saves = database.commits.len();
    let writing = async {
        soon(committed.wait_for(|count| *count == 4)).await.unwrap();
        for _ in 0..10 {
            group.counter("other count").add(1).await.unwrap();
            elapse(Duration::from_millis(200)).await;
        }
        elapse(Duration::from_secs(60)).await;
    };
    tokio::select! {
        ended = done.follow(&mut handler, &mut database) => panic!("{ended:?}"),
        () = writing => {}
    }
    assert_eq!(database.seen(), expected);
    assert!(database.commits.len() - saves <= 5);
}

#[tokio::test(start_paused = true)]
async fn a_large_removal_is_replayed_without_a_data_directory_after_compaction() {
    let (_cluster, group) = alone(short_log()).await;
    let (map, keys) = (group.map("docs"), REPORTED_REMOVALS + 1);
    preload(&map, keys).await;
    let recovery = docs(&group).start(Start::Snapshot);
    let done = soon(Database::default().run(recovery)).await.unwrap();
    let mut updates = done.updates(done.position());
    let clearing = async {
        compact(&group).await;
        elapse(Duration::from_secs(2)).await;
        map.clear().await.unwrap().cursor
    };
    let (update, cleared) = soon(async { tokio::join!(updates.next(), clearing) }).await;
    let update = update.unwrap().unwrap();
    assert_eq!(update.position.cursor, cleared);
    assert_eq!(update.changes.len() as u64, keys);
}

#[tokio::test(start_paused = true)]
async fn a_recent_position_without_an_earlier_snapshot_names_what_is_needed() {
    let (_cluster, group) = alone(short_log()).await;
    let last = write(&group, 0..2_000).await.pop().unwrap().0;
    let recovery = docs(&group).start(Start::AfterIndex(Index(last - 5)));
    let error = soon(recover(recovery)).await.unwrap_err().to_string();
    assert!(error.contains("a data directory or a backup"), "{error}");
}

/// Records the events of the queue `jobs`, and the cursors of the commands.
#[derive(Default)]
struct Jobs(Vec<QueueEvent<u8>>, Vec<Cursor>);

impl Handler for Jobs {
    type Transaction = MemoryTransaction;
    const NAME: &'static str = "jobs";

    async fn handle_command(&mut self, command: &Command) -> Result<(), BoxError> {
        self.1.push(command.cursor);
        Ok(())
    }

    async fn handle_change(&mut self, change: &Change) -> Result<(), BoxError> {
        self.0.extend(change.event_as::<Queue<u8>>()?);
        Ok(())
    }

    async fn save(&mut self, _: &mut MemoryTransaction) -> Result<(), BoxError> {
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_has_the_claims_and_delays_of_jobs_and_counts_its_items() {
    let (_cluster, group) = alone(GroupProfile::lan()).await;
    let (queue, hour) = (group.queue::<u8>("jobs"), Duration::from_secs(3_600));
    let pushes = (queue.push(1), queue.push(2), queue.push_after(3, hour));
    group.atomically((pushes, queue.push(4))).await.unwrap();
    let _claim = queue.claim(hour).await.unwrap();
    let second = queue.claim(hour).await.unwrap();
    second.nack_after(hour).await.unwrap();
    let values = Vec::from_iter((0..3).map(|it| group.list("list").push_back(it)));
    group.atomically(values).await.unwrap();

    let (mut jobs, mut store) = (Jobs::default(), MemoryStore::default());
    let recovery = Recovery::from_peers(&group).start(Start::Snapshot);
    let progress = recovery.progress();
    soon(recovery.run(&mut jobs, &mut store)).await.unwrap();
    let pushed = |value| QueueEvent::Pushed {
        id: u64::from(value),
        value,
    };
    let (claimed, delayed) = (QueueEvent::Claimed, QueueEvent::Delayed);
    let held = [
        [pushed(1), claimed(1)],
        [pushed(2), delayed(2)],
        [pushed(3), delayed(3)],
    ];
    assert_eq!(jobs.0, [&held.concat()[..], &[pushed(4)]].concat());
    let last = progress.collect::<Vec<_>>().await.pop().unwrap();
    assert_eq!((last.saved_items, last.items), (7, 7));
}

#[tokio::test(start_paused = true)]
async fn a_refused_write_tells_its_place_in_the_history() {
    let (_cluster, group) = alone(GroupProfile::lan()).await;
    let add = |delta| group.counter("n").add(delta).refusal_as_outcome();
    let (applied, refused) = (add(i64::MAX).await.unwrap(), add(1).await.unwrap());
    assert_eq!(applied.outcome, Ok(i64::MAX));
    assert!(matches!(
        refused.outcome,
        Err(WriteRefusal::Overflow { .. })
    ));
    let (mut seen, mut store) = (Jobs::default(), MemoryStore::default());
    let running = Recovery::from_peers(&group).run(&mut seen, &mut store);
    soon(running).await.unwrap();
    assert_eq!(seen.1, [applied.cursor, refused.cursor]);
}

/// Records the commands of the bank, with their outcomes and the tables that they changed.
#[derive(Default)]
struct Ledger(Vec<(Order, Paid, Vec<Option<u8>>)>);

type Paid = Result<u64, Refused>;

impl Handler for Ledger {
    type Transaction = MemoryTransaction;
    const NAME: &'static str = "ledger";

    async fn handle_command(&mut self, command: &Command) -> Result<(), BoxError> {
        let (order, outcome) = command.decode::<Bank>().ok_or("not an order")?;
        let tables = command.changes.iter().map(|it| it.table()).collect();
        self.0.push((order, outcome, tables));
        Ok(())
    }

    async fn save(&mut self, _: &mut MemoryTransaction) -> Result<(), BoxError> {
        Ok(())
    }
}

#[tokio::test]
async fn a_custom_machine_replays_from_a_local_checkpoint_with_its_outcomes() {
    let directory = tempfile::tempdir().unwrap();
    let net = Network::builder("history").without_rendezvous();
    let net = net.data_dir(directory.path()).build().await.unwrap();
    let group = bank(&net).bootstrap(Bootstrap::Expect(1));
    let group = group.profile(short_log()).open().await.unwrap();
    soon(group.when().caught_up()).await.unwrap();
    let mut deposits = 0;
    while group.status().base.index == Index(0) {
        let orders = (0..200).map(|_| group.execute(deposit_to("a", 1)));
        futures::future::try_join_all(orders).await.unwrap();
        soon(group.checkpoint().timeout(PATIENCE)).await.unwrap();
        deposits += 200;
    }
    let own = group.snapshot(Read::Linearizable).await.unwrap().cursor();
    let transfer = |amount| Order::Transfer {
        from: "a".to_owned(),
        to: "b".to_owned(),
        amount,
    };
    for amount in [u64::MAX, 5] {
        group.execute(transfer(amount)).await.unwrap();
    }
    let start = Start::After(Position::new(group.status().genesis.unwrap(), own));
    let recovery = Recovery::from_peers(&group).scope(Scope::table(1));
    let (mut ledger, mut store) = (Ledger::default(), MemoryStore::default());
    let running = recovery.start(start).run(&mut ledger, &mut store);
    soon(running).await.unwrap();
    let refused = (transfer(u64::MAX), Err(Refused::Balance(deposits)), vec![]);
    assert_eq!(ledger.0, [refused, (transfer(5), Ok(5), vec![Some(1); 2])]);
    net.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn peers_serve_the_entries_that_are_only_on_their_disks() {
    let directory = tempfile::tempdir().unwrap();
    let profile = GroupProfile {
        reserve_bytes: 10_000,
        ..steady()
    };
    let cluster = Cluster::builder(1)
        .network("history")
        .profile(profile)
        .data_dirs(directory.path());
    let cluster = cluster.key(GroupKey::named("docs")).start().await.unwrap();
    let voter = &cluster.peer(0).group;
    let mut expected = write(voter, 0..500).await;
    // These entries fill a segment.
    for key in 0..24 {
        let writing = voter
            .map::<u64, String>("large")
            .insert(key, "x".repeat(200_000));
        writing.timeout(PATIENCE).await.unwrap();
    }
    expected.extend(write(voter, 500..1_000).await);
    let (_net, reader) = add_reader(&cluster).await;
    assert_eq!(voter.status().base, Cursor::ZERO);
    assert!(reader.status().base.index > Index(500));
    for group in [voter, &reader] {
        assert_eq!(soon(recover(docs(group))).await.unwrap(), expected);
    }
}
