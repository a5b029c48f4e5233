//! One application under random faults: members, HTTP clients, tokens, locks, queues and devices.
//!
//! Each part records what it was told in a [`Ledger`], and checks one promise of the book.

mod clients;
mod devices;
mod members;

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    env,
    process::{Command, Stdio},
    rc::Rc,
    sync::atomic::Ordering,
    time::Duration,
};

use quorate_testkit::{Fault, FaultKind, Host, Result, Sim, check, run};
use tokio::time::{sleep, timeout};

use crate::common::{ADMIN, client, has_replay, millis, secs, until};

/// The time in which faults happen and the programs write.
const BUSY: Duration = secs(25);

/// The time after that in which everything must have settled.
const SETTLE: Duration = secs(100);

/// What the programs have been told. It outlasts their crashes.
#[derive(Default)]
struct Ledger {
    tokens: BTreeMap<&'static str, String>,
    /// The writes by their keys in the map `writes`. Each also adds 1 to the counter `total`.
    writes: BTreeMap<String, Told>,
    /// Whether the revocation of the token `guest` has been acknowledged.
    is_revoked: bool,
    /// The jobs whose push has been acknowledged.
    jobs: BTreeSet<u64>,
    /// The fencing token of each acknowledged increment under the lock, by the value that it wrote.
    increments: BTreeMap<i64, u128>,
    /// The keys that the watch has delivered.
    watched: BTreeSet<String>,
    /// The hosts that have passed their last checks.
    settled: BTreeSet<String>,
}

/// What the author of a write knows about it.
#[derive(Clone, Copy, PartialEq, Debug)]
enum Told {
    Nothing,
    Applied,
    NotApplied,
    /// An outbox has stored it, and so must apply it in the end.
    Queued,
}

type Shared = Rc<RefCell<Ledger>>;

/// A program with its ledger.
#[derive(Clone)]
struct App {
    host: Host,
    ledger: Shared,
}

impl App {
    fn is_busy(&self) -> bool {
        self.host.elapsed() < BUSY
    }

    /// Waits for up to `most` milliseconds.
    async fn rest(&self, most: u64) {
        sleep(millis(1 + self.host.random(most))).await;
    }

    async fn token(&self, name: &str) -> String {
        until(async || self.ledger.borrow().tokens.get(name).cloned()).await
    }

    /// Returns the key of a new write.
    fn begin(&self) -> String {
        let writes = &mut self.ledger.borrow_mut().writes;
        let key = format!("{}/{:05}", self.host.name(), writes.len());
        writes.insert(key.clone(), Told::Nothing);
        key
    }

    fn tell(&self, key: &str, told: Told) {
        self.ledger.borrow_mut().writes.insert(key.to_owned(), told);
    }

    fn count(&self, wanted: impl Fn(Told) -> bool) -> i64 {
        let ledger = self.ledger.borrow();
        ledger.writes.values().filter(|it| wanted(**it)).count() as i64
    }

    async fn settle(&self) -> Result {
        let name = self.host.name().to_owned();
        self.ledger.borrow_mut().settled.insert(name);
        std::future::pending().await
    }
}

fn with<F>(ledger: &Shared, program: fn(App) -> F) -> impl Fn(Host) -> F + use<F> {
    let ledger = Rc::clone(ledger);
    move |host| {
        let ledger = Rc::clone(&ledger);
        program(App { host, ledger })
    }
}

fn workload(sim: &mut Sim) {
    let ledger = Shared::default();
    sim.hosts("peer", 3, with(&ledger, members::voter));
    add_users(sim, &ledger);
}

/// The workload with the clients at learners, whose parents are learners too.
fn workload_in_a_tree(sim: &mut Sim) {
    let ledger = Shared::default();
    sim.hosts("voter", 3, with(&ledger, members::voter));
    sim.hosts("parent", 4, with(&ledger, members::parent));
    sim.hosts("peer", 3, with(&ledger, members::leaf));
    add_users(sim, &ledger);
}

fn add_users(sim: &mut Sim, ledger: &Shared) {
    sim.host("laptop", with(ledger, members::reader));
    sim.host("phone", with(ledger, devices::editor));
    sim.host("remote", with(ledger, devices::editor));
    sim.host("viewer", with(ledger, devices::viewer));
    sim.host("shop", with(ledger, clients::shop));
    sim.host("watcher", with(ledger, clients::watcher));
    sim.client("auditor", with(ledger, audit));
    sim.script(secs(0)..BUSY + SETTLE, Fault::thin_link("remote", 512_000));
    sim.random_faults(FaultKind::ALL, BUSY);
}

/// Compares the final state with the ledger.
async fn audit(app: App) -> Result {
    let hosts = ["laptop", "phone", "remote", "shop", "viewer"];
    let is_late = |host: &&str| !app.ledger.borrow().settled.contains(*host);
    let late = || Vec::from_iter(hosts.into_iter().filter(is_late));
    let settled = until(async || late().is_empty().then_some(()));
    assert!(
        timeout(BUSY + SETTLE, settled).await.is_ok(),
        "{:?} have not settled",
        late()
    );

    let client = client(&app.host, ADMIN);
    let jobs = client.queue::<u64>("jobs");
    until(async || (jobs.size().await.ok()? == 0).then_some(())).await;
    let finished = client.map::<u32>("finished").items().await?;
    let finished = BTreeSet::from_iter(finished.items.iter().map(|it| it.key.parse().unwrap()));
    assert!(
        finished.is_superset(&app.ledger.borrow().jobs),
        "a job is lost"
    );
    let acks = client.counter("acks").get().await?;
    assert_eq!(acks, finished.len() as i64, "a job was finished twice");

    let stored = client.map::<String>("writes").items().await?.items;
    let stored = BTreeSet::from_iter(stored.into_iter().map(|it| it.key));
    let total = client.counter("total").get().await?;
    assert_eq!(total, stored.len() as i64, "a write was applied twice");
    for (key, told) in &app.ledger.borrow().writes {
        let expected = (*told != Told::Nothing).then_some(*told != Told::NotApplied);
        assert!(
            expected.is_none_or(|it| it == stored.contains(key)),
            "{key} was {told:?}"
        );
    }
    let is_complete = || app.ledger.borrow().watched.is_superset(&stored);
    let watched = timeout(SETTLE, until(async || is_complete().then_some(()))).await;
    assert!(watched.is_ok(), "the watch has missed a write");
    let tokens = Vec::from_iter(app.ledger.borrow().increments.values().copied());
    assert!(tokens.is_sorted(), "a fencing token has decreased");
    Ok(())
}

#[test]
fn the_promises_of_the_book_hold_under_random_faults() {
    check(0..quorate_tests::thorough(1, 2), workload);
}

#[test]
fn the_promises_hold_at_learners_that_are_two_levels_deep() {
    check(0..1, workload_in_a_tree);
    assert!(members::WAS_DEEP.load(Ordering::Relaxed));
}

#[test]
fn a_seed_gives_the_same_trace_in_another_process() {
    const IS_CHILD: &str = "QUORATE_PRINT_TRACES";
    let seeds = quorate_tests::rounds(3..4, 0..200);
    let hashes = || {
        let hashes = seeds.clone().map(|seed| run(seed, workload).trace_hash());
        format!("hashes {:?}", Vec::from_iter(hashes))
    };
    if env::var_os(IS_CHILD).is_some() {
        return println!("{}", hashes());
    }
    if has_replay() {
        let mut child = Command::new(env::current_exe().unwrap());
        child.args(["--nocapture", "a_seed_gives_the_same_trace"]);
        let child = child.env(IS_CHILD, "1").stdout(Stdio::piped()).spawn();
        let (expected, output) = (hashes(), child.unwrap().wait_with_output());
        let printed = String::from_utf8(output.unwrap().stdout).unwrap();
        assert!(printed.contains(&expected), "{expected}\n{printed}");
    }
}
