//! The machines, their peers and the store.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use quorate_backup::{
    BackupKey, StoreConfig, Time, object_store::memory::InMemory, testing::FaultyStore,
};
use quorate_core::{
    Bootstrap, CheckpointPolicy, GenesisId, GroupId, GroupKey, GroupProfile, Member, PeerId,
    Purpose, Random,
};
use quorate_net::MemoryNetwork;
use tempfile::TempDir;
use tokio::task::spawn_blocking;

use super::{
    model::{History, Keys, Timeline, Write},
    simulated_time::{WallClock, elapse},
};
use crate::{
    Group, Network, Read, Snapshot,
    backup::{Backup, BackupOptions},
    data_dir::is_in_use,
};

pub(super) const LEASE_TIMEOUT_MS: u64 = 3_000;
const MAP: &str = "keys";

pub(super) struct Running {
    pub(super) net: Network,
    pub(super) group: Group,
    pub(super) backup: Backup,
}

pub(super) struct Machine {
    pub(super) dir: PathBuf,
    /// The position in [`World::histories`] of the history that the directory has or joins.
    pub(super) history: usize,
    pub(super) clock: WallClock,
    pub(super) connection: Arc<FaultyStore>,
    pub(super) running: Option<Running>,
}

/// Copies of the directories of one history's machines.
pub(super) struct Copies {
    pub(super) history: usize,
    pub(super) timeline: Timeline,
    pub(super) dirs: Vec<(usize, PathBuf)>,
}

pub(super) struct World {
    random: Random,
    pub(super) steps: Vec<String>,
    pub(super) truth: WallClock,
    pub(super) began: Time,
    pub(super) store: Arc<InMemory>,
    pub(super) machines: Vec<Machine>,
    pub(super) histories: Vec<History>,
    /// One network per history.
    networks: Vec<MemoryNetwork>,
    /// The history that gets the writes.
    pub(super) current: usize,
    pub(super) copies: Option<Copies>,
    /// Whether the store has lost objects.
    pub(super) is_damaged: bool,
    /// The history that held the lease at the last check, and the time of that check.
    pub(super) holder: Option<(GenesisId, Time)>,
    key: Option<BackupKey>,
    /// The segment size and the snapshot interval.
    pub(super) sizes: (u64, u64),
    /// The longest lag and the lease timeout.
    pub(super) timing_ms: (u64, u64),
    pub(super) held_bytes: u64,
    pub(super) audit_period_ms: u64,
    /// The number of keys and paths that were handed out.
    counter: u64,
    root: TempDir,
}

pub(super) fn network_name(is_drill: bool) -> &'static str {
    if is_drill { "drill" } else { "live" }
}

pub(super) fn group_key(is_drill: bool) -> GroupKey {
    GroupKey::named(network_name(is_drill))
}

pub(super) fn keys_of(state: &Snapshot) -> Keys {
    let items = state.iter::<u64, u64>(MAP);
    items.map(|item| item.unwrap().0).collect()
}

impl World {
    pub(super) fn new(seed: u64) -> Self {
        let truth = WallClock::start();
        let mut world = Self {
            random: Random::new(seed, PeerId([0; 32])),
            steps: Vec::new(),
            began: truth.now(),
            truth,
            store: Arc::default(),
            machines: Vec::new(),
            histories: Vec::new(),
            networks: Vec::new(),
            current: 0,
            copies: None,
            is_damaged: false,
            holder: None,
            key: seed
                .is_multiple_of(4)
                .then(|| BackupKey::from_bytes([7; 32])),
            sizes: (0, 0),
            timing_ms: (400, LEASE_TIMEOUT_MS),
            held_bytes: 0,
            audit_period_ms: 45_000,
            counter: 0,
            root: tempfile::tempdir().unwrap(),
        };
        world.sizes = world.pick(&[(4, 8), (5, 20), (100, 1_000)]);
        world.held_bytes = world.pick(&[600, 1 << 20, 1 << 20]);
        world
    }

    /// Draws a number below `end`.
    pub(super) fn below(&mut self, end: u64) -> u64 {
        self.random.draw(Purpose::Election) % end
    }

    pub(super) fn pick<T: Clone>(&mut self, from: &[T]) -> T {
        from[self.below(from.len() as u64) as usize].clone()
    }

    pub(super) fn note(&mut self, step: impl std::fmt::Display) {
        let millis = (self.truth.now() - self.began).num_milliseconds();
        self.steps.push(format!("{millis:>8} ms  {step}"));
    }

    pub(super) fn new_path(&mut self) -> PathBuf {
        self.counter += 1;
        self.root.path().join(self.counter.to_string())
    }

    /// Returns the configuration of a process that reaches a store through `connection`.
    pub(super) fn config(&self, connection: &Arc<FaultyStore>, clock: &WallClock) -> StoreConfig {
        let (connection, clock) = (Arc::clone(connection), clock.clone());
        let config = StoreConfig::custom(connection, "store").clock(move || clock.now());
        self.key.iter().cloned().fold(config, StoreConfig::key)
    }

    /// Adds a history, whose genesis is not known until it has started.
    pub(super) fn add_history(&mut self, base: Keys, is_drill: bool) -> usize {
        let (now, writes) = (self.truth.now(), Vec::new());
        self.networks.push(MemoryNetwork::new());
        self.histories.push(History {
            genesis: GenesisId([0; 16]),
            is_drill,
            timeline: Timeline { base, writes },
            abandoned: Vec::new(),
            last_running: now,
            last_quorum: now,
        });
        self.histories.len() - 1
    }

    pub(super) fn add_machine(&mut self, history: usize, dir: PathBuf) -> usize {
        let connection = FaultyStore::new(self.store.clone(), self.below(1 << 32));
        self.machines.push(Machine {
            dir,
            history,
            clock: self.truth.another(),
            connection,
            running: None,
        });
        self.machines.len() - 1
    }

    /// Returns the machines of a history.
    pub(super) fn members(&self, history: usize) -> Vec<usize> {
        let all = 0..self.machines.len();
        all.filter(|it| self.machines[*it].history == history)
            .collect()
    }

    pub(super) fn running(&self, history: usize) -> impl Iterator<Item = &Running> {
        let members = self.machines.iter().filter(move |it| it.history == history);
        members.filter_map(|it| it.running.as_ref())
    }

    /// Starts a machine's peer and its backup, unless they run.
    pub(super) async fn start(&mut self, number: usize, bootstrap: Bootstrap) {
        let machine = &self.machines[number];
        if machine.running.is_some() {
            return;
        }
        let is_drill = self.histories[machine.history].is_drill;
        let net = Network::builder(network_name(is_drill))
            .in_process(&self.networks[machine.history])
            .timeout(Duration::from_secs(3))
            .data_dir(&machine.dir);
        let net = net.build().await.unwrap();
        let profile = GroupProfile {
            heartbeat: Duration::from_millis(150),
            election_min: Duration::from_millis(500),
            election_max: Duration::from_millis(900),
            reserve_entries: 4,
            // The backup must read most entries from the disk.
            reserve_bytes: 1_000,
            ..GroupProfile::lan()
        };
        let checkpoints = CheckpointPolicy {
            entries: Some(12),
            ..CheckpointPolicy::default()
        };
        let group = net.group(group_key(is_drill)).profile(profile);
        let group = group.checkpoints(checkpoints).bootstrap(bootstrap);
        let group = group.open().await.unwrap();
        let options = BackupOptions::new(self.config(&machine.connection, &machine.clock))
            .segment(self.sizes.0)
            .snapshot_interval(self.sizes.1)
            .max_lag(Duration::from_millis(self.timing_ms.0))
            .max_held_bytes(self.held_bytes)
            .lease_timeout(Duration::from_millis(self.timing_ms.1))
            .audit_period(Duration::from_millis(self.audit_period_ms))
            .successor_of(original_group());
        let backup = Backup::start(&group, options).await.unwrap();
        self.machines[number].running = Some(Running { net, group, backup });
    }

    /// Stops a machine's peer, and waits until its directory is free.
    pub(super) async fn stop(&mut self, number: usize, is_clean: bool) {
        self.observe();
        let Some(Running { net, backup, .. }) = self.machines[number].running.take() else {
            return;
        };
        if is_clean {
            backup.close(Duration::from_millis(800)).await;
            net.close().await;
        } else {
            net.crash();
        }
        drop((backup, net));
        let history = self.machines[number].history;
        self.histories[history].last_running = self.truth.now();
        // The disk thread ends in real time.
        while is_in_use(&self.machines[number].dir) {
            spawn_blocking(std::thread::yield_now).await.unwrap();
        }
    }

    /// Records which histories run, and which have a quorum.
    pub(super) fn observe(&mut self) {
        let now = self.truth.now();
        for history in 0..self.histories.len() {
            let statuses: Vec<_> = self.running(history).map(|it| it.group.status()).collect();
            let runs = |member: Member| statuses.iter().any(|it| it.me == Some(member));
            if !statuses.is_empty() {
                self.histories[history].last_running = now;
            }
            if statuses.iter().any(|it| it.configuration.quorum(runs)) {
                self.histories[history].last_quorum = now;
            }
        }
    }

    /// Waits until a machine can read, and returns the state.
    pub(super) async fn read(&mut self, number: usize) -> Keys {
        let machine = &self.machines[number];
        let group = &machine.running.as_ref().unwrap().group;
        let read = group.snapshot(Read::Linearizable);
        let state = read.timeout(Duration::from_secs(60)).await.unwrap();
        self.histories[machine.history].genesis = group.status().genesis.unwrap();
        keys_of(&state)
    }

    /// Writes a new key to the current history. Returns the key if the write is acknowledged.
    pub(super) async fn write(&mut self) -> Option<u64> {
        let choice = self.below(3) as usize;
        let running = self.running(self.current).map(|it| it.group.clone());
        let group = running.take(choice + 1).last()?;
        self.counter += 1;
        let (key, sent) = (self.counter, self.truth.now());
        let written = group.map::<u64, u64>(MAP).insert(key, key).await.ok();
        let acknowledged = written.map(|it| (it.cursor.index, self.truth.now()));
        let writes = &mut self.histories[self.current].timeline.writes;
        writes.push(Write {
            key,
            sent,
            acknowledged,
        });
        acknowledged.map(|_| key)
    }

    /// Lets time pass until `holds`, for at most `millis`. Returns whether it holds.
    pub(super) async fn until(&self, millis: u64, holds: impl Fn(&Self) -> bool) -> bool {
        for _ in 0..millis / 250 {
            if holds(self) {
                break;
            }
            elapse(250).await;
        }
        holds(self)
    }
}

fn original_group() -> GroupId {
    use quorate_state::Machine as _;
    group_key(false).group_id(quorate_state::Collections.name())
}

pub(super) fn copy_directory(from: &Path, to: &Path) {
    std::fs::DirBuilder::new().create(to).unwrap();
    std::fs::set_permissions(to, from.metadata().unwrap().permissions()).unwrap();
    for entry in from.read_dir().unwrap().map(Result::unwrap) {
        let to = to.join(entry.file_name());
        match entry.file_type().unwrap().is_dir() {
            true => copy_directory(&entry.path(), &to),
            false => drop(std::fs::copy(entry.path(), to).unwrap()),
        }
    }
}
