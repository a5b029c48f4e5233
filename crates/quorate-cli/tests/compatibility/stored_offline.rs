//! The files of devices that went offline: a client's outbox and mirrors, and a member's outbox and
//! last known state.
//!
//! Each outbox has an applied write, a refused write and pending writes, of which one is withdrawn
//! from release 0.1.3 on. Each fixture also has the data directory of the group's only voter, so
//! that the pending writes can be delivered.

use std::net::{SocketAddr, TcpListener};

use quorate::{
    GroupBuilder, GroupKey,
    outbox::{Outbox, QueuedWrite, WriteState},
    prelude::*,
};
use quorate_client::{
    Client,
    offline::{Contents, Mirror, Offline},
};
use quorate_tests::{PATIENCE, Up, World};
use serde_json::{Value, json};

use crate::compatibility::{fixture, program::Program, stored_by_library::wait_unlocked};

const CLIENT: &str = "offline-client";
const MEMBER: &str = "offline-member";
const LIST: &str = "list";
const EDITS: &str = "edits";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_released_client_keeps_its_mirrors_and_sends_its_outbox() {
    for archive in fixture::archives(CLIENT, "0.1.2") {
        let world = World::new();
        fixture::unpack(&archive, &world.home());
        reconnect_client(&world).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_released_member_keeps_its_last_known_state_and_sends_its_outbox() {
    for archive in fixture::archives(MEMBER, "0.1.2") {
        let world = World::new();
        fixture::unpack(&archive, &world.home());
        reconnect_member(&world).await;
    }
}

/// This test is also the generator of the fixture.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_clients_directory_written_by_this_library_opens_offline() {
    let world = World::new();
    let mut voter = serve(&world);
    let device = Device::open(&world, voter.http).await;
    let outbox = device.offline.outbox();
    for (item, amount) in [("fruit/apple", 1), ("fruit/apple", 2), ("milk", 3)] {
        let id = device.add(item, amount).await;
        soon(outbox.wait(id)).await.unwrap();
    }
    device.sync().await;
    assert!(voter.stop("TERM").0.success());
    for (item, amount) in [("fruit/pear", 4), ("tea", 5)] {
        device.add(item, amount).await;
    }
    outbox.withdraw(device.add("salt", 7).await).await.unwrap();
    let expected = device.describe();
    device.offline.close().await;
    drop((device, outbox));
    fixture::record(&Program::this_build(), CLIENT, &world.home(), &expected);
    reconnect_client(&world).await;
}

/// This test is also the generator of the fixture.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_members_directory_written_by_this_library_opens_offline() {
    let world = World::new();
    let voter = Member::open(&world, "voter", |it| it.bootstrap(Bootstrap::Alone)).await;
    let laptop = Member::laptop(&world).await;
    soon(laptop.group.when().caught_up()).await.unwrap();
    let outbox = laptop.group.outbox().await.unwrap();
    for (item, amount) in [("fruit/apple", 1), ("fruit/apple", 2), ("milk", 3)] {
        let id = laptop.add(&outbox, item, amount).await;
        soon(outbox.wait(id)).await.unwrap();
    }
    assert_eq!(laptop.edits().await, 2);
    voter.close(&world).await;
    for (item, amount) in [("fruit/pear", 4), ("tea", 5)] {
        laptop.add(&outbox, item, amount).await;
    }
    let unwanted = laptop.add(&outbox, "salt", 7).await;
    outbox.withdraw(unwanted).await.unwrap();
    let expected = describe_member(&laptop.group, &outbox).await;
    drop(outbox);
    laptop.close(&world).await;
    fixture::record(&Program::this_build(), MEMBER, &world.home(), &expected);
    reconnect_member(&world).await;
}

async fn reconnect_client(world: &World) {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let device = Device::open(world, silent.local_addr().unwrap()).await;
    assert_eq!(device.describe(), fixture::expected(&world.home()));
    device.offline.close().await;
    drop(device);

    let voter = serve(world);
    let device = Device::open(world, voter.http).await;
    let (outbox, last) = (device.offline.outbox(), device.add("rice", 6).await);
    soon(outbox.wait(last)).await.unwrap();
    assert_delivered(&outbox.writes());
    assert_eq!(device.client.counter(EDITS).get().await.unwrap(), 5);
    device.sync().await;
    let sizes = (device.mirrors.each_ref()).map(|it| it.stored().unwrap().items().unwrap().len());
    assert_eq!(sizes, [5, 2]);
    device.offline.close().await;
}

async fn reconnect_member(world: &World) {
    let laptop = Member::laptop(world).await;
    let outbox = laptop.group.outbox().await.unwrap();
    let found = describe_member(&laptop.group, &outbox).await;
    assert_eq!(found, fixture::expected(&world.home()));

    let voter = Member::open(world, "voter", |it| it).await;
    let last = laptop.add(&outbox, "rice", 6).await;
    soon(outbox.wait(last)).await.unwrap();
    assert_delivered(&outbox.writes());
    assert_eq!(laptop.edits().await, 5);
    drop(outbox);
    laptop.close(world).await;
    voter.close(world).await;
}

#[track_caller]
fn assert_delivered(writes: &[QueuedWrite]) {
    let (withdrawn, wanted): (Vec<_>, Vec<_>) = writes.iter().partition(|write| write.is_withdrawn);
    let is_refused = |write: &QueuedWrite| matches!(write.state, WriteState::Refused { .. });
    assert!(withdrawn.into_iter().all(is_refused), "{writes:?}");
    let is_applied = |write: &QueuedWrite| matches!(write.state, WriteState::Applied { .. });
    let applied = Vec::from_iter(wanted.into_iter().map(is_applied));
    assert_eq!(applied, [true, false, true, true, true, true], "{writes:?}");
}

fn describe_writes(writes: &[QueuedWrite]) -> Value {
    let describe = |write: &QueuedWrite| {
        let state = match &write.state {
            WriteState::Applied { cursor, .. } => json!({ "applied": cursor }),
            WriteState::Refused { cursor, .. } => json!({ "refused": cursor }),
            _ if write.is_withdrawn => json!("withdrawn"),
            _ => json!("pending"),
        };
        json!([write.id, write.label, state])
    };
    writes.iter().map(describe).collect()
}

async fn describe_member(group: &Group, outbox: &Outbox) -> Value {
    let (list, view) = (group.map::<String, u32>(LIST), outbox.view().await.unwrap());
    let stored = view.last_known().snapshot.view(&list).unwrap();
    let items = [stored, view.get(&list).unwrap()];
    json!({
        "writes": describe_writes(&outbox.writes()),
        "items": items.map(|it| Vec::from_iter(it.iter().map(Result::unwrap))),
        "pending": view.pending_keys(&list).unwrap(),
    })
}

async fn soon<T>(future: impl IntoFuture<Output = T>) -> T {
    tokio::time::timeout(PATIENCE, future).await.unwrap()
}

fn serve(world: &World) -> Up {
    let voter = Program::this_build().up(world, &["--data-dir=voter", "--bootstrap=alone"]);
    voter.wait_ready();
    voter
}

/// A client with an outbox, a mirror of the list and a mirror of a prefix.
struct Device {
    client: Client,
    offline: Offline,
    mirrors: [Mirror<u32>; 2],
}

impl Device {
    async fn open(world: &World, peer: SocketAddr) -> Self {
        let client = Client::builder().addresses([peer.to_string()]);
        let client = client.timeout(PATIENCE).build().unwrap();
        let offline = Offline::open(&client, world.home().join("device"));
        let (offline, list) = (offline.await.unwrap(), client.map::<u32>(LIST));
        let mirrors = [
            list.mirror(&offline).await.unwrap(),
            list.mirror_prefix(&offline, "fruit/").await.unwrap(),
        ];
        Self {
            client,
            offline,
            mirrors,
        }
    }

    /// Queues a write that adds and counts an item, and is refused if the list has the item.
    async fn add(&self, item: &str, amount: u32) -> u64 {
        let (list, edits) = (self.client.map::<u32>(LIST), self.client.counter(EDITS));
        let write = self.client.transaction().when(!list.exists(item));
        let write = write.then(list.insert(item, &amount)).then(edits.add(1));
        self.offline.outbox().push(item, &write).await.unwrap()
    }

    async fn sync(&self) {
        for mirror in &self.mirrors {
            mirror.sync().await.unwrap();
        }
    }

    fn describe(&self) -> Value {
        let items = |contents: Contents<u32>| {
            let items = contents.items().unwrap().into_iter();
            Vec::from_iter(items.map(|it| (it.key, it.value, it.pending)))
        };
        let mirrors = self.mirrors.each_ref();
        let outbox = self.offline.outbox();
        let writes = outbox.writes();
        json!({
            "writes": describe_writes(&writes),
            "results": Vec::from_iter(writes.iter().map(|it| outbox.results(it.id))),
            "stored": mirrors.map(|it| items(it.stored().unwrap())),
            "views": mirrors.map(|it| items(it.view().unwrap())),
        })
    }
}

/// A peer in this process.
struct Member {
    name: &'static str,
    net: Network,
    group: Group,
}

impl Member {
    async fn open(
        world: &World,
        name: &'static str,
        configure: fn(GroupBuilder) -> GroupBuilder,
    ) -> Self {
        let net = Network::builder("fixture").rendezvous(world.runtime());
        let net = net.data_dir(world.home().join(name)).timeout(PATIENCE);
        let net = net.build().await.unwrap();
        let group = configure(net.group(GroupKey::named("shop")));
        let group = group.open().await.unwrap();
        Self { name, net, group }
    }

    async fn laptop(world: &World) -> Self {
        Self::open(world, "laptop", |it| it.bootstrap(Bootstrap::Join).reader()).await
    }

    /// Queues the same write as [`Device::add`].
    async fn add(&self, outbox: &Outbox, item: &str, amount: u32) -> u64 {
        let (list, edits) = (
            self.group.map::<String, u32>(LIST),
            self.group.counter(EDITS),
        );
        let write = self.group.transaction().when(list.lacks_key(item));
        let write = write.then((list.insert(item.to_owned(), amount), edits.add(1)));
        outbox.push(item, write.commit()).await.unwrap()
    }

    async fn edits(&self) -> i64 {
        let edits = self.group.counter(EDITS);
        edits.get(Read::Linearizable).await.unwrap()
    }

    async fn close(self, world: &World) {
        let directory = world.home().join(self.name);
        self.net.close().await;
        drop(self);
        wait_unlocked(&directory).await;
    }
}
