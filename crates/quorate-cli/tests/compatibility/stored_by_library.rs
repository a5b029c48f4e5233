//! A data directory that an application wrote through the library.
//!
//! One peer holds three groups in one log: maps, a machine with `Table` and `Sequence`, and a
//! machine with opaque state. Each group has two checkpoints and a log tail after them.

use std::{fs, path::Path};

use data_encoding::BASE64;
use quorate::{
    Bootstrap, CheckpointPolicy, Group, GroupKey, Key, Network, Read,
    data_dir::{self, DataDirError},
};
use quorate_tests::{PATIENCE, World};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::{Value, json};

use crate::compatibility::{
    fixture,
    machines::{Action, Journal, Jukebox},
    program::Program,
};

const FIXTURE: &str = "library";
/// The number of write rounds in a fixture. A checkpoint follows each round but the last.
const ROUNDS: u64 = 3;
const USERS_PER_ROUND: u64 = 60;
/// Enough for a `Sequence` to need several pages by the last round.
const SONGS_PER_ROUND: u64 = 100;
/// A value of this size is stored beside its leaf, in two pieces.
const LARGE_VALUE: usize = 300 << 10;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn data_written_by_released_libraries_opens_and_takes_writes() {
    for archive in fixture::archives(FIXTURE, "0.1.0") {
        let world = World::new();
        fixture::unpack(&archive, &world.home());
        read_back_and_write(&world, "latest_checkpoints").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn older_checkpoints_of_released_libraries_replay_to_the_same_state() {
    for archive in fixture::archives(FIXTURE, "0.1.0") {
        let world = World::new();
        fixture::unpack(&archive, &world.home());
        damage_latest_checkpoints(&world.home().join("data"));
        read_back_and_write(&world, "older_checkpoints").await;
    }
}

/// This test is also the generator of the fixture.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn data_written_by_this_library_opens_and_takes_writes() {
    let world = World::new();
    let app = App::open(&world).await;
    app.write(0).await;
    let older = app.checkpoint().await;
    app.write(1).await;
    let latest = app.checkpoint().await;
    app.write(2).await;
    let expected = json!({
        "peer": app.net.peer().to_string(),
        "older_checkpoints": older,
        "latest_checkpoints": latest,
        "contents": app.contents().await,
        "digests": app.digests().await,
    });
    app.close(&world).await;
    fixture::record(&Program::this_build(), FIXTURE, &world.home(), &expected);
    read_back_and_write(&world, "latest_checkpoints").await;
}

/// Opens the directory, compares it with its record, writes to it, and restarts once more.
async fn read_back_and_write(world: &World, starts_from: &str) {
    let expected = fixture::expected(&world.home());
    // A running group upgrades its machine, which changes the digest, so the maps replay offline.
    let maps = GroupKey::named("maps").group_id("quorate.collections");
    let offline = data_dir::Recovery::new(world.home().join("data")).group(maps);
    let replayed = offline.inspect().await.unwrap().digest.unwrap();
    let app = App::open(world).await;
    let recovery = app.net.recovery().unwrap();
    assert!(!recovery.fresh && !recovery.ended && recovery.damage.is_empty());
    assert_eq!(app.net.peer().to_string(), expected["peer"]);
    assert_eq!(app.contents().await, expected["contents"]);
    // Equal digests show that the log tail was applied exactly as the release applied it.
    assert_eq!(json!(replayed.0), expected["digests"][0]);
    assert_eq!(app.digests().await[1], expected["digests"][1]);
    assert_eq!(app.started_from(), expected[starts_from]);

    app.write(ROUNDS).await;
    app.checkpoint().await;
    app.write(ROUNDS + 1).await;
    let written = app.contents().await;
    let users = |contents: &Value| contents["users"].as_array().unwrap().len() as u64;
    let added = 2 * (USERS_PER_ROUND - 1);
    assert_eq!(users(&written), users(&expected["contents"]) + added);
    app.close(world).await;

    let app = App::open(world).await;
    assert_eq!(app.contents().await, written);
    app.close(world).await;
}

/// Waits until a closed peer has released its directory.
pub(crate) async fn wait_released(world: &World) {
    wait_unlocked(&world.home().join("data")).await;
}

/// Waits until no peer has locked `directory`.
pub(crate) async fn wait_unlocked(directory: &Path) {
    let released = async {
        while let Err(DataDirError::Locked { .. }) = data_dir::hold(directory) {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(PATIENCE, released).await.unwrap();
}

/// Overwrites the manifest of each group's latest checkpoint.
pub(crate) fn damage_latest_checkpoints(directory: &Path) {
    for (_, vault) in data_dir::vaults(directory).unwrap() {
        let manifests = fs::read_dir(vault.join("manifest")).unwrap();
        let latest = manifests.map(|it| it.unwrap().path()).max_by_key(|path| {
            let manifest: Value = serde_json::from_slice(&fs::read(path).unwrap()).unwrap();
            manifest["id"].as_u64().unwrap()
        });
        fs::write(latest.unwrap(), "damaged").unwrap();
    }
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
struct User {
    age: u8,
    email: Option<String>,
    tags: Vec<String>,
}

fn user(round: u64, number: u64) -> (String, User) {
    let user = User {
        age: number as u8,
        email: number
            .is_multiple_of(2)
            .then(|| format!("{number}@example.org")),
        tags: vec![format!("round {round}"), "caf\u{e9}".to_owned()],
    };
    (format!("user/{round}/{number}"), user)
}

/// An application with one peer, which is the only voter of its groups.
struct App {
    net: Network,
    maps: Group,
    jukebox: Group<Jukebox>,
    journal: Group<Journal>,
}

impl App {
    async fn open(world: &World) -> Self {
        let net = Network::builder("fixture")
            .rendezvous(world.runtime())
            .data_dir(world.home().join("data"))
            .timeout(PATIENCE);
        let net = net.build().await.unwrap();
        let on_request = CheckpointPolicy {
            bytes: None,
            ..CheckpointPolicy::default()
        };
        // With so little retention the log is compacted, and a start needs a checkpoint.
        let group = |name| {
            let group = net.group(GroupKey::named(name)).bootstrap(Bootstrap::Alone);
            group.checkpoints(on_request).log_retention(1, 1 << 10)
        };
        let maps = group("maps").open().await.unwrap();
        let jukebox = group("jukebox").machine(Jukebox).open().await.unwrap();
        let journal = group("journal").machine(Journal).open().await.unwrap();
        Self {
            net,
            maps,
            jukebox,
            journal,
        }
    }

    /// Closes the peer and waits until it has released its directory.
    async fn close(self, world: &World) {
        self.net.close().await;
        drop((self.maps, self.jukebox, self.journal));
        wait_released(world).await;
    }

    /// Writes one round to every group. The outcomes depend on the rounds before it.
    async fn write(&self, round: u64) {
        self.write_maps(round).await;
        let songs = (0..SONGS_PER_ROUND).map(|number| {
            let song = format!("song {round}.{number}");
            self.jukebox.execute(Action::Append(song))
        });
        for queued in futures::future::join_all(songs).await {
            assert!(queued.unwrap().outcome.is_some());
        }
        for rank in [50, 0] {
            let song = format!("request {round}.{rank}");
            let queued = self.jukebox.execute(Action::Insert { rank, song }).await;
            assert!(queued.unwrap().outcome.is_some());
        }
        let played = self.jukebox.execute(Action::Play).await.unwrap();
        assert_eq!(played.outcome, Some(format!("request {round}.0")));
        let lines = self.journal.execute(format!("round {round}")).await;
        assert_eq!(lines.unwrap().outcome, round + 1);
    }

    async fn write_maps(&self, round: u64) {
        let users = self.maps.map::<String, User>("users");
        let inserts = (0..USERS_PER_ROUND).map(|number| {
            let (name, user) = user(round, number);
            users.insert(name, user)
        });
        for inserted in futures::future::join_all(inserts).await {
            assert_eq!(inserted.unwrap().outcome, None);
        }
        let before = round.checked_sub(1);
        if let Some((name, user)) = before.map(|round| user(round, 8)) {
            assert_eq!(users.remove(name).await.unwrap().outcome, Some(user));
        }
        let rounds = self.maps.map::<(i64, String), u64>("rounds");
        let exchange = rounds.compare_exchange((-1, "last".to_owned()), before, Some(round));
        assert!(exchange.await.unwrap().outcome.swapped);
        // A registered client puts its entries in the log and the client table in the state.
        let client = self.maps.client().await.unwrap();
        let insert = client.write(rounds.insert((round as i64, String::new()), u64::MAX));
        assert_eq!(insert.await.unwrap().outcome, None);
        let blobs = self.maps.map::<Vec<u8>, Vec<u8>>("blobs");
        let large = [round as u8, 0, 0xff].repeat(LARGE_VALUE / 3);
        let replaced = blobs.insert(vec![0, 0xff], large).await.unwrap().outcome;
        assert_eq!(replaced.map(|large| u64::from(large[0])), before);
    }

    /// Writes a checkpoint of every group and returns their indexes.
    async fn checkpoint(&self) -> Value {
        json!([
            self.maps.checkpoint().await.unwrap().index.0,
            self.jukebox.checkpoint().await.unwrap().index.0,
            self.journal.checkpoint().await.unwrap().index.0,
        ])
    }

    /// Returns the indexes of the checkpoints that the groups started from.
    fn started_from(&self) -> Value {
        let groups = [
            self.maps.checkpoints(),
            self.jukebox.checkpoints(),
            self.journal.checkpoints(),
        ];
        json!(groups.map(|group| Some(group?.started_from?.cursor.index.0)))
    }

    /// Reads everything that the groups hold.
    async fn contents(&self) -> Value {
        let blobs = self.items::<Vec<u8>, Vec<u8>>("blobs").await;
        let blobs = blobs.iter().map(|(key, value)| (key, BASE64.encode(value)));
        json!({
            "users": self.items::<String, User>("users").await,
            "rounds": self.items::<(i64, String), u64>("rounds").await,
            "blobs": blobs.collect::<Vec<_>>(),
            "jukebox": self.jukebox.query((), Read::Linearizable).await.unwrap(),
            "journal": self.journal.query((), Read::Linearizable).await.unwrap(),
        })
    }

    async fn items<K: Key, V: DeserializeOwned>(&self, map: &str) -> Vec<(K, V)> {
        let snapshot = self.maps.snapshot(Read::Linearizable).await.unwrap();
        snapshot.iter(map).map(Result::unwrap).collect()
    }

    async fn digests(&self) -> Value {
        json!([
            self.maps.digest().await.unwrap().digest.0,
            self.jukebox.digest().await.unwrap().digest.0,
        ])
    }
}
