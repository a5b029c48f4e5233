//! Whatever happens while a peer catches up, it ends with what all the others hold, and nothing
//! acknowledged is lost.
//!
//! Where something is to happen in the middle of a catch-up, the late peer is an insider whose
//! state waits there for the test: so it is the middle, however busy the machine is.

use std::time::Duration;

use crate::{
    catch_up::{assert_held, write_through},
    common::{assert_equal, fill, report_bytes, served, small_reserve, soon, wait_restored},
    insider::{Conduct, HONEST, Insider, Lie, Seen},
};
use futures::{StreamExt, future::join_all};
use quorate::{GroupEvent, GroupKey, GroupProfile, GroupStatus, Map, Refusal, testing::Cluster};
use tokio::{sync::oneshot, task::JoinHandle, time::timeout};

const ITEMS: u64 = 10_000;

/// For something that a busy machine does in its time.
const LONG: Duration = Duration::from_secs(60);

/// The pace of a restore that waits for a provider to take part.
const CHUNK_INTERVAL: Duration = Duration::from_millis(200);

/// Restores come in many small parts, and those who come late do not vote.
fn small_parts() -> GroupProfile {
    GroupProfile {
        batch_items: 100,
        voters: 3,
        ..small_reserve()
    }
}

/// Starts a group that holds [`ITEMS`] items, far more than its logs do.
async fn filled(peers: usize, profile: &GroupProfile) -> Cluster {
    let cluster = Cluster::builder(peers).profile(profile.clone()).start();
    let cluster = soon(cluster).await.unwrap();
    fill(&cluster.peer(0).group.map("n"), 0..ITEMS).await;
    // A founder that is not level yet would restore as well, instead of cutting a snapshot.
    assert_equal(&cluster).await;
    cluster
}

/// Returns a late peer that has a part of the state, and others from every peer of the cluster
/// that it does not look at before it is told to.
async fn halfway(cluster: &Cluster, profile: &GroupProfile) -> Insider {
    let slow = Conduct {
        verifies: 1,
        ..HONEST
    };
    let late = Insider::join(cluster, profile, slow).await;
    let providers = cluster.living().len();
    late.hears(|event| matches!(event, GroupEvent::RestoreProgress { .. }))
        .await;
    verify_until(&late, |seen| seen.served_by.len() == providers).await;
    late
}

/// Lets `late` verify one chunk after another until `holds` is true. Unverified chunks occupy the
/// window, so a peer that verifies nothing never asks the providers whose offers came last.
async fn verify_until(late: &Insider, holds: impl Fn(&Seen) -> bool) {
    for verifies in 1.. {
        if timeout(CHUNK_INTERVAL, late.sees(&holds)).await.is_ok() {
            return;
        }
        assert!(
            verifies < ITEMS / 100,
            "the restore needed no other provider"
        );
        late.conduct(Conduct { verifies, ..HONEST });
    }
}

/// Writes through one peer until it is stopped.
struct Writers {
    stops: Vec<oneshot::Sender<()>>,
    tasks: Vec<JoinHandle<Vec<u64>>>,
}

impl Writers {
    fn start(cluster: &Cluster, peers: &[usize]) -> Self {
        let (stops, tasks) = write_through(cluster, peers);
        Self { stops, tasks }
    }

    /// Lets a late peer catch up while they write, and checks that all is everywhere.
    async fn end_with(self, cluster: &Cluster, late: &Insider) {
        late.conduct(HONEST);
        late.hears(|event| matches!(event, GroupEvent::CaughtUp { .. }))
            .await;
        drop(self.stops);
        let written = soon(join_all(self.tasks)).await;
        let written: Vec<u64> = written.into_iter().flat_map(Result::unwrap).collect();
        assert!(!written.is_empty());
        let keys: Vec<u64> = (0..ITEMS).chain(written).collect();
        assert_held(cluster, &keys).await;
        late.agrees_with(cluster).await;
        report_bytes(cluster);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn of_five_providers_two_may_die_in_one_catch_up() {
    let profile = GroupProfile {
        voters: 5,
        ..small_parts()
    };
    let mut cluster = filled(5, &profile).await;
    let late = halfway(&cluster, &profile).await;
    let (leader, _) = soon(cluster.leader()).await.unwrap();
    let writers = Writers::start(&cluster, &[leader]);
    for doomed in [(leader + 1) % 5, (leader + 2) % 5] {
        cluster.kill(doomed);
    }
    writers.end_with(&cluster, &late).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn answers_that_come_after_every_timeout_harm_nobody() {
    let profile = GroupProfile {
        snapshot_ttl: Duration::from_secs(1),
        request_timeout: Duration::from_millis(500),
        fetch_timeout: Duration::from_millis(500),
        ..small_parts()
    };
    let mut cluster = filled(3, &profile).await;
    let late = halfway(&cluster, &profile).await;
    let (leader, _) = soon(cluster.leader()).await.unwrap();
    let hung = (leader + 1) % 3;
    cluster.pause(hung).await;
    let writers = Writers::start(&cluster, &[leader]);
    late.conduct(HONEST);
    late.hears(|event| matches!(event, GroupEvent::CaughtUp { .. }))
        .await;
    // Nobody would wait for it any more.
    let forgotten = |status: &GroupStatus| status.snapshots.is_empty();
    let others = cluster.peer(leader).group.when().holds(forgotten);
    soon(others).await.unwrap();
    cluster.resume(hung);
    late.sees(|seen| seen.marks.contains("session.answer_without_session"))
        .await;
    writers.end_with(&cluster, &late).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn when_all_snapshots_expire_at_once_the_rest_is_of_a_newer_one() {
    let profile = GroupProfile {
        snapshot_ttl: Duration::from_secs(1),
        ..small_parts()
    };
    let cluster = filled(3, &profile).await;
    let late = halfway(&cluster, &profile).await;
    for i in 0..3 {
        let forgotten = |status: &GroupStatus| status.snapshots.is_empty();
        let group = &cluster.peer(i).group;
        soon(group.when().holds(forgotten)).await.unwrap();
    }
    let writers = Writers::start(&cluster, &[0, 1, 2]);
    writers.end_with(&cluster, &late).await;
    let seen = late.sees(|_| true).await;
    let restores = seen.events.iter().filter_map(|event| match event {
        GroupEvent::RestoreStarted { anchor, .. } => Some(*anchor),
        _ => None,
    });
    assert!(restores.collect::<Vec<_>>().is_sorted_by(|a, b| a < b));
    assert!(seen.marks.contains("session.no_source_remains"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_changes_of_the_leader_cost_a_catch_up_nothing_that_it_has() {
    let profile = small_parts();
    let cluster = filled(3, &profile).await;
    let late = halfway(&cluster, &profile).await;
    let writers = Writers::start(&cluster, &[0, 1, 2]);
    for _ in 0..3 {
        let (leader, _) = soon(cluster.leader()).await.unwrap();
        let next = cluster.peer((leader + 1) % 3).net.peer();
        let request = cluster.peer(leader).group.transfer_leader(Some(next));
        soon(request.timeout(LONG)).await.unwrap();
        late.sees(|seen| {
            seen.leader
                .is_some_and(|it| it != cluster.peer(leader).net.peer())
        })
        .await;
    }
    writers.end_with(&cluster, &late).await;
    let seen = late.sees(|_| true).await;
    let started = |event: &&GroupEvent| matches!(event, GroupEvent::RestoreStarted { .. });
    assert_eq!(seen.events.iter().filter(started).count(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ten_late_peers_at_once_all_catch_up() {
    let profile = small_parts();
    let mut cluster = filled(3, &profile).await;
    let writers = write_through(&cluster, &[0]);
    let mut late = Vec::new();
    for _ in 0..10 {
        late.push(cluster.add().await.unwrap());
    }
    for i in late {
        soon(cluster.caught_up(i)).await.unwrap();
    }
    drop(writers.0);
    let written = soon(join_all(writers.1)).await.swap_remove(0).unwrap();
    let keys: Vec<u64> = (0..ITEMS).chain(written).collect();
    assert_held(&cluster, &keys).await;
    report_bytes(&cluster);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn late_peers_take_work_off_the_only_member() {
    // Whoever asks within one heartbeat shares a marker.
    let profile = GroupProfile {
        heartbeat: Duration::from_secs(1),
        election_min: Duration::from_secs(5),
        election_max: Duration::from_secs(10),
        serve_rate: Some(110_000),
        voters: 1,
        ..small_parts()
    };
    let mut cluster = filled(1, &profile).await;
    for _ in 0..10 {
        cluster.add().await.unwrap();
    }
    for i in 1..=10 {
        soon(cluster.caught_up(i)).await.unwrap();
    }
    assert_equal(&cluster).await;
    report_bytes(&cluster);
    let by_the_late: u64 = (1..=10).map(|i| served(&cluster.peer(i).net)).sum();
    assert!(by_the_late > cluster.peer(0).group.status().bytes);
}

/// Writes as much as a peer takes, until it is stopped; returns what was acknowledged.
async fn flood(map: Map<u64, u64>, first: u64, mut stop: oneshot::Receiver<()>) -> Vec<u64> {
    let writes = futures::stream::iter(first..).map(|key| {
        let write = map.insert(key, key).timeout(LONG);
        async move { write.await.is_ok().then_some(key) }
    });
    let mut written = Vec::new();
    let mut writes = writes.buffer_unordered(256);
    loop {
        tokio::select! {
            done = writes.next() => written.extend(done.flatten()),
            _ = &mut stop => return written,
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_late_peer_catches_up_with_a_flood_of_writes() {
    let mut cluster = filled(3, &small_parts()).await;
    let (stops, floods): (Vec<_>, Vec<_>) = (0..3)
        .map(|i| {
            let (stop, stopped) = oneshot::channel();
            let map = cluster.peer(i).group.map("n");
            (
                stop,
                tokio::spawn(flood(map, (i as u64 + 1) << 32, stopped)),
            )
        })
        .unzip();
    let late = cluster.add().await.unwrap();
    let mut events = cluster.events(late);
    wait_restored(&mut events).await;
    drop(stops);
    let written = soon(join_all(floods)).await;
    let written = written.into_iter().flat_map(Result::unwrap);
    let keys: Vec<u64> = (0..ITEMS).chain(written).collect();
    assert!(keys.len() as u64 > ITEMS + 1_000);
    assert_held(&cluster, &keys).await;
    report_bytes(&cluster);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn whatever_a_provider_sends_instead_the_state_is_the_right_one() {
    let profile = GroupProfile {
        snapshot_ttl: Duration::from_secs(1),
        ..small_parts()
    };
    let cluster = filled(3, &profile).await;
    let liar = Insider::join(&cluster, &profile, HONEST).await;
    let id = liar.peer();
    liar.hears(|event| matches!(event, GroupEvent::CaughtUp { .. }))
        .await;
    for lie in [
        Lie::OtherChunk,
        Lie::Damaged,
        Lie::CutShort,
        Lie::Garbage,
        Lie::OtherAnchor,
        Lie::Stray,
        Lie::Scant,
        Lie::OtherDigest,
    ] {
        liar.conduct(Conduct {
            lie: Some(lie),
            ..HONEST
        });
        // The late peer must not share an earlier snapshot, which the liar may not have cut.
        for i in 0..3 {
            let forgotten = |status: &GroupStatus| status.snapshots.is_empty();
            let group = &cluster.peer(i).group;
            soon(group.when().holds(forgotten)).await.unwrap();
        }
        let waits = Conduct {
            verifies: 0,
            ..HONEST
        };
        let late = Insider::join(&cluster, &profile, waits).await;
        let diverged =
            |event: &GroupEvent| matches!(event, GroupEvent::Diverged { peer, .. } if *peer == id);
        if lie == Lie::OtherDigest {
            late.sees(|seen| seen.events.iter().any(diverged)).await;
        } else {
            eprintln!("the liar sends {lie:?}");
            verify_until(&late, |seen| seen.served_by.contains(&id)).await;
        }
        late.conduct(HONEST);
        let seen = late
            .hears(|event| matches!(event, GroupEvent::CaughtUp { .. }))
            .await;
        late.agrees_with(&cluster).await;
        let named = seen.events.contains(&GroupEvent::ProviderSetAside {
            peer: id,
            reason: Refusal::WrongChunk,
        });
        let wrong = [Lie::OtherChunk, Lie::Damaged, Lie::CutShort, Lie::Garbage];
        assert_eq!(named, wrong.contains(&lie), "{lie:?}");
        let dropped = seen.marks.contains("session.stray_chunk");
        let stray = [Lie::OtherAnchor, Lie::Stray].contains(&lie);
        assert!(dropped || !stray, "{lie:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_reads_nothing_in_mid_catch_up_disturbs_no_group() {
    // A deaf peer must not cause an election; a busy machine must not either.
    let profile = GroupProfile {
        heartbeat: Duration::from_millis(100),
        election_min: Duration::from_millis(1_000),
        election_max: Duration::from_millis(2_000),
        // It is deaf until its snapshot has expired.
        snapshot_ttl: Duration::from_secs(10),
        ..small_parts()
    };
    let cluster = filled(3, &profile).await;
    let other = GroupKey::named("other");
    let others = (0..3).map(|i| {
        let group = cluster.peer(i).net.group(other.clone());
        group
            .bootstrap(quorate::Bootstrap::Expect(3))
            .profile(profile.clone())
            .open()
    });
    let others: Vec<_> = soon(join_all(others)).await;
    let others: Vec<_> = others.into_iter().map(Result::unwrap).collect();
    soon(others[0].when().leader_elected()).await.unwrap();
    let led = others[0].status();
    let term = soon(cluster.leader()).await.unwrap();
    let late = halfway(&cluster, &profile).await;
    late.conduct(Conduct {
        deaf: true,
        ..HONEST
    });
    // More than may be on the way to it, and for longer than any timeout.
    let writers = Writers::start(&cluster, &[0, 1, 2]);
    let large = cluster.peer(0).group.map::<u64, String>("large");
    for key in 0..40 {
        soon(large.insert(key, "v".repeat(256 << 10)).timeout(LONG))
            .await
            .unwrap();
        soon(others[0].map("n").insert(key, key).timeout(LONG))
            .await
            .unwrap();
    }
    let forgotten = |status: &GroupStatus| status.snapshots.is_empty();
    let group = &cluster.peer(0).group;
    soon(group.when().holds(forgotten)).await.unwrap();
    assert_eq!(soon(cluster.leader()).await.unwrap(), term);
    let still = others[0].status();
    assert_eq!((still.leader, still.term), (led.leader, led.term));
    writers.end_with(&cluster, &late).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_clock_is_an_hour_off_brings_late_peers_up_to_date() {
    let profile = small_parts();
    let mut cluster = filled(1, &profile).await;
    let mut voters = Vec::new();
    for ahead in [-1, 1] {
        voters.push(Insider::join(&cluster, &profile, Conduct { ahead, ..HONEST }).await);
    }
    let group = cluster.peer(0).group.clone();
    soon(group.when().voters(3)).await.unwrap();
    for leader in &voters {
        let request = group.transfer_leader(Some(leader.peer()));
        soon(request.timeout(LONG)).await.unwrap();
        let late = cluster.add().await.unwrap();
        let mut events = cluster.events(late);
        wait_restored(&mut events).await;
        let led_by = cluster.peer(late).group.status().leader;
        assert_eq!(led_by.map(|it| it.peer), Some(leader.peer()));
    }
    for voter in &voters {
        voter.agrees_with(&cluster).await;
    }
}
