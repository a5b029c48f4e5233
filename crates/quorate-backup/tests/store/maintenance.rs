//! Prune, compact and pins.

use std::time::Duration;

use futures::TryStreamExt;
use proptest::{collection::vec, prelude::*};
use quorate_backup::{GapCause, Part, Reader, Retention, StoreError, Target, testing::Faults};
use quorate_core::Index;

use crate::model::*;

pub(crate) fn keep_last(count: usize) -> Retention {
    let mut retention = Retention::default();
    retention.keep_last = Some(count);
    retention
}

#[tokio::test]
async fn a_prune_keeps_what_any_rule_or_pin_keeps() {
    let memory = Memory::new();
    let reader = fill(&memory.config(), 170).await.reader();
    memory
        .set("segment/notes.txt", Some("foreign".into()))
        .await;
    reader.pin(HISTORY, Index(13), "audit").await.unwrap();
    assert!(reader.pin(HISTORY, Index(14), "audit").await.is_err());
    assert!(reader.pin(HISTORY, Index(171), "later").await.is_err());
    let mut retention = keep_last(1);
    retention.keep_for = Some(Duration::from_secs(60));

    let before = memory.contents().await;
    let planned = reader.prune(&retention, true).await.unwrap();
    assert_eq!(memory.contents().await, before);
    let pruned = reader.prune(&retention, false).await.unwrap();
    assert_eq!((pruned.snapshots, pruned.segments), (1, 6));
    assert_eq!(planned.status, pruned.status);
    assert_eq!(pruned.status.gaps[0].cause, GapCause::Pruned);
    assert_eq!(ranges(&reader), [(5, 20), (80, 170)]);
    assert_all_points_restore(&memory.config()).await;

    reader.unpin(HISTORY, "audit").await.unwrap();
    reader.prune(&keep_last(0), false).await.unwrap();
    assert_eq!(
        ranges(&assert_all_points_restore(&memory.config()).await),
        [(160, 170)]
    );
    assert_eq!(memory.names("part/").await.len(), 4);
    assert_eq!(memory.names("segment/").await.len(), 2);
    assert_eq!(memory.names("segment/notes.txt").await.len(), 1);
}

#[tokio::test]
async fn pages_are_pruned_and_compacted() {
    let memory = Memory::new();
    let writer = fill(&memory.config(), 10).await;
    for index in 11..=300 {
        append(&writer, index..=index).await.unwrap();
    }
    snapshot(&writer, 240).await.unwrap();
    let reader = Reader::open(&memory.config()).await.unwrap();
    reader.prune(&keep_last(1), false).await.unwrap();
    assert_eq!(memory.names("segment/").await.len(), 60);
    assert_eq!(reader.compact(true).await.unwrap().merged_segments, 60);
    reader.compact(false).await.unwrap();
    assert_eq!(memory.names("segment/").await.len(), 2);
    append(&writer, 301..=302).await.unwrap();
    assert_eq!(
        ranges(&assert_all_points_restore(&memory.config()).await),
        [(240, 302)]
    );
}

#[tokio::test]
async fn a_reader_with_an_old_catalog_finishes_after_a_compaction() {
    let config = Memory::new().config().concurrent_downloads(1);
    let maintainer = fill(&config, 100).await.reader();
    let old = Reader::open(&config).await.unwrap();
    let mut segments = old.segments(HISTORY, Index(8), Index(95));
    let mut entries = segments.try_next().await.unwrap().unwrap().entries;
    let compacted = maintainer.compact(false).await.unwrap();
    assert_eq!((compacted.merged_segments, compacted.new_segments), (10, 3));
    entries.extend(segments.map_ok(|it| it.entries).try_concat().await.unwrap());
    assert_eq!(entries, Vec::from_iter((8..=95).map(entry)));
    assert_eq!(ranges(&old), [(5, 100)]);
}

#[tokio::test]
async fn a_failed_snapshot_resumes_and_a_prune_spares_its_parts() {
    let memory = Memory::new();
    let (store, config) = memory.faulty(0);
    let first = fill(&config, 40).await;
    let parts = || (0..30).map(|n| Part::of(format!("new part {n}").into()));
    store.set(Faults {
        put_limit: Some(store.counts().puts + 21),
        ..Faults::default()
    });
    first.add_snapshot(about(50), 1, parts()).await.unwrap_err();
    store.set(Faults::default());
    first.reader().prune(&keep_last(1), false).await.unwrap();
    let restarted = writer(&config).await;
    let uploaded = restarted.add_snapshot(about(50), 1, parts()).await.unwrap();
    assert!(uploaded.reused >= 20, "{uploaded:?}");
    assert_intact(&restarted.reader()).await;
}

#[tokio::test]
async fn backup_works_without_the_right_to_delete() {
    let (store, config) = Memory::new().faulty(0);
    store.set(Faults {
        deny_delete: true,
        ..Faults::default()
    });
    let writer = fill(&config, 50).await;
    let refused = writer
        .reader()
        .prune(&keep_last(1), false)
        .await
        .unwrap_err();
    assert!(matches!(
        refused,
        StoreError::Request {
            action: "delete",
            ..
        }
    ));
    append(&writer, 51..=60).await.unwrap();
    let reader = assert_all_points_restore(&config).await;
    assert_eq!(restore(&reader, Target::Latest).await.unwrap(), 60);
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Append(u64),
    Snapshot { behind: u64 },
    Gap,
    Pin(u64),
    Prune(Retention),
    Compact,
}

fn step() -> impl Strategy<Value = Step> {
    let prune = |(count, seconds, keep_log): (Option<usize>, Option<u64>, bool)| {
        let mut retention = Retention::default();
        (retention.keep_last, retention.keep_log) = (count, keep_log);
        retention.keep_for = seconds.map(Duration::from_secs);
        Step::Prune(retention)
    };
    let rules = (
        prop::option::of(0..3_usize),
        prop::option::of(0..20_u64),
        any::<bool>(),
    );
    prop_oneof![
        6 => (1..5_u64).prop_map(Step::Append),
        3 => (0..4_u64).prop_map(|behind| Step::Snapshot { behind }),
        1 => Just(Step::Gap),
        1 => (0..20_u64).prop_map(Step::Pin),
        2 => rules.prop_map(prune),
        1 => Just(Step::Compact),
    ]
}

async fn run(steps: Vec<Step>) {
    let config = Memory::new().plain();
    let writer = fill(&config, 10).await;
    let (reader, mut last) = (Reader::open(&config).await.unwrap(), 10_u64);
    for step in steps {
        reader.refresh().await.unwrap();
        let before = ranges(&reader);
        let mut required = vec![last];
        match step {
            Step::Append(count) => {
                append(&writer, last + 1..=last + count).await.unwrap();
                last += count;
            }
            Step::Snapshot { behind } => drop(snapshot(&writer, last - behind).await.unwrap()),
            Step::Gap => {
                last += 5;
                snapshot(&writer, last).await.unwrap();
            }
            Step::Pin(back) => {
                let index = last.saturating_sub(back);
                let pinned = reader.pin(HISTORY, Index(index), &index.to_string()).await;
                assert_eq!(
                    pinned.is_ok(),
                    before.iter().any(|it| (it.0..=it.1).contains(&index))
                );
            }
            Step::Prune(retention) => {
                let age = retention.keep_for.map_or(0, |age| age.as_secs());
                required.extend(before.iter().flat_map(|it| it.0..=it.1));
                required.retain(|index| index + age >= last);
                reader.prune(&retention, false).await.unwrap();
                assert_all_points_restore(&config).await;
            }
            Step::Compact => {
                reader.compact(false).await.unwrap();
                assert_eq!(ranges(&reader), before);
            }
        }
        let catalog = reader.catalog();
        let history = &catalog.histories()[0];
        if matches!(step, Step::Prune(_)) {
            for index in history.pins.iter().map(|pin| pin.index.0).chain(required) {
                history.plan(Index(index)).unwrap();
            }
        }
    }
    assert_all_points_restore(&config).await;
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(20))]

    #[test]
    #[ignore = "slow"]
    fn every_advertised_point_restores_after_any_maintenance(steps in vec(step(), 10..30)) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
        runtime.unwrap().block_on(run(steps));
    }
}
