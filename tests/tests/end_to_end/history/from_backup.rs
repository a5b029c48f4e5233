//! What a recovery delivers from a backup, and how it deals with a failing or damaged backup.

use std::{fs, sync::Arc, time::Duration};

use futures::StreamExt as _;
use quorate::{
    Cursor, GenesisId, GroupId, Index, Position, Term,
    backup::store::{
        BackupKey, Reader, StoreConfig,
        object_store::{
            chunked::ChunkedStore,
            memory::InMemory,
            throttle::{ThrottleConfig, ThrottledStore},
        },
        testing::Faults,
    },
    history::{
        BoxError, Command, Handler, MemoryStore, MemoryTransaction, Phase, Recovery, RecoveryError,
        Start,
    },
};
use quorate_core::{Body, Entry};
use tokio::time::Instant;

use super::{
    application::{Database, Recorder, recover},
    simulated_time::elapse,
    stored_log::{GENESIS, StoredLog, docs, faulty_store, open_writer, write},
};
use crate::common::bank::Bank;

#[tokio::test]
async fn every_kind_of_start_delivers_exactly_its_changes_from_a_directory() {
    let (directory, log) = (tempfile::tempdir().unwrap(), StoredLog::generate(1, 300));
    let config = StoreConfig::directory(directory.path()).key(BackupKey::from_bytes([3; 32]));
    log.store(&config, &[100, 200]).await;
    let reader = Reader::open(&config).await.unwrap();
    let own = Position::new(GENESIS, StoredLog::cursor(133));
    for (start, expected) in [
        (Start::Beginning, log.changes.clone()),
        (Start::Snapshot, log.items_and_changes(200)),
        (Start::SnapshotAt(Index(57)), log.items_and_changes(57)),
        (Start::After(own), log.changes_in(134..=300)),
        (Start::AfterIndex(Index(300)), Vec::new()),
    ] {
        let seen = recover(docs(&reader).start(start)).await.unwrap();
        assert_eq!(seen, expected, "{start:?}");
    }
    let until = recover(docs(&reader).until(Index(45))).await.unwrap();
    assert_eq!(until, log.changes_in(1..=45));
}

#[tokio::test(start_paused = true)]
async fn a_download_that_takes_longer_than_the_timeout_is_not_repeated() {
    let chunked = ChunkedStore::new(Arc::new(InMemory::new()), 8);
    let store = Arc::new(ThrottledStore::new(chunked, ThrottleConfig::default()));
    let config = StoreConfig::custom(store.clone(), "slow").plaintext();
    let log = StoredLog::generate(1, 60);
    log.store(&config, &[30]).await;
    let reader = Reader::open(&config).await.unwrap();
    store.config_mut(|it| it.wait_get_per_byte = Duration::from_millis(500));
    let (began, recovery) = (Instant::now(), docs(&reader).max_attempts(1));
    let seen = recover(recovery.start(Start::Snapshot)).await.unwrap();
    assert_eq!(seen, log.items_and_changes(30));
    assert!(began.elapsed() > Duration::from_secs(60));
}

/// Records the index and the number of changes of each command.
struct Commands(Vec<(u64, usize)>);

impl Handler for Commands {
    type Transaction = MemoryTransaction;
    const NAME: &'static str = "commands";

    async fn handle_command(&mut self, command: &Command) -> Result<(), BoxError> {
        self.0.push((command.cursor.index.0, command.changes.len()));
        Ok(())
    }

    async fn save(&mut self, _: &mut MemoryTransaction) -> Result<(), BoxError> {
        Ok(())
    }
}

#[tokio::test]
async fn a_failed_compare_and_set_is_a_command_without_changes() {
    let mut log = StoredLog::generate(0, 2);
    let commands = [
        write("docs", 1, None, Some(1)),
        write("other", 1, None, Some(1)),
        write("docs", 1, Some(9), Some(2)),
        write("docs", 1, Some(1), Some(2)),
    ];
    let (term, bodies) = (Term(1), commands.map(Body::Command));
    log.entries.extend(bodies.map(|body| Entry { term, body }));
    let reader = log.store(&faulty_store(0).1, &[]).await.reader();
    let (mut commands, mut store) = (Commands(Vec::new()), MemoryStore::default());
    docs(&reader).run(&mut commands, &mut store).await.unwrap();
    assert_eq!(commands.0, [(3, 1), (5, 0), (6, 1)]);
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn errors_and_delays_of_the_store_do_not_change_the_result() {
    let mut retries = 0;
    for seed in 0..20 {
        let (log, (store, config)) = (StoredLog::generate(seed, 200), faulty_store(seed));
        let reader = log.store(&config, &[50]).await.reader();
        store.set(Faults {
            errors: 0.3,
            jitter: Duration::from_secs(12),
            ..Faults::default()
        });
        let recovery = docs(&reader).start(Start::SnapshotAt(Index(60)));
        let (mut database, mut handler) = (Database::default(), Recorder::default());
        let (result, progress) = database.watch(recovery, &mut handler).await;
        result.unwrap();
        assert_eq!(database.seen(), log.items_and_changes(60), "seed {seed}");
        retries += progress.last().unwrap().retries;
    }
    assert!(retries > 20, "{retries}");
}

#[tokio::test(start_paused = true)]
async fn an_outage_of_a_minute_is_shown_and_the_recovery_resumes_by_itself() {
    let (log, (store, config)) = (StoredLog::generate(2, 200), faulty_store(2));
    let reader = log.store(&config, &[]).await.reader();
    let recovery = docs(&reader).prefetch(1).save_interval(Duration::ZERO);
    let mut progress = recovery.progress();
    let outage = async {
        while progress.next().await.unwrap().phase != Phase::Running {}
        let offline = true;
        store.set(Faults {
            offline,
            ..Faults::default()
        });
        elapse(Duration::from_secs(60)).await;
        let during = progress.next().await.unwrap();
        store.set(Faults::default());
        during
    };
    let (seen, during) = tokio::join!(recover(recovery), outage);
    assert_eq!(seen.unwrap(), log.changes);
    let Phase::Retrying { attempt, error } = &during.phase else {
        panic!("{during:?}");
    };
    assert!((10..20).contains(attempt), "{attempt}");
    assert!(error.contains("segment/"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn prefetch_hides_latency_and_stays_within_its_limits() {
    let (log, (store, config)) = (StoredLog::generate(3, 2_000), faulty_store(3));
    let reader = log.store(&config, &[]).await.reader();
    store.set(Faults {
        latency: Duration::from_millis(50),
        ..Faults::default()
    });
    // The clock is simulated, so these times count round trips.
    let time = async |recovery: Recovery| {
        let began = Instant::now();
        assert_eq!(recover(recovery).await.unwrap(), log.changes);
        began.elapsed()
    };
    let (parallel, serial) = (
        time(docs(&reader)).await,
        time(docs(&reader).prefetch(1)).await,
    );
    assert!(serial >= 8 * parallel, "{serial:?} and {parallel:?}");
    assert_eq!(time(docs(&reader).prefetch_bytes(1)).await, serial);

    let (mut handler, mut database) = (Recorder::<1>::default(), Database::default());
    handler.delay = Duration::from_secs(3_600);
    let before = store.counts().gets;
    tokio::select! {
        _ = docs(&reader).run(&mut handler, &mut database) => panic!("the handler is blocked"),
        () = elapse(Duration::from_secs(60)) => {}
    }
    // The other requests read the catalog and the segment that the handler has.
    let gets = store.counts().gets - before;
    assert!((65..75).contains(&gets), "{gets}");
}

#[tokio::test]
async fn a_gap_a_pruned_start_and_a_wrong_position_are_named() {
    let (log, (_, config)) = (StoredLog::generate(4, 300), faulty_store(4));
    let writer = open_writer(&config, GENESIS, GroupId([2; 16])).await;
    for (index, last) in [(40, 100), (200, 300)] {
        log.snapshot(&writer, index).await;
        log.append(&writer, index + 1..=last).await;
    }
    let reader = writer.reader();
    let after = |genesis, cursor| Start::After(Position::new(genesis, cursor));
    let (other, wrong_term) = (GenesisId([8; 16]), Cursor::new(Term(9), Index(250)));
    for (start, message) in [
        (Start::Beginning, "no source has entries 1 to 40"),
        (Start::AfterIndex(Index(50)), "entries 101 to 200"),
        (Start::AfterIndex(Index(150)), "40 to 100, 200 to 300"),
        (Start::AfterIndex(Index(301)), "index 301 is after the end"),
        (
            after(other, StoredLog::cursor(250)),
            "belongs to history 08",
        ),
        (after(GENESIS, wrong_term), "does not verify at index 250"),
    ] {
        let mut database = Database::default();
        let error = database.run(docs(&reader).start(start)).await.unwrap_err();
        assert!(error.to_string().contains(message), "{start:?}: {error}");
        assert!(database.memory.contents().is_empty());
    }
    let newest = recover(docs(&reader).start(Start::Snapshot)).await;
    assert_eq!(newest.unwrap(), log.items_and_changes(200));
    let bank = recover(Recovery::from_backup_of(reader, Bank)).await;
    assert!(matches!(bank, Err(RecoveryError::OtherMachine { .. })));
}

#[tokio::test]
async fn a_damaged_object_is_named_and_an_older_state_replaces_a_damaged_snapshot() {
    let (directory, log) = (tempfile::tempdir().unwrap(), StoredLog::generate(5, 100));
    let config = StoreConfig::directory(directory.path());
    let reader = log.store(&config, &[60]).await.reader();
    let flip = |kind: &str| {
        let mut path = directory.path().join(kind);
        while path.is_dir() {
            path = fs::read_dir(&path).unwrap().next().unwrap().unwrap().path();
        }
        let mut bytes = fs::read(&path).unwrap();
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        fs::write(&path, bytes).unwrap();
        path.file_name().unwrap().to_str().unwrap().to_owned()
    };
    flip("part");
    let seen = recover(docs(&reader).start(Start::Snapshot)).await;
    assert_eq!(seen.unwrap(), log.items_and_changes(60));

    let (name, mut database) = (flip("segment"), Database::default());
    let error = database.run(docs(&reader)).await.unwrap_err();
    assert!(matches!(&error, RecoveryError::Backup(it) if it.is_damage()));
    assert!(error.to_string().contains(&name), "{error}");
    assert!(log.changes.starts_with(&database.seen()));
    assert_eq!(database.finalized(), 0);
}

#[tokio::test]
async fn a_recovery_continues_through_a_compaction_of_the_backup() {
    let (log, (_, config)) = (StoredLog::generate(6, 300), faulty_store(6));
    let writer = log.store(&config, &[]).await;
    let recovery = docs(&Reader::open(&config).await.unwrap()).prefetch(1);
    let mut progress = recovery.progress();
    let mut running = Box::pin(recover(recovery));
    tokio::select! {
        _ = &mut running => panic!("the recovery ended before it was shown as running"),
        () = async { while progress.next().await.unwrap().phase != Phase::Running {} } => {}
    }
    writer.reader().compact(false).await.unwrap();
    assert_eq!(running.await.unwrap(), log.changes);
}

#[tokio::test]
async fn a_machine_version_that_the_program_lacks_stops_the_replay() {
    let mut log = StoredLog::generate(7, 60);
    log.entries[44].body = Body::Upgrade { version: 99 };
    let reader = log.store(&faulty_store(7).1, &[]).await.reader();
    let error = recover(docs(&reader)).await.unwrap_err().to_string();
    assert!(error.contains("index 45 needs version 99"), "{error}");
}

#[tokio::test]
async fn each_entry_is_replayed_under_the_version_of_its_time() {
    use quorate_state::collections::{Command, Kind, Op};

    let mut log = StoredLog::generate(7, 60);
    let (kind, name) = (Kind::Map, "docs");
    let clear = Body::Command(Command::One(Op::Clear { kind, name }).encode());
    let insert = Body::Command(write(name, 1, None, Some(1)));
    let upgrade = Body::Upgrade { version: 2 };
    log.entries.truncate(6);
    for (entry, body) in log.entries[2..]
        .iter_mut()
        .zip([insert, clear.clone(), upgrade, clear])
    {
        entry.body = body;
    }
    let reader = log.store(&faulty_store(7).1, &[]).await.reader();
    // Version 1 refuses the first clear, so the key is removed by the second.
    let changes = recover(docs(&reader)).await.unwrap();
    assert_eq!(changes, [(3, 1, Some(1)), (6, 1, None)]);
}
