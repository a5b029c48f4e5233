//! Writing a backup and reading it back: plans, ranges, gaps, encryption, the cache and costs.

use bytes::Bytes;
use chrono::TimeDelta;
use futures::TryStreamExt;
use quorate_backup::{
    GapCause, Part, Reader, Secret, StoreConfig, StoreError, Target, Writer, limits,
    testing::Faults,
};
use quorate_core::{Body, Entry, Index, Term};

use crate::model::*;

#[tokio::test]
async fn every_point_of_a_directory_restores() {
    let directory = tempfile::tempdir().unwrap();
    let config = StoreConfig::directory(directory.path().join("new/shop"));
    fill(&config, 50).await;
    #[cfg(unix)]
    for foreign in ["journal/Icon\r", "segment/Icon\r", "part/.DS_Store"] {
        std::fs::write(directory.path().join("new/shop").join(foreign), "").unwrap();
    }
    let reader = assert_all_points_restore(&config).await;
    assert_eq!(ranges(&reader), [(5, 50)]);
    let plan = reader.plan(None, Target::Index(Index(45))).await.unwrap();
    assert_eq!((plan.first_entry(), plan.segments), (Index(41), 1));
    assert_eq!(plan.configuration, Some(configuration()));
    let between = Target::Time(time(17) + TimeDelta::milliseconds(999));
    assert_eq!(restore(&reader, between).await.unwrap(), 17);
}

#[tokio::test]
async fn a_gap_is_recorded_and_both_sides_restore() {
    let config = Memory::new().config();
    let writer = fill(&config, 20).await;
    let gap = || writer.reader().catalog().status().gaps[0];
    snapshot(&writer, 60).await.unwrap();
    assert_eq!(gap().cause, GapCause::NotUploaded);
    assert_eq!(restore(&writer.reader(), Target::Latest).await.unwrap(), 60);
    append(&writer, 61..=70).await.unwrap();
    let gap = gap();
    assert_eq!(
        (gap.first.0, gap.last.0, gap.cause),
        (21, 59, GapCause::Skipped)
    );
    let reader = assert_all_points_restore(&config).await;
    assert_eq!(ranges(&reader), [(5, 20), (60, 70)]);
    for (index, at) in [(4, 4), (21, 21), (59, 59), (71, NOW + 2)] {
        for target in [Target::Index(Index(index)), Target::Time(time(at))] {
            let message = reader.plan(None, target).await.unwrap_err().to_string();
            assert!(message.contains("index 5 to 20") && message.contains("index 60 to 70"));
        }
    }
    let across = reader.segment_list(HISTORY, Index(10), Index(65)).await;
    assert!(matches!(across, Err(StoreError::OutOfRange { .. })));
}

#[tokio::test]
async fn a_log_from_an_empty_state_restores_without_a_snapshot() {
    for starts_empty in [false, true] {
        let (config, mut info) = (Memory::new().config(), info(HISTORY));
        info.starts_empty = starts_empty;
        let writer = Writer::open(&config, info, "a", TIMEOUT).await.unwrap();
        writer.poll(Index(0)).await.unwrap();
        let early = append(&writer, 1..=9).await.unwrap_err();
        assert!(early.to_string().contains("configuration record"));
        writer.add_configuration(configuration()).await.unwrap();
        append(&writer, 1..=9).await.unwrap();
        let restored = restore(&writer.reader(), Target::Latest).await;
        assert_eq!(restored.ok(), starts_empty.then_some(9));
    }
}

#[tokio::test]
async fn large_appends_are_split() {
    let writer = writer(&Memory::new().config()).await;
    let large = Entry {
        term: Term(1),
        body: Body::Command(vec![7; 1 << 20].into()),
    };
    let entries = vec![large; 20];
    let uploaded = writer.append(Index(1), entries.clone(), &[]).await.unwrap();
    assert_eq!(uploaded.objects, 3);
    assert!(uploaded.bytes < 1 << 20, "the segments are compressed");
    let segments = writer.reader().segments(HISTORY, Index(1), Index(20));
    assert!(segments.map_ok(|it| it.entries).try_concat().await.unwrap() == entries);
}

fn noise(seed: u64) -> Bytes {
    let mut bytes = vec![0; 2048];
    let mut hasher = blake3::Hasher::new();
    hasher
        .update(&seed.to_le_bytes())
        .finalize_xof()
        .fill(&mut bytes);
    bytes.into()
}

#[tokio::test]
async fn a_snapshot_encodes_and_uploads_only_changed_parts() {
    let (store, config) = Memory::new().faulty(0);
    let parts = (0..200).map(|seed| Part::of(noise(seed)));
    writer(&config)
        .await
        .add_snapshot(about(1), 1, parts)
        .await
        .unwrap();
    let (restarted, full) = (writer(&config).await, store.counts().put_bytes);
    let parts = (0..200).map(|seed| match seed {
        50 | 150 => Part::of(noise(seed + 1000)),
        _ => Part::new(Part::of(noise(seed)).key(), || panic!("encoded again")),
    });
    let uploaded = restarted.add_snapshot(about(2), 1, parts).await.unwrap();
    assert_eq!((uploaded.objects, uploaded.reused), (3, 198));
    assert!((store.counts().put_bytes - full) * 15 < full);
}

#[tokio::test]
async fn an_encrypted_store_shows_no_content_and_only_it_has_the_secret() {
    let mut names = Vec::new();
    for encrypted in [true, true, false] {
        let (memory, mut info) = (Memory::new(), info(HISTORY));
        let config = if encrypted {
            memory.config()
        } else {
            memory.plain()
        };
        info.secret = Some(Secret(b"confidential secret".to_vec()));
        let first = Writer::open(&config, info, "a", TIMEOUT).await.unwrap();
        first.poll(Index(0)).await.unwrap();
        let catalog = fill(&config, 40).await.reader().catalog();
        assert_eq!(catalog.histories()[0].info.secret.is_some(), encrypted);
        let shows = |bytes: &Bytes| bytes.windows(12).any(|it| it == b"confidential");
        assert_eq!(memory.contents().await.values().any(shows), !encrypted);
        names.push(memory.names("part/").await);
    }
    assert!(names[0].iter().all(|name| !names[1].contains(name)));
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn the_cost_of_a_commit_and_of_opening_does_not_grow_with_age() {
    let memory = Memory::new();
    let (store, config) = memory.faulty(0);
    let writer = fill(&config, 10).await;
    let (mut costs, round) = (Vec::new(), limits::PAGE_SEGMENTS as u64);
    for first in (0..4).map(|n| 11 + n * round) {
        let before = store.counts();
        for index in first..first + round {
            append(&writer, index..=index).await.unwrap();
        }
        let after = store.counts();
        assert_eq!(after.lists, before.lists);
        assert!(after.puts - before.puts <= 2 * round + 3);
        costs.push(after.put_bytes - before.put_bytes);
    }
    assert!(costs[3] * 10 < costs[1] * 11, "{costs:?}");
    let before = store.counts().gets;
    let reader = Reader::open(&config).await.unwrap();
    assert!(store.counts().gets - before < limits::SUMMARY_RECORDS);
    assert_eq!(
        restore(&reader, Target::Latest).await.unwrap(),
        10 + 4 * round
    );
    assert_eq!(
        restore(&reader, Target::Time(time(300))).await.unwrap(),
        300
    );
    assert_eq!(memory.names("page/").await.len(), 4);
    assert_intact(&reader).await;
}

#[tokio::test]
async fn a_reader_needs_no_write_access_and_caches_the_catalog() {
    let (cache, memory) = (tempfile::tempdir().unwrap(), Memory::new());
    let writer = fill(&memory.config(), 200).await;
    let (store, config) = memory.faulty(0);
    store.set(Faults {
        read_only: true,
        ..Faults::default()
    });
    let config = config.cache_dir(cache.path());
    Reader::open(&config).await.unwrap();
    let cold = store.counts().gets;
    append(&writer, 201..=210).await.unwrap();
    let reader = Reader::open(&config).await.unwrap();
    assert!(cold > 30 && store.counts().gets - cold <= 5);
    assert_eq!(restore(&reader, Target::Latest).await.unwrap(), 210);

    let directory = cache.path().read_dir().unwrap().next().unwrap().unwrap();
    for file in directory.path().read_dir().unwrap() {
        std::fs::write(file.unwrap().path(), "damaged").unwrap();
    }
    let reader = Reader::open(&config).await.unwrap();
    assert_eq!(restore(&reader, Target::Latest).await.unwrap(), 210);
}

#[tokio::test(start_paused = true)]
async fn downloads_overlap() {
    let memory = Memory::new();
    let writer = fill(&memory.config(), 10).await;
    for index in 11..=74 {
        append(&writer, index..=index).await.unwrap();
    }
    let mut virtual_times = Vec::new();
    for downloads in [1, 16] {
        let (store, config) = memory.faulty(0);
        let reader = Reader::open(&config.concurrent_downloads(downloads))
            .await
            .unwrap();
        store.set(Faults {
            latency: TIMEOUT,
            ..Faults::default()
        });
        let start = tokio::time::Instant::now();
        restore(&reader, Target::Latest).await.unwrap();
        virtual_times.push(start.elapsed());
    }
    assert!(virtual_times[1] * 5 < virtual_times[0], "{virtual_times:?}");
}
