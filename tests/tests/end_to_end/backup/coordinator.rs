//! What the coordinator stores, and how it behaves when the store or a member fails.

use std::time::Duration;

use futures::future::{join_all, select_all};
use quorate::{
    GroupKey, Hold, Index,
    backup::{
        Backup, BackupError, BackupRole,
        store::{BackupKey, Reader, StoreConfig, StoreError, Target, testing::Faults},
    },
};
use quorate_tests::rounds;

use super::{
    Model, NEVER, assert_verifies, cluster, faulty, options, restored_keys, started, until,
};
use crate::common::{poll_until, soon};

const OFFLINE: fn() -> Faults = || Faults {
    offline: true,
    ..Faults::default()
};

/// Returns the last index of each stored segment.
async fn segment_ends(reader: &Reader) -> Vec<u64> {
    let catalog = reader.catalog();
    let history = catalog.history(None).unwrap();
    let (first, last) = history.log_ranges()[0];
    let spans = reader.segment_list(history.info.id, first, last).await;
    spans.unwrap().iter().map(|it| it.last.index.0).collect()
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn segments_and_snapshots_end_at_multiples_and_realign() {
    let (dir, cluster) = (tempfile::tempdir().unwrap(), cluster(1).await);
    let (store, group) = (StoreConfig::directory(dir.path()), &cluster.peer(0).group);
    let mut model = Model::default();
    model.write(group, 0..5).await;
    let (backup, partial) = (
        started(group, options(&store).max_lag(NEVER)).await,
        model.last(),
    );
    until(&backup, |it| it.segment_index == Some(partial)).await;
    for (keys, snapshot) in [(5..50, 40), (50..150, 120)] {
        model.write(group, keys).await;
        until(&backup, |it| it.snapshot_index == Some(Index(snapshot))).await;
    }
    let status = until(&backup, |it| it.segment_index == Some(Index(140))).await;
    assert_eq!(status.restorable_index, Some(Index(140)));
    let closed = backup.close(NEVER).await;
    assert_eq!(closed.restorable_index, Some(model.last()));

    let backup = started(group, options(&store).segment(8).max_lag(NEVER)).await;
    let second = model.last().0;
    model.write(group, 150..175).await;
    until(&backup, |it| it.segment_index == Some(Index(176))).await;

    let reader = assert_verifies(&store).await;
    let mut expected = vec![partial.0, 20, 40, 60, 80, 100, 120, 140, second];
    expected.extend((second + 1..=176).filter(|index| index % 8 == 0));
    assert_eq!(segment_ends(&reader).await, expected);
    let catalog = reader.catalog();
    let snapshots = &catalog.history(None).unwrap().snapshots;
    assert_eq!(snapshots[0].index(), partial, "a snapshot is taken at once");
    assert!(snapshots[1..].iter().all(|it| it.index().0 % 40 == 0));
    for index in [4, 39, 40, 41, 133].map(Index) {
        let keys = restored_keys(&store, Target::Index(index)).await;
        assert_eq!(keys, model.keys_at(index), "{index:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_batch_that_is_split_for_a_snapshot_returns_every_outcome() {
    let (cluster, (_, store)) = (cluster(1).await, faulty(0));
    let group = &cluster.peer(0).group;
    let _backup = started(group, options(&store).segment(7).snapshot_interval(7)).await;
    let map = group.map::<u64, u64>("counter");
    let written = soon(join_all((0..200).map(|value| map.insert(0, value)))).await;
    let mut written: Vec<_> = (0..).zip(written.into_iter().map(Result::unwrap)).collect();
    written.sort_by_key(|(_, done)| done.cursor);
    for pair in written.windows(2) {
        assert_eq!(pair[1].1.outcome, Some(pair[0].0));
    }
}

#[tokio::test(start_paused = true)]
async fn a_single_write_is_uploaded_and_an_idle_group_uploads_nothing() {
    let (cluster, (faults, store)) = (cluster(1).await, faulty(0));
    let (peer, mut model) = (cluster.peer(0), Model::default());
    let backup = started(&peer.group, options(&store)).await;
    model.write(&peer.group, 0..1).await;
    let last = Some(model.last());
    let is_done =
        |it: &super::BackupStatus| it.segment_index == last && it.snapshot_index.is_some();
    let status = until(&backup, is_done).await;
    assert_eq!((status.lag_entries, status.lag), (0, Duration::ZERO));

    let idle = faults.counts();
    poll_until(|| faults.counts().gets >= idle.gets + 30).await;
    assert_eq!(faults.counts().puts, idle.puts);
    let metrics = peer.net.metrics().openmetrics();
    let index = model.last().0;
    for line in [
        format!("quorate_backup_restorable_index{{group=\"shop\"}} {index}"),
        format!("quorate_backup_segment_index{{group=\"shop\"}} {index}"),
        "quorate_backup_writer{group=\"shop\"} 1".to_owned(),
        "quorate_backup_failures_total{group=\"shop\"} 0".to_owned(),
        "quorate_backup_heartbeat_timestamp_seconds{group=\"shop\"} 1".to_owned(),
    ] {
        assert!(metrics.contains(&line), "{line} in {metrics}");
    }
}

// On a paused clock, the lag can still be zero after two failures.
#[tokio::test]
async fn a_failed_upload_repeats_no_work_that_succeeded() {
    let (cluster, (faults, store)) = (cluster(1).await, faulty(0));
    let (group, mut model) = (&cluster.peer(0).group, Model::default());
    let options = options(&store).snapshot_interval(1_000).max_lag(NEVER);
    let backup = started(group, options).await;
    until(&backup, |it| it.segment_index == it.snapshot_index).await;
    // A segment takes two writes: its object and its journal record.
    let before = faults.counts().puts;
    faults.set(Faults {
        put_limit: Some(before + 6),
        ..Faults::default()
    });
    model.write(group, 0..100).await;
    let failing = until(&backup, |it| it.failure.is_some() && it.failures >= 2).await;
    assert_eq!(failing.segment_index, Some(Index(60)));
    assert!(failing.lag_entries >= 40 && failing.lag > Duration::ZERO);

    faults.set(Faults::default());
    let is_done = |it: &super::BackupStatus| it.segment_index == Some(Index(100));
    until(&backup, |it| is_done(it) && it.failure.is_none()).await;
    assert_eq!(faults.counts().puts, before + 10);
    let ends = segment_ends(&assert_verifies(&store).await).await;
    assert_eq!(ends[ends.len() - 5..], [20, 40, 60, 80, 100]);
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn errors_lost_replies_and_restarts_leave_a_complete_backup() {
    join_all((0..rounds(5, 20)).map(|seed| async move {
        let (cluster, (faults, store)) = (cluster(1).await, faulty(seed));
        let (group, mut model) = (&cluster.peer(0).group, Model::default());
        faults.set(Faults {
            errors: 0.02,
            lost_replies: 0.05,
            jitter: Duration::from_millis(2),
            ..Faults::default()
        });
        let mut backup = started(group, options(&store)).await;
        for round in 0..3 {
            model.write(group, round * 45..round * 45 + 45).await;
            let stored = backup.status().restorable_index;
            until(&backup, |it| {
                it.restorable_index > stored || it.lag_entries == 0
            })
            .await;
            drop(backup);
            backup = started(group, options(&store)).await;
        }
        drop(backup);
        faults.set(Faults::default());
        assert_verifies(&store).await;
        let keys = restored_keys(&store, Target::Latest).await;
        assert_eq!(keys, model.keys_at(model.last()), "seed {seed}");
    }))
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_follower_writes_and_a_standby_continues_without_a_gap() {
    let (mut cluster, (_, store)) = (cluster(3).await, faulty(0));
    let leader = (cluster.leader().await.unwrap().0 + 1) % 3;
    let mut model = Model::default();
    let first = started(&cluster.peer(leader).group, options(&store)).await;
    let mut backups = Vec::new();
    for i in (0..3).filter(|i| *i != leader) {
        let backup = Backup::start(&cluster.peer(i).group, options(&store)).await;
        let backup = backup.unwrap();
        until(&backup, |it| matches!(it.role, BackupRole::Standby { .. })).await;
        backups.push((i, backup));
    }
    // A leader offers the lease once per term, so the writer leads only once the standbys poll.
    let next = cluster.peer(leader);
    let transfer = next.group.transfer_leader(Some(next.net.peer()));
    soon(transfer).await.unwrap();
    let writes = |it: &super::BackupStatus| it.role == BackupRole::Writer;
    let waiting = backups.iter().map(|it| Box::pin(until(&it.1, writes)));
    let (_, place, _) = select_all(waiting).await;
    let (writer, backup) = backups.remove(place);
    model.write(&cluster.peer(leader).group, 0..100).await;

    drop(backup);
    cluster.kill(writer);
    // Without the standbys' holds, these writes would compact the entries that the store lacks.
    model.write(&cluster.peer(leader).group, 100..600).await;
    let last = Some(model.last());
    let status = until(&first, |it| it.segment_index >= last).await;
    assert_eq!(status.gaps, 0);
    let catalog = assert_verifies(&store).await.catalog();
    assert_eq!(catalog.history(None).unwrap().log_ranges().len(), 1);
    let keys = restored_keys(&store, Target::Index(Index(333))).await;
    assert_eq!(keys, model.keys_at(Index(333)));
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn an_outage_holds_the_log_up_to_the_limit_and_then_records_a_gap() {
    let (cluster, (faults, store)) = (cluster(1).await, faulty(0));
    let (group, mut model) = (&cluster.peer(0).group, Model::default());
    let options = options(&store).snapshot_interval(1_000_000);
    let backup = started(group, options.max_held_bytes(64 << 10)).await;

    faults.set(OFFLINE());
    model.write(group, 0..500).await;
    until(&backup, |it| it.failure.is_some()).await;
    assert!(group.status().base.index < Index(10), "the log is held");
    faults.set(Faults::default());
    soon(backup.flush()).await.unwrap();
    assert_eq!(backup.status().gaps, 0);

    let stored = model.last();
    faults.set(OFFLINE());
    model.write(group, 500..10_000).await;
    assert!(group.status().base.index > stored, "the hold has a limit");
    faults.set(Faults::default());
    soon(backup.flush()).await.unwrap();
    model.write(group, 10_000..10_010).await;
    soon(backup.flush()).await.unwrap();
    assert_eq!(backup.status().gaps, 1);

    let reader = assert_verifies(&store).await;
    let inside = reader.plan(None, Target::Index(Index(2_000))).await;
    assert!(matches!(inside, Err(StoreError::OutOfRange { .. })));
    for index in [stored, Index(model.last().0 - 3)] {
        let keys = restored_keys(&store, Target::Index(index)).await;
        assert_eq!(keys, model.keys_at(index));
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_snapshot_after_few_changes_uploads_a_small_share() {
    const ITEMS: u64 = 64 << 10;
    let (cluster, (_, store)) = (cluster(1).await, faulty(0));
    let group = &cluster.peer(0).group;
    let map = group.map::<u64, String>("blobs");
    let item = |key: u64, round: u64| {
        // Values that compress to almost nothing would leave mostly the keys' revisions.
        let part = |n: u64| blake3::hash(&((key + round * ITEMS) * 15 + n).to_le_bytes());
        (key, String::from_iter((0..15).map(|n| part(n).to_string())))
    };
    for first in (0..ITEMS).step_by(512) {
        let items = (first..first + 512).map(|key| item(key, 0));
        soon(map.insert_many(items)).await.unwrap();
    }
    let backup = started(group, options(&store)).await;
    until(&backup, |it| it.snapshot_index.is_some()).await;
    for first in (30_000..30_640).step_by(16) {
        let items = (first..first + 16).map(|key| item(key, 1));
        soon(map.insert_many(items)).await.unwrap();
    }
    until(&backup, |it| it.snapshot_index == Some(Index(160))).await;
    let catalog = Reader::open(&store).await.unwrap().catalog();
    let second = &catalog.history(None).unwrap().snapshots[1];
    assert!(second.new_bytes * 20 < second.bytes, "{second:?}");
}

#[tokio::test(start_paused = true)]
async fn the_start_refuses_a_wrong_key_and_a_foreign_store_but_not_an_outage() {
    let (cluster, (faults, store)) = (cluster(1).await, faulty(0));
    let peer = cluster.peer(0);
    let with_key = |byte| options(&store.clone().key(BackupKey::from_bytes([byte; 32])));
    let backup = started(&peer.group, with_key(1)).await;
    let again = Backup::start(&peer.group, with_key(1)).await;
    assert!(matches!(again, Err(BackupError::AlreadyRunning)));
    backup.close(NEVER).await;

    let wrong = Backup::start(&peer.group, with_key(2)).await;
    assert!(matches!(
        wrong,
        Err(BackupError::Store(StoreError::WrongKey(_)))
    ));
    let other = peer.net.group(GroupKey::named("other")).open().await;
    let foreign = Backup::start(&other.unwrap(), with_key(1)).await;
    assert!(matches!(foreign, Err(BackupError::OtherGroup { .. })));

    faults.set(OFFLINE());
    let backup = Backup::start(&peer.group, with_key(1)).await.unwrap();
    Model::default().write(&peer.group, 0..30).await;
    until(&backup, |it| it.failure.is_some()).await;
    faults.set(Faults::default());
    soon(backup.flush()).await.unwrap();
    peer.net.close().await;
    until(&backup, |it| it.role == BackupRole::Stopped).await;
}

#[tokio::test(start_paused = true)]
async fn a_stored_configuration_has_the_holds_of_removed_and_demoted_members() {
    let (cluster, (_, store)) = (cluster(3).await, faulty(0));
    let (leader, _) = soon(cluster.leader()).await.unwrap();
    let peers = [0, 1, 2].map(|it| cluster.peer((leader + it) % 3).net.peer());
    let group = &cluster.peer(leader).group;
    soon(cluster.converged()).await.unwrap();
    let backup = started(group, options(&store)).await;
    soon(group.demote_member(peers[1])).await.unwrap();
    soon(group.remove_member(peers[2])).await.unwrap();
    Model::default().write(group, 0..1).await;
    soon(backup.flush()).await.unwrap();

    let reader = Reader::open(&store).await.unwrap();
    let plan = reader.plan(None, Target::Latest).await.unwrap();
    let stored = plan.configuration.unwrap().configuration;
    let holds = peers.map(|peer| stored.stored_hold(peer));
    assert_eq!(holds, [None, Some(Hold::Demoted), Some(Hold::Removed)]);
    let members = stored.without_holds();
    assert_eq!(peers.map(|peer| members.stored_hold(peer)), [None; 3]);
}

#[tokio::test(start_paused = true)]
async fn a_flush_at_a_follower_covers_every_acknowledged_write() {
    let (mut cluster, (_, store)) = (cluster(3).await, faulty(0));
    let (leader, _) = soon(cluster.leader()).await.unwrap();
    let (late, third) = ((leader + 1) % 3, (leader + 2) % 3);
    let groups = [leader, late, third].map(|i| cluster.peer(i).group.clone());
    let (backup, mut model) = (started(&groups[1], options(&store)).await, Model::default());
    for key in 0..21 {
        model.write(&groups[key as usize % 3], key..key + 1).await;
        assert!(soon(backup.flush()).await.unwrap() >= model.last());
    }

    cluster.partition(&[&[leader, third], &[late]]);
    model.write(&groups[0], 21..22).await;
    let mut flushing = Box::pin(backup.flush());
    let cut_off = tokio::time::timeout(Duration::from_secs(1), &mut flushing);
    assert!(cut_off.await.is_err());
    cluster.heal();
    assert!(soon(flushing).await.unwrap() >= model.last());
}

#[tokio::test(start_paused = true)]
async fn a_backup_that_closes_without_a_quorum_uploads_what_it_has() {
    let (mut cluster, (_, store)) = (cluster(3).await, faulty(0));
    let (group, mut model) = (cluster.peer(0).group.clone(), Model::default());
    let backup = started(&group, options(&store).max_lag(NEVER)).await;
    model.write(&group, 0..3).await;
    soon(cluster.converged()).await.unwrap();
    cluster.partition(&[&[0], &[1], &[2]]);
    let (flushed, status) = soon(async { tokio::join!(backup.flush(), backup.close(NEVER)) }).await;
    assert!(matches!(flushed, Err(BackupError::Closed)));
    assert!(status.restorable_index >= Some(model.last()));
}
