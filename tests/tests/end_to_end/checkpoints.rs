//! Peers restart from their checkpoints, and compact the log that the checkpoints cover.

use std::{
    fs,
    ops::{ControlFlow, Range},
    path::PathBuf,
    time::Duration,
};

use futures::{StreamExt as _, future::try_join_all};
use quorate::{
    Cursor, GroupProfile, StallReason,
    checkpoints::{About, Checkpointer, ListedCheckpoint, StartedFrom, VaultError},
    data_dir::{self, Held},
};

use crate::{
    common::{eventually, fill, poll_until, soon},
    data_dir::{Directories, Running},
};

/// The number of entries between two checkpoints.
const CHECKPOINT_INTERVAL: u64 = 80;

impl Running {
    fn started_from(&self) -> Option<StartedFrom> {
        self.group.checkpoints().unwrap().started_from
    }

    /// Waits until no checkpoint is due at `last`.
    async fn wait_checkpointed(&self, last: Cursor) {
        let is_near =
            |one: &ListedCheckpoint| one.about.cursor.index.0 + CHECKPOINT_INTERVAL > last.index.0;
        let mut shown = self.group.watch_checkpoints();
        while !soon(shown.next()).await.unwrap().kept.iter().any(is_near) {}
    }

    /// Waits until the log is compacted past `index`.
    async fn wait_compacted(&self, index: u64) {
        soon(
            self.group
                .when()
                .holds(move |status| status.base.index.0 > index),
        )
        .await
        .unwrap();
    }
}

/// Writes `keys` in three steps of 100 entries, and waits for all checkpoints after each step.
///
/// Without the wait, a slow peer would write one checkpoint for several steps.
async fn fill_all(peers: &[Running], through: usize, keys: Range<u64>) {
    let map = peers[through].group.map::<u64, u64>("n");
    let first = |entry| keys.start + (keys.end - keys.start) * entry / 300;
    let write = |entry| map.insert_many((first(entry)..first(entry + 1)).map(|key| (key, key)));
    for step in [0..100, 100..200, 200..300] {
        let written = soon(try_join_all(step.map(write))).await.unwrap();
        let last = written.iter().map(|it| it.cursor).max().unwrap();
        for peer in peers {
            soon(peer.group.when().applied(last)).await.unwrap();
            peer.wait_checkpointed(last).await;
        }
    }
}

/// Starts three peers, writes `keys` keys, and waits until every log is compacted.
async fn start_compacted(dirs: &Directories, keys: u64) -> Vec<Running> {
    let peers = dirs.start_all().await;
    fill_all(&peers, 0, 0..keys).await;
    for peer in &peers {
        peer.wait_compacted(100).await;
    }
    peers
}

/// Returns the chunk files of a peer's checkpoints.
fn chunks(dirs: &Directories, nth: usize) -> Vec<PathBuf> {
    let vaults = fs::read_dir(dirs.directory(nth).join("checkpoints")).unwrap();
    let chunks =
        vaults.flat_map(|vault| fs::read_dir(vault.unwrap().path().join("chunk")).unwrap());
    chunks.map(|chunk| chunk.unwrap().path()).collect()
}

async fn assert_same_states(peers: &[Running]) {
    let (mut digests, last) = (Vec::new(), peers[0].group.status().last);
    for peer in peers {
        soon(peer.group.when().applied(last)).await.unwrap();
        digests.push(soon(peer.group.digest()).await.unwrap().digest);
    }
    assert!(digests.windows(2).all(|pair| pair[0] == pair[1]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn all_peers_restart_from_their_checkpoints_after_a_simultaneous_crash() {
    let dirs = Directories::checkpoint_every(CHECKPOINT_INTERVAL);
    let mut total = 0;
    for round in 0..3 {
        let peers = dirs.start_all().await;
        assert_eq!(peers[round].len().await, total);
        fill_all(&peers, round, total..total + 300).await;
        total += 300;
        for peer in &peers {
            peer.wait_compacted(total - 200).await;
            let from = peer.started_from();
            assert_eq!(from.is_some(), round > 0, "{from:?}");
        }
        let kept = soon(peers[round].group.checkpoint()).await.unwrap();
        assert!(kept.index.0 > total);
        drop(peers);
    }
    let peers = dirs.start_all().await;
    assert_eq!(peers[2].len().await, total);
    assert_same_states(&peers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_damaged_checkpoint_is_skipped_and_reported() {
    let dirs = Directories::checkpoint_every(CHECKPOINT_INTERVAL);
    let peers = start_compacted(&dirs, 1_500).await;
    let older = soon(peers[1].group.checkpoint()).await.unwrap();
    let before = chunks(&dirs, 1);
    fill(&peers[0].group.map("n"), 1_500..1_520).await;
    assert_eq!(peers[1].len().await, 1_520);
    let latest = soon(peers[1].group.checkpoint()).await.unwrap();
    assert!(latest > older);
    drop(peers);
    let mut damaged = 0;
    for chunk in chunks(&dirs, 1) {
        if !before.contains(&chunk) {
            let mut content = fs::read(&chunk).unwrap();
            let middle = content.len() / 2;
            content[middle] ^= 1;
            fs::write(chunk, content).unwrap();
            damaged += 1;
        }
    }
    assert!(damaged > 0);
    let peers = dirs.start_all().await;
    // The read waits for the checkpoint to load, which sets `started_from`.
    assert_eq!(peers[1].len().await, 1_520);
    let from = peers[1].started_from().unwrap();
    assert_eq!((from.cursor, from.skipped.len()), (older, 1), "{from:?}");
    assert_same_states(&peers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_restored_snapshot_survives_a_crash() {
    let dirs = Directories::checkpoint_every(CHECKPOINT_INTERVAL);
    let mut peers = start_compacted(&dirs, 2_000).await;
    // The new member needs a snapshot, because the other logs are compacted.
    let late = dirs.start(3).await;
    soon(late.group.when().caught_up()).await.unwrap();
    assert_eq!(late.started_from(), None);
    let restored = late.group.status().base;
    assert!(restored.index.0 > 100);
    drop(late);
    let late = dirs.start(3).await;
    soon(late.group.when().caught_up()).await.unwrap();
    let from = late.started_from().unwrap();
    assert!(from.cursor >= restored, "{from:?} after {restored}");
    // A snapshot from other peers has no command count.
    let kept = late.group.checkpoints().unwrap();
    assert_eq!(kept.latest().unwrap().about.commands, None);
    peers.push(late);
    assert_same_states(&peers).await;
}

/// Returns how many bytes of snapshots peers have sent.
fn served(peers: &[Running]) -> u64 {
    peers.iter().map(|it| crate::common::served(&it.net)).sum()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_returning_peer_fetches_little_more_than_the_changes() {
    let dirs = Directories::checkpoint_every(CHECKPOINT_INTERVAL);
    // The late peer's first snapshot pins the logs until it expires.
    let ttl = Duration::from_secs(3);
    let start = |nth| dirs.start_with(nth, |group| group.snapshot_ttl(ttl));
    let peers = futures::future::join_all((0..3).map(start)).await;
    fill_all(&peers, 0, 0..20_000).await;
    for peer in &peers {
        peer.wait_compacted(100).await;
    }
    let late = dirs.start(3).await;
    soon(late.group.when().caught_up()).await.unwrap();
    let whole = served(&peers);
    let left = soon(late.group.checkpoint()).await.unwrap();
    drop(late);
    // Overwrite a few keys until every log is compacted past the late peer's last entry.
    fill_all(&peers, 0, 10_000..10_500).await;
    for peer in &peers {
        peer.wait_compacted(left.index.0 + 1).await;
    }
    let before = served(&peers);
    let late = dirs.start(3).await;
    soon(late.group.when().caught_up()).await.unwrap();
    let (changed, brought) = (late.group.status().base, served(&peers) - before);
    assert!(changed > left, "it was restored");
    assert!(0 < brought && brought < whole / 4, "{brought} of {whole}");
    assert_eq!(late.len().await, 20_000);
}

/// Returns the number of snapshot bytes that a peer has staged on disk.
fn staged(dirs: &Directories, nth: usize) -> u64 {
    let files = fs::read_dir(dirs.directory(nth).join("staging"));
    let lengths = files.into_iter().flatten().map(|file| {
        let about = file.and_then(|file| file.metadata());
        about.map_or(0, |about| about.len())
    });
    lengths.sum()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_peer_that_crashes_during_a_catch_up_fetches_only_the_rest() {
    let dirs = Directories::checkpoint_every(CHECKPOINT_INTERVAL);
    let peers = start_compacted(&dirs, 10_000).await;
    let whole = dirs.start(3).await;
    soon(whole.group.when().caught_up()).await.unwrap();
    let whole = served(&peers);
    let slow = GroupProfile {
        catch_up_rate: Some(whole / 2),
        ..GroupProfile::lan()
    };
    let late = dirs.start_with(4, |group| group.profile(slow)).await;
    poll_until(|| staged(&dirs, 4) >= whole / 2).await;
    drop(late);
    let before = served(&peers);
    let late = dirs.start(4).await;
    soon(late.group.when().caught_up()).await.unwrap();
    let rest = served(&peers) - before;
    assert!(0 < rest && rest < whole * 3 / 4, "{rest} of {whole}");
    assert_eq!(late.len().await, 10_000);
    poll_until(|| staged(&dirs, 4) == 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_catch_up_resumes_from_its_parts_up_to_the_first_damaged_one() {
    const STATE: u64 = 16_000_000;
    let dirs = Directories::checkpoint_every(CHECKPOINT_INTERVAL);
    let peers = start_compacted(&dirs, 300).await;
    let map = peers[0].group.map::<u64, String>("large");
    for first in (0..STATE / 1_000).step_by(500) {
        let items = (first..first + 500).map(|key| (key, format!("{key:01000}")));
        soon(map.insert_many(items)).await.unwrap();
    }
    let slow = GroupProfile {
        catch_up_rate: Some(STATE / 8),
        ..GroupProfile::lan()
    };
    let late = dirs.start_with(3, |group| group.profile(slow)).await;
    let links = || {
        let files = fs::read_dir(dirs.directory(3).join("staging"));
        let paths = files.into_iter().flatten().map(|file| file.unwrap().path());
        let mut links = Vec::from_iter(paths.filter(|path| path.extension().is_some()));
        links.sort();
        links
    };
    poll_until(|| links().len() >= 8).await;
    soon(late.net.close()).await;
    drop(late);
    // A fast restore leaves only the header in its staging file.
    let links = links();
    let file = links[0].with_extension("");
    let header = fs::read(&file).unwrap()[..41].to_vec();
    fs::remove_file(&file).unwrap();
    fs::write(&file, header).unwrap();
    let mut damaged = fs::read(&links[7]).unwrap();
    damaged[100] ^= 1;
    fs::write(&links[7], damaged).unwrap();
    let sizes = links[..7].iter().map(|link| link.metadata().unwrap().len());
    let (intact, before) = (sizes.sum::<u64>(), served(&peers));

    let late = dirs.start(3).await;
    soon(late.group.when().caught_up()).await.unwrap();
    let reused = STATE.saturating_sub(served(&peers) - before);
    assert!(
        intact / 3 < reused && reused <= intact,
        "{reused} of {intact}"
    );
    poll_until(|| staged(&dirs, 3) == 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn an_installed_snapshot_is_checkpointed_although_checkpoints_are_off() {
    let dirs = Directories::checkpoint_every(CHECKPOINT_INTERVAL);
    let mut peers = start_compacted(&dirs, 2_000).await;
    let late = dirs.start_with(3, |group| group.checkpoints(None)).await;
    soon(late.group.when().caught_up()).await.unwrap();
    assert!(late.group.status().base.index.0 > 100);
    soon(late.group.checkpoint())
        .await
        .expect_err("checkpoints are off");
    fill(&peers[0].group.map("n"), 2_000..2_100).await;
    peers.push(late);
    drop(peers);
    let mut peers = Vec::new();
    for nth in 0..4 {
        peers.push(dirs.start_with(nth, |group| group.checkpoints(None)).await);
    }
    for peer in &peers {
        soon(peer.group.when().caught_up()).await.unwrap();
        assert!(peer.started_from().is_some());
        assert_eq!(peer.len().await, 2_100);
    }
    assert_same_states(&peers).await;
}

/// Locks the directory and the vault of a dropped peer, and also returns the vault's path.
async fn vault_of(dirs: &Directories, nth: usize) -> (PathBuf, Checkpointer, Held) {
    let held = dirs.hold(nth).await;
    let path = data_dir::vaults(&dirs.directory(nth)).unwrap().remove(0).1;
    // The dropped peer may stall be writing a checkpoint.
    let opened = eventually(async || match Checkpointer::open_local(&path).await {
        Err(VaultError::Locked { .. }) => None,
        opened => Some(opened.unwrap()),
    });
    let (vault, _) = opened.await;
    (path, vault, held)
}

/// Appends a checkpoint of another state machine to a stopped peer's vault.
async fn add_foreign_checkpoint(dirs: &Directories, nth: usize) {
    let (_, mut vault, _held) = vault_of(dirs, nth).await;
    let latest = vault
        .list()
        .last()
        .expect("a checkpoint exists")
        .about
        .clone();
    let about = About {
        fingerprint: "another machine, format 9".to_owned(),
        ..latest
    };
    let kept = vault.create(about, std::iter::empty(), |_| ControlFlow::Continue(()));
    kept.await.unwrap();
}

/// Waits until a peer stalls without a state, and returns its checkpoint error.
async fn wait_stalled_without_state(peer: &Running) -> String {
    let mut shown = peer.group.watch_checkpoints();
    let failure = soon(async {
        loop {
            let kept = shown.next().await.expect("the group is open");
            if let Some(failure) = kept.failure {
                break failure;
            }
        }
    });
    let text = failure.await.text;
    let why = peer.group.when().holds(|status| {
        let stall = status.stall();
        stall.is_some_and(|stall| stall.cause == StallReason::NoState)
    });
    soon(why).await.unwrap();
    text
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_checkpoint_of_another_machine_is_skipped_only_on_request() {
    let dirs = Directories::checkpoint_every(CHECKPOINT_INTERVAL);
    let peers = start_compacted(&dirs, 1_500).await;
    drop(peers);
    add_foreign_checkpoint(&dirs, 1).await;
    let mut peers = dirs.start_all().await;
    // Peer 1 has no state, but the group is available.
    assert_eq!(peers[0].len().await, 1_500);
    let text = wait_stalled_without_state(&peers[1]).await;
    assert!(text.contains("another machine, format 9"), "{text}");
    assert!(text.contains("--accept-older"), "{text}");
    drop(peers.remove(1));
    let again = dirs.start_with(1, |group| group.accept_older_checkpoint());
    peers.insert(1, again.await);
    assert_eq!(peers[1].len().await, 1_500);
    let from = peers[1].started_from().unwrap();
    assert_eq!(from.skipped.len(), 1, "{from:?}");
    assert_same_states(&peers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn checkpoints_of_a_newer_format_are_not_skipped() {
    let dirs = Directories::checkpoint_every(CHECKPOINT_INTERVAL);
    let peers = start_compacted(&dirs, 1_500).await;
    drop(peers);
    let (path, vault, held) = vault_of(&dirs, 1).await;
    let newest = path.join("catalog/00000000000000999999");
    let text = "{\"format\": 9}\n";
    fs::write(
        &newest,
        format!("{text}{}\n", blake3::hash(text.as_bytes())),
    )
    .unwrap();
    drop((vault, held));
    let mut peers = dirs.start_all().await;
    let text = wait_stalled_without_state(&peers[1]).await;
    assert!(text.contains("format 9"), "{text}");
    assert!(text.contains("move its checkpoints away"), "{text}");
    drop(peers.remove(1));
    let held = dirs.hold(1).await;
    assert!(newest.exists());
    fs::rename(&path, path.with_extension("away")).unwrap();
    drop(held);
    peers.insert(1, dirs.start(1).await);
    assert_eq!(peers[1].len().await, 1_500);
    assert_same_states(&peers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn without_any_good_checkpoint_the_state_comes_from_the_others() {
    let dirs = Directories::checkpoint_every(CHECKPOINT_INTERVAL);
    let peers = start_compacted(&dirs, 1_500).await;
    drop(peers);
    drop(vault_of(&dirs, 1).await);
    // Checkpoints share their chunks, so damage to every chunk affects every checkpoint.
    for chunk in chunks(&dirs, 1) {
        let mut content = fs::read(&chunk).unwrap();
        content[0] ^= 1;
        fs::write(chunk, content).unwrap();
    }
    let peers = dirs.start_all().await;
    assert_eq!(peers[1].len().await, 1_500);
    assert_eq!(peers[1].started_from(), None);
    assert_same_states(&peers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn missing_checkpoints_are_reported_and_the_state_comes_from_the_others() {
    let dirs = Directories::checkpoint_every(CHECKPOINT_INTERVAL);
    let peers = start_compacted(&dirs, 1_500).await;
    let failure = |peer: &Running| peer.group.checkpoints().unwrap().failure;
    assert!(peers.iter().all(|peer| failure(peer).is_none()));
    drop(peers);
    drop(vault_of(&dirs, 1).await);
    fs::remove_dir_all(dirs.directory(1).join("checkpoints")).unwrap();
    let peers = dirs.start_all().await;
    let mut shown = peers[1].group.watch_checkpoints();
    let message = loop {
        if let Some(failure) = soon(shown.next()).await.unwrap().failure {
            break failure.text;
        }
    };
    assert!(message.contains("has no checkpoint any more"), "{message}");
    assert!(failure(&peers[0]).is_none() && failure(&peers[2]).is_none());
    assert_same_states(&peers).await;
}
