//! A group with every kind of collection, and with leases, locks and elections.
//!
//! The fixture has a data directory with two checkpoints and a log tail, and the group's backup.
//! Every round uses every write, so each one is replayed from a log and is part of a checkpoint.
//! TTLs count on the group's lease clock, which stands still in the archive.

use std::{ops::Range, time::Duration};

use quorate::{
    GroupKey, KeyRange, LeaseId, LockInfo, LockOutcome, Snapshot, WhenFull,
    backup::{Backup, BackupOptions, store::StoreConfig},
    data_dir,
    prelude::*,
};
use quorate_tests::{PATIENCE, World};
use serde::Serialize;
use serde_json::{Value, json};

use crate::compatibility::{
    fixture,
    program::Program,
    stored_by_library::{damage_latest_checkpoints, wait_released},
};

const FIXTURE: &str = "collections";
/// The number of write rounds in a fixture. A checkpoint follows each round but the last.
const ROUNDS: u64 = 3;
const TTL: Duration = Duration::from_secs(3_600);

const STOCK: Named<Map<String, u64>> = Named::new("stock");
const TAGS: Named<Set<u64>> = Named::new("tags");
const LINES: Named<List<u64>> = Named::new("lines");
const MOTTO: Named<Cell<String>> = Named::new("motto");
const WINNER: Named<Once<u64>> = Named::new("winner");
const VISITS: Named<Counter> = Named::new("visits");
const SCORES: Named<PriorityQueue<u64, i64, String>> = Named::new("scores");
const JOBS: Named<Queue<String>> = Named::new("jobs");

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn released_collections_open_and_take_writes() {
    for archive in fixture::archives(FIXTURE, "0.1.1") {
        for from_older_checkpoint in [false, true] {
            let world = World::new();
            fixture::unpack(&archive, &world.home());
            if from_older_checkpoint {
                damage_latest_checkpoints(&world.home().join("data"));
            }
            read_back_and_write(&world).await;
        }
    }
}

/// This test is also the generator of the fixture.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn collections_written_by_this_library_open_and_take_writes() {
    let world = World::new();
    let app = App::open(&world).await;
    for round in 0..ROUNDS {
        app.write(round).await;
        if round + 1 < ROUNDS {
            app.group.checkpoint().await.unwrap();
        }
    }
    let contents = app.contents().await;
    app.close(&world).await;
    let expected = json!({ "contents": contents, "digest": replayed_digest(&world).await });
    fixture::record(&Program::this_build(), FIXTURE, &world.home(), &expected);
    read_back_and_write(&world).await;
}

async fn read_back_and_write(world: &World) {
    let expected = fixture::expected(&world.home());
    // Equal digests show that the log was applied exactly as the release applied it.
    assert_eq!(replayed_digest(world).await, expected["digest"]);
    let verify = ["backup", "verify", "store", "--deep", "--replay"];
    Program::this_build().run(world, &verify).code(0);
    let app = App::open(world).await;
    assert_eq!(app.contents().await, expected["contents"]);

    app.end_oldest_holder().await;
    app.write(ROUNDS).await;
    app.group.checkpoint().await.unwrap();
    app.write(ROUNDS + 1).await;
    let written = app.contents().await;
    app.close(world).await;

    let app = App::open(world).await;
    assert_eq!(app.contents().await, written);
    app.close(world).await;
    Program::this_build().run(world, &verify).code(0);
}

/// Replays the directory offline, because the lease clock changes the digest of a running group.
async fn replayed_digest(world: &World) -> Value {
    let group = GroupKey::named("shop").group_id("quorate.collections");
    let offline = data_dir::Recovery::new(world.home().join("data")).group(group);
    json!(offline.inspect().await.unwrap().digest.unwrap().0)
}

/// An application with one peer, which backs up its group.
struct App {
    net: Network,
    group: Group,
    backup: Backup,
}

impl App {
    async fn open(world: &World) -> Self {
        let net = Network::builder("fixture")
            .rendezvous(world.runtime())
            .data_dir(world.home().join("data"))
            .timeout(PATIENCE);
        let net = net.build().await.unwrap();
        let group = net
            .group(GroupKey::named("shop"))
            .bootstrap(Bootstrap::Alone);
        let group = group.open().await.unwrap();
        let options = BackupOptions::new(StoreConfig::directory(world.home().join("store")));
        let options = options.segment(50).snapshot_interval(50);
        let backup = Backup::start(&group, options).await.unwrap();
        Self { net, group, backup }
    }

    async fn close(self, world: &World) {
        self.backup.flush().await.unwrap();
        self.backup.close(PATIENCE).await;
        self.net.close().await;
        drop(self);
        wait_released(world).await;
    }

    /// Writes one round. The outcomes depend on the rounds before it.
    async fn write(&self, round: u64) {
        let numbers = round * 100..round * 100 + 20;
        self.write_map(round).await;
        self.write_set_and_list(numbers.clone()).await;
        self.write_values(round).await;
        self.write_scores(numbers).await;
        self.write_leased(round).await;
        self.write_version_3(round).await;
        self.backup.flush().await.unwrap();
    }

    async fn write_map(&self, round: u64) {
        let (stock, visits) = (self.group.collection(STOCK), self.group.collection(VISITS));
        let key = |name: &str| format!("{round}/{name}");
        let items = ["a", "b", "c", "d", "e"].map(|name| (key(name), round));
        stock.extend(items).await.unwrap();
        stock.insert_if_absent("first".into(), round).await.unwrap();
        let raise = |it: Option<u64>| Some(it.map_or(0, |it| it + 1));
        stock.update("last".into(), raise).await.unwrap();
        stock.remove_many([key("a")]).await.unwrap();
        stock
            .remove_range(&KeyRange::all().prefix(&key("b")))
            .await
            .unwrap();
        stock.insert_with_ttl(key("c"), 1, TTL).await.unwrap();
        let brief = Duration::from_millis(1);
        stock.insert_with_ttl(key("d"), 2, brief).await.unwrap();
        let brief = key("d");
        let expired = stock.wait_until(move |it| Ok(!it.contains_key(&brief)));
        tokio::time::timeout(PATIENCE, expired)
            .await
            .unwrap()
            .unwrap();
        let sale = self
            .group
            .transaction()
            .when(stock.value_is("last", &round));
        let sale = sale.then((stock.insert(key("e"), 3), visits.add(1)));
        assert!(sale.commit().await.unwrap().outcome.succeeded());

        let scratch = self.group.map::<u64, u64>("scratch");
        scratch.insert(round, round).await.unwrap();
        scratch.clear().await.unwrap();
        self.group.drop_collection("scratch").await.unwrap();
    }

    async fn write_set_and_list(&self, numbers: Range<u64>) {
        let (tags, first) = (self.group.collection(TAGS), numbers.start);
        tags.extend(numbers.clone()).await.unwrap();
        assert!(tags.insert(first + 50).await.unwrap().outcome);
        assert!(tags.remove(first).await.unwrap().outcome);
        tags.remove_many([first + 1, first + 2]).await.unwrap();

        let lines = self.group.collection(LINES);
        lines.extend(numbers).await.unwrap();
        lines.push_front(first + 50).await.unwrap();
        let len = lines.push_back(first + 51).await.unwrap().outcome;
        lines.insert(5, first + 52).await.unwrap();
        lines.set(6, first + 53).await.unwrap();
        lines.swap(1, 7).await.unwrap();
        lines.remove(3).await.unwrap();
        assert_eq!(lines.pop_front().await.unwrap().outcome, Some(first + 50));
        assert_eq!(lines.pop_back().await.unwrap().outcome, Some(first + 51));
        lines.truncate(len - 4).await.unwrap();
    }

    async fn write_values(&self, round: u64) {
        let motto = self.group.collection(MOTTO);
        let before = round.checked_sub(1).map(|it| format!("round {it}"));
        assert_eq!(motto.set("draft".into()).await.unwrap().outcome, before);
        motto.clear().await.unwrap();
        let exchange = motto.compare_exchange(None, Some(format!("round {round}")));
        assert!(exchange.await.unwrap().outcome.swapped);

        self.group.collection(WINNER).set(round).await.unwrap();
        let visits = self.group.collection(VISITS);
        visits.set(-7 * round as i64).await.unwrap();
        visits.add(-1).await.unwrap();
        // A refused write is in the log too, and must be refused again.
        visits.with_bounds(-100, 0).add(1_000).await.unwrap_err();
    }

    async fn write_scores(&self, numbers: Range<u64>) {
        let (scores, first) = (self.group.collection(SCORES), numbers.start);
        let scores = scores.with_capacity(12, WhenFull::EvictMin);
        for number in numbers.take(8) {
            // Equal priorities are ordered by age.
            let priority = (number / 2) as i64 - 2;
            scores
                .insert(number, priority, format!("player {number}"))
                .await
                .unwrap();
        }
        scores
            .set_priority(first + 2, first as i64 + 1)
            .await
            .unwrap();
        scores.remove(first + 3).await.unwrap();
        scores.pop_min().await.unwrap();
        scores.pop_max().await.unwrap();
    }

    /// Leaves one more lease, with a key, a claimed job and places in a lock and an election.
    async fn write_leased(&self, round: u64) {
        let (leases, jobs) = (self.group.leases(), self.group.collection(JOBS));
        let (lock, election) = (
            self.group.lock("deploy"),
            self.group.election::<()>("chief"),
        );
        for name in ["a", "b", "c", "d"] {
            jobs.push(format!("{round}/{name}")).await.unwrap();
        }
        for is_kept in [false, true] {
            let lease = leases.grant(TTL).await.unwrap().outcome;
            leases.keep_alive(lease).await.unwrap();
            let (stock, key) = (self.group.collection(STOCK), format!("{round}/leased"));
            stock.insert_with_lease(key, round, lease).await.unwrap();
            let claim = async || jobs.try_claim(lease).await.unwrap().outcome.unwrap().id;
            jobs.ack(claim().await, lease).await.unwrap();
            jobs.nack(claim().await, lease).await.unwrap();
            claim().await;
            for queue in [lock.queue(), election.queue()] {
                queue.try_acquire(lease, b"tried").await.unwrap();
                queue.release(lease).await.unwrap();
                let place = queue.acquire(lease, &[round as u8]).await.unwrap().outcome;
                assert_eq!(matches!(place, LockOutcome::Acquired(_)), round == 0);
            }
            if !is_kept {
                assert!(leases.revoke(lease).await.unwrap().outcome);
                self.wait_detached(lease).await;
            }
        }
    }

    /// Leaves two more delayed jobs, in a queue that holds JSON.
    async fn write_version_3(&self, round: u64) {
        let jobs = self.group.queue::<Cbor<u64>>("delayed");
        jobs.mark_json().await.unwrap();
        jobs.push_after(round.into(), TTL).await.unwrap();
        let id = jobs.push(round.into()).await.unwrap().outcome;
        let lease = self.group.leases().grant(TTL).await.unwrap().outcome;
        let job = jobs.try_claim(lease).await.unwrap().outcome.unwrap();
        assert_eq!(job.id, id, "an earlier job has lost its delay");
        jobs.nack_after(id, lease, TTL).await.unwrap();
        self.group.leases().revoke(lease).await.unwrap();
    }

    /// Revokes the stored holder's lease, which must release all that is attached to it.
    async fn end_oldest_holder(&self) {
        let before = self.snapshot().await.locks().remove(0).contenders;
        let lease = before[0].lease;
        assert!(self.group.leases().revoke(lease).await.unwrap().outcome);
        self.wait_detached(lease).await;
        let after = self.snapshot().await;
        assert_eq!(after.locks()[0].contenders, before[1..]);
        assert_eq!(after.elections()[0].contenders[0].lease, before[1].lease);
        let stock = after.view(&self.group.collection(STOCK)).unwrap();
        assert!(!stock.contains_key("0/leased") && stock.contains_key("1/leased"));
    }

    async fn wait_detached(&self, lease: LeaseId) {
        let jobs = self.group.collection(JOBS);
        let free =
            jobs.wait_until(move |it| Ok(it.iter().all(|it| it.unwrap().lease != Some(lease))));
        tokio::time::timeout(PATIENCE, free).await.unwrap().unwrap();
    }

    async fn snapshot(&self) -> Snapshot {
        self.group.snapshot(Read::Linearizable).await.unwrap()
    }

    /// Reads everything that the group holds, except the remaining times.
    async fn contents(&self) -> Value {
        let (group, state) = (&self.group, self.snapshot().await);
        let stock = state.view(&group.collection(STOCK)).unwrap();
        let entries = all(stock.iter(), |(key, _)| {
            let entry = stock.entry(&key).unwrap().unwrap();
            let revisions = [entry.created, entry.modified].map(|it| it.unwrap().to_string());
            let ttl = match stock.expiry(&key) {
                Some(quorate::ItemExpiry::Ttl { ttl, .. }) => Some(ttl.as_secs()),
                _ => None,
            };
            (
                key,
                entry.value,
                revisions,
                entry.lease.map(|it| it.to_string()),
                ttl,
            )
        });
        let jobs = all(state.view(&group.collection(JOBS)).unwrap().iter(), |job| {
            (
                job.id,
                job.value,
                job.deliveries,
                job.lease.map(|it| it.to_string()),
            )
        });
        let scores = state.view(&group.collection(SCORES)).unwrap();
        let names = state.collections().into_iter().map(|it| (it.name, it.len));
        let leases = state.leases().into_iter();
        let leases = leases.map(|it| (it.id.to_string(), it.ttl.as_secs(), it.attached));
        json!({
            "collections": names.collect::<Vec<_>>(),
            "stock": entries,
            "tags": all(state.view(&group.collection(TAGS)).unwrap().iter(), |it| it),
            "lines": all(state.view(&group.collection(LINES)).unwrap().iter(), |it| it),
            "motto": state.view(&group.collection(MOTTO)).unwrap().get().unwrap(),
            "winner": state.view(&group.collection(WINNER)).unwrap().get().unwrap(),
            "visits": state.view(&group.collection(VISITS)).unwrap().get(),
            "scores": all(scores.iter(), |it| (it.key, it.priority, it.value)),
            "jobs": jobs,
            "leases": leases.collect::<Vec<_>>(),
            "locks": contenders(&state.locks()),
            "elections": contenders(&state.elections()),
        })
    }
}

fn all<T, U: Serialize>(
    items: impl Iterator<Item = Result<T, ReadError>>,
    describe: impl Fn(T) -> U,
) -> Value {
    items.map(|item| json!(describe(item.unwrap()))).collect()
}

fn contenders(locks: &[LockInfo]) -> Value {
    let places = locks.iter().flat_map(|lock| {
        let places = lock.contenders.iter();
        places.map(|it| {
            json!([
                lock.name,
                it.lease.to_string(),
                it.token.to_string(),
                *it.value
            ])
        })
    });
    places.collect()
}
