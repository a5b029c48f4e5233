//! Several histories in one store: which one a time means, and dropping one. Time is virtual.

use std::time::Duration;

use quorate_backup::{Reader, Retention, Role, StoreError, Target, Writer};
use quorate_core::{GenesisId, Index};

use crate::model::*;

const DRILL: GenesisId = GenesisId([3; 16]);

/// Takes the store over for a history that was created at the time of index `created`, and stores
/// the points from `first` to `last`.
async fn add(memory: &Memory, id: GenesisId, created: u64, first: u64, last: u64) {
    let mut info = info(id);
    if id == DRILL {
        info.network = "drill".to_owned();
    }
    let epoch = time(created).timestamp_millis().to_string();
    info.attributes.insert("quorate.epoch".to_owned(), epoch);
    let writer = Writer::open(&memory.config(), info, "b", TIMEOUT).await;
    let writer = writer.unwrap();
    while writer.poll(Index(last)).await.unwrap() != Role::Writer {
        tokio::time::advance(Duration::from_secs(1)).await;
    }
    writer.add_configuration(configuration()).await.unwrap();
    snapshot(&writer, first).await.unwrap();
    append(&writer, first + 1..=last).await.unwrap();
}

/// Returns a store with a live history up to 40, a drill, and a replacement from 70 on.
async fn three_histories() -> (Memory, Reader) {
    let memory = Memory::new();
    fill(&memory.config(), 40).await;
    add(&memory, DRILL, 1, 2, 50).await;
    add(&memory, OTHER_HISTORY, 60, 70, 80).await;
    let reader = Reader::open(&memory.config()).await.unwrap();
    (memory, reader)
}

#[tokio::test(start_paused = true)]
async fn a_time_means_the_history_that_was_live_then() {
    let (_, reader) = three_histories().await;
    let plan = async |at| reader.plan(None, Target::Time(time(at))).await;
    for (at, history) in [(20, HISTORY), (45, HISTORY), (75, OTHER_HISTORY)] {
        assert_eq!(plan(at).await.unwrap().history.id, history, "{at}");
    }
    assert!(plan(3).await.unwrap().warnings[0].contains("\"drill\""));
    assert!(matches!(plan(65).await, Err(StoreError::OutOfRange { .. })));
}

#[tokio::test(start_paused = true)]
async fn a_damaged_older_history_can_be_dropped_and_the_newest_cannot() {
    let (memory, reader) = three_histories().await;
    let lost = reader.segment_list(HISTORY, Index(40), Index(40)).await;
    memory.set(&lost.unwrap()[0].object_name(), None).await;
    let mut retention = Retention::default();
    assert!(
        reader
            .prune(&retention, false)
            .await
            .unwrap_err()
            .is_damage()
    );
    retention.drop_history = Some(OTHER_HISTORY);
    let refused = reader.prune(&retention, false).await;
    assert!(matches!(refused, Err(StoreError::Invalid(_))));
    retention.drop_history = Some(HISTORY);
    reader.prune(&retention, false).await.unwrap();
    assert_intact(&reader).await;
    assert!(reader.plan(Some(HISTORY), Target::Latest).await.is_err());
    assert_eq!(restore(&reader, Target::Latest).await.unwrap(), 80);
}
