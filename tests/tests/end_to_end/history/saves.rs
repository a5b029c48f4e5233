//! Saves, crashes, finalization and progress.

use std::time::Duration;

use futures::StreamExt as _;
use quorate::{
    GroupId, Index,
    backup::store::testing::Faults,
    history::{MemoryStore, Phase, RecoveryError, Start},
};

use super::{
    application::{Database, Recorder},
    simulated_time::elapse,
    stored_log::{GENESIS, StoredLog, docs, faulty_store, open_writer},
};

#[tokio::test(start_paused = true)]
async fn a_crash_before_or_after_any_commit_gives_the_same_result() {
    let log = StoredLog::generate(1, 60);
    let reader = log.store(&faulty_store(1).1, &[25]).await.reader();
    let recovery = || {
        let recovery = docs(&reader).start(Start::SnapshotAt(Index(30)));
        recovery.save_interval(Duration::ZERO)
    };
    let mut whole = Database::default();
    whole.run(recovery()).await.unwrap();
    assert_eq!(whole.seen(), log.items_and_changes(30));
    assert!(whole.commits.len() > whole.seen().len());
    for crash in (0..whole.commits.len()).flat_map(|at| [(at, false), (at, true)]) {
        let mut database = Database {
            crash: Some(crash),
            ..Database::default()
        };
        let mut handler = Recorder::default();
        let (crashed, before) = database.watch(recovery(), &mut handler).await;
        assert!(matches!(crashed, Err(RecoveryError::Store(_))), "{crash:?}");
        let failed = before.last().unwrap();
        assert!(matches!(&failed.phase, Phase::Failed { error } if error.contains("crashed")));
        assert!(failed.percent() < 100);
        // The handler's memory is ahead of the store now, and the next run must discard it.
        let (resumed, after) = database.watch(recovery(), &mut handler).await;
        resumed.unwrap();
        assert!(after.iter().all(|it| it.saved >= failed.saved));
        let percents = before.iter().chain(&after).map(|it| it.percent());
        assert!(percents.is_sorted(), "{crash:?}");
        assert_eq!(database.memory, whole.memory, "{crash:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_end_is_captured_once_and_a_finalized_recovery_needs_no_source() {
    let (log, (store, config)) = (StoredLog::generate(2, 200), faulty_store(2));
    let writer = open_writer(&config, GENESIS, GroupId([2; 16])).await;
    log.append(&writer, 1..=100).await;
    let (reader, mut database) = (writer.reader(), Database::default());
    database.crash = Some((0, true));
    database.run(docs(&reader)).await.unwrap_err();
    log.append(&writer, 101..=200).await;

    let mut handler = Recorder::<1> {
        fails_in_pre_finalize: true,
        ..Recorder::default()
    };
    let stopped = docs(&reader).run(&mut handler, &mut database).await;
    assert!(matches!(stopped, Err(RecoveryError::Handler(_))));
    assert_eq!(database.finalized(), 0);
    store.set(Faults {
        offline: true,
        ..Faults::default()
    });
    for _ in 0..2 {
        let done = database.run(docs(&reader).max_attempts(1)).await.unwrap();
        assert_eq!(done.position().cursor, StoredLog::cursor(100));
        assert_eq!(database.seen(), log.changes_in(1..=100));
        let keys: Vec<_> = database.memory.contents().keys().collect();
        assert_eq!(keys, ["finalized", "recorder/finalized", "seen"]);
        assert_eq!(database.finalized(), 1);
    }
    let error = database.run(docs(&reader).reset().max_attempts(3)).await;
    assert!(matches!(
        error,
        Err(RecoveryError::GaveUp { attempts: 3, .. })
    ));
}

#[tokio::test(start_paused = true)]
async fn finalize_is_retried_after_conflicts_and_takes_effect_once() {
    let log = StoredLog::generate(3, 40);
    let reader = log.store(&faulty_store(3).1, &[]).await.reader();
    let mut whole = Database::default();
    whole.run(docs(&reader)).await.unwrap();
    for first in 0..whole.commits.len() {
        let mut database = Database {
            conflicts: first..first + 3,
            ..Database::default()
        };
        let (result, progress) = database
            .watch(docs(&reader), &mut Recorder::default())
            .await;
        result.unwrap();
        assert_eq!(database.memory, whole.memory);
        assert_eq!(progress.last().unwrap().retries, 3);
    }
    let last = whole.commits.len() - 1;
    let mut raced = Database {
        conflicts: last..last + 1,
        rival: Some(whole.memory),
        ..Database::default()
    };
    let result = raced.run(docs(&reader)).await;
    assert!(matches!(result, Err(RecoveryError::Concurrent { .. })));
    assert_eq!(raced.finalized(), 1);
}

#[tokio::test(start_paused = true)]
async fn saves_are_at_most_10_s_apart_and_progress_only_advances() {
    let log = StoredLog::generate(4, 400);
    let writer = log.store(&faulty_store(4).1, &[]).await;
    // One large segment must not delay a save either.
    let reader = writer.reader();
    reader.compact(false).await.unwrap();
    for delay in [Duration::from_millis(100), Duration::from_secs(1)] {
        let mut handler = Recorder {
            delay,
            ..Recorder::default()
        };
        let recovery = docs(&reader).save_interval(Duration::from_secs(3_600));
        let mut database = Database::default();
        let (result, progress) = database.watch(recovery, &mut handler).await;
        result.unwrap();
        let gaps = database.commits.windows(2).map(|pair| pair[1] - pair[0]);
        assert!(gaps.max().unwrap() <= Duration::from_secs(10));

        assert!(progress.is_sorted_by_key(|it| (it.saved, it.percent())));
        let (done, earlier) = progress.split_last().unwrap();
        assert_eq!((&done.phase, done.percent()), (&Phase::Done, 100));
        assert!(earlier.iter().all(|it| it.percent() < 100));
        assert_eq!(earlier.last().unwrap().phase, Phase::Finalizing);
        let midway = earlier.iter().find(|it| it.saved >= Index(150)).unwrap();
        let left = delay * log.changes_in(midway.saved.0 + 1..=400).len() as u32;
        assert!((left / 2..left * 2).contains(&midway.remaining.unwrap()));
    }
}

#[tokio::test(start_paused = true)]
async fn the_items_of_a_snapshot_count_as_progress() {
    let log = StoredLog::generate(1, 60);
    let reader = log.store(&faulty_store(1).1, &[25]).await.reader();
    let recovery = || docs(&reader).start(Start::SnapshotAt(Index(60)));
    let (mut database, mut handler) = (Database::default(), Recorder::default());
    let first = recovery().save_interval(Duration::ZERO);
    let (_, progress) = database.watch(first, &mut handler).await;
    assert!(progress.iter().any(|it| (30..70).contains(&it.percent())));
    let items = progress.last().unwrap().items;
    assert_eq!(items, database.seen().len() as u64);

    let (_, again) = database.watch(recovery(), &mut handler).await;
    assert!(again.iter().all(|it| it.percent() == 100));
    let marker = &database.memory.contents()["recorder/finalized"];
    assert!(marker.starts_with(b"quorate-history-1 "));
}

#[tokio::test(start_paused = true)]
async fn handled_commands_are_saved_while_the_source_is_down_and_a_cancelled_run_says_so() {
    let (log, (store, config)) = (StoredLog::generate(5, 200), faulty_store(5));
    let reader = log.store(&config, &[]).await.reader();
    let (recovery, mut database) = (docs(&reader).prefetch(1), Database::default());
    let mut progress = recovery.progress();
    let outage = async {
        while progress.next().await.unwrap().phase != Phase::Running {}
        store.set(Faults {
            offline: true,
            ..Faults::default()
        });
        elapse(Duration::from_secs(10)).await;
    };
    tokio::select! {
        _ = database.run(recovery) => panic!("the source is down"),
        () = outage => {}
    }
    let last = progress.collect::<Vec<_>>().await.pop().unwrap();
    assert_eq!(last.phase, Phase::Stopped);
    assert!(last.saved >= Index(20));
    assert_eq!(database.seen(), log.changes_in(1..=last.saved.0));
}

#[tokio::test]
async fn a_state_of_another_version_is_refused_or_reset() {
    let log = StoredLog::generate(6, 40);
    let reader = log.store(&faulty_store(6).1, &[]).await.reader();
    let mut database = Database::default();
    let (mut newer, recovery) = (Recorder::<2>::default(), docs(&reader).until(Index(20)));
    recovery.run(&mut newer, &mut database).await.unwrap();
    let before: MemoryStore = database.memory.clone();
    let error = database.run(docs(&reader)).await.unwrap_err().to_string();
    assert!(error.contains("saved by version 2"), "{error}");
    assert_eq!(database.memory, before);
    for _ in 0..2 {
        let recovery = docs(&reader).reset_if_incompatible();
        database.run(recovery).await.unwrap();
        assert_eq!(
            (database.seen(), database.finalized()),
            (log.changes.clone(), 1)
        );
    }
}
