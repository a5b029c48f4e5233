//! Snapshots, checkpoints and catch-ups of machines with an opaque state.

use std::{
    collections::BTreeSet,
    io::{self, Read as _},
    path::Path,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
        mpsc::{Receiver, SyncSender, sync_channel},
    },
    time::Duration,
};

use crate::common::{PATIENCE, eventually, rendezvous_dir, soon, steady, wait_for};
use futures::future::join_all;
use quorate::{
    ApplyContext, Bootstrap, BuildError, Cursor, Group, GroupEvent, GroupKey, GroupProfile,
    GroupStatus, MemoryNetwork, Network, OpaqueMachine, PeerId, Read, StateMachine,
    data_dir::DataDirError, health::ProblemKind,
};

/// A book of pages, each of which is made from a number.
#[derive(Default)]
struct Book<const CANONICAL: bool>;

/// The size of a page in bytes.
const PAGE: usize = 100_000;

fn page(from: u64) -> Vec<u8> {
    let numbers = (from..).map(|number| number.wrapping_mul(0x9e37_79b9_7f4a_7c15));
    numbers.flat_map(u64::to_be_bytes).take(PAGE).collect()
}

/// A counter that makes each serialization of a non-canonical book different.
static WRITTEN: AtomicU64 = AtomicU64::new(0);

impl<const CANONICAL: bool> OpaqueMachine for Book<CANONICAL> {
    type Command = u64;
    /// The number of pages.
    type Outcome = usize;
    type Query = usize;
    type Answer = Option<Arc<[u8]>>;
    type State = Vec<Arc<[u8]>>;

    const CANONICAL: bool = CANONICAL;

    fn name(&self) -> &str {
        "test.book"
    }

    fn apply(&self, pages: &mut Self::State, _: &ApplyContext<'_>, from: u64) -> usize {
        pages.push(page(from).into());
        pages.len()
    }

    fn query(&self, pages: &Self::State, number: usize) -> Option<Arc<[u8]>> {
        pages.get(number).cloned()
    }

    fn write(pages: &Self::State, to: &mut dyn io::Write) -> io::Result<()> {
        let written = match CANONICAL {
            true => 0,
            false => WRITTEN.fetch_add(1, Ordering::Relaxed),
        };
        to.write_all(&written.to_be_bytes())?;
        pages.iter().try_for_each(|page| to.write_all(page))
    }

    fn read(from: &mut dyn io::Read) -> io::Result<Self::State> {
        from.read_exact(&mut [0; 8])?;
        let mut pages = Vec::new();
        loop {
            let mut page = Vec::with_capacity(PAGE);
            if (&mut *from).take(PAGE as u64).read_to_end(&mut page)? == 0 {
                return Ok(pages);
            }
            pages.push(page.into());
        }
    }
}

async fn open<M: StateMachine + Default>(
    memory: &MemoryNetwork,
    bootstrap: Bootstrap,
    profile: GroupProfile,
) -> (Network, Group<M>) {
    let net = Network::builder("test").in_process(memory);
    let net = net.build().await.unwrap();
    let group = net.group(GroupKey::named("book")).machine(M::default());
    let group = group
        .bootstrap(bootstrap)
        .profile(profile)
        .open()
        .await
        .unwrap();
    (net, group)
}

/// Bootstraps a group of three peers, and writes `pages` pages.
async fn voters<M>(
    memory: &MemoryNetwork,
    profile: &GroupProfile,
    pages: u64,
) -> Vec<(Network, Group<M>)>
where
    M: StateMachine<Command = u64, Outcome = usize> + Default,
{
    let start = || open(memory, Bootstrap::Expect(3), profile.clone());
    let peers = join_all([start(), start(), start()]).await;
    for number in 0..pages {
        let done = soon(peers[number as usize % 3].1.execute(number)).await;
        assert_eq!(done.unwrap().outcome as u64, number + 1);
    }
    // A lagging voter would restore a snapshot instead of cutting one.
    let last = peers.iter().map(|(_, group)| group.status().applied).max();
    for (_, group) in &peers {
        soon(group.when().applied(last.unwrap())).await.unwrap();
    }
    peers
}

/// Returns a future that waits for a restore, and yields its anchor and its providers.
async fn restored(net: &Network) -> impl Future<Output = (Cursor, BTreeSet<PeerId>)> + use<> {
    let mut events = net.events().await.unwrap();
    async move {
        let mut providers = BTreeSet::new();
        let anchor = wait_for(&mut events, |event| match event {
            GroupEvent::RestoreProgress { from, .. } => {
                providers.insert(from);
                None
            }
            GroupEvent::Diverged { .. } => panic!("{event:?}"),
            GroupEvent::Restored { anchor, .. } => Some(anchor),
            _ => None,
        });
        (soon(anchor).await, providers)
    }
}

/// Restores 80 pages on a fourth peer. Returns the number of providers, and all peers.
async fn restore_from<const CANONICAL: bool>(
    memory: &MemoryNetwork,
) -> (usize, Vec<(Network, Group<Book<CANONICAL>>)>) {
    let mut peers = voters::<Book<CANONICAL>>(memory, &steady(), 80).await;
    let net = Network::builder("test").in_process(memory);
    let net = net.build().await.unwrap();
    let restored = restored(&net).await;
    let late = net.group(GroupKey::named("book"));
    let late = late
        .machine(Book)
        .bootstrap(Bootstrap::Join)
        .profile(steady());
    let late = late.open().await.unwrap();
    let (_, providers) = restored.await;
    soon(late.when().caught_up()).await.unwrap();
    for number in [0, 41, 79] {
        let found = soon(late.query(number, Read::Local)).await.unwrap();
        assert_eq!(found.as_deref(), Some(&page(number as u64)[..]));
    }
    // The late peer applies the commands after the snapshot.
    let done = soon(late.execute(7)).await.unwrap();
    assert_eq!(done.outcome, 81);
    let fresh = Read::AtLeast(done.cursor);
    let found = soon(peers[0].1.query(80, fresh)).await.unwrap();
    assert_eq!(found.as_deref(), Some(&page(7)[..]));
    // A follower may receive the outcome before it applies the command.
    soon(late.when().applied(done.cursor)).await.unwrap();
    peers.push((net, late));
    (providers.len(), peers)
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_late_peer_restores_an_opaque_state_from_several() {
    let memory = MemoryNetwork::new();
    let (providers, peers) = restore_from::<true>(&memory).await;
    assert!(providers > 1, "from {providers} only");
    let last = peers[3].1.status().applied;
    let mut digests = Vec::new();
    for (_, group) in &peers {
        soon(group.when().applied(last)).await.unwrap();
        digests.push(soon(group.digest()).await.unwrap());
    }
    assert!(
        digests.iter().all(|one| one.digest == digests[0].digest),
        "{digests:?}"
    );
    join_all(peers.iter().map(|(net, _)| net.close())).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_state_without_canonical_bytes_is_restored_from_one() {
    let memory = MemoryNetwork::new();
    let (providers, peers) = restore_from::<false>(&memory).await;
    assert_eq!(providers, 1);
    join_all(peers.iter().map(|(net, _)| net.close())).await;
}

/// Starts a peer with the data directory `own`, once that directory is unlocked.
async fn durable(memory: &MemoryNetwork, own: &Path) -> Network {
    let net = Network::builder("test").in_process(memory).data_dir(own);
    eventually(async || match net.clone().build().await {
        Err(BuildError::DataDir(DataDirError::Locked { .. })) => None,
        built => Some(built.unwrap()),
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_peer_that_crashes_during_a_restore_restores_again_and_writes_a_checkpoint() {
    let (memory, own) = (MemoryNetwork::new(), rendezvous_dir());
    let peers = voters::<Book<true>>(&memory, &steady(), 80).await;
    let join = |net: &Network| {
        let late = net.group(GroupKey::named("book")).machine(Book::<true>);
        late.bootstrap(Bootstrap::Join).profile(steady()).open()
    };
    let net = durable(&memory, own.path()).await;
    let mut events = net.events().await.unwrap();
    let late = join(&net).await.unwrap();
    let begun = |event| matches!(event, GroupEvent::RestoreProgress { .. }).then_some(());
    soon(wait_for(&mut events, begun)).await;
    drop((net, late, events));

    let net = durable(&memory, own.path()).await;
    let late = join(&net).await.unwrap();
    soon(late.when().caught_up()).await.unwrap();
    let kept = soon(late.checkpoint().timeout(PATIENCE)).await.unwrap();
    drop((net, late));

    let net = durable(&memory, own.path()).await;
    let late = join(&net).await.unwrap();
    soon(late.when().caught_up()).await.unwrap();
    let from = late.checkpoints().unwrap().started_from;
    assert_eq!(from.map(|from| from.cursor), Some(kept));
    for number in [0, 41, 79] {
        let found = soon(late.query(number, Read::Local)).await.unwrap();
        assert_eq!(found.as_deref(), Some(&page(number as u64)[..]));
    }
    net.close().await;
    join_all(peers.iter().map(|(net, _)| net.close())).await;
}

/// A counter whose deserialization blocks on one of the [`GATES`]. Each test has its own.
#[derive(Default)]
struct Slow<const GATE: usize>;

/// The next deserialization signals on the sender, and then waits on the receiver.
type Gate = Mutex<Option<(SyncSender<()>, Receiver<()>)>>;

static GATES: [Gate; 2] = [const { Mutex::new(None) }; 2];

impl<const GATE: usize> OpaqueMachine for Slow<GATE> {
    type Command = u64;
    type Outcome = usize;
    type Query = ();
    type Answer = usize;
    type State = usize;

    fn name(&self) -> &str {
        "test.slow"
    }

    fn apply(&self, count: &mut usize, _: &ApplyContext<'_>, _: u64) -> usize {
        *count += 1;
        *count
    }

    fn query(&self, count: &usize, (): ()) -> usize {
        *count
    }

    fn write(count: &usize, to: &mut dyn io::Write) -> io::Result<()> {
        write!(to, "{count}")
    }

    fn read(from: &mut dyn io::Read) -> io::Result<usize> {
        let gate = GATES[GATE].lock().unwrap().take();
        if let Some((reads, may_go_on)) = gate {
            reads.send(()).unwrap();
            may_go_on.recv().unwrap();
        }
        io::read_to_string(from)?.parse().map_err(io::Error::other)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn an_install_may_take_longer_than_any_timeout() {
    let memory = MemoryNetwork::new();
    let profile = GroupProfile {
        snapshot_ttl: Duration::from_millis(900),
        request_timeout: Duration::from_millis(600),
        fetch_timeout: Duration::from_millis(300),
        ..steady()
    };
    let peers = voters::<Slow<0>>(&memory, &profile, 200).await;
    let mut watched = Vec::new();
    for (_, group) in &peers {
        watched.push(group.events().await.unwrap());
    }
    let ((tell, reads), (go_on, may_go_on)) = (sync_channel(1), sync_channel(1));
    *GATES[0].lock().unwrap() = Some((tell, may_go_on));
    let (net, late) = open::<Slow<0>>(&memory, Bootstrap::Join, profile).await;
    let mut events = net.events().await.unwrap();
    let reads = tokio::task::spawn_blocking(move || reads.recv_timeout(Duration::from_secs(60)));
    reads.await.unwrap().expect("it restores");

    // The snapshot expires on all providers, and writes continue.
    for events in &mut watched {
        let forgotten = |event| matches!(event, GroupEvent::SnapshotForgotten { .. }).then_some(());
        soon(wait_for(events, forgotten)).await;
    }
    assert_eq!(soon(peers[0].1.execute(0)).await.unwrap().outcome, 201);
    // The blocked install does not block the peer's other groups.
    let beside = net
        .group(GroupKey::named("beside"))
        .bootstrap(Bootstrap::Alone);
    let beside = beside.open().await.unwrap().map::<u64, u64>("n");
    soon(beside.insert(1, 1)).await.unwrap();

    go_on.send(()).unwrap();
    let mut begun = 0;
    let restored = wait_for(&mut events, |event| {
        begun += usize::from(matches!(event, GroupEvent::RestoreStarted { .. }));
        matches!(event, GroupEvent::Restored { .. }).then_some(())
    });
    soon(restored).await;
    assert!(begun <= 1, "it has begun {begun} times");
    assert_eq!(soon(late.query((), Read::Linearizable)).await, Ok(201));
    net.close().await;
    join_all(peers.iter().map(|(net, _)| net.close())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_member_that_loads_its_checkpoint_slowly_is_not_said_to_have_lost_its_state() {
    let (memory, own) = (MemoryNetwork::new(), rendezvous_dir());
    let (_leader_net, leader) = open::<Slow<1>>(&memory, Bootstrap::Alone, steady()).await;
    let join = |net: &Network| {
        let member = net.group(GroupKey::named("book")).machine(Slow::<1>);
        member.bootstrap(Bootstrap::Join).profile(steady()).open()
    };
    let net = durable(&memory, own.path()).await;
    let member = join(&net).await.unwrap();
    let written = soon(member.execute(0)).await.unwrap().cursor;
    soon(member.when().applied(written)).await.unwrap();
    soon(member.checkpoint().timeout(PATIENCE)).await.unwrap();
    net.close().await;
    drop((net, member));

    let ((tell, reads), (go_on, may_go_on)) = (sync_channel(1), sync_channel(1));
    *GATES[1].lock().unwrap() = Some((tell, may_go_on));
    let net = durable(&memory, own.path()).await;
    let member = join(&net).await.unwrap();
    let is_reported = |status: &GroupStatus| !status.stuck_members.is_empty();
    soon(leader.when().holds(is_reported)).await.unwrap();
    let mut problems = leader.problems().into_iter();
    let stuck = problems.find(|problem| problem.kind == ProblemKind::StuckMember);
    let (was_loading, message) = (reads.try_recv().is_ok(), stuck.unwrap().message);
    go_on.send(()).unwrap();
    assert!(was_loading);
    assert!(message.contains("is loading"), "{message}");
    assert_eq!(soon(member.query((), Read::Linearizable)).await, Ok(1));
    net.close().await;
}
