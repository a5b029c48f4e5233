//! Faults during a catch-up. The late peer converges, and no acknowledged write is lost.
//!
//! To inject a fault in the middle of a catch-up on any machine, the late peer is a
//! [`ScriptedPeer`] that blocks there until the test releases it.

use std::time::Duration;

use crate::{
    catch_up::{assert_replicated, write_through},
    common::{
        assert_equal, groups, preload, report_bytes, served, soon, steady, wait_ready_to_serve,
        wait_restored,
    },
    scripted_peer::{Behaviour, HONEST, Lie, ScriptedPeer, Seen},
};
use futures::{StreamExt, future::join_all};
use quorate::{
    GroupEvent, GroupKey, GroupProfile, GroupStatus, Map, Refusal,
    testing::{Cluster, ClusterBuilder},
};
use quorate_tests::rounds;
use tokio::{sync::oneshot, task::JoinHandle, time::timeout};

const ITEMS: u64 = 10_000;

/// A timeout that a busy machine does not reach.
const LONG: Duration = Duration::from_secs(60);

/// The pace of a restore that waits for a provider to take part.
const CHUNK_INTERVAL: Duration = Duration::from_millis(200);

/// Returns a profile with many small snapshot chunks, in which late peers do not vote.
fn small_chunks() -> GroupProfile {
    GroupProfile {
        batch_items: 100,
        voters: 3,
        ..steady()
    }
}

/// Starts a group that holds [`ITEMS`] items, far more than its logs do.
async fn filled(builder: ClusterBuilder, profile: &GroupProfile) -> Cluster {
    let cluster = builder.profile(profile.clone()).start();
    let cluster = soon(cluster).await.unwrap();
    preload(&cluster.peer(0).group.map("n"), ITEMS).await;
    wait_ready_to_serve(groups(&cluster)).await;
    cluster
}

/// Returns a late peer that has chunks from every provider, and has stopped verifying them.
async fn halfway(cluster: &Cluster, profile: &GroupProfile) -> ScriptedPeer {
    let slow = Behaviour {
        verifies: 1,
        ..HONEST
    };
    let late = ScriptedPeer::join(cluster, profile, slow).await;
    let providers = cluster.living().len();
    late.wait_for_event(|event| matches!(event, GroupEvent::RestoreProgress { .. }))
        .await;
    verify_until(&late, |seen| seen.served_by.len() == providers).await;
    late
}

/// Lets `late` verify one chunk after another until `holds` is true. Unverified chunks occupy the
/// window, so a peer that verifies nothing never asks the providers whose offers came last.
async fn verify_until(late: &ScriptedPeer, holds: impl Fn(&Seen) -> bool) {
    for verifies in 1.. {
        if timeout(CHUNK_INTERVAL, late.wait_until(&holds))
            .await
            .is_ok()
        {
            return;
        }
        assert!(
            verifies < ITEMS / 100,
            "the restore needed no other provider"
        );
        late.set_behaviour(Behaviour { verifies, ..HONEST });
    }
}

/// Tasks that write through some peers until they are stopped.
struct Writers {
    stops: Vec<oneshot::Sender<()>>,
    tasks: Vec<JoinHandle<Vec<u64>>>,
}

impl Writers {
    fn start(cluster: &Cluster, peers: &[usize]) -> Self {
        let (stops, tasks) = write_through(cluster, peers);
        Self { stops, tasks }
    }

    /// Lets `late` catch up, stops the writers, and checks that every peer has every write.
    async fn end_with(self, cluster: &Cluster, late: &ScriptedPeer) {
        late.set_behaviour(HONEST);
        late.wait_for_event(|event| matches!(event, GroupEvent::CaughtUp { .. }))
            .await;
        drop(self.stops);
        let written = soon(join_all(self.tasks)).await;
        let written: Vec<u64> = written.into_iter().flat_map(Result::unwrap).collect();
        assert!(!written.is_empty());
        let keys: Vec<u64> = (0..ITEMS).chain(written).collect();
        assert_replicated(cluster, &keys).await;
        late.assert_same_state(cluster).await;
        report_bytes(cluster);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_catch_up_survives_the_crash_of_two_of_five_providers() {
    let profile = GroupProfile {
        voters: 5,
        ..small_chunks()
    };
    let mut cluster = filled(Cluster::builder(5), &profile).await;
    let late = halfway(&cluster, &profile).await;
    let (leader, _) = soon(cluster.leader()).await.unwrap();
    let writers = Writers::start(&cluster, &[leader]);
    for doomed in [(leader + 1) % 5, (leader + 2) % 5] {
        cluster.kill(doomed);
    }
    writers.end_with(&cluster, &late).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn replies_that_arrive_after_every_timeout_are_ignored() {
    let profile = GroupProfile {
        snapshot_ttl: Duration::from_secs(1),
        request_timeout: Duration::from_millis(500),
        fetch_timeout: Duration::from_millis(500),
        ..small_chunks()
    };
    let mut cluster = filled(Cluster::builder(3), &profile).await;
    let late = halfway(&cluster, &profile).await;
    let (leader, _) = soon(cluster.leader()).await.unwrap();
    let hung = (leader + 1) % 3;
    cluster.pause(hung).await;
    let writers = Writers::start(&cluster, &[leader]);
    // The paused peer gets no request if it is in backoff, so another reply is delayed too.
    late.set_behaviour(Behaviour {
        delays_chunk: true,
        ..HONEST
    });
    late.wait_for_event(|event| matches!(event, GroupEvent::CaughtUp { .. }))
        .await;
    // Wait until the snapshot has expired, which outlasts every request to the paused peer.
    let forgotten = |status: &GroupStatus| status.snapshots.is_empty();
    let others = cluster.peer(leader).group.when().holds(forgotten);
    soon(others).await.unwrap();
    cluster.resume(hung);
    late.set_behaviour(HONEST);
    late.wait_until(|seen| seen.marks.contains("session.answer_without_session"))
        .await;
    writers.end_with(&cluster, &late).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_catch_up_continues_from_a_newer_snapshot_when_all_snapshots_expire() {
    let profile = GroupProfile {
        snapshot_ttl: Duration::from_secs(1),
        request_timeout: Duration::from_secs(2),
        fetch_timeout: Duration::from_secs(2),
        ..small_chunks()
    };
    let cluster = filled(Cluster::builder(3), &profile).await;
    let late = halfway(&cluster, &profile).await;
    for i in 0..3 {
        let forgotten = |status: &GroupStatus| status.snapshots.is_empty();
        let group = &cluster.peer(i).group;
        soon(group.when().holds(forgotten)).await.unwrap();
    }
    let writers = Writers::start(&cluster, &[0, 1, 2]);
    writers.end_with(&cluster, &late).await;
    let seen = late.wait_until(|_| true).await;
    let restores = seen.events.iter().filter_map(|event| match event {
        GroupEvent::RestoreStarted { anchor, .. } => Some(*anchor),
        _ => None,
    });
    assert!(restores.collect::<Vec<_>>().is_sorted_by(|a, b| a < b));
    assert!(seen.marks.contains("session.no_source_remains"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_leadership_transfers_do_not_restart_a_catch_up() {
    let profile = small_chunks();
    let cluster = filled(Cluster::builder(3), &profile).await;
    let late = halfway(&cluster, &profile).await;
    let writers = Writers::start(&cluster, &[0, 1, 2]);
    for _ in 0..3 {
        let (leader, _) = soon(cluster.leader()).await.unwrap();
        let next = cluster.peer((leader + 1) % 3).net.peer();
        let request = cluster.peer(leader).group.transfer_leader(Some(next));
        soon(request.timeout(LONG)).await.unwrap();
        late.wait_until(|seen| {
            seen.leader
                .is_some_and(|it| it != cluster.peer(leader).net.peer())
        })
        .await;
    }
    writers.end_with(&cluster, &late).await;
    let seen = late.wait_until(|_| true).await;
    let started = |event: &&GroupEvent| matches!(event, GroupEvent::RestoreStarted { .. });
    assert_eq!(seen.events.iter().filter(started).count(), 1);
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn ten_late_peers_at_once_all_catch_up() {
    let profile = GroupProfile {
        batch_items: 500,
        ..small_chunks()
    };
    let mut cluster = filled(Cluster::builder(3).memory(), &profile).await;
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
    assert_replicated(&cluster, &keys).await;
    report_bytes(&cluster);
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn late_peers_serve_chunks_to_each_other() {
    // Requests within one heartbeat share a marker.
    let profile = GroupProfile {
        heartbeat: Duration::from_secs(1),
        election_min: Duration::from_secs(5),
        election_max: Duration::from_secs(10),
        serve_rate: Some(110_000),
        batch_items: 500,
        voters: 1,
        ..small_chunks()
    };
    let mut cluster = filled(Cluster::builder(1).memory(), &profile).await;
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

/// Pipelines writes until it is stopped, and returns the acknowledged keys.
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
    let mut cluster = filled(Cluster::builder(3), &small_chunks()).await;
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
    assert_replicated(&cluster, &keys).await;
    report_bytes(&cluster);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_restore_rejects_damaged_and_truncated_chunks() {
    assert_restores_despite([Lie::Damaged, Lie::CutShort]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_restore_rejects_a_wrong_chunk_and_a_wrong_anchor() {
    assert_restores_despite([Lie::OtherChunk, Lie::OtherAnchor]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_restore_rejects_garbage_and_unrequested_chunks() {
    assert_restores_despite([Lie::Garbage, Lie::Stray]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_restore_survives_short_replies_and_a_wrong_digest() {
    assert_restores_despite([Lie::OneItem, Lie::OtherDigest]).await;
}

/// Restores one late peer for each of `lies`, which one of four providers tells.
async fn assert_restores_despite(lies: [Lie; 2]) {
    let profile = GroupProfile {
        snapshot_ttl: Duration::from_secs(1),
        request_timeout: Duration::from_secs(2),
        fetch_timeout: Duration::from_secs(2),
        ..small_chunks()
    };
    let cluster = filled(Cluster::builder(3), &profile).await;
    let liar = ScriptedPeer::join(&cluster, &profile, HONEST).await;
    let id = liar.peer();
    liar.wait_for_event(|event| matches!(event, GroupEvent::CaughtUp { .. }))
        .await;
    for lie in lies {
        liar.set_behaviour(Behaviour {
            lie: Some(lie),
            ..HONEST
        });
        // The late peer must not share an earlier snapshot, which the liar may not have cut.
        for i in 0..3 {
            let forgotten = |status: &GroupStatus| status.snapshots.is_empty();
            let group = &cluster.peer(i).group;
            soon(group.when().holds(forgotten)).await.unwrap();
        }
        let waits = Behaviour {
            verifies: 0,
            ..HONEST
        };
        let late = ScriptedPeer::join(&cluster, &profile, waits).await;
        let diverged =
            |event: &GroupEvent| matches!(event, GroupEvent::Diverged { peer, .. } if *peer == id);
        if lie == Lie::OtherDigest {
            late.wait_until(|seen| seen.events.iter().any(diverged))
                .await;
        } else {
            println!("the liar sends {lie:?}");
            verify_until(&late, |seen| seen.served_by.contains(&id)).await;
        }
        late.set_behaviour(HONEST);
        let seen = late
            .wait_for_event(|event| matches!(event, GroupEvent::CaughtUp { .. }))
            .await;
        late.assert_same_state(&cluster).await;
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
#[ignore = "slow"]
async fn a_peer_that_stops_reading_during_a_catch_up_causes_no_election() {
    // Neither the unresponsive peer nor a busy machine may cause an election.
    let profile = GroupProfile {
        heartbeat: Duration::from_millis(100),
        election_min: Duration::from_secs(2),
        election_max: Duration::from_secs(3),
        // The peer is unresponsive until its snapshot has expired.
        snapshot_ttl: Duration::from_secs(rounds(4, 10)),
        ..small_chunks()
    };
    let cluster = filled(Cluster::builder(3), &profile).await;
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
    late.set_behaviour(Behaviour {
        unresponsive: true,
        ..HONEST
    });
    // Write more than may be in flight to the peer, and outlast its snapshot.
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
#[ignore = "slow"]
async fn a_leader_whose_clock_is_an_hour_off_brings_late_peers_up_to_date() {
    let profile = small_chunks();
    let mut cluster = filled(Cluster::builder(1), &profile).await;
    let mut voters = Vec::new();
    for skew_hours in [-1, 1] {
        voters.push(
            ScriptedPeer::join(
                &cluster,
                &profile,
                Behaviour {
                    skew_hours,
                    ..HONEST
                },
            )
            .await,
        );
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
        voter.assert_same_state(&cluster).await;
    }
}
