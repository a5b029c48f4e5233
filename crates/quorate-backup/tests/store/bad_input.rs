//! Wrong keys and locations, damaged objects, and stores that are full, read-only or emptied.

use bytes::Bytes;
use quorate_backup::{
    BackupKey, Depth, Reader, StoreConfig, StoreError, Target, Writer, testing::Faults,
};
use quorate_core::Index;

use crate::{maintenance::keep_last, model::*};

fn flipped(bytes: &Bytes) -> Bytes {
    let mut bytes = bytes.to_vec();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    bytes.into()
}

#[tokio::test]
async fn a_wrong_or_missing_key_is_named() {
    let (encrypted, plain) = (Memory::new(), Memory::new());
    fill(&encrypted.config(), 10).await;
    fill(&plain.plain(), 10).await;
    let wrong = encrypted.plain().key(BackupKey::generate().unwrap());
    for (config, says) in [
        (wrong, "wrong key"),
        (encrypted.plain(), "no key was given"),
        (plain.config(), "is not encrypted"),
    ] {
        let writing = Writer::open(&config, info(HISTORY), "a", TIMEOUT).await;
        for error in [
            Reader::open(&config).await.unwrap_err(),
            writing.unwrap_err(),
        ] {
            assert!(
                error.to_string().contains(says) && !error.is_damage(),
                "{error}"
            );
        }
    }
}

#[test]
fn locations_are_parsed_or_refused() {
    for (text, location, is_remote) in [
        (" backups/shop/\n", "backups/shop", false),
        ("S3://bucket/shop/", "s3://bucket/shop", true),
        ("gs://bucket", "gs://bucket", true),
        ("az://container/a/b", "az://container/a/b", true),
        #[cfg(unix)]
        ("file:///mnt/my%20backup", "/mnt/my backup", false),
    ] {
        let config = StoreConfig::parse(text).unwrap();
        assert_eq!(
            (config.location(), config.is_remote()),
            (location, is_remote)
        );
        assert_eq!(config.check_writable().is_err(), is_remote);
        config.clone().plaintext().check_writable().unwrap();
        config.key(key()).check_writable().unwrap();
    }
    for text in [
        "",
        "s3://",
        "s3:/bucket",
        "ftp://x/y",
        "s3://id:hunter2@b",
        "az://c?sig=hunter2",
    ] {
        let message = StoreConfig::parse(text).unwrap_err().to_string();
        assert!(!message.contains("hunter2"), "{message}");
    }
}

#[tokio::test]
async fn damage_to_any_object_is_reported_by_name() {
    let memory = Memory::new();
    let writer = fill(&memory.config(), 40).await;
    writer.reader().prune(&keep_last(2), false).await.unwrap();
    append(&writer, 41..=50).await.unwrap();
    writer.release().await.unwrap();
    for (name, bytes) in memory.contents().await {
        let truncated = bytes.slice(..bytes.len() - 1);
        for damaged in [
            Some(flipped(&bytes)),
            Some(truncated),
            Some(Bytes::new()),
            None,
        ] {
            // The journal replaces a missing summary, and a missing floor shows as missing records.
            if damaged.is_none() && (name.starts_with("summary") || name.starts_with("floor")) {
                continue;
            }
            memory.set(&name, damaged).await;
            let messages = match Reader::open(&memory.config()).await {
                Ok(reader) => {
                    if let Err(error) = restore(&reader, Target::Latest).await {
                        assert!(error.is_damage(), "{name}: {error}");
                    }
                    let problems = reader.verify(Depth::Deep).await.unwrap().problems;
                    problems.into_iter().map(|it| it.message).collect()
                }
                Err(error) => {
                    assert!(
                        error.is_damage() && name == "backup.json",
                        "{name}: {error}"
                    );
                    vec![error.to_string()]
                }
            };
            assert!(
                messages.len() == 1 && messages[0].contains(&name),
                "{name}: {messages:?}"
            );
        }
        memory.set(&name, Some(bytes)).await;
    }
}

#[tokio::test]
async fn verify_reports_all_problems_and_a_prune_then_deletes_nothing() {
    let memory = Memory::new();
    let reader = fill(&memory.config(), 50).await.reader();
    let contents = memory.contents().await;
    for name in memory.names("part/").await {
        memory.set(&name, Some(flipped(&contents[&name]))).await;
    }
    assert_eq!(reader.verify(Depth::Shallow).await.unwrap().problems, []);
    let before = memory.contents().await;
    assert!(
        reader
            .prune(&keep_last(1), false)
            .await
            .unwrap_err()
            .is_damage()
    );
    assert_eq!(memory.contents().await, before);
    for name in memory.names("segment/").await {
        memory.set(&name, None).await;
    }
    assert_eq!(
        reader.verify(Depth::Shallow).await.unwrap().problems.len(),
        5
    );
    assert_eq!(
        reader.verify(Depth::Deep).await.unwrap().problems.len(),
        5 + 6
    );
    let before = memory.contents().await;
    assert!(reader.compact(false).await.unwrap_err().is_damage());
    assert_eq!(memory.contents().await, before);
}

#[tokio::test]
async fn points_before_a_damaged_journal_record_still_restore() {
    let memory = Memory::new();
    fill(&memory.config(), 30).await;
    let records = memory.names("journal/").await;
    let name = &records[records.len() - 2];
    memory.set(name, None).await;
    let reader = Reader::open(&memory.config()).await.unwrap();
    assert_eq!(restore(&reader, Target::Index(Index(9))).await.unwrap(), 9);
    let writing = Writer::open(&memory.config(), info(HISTORY), "a", TIMEOUT).await;
    for error in [
        restore(&reader, Target::Latest).await.unwrap_err(),
        restore(&reader, Target::Index(Index(25)))
            .await
            .unwrap_err(),
        reader.prune(&keep_last(1), false).await.unwrap_err(),
        writing.unwrap_err(),
    ] {
        assert!(error.to_string().contains(name), "{error}");
    }
}

#[tokio::test]
async fn later_snapshots_stop_reusing_damaged_parts() {
    let memory = Memory::new();
    let writer = fill(&memory.config(), 10).await;
    for (name, bytes) in memory.contents().await {
        if name.starts_with("part/") {
            memory.set(&name, Some(flipped(&bytes))).await;
        }
    }
    for index in 11..11 + quorate_backup::limits::RECHECK_EVERY {
        snapshot(&writer, index).await.unwrap();
    }
    restore(&writer.reader(), Target::Latest).await.unwrap();
}

#[tokio::test]
async fn an_emptied_store_is_not_taken_for_a_new_one() {
    let (memory, cache) = (Memory::new(), tempfile::tempdir().unwrap());
    let config = memory.config().cache_dir(cache.path());
    assert!(matches!(
        Reader::open(&config).await,
        Err(StoreError::NoBackup(_))
    ));
    let writer = fill(&config, 10).await;
    for name in memory.names("").await {
        memory.set(&name, None).await;
    }
    for error in [
        writer.poll(Index(10)).await.unwrap_err(),
        Reader::open(&config).await.unwrap_err(),
        Writer::open(&config, info(HISTORY), "a", TIMEOUT)
            .await
            .unwrap_err(),
    ] {
        assert!(matches!(error, StoreError::Lost { .. }), "{error}");
    }
    assert!(memory.contents().await.is_empty());
}

#[tokio::test]
async fn empty_listings_lose_and_delete_nothing() {
    let (store, config) = Memory::new().faulty(0);
    fill(&config, 50)
        .await
        .reader()
        .prune(&keep_last(2), false)
        .await
        .unwrap();
    let deletes = store.counts().deletes;
    store.set(Faults {
        empty_listings: true,
        ..Faults::default()
    });
    let writer = writer(&config).await;
    assert_eq!(writer.position().restorable, Some(Index(50)));
    writer.reader().prune(&keep_last(1), false).await.unwrap();
    assert_eq!(store.counts().deletes, deletes);
    assert_all_points_restore(&config).await;
}

#[tokio::test(start_paused = true)]
async fn a_full_read_only_or_offline_store_is_no_damage() {
    let memory = Memory::new();
    let (store, config) = memory.faulty(0);
    let writer = fill(&config, 50).await;
    let before = memory.contents().await;
    for hint in ["full", "read-only", "reachable"] {
        store.set(Faults {
            full: hint == "full",
            read_only: hint == "read-only",
            offline: hint == "reachable",
            ..Faults::default()
        });
        for error in [
            append(&writer, 51..=60).await.unwrap_err(),
            writer
                .reader()
                .prune(&keep_last(1), false)
                .await
                .unwrap_err(),
            Writer::open(&config, info(HISTORY), "b", TIMEOUT)
                .await
                .unwrap_err(),
        ] {
            assert!(
                error.to_string().contains("memory/") && !error.is_damage(),
                "{error}"
            );
            assert!(error.hint().contains(hint), "{}", error.hint());
        }
    }
    assert!(
        writer
            .reader()
            .verify(Depth::Deep)
            .await
            .unwrap_err()
            .is_transient()
    );
    assert_eq!(memory.contents().await, before);
    store.set(Faults::default());
    append(&writer, 51..=60).await.unwrap();
}
