//! Elle's list-append workload, which `adya` checks for strict serializability.
//!
//! An operation reads and appends to several lists, which are the values of one map. Every element
//! is unique, so a read reveals the order of all earlier appends. An append rewrites its whole
//! list, so it is correct only if the group enforces the condition that the list is unchanged.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

use adya::{History, Opts, Report, Workload};
use futures::future::try_join_all;
use quorate::{Attempt, Group, Map, Named, TransactError, procedure::Procedure};
use quorate_client::{Client, Error};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{
    clients::{Flaw, Worker},
    record::{End, Record},
};

const NAME: &str = "lists";
pub(super) const LISTS: Named<Map<String, List>> = Named::new(NAME);

/// The lists in use at a time. So few that operations often conflict.
const ACTIVE_LISTS: usize = 8;

/// After this many appends, a new list replaces the oldest active one.
const APPENDS_PER_LIST: u64 = 16;

const MAX_STEPS: usize = 4;

type List = Vec<u64>;

/// An append to a list, or without an element a read.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct Step {
    key: u64,
    element: Option<u64>,
}

pub(super) struct Lists {
    pub(super) record: Record,
    next_element: AtomicU64,
}

impl Lists {
    pub(super) fn new() -> Self {
        Self {
            record: Record::new(),
            next_element: AtomicU64::new(0),
        }
    }

    /// Runs one random operation: a plain read, a transaction or a call of a procedure.
    pub(super) async fn step(&self, worker: &mut Worker) {
        let way = worker.dice.below(3);
        let mut steps = Vec::new();
        for _ in 0..=worker.dice.below(MAX_STEPS) {
            let key = self.oldest_key() + worker.dice.below(ACTIVE_LISTS) as u64;
            if way == 0 {
                return self.get(worker, key).await;
            }
            let appends = worker.dice.below(2) == 0;
            let element = appends.then(|| self.next_element.fetch_add(1, Relaxed));
            steps.push(Step { key, element });
        }
        let (client, flaw) = (worker.client.clone(), worker.flaw);
        let event = json!({ "f": "txn", "value": micro_operations(&steps, &[]) });
        if way == 1 {
            let run = transact(&client, &steps, flaw != Some(Flaw::UncheckedTransactions));
            worker
                .perform(&self.record, "transaction", event, run)
                .await;
        } else {
            let arguments = (&steps, flaw != Some(Flaw::UncheckedProcedures));
            let call = async {
                let seen: Vec<List> = client.call_procedure("run", arguments).await?;
                Ok(End::Ok(micro_operations(&steps, &seen)))
            };
            worker.perform(&self.record, "procedure", event, call).await;
        }
    }

    pub(super) async fn read_all(&self, worker: &mut Worker) {
        for key in 0..self.oldest_key() + ACTIVE_LISTS as u64 {
            self.get(worker, key).await;
        }
    }

    fn oldest_key(&self) -> u64 {
        self.next_element.load(Relaxed) / APPENDS_PER_LIST
    }

    async fn get(&self, worker: &mut Worker, key: u64) {
        let map = worker.client.map::<List>(NAME);
        let path = format!("/v1/collections/map/{NAME}/get?key={key}&");
        let stale_read = worker.stale_read(&path);
        let get = async {
            let list: Option<List> = match stale_read {
                Some(read) => {
                    let response = read.await;
                    assert_eq!(response.status, 200, "{response:?}");
                    serde_json::from_value(response.json()["result"]["value"].clone()).unwrap()
                }
                None => map.get(&key.to_string()).await?,
            };
            Ok(End::Ok(json!([["r", key, list.unwrap_or_default()]])))
        };
        let event = json!({ "f": "txn", "value": [["r", key, null]] });
        worker.perform(&self.record, "get", event, get).await;
    }
}

/// Reads the lists, and writes the changed ones if all are still as they were read.
async fn transact(client: &Client, steps: &[Step], is_checked: bool) -> Result<End, Error> {
    let map = client.map::<List>(NAME);
    let keys = keys(steps);
    let reads = keys
        .iter()
        .map(|key| map.entry(&key.to_string()).into_future());
    let entries = try_join_all(reads).await?;
    // A transaction needs an operation, also if no step appends.
    let mut transaction = client.transaction().then(map.size());
    let mut lists = BTreeMap::new();
    for (key, entry) in keys.into_iter().zip(entries) {
        if is_checked {
            transaction = transaction.when(match &entry {
                Some(entry) => map.unchanged(entry),
                None => !map.exists(&key.to_string()),
            });
        }
        lists.insert(key, entry.map(|entry| entry.value).unwrap_or_default());
    }
    let (seen, changed) = apply(steps, lists);
    for (key, list) in changed {
        transaction = transaction.then(map.insert(&key.to_string(), &list));
    }
    if transaction.commit().await?.succeeded() {
        Ok(End::Ok(micro_operations(steps, &seen)))
    } else {
        Ok(End::Refused)
    }
}

/// Offers the same as a procedure. This runs in the peers.
pub(super) fn offer(group: &Group) {
    let procedure = Procedure::<(Vec<Step>, bool), Vec<List>>::new("run");
    group
        .procedures()
        .add(procedure, |tx, _, (steps, is_checked)| {
            run(tx, &steps, is_checked)
        });
}

fn run(tx: &mut Attempt, steps: &[Step], is_checked: bool) -> Result<Vec<List>, TransactError> {
    let map = tx.collection(LISTS);
    let view = if is_checked {
        tx.view(&map)?
    } else {
        tx.snapshot_view(&map)?
    };
    let mut lists = BTreeMap::new();
    for key in keys(steps) {
        lists.insert(key, view.get(&key.to_string())?.unwrap_or_default());
    }
    let (seen, changed) = apply(steps, lists);
    for (key, list) in changed {
        tx.defer(map.insert(key.to_string(), list));
    }
    Ok(seen)
}

fn keys(steps: &[Step]) -> BTreeSet<u64> {
    steps.iter().map(|step| step.key).collect()
}

/// Returns the list that each step has seen, and the lists that have changed.
fn apply(steps: &[Step], mut lists: BTreeMap<u64, List>) -> (Vec<List>, BTreeMap<u64, List>) {
    let (mut seen, mut changed) = (Vec::new(), BTreeMap::new());
    for step in steps {
        let list = lists.get_mut(&step.key).unwrap();
        seen.push(list.clone());
        if let Some(element) = step.element {
            list.push(element);
            changed.insert(step.key, list.clone());
        }
    }
    (seen, changed)
}

/// Returns the steps in Elle's notation. `seen` is empty for a request.
fn micro_operations(steps: &[Step], seen: &[List]) -> Value {
    let written = steps
        .iter()
        .enumerate()
        .map(|(at, step)| match step.element {
            Some(element) => json!(["append", step.key, element]),
            None => json!(["r", step.key, seen.get(at)]),
        });
    written.collect()
}

pub(super) fn check(history: &str) -> Report {
    let options = Opts {
        models: vec!["strict-serializable".to_owned()],
        ..Opts::default()
    };
    let history = History::from_json(history).unwrap();
    adya::check(&history, Workload::ListAppend, &options)
}
