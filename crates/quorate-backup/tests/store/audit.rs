//! Stores that lose objects, are emptied, or hold two logs.

use std::time::Duration;

use quorate_backup::{Depth, Reader, StoreError, Target, testing::Faults};
use quorate_core::{Index, Term};

use crate::model::*;

/// Deletes the segment that ends at `last`.
async fn lose_segment(memory: &Memory, reader: &Reader, last: u64) {
    let spans = reader.segment_list(HISTORY, Index(last), Index(last)).await;
    memory.set(&spans.unwrap()[0].object_name(), None).await;
}

#[tokio::test]
async fn an_audit_finds_a_lost_object_in_its_scope() {
    let memory = Memory::new();
    let reader = fill(&memory.config(), 60).await.reader();
    let found = async |scope| reader.audit(scope).await.unwrap().len();
    assert_eq!((found(Some(HISTORY)).await, found(None).await), (0, 0));
    lose_segment(&memory, &reader, 20).await;
    assert_eq!((found(Some(HISTORY)).await, found(None).await), (0, 1));
    lose_segment(&memory, &reader, 50).await;
    assert_eq!((found(Some(HISTORY)).await, found(None).await), (1, 2));
    memory.set("backup.json", None).await;
    assert!(reader.audit(None).await.unwrap_err().is_damage());
}

#[tokio::test]
async fn an_audit_replaces_lost_journal_records_with_a_summary() {
    let memory = Memory::new();
    let reader = fill(&memory.config(), 60).await.reader();
    memory.set(&memory.names("journal/").await[0], None).await;
    assert!(Reader::open(&memory.config()).await.is_err());
    assert_eq!(reader.audit(Some(HISTORY)).await.unwrap(), []);
    let fresh = Reader::open(&memory.config()).await.unwrap();
    assert_eq!(restore(&fresh, Target::Latest).await.unwrap(), 60);
}

#[tokio::test]
async fn the_newest_intact_point_avoids_lost_segments_and_parts() {
    let memory = Memory::new();
    fill(&memory.config(), 30).await;
    let old_parts = memory.names("part/").await;
    let reader = fill(&memory.config(), 60).await.reader();
    let intact = async || {
        let error = restore(&reader, Target::Latest).await.unwrap_err();
        let index = reader.newest_intact(HISTORY, Index(60), &error).await;
        let index = index.unwrap().unwrap();
        restore(&reader, Target::Index(index)).await.unwrap()
    };
    lose_segment(&memory, &reader, 60).await;
    assert_eq!(intact().await, 50);
    for name in memory.names("part/").await {
        if !old_parts.contains(&name) {
            memory.set(&name, None).await;
        }
    }
    assert_eq!(intact().await, 39);
}

#[tokio::test]
async fn a_new_backup_starts_where_a_store_was_emptied_under_its_writer() {
    let memory = Memory::new();
    let former = fill(&memory.config(), 20).await;
    for name in memory.names("").await {
        memory.set(&name, None).await;
    }
    for _ in 0..2 {
        let refused = append(&former, 21..=22).await;
        assert!(matches!(refused, Err(StoreError::Lost { .. })));
    }
    assert!(snapshot(&former, 22).await.is_err() && former.release().await.is_err());
    assert_eq!(memory.names("").await, memory.names("segment/").await);
    fill(&memory.config(), 10).await;
    assert_all_points_restore(&memory.config()).await;
}

#[tokio::test(start_paused = true)]
async fn a_store_that_is_emptied_during_an_audit_is_reported_as_lost_and_stays_empty() {
    let latency = Duration::from_secs(1);
    for requests in 0.. {
        let memory = Memory::new();
        let (store, config) = memory.faulty(0);
        let reader = fill(&config, 20).await.reader();
        store.set(Faults {
            latency,
            ..Faults::default()
        });
        let empty = async {
            tokio::time::sleep(latency * requests + latency / 2).await;
            for name in memory.names("").await {
                memory.set(&name, None).await;
            }
        };
        let (audited, ()) = tokio::join!(reader.audit(None), empty);
        assert_eq!(memory.names("").await, [""; 0], "after {requests} requests");
        match audited {
            Err(StoreError::Lost { .. }) => {}
            Ok(problems) if problems.is_empty() && requests > 5 => break,
            other => panic!("after {requests} requests: {other:?}"),
        }
    }
}

#[tokio::test]
async fn verify_reports_terms_that_do_not_fit_one_log() {
    let writer = fill(&Memory::new().config(), 60).await;
    let mut other = entry(61);
    other.term = Term(1);
    writer.append(Index(61), vec![other], &[]).await.unwrap();
    let problems = writer
        .reader()
        .verify(Depth::Shallow)
        .await
        .unwrap()
        .problems;
    assert!(
        problems[0].message.contains("mixes two logs"),
        "{problems:?}"
    );
}
