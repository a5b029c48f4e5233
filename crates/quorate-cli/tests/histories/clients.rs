//! Concurrent users of the Rust client, which record every request and every reply.
//!
//! Each client knows two neighbouring peers. A client that knew all would move to the leader, and
//! no follower or deposed leader would be asked. Its workers start their bursts together, so that
//! the client sends batches.

use std::{
    collections::BTreeMap,
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use quorate_client::Client;
use quorate_tests::{Dice, PATIENCE, Request, Response, eventually};
use serde_json::{Value, json};
use tokio::{
    runtime::{self, Runtime},
    task::{JoinHandle, spawn_blocking},
    time::{Instant, MissedTickBehavior, interval_at},
};

use super::{
    cluster::PEERS,
    lists::Lists,
    record::{End, Record},
    registers::{LANES, Registers},
};

/// Each client's timeout in seconds. Faults outlast the short ones, so that outcomes stay unknown.
/// So does every write on a busy machine, where only the long ones let the test go on.
const TIMEOUTS: [u64; PEERS] = [2, 8, 16, 4, 2];

/// The time between the starts of two bursts, which leaves CPU time to the peers.
const PERIOD: Duration = Duration::from_millis(500);

/// The operations that a worker runs without a pause.
const BURST: usize = 3;

/// The workers of each client that use the lists.
const LIST_WORKERS: usize = 2;

/// A planted mistake, which a checker must find.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Flaw {
    /// Reads are local, but recorded as linearizable.
    StaleReads,
    /// A transaction lacks the conditions that its reads are unchanged.
    UncheckedTransactions,
    /// A procedure commits without those conditions.
    UncheckedProcedures,
}

/// The running clients. Dropping them saves the histories, also after a panic.
pub(super) struct Clients {
    runtime: Runtime,
    shared: Arc<Shared>,
    workers: Vec<JoinHandle<()>>,
    /// Knows all peers and outlasts an election. It writes the large values, and reads at the end.
    patient: Worker,
    directory: PathBuf,
}

/// The saved histories.
pub(super) struct Histories {
    pub(super) directory: PathBuf,
    /// The number of events by kind, such as `cas ok`.
    pub(super) counts: BTreeMap<String, usize>,
}

struct Shared {
    registers: Registers,
    lists: Lists,
    is_over: AtomicBool,
    next_process: AtomicU64,
    counts: Mutex<BTreeMap<String, usize>>,
}

/// A sequential user of a client.
pub(super) struct Worker {
    pub(super) client: Client,
    pub(super) dice: Dice,
    pub(super) flaw: Option<Flaw>,
    /// The peer for local reads.
    peer: SocketAddr,
    process: u64,
    shared: Arc<Shared>,
}

impl Clients {
    pub(super) fn start(
        name: &str,
        peers: &[SocketAddr],
        flaw: Option<Flaw>,
        dice: &mut Dice,
    ) -> Self {
        let mut builder = runtime::Builder::new_multi_thread();
        let runtime = builder.worker_threads(2).enable_all().build().unwrap();
        let shared = Arc::new(Shared {
            registers: Registers::new(),
            lists: Lists::new(),
            is_over: AtomicBool::new(false),
            next_process: AtomicU64::new(0),
            counts: Mutex::default(),
        });
        let worker = |client: &Client, peer, flaw, dice: &mut Dice| Worker {
            client: client.clone(),
            dice: Dice::of(dice),
            flaw,
            peer,
            process: shared.next_process.fetch_add(1, Relaxed),
            shared: Arc::clone(&shared),
        };
        let mut workers = Vec::new();
        for (number, peer) in peers.iter().enumerate() {
            let timeout = Duration::from_secs(TIMEOUTS[number]);
            let client = client(&[*peer, peers[(number + 1) % peers.len()]], timeout);
            let first_burst = Instant::now() + dice.time(PERIOD / 10);
            for lane in 0..LANES + LIST_WORKERS {
                let worker = worker(&client, *peer, flaw, dice);
                workers.push(runtime.spawn(worker.run(lane, first_burst)));
            }
        }
        let patient = worker(&client(peers, PATIENCE / 4), peers[0], None, dice);
        let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join("histories");
        let directory = directory.join(name);
        fs::create_dir_all(&directory).unwrap();
        Self {
            runtime,
            shared,
            workers,
            patient,
            directory,
        }
    }

    /// Writes a key that is no part of the histories.
    pub(super) fn set(&self, key: &str, value: Vec<u8>) {
        let kv = self.patient.client.kv();
        self.runtime.block_on(kv.put(key, value)).unwrap();
    }

    pub(super) fn delete_prefix(&self, prefix: &str) {
        let kv = self.patient.client.kv();
        self.runtime.block_on(kv.delete_prefix(prefix)).unwrap();
    }

    /// Records the start or the stop of a fault, for the reader of a history.
    pub(super) fn note_fault(&self, edge: &str, fault: &str) {
        let event = json!({ "process": "nemesis", "f": edge, "value": fault });
        self.shared.registers.record.push("info", event.clone());
        self.shared.lists.record.push("info", event);
        self.shared.count(format!("fault {edge}"));
    }

    /// Waits for `more` further events of a kind, such as `write ok`, or `error` for any call that
    /// a client has given up. Each event has its own deadline, so a slow machine only takes longer.
    pub(super) fn wait_for(&self, kind: &str, more: usize) {
        let count = || self.shared.counts.lock().unwrap().get(kind).copied();
        let before = count().unwrap_or(0);
        for wanted in before + 1..=before + more {
            eventually(kind, || {
                let has_panicked = self.workers.iter().any(JoinHandle::is_finished);
                assert!(!has_panicked, "a worker has panicked");
                count().filter(|count| *count >= wanted)
            });
        }
    }

    /// Stops the workers. Then reads every key, so that the histories show any lost write.
    pub(super) fn finish(mut self) -> Histories {
        self.shared.is_over.store(true, Relaxed);
        self.runtime.block_on(async {
            for worker in self.workers.drain(..) {
                worker.await.unwrap();
            }
            self.shared.registers.read_all(&mut self.patient).await;
            self.shared.lists.read_all(&mut self.patient).await;
        });
        Histories {
            directory: self.directory.clone(),
            counts: self.shared.counts.lock().unwrap().clone(),
        }
    }
}

impl Drop for Clients {
    fn drop(&mut self) {
        let (registers, lists) = (&self.shared.registers, &self.shared.lists);
        registers.record.save(&self.directory.join(REGISTERS));
        lists.record.save(&self.directory.join(LISTS));
    }
}

const REGISTERS: &str = "registers.json";
const LISTS: &str = "lists.json";

impl Histories {
    pub(super) fn registers(&self) -> String {
        fs::read_to_string(self.directory.join(REGISTERS)).unwrap()
    }

    pub(super) fn lists(&self) -> String {
        fs::read_to_string(self.directory.join(LISTS)).unwrap()
    }
}

impl Shared {
    fn count(&self, what: String) {
        *self.counts.lock().unwrap().entry(what).or_default() += 1;
    }
}

impl Worker {
    /// Uses the registers of `lane`, or the lists if there is no such lane.
    async fn run(mut self, lane: usize, first_burst: Instant) {
        let shared = Arc::clone(&self.shared);
        let mut bursts = interval_at(first_burst, PERIOD);
        bursts.set_missed_tick_behavior(MissedTickBehavior::Skip);
        while !shared.is_over.load(Relaxed) {
            bursts.tick().await;
            for _ in 0..BURST {
                if lane < LANES {
                    shared.registers.step(&mut self, lane).await;
                } else {
                    shared.lists.step(&mut self).await;
                }
            }
        }
    }

    /// Records `event`, runs `operation`, and records its end. `call` names it in the counts.
    pub(super) async fn perform(
        &mut self,
        record: &Record,
        call: &str,
        mut event: Value,
        operation: impl Future<Output = Result<End, quorate_client::Error>>,
    ) -> End {
        event["process"] = json!(self.process);
        record.push("invoke", event.clone());
        let end = operation.await.unwrap_or_else(End::Error);
        match &end {
            End::Ok(value) => event["value"] = value.clone(),
            End::Refused => {}
            End::Error(error) => event["error"] = json!(error.to_string()),
        }
        record.push(end.name(), event);
        self.shared.count(format!("{call} {}", end.name()));
        if matches!(end, End::Error(_)) {
            self.shared.count("error".to_owned());
        }
        // The operation may still take effect, so the next one is concurrent with it.
        if end.name() == "info" {
            self.process = self.shared.next_process.fetch_add(1, Relaxed);
        }
        end
    }

    /// With [`Flaw::StaleReads`], returns a local read of `path`, which the client does not offer.
    pub(super) fn stale_read(&self, path: &str) -> Option<impl Future<Output = Response> + use<>> {
        let (request, peer) = (Request::get(format!("{path}consistency=local")), self.peer);
        let read = async move {
            let response = spawn_blocking(move || request.send(peer)).await;
            response.unwrap().unwrap()
        };
        (self.flaw == Some(Flaw::StaleReads)).then_some(read)
    }
}

fn client(peers: &[SocketAddr], timeout: Duration) -> Client {
    let builder = Client::builder().addresses(peers.iter().map(SocketAddr::to_string));
    builder.timeout(timeout).build().unwrap()
}
