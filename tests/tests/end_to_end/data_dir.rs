//! Peers with data directories: what they acknowledged survives them, and they come back as
//! themselves.

use std::{
    fs,
    path::{Path, PathBuf},
};

use crate::common::{PATIENCE, fill, meeting_place, soon};
use quorate::{
    Bootstrap, BuildError, CheckpointPolicy, Group, GroupBuilder, GroupKey, GroupStatus,
    Incarnation, Network, PeerId, Read, StallReason,
    data_dir::{self, DataDirError, Held},
};
use tempfile::TempDir;

/// Three data directories and a place where their peers meet.
pub(crate) struct Ground {
    meeting: TempDir,
    data: TempDir,
    /// When they keep their states, unless as by default.
    policy: Option<CheckpointPolicy>,
}

pub(crate) struct Running {
    pub(crate) net: Network,
    pub(crate) group: Group,
}

impl Ground {
    fn new() -> Self {
        Self {
            meeting: meeting_place(),
            data: tempfile::tempdir().unwrap(),
            policy: None,
        }
    }

    /// Peers that keep their states each time that so many entries were applied.
    pub(crate) fn keeping(entries: u64) -> Self {
        let policy = CheckpointPolicy {
            entries: Some(entries),
            ..CheckpointPolicy::default()
        };
        Self {
            policy: Some(policy),
            ..Self::new()
        }
    }

    pub(crate) fn directory(&self, nth: usize) -> PathBuf {
        self.data.path().join(nth.to_string())
    }

    async fn build(&self, nth: usize) -> Result<Network, BuildError> {
        Network::builder("test")
            .rendezvous(self.meeting.path())
            .data_dir(self.directory(nth))
            // A machine that is busy with other tests is no reason to give up.
            .timeout(PATIENCE)
            .build()
            .await
    }

    pub(crate) async fn start(&self, nth: usize) -> Running {
        self.start_with(nth, |group| group).await
    }

    /// Starts a peer whose group is set up as `with` says.
    pub(crate) async fn start_with(
        &self,
        nth: usize,
        with: impl FnOnce(GroupBuilder) -> GroupBuilder,
    ) -> Running {
        // The disk of whoever used the directory before may still do what it was asked for.
        let net = soon(async {
            loop {
                match self.build(nth).await {
                    Err(BuildError::DataDir(DataDirError::Locked { .. })) => {}
                    built => break built.unwrap(),
                }
            }
        });
        let net = net.await;
        let mut group = net
            .group(GroupKey::named("durable"))
            .bootstrap(Bootstrap::Expect(3));
        if let Some(policy) = self.policy {
            // Hardly more log than the checkpoints leave.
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

    /// Holds the directory of a peer that was dropped, once its disk has done what it was asked
    /// for.
    pub(crate) async fn hold(&self, nth: usize) -> Held {
        let directory = self.directory(nth);
        let held = soon(async {
            loop {
                match data_dir::hold(&directory) {
                    Err(DataDirError::Locked { .. }) => tokio::task::yield_now().await,
                    held => break held.unwrap(),
                }
            }
        });
        held.await
    }
}

impl Running {
    fn peer(&self) -> PeerId {
        self.net.peer()
    }

    fn life(&self) -> Incarnation {
        self.net.recovery().unwrap().incarnation
    }

    pub(crate) async fn len(&self) -> u64 {
        let map = self.group.map::<u64, u64>("n");
        soon(map.len(Read::Linearizable)).await.unwrap()
    }
}

/// The files of a directory's log that begin with `prefix`, the newest last.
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
async fn what_was_acknowledged_survives_the_death_of_all_at_once() {
    let ground = Ground::new();
    let mut total = 0;
    let mut ids: Option<Vec<(PeerId, Incarnation)>> = None;
    for round in 0..3 {
        let peers = ground.start_all().await;
        let now: Vec<_> = peers
            .iter()
            .map(|peer| (peer.peer(), peer.life()))
            .collect();
        let before = ids.get_or_insert_with(|| now.clone());
        assert_eq!(*before, now, "they come back as themselves");
        assert_eq!(peers[round].len().await, total);
        fill(&peers[round].group.map("n"), total..total + 500).await;
        total += 500;
        // Nobody says goodbye.
        drop(peers);
    }
    let peers = ground.start_all().await;
    assert_eq!(peers[1].len().await, total);
    for peer in &peers {
        assert!(!peer.net.recovery().unwrap().fresh);
        soon(peer.net.close()).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_graceful_stop_keeps_the_membership_and_transfers_leadership() {
    let ground = Ground::new();
    let mut peers = ground.start_all().await;
    fill(&peers[0].group.map("n"), 0..300).await;
    let leader = soon(peers[0].group.when().leader_elected()).await.unwrap();
    let leader = leader.peer;
    let at = peers.iter().position(|peer| peer.peer() == leader).unwrap();
    let gone = peers.remove(at);
    let life = gone.life();
    soon(gone.net.close()).await;
    drop(gone);
    fill(&peers[0].group.map("n"), 300..400).await;
    let status = peers[0].group.status();
    assert!(status.configuration.is_voter(quorate::Member {
        peer: leader,
        incarnation: life
    }));
    let back = ground.start(at).await;
    assert_eq!((back.peer(), back.life()), (leader, life));
    let report = back.net.recovery().unwrap();
    assert!(
        report.torn.is_none() && report.damage.is_empty(),
        "{report:?}"
    );
    assert!(report.entries >= 300, "{report:?}");
    assert_eq!(back.len().await, 400);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_torn_tail_is_cut_and_damage_is_fetched_from_the_others() {
    let ground = Ground::new();
    let peers = ground.start_all().await;
    fill(&peers[0].group.map("n"), 0..1_000).await;
    for peer in &peers {
        soon(peer.net.close()).await;
    }
    drop(peers);
    for nth in 0..3 {
        drop(ground.hold(nth).await);
    }
    // One peer lost the end of what it was writing; another one has a bit flipped below its seal.
    let torn = files(&ground.directory(1), "log-").pop().unwrap();
    let mut bytes = fs::read(&torn).unwrap();
    bytes.extend_from_slice(&bytes.clone()[40..100]);
    fs::write(&torn, bytes).unwrap();
    let damaged = files(&ground.directory(2), "log-").remove(0);
    let mut bytes = fs::read(&damaged).unwrap();
    // What is written; behind it there is room in zeros.
    let whole = data_dir::inspect(&ground.directory(2)).unwrap().log;
    bytes[whole.segments[0].bytes as usize / 2] ^= 1;
    fs::write(&damaged, bytes).unwrap();
    let bad_copy = files(&ground.directory(0), "superblock-a").remove(0);
    fs::write(&bad_copy, "nothing of a superblock").unwrap();

    let inspected = data_dir::inspect(&ground.directory(2)).unwrap();
    assert!(inspected.is_damaged() && inspected.log.damage[0].index.is_some());
    let inspected = data_dir::inspect(&ground.directory(1)).unwrap();
    assert!(!inspected.is_damaged() && inspected.log.torn.is_some());
    let inspected = data_dir::inspect(&ground.directory(0)).unwrap();
    assert!(!inspected.is_damaged() && inspected.log.bad_copies == 1);

    let peers = ground.start_all().await;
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
    let ground = Ground::new();
    let peers = ground.start_all().await;
    fill(&peers[0].group.map("n"), 0..200).await;
    let life = peers[2].life();
    drop(peers);
    drop(ground.hold(2).await);
    for path in files(&ground.directory(2), "superblock-") {
        fs::write(path, "gone").unwrap();
    }
    let peers = ground.start_all().await;
    let report = peers[2].net.recovery().unwrap();
    assert!(report.ended && report.incarnation != life, "{report:?}");
    assert_eq!(peers[2].len().await, 200);
    soon(peers[2].group.when().voter()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sole_peer_that_lost_both_superblocks_says_why_it_does_not_bootstrap() {
    let ground = Ground::new();
    let alone = |group: GroupBuilder| group.bootstrap(Bootstrap::Alone);
    let peer = ground.start_with(0, alone).await;
    fill(&peer.group.map("n"), 0..20).await;
    drop(peer);
    drop(ground.hold(0).await);
    for path in files(&ground.directory(0), "superblock-") {
        fs::write(path, "gone").unwrap();
    }
    let peer = ground.start_with(0, alone).await;
    let told = peer.group.when().holds(|status| {
        let still = status.stall();
        still.is_some_and(|still| still.cause == StallReason::EarlierLifeOver)
    });
    soon(told).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_whose_peers_are_all_stopped_is_not_founded_once_more_but_joined() {
    let ground = Ground::new();
    let by_itself = |group: GroupBuilder| group.bootstrap(Bootstrap::Auto { locked: true });
    let first = ground.start_with(0, by_itself).await;
    fill(&first.group.map("n"), 0..20).await;
    soon(first.net.close()).await;
    drop(first);

    let second = ground.start_with(1, by_itself).await;
    let waits = |status: &GroupStatus| match status.stall()?.cause {
        StallReason::HistoryElsewhere { directory } => Some(directory),
        _ => None,
    };
    let when = second.group.when();
    let told = when.holds(move |status| status.genesis.is_some() || waits(status).is_some());
    let status = soon(told).await.unwrap();
    assert_eq!(status.genesis, None, "founded once more");
    assert_eq!(waits(&status), Some(ground.directory(0)));

    let first = ground.start_with(0, by_itself).await;
    assert_eq!(second.len().await, 20);
    let genesis = |peer: &Running| peer.group.status().genesis;
    assert_eq!(genesis(&first), genesis(&second));
    assert_eq!(second.group.status().elsewhere, None);
    fill(&second.group.map("n"), 20..30).await;
    assert_eq!(first.len().await, 30);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_that_its_last_peer_has_left_or_whose_directory_was_moved_is_founded_anew() {
    let ground = Ground::new();
    let by_itself = |group: GroupBuilder| group.bootstrap(Bootstrap::Auto { locked: true });
    let first = ground
        .start_with(0, |group| group.bootstrap(Bootstrap::Alone))
        .await;
    fill(&first.group.map("n"), 0..20).await;
    soon(first.group.leave(true)).await.unwrap();
    soon(first.net.close()).await;
    drop(first);

    let second = ground.start_with(1, by_itself).await;
    assert_eq!(second.len().await, 0);
    soon(second.net.close()).await;
    drop(second);
    drop(ground.hold(1).await);
    fs::rename(ground.directory(1), ground.directory(9)).unwrap();

    let third = ground.start_with(2, by_itself).await;
    assert_eq!(third.len().await, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn directories_that_are_not_this_peers_are_refused_and_left_as_they_are() {
    let ground = Ground::new();
    let refusal = |built: Result<Network, BuildError>| match built {
        Err(BuildError::DataDir(error)) => error,
        other => panic!("{other:?}"),
    };
    let first = soon(ground.build(0)).await.unwrap();
    let error = refusal(soon(ground.build(0)).await);
    let pid = Some(std::process::id());
    assert!(
        matches!(error, DataDirError::Locked { holder, .. } if holder == pid),
        "{error}"
    );
    soon(first.close()).await;
    drop(first);

    let other = Network::builder("another").without_rendezvous();
    let other = other.data_dir(ground.directory(0)).build().await;
    let error = refusal(other);
    assert!(
        error
            .to_string()
            .contains("belongs to network \"test\", not to \"another\"")
    );

    let other = Network::builder("test")
        .without_rendezvous()
        .secret_key([9; 32]);
    let error = refusal(other.data_dir(ground.directory(0)).build().await);
    assert!(matches!(error, DataDirError::OtherPeer { .. }), "{error}");

    // Neither for a file that happens to be called as one of ours.
    fs::create_dir(ground.directory(1)).unwrap();
    fs::write(ground.directory(1).join("lock"), "mine").unwrap();
    let mine = ground.directory(1).join("thesis.txt");
    fs::write(&mine, "mine").unwrap();
    let error = refusal(soon(ground.build(1)).await);
    assert!(matches!(error, DataDirError::Foreign { .. }), "{error}");
    assert_eq!(fs::read_dir(ground.directory(1)).unwrap().count(), 2);
    let lock = fs::read_to_string(ground.directory(1).join("lock")).unwrap();
    assert_eq!(lock, "mine");

    let begun = soon(ground.build(2)).await.unwrap();
    soon(begun.close()).await;
    let log = ground.directory(2).join("log");
    fs::rename(&log, ground.directory(2).join("elsewhere")).unwrap();
    let error = refusal(soon(ground.build(2)).await);
    assert!(error.to_string().contains("the log is missing"), "{error}");
    fs::rename(ground.directory(2).join("elsewhere"), &log).unwrap();
    for name in ["identity-a", "identity-b"] {
        fs::remove_file(ground.directory(2).join(name)).unwrap();
    }
    let error = refusal(soon(ground.build(2)).await);
    assert!(matches!(error, DataDirError::Damaged { .. }), "{error}");
    assert_eq!(files(&ground.directory(2), "superblock-").len(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_directory_that_a_crash_left_half_made_is_begun_again() {
    let ground = Ground::new();
    let whole = soon(ground.build(0)).await.unwrap();
    let peer = whole.peer();
    soon(whole.close()).await;
    drop(whole);
    // As a crash leaves it: before anything, with a lock, with an identity, with an empty log, and
    // with half of the first superblock.
    let copy = |nth: usize, names: &[&str]| {
        fs::create_dir(ground.directory(nth)).unwrap();
        for name in names {
            let (from, to) = (
                ground.directory(0).join(name),
                ground.directory(nth).join(name),
            );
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
    fs::write(ground.directory(5).join("log/superblock-a"), "quors").unwrap();
    fs::write(ground.directory(5).join("log/superblock-b"), "").unwrap();
    for nth in 1..6 {
        let net = soon(ground.build(nth)).await.unwrap();
        assert!(net.recovery().unwrap().fresh, "{nth}");
        assert_eq!(net.peer() == peer, nth >= 4);
        soon(net.close()).await;
        drop(net);
        let again = soon(ground.build(nth)).await.unwrap();
        assert!(!again.recovery().unwrap().fresh, "{nth}");
        soon(again.close()).await;
    }
}

#[tokio::test]
async fn checkpoints_without_the_identity_of_their_peer_are_not_taken_for_a_new_directory() {
    let ground = Ground::new();
    let kept = ground
        .directory(0)
        .join("checkpoints")
        .join("0a".repeat(16));
    fs::create_dir_all(&kept).unwrap();
    let refused = ground.build(0).await.unwrap_err().to_string();
    assert!(refused.contains("identity-a"), "{refused}");
    assert!(kept.exists());
}
