//! Restores: targets, later histories, interruptions and applications' own machines.

use std::{io, sync::Arc, time::Duration};

use quorate::{
    ApplyContext, Bootstrap, Index, Network, OpaqueMachine, Read,
    backup::{
        Backup, BackupRole, Restore, RestoreError,
        store::{Reader, StoreConfig, Target, testing::Faults},
        verify_replay, verify_replay_with,
    },
};

use super::{
    Model, NETWORK, NEVER, assert_verifies, cluster, faulty, key, keys_in, open_restored, options,
    restore_into, restored_keys, started, until,
};
use crate::common::soon;

#[tokio::test]
async fn a_restore_to_a_time_has_the_writes_up_to_that_time() {
    let (cluster, (_, store)) = (cluster(1).await, faulty(0));
    let (group, mut model) = (&cluster.peer(0).group, Model::default());
    let options = options(&store).segment(1_000).snapshot_interval(1_000);
    let backup = started(group, options.max_lag(NEVER)).await;
    let stored = backup.status().restorable_index.unwrap();
    model.write(group, 0..10).await;
    let middle = model.last();
    until(&backup, |it| it.lag_entries == middle.since(stored)).await;
    let time = std::time::SystemTime::now().into();
    model.write(group, 10..20).await;
    soon(backup.flush()).await.unwrap();
    let keys = restored_keys(&store, Target::Time(time)).await;
    assert_eq!(keys, model.keys_at(middle));
}

#[tokio::test]
#[ignore = "slow"]
async fn a_restored_history_waits_for_the_live_writer_and_then_loses_nothing() {
    let (cluster, (_, store)) = (cluster(1).await, faulty(0));
    let (live, mut model) = (&cluster.peer(0).group, Model::default());
    // A generous timeout, so that a busy machine does not make the live writer look dead.
    let options = || options(&store).lease_timeout(Duration::from_secs(8));
    let backup = started(live, options()).await;
    model.write(live, 0..50).await;
    soon(backup.flush()).await.unwrap();

    let dir = tempfile::tempdir().unwrap();
    restore_into(dir.path(), &store, Target::Latest).await;
    let (net, restored) = open_restored(dir.path()).await;
    let second = Backup::start(&restored, options()).await.unwrap();
    Model::default().write(&restored, 1_000..1_030).await;
    until(&second, |it| {
        matches!(it.role, BackupRole::OtherHistory { .. })
    })
    .await;
    model.write(live, 50..60).await;
    soon(backup.flush()).await.unwrap();
    assert_eq!(second.status().restorable_index, None);

    backup.close(NEVER).await;
    soon(second.flush()).await.unwrap();
    net.close().await;
    let expected: Vec<u64> = (0..50).chain(1_000..1_030).collect();
    assert_eq!(restored_keys(&store, Target::Latest).await, expected);

    let (reader, older) = (assert_verifies(&store).await, tempfile::tempdir().unwrap());
    let plan = reader.plan(live.status().genesis, Target::Latest).await;
    let third = Restore::new(&reader, plan.unwrap()).run(older.path()).await;
    let newest = reader.catalog().history(None).unwrap().info.clone();
    let epoch: u64 = newest.attributes["quorate.epoch"].parse().unwrap();
    assert!(epoch > 0 && third.unwrap().epoch > epoch);
    assert_eq!(keys_in(older.path()).await, model.keys_at(model.last()));
}

#[tokio::test]
async fn an_empty_group_does_not_hide_the_backup_of_its_wiped_predecessor() {
    let ((_, store), mut model) = (faulty(0), Model::default());
    let wiped = cluster(1).await;
    let backup = started(&wiped.peer(0).group, options(&store)).await;
    model.write(&wiped.peer(0).group, 0..10).await;
    backup.close(NEVER).await;

    let net = Network::builder(NETWORK).without_rendezvous().build().await;
    let net = net.unwrap();
    let empty = net.group(key()).bootstrap(Bootstrap::Alone).open().await;
    let backup = Backup::start(&empty.unwrap(), options(&store))
        .await
        .unwrap();
    until(&backup, |it| it.role == BackupRole::AwaitingWrites).await;
    let keys = restored_keys(&store, Target::Latest).await;
    assert_eq!(keys, model.keys_at(model.last()));
}

#[tokio::test]
async fn an_interrupted_restore_is_refused_by_peers_and_reuses_its_downloads() {
    let (cluster, (faults, store)) = (cluster(1).await, faulty(0));
    let (group, mut model) = (&cluster.peer(0).group, Model::default());
    let backup = started(group, options(&store).snapshot_interval(10_000)).await;
    model.write(group, 0..400).await;
    backup.close(NEVER).await;

    let dir = tempfile::tempdir().unwrap();
    let reader = Reader::open(&store.concurrent_downloads(2)).await.unwrap();
    let plan = reader.plan(None, Target::Latest).await.unwrap();
    let cut = Arc::clone(&faults);
    let interrupted = Restore::new(&reader, plan.clone()).on_progress(move |progress| {
        cut.set(Faults {
            offline: progress.objects >= 10,
            ..Faults::default()
        });
    });
    let error = interrupted.run(dir.path()).await.unwrap_err();
    assert!(matches!(&error, RestoreError::Store(it) if it.is_transient()));
    let peer = Network::builder(NETWORK).without_rendezvous();
    assert!(peer.data_dir(dir.path()).build().await.is_err());

    // A crash may tear a download.
    let downloads = std::fs::read_dir(dir.path().join("unfinished/downloads"));
    let torn = downloads.unwrap().next().unwrap().unwrap().path();
    std::fs::write(torn, [7; 40]).unwrap();
    faults.set(Faults::default());
    assert_eq!(reader.plan(None, Target::Latest).await.unwrap(), plan);
    let restored = Restore::new(&reader, plan.clone()).run(dir.path()).await;
    assert!(restored.unwrap().resumed_objects >= 9);
    assert_eq!(keys_in(dir.path()).await, model.keys_at(model.last()));
    let again = Restore::new(&reader, plan).run(dir.path()).await;
    assert!(matches!(again, Err(RestoreError::NotEmpty { .. })));
}

/// Sums its commands in an opaque state. A factor other than 1 makes it a buggy release.
struct Sum(u64);

impl OpaqueMachine for Sum {
    type Command = u64;
    type Outcome = ();
    type Query = ();
    type Answer = u64;
    type State = u64;

    const CANONICAL: bool = true;

    fn name(&self) -> &str {
        "test.sum"
    }

    fn apply(&self, sum: &mut u64, _: &ApplyContext<'_>, number: u64) {
        *sum += number * self.0;
    }

    fn query(&self, sum: &u64, (): ()) -> u64 {
        *sum
    }

    fn write(sum: &u64, to: &mut dyn io::Write) -> io::Result<()> {
        to.write_all(&sum.to_be_bytes())
    }

    fn read(from: &mut dyn io::Read) -> io::Result<u64> {
        let mut bytes = [0; 8];
        from.read_exact(&mut bytes)?;
        Ok(u64::from_be_bytes(bytes))
    }
}

#[tokio::test]
async fn a_custom_machine_is_restored_and_a_replay_finds_a_changed_machine() {
    let (root, cluster) = (tempfile::tempdir().unwrap(), cluster(1).await);
    let store = StoreConfig::directory(root.path().join("store"));
    let group = cluster.peer(0).net.group(key()).machine(Sum(1));
    let group = group.bootstrap(Bootstrap::Alone).open().await.unwrap();
    let backup = started(&group, options(&store)).await;
    for number in 1..=100 {
        let index = soon(group.execute(number)).await.unwrap().cursor.index;
        if index.0.is_multiple_of(40) {
            until(&backup, |it| it.snapshot_index == Some(index)).await;
        }
    }
    backup.close(NEVER).await;

    let reader = Reader::open(&store).await.unwrap();
    assert_eq!(verify_replay_with(&reader, Sum(1)).await.unwrap(), []);
    let problems = verify_replay_with(&reader, Sum(2)).await.unwrap();
    assert_eq!(problems.len(), 2, "{problems:?}");
    let other = verify_replay(&reader).await;
    assert!(matches!(other, Err(RestoreError::OtherMachine { .. })));

    let (dir, plan) = (
        root.path().join("new"),
        reader.plan(None, Target::Latest).await,
    );
    let restore = Restore::new(&reader, plan.unwrap()).machine(Sum(1));
    restore.run(&dir).await.unwrap();
    let net = Network::builder(NETWORK)
        .without_rendezvous()
        .timeout(NEVER);
    let net = net.data_dir(dir).build().await.unwrap();
    let group = net.group(key()).machine(Sum(1)).open().await.unwrap();
    assert_eq!(soon(group.query((), Read::Linearizable)).await, Ok(5_050));
}

#[tokio::test(start_paused = true)]
async fn a_replay_skips_what_a_prune_removes_meanwhile() {
    let (cluster, (_, store)) = (cluster(1).await, faulty(0));
    let (group, mut model) = (&cluster.peer(0).group, Model::default());
    let backup = started(group, options(&store)).await;
    for (keys, snapshot) in [(0..50, 40), (50..90, 80)] {
        model.write(group, keys).await;
        until(&backup, |it| it.snapshot_index == Some(Index(snapshot))).await;
    }
    let stale = Reader::open(&store).await.unwrap();
    let mut retention = quorate::backup::store::Retention::default();
    retention.keep_last = Some(1);
    let pruner = Reader::open(&store).await.unwrap();
    assert!(pruner.prune(&retention, false).await.unwrap().snapshots > 0);
    assert_eq!(verify_replay(&stale).await.unwrap(), []);
}

#[tokio::test]
async fn a_stored_log_that_changes_its_term_without_an_election_is_refused() {
    use quorate::backup::store::{ConfigRecord, HistoryInfo, Writer};
    use quorate_core::{Body, Configuration, Entry, GenesisId, GroupId, Term};

    let (dir, (_, store)) = (tempfile::tempdir().unwrap(), faulty(0));
    let mut info = HistoryInfo::new(GenesisId([1; 16]), GroupId([2; 16]));
    info.machine = quorate_state::Machine::name(&quorate_state::Collections).to_owned();
    info.starts_empty = true;
    let writer = Writer::open(&store, info, "a", NEVER).await.unwrap();
    writer.poll(Index(0)).await.unwrap();
    let record = ConfigRecord::new(Index(1), Configuration::default(), 1);
    writer.add_configuration(record).await.unwrap();
    let entries = [(2, Body::Noop), (3, Body::Command("other log".into()))];
    let entries = entries.map(|(term, body)| Entry {
        term: Term(term),
        body,
    });
    writer
        .append(Index(1), entries.to_vec(), &[])
        .await
        .unwrap();

    let reader = writer.reader();
    let problems = verify_replay(&reader).await.unwrap();
    assert!(
        problems[0].message.contains("mixes two logs"),
        "{problems:?}"
    );
    let plan = reader.plan(None, Target::Latest).await.unwrap();
    let refused = Restore::new(&reader, plan).run(dir.path()).await;
    assert!(refused.unwrap_err().to_string().contains("after index 1"));
}
