//! A watch on a durable peer resumes from any cursor that the checkpoints and the log reproduce.

use std::{
    collections::BTreeSet,
    fs,
    io::{Seek as _, SeekFrom, Write as _},
    ops::Range,
    path::PathBuf,
};

use futures::{StreamExt as _, TryStreamExt as _, future::join_all};
use quorate::{
    Bootstrap, Change, Changes, ChangesError, Cursor, Map, Read, Since,
    limits::{BUFFERED_CHANGES, QUEUED_REPLAYS, RUNNING_REPLAYS, SLICE_DIFFERENCES},
    testing::Cluster,
};

use crate::{
    common::{eventually, fill, soon},
    data_dir::{Directories, Running},
};

/// A group of one durable peer, which writes checkpoints only on request.
struct Single {
    dirs: Directories,
    peer: Running,
    map: Map<u64, u64>,
}

impl Single {
    async fn new() -> Self {
        Self::start(Directories::checkpoint_every(1_000_000)).await
    }

    async fn start(dirs: Directories) -> Self {
        let peer = dirs
            .start_with(0, |group| {
                // Replays must read most entries from the disk.
                group.bootstrap(Bootstrap::Alone).log_retention(16, 4_000)
            })
            .await;
        let map = peer.group.map("n");
        Self { dirs, peer, map }
    }

    /// Returns as soon as the group is open, usually before the checkpoint is loaded.
    async fn restart(self) -> Self {
        self.peer.net.close().await;
        Self::start(self.dirs).await
    }

    /// Writes `key -> key` in order of the keys, and returns the last cursor.
    async fn write(&self, keys: Range<u64>) -> Cursor {
        let writes = futures::stream::iter(keys).map(|key| self.map.insert(key, key));
        let written: Vec<_> = soon(writes.buffered(512).try_collect()).await.unwrap();
        assert!(written.is_sorted_by_key(|done| done.cursor));
        written.last().unwrap().cursor
    }

    async fn checkpoint(&self) -> Cursor {
        soon(self.peer.group.checkpoint()).await.unwrap()
    }

    /// Waits until the log no longer reaches back to its first entry.
    async fn compacted(&self) {
        let when = self.peer.group.when();
        let compacted = when.holds(|status| status.base > Cursor::ZERO);
        soon(compacted).await.unwrap();
    }

    fn chunks(&self) -> BTreeSet<PathBuf> {
        let vaults = fs::read_dir(self.dirs.directory(0).join("checkpoints")).unwrap();
        let chunks =
            vaults.flat_map(|vault| fs::read_dir(vault.unwrap().path().join("chunk")).unwrap());
        chunks.map(|chunk| chunk.unwrap().path()).collect()
    }

    /// Checks that the next change of `changes` is a new write, so that nothing came twice.
    async fn assert_live(&self, changes: &mut Changes<u64, u64>) {
        let done = soon(self.map.insert(u64::MAX, 0)).await.unwrap();
        assert_eq!(next(changes).await.unwrap().cursor, done.cursor);
    }
}

async fn next(changes: &mut Changes<u64, u64>) -> Result<Change<u64, u64>, ChangesError> {
    soon(changes.next()).await.expect("the stream goes on")
}

async fn assert_keys(changes: &mut Changes<u64, u64>, keys: Range<u64>) {
    for key in keys {
        let change = next(changes).await.unwrap();
        assert_eq!((change.key, change.value), (key, Some(key)));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_resumes_from_before_the_checkpoint_after_a_restart() {
    let one = Single::new().await;
    let seen = one.write(0..1).await;
    let position = one.peer.group.status().at(seen).unwrap();
    one.write(1..3).await;
    one.checkpoint().await;
    one.write(3..5).await;

    let one = one.restart().await;
    let by_cursor = one.map.changes(Since::Cursor(seen));
    let by_position = one.map.changes(Since::Position(position));
    let mut streams = [by_cursor, by_position];
    for changes in &mut streams {
        assert_keys(changes, 1..5).await;
    }
    one.write(5..6).await;
    for changes in &mut streams {
        assert_keys(changes, 5..6).await;
        assert!(changes.is_live());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replay_from_the_older_checkpoint_yields_what_a_live_watch_saw() {
    let one = Single::new().await;
    let too_old = one.write(0..1).await;
    one.write(1..100).await;
    let older = one.checkpoint().await;
    let mut live = one.map.changes(Since::Cursor(older));
    // The effects of these commands depend on the state in the checkpoint.
    let map = &one.map;
    soon(map.compare_exchange(1, Some(1), Some(10)))
        .await
        .unwrap();
    soon(map.compare_exchange(2, None, Some(20))).await.unwrap();
    soon(map.remove(3)).await.unwrap();
    soon(map.remove(1_000)).await.unwrap();
    let other = one.peer.group.map::<u64, u64>("other");
    soon(other.insert(4, 4)).await.unwrap();
    soon(map.insert(5, 50)).await.unwrap();
    let mut expected = Vec::new();
    for key in [1, 3, 5] {
        expected.push(next(&mut live).await.unwrap());
        assert_eq!(expected.last().unwrap().key, key);
    }
    one.checkpoint().await;
    one.compacted().await;

    let one = one.restart().await;
    let mut refused = one.map.changes(Since::Cursor(too_old));
    let (asked, first) = (too_old, older);
    let forgotten = ChangesError::Forgotten { asked, first };
    assert_eq!(next(&mut refused).await, Err(forgotten));
    assert!(soon(refused.next()).await.is_none());
    let mut from_the_middle = one.map.changes(Since::Cursor(expected[0].cursor));
    assert_eq!(next(&mut from_the_middle).await.unwrap(), expected[1]);
    let mut resumed = one.map.changes(Since::Cursor(older));
    for change in expected {
        assert_eq!(next(&mut resumed).await.unwrap(), change);
    }
    one.assert_live(&mut resumed).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replay_joins_the_live_feed_while_writes_overrun_the_buffer() {
    let one = Single::new().await;
    let round = BUFFERED_CHANGES as u64 + 100;
    let seen = one.write(0..1).await;
    one.write(1..round).await;
    let mut changes = one.map.changes(Since::Cursor(seen));
    assert_keys(&mut changes, 1..10).await;
    assert!(!changes.is_live());
    // The buffer moves past the end of the log that the replay was given.
    one.write(round..2 * round).await;
    let end = 2 * round + 2_000;
    tokio::join!(
        one.write(2 * round..end),
        assert_keys(&mut changes, 10..end)
    );
    one.assert_live(&mut changes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stalled_replays_make_way_and_lose_nothing() {
    let one = Single::new().await;
    let end = 4 * SLICE_DIFFERENCES as u64;
    one.write(0..end).await;
    one.checkpoint().await;

    let one = one.restart().await;
    let mut stalled = Vec::new();
    for _ in 0..RUNNING_REPLAYS {
        let mut changes = one.map.changes(Since::Cursor(Cursor::ZERO));
        assert_keys(&mut changes, 0..1).await;
        stalled.push(changes);
    }
    assert_keys(&mut one.map.changes(Since::Cursor(Cursor::ZERO)), 0..end).await;
    for changes in &mut stalled {
        assert_keys(changes, 1..end).await;
    }
    one.assert_live(&mut stalled[0]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn subscribers_that_stall_in_more_slices_than_are_retained_lose_nothing() {
    let one = Single::new().await;
    let slice = SLICE_DIFFERENCES as u64;
    let (mut starts, end) = (Vec::new(), 14 * slice);
    for next in (slice..end).step_by(SLICE_DIFFERENCES) {
        starts.push((next, one.write(next - slice..next).await));
    }
    one.write(end - slice..end).await;
    one.checkpoint().await;

    let one = one.restart().await;
    let subscribe = |cursor| one.map.changes(Since::Cursor(cursor));
    let stalled = starts.into_iter().map(|(next, at)| (next, subscribe(at)));
    let mut stalled = Vec::from_iter(stalled);
    // Every second subscriber stops inside its slice, and the others read nothing.
    let begin = stalled.iter_mut().step_by(2).map(async |(next, changes)| {
        assert_keys(changes, *next..*next + 300).await;
        *next += 300;
    });
    let mut quick = subscribe(Cursor::ZERO);
    tokio::join!(join_all(begin), assert_keys(&mut quick, 0..end));
    let rest = stalled.iter_mut();
    join_all(rest.map(|(next, changes)| assert_keys(changes, *next..end))).await;
    one.assert_live(&mut stalled[0].1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replay_over_the_limit_is_refused_until_another_is_dropped() {
    let one = Single::new().await;
    one.write(0..4 * SLICE_DIFFERENCES as u64).await;
    one.checkpoint().await;

    let one = one.restart().await;
    soon(one.peer.group.when().caught_up()).await.unwrap();
    let subscribe = || one.map.changes(Since::Cursor(Cursor::ZERO));
    let unread: Vec<_> = (0..QUEUED_REPLAYS).map(|_| subscribe()).collect();
    let error = next(&mut subscribe()).await.unwrap_err();
    let limit = QUEUED_REPLAYS;
    assert_eq!(error, ChangesError::TooManyReplays { limit });
    assert!(error.to_string().contains(&limit.to_string()), "{error}");
    drop(unread);
    let admitted = eventually(async || match next(&mut subscribe()).await {
        Err(ChangesError::TooManyReplays { .. }) => None,
        other => Some(other),
    });
    assert_eq!(admitted.await.unwrap().key, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_checkpoint_makes_its_cursors_forgotten() {
    let one = Single::new().await;
    one.write(0..100).await;
    let older = one.checkpoint().await;
    let older_chunks = one.chunks();
    one.write(100..200).await;
    let newer = one.checkpoint().await;
    one.compacted().await;

    let one = one.restart().await;
    soon(one.peer.group.when().caught_up()).await.unwrap();
    for chunk in older_chunks {
        fs::write(chunk, b"damaged").unwrap();
    }
    let mut changes = one.map.changes(Since::Cursor(older));
    let (asked, first) = (older, newer);
    let forgotten = ChangesError::Forgotten { asked, first };
    assert_eq!(next(&mut changes).await, Err(forgotten));
    assert!(soon(changes.next()).await.is_none());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_that_resumes_without_a_quorum_continues_when_it_is_back() {
    let dirs = Directories::checkpoint_every(1_000_000);
    let peers = dirs.start_all().await;
    let map = peers[0].group.map::<u64, u64>("n");
    let seen = soon(map.insert(0, 0)).await.unwrap().cursor;
    let missed = soon(map.insert(1, 1)).await.unwrap().cursor;
    soon(peers[0].group.when().applied(missed)).await.unwrap();
    soon(peers[0].group.checkpoint()).await.unwrap();
    fill(&map, 2..3).await;
    drop(peers);

    let alone = dirs.start(0).await;
    let mut changes = alone.group.map("n").changes(Since::Cursor(seen));
    assert_keys(&mut changes, 1..2).await;
    let _other = dirs.start(1).await;
    assert_keys(&mut changes, 2..3).await;
}

#[tokio::test(start_paused = true)]
async fn a_watcher_learns_that_its_peer_is_cut_off() {
    let mut cluster = soon(Cluster::memory(3)).await.unwrap();
    let group = cluster.peer(2).group.clone();
    soon(group.when().caught_up()).await.unwrap();
    assert!(!group.status().lacks_quorum());
    let mut changes = group.map("n").changes(Since::Now);

    cluster.partition(&[&[0, 1], &[2]]);
    let status = soon(group.when().quorum_lost()).await.unwrap();
    assert_eq!(status.stall().unwrap().missing.len(), 2);
    soon(cluster.leader_among(&[0, 1])).await.unwrap();
    fill(&cluster.peer(0).group.map("n"), 0..1).await;

    // The stream itself yields no error, and continues after the partition.
    cluster.heal();
    assert_keys(&mut changes, 0..1).await;
    cluster.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damage_to_evicted_entries_ends_a_replay_and_is_compacted_away() {
    let one = Single::new().await;
    let seen = one.write(0..1).await;
    let keys = BUFFERED_CHANGES as u64 + 100;
    one.write(1..keys).await;
    let segment = one.dirs.directory(0).join("log/log-0000000001");
    let mut file = fs::File::options().write(true).open(&segment).unwrap();
    file.seek(SeekFrom::Start(10_000)).unwrap();
    file.write_all(b"damage").unwrap();
    drop(file);

    let refused = next(&mut one.map.changes(Since::Cursor(seen))).await;
    assert!(matches!(refused, Err(ChangesError::Forgotten { .. })));
    one.compacted().await;
    eventually(async || (one.peer.group.checkpoints()?.kept.len() == 2).then_some(())).await;
    let one = one.restart().await;
    assert_eq!(soon(one.map.len(Read::Linearizable)).await, Ok(keys));
}
