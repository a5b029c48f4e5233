//! A restarted follower gets the entries that it has missed from the leader's files.

use std::{
    fs::{self, OpenOptions},
    io::{Seek as _, SeekFrom, Write as _},
    path::Path,
};

use quorate::unstable::entry_bytes;

use crate::{
    common::{eventually, fill, soon},
    data_dir::{Directories, Running},
};

const FIRST_MISSED: &str = "the first value that the follower misses";

/// Lets a follower miss more entries than the others keep in memory, and calls `change` with their
/// directories. Returns true if the follower then restores a snapshot.
async fn restores_after(change: fn(&Path)) -> bool {
    let dirs = Directories::checkpoint_every(1_000_000);
    let start = |nth| dirs.start_with(nth, |group| group.log_retention(16, 4_000));
    let members = [start(0).await, start(1).await];
    let late = start(2).await;
    let map = members[0].group.map("n");
    fill(&map, 0..10).await;
    assert_eq!(late.len().await, 10);
    soon(late.net.close()).await;
    drop(late);

    let texts = members[0].group.map::<u64, String>("texts");
    soon(texts.insert(0, FIRST_MISSED.to_owned()))
        .await
        .unwrap();
    let last = soon(texts.insert(1, "x".repeat(6_000))).await.unwrap();
    for member in &members {
        soon(member.group.when().applied(last.cursor))
            .await
            .unwrap();
    }
    // The leader keeps the entries in memory until the follower has timed out.
    eventually(async || {
        let has_evicted = |member: &Running| entry_bytes(&member.group.status()) < 6_000;
        members.iter().all(has_evicted).then_some(())
    })
    .await;
    fill(&map, 10..500).await;
    for nth in 0..2 {
        change(&dirs.directory(nth));
    }

    let late = start(2).await;
    assert_eq!(late.len().await, 500);
    // The status is published after the read is answered.
    let missed = last.cursor;
    let when = late.group.when();
    let status = soon(when.holds(move |status| status.applied >= missed)).await;
    status.unwrap().base.index.0 > 0
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn entries_that_have_left_the_memory_need_no_snapshot() {
    assert!(!restores_after(|_| ()).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_segment_makes_the_follower_restore_a_snapshot() {
    let damage = |directory: &Path| {
        for file in fs::read_dir(directory.join("log")).unwrap() {
            let path = file.unwrap().path();
            let content = fs::read(&path).unwrap();
            let mut windows = content.windows(FIRST_MISSED.len());
            if let Some(offset) = windows.position(|bytes| bytes == FIRST_MISSED.as_bytes()) {
                let mut file = OpenOptions::new().write(true).open(path).unwrap();
                file.seek(SeekFrom::Start(offset as u64)).unwrap();
                file.write_all(b"damage").unwrap();
            }
        }
    };
    assert!(restores_after(damage).await);
}
