//! A recovery from history that was interrupted among the items of its starting snapshot.
//!
//! Only such a recovery has a progress record of version 2. The fixture has the backup, and its
//! record has the contents of the application's store.

use std::time::Duration;

use futures::StreamExt as _;
use quorate::{
    Index,
    backup::store::{Reader, StoreConfig},
    history::{
        BoxError, Change, Handler, MemoryStore, MemoryTransaction, Recovery, RecoveryError, Scope,
        Start, Store as _,
    },
};
use quorate_tests::{Request, World};
use serde_json::json;

use crate::compatibility::{
    fixture,
    program::{Program, succeed, wait_backed_up},
};

const FIXTURE: &str = "progress";
/// The number of keys in the starting snapshot.
const ITEMS: usize = 20;
/// The number of those keys that the first run handles.
const HANDLED: usize = 8;
/// The number of keys in the snapshot and in the log after it.
const KEYS: usize = 25;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_released_recovery_resumes_among_the_items_of_its_snapshot() {
    for archive in fixture::archives(FIXTURE, "0.1.3") {
        let world = World::new();
        fixture::unpack(&archive, &world.home());
        resume(&world).await;
    }
}

/// This test is also the generator of the fixture.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_progress_record_written_by_this_library_resumes() {
    let world = World::new();
    let start = Start::SnapshotAt(back_up(&world));
    let mut store = MemoryStore::default();
    let mut handler = KeyList {
        fails_after: Some(HANDLED),
        ..KeyList::default()
    };
    let first_run = recovery(&world).await.start(start);
    let stopped = first_run.run(&mut handler, &mut store).await;
    assert!(matches!(stopped, Err(RecoveryError::Handler(_))));

    let contents = store.contents().iter();
    let contents = contents.map(|(key, value)| (key, str::from_utf8(value).unwrap()));
    let expected = json!({ "store": serde_json::Value::from_iter(contents) });
    fixture::record(&Program::this_build(), FIXTURE, &world.home(), &expected);
    resume(&world).await;
}

async fn resume(world: &World) {
    let expected = fixture::expected(&world.home());
    let record = expected["store"]["keys/progress"].as_str().unwrap();
    assert!(record.starts_with("quorate-history-2 "), "{record}");
    let mut contents = MemoryTransaction::new();
    for (key, value) in expected["store"].as_object().unwrap() {
        contents.insert(key.clone(), value.as_str().unwrap().into());
    }
    let mut store = MemoryStore::default();
    store.commit(contents).await.unwrap();

    let (recovery, mut handler) = (recovery(world).await, KeyList::default());
    let progress = recovery.progress().collect::<Vec<_>>();
    let (recovered, progress) = tokio::join!(recovery.run(&mut handler, &mut store), progress);
    recovered.unwrap();
    assert_eq!(handler.keys, Vec::from_iter((0..KEYS).map(key)));
    for step in progress {
        assert_eq!(step.items, ITEMS as u64, "{step:?}");
        assert!(step.saved_items >= HANDLED as u64, "{step:?}");
    }
}

/// Backs up all keys, and returns the index at which the group had the first [`ITEMS`].
fn back_up(world: &World) -> Index {
    let (machine, store) = (World::new(), world.home().join("store"));
    let backup = format!("--backup={}", store.display());
    let options = ["--data-dir=peer", "--bootstrap=alone", &backup];
    let mut peer = Program::old().up(&machine, &options);
    let write = |numbers: std::ops::Range<usize>| {
        for number in numbers {
            succeed(&peer, &Request::put(format!("/v1/kv/{}", key(number)), "v"));
        }
        wait_backed_up(&peer)
    };
    let start = write(0..ITEMS);
    write(ITEMS..KEYS);
    assert!(peer.stop("TERM").0.success());
    Index(start)
}

fn key(number: usize) -> String {
    format!("key-{number:02}")
}

async fn recovery(world: &World) -> Recovery {
    let store = StoreConfig::directory(world.home().join("store"));
    let recovery = Recovery::from_backup(Reader::open(&store).await.unwrap());
    let recovery = recovery.scope(Scope::map("kv"));
    recovery.save_interval(Duration::ZERO)
}

/// Lists the keys that it receives, so that a lost or repeated key shows in the result.
#[derive(Default)]
struct KeyList {
    keys: Vec<String>,
    fails_after: Option<usize>,
}

impl Handler for KeyList {
    type Transaction = MemoryTransaction;
    const NAME: &'static str = "keys";

    async fn load(&mut self, transaction: &mut MemoryTransaction) -> Result<(), BoxError> {
        if let Some(saved) = transaction.get("list") {
            self.keys = serde_json::from_slice(saved)?;
        }
        Ok(())
    }

    async fn handle_change(&mut self, change: &Change) -> Result<(), BoxError> {
        if self.fails_after == Some(self.keys.len()) {
            return Err("interrupted".into());
        }
        self.keys.push(change.key()?);
        Ok(())
    }

    async fn save(&mut self, transaction: &mut MemoryTransaction) -> Result<(), BoxError> {
        transaction.insert("list".to_owned(), serde_json::to_vec(&self.keys)?);
        Ok(())
    }
}
