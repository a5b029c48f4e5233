//! A lagging peer catches up from the other peers while writes continue.

use std::{
    collections::BTreeSet,
    sync::mpsc::{Receiver, sync_channel},
    time::Duration,
};

use crate::common::{
    assert_equal, fill, groups, peer_in, preload, rendezvous_dir, short_log, soon, steady,
    wait_caught_up, wait_for, wait_ready_to_serve,
};
use futures::{StreamExt, future::join_all};
use quorate::{
    Bootstrap, ChangesError, Cursor, GroupEvent, GroupKey, GroupProfile, Map, PeerId, Read, Since,
    WriteError, testing::Cluster,
};
use tokio::sync::oneshot::{self, error::TryRecvError};

/// Writes consecutive keys until it is stopped, and returns the acknowledged keys.
async fn write_until_stopped(
    map: Map<u64, u64>,
    first: u64,
    mut stop: oneshot::Receiver<()>,
) -> Vec<u64> {
    let mut acknowledged = Vec::new();
    let mut key = first;
    // A paused clock advances only while the writers wait.
    let mut ticks = tokio::time::interval(Duration::from_millis(10));
    while stop.try_recv() == Err(TryRecvError::Empty) {
        ticks.tick().await;
        match soon(map.insert(key, key).timeout(Duration::from_secs(1))).await {
            Ok(_) => acknowledged.push(key),
            Err(WriteError::Closed { .. }) => break,
            // The outcome is unknown, so the key is skipped.
            Err(_) => {}
        }
        key += 1;
        ticks.reset();
    }
    acknowledged
}

/// Starts a writer through each of these peers.
pub(crate) fn write_through(
    cluster: &Cluster,
    peers: &[usize],
) -> (
    Vec<oneshot::Sender<()>>,
    Vec<tokio::task::JoinHandle<Vec<u64>>>,
) {
    let start = |i: &usize| {
        let (stop, stopped) = oneshot::channel();
        let map = cluster.peer(*i).group.map("n");
        let first = (*i as u64 + 1) << 32;
        (stop, tokio::spawn(write_until_stopped(map, first, stopped)))
    };
    peers.iter().map(start).unzip()
}

/// Checks that all running peers have the same state, with every key in `keys`.
pub(crate) async fn assert_replicated(cluster: &Cluster, keys: &[u64]) {
    assert_equal(cluster).await;
    let any = &cluster.peer(cluster.living()[0]).group;
    let snapshot = any.snapshot(Read::Local).await.unwrap();
    for key in keys {
        let value = snapshot.get::<u64, u64>("n", key).unwrap();
        assert_eq!(value, Some(*key));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_late_peer_restores_from_several_while_writes_go_on() {
    let cluster = Cluster::builder(3).profile(steady()).start();
    let mut cluster = soon(cluster).await.unwrap();
    preload(&cluster.peer(0).group.map("n"), 20_000).await;
    wait_ready_to_serve(groups(&cluster)).await;
    let (stops, writers) = write_through(&cluster, &[0, 1, 2]);
    let late = cluster.add().await.unwrap();
    let mut events = cluster.events(late);
    let mut catch_up = cluster.peer(late).group.watch_catch_up();
    let mut feed = cluster
        .peer(late)
        .group
        .map::<u64, u64>("n")
        .changes(Since::Now);
    let mut providers = BTreeSet::<PeerId>::new();
    let anchor = soon(wait_for(&mut events, |event| match event {
        GroupEvent::RestoreProgress { from, .. } => {
            providers.insert(from);
            None
        }
        GroupEvent::Restored { anchor, .. } => Some(anchor),
        _ => None,
    }))
    .await;
    assert!(anchor > Cursor::ZERO);
    assert!(providers.len() > 1, "from {providers:?} only");
    // The late peer never had the entries before the snapshot. A watcher receives the snapshot's
    // items, and then the later changes.
    let lagged = soon(feed.next()).await.unwrap().unwrap_err();
    assert_eq!(lagged, ChangesError::Lagged(anchor));
    let mut brought = BTreeSet::new();
    let next = loop {
        let change = soon(feed.next()).await.unwrap().unwrap();
        if change.cursor > anchor {
            break change;
        }
        assert_eq!((change.cursor, change.value), (anchor, Some(change.key)));
        assert!(brought.insert(change.key), "{} twice", change.key);
    };
    assert!(next.cursor > anchor);
    assert!((0..20_000).all(|key| brought.contains(&key)));
    soon(wait_caught_up(&mut events)).await;
    // A stream that is first read now still reports the end of the catch-up.
    while soon(catch_up.next()).await.unwrap().is_some() {}
    drop(stops);
    let acknowledged = soon(join_all(writers)).await;
    let acknowledged: Vec<u64> = acknowledged.into_iter().flat_map(Result::unwrap).collect();
    assert!(!acknowledged.is_empty());
    let keys: Vec<u64> = (0..20_000).chain(acknowledged).collect();
    assert_replicated(&cluster, &keys).await;
    // The late peer takes writes like any other.
    soon(cluster.peer(late).group.map::<u64, u64>("n").insert(7, 8))
        .await
        .unwrap();
    cluster.close().await;
}

#[tokio::test(start_paused = true)]
async fn late_peers_after_the_first_share_a_snapshot() {
    // The first request gets a marker at once. Later requests within a heartbeat share one marker.
    let profile = GroupProfile {
        heartbeat: Duration::from_secs(1),
        election_min: Duration::from_secs(3),
        election_max: Duration::from_secs(6),
        ..short_log()
    };
    let cluster = Cluster::builder(3).memory().profile(profile).start();
    let mut cluster = soon(cluster).await.unwrap();
    preload(&cluster.peer(0).group.map("n"), 5_000).await;
    // A lagging voter would restore a snapshot instead of cutting one.
    assert_equal(&cluster).await;
    let mut voters = Vec::new();
    for i in 0..3 {
        voters.push(cluster.peer(i).group.events().await.unwrap());
    }
    let mut late = Vec::new();
    for _ in 0..5 {
        let peer = cluster.add().await.unwrap();
        late.push(cluster.events(peer));
    }
    let restored = |event| match event {
        GroupEvent::Restored { anchor, .. } => Some(anchor),
        _ => None,
    };
    let restores = late.iter_mut().map(|events| wait_for(events, restored));
    let mut anchors = soon(join_all(restores)).await;
    anchors.sort_unstable();
    let shared = anchors.windows(2).find(|pair| pair[0] == pair[1]);
    let shared = shared.unwrap_or_else(|| panic!("each has its own: {anchors:?}"))[0];
    for cuts in &mut voters {
        let cut = wait_for(cuts, |event| match event {
            GroupEvent::SnapshotCut { anchor, .. } if anchor >= shared => Some(anchor),
            _ => None,
        });
        assert_eq!(soon(cut).await, shared);
    }
    assert_equal(&cluster).await;
    cluster.close().await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_leader_killed_during_the_catch_up_delays_it_and_loses_nothing() {
    // The rate limit keeps the restore running until the leader is killed.
    let profile = GroupProfile {
        catch_up_rate: Some(250_000),
        ..short_log()
    };
    let cluster = Cluster::builder(5).memory().profile(profile).start();
    let mut cluster = soon(cluster).await.unwrap();
    preload(&cluster.peer(0).group.map("n"), 20_000).await;
    let (stops, writers) = write_through(&cluster, &[0, 1, 2, 3, 4]);
    let late = cluster.add().await.unwrap();
    let mut events = cluster.events(late);
    soon(wait_for(&mut events, |event| {
        matches!(event, GroupEvent::RestoreProgress { .. }).then_some(())
    }))
    .await;
    let (leader, term) = soon(cluster.leader()).await.unwrap();
    assert_ne!(leader, late);
    cluster.kill(leader);
    soon(wait_caught_up(&mut events)).await;
    let (_, next) = soon(cluster.leader()).await.unwrap();
    assert!(next > term);
    drop(stops);
    let acknowledged = soon(join_all(writers)).await;
    let acknowledged: Vec<u64> = acknowledged.into_iter().flat_map(Result::unwrap).collect();
    let keys: Vec<u64> = (0..20_000).chain(acknowledged).collect();
    assert_replicated(&cluster, &keys).await;
}

/// A peer whose thread blocks after the first snapshot chunk, until it is woken. Its driver and its
/// endpoint both stop, as under `SIGSTOP`.
struct Sleeper {
    asleep: Receiver<()>,
    wake: std::sync::mpsc::SyncSender<()>,
    caught_up: Receiver<(Vec<Cursor>, u64)>,
    done: oneshot::Sender<()>,
}

fn start_sleeper(directory: std::path::PathBuf, key: GroupKey, profile: GroupProfile) -> Sleeper {
    let (fell_asleep, asleep) = sync_channel(1);
    let (wake, woken) = sync_channel(1);
    let (tell, caught_up) = sync_channel(1);
    let (done, may_go) = oneshot::channel();
    std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        runtime.block_on(async move {
            let net = quorate::Network::builder("test").rendezvous(directory);
            let net = net.build().await.unwrap();
            let mut events = net.events().await.unwrap();
            let group = net.group(key).profile(profile).open().await.unwrap();
            let mut anchors = Vec::new();
            let mut slept = false;
            soon(wait_for(&mut events, |event| match event {
                GroupEvent::RestoreStarted { anchor, .. } => {
                    anchors.push(anchor);
                    None
                }
                GroupEvent::RestoreProgress { .. } if !slept => {
                    slept = true;
                    fell_asleep.send(()).unwrap();
                    woken.recv().unwrap();
                    None
                }
                GroupEvent::CaughtUp { .. } => Some(()),
                _ => None,
            }))
            .await;
            let len = soon(group.map::<u64, u64>("n").len(Read::Local))
                .await
                .unwrap();
            tell.send((anchors, len)).unwrap();
            may_go.await.unwrap_or_default();
            net.close().await;
        });
    });
    Sleeper {
        asleep,
        wake,
        caught_up,
        done,
    }
}

/// Waits for a message from another thread without blocking the runtime.
async fn receive<T: Send + 'static>(told: Receiver<T>) -> T {
    let wait = tokio::task::spawn_blocking(move || told.recv_timeout(Duration::from_secs(60)));
    wait.await.unwrap().expect("the other thread sends")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn when_all_snapshots_expire_the_late_peer_asks_again() {
    let directory = rendezvous_dir();
    let key = GroupKey::named("expiring");
    let profile = GroupProfile {
        snapshot_ttl: Duration::from_millis(400),
        batch_items: 100,
        ..steady()
    };
    let voters = (0..3).map(|_| {
        peer_in(
            directory.path(),
            key.clone(),
            Bootstrap::Expect(3),
            profile.clone(),
        )
    });
    let voters = join_all(voters).await;
    let map = voters[0].1.map::<u64, u64>("n");
    soon(voters[0].1.when().leader_elected()).await.unwrap();
    preload(&map, 30_000).await;
    wait_ready_to_serve(voters.iter().map(|(_, group)| group).collect()).await;
    let mut watched = Vec::new();
    for (_, group) in &voters {
        watched.push(group.events().await.unwrap());
    }
    let sleeper = start_sleeper(directory.path().to_owned(), key, profile);
    receive(sleeper.asleep).await;
    // Wait until the snapshots of every voter have expired.
    for events in &mut watched {
        let mut open = BTreeSet::new();
        soon(wait_for(events, |event| match event {
            GroupEvent::SnapshotCut { anchor, .. } => {
                open.insert(anchor);
                None
            }
            GroupEvent::SnapshotForgotten { anchor } => {
                open.remove(&anchor);
                open.is_empty().then_some(())
            }
            _ => None,
        }))
        .await;
    }
    // The expired snapshot lacks these keys.
    fill(&map, 30_000..30_100).await;
    sleeper.wake.send(()).unwrap();
    let (anchors, len) = receive(sleeper.caught_up).await;
    assert!(anchors.len() > 1, "restored from {anchors:?}");
    assert!(anchors[0] < anchors[1]);
    assert!(len >= 30_000);
    drop(sleeper.done);
    for (net, _) in voters {
        net.close().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_small_gap_is_replayed_from_the_log() {
    let mut cluster = soon(Cluster::memory(3)).await.unwrap();
    fill(&cluster.peer(0).group.map("n"), 0..100).await;
    let late = cluster.add().await.unwrap();
    let mut events = cluster.events(late);
    soon(cluster.peer(late).group.when().caught_up())
        .await
        .unwrap();
    assert_equal(&cluster).await;
    cluster.peer(late).net.close().await;
    while let Some(event) = soon(events.next()).await {
        if let Ok(quorate::Event::Group { event, .. }) = event {
            assert!(
                !matches!(event, GroupEvent::RestoreStarted { .. }),
                "{event:?}"
            );
        }
    }
}
