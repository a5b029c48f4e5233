//! A peer with a data directory keeps its identity and all acknowledged writes across restarts.

use std::{
    fs,
    path::{Path, PathBuf},
};

use crate::common::{PATIENCE, eventually, fill, rendezvous_dir, soon};
use quorate::{
    Bootstrap, BuildError, CheckpointPolicy, Group, GroupBuilder, GroupKey, GroupStatus,
    Incarnation, MemoryNetwork, Network, PeerId, Read, StallReason,
    data_dir::{self, DataDirError, Held},
};
use tempfile::TempDir;

/// The data directories and the rendezvous directory of one test's peers.
pub(crate) struct Directories {
    rendezvous: TempDir,
    /// `None` for QUIC on loopback.
    memory: Option<MemoryNetwork>,
    data: TempDir,
    /// `None` for the default policy.
    policy: Option<CheckpointPolicy>,
}

pub(crate) struct Running {
    pub(crate) net: Network,
    pub(crate) group: Group,
}

impl Directories {
    fn new() -> Self {
        Self {
            rendezvous: rendezvous_dir(),
            data: tempfile::tempdir().unwrap(),
            memory: None,
            policy: None,
        }
    }

    /// Makes the peers connect in process, and write a checkpoint every `entries` entries.
    pub(crate) fn checkpoint_every(entries: u64) -> Self {
        let policy = CheckpointPolicy {
            entries: Some(entries),
            ..CheckpointPolicy::default()
        };
        Self {
            memory: Some(MemoryNetwork::new()),
            policy: Some(policy),
            ..Self::new()
        }
    }

    pub(crate) fn directory(&self, nth: usize) -> PathBuf {
        self.data.path().join(nth.to_string())
    }

    async fn build(&self, nth: usize) -> Result<Network, BuildError> {
        let builder = match &self.memory {
            Some(memory) => Network::builder("test").in_process(memory),
            None => Network::builder("test").rendezvous(self.rendezvous.path()),
        };
        builder
            .data_dir(self.directory(nth))
            // Operations must not time out on a busy machine.
            .timeout(PATIENCE)
            .build()
            .await
    }

    pub(crate) async fn start(&self, nth: usize) -> Running {
        self.start_with(nth, |group| group).await
    }

    /// Starts a peer whose group `with` configures.
    pub(crate) async fn start_with(
        &self,
        nth: usize,
        with: impl FnOnce(GroupBuilder) -> GroupBuilder,
    ) -> Running {
        // The disk thread of the previous peer may still hold the lock.
        let net = eventually(async || match self.build(nth).await {
            Err(BuildError::DataDir(DataDirError::Locked { .. })) => None,
            built => Some(built.unwrap()),
        });
        let net = net.await;
        let mut group = net
            .group(GroupKey::named("durable"))
            .bootstrap(Bootstrap::Expect(3));
        if let Some(policy) = self.policy {
            // Retain few of the entries that the checkpoints cover.
            group = group.checkpoints(policy).log_retention(16, 1 << 20);
        }
        let group = soon(with(group).open()).await.unwrap();
        Running { net, group }
    }

    pub(crate) async fn start_all(&self) -> Vec<Running> {
        let mut peers = Vec::new();
        for nth in 0..3 {
            peers.push(self.start(nth).await);
        }
        peers
    }

    /// Locks the directory of a dropped peer, once its disk thread has finished.
    pub(crate) async fn hold(&self, nth: usize) -> Held {
        let directory = self.directory(nth);
        let held = eventually(async || match data_dir::hold(&directory) {
            Err(DataDirError::Locked { .. }) => None,
            held => Some(held.unwrap()),
        });
        held.await
    }
}

impl Running {
    fn peer(&self) -> PeerId {
        self.net.peer()
    }

    fn incarnation(&self) -> Incarnation {
        self.net.recovery().unwrap().incarnation
    }

    pub(crate) async fn len(&self) -> u64 {
        let map = self.group.map::<u64, u64>("n");
        soon(map.len(Read::Linearizable)).await.unwrap()
    }
}

/// Returns the log files whose names start with `prefix`, oldest first.
fn files(directory: &Path, prefix: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory.join("log")).unwrap();
    let paths = entries.map(|entry| entry.unwrap().path());
    let is_one = |path: &PathBuf| {
        let name = path.file_name().and_then(|name| name.to_str());
        name.is_some_and(|name| name.starts_with(prefix))
    };
    let mut paths: Vec<PathBuf> = paths.filter(is_one).collect();
    paths.sort();
    paths
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_writes_survive_a_crash_of_all_peers() {
    let dirs = Directories::new();
    let mut total = 0;
    let mut ids: Option<Vec<(PeerId, Incarnation)>> = None;
    for round in 0..3 {
        let peers = dirs.start_all().await;
        let now: Vec<_> = peers
            .iter()
            .map(|peer| (peer.peer(), peer.incarnation()))
            .collect();
        let before = ids.get_or_insert_with(|| now.clone());
        assert_eq!(*before, now, "the peers keep their identities");
        assert_eq!(peers[round].len().await, total);
        fill(&peers[round].group.map("n"), total..total + 500).await;
        total += 500;
        // Dropping the peers crashes them.
        drop(peers);
    }
    let peers = dirs.start_all().await;
    assert_eq!(peers[1].len().await, total);
    for peer in &peers {
        assert!(!peer.net.recovery().unwrap().fresh);
        soon(peer.net.close()).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_graceful_stop_keeps_the_membership_and_transfers_leadership() {
    let dirs = Directories::new();
    let mut peers = dirs.start_all().await;
    fill(&peers[0].group.map("n"), 0..300).await;
    let leader = soon(peers[0].group.when().leader_elected()).await.unwrap();
    let leader = leader.peer;
    let at = peers.iter().position(|peer| peer.peer() == leader).unwrap();
    let gone = peers.remove(at);
    let incarnation = gone.incarnation();
    soon(gone.net.close()).await;
    drop(gone);
    fill(&peers[0].group.map("n"), 300..400).await;
    let status = peers[0].group.status();
    assert!(status.configuration.is_voter(quorate::Member {
        peer: leader,
        incarnation
    }));
    let back = dirs.start(at).await;
    assert_eq!((back.peer(), back.incarnation()), (leader, incarnation));
    let report = back.net.recovery().unwrap();
    assert!(
        report.torn.is_none() && report.damage.is_empty(),
        "{report:?}"
    );
    assert!(report.entries >= 300, "{report:?}");
    assert_eq!(back.len().await, 400);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_torn_tail_is_cut_and_damage_is_fetched_from_the_others() {
    let dirs = Directories::new();
    let peers = dirs.start_all().await;
    let target = "the value that gets a flipped bit";
    fill(&peers[0].group.map("n"), 0..500).await;
    let texts = peers[0].group.map::<u64, String>("texts");
    soon(texts.insert(0, target.to_owned())).await.unwrap();
    fill(&peers[0].group.map("n"), 500..1_000).await;
    for peer in &peers {
        assert_eq!(peer.len().await, 1_000);
    }
    for peer in &peers {
        soon(peer.net.close()).await;
    }
    drop((peers, texts));
    for nth in 0..3 {
        drop(dirs.hold(nth).await);
    }
    // Peer 1 gets a torn write, and peer 2 a flipped bit in the sealed part of its log.
    let torn = files(&dirs.directory(1), "log-").pop().unwrap();
    let mut bytes = fs::read(&torn).unwrap();
    bytes.extend_from_slice(&bytes.clone()[40..100]);
    fs::write(&torn, bytes).unwrap();
    let damaged = files(&dirs.directory(2), "log-").remove(0);
    let mut bytes = fs::read(&damaged).unwrap();
    // The bit is in an entry, because a damaged batch header names no group and no index.
    let mut windows = bytes.windows(target.len());
    let at = windows.rposition(|it| it == target.as_bytes()).unwrap();
    bytes[at] ^= 1;
    fs::write(&damaged, bytes).unwrap();
    let bad_copy = files(&dirs.directory(0), "superblock-a").remove(0);
    fs::write(&bad_copy, "nothing of a superblock").unwrap();

    let inspected = data_dir::inspect(&dirs.directory(2)).unwrap();
    assert!(
        inspected.is_damaged() && inspected.log.damage[0].index.is_some(),
        "{inspected:?}"
    );
    let inspected = data_dir::inspect(&dirs.directory(1)).unwrap();
    assert!(!inspected.is_damaged() && inspected.log.torn.is_some());
    let inspected = data_dir::inspect(&dirs.directory(0)).unwrap();
    assert!(!inspected.is_damaged() && inspected.log.bad_copies == 1);

    let peers = dirs.start_all().await;
    let reports: Vec<_> = peers
        .iter()
        .map(|peer| peer.net.recovery().unwrap())
        .collect();
    assert_eq!((reports[0].bad_copies, reports[0].ended), (1, false));
    assert!(reports[1].torn.is_some() && reports[1].damage.is_empty());
    assert!(!reports[2].damage.is_empty());
    for peer in &peers {
        assert_eq!(peer.len().await, 1_000);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_directory_without_a_good_superblock_joins_as_a_new_incarnation() {
    let dirs = Directories::new();
    let peers = dirs.start_all().await;
    fill(&peers[0].group.map("n"), 0..200).await;
    let incarnation = peers[2].incarnation();
    drop(peers);
    drop(dirs.hold(2).await);
    for path in files(&dirs.directory(2), "superblock-") {
        fs::write(path, "gone").unwrap();
    }
    let peers = dirs.start_all().await;
    let report = peers[2].net.recovery().unwrap();
    assert!(
        report.ended && report.incarnation != incarnation,
        "{report:?}"
    );
    assert_eq!(peers[2].len().await, 200);
    soon(peers[2].group.when().voter()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sole_peer_that_lost_both_superblocks_says_why_it_does_not_bootstrap() {
    let dirs = Directories::new();
    let alone = |group: GroupBuilder| group.bootstrap(Bootstrap::Alone);
    let peer = dirs.start_with(0, alone).await;
    fill(&peer.group.map("n"), 0..20).await;
    drop(peer);
    drop(dirs.hold(0).await);
    for path in files(&dirs.directory(0), "superblock-") {
        fs::write(path, "gone").unwrap();
    }
    let peer = dirs.start_with(0, alone).await;
    let stalled = peer.group.when().holds(|status| {
        let stall = status.stall();
        stall.is_some_and(|stall| stall.cause == StallReason::EarlierLifeOver)
    });
    soon(stalled).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_peer_waits_for_a_stopped_group_instead_of_bootstrapping() {
    let dirs = Directories::new();
    let automatic = |group: GroupBuilder| group.bootstrap(Bootstrap::Auto { locked: true });
    let first = dirs.start_with(0, automatic).await;
    fill(&first.group.map("n"), 0..20).await;
    soon(first.net.close()).await;
    drop(first);

    let second = dirs.start_with(1, automatic).await;
    let waits = |status: &GroupStatus| match status.stall()?.cause {
        StallReason::HistoryElsewhere { directory } => Some(directory),
        _ => None,
    };
    let when = second.group.when();
    let stalled = when.holds(move |status| status.genesis.is_some() || waits(status).is_some());
    let status = soon(stalled).await.unwrap();
    assert_eq!(status.genesis, None, "split brain");
    assert_eq!(waits(&status), Some(dirs.directory(0)));

    let first = dirs.start_with(0, automatic).await;
    assert_eq!(second.len().await, 20);
    let genesis = |peer: &Running| peer.group.status().genesis;
    assert_eq!(genesis(&first), genesis(&second));
    assert_eq!(second.group.status().elsewhere, None);
    fill(&second.group.map("n"), 20..30).await;
    assert_eq!(first.len().await, 30);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_peer_bootstraps_if_the_group_was_dissolved_or_its_directory_moved() {
    let dirs = Directories::new();
    let automatic = |group: GroupBuilder| group.bootstrap(Bootstrap::Auto { locked: true });
    let first = dirs
        .start_with(0, |group| group.bootstrap(Bootstrap::Alone))
        .await;
    fill(&first.group.map("n"), 0..20).await;
    soon(first.group.leave(true)).await.unwrap();
    soon(first.net.close()).await;
    drop(first);

    let second = dirs.start_with(1, automatic).await;
    assert_eq!(second.len().await, 0);
    soon(second.net.close()).await;
    drop(second);
    drop(dirs.hold(1).await);
    fs::rename(dirs.directory(1), dirs.directory(9)).unwrap();

    let third = dirs.start_with(2, automatic).await;
    assert_eq!(third.len().await, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn locked_foreign_and_damaged_directories_are_refused_and_left_unchanged() {
    let dirs = Directories::new();
    let refusal = |built: Result<Network, BuildError>| match built {
        Err(BuildError::DataDir(error)) => error,
        other => panic!("{other:?}"),
    };
    let first = soon(dirs.build(0)).await.unwrap();
    let error = refusal(soon(dirs.build(0)).await);
    let pid = Some(std::process::id());
    assert!(
        matches!(error, DataDirError::Locked { holder, .. } if holder == pid),
        "{error}"
    );
    soon(first.close()).await;
    drop(first);

    let other = Network::builder("another").without_rendezvous();
    let other = other.data_dir(dirs.directory(0)).build().await;
    let error = refusal(other);
    assert!(
        error
            .to_string()
            .contains("belongs to network \"test\", not to \"another\"")
    );

    let other = Network::builder("test")
        .without_rendezvous()
        .secret_key([9; 32]);
    let error = refusal(other.data_dir(dirs.directory(0)).build().await);
    assert!(matches!(error, DataDirError::OtherPeer { .. }), "{error}");

    // An unrelated directory is refused even if it has a file named `lock`.
    fs::create_dir(dirs.directory(1)).unwrap();
    fs::write(dirs.directory(1).join("lock"), "mine").unwrap();
    let mine = dirs.directory(1).join("thesis.txt");
    fs::write(&mine, "mine").unwrap();
    let error = refusal(soon(dirs.build(1)).await);
    assert!(matches!(error, DataDirError::Foreign { .. }), "{error}");
    assert_eq!(fs::read_dir(dirs.directory(1)).unwrap().count(), 2);
    let lock = fs::read_to_string(dirs.directory(1).join("lock")).unwrap();
    assert_eq!(lock, "mine");

    let begun = soon(dirs.build(2)).await.unwrap();
    soon(begun.close()).await;
    let log = dirs.directory(2).join("log");
    fs::rename(&log, dirs.directory(2).join("elsewhere")).unwrap();
    let error = refusal(soon(dirs.build(2)).await);
    assert!(error.to_string().contains("the log is missing"), "{error}");
    fs::rename(dirs.directory(2).join("elsewhere"), &log).unwrap();
    for name in ["identity-a", "identity-b"] {
        fs::remove_file(dirs.directory(2).join(name)).unwrap();
    }
    let error = refusal(soon(dirs.build(2)).await);
    assert!(matches!(error, DataDirError::Damaged { .. }), "{error}");
    assert_eq!(files(&dirs.directory(2), "superblock-").len(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_interrupted_initialization_of_a_directory_starts_again() {
    let dirs = Directories::new();
    let whole = soon(dirs.build(0)).await.unwrap();
    let peer = whole.peer();
    soon(whole.close()).await;
    drop(whole);
    // Crash points: before any file, and after the lock, the empty log, the identity and half of
    // the first superblock.
    let copy = |nth: usize, names: &[&str]| {
        fs::create_dir(dirs.directory(nth)).unwrap();
        for name in names {
            let (from, to) = (dirs.directory(0).join(name), dirs.directory(nth).join(name));
            if *name == "log" {
                fs::create_dir(to).unwrap();
            } else {
                fs::copy(from, to).unwrap();
            }
        }
    };
    copy(1, &[]);
    copy(2, &["lock"]);
    copy(3, &["lock", "log"]);
    copy(4, &["lock", "log", "identity-a"]);
    copy(5, &["lock", "log", "identity-a"]);
    fs::write(dirs.directory(5).join("log/superblock-a"), "quors").unwrap();
    fs::write(dirs.directory(5).join("log/superblock-b"), "").unwrap();
    for nth in 1..6 {
        let net = soon(dirs.build(nth)).await.unwrap();
        assert!(net.recovery().unwrap().fresh, "{nth}");
        assert_eq!(net.peer() == peer, nth >= 4);
        soon(net.close()).await;
        drop(net);
        let again = soon(dirs.build(nth)).await.unwrap();
        assert!(!again.recovery().unwrap().fresh, "{nth}");
        soon(again.close()).await;
    }
}

#[tokio::test]
async fn a_directory_with_checkpoints_but_no_identity_is_refused() {
    let dirs = Directories::new();
    let kept = dirs.directory(0).join("checkpoints").join("0a".repeat(16));
    fs::create_dir_all(&kept).unwrap();
    let refused = dirs.build(0).await.unwrap_err().to_string();
    assert!(refused.contains("identity-a"), "{refused}");
    assert!(kept.exists());
}
