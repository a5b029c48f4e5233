//! Peers that keep their states start from what they kept, and need no more log than that.

use std::{
    fs,
    ops::{ControlFlow, Range},
    path::PathBuf,
};

use futures::StreamExt as _;
use quorate::{
    Cursor, GroupProfile, StallReason,
    checkpoints::{About, Checkpointer, ListedCheckpoint, StartedFrom, VaultError},
    data_dir::{self, Held},
};

use crate::{
    common::{fill, soon},
    data_dir::{Ground, Running},
};

/// Entries after which a peer keeps its state.
const KEPT_EACH: u64 = 400;

impl Running {
    fn started_from(&self) -> Option<StartedFrom> {
        self.group.checkpoints().unwrap().started_from
    }

    /// Waits until so much of its state is kept that no checkpoint is due.
    async fn keeps_up_to(&self, last: Cursor) {
        let is_near = |one: &ListedCheckpoint| one.about.cursor.index.0 + KEPT_EACH > last.index.0;
        let mut shown = self.group.watch_checkpoints();
        while !soon(shown.next()).await.unwrap().kept.iter().any(is_near) {}
    }

    /// Waits until the log begins behind `index`.
    async fn begins_behind(&self, index: u64) {
        soon(
            self.group
                .when()
                .holds(move |status| status.base.index.0 > index),
        )
        .await
        .unwrap();
    }
}

/// Writes through one peer, in steps that all have applied before the next one.
///
/// Each step makes a checkpoint due at each peer, which is kept before the next one: whoever still
/// wrote one meanwhile, or lagged, would keep its state once for several steps.
async fn fill_all(peers: &[Running], through: usize, keys: Range<u64>) {
    for from in keys.clone().step_by(500) {
        let to = keys.end.min(from + 500);
        fill(&peers[through].group.map("n"), from..to).await;
        let last = peers[through].group.status().last;
        for peer in peers {
            soon(peer.group.when().applied(last)).await.unwrap();
            peer.keeps_up_to(last).await;
        }
    }
}

/// Starts peers and writes so many entries that nobody's log goes back to the beginning.
async fn past_the_beginning(ground: &Ground, entries: u64) -> Vec<Running> {
    let peers = ground.start_all().await;
    fill_all(&peers, 0, 0..entries).await;
    for peer in &peers {
        peer.begins_behind(100).await;
    }
    peers
}

/// The files of a peer's vault that hold parts of states.
fn chunks(ground: &Ground, nth: usize) -> Vec<PathBuf> {
    let vaults = fs::read_dir(ground.directory(nth).join("checkpoints")).unwrap();
    let chunks =
        vaults.flat_map(|vault| fs::read_dir(vault.unwrap().path().join("chunk")).unwrap());
    chunks.map(|chunk| chunk.unwrap().path()).collect()
}

async fn same_states(peers: &[Running]) {
    let (mut digests, last) = (Vec::new(), peers[0].group.status().last);
    for peer in peers {
        soon(peer.group.when().applied(last)).await.unwrap();
        digests.push(soon(peer.group.digest()).await.unwrap().digest);
    }
    assert!(digests.windows(2).all(|pair| pair[0] == pair[1]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_start_from_their_checkpoints_after_they_died_at_once() {
    let ground = Ground::keeping(KEPT_EACH);
    let mut total = 0;
    for round in 0..3 {
        let peers = ground.start_all().await;
        assert_eq!(peers[round].len().await, total);
        fill_all(&peers, round, total..total + 1_500).await;
        total += 1_500;
        for peer in &peers {
            peer.begins_behind(total - 1_400).await;
            let from = peer.started_from();
            assert_eq!(from.is_some(), round > 0, "{from:?}");
        }
        let kept = soon(peers[round].group.checkpoint()).await.unwrap();
        assert!(kept.index.0 > total);
        drop(peers);
    }
    let peers = ground.start_all().await;
    assert_eq!(peers[2].len().await, total);
    same_states(&peers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_checkpoint_is_stepped_over_and_told() {
    let ground = Ground::keeping(KEPT_EACH);
    let peers = past_the_beginning(&ground, 1_500).await;
    let older = soon(peers[1].group.checkpoint()).await.unwrap();
    let before = chunks(&ground, 1);
    fill(&peers[0].group.map("n"), 1_500..1_600).await;
    let last = peers[0].group.status().last;
    soon(peers[1].group.when().applied(last)).await.unwrap();
    let latest = soon(peers[1].group.checkpoint()).await.unwrap();
    assert!(latest > older);
    drop(peers);
    let mut damaged = 0;
    for chunk in chunks(&ground, 1) {
        if !before.contains(&chunk) {
            let mut content = fs::read(&chunk).unwrap();
            let middle = content.len() / 2;
            content[middle] ^= 1;
            fs::write(chunk, content).unwrap();
            damaged += 1;
        }
    }
    assert!(damaged > 0);
    let peers = ground.start_all().await;
    // Once it has its state, it says where that is from.
    assert_eq!(peers[1].len().await, 1_600);
    let from = peers[1].started_from().unwrap();
    assert_eq!((from.cursor, from.skipped.len()), (older, 1), "{from:?}");
    same_states(&peers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_state_that_was_fetched_from_others_outlives_the_process() {
    let ground = Ground::keeping(KEPT_EACH);
    let mut peers = past_the_beginning(&ground, 2_000).await;
    // A new member, whose log never had what the others dropped.
    let late = ground.start(3).await;
    soon(late.group.when().caught_up()).await.unwrap();
    assert_eq!(late.started_from(), None);
    let restored = late.group.status().base;
    assert!(restored.index.0 > 100);
    drop(late);
    let late = ground.start(3).await;
    soon(late.group.when().caught_up()).await.unwrap();
    let from = late.started_from().unwrap();
    assert!(from.cursor >= restored, "{from:?} after {restored}");
    // Others do not tell how many commands led to what they give.
    let kept = late.group.checkpoints().unwrap();
    assert_eq!(kept.latest().unwrap().about.commands, None);
    peers.push(late);
    same_states(&peers).await;
}

/// Returns how many bytes of snapshots peers have sent.
fn served(peers: &[Running]) -> u64 {
    peers.iter().map(|it| crate::common::served(&it.net)).sum()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_was_away_fetches_little_more_than_what_has_changed() {
    let ground = Ground::keeping(KEPT_EACH);
    let peers = past_the_beginning(&ground, 20_000).await;
    let late = ground.start(3).await;
    soon(late.group.when().caught_up()).await.unwrap();
    let whole = served(&peers);
    let left = soon(late.group.checkpoint()).await.unwrap();
    drop(late);
    // The same few items time and again, until nobody has what comes next in the late peer's log.
    for _ in 0..4 {
        fill_all(&peers, 0, 10_000..10_500).await;
    }
    for peer in &peers {
        peer.begins_behind(left.index.0 + 1).await;
    }
    let before = served(&peers);
    let late = ground.start(3).await;
    soon(late.group.when().caught_up()).await.unwrap();
    let (changed, brought) = (late.group.status().base, served(&peers) - before);
    assert!(changed > left, "it was restored");
    assert!(0 < brought && brought < whole / 4, "{brought} of {whole}");
    assert_eq!(late.len().await, 20_000);
}

/// Returns how many bytes of a catch-up a peer's directory has.
fn staged(ground: &Ground, nth: usize) -> u64 {
    let files = fs::read_dir(ground.directory(nth).join("staging"));
    let lengths = files.into_iter().flatten().map(|file| {
        let about = file.and_then(|file| file.metadata());
        about.map_or(0, |about| about.len())
    });
    lengths.sum()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_is_killed_in_mid_catch_up_fetches_only_the_rest_later() {
    let ground = Ground::keeping(KEPT_EACH);
    let peers = past_the_beginning(&ground, 10_000).await;
    let whole = ground.start(3).await;
    soon(whole.group.when().caught_up()).await.unwrap();
    let whole = served(&peers);
    let slow = GroupProfile {
        catch_up_rate: Some(whole / 2),
        ..GroupProfile::lan()
    };
    let late = ground.start_with(4, |group| group.profile(slow)).await;
    soon(async {
        while staged(&ground, 4) < whole / 2 {
            tokio::task::yield_now().await;
        }
    })
    .await;
    drop(late);
    let before = served(&peers);
    let late = ground.start(4).await;
    soon(late.group.when().caught_up()).await.unwrap();
    let rest = served(&peers) - before;
    assert!(0 < rest && rest < whole * 3 / 4, "{rest} of {whole}");
    assert_eq!(late.len().await, 10_000);
    soon(async {
        while staged(&ground, 4) > 0 {
            tokio::task::yield_now().await;
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_installed_snapshot_is_checkpointed_although_checkpoints_are_off() {
    let ground = Ground::keeping(KEPT_EACH);
    let mut peers = past_the_beginning(&ground, 2_000).await;
    let late = ground.start_with(3, |group| group.checkpoints(None)).await;
    soon(late.group.when().caught_up()).await.unwrap();
    assert!(late.group.status().base.index.0 > 100);
    soon(late.group.checkpoint())
        .await
        .expect_err("none is made but of what was restored");
    fill(&peers[0].group.map("n"), 2_000..2_100).await;
    peers.push(late);
    drop(peers);
    let mut peers = Vec::new();
    for nth in 0..4 {
        peers.push(
            ground
                .start_with(nth, |group| group.checkpoints(None))
                .await,
        );
    }
    for peer in &peers {
        soon(peer.group.when().caught_up()).await.unwrap();
        assert!(peer.started_from().is_some());
        assert_eq!(peer.len().await, 2_100);
    }
    same_states(&peers).await;
}

/// Returns where the vault of a dropped peer is, and holds it and the directory.
async fn vault_of(ground: &Ground, nth: usize) -> (PathBuf, Checkpointer, Held) {
    let held = ground.hold(nth).await;
    let path = data_dir::vaults(&ground.directory(nth))
        .unwrap()
        .remove(0)
        .1;
    // Whoever kept its checkpoints may still be writing one.
    let opened = soon(async {
        loop {
            match Checkpointer::open_local(&path).await {
                Err(VaultError::Locked { .. }) => tokio::task::yield_now().await,
                opened => break opened.unwrap(),
            }
        }
    });
    let (vault, _) = opened.await;
    (path, vault, held)
}

/// Puts a checkpoint of another kind of state behind the others of a stopped peer.
async fn keep_another_kind(ground: &Ground, nth: usize) {
    let (_, mut vault, _held) = vault_of(ground, nth).await;
    let latest = vault.list().last().expect("it has some").about.clone();
    let about = About {
        fingerprint: "another machine, format 9".to_owned(),
        ..latest
    };
    let kept = vault.create(about, std::iter::empty(), |_| ControlFlow::Continue(()));
    kept.await.unwrap();
}

/// Waits until a peer has no state and says so; returns what it says of its checkpoints.
async fn stands_without_state(peer: &Running) -> String {
    let mut shown = peer.group.watch_checkpoints();
    let failure = soon(async {
        loop {
            let kept = shown.next().await.expect("it goes on");
            if let Some(failure) = kept.failure {
                break failure;
            }
        }
    });
    let text = failure.await.text;
    let why = peer.group.when().holds(|status| {
        let still = status.stall();
        still.is_some_and(|still| still.cause == StallReason::NoState)
    });
    soon(why).await.unwrap();
    text
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_state_of_another_kind_is_not_stepped_over_unless_that_is_accepted() {
    let ground = Ground::keeping(KEPT_EACH);
    let peers = past_the_beginning(&ground, 1_500).await;
    drop(peers);
    keep_another_kind(&ground, 1).await;
    let mut peers = ground.start_all().await;
    // It votes, and has no state.
    assert_eq!(peers[0].len().await, 1_500);
    let text = stands_without_state(&peers[1]).await;
    assert!(text.contains("another machine, format 9"), "{text}");
    assert!(text.contains("--accept-older"), "{text}");
    drop(peers.remove(1));
    let again = ground.start_with(1, |group| group.accept_older_checkpoint());
    peers.insert(1, again.await);
    assert_eq!(peers[1].len().await, 1_500);
    let from = peers[1].started_from().unwrap();
    assert_eq!(from.skipped.len(), 1, "{from:?}");
    same_states(&peers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn checkpoints_of_a_newer_version_are_not_stepped_over_either() {
    let ground = Ground::keeping(KEPT_EACH);
    let peers = past_the_beginning(&ground, 1_500).await;
    drop(peers);
    let (path, vault, held) = vault_of(&ground, 1).await;
    let newest = path.join("catalog/00000000000000999999");
    let text = "{\"format\": 9}\n";
    fs::write(
        &newest,
        format!("{text}{}\n", blake3::hash(text.as_bytes())),
    )
    .unwrap();
    drop((vault, held));
    let mut peers = ground.start_all().await;
    let text = stands_without_state(&peers[1]).await;
    assert!(text.contains("format 9"), "{text}");
    assert!(text.contains("move its checkpoints away"), "{text}");
    drop(peers.remove(1));
    let held = ground.hold(1).await;
    assert!(newest.exists());
    fs::rename(&path, path.with_extension("away")).unwrap();
    drop(held);
    peers.insert(1, ground.start(1).await);
    assert_eq!(peers[1].len().await, 1_500);
    same_states(&peers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_any_good_checkpoint_the_state_comes_from_the_others() {
    let ground = Ground::keeping(KEPT_EACH);
    let peers = past_the_beginning(&ground, 1_500).await;
    drop(peers);
    drop(vault_of(&ground, 1).await);
    // What two states have in common is on the disk once: so it is damaged for both.
    for chunk in chunks(&ground, 1) {
        let mut content = fs::read(&chunk).unwrap();
        content[0] ^= 1;
        fs::write(chunk, content).unwrap();
    }
    let peers = ground.start_all().await;
    assert_eq!(peers[1].len().await, 1_500);
    assert_eq!(peers[1].started_from(), None);
    same_states(&peers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn checkpoints_that_are_gone_are_missed_and_the_state_comes_from_the_others() {
    let ground = Ground::keeping(KEPT_EACH);
    let peers = past_the_beginning(&ground, 1_500).await;
    let failure = |peer: &Running| peer.group.checkpoints().unwrap().failure;
    assert!(peers.iter().all(|peer| failure(peer).is_none()));
    drop(peers);
    drop(vault_of(&ground, 1).await);
    fs::remove_dir_all(ground.directory(1).join("checkpoints")).unwrap();
    let peers = ground.start_all().await;
    let mut shown = peers[1].group.watch_checkpoints();
    let told = loop {
        if let Some(failure) = soon(shown.next()).await.unwrap().failure {
            break failure.text;
        }
    };
    assert!(told.contains("has no checkpoint any more"), "{told}");
    assert!(failure(&peers[0]).is_none() && failure(&peers[2]).is_none());
    same_states(&peers).await;
}
