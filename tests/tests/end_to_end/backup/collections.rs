//! Every kind of collection in a backup, a restore and a recovery from history.

use std::time::Duration;

use futures::StreamExt as _;
use quorate::{
    Cell, CellEvent, Collection, CollectionKind, Counter, CounterEvent, Group, List, ListEvent,
    LockOutcome, Map, MapEvent, Named, Once, PriorityQueue, PriorityQueueEvent, Queue, Read, Set,
    SetEvent,
    backup::store::{Reader, Target},
    history::{
        BoxError, Change, EncodedEvent, Handler, MemoryStore, MemoryTransaction, Recovery, Scope,
        Start,
    },
};

use super::{
    NEVER, assert_verifies, cluster, faulty, open_restored, options, restore_into, started,
};
use crate::common::soon;

const MAP: Named<Map<u64, u64>> = Named::new("map");
const SET: Named<Set<u64>> = Named::new("set");
const LIST: Named<List<u64>> = Named::new("list");
const CELL: Named<Cell<u64>> = Named::new("cell");
const ONCE: Named<Once<u64>> = Named::new("once");
const COUNTER: Named<Counter> = Named::new("counter");
const RANKS: Named<PriorityQueue<u64, u64, u64>> = Named::new("ranks");
const JOBS: Named<Queue<u64>> = Named::new("jobs");

/// Enough values for several pages of a list.
const VALUES: u64 = 2_000;

/// Writes every kind of collection. The map's key 3 and the first job belong to a lease.
async fn write_every_kind(group: &Group) {
    let writes = (
        (
            group.collection(MAP).insert(1, 10),
            group.collection(MAP).insert_with_ttl(2, 20, NEVER),
            group.collection(SET).insert(3),
            group.collection(LIST).extend(0..VALUES),
        ),
        (
            group.collection(CELL).set(4),
            group.collection(ONCE).set(5),
            group.collection(COUNTER).add(-6),
            group.collection(RANKS).insert(7, 70, 700),
        ),
        (
            group.collection(JOBS).push(8),
            group.collection(JOBS).push(9),
        ),
    );
    soon(group.atomically(writes)).await.unwrap();
    let lease = soon(group.leases().grant(NEVER)).await.unwrap().outcome;
    let attach = group.collection(MAP).insert_with_lease(3, 30, lease);
    soon(attach).await.unwrap();
    let claim = group.collection(JOBS).try_claim(lease);
    assert!(soon(claim).await.unwrap().outcome.is_some());
}

/// Takes the lock with a new lease that nobody renews or revokes, and returns its token.
async fn lock(group: &Group) -> u128 {
    let lease = soon(group.leases().grant(NEVER)).await.unwrap().outcome;
    let acquire = group.lock("lock").queue().try_acquire(lease, b"");
    match soon(acquire).await.unwrap().outcome {
        LockOutcome::Acquired(token) => token.as_u128(),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn a_restore_has_every_kind_and_releases_leases_and_locks() {
    for from_snapshot in [false, true] {
        let (cluster, (_, store)) = (cluster(1).await, faulty(0));
        let group = &cluster.peer(0).group;
        let backup = started(group, options(&store)).await;
        write_every_kind(group).await;
        lock(group).await;
        for _ in 0..if from_snapshot { 100 } else { 0 } {
            soon(group.collection(COUNTER).add(0)).await.unwrap();
        }
        soon(backup.flush()).await.unwrap();
        backup.close(NEVER).await;
        assert_verifies(&store).await;
        // The old history goes on, so its indexes pass those of the restored one.
        let map = group.collection(MAP);
        crate::common::fill(&map, 100..200).await;
        let old_revision = soon(map.entry(&199, Read::Linearizable)).await.unwrap();
        let old_lease = soon(group.leases().grant(NEVER)).await.unwrap().outcome;
        let queued = soon(group.lock("lock").queue().acquire(old_lease, b"")).await;
        let LockOutcome::Queued { token, .. } = queued.unwrap().outcome else {
            panic!("the lock is held");
        };

        let dir = tempfile::tempdir().unwrap();
        restore_into(dir.path(), &store, Target::Latest).await;
        let (net, restored) = open_restored(dir.path()).await;
        assert_has_every_kind(&restored).await;
        assert!(lock(&restored).await > token.as_u128());
        let map = restored.collection(MAP);
        soon(map.insert(1, 11)).await.unwrap();
        let revision = soon(map.entry(&1, Read::Linearizable)).await.unwrap();
        assert!(revision.unwrap().modified > old_revision.unwrap().modified);
        net.close().await;
    }
}

async fn assert_has_every_kind(group: &Group) {
    let (map, jobs) = (group.collection(MAP), group.collection(JOBS));
    soon(map.wait_until(|map| Ok(!map.contains_key(&3))))
        .await
        .unwrap();
    soon(jobs.wait_until(|jobs| Ok(jobs.available() == 2)))
        .await
        .unwrap();
    let state = soon(group.snapshot(Read::Linearizable)).await.unwrap();
    assert_eq!((state.leases().len(), state.locks().len()), (0, 0));
    assert_eq!(state.collections().len(), 8);
    let map = state.view(&map).unwrap();
    let items: Result<Vec<_>, _> = map.iter().collect();
    assert_eq!(items.unwrap(), [(1, 10), (2, 20)]);
    assert!(map.expiry(&1).is_none() && map.expiry(&2).is_some());
    assert!(state.view(&group.collection(SET)).unwrap().contains(&3));
    let list = state.view(&group.collection(LIST)).unwrap();
    assert!(list.iter().map(Result::unwrap).eq(0..VALUES));
    assert_eq!(
        state.view(&group.collection(CELL)).unwrap().get(),
        Ok(Some(4))
    );
    assert_eq!(
        state.view(&group.collection(ONCE)).unwrap().get(),
        Ok(Some(5))
    );
    assert_eq!(state.view(&group.collection(COUNTER)).unwrap().get(), -6);
    let first = state.view(&group.collection(RANKS)).unwrap().peek_min();
    let first = first.unwrap().unwrap();
    assert_eq!((first.key, first.priority, first.value), (7, 70, 700));
}

/// Keeps the changes that were saved, and fails once at a given change.
#[derive(Default)]
struct Recorder {
    changes: Vec<Change>,
    saved: usize,
    fail_at: Option<usize>,
}

impl Handler for Recorder {
    type Transaction = MemoryTransaction;
    const NAME: &'static str = "recorder";

    async fn load(&mut self, _: &mut MemoryTransaction) -> Result<(), BoxError> {
        self.changes.truncate(self.saved);
        Ok(())
    }

    async fn handle_change(&mut self, change: &Change) -> Result<(), BoxError> {
        if self
            .fail_at
            .take_if(|at| *at == self.changes.len())
            .is_some()
        {
            return Err("injected".into());
        }
        self.changes.push(change.clone());
        Ok(())
    }

    async fn save(&mut self, _: &mut MemoryTransaction) -> Result<(), BoxError> {
        self.saved = self.changes.len();
        Ok(())
    }
}

async fn record(recovery: Recovery) -> Vec<Change> {
    let (mut recorder, mut store) = (Recorder::default(), MemoryStore::default());
    soon(recovery.run(&mut recorder, &mut store)).await.unwrap();
    recorder.changes
}

fn events<C: Collection>(changes: &[Change], collection: Named<C>) -> Vec<C::Event> {
    let events = changes
        .iter()
        .map(|change| change.event(collection).unwrap());
    events.flatten().collect()
}

/// Checks that `changes` are exactly those of [`write_every_kind`].
fn assert_creates_every_kind(changes: &[Change]) {
    let inserted = |key| MapEvent::Inserted {
        key,
        value: key * 10,
    };
    assert_eq!(events(changes, MAP), [1, 2, 3].map(inserted));
    assert_eq!(events(changes, SET), [SetEvent::Inserted(3)]);
    let list = (0..VALUES).map(|index| ListEvent::Inserted {
        index,
        value: index,
    });
    assert!(events(changes, LIST).into_iter().eq(list));
    assert_eq!(events(changes, CELL), [CellEvent::Set(4)]);
    assert_eq!(events(changes, ONCE), [CellEvent::Set(5)]);
    assert_eq!(events(changes, COUNTER), [CounterEvent::Changed(-6)]);
    let [PriorityQueueEvent::Inserted(item)] = events(changes, RANKS)[..] else {
        panic!("{:?}", events(changes, RANKS));
    };
    assert_eq!((item.key, item.priority, item.value), (7, 70, 700));
    let of_jobs = |it: &&Change| it.collection() == Some((CollectionKind::Queue, "jobs"));
    let jobs = Vec::from_iter(changes.iter().filter(of_jobs));
    let values = jobs.iter().filter_map(|it| it.value::<u64>().unwrap());
    assert_eq!(Vec::from_iter(values), [8, 9]);
    let is_claim =
        |it: &&&Change| matches!(it.encoded_event(), Some(EncodedEvent::JobClaimed { .. }));
    assert_eq!(jobs.iter().filter(is_claim).count(), 1);
    assert_eq!(events(changes, JOBS).len(), 3);
    // Nothing else: no key of a lease, a lock or an index.
    assert_eq!(changes.len() as u64, VALUES + 11);
}

#[tokio::test(start_paused = true)]
async fn the_log_and_a_snapshot_give_the_same_typed_changes() {
    let (cluster, (_, store)) = (cluster(1).await, faulty(0));
    let group = &cluster.peer(0).group;
    let backup = started(group, options(&store)).await;
    write_every_kind(group).await;
    lock(group).await;
    soon(backup.flush()).await.unwrap();
    let reader = Reader::open(&store).await.unwrap();
    assert_creates_every_kind(&record(Recovery::from_backup(reader.clone())).await);
    assert_creates_every_kind(&record(Recovery::from_peers(group).start(Start::Snapshot)).await);
    let scoped = record(Recovery::from_backup(reader).scope(LIST.into())).await;
    assert_eq!(scoped.len() as u64, VALUES);

    // A run that fails inside the list resumes at the value after its last save.
    let mut recorder = Recorder {
        fail_at: Some(VALUES as usize / 2),
        ..Recorder::default()
    };
    let mut store = MemoryStore::default();
    let recovery = || {
        let recovery = Recovery::from_peers(group).start(Start::Snapshot);
        recovery.save_interval(Duration::ZERO)
    };
    assert!(
        soon(recovery().run(&mut recorder, &mut store))
            .await
            .is_err()
    );
    assert!(recorder.saved > 10, "{}", recorder.saved);
    soon(recovery().run(&mut recorder, &mut store))
        .await
        .unwrap();
    assert_creates_every_kind(&recorder.changes);
}

#[tokio::test(start_paused = true)]
async fn an_expiry_and_each_key_of_a_large_clear_reach_the_log_and_the_live_feed() {
    const KEYS: u64 = 5_000;
    let (cluster, (_, store)) = (cluster(1).await, faulty(0));
    let (group, scope) = (&cluster.peer(0).group, || Scope::map("map"));
    let (backup, map) = (started(group, options(&store)).await, group.collection(MAP));
    soon(map.extend((1..=KEYS).map(|key| (key, key))))
        .await
        .unwrap();
    let (mut recorder, mut saved) = (Recorder::default(), MemoryStore::default());
    let live = Recovery::from_peers(group).scope(scope());
    let recovered = soon(live.run(&mut recorder, &mut saved)).await.unwrap();
    let mut updates = recovered.updates(recovered.position());

    soon(map.insert_with_ttl(0, 0, Duration::from_millis(1)))
        .await
        .unwrap();
    soon(map.wait_until(|map| Ok(!map.contains_key(&0))))
        .await
        .unwrap();
    soon(map.clear()).await.unwrap();
    soon(map.insert(7, 7)).await.unwrap();
    for _ in 0..4 {
        let update = soon(updates.next()).await.unwrap().unwrap();
        recorder.changes.extend(update.changes);
    }
    let inserted = |key| MapEvent::Inserted { key, value: key };
    let expected = (1..=KEYS).map(inserted);
    let expected = expected.chain([inserted(0), MapEvent::Expired { key: 0 }]);
    let expected = expected.chain((1..=KEYS).map(|key| MapEvent::Removed { key }));
    assert!(
        events(&recorder.changes, MAP)
            .into_iter()
            .eq(expected.chain([inserted(7)]))
    );

    soon(backup.flush()).await.unwrap();
    let reader = Reader::open(&store).await.unwrap();
    assert!(record(Recovery::from_backup(reader).scope(scope())).await == recorder.changes);
}
