//! Backups in format 1, as committed files, stay readable and writable.
//!
//! A fixture has one line per object: the name, and the bytes in base64. If a fixture is missing,
//! the test writes it and fails, so that it gets committed. Never regenerate an existing fixture.

use std::{fs, path::Path};

use data_encoding::BASE64;
use quorate_backup::StoreConfig;
use quorate_core::Index;

use crate::{maintenance::keep_last, model::*};

async fn generate(config: &StoreConfig) {
    let first = fill(config, 90).await;
    let reader = first.reader();
    reader.pin(HISTORY, Index(7), "audit").await.unwrap();
    reader.prune(&keep_last(2), false).await.unwrap();
    reader.compact(false).await.unwrap();
    // The journal after the last summary holds the usual kinds of record.
    let restarted = writer(config).await;
    append(&restarted, 91..=95).await.unwrap();
    snapshot(&restarted, 95).await.unwrap();
    reader.pin(HISTORY, Index(93), "temporary").await.unwrap();
    reader.unpin(HISTORY, "temporary").await.unwrap();
}

#[tokio::test]
async fn format_1_opens() {
    for (file, encrypted) in [("plaintext-1.txt", false), ("encrypted-1.txt", true)] {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/store/fixtures");
        let (path, memory) = (path.join(file), Memory::new());
        let config = if encrypted {
            memory.config()
        } else {
            memory.plain()
        };
        let Ok(text) = fs::read_to_string(&path) else {
            generate(&config).await;
            let objects = memory.contents().await.into_iter();
            let lines = objects.map(|(name, bytes)| format!("{name} {}\n", BASE64.encode(&bytes)));
            fs::write(&path, lines.collect::<String>()).unwrap();
            panic!("wrote the missing fixture {file}");
        };
        for (name, bytes) in text.lines().filter_map(|line| line.split_once(' ')) {
            memory
                .set(name, Some(BASE64.decode(bytes.as_bytes()).unwrap().into()))
                .await;
        }
        assert_eq!(memory.names("page/").await.len(), 1);
        append(&writer(&config).await, 96..=99).await.unwrap();
        let reader = assert_all_points_restore(&config).await;
        assert_eq!(ranges(&reader), [(5, 10), (40, 99)]);
        assert_eq!(reader.catalog().histories()[0].info, info(HISTORY));
    }
}
