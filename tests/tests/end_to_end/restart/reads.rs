//! A local read never denies an acknowledged write because its peer has just started.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use futures::{StreamExt as _, TryStreamExt as _};
use quorate::{
    ApplyContext, Bootstrap, Cursor, GroupKey, Network, Read, ReadError, StateMachine, View,
};

use crate::{
    common::{
        PATIENCE,
        bank::{Ask, Bank},
        fill, soon,
    },
    data_dir::{Directories, Running},
};

/// The deadline of reads that can only fail.
const BRIEF: Duration = Duration::from_millis(50);

/// Writes a value through the first peer, which then serves it locally.
async fn write(peers: &[Running], value: u64) {
    let map = peers[0].group.map::<u64, u64>("n");
    let done = soon(map.insert(1, value)).await.unwrap();
    soon(peers[0].group.when().applied(done.cursor))
        .await
        .unwrap();
    assert_eq!(soon(map.get(&1, Read::Local)).await, Ok(Some(value)));
}

async fn assert_does_not_know(peer: &Running) {
    let map = peer.group.map::<u64, u64>("n");
    let get = soon(map.get(&1, Read::Local).timeout(BRIEF)).await;
    assert_eq!(get, Err(ReadError::NotCaughtUp));
    let len = soon(map.len(Read::Local).timeout(BRIEF)).await;
    assert_eq!(len, Err(ReadError::NotCaughtUp));
    let snapshot = soon(peer.group.snapshot(Read::Local).timeout(BRIEF)).await;
    assert_eq!(snapshot.unwrap_err(), ReadError::NotCaughtUp);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restart_without_a_quorum_does_not_deny_an_acknowledged_key() {
    let dirs = Directories::checkpoint_every(1_000_000);
    let peers = dirs.start_all().await;
    write(&peers, 7).await;
    drop(peers);

    let alone = dirs.start(0).await;
    assert_does_not_know(&alone).await;
    let map = alone.group.map::<u64, u64>("n");
    let linearizable = soon(map.get(&1, Read::Linearizable).timeout(BRIEF)).await;
    assert_eq!(linearizable, Err(ReadError::Unavailable));

    // A read that is already waiting gets the value once a quorum is back.
    let (read, _other) = tokio::join!(soon(map.get(&1, Read::Local)), dirs.start(1));
    assert_eq!(read, Ok(Some(7)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restart_does_not_serve_the_older_value_of_a_checkpoint() {
    let dirs = Directories::checkpoint_every(1_000_000);
    let peers = dirs.start_all().await;
    write(&peers, 1).await;
    let checkpoint = soon(peers[0].group.checkpoint()).await.unwrap();
    write(&peers, 2).await;
    drop(peers);

    let alone = dirs.start(0).await;
    soon(alone.group.when().applied(checkpoint)).await.unwrap();
    assert_does_not_know(&alone).await;
    // A reader may ask for the checkpoint explicitly. Local reads must not inherit that snapshot.
    let map = alone.group.map::<u64, u64>("n");
    let old = soon(map.get(&1, Read::AtLeast(Cursor::ZERO))).await;
    assert_eq!(old, Ok(Some(1)));
    assert_does_not_know(&alone).await;

    let other = dirs.start(1).await;
    assert_eq!(soon(map.get(&1, Read::Local)).await, Ok(Some(2)));
    // A peer that has caught up once keeps serving without a quorum.
    soon(alone.group.when().caught_up()).await.unwrap();
    other.net.close().await;
    soon(alone.group.when().quorum_lost()).await.unwrap();
    assert_eq!(soon(map.get(&1, Read::Local)).await, Ok(Some(2)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_peer_does_not_answer_from_its_empty_state() {
    let dirs = Directories::checkpoint_every(40);
    let peers = dirs.start_all().await;
    let map = peers[0].group.map::<u64, u64>("n");
    fill(&map, 0..500).await;

    let late = dirs.start(3).await;
    let len = soon(late.group.map::<u64, u64>("n").len(Read::Local)).await;
    assert_eq!(len, Ok(500));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_machine_without_a_group_answers_no_local_query() {
    let net = Network::builder("none").without_rendezvous();
    let net = net.build().await.unwrap();
    let group = net
        .group(GroupKey::named("bank"))
        .bootstrap(Bootstrap::Join);
    let group = group.machine(Bank).open().await.unwrap();
    let total = soon(group.query(Ask::Total, Read::Local).timeout(BRIEF)).await;
    assert_eq!(total, Err(ReadError::NotCaughtUp));
    net.close().await;
}

/// Stores one item for each command, and panics at the first command that asks for it.
#[derive(Default)]
struct PanicsOnce {
    has_panicked: AtomicBool,
}

impl StateMachine for PanicsOnce {
    type Command = bool;
    type Outcome = ();
    type Query = ();
    type Answer = u64;

    fn name(&self) -> &str {
        "test.panics-once"
    }

    fn apply(&self, cx: &mut ApplyContext<'_>, panics: bool) {
        assert!(!panics || self.has_panicked.swap(true, Ordering::Relaxed));
        cx.put(&cx.cursor().index.0.to_be_bytes(), &[]).unwrap();
    }

    fn query(&self, view: View<'_>, (): ()) -> u64 {
        view.count(&[])
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn local_reads_do_not_go_back_while_a_lost_state_is_rebuilt() {
    // Enough entries that the rebuild takes many driver turns.
    const WRITES: u64 = 8_000;
    let net = Network::builder("none").without_rendezvous();
    let net = net.timeout(PATIENCE).build().await.unwrap();
    let group = net
        .group(GroupKey::named("panics"))
        .bootstrap(Bootstrap::Alone);
    let group = group.machine(PanicsOnce::default()).open().await.unwrap();
    let writes = futures::stream::iter(0..WRITES).map(|_| group.execute(false));
    let _: Vec<_> = soon(writes.buffered(32).try_collect()).await.unwrap();

    let fatal = tokio::spawn(group.execute(true));
    soon(async {
        loop {
            match group.query((), Read::Local).await {
                Ok(WRITES) | Err(ReadError::Unavailable) => tokio::task::yield_now().await,
                other => break assert_eq!(other, Ok(WRITES + 1)),
            }
        }
    })
    .await;
    fatal.abort();
    net.close().await;
}
