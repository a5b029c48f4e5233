//! Reads, writes and compare-and-swaps of `kv`, which `todc-utils` checks for linearizability.
//!
//! The model is that crate's own, for Jepsen's tests of etcd. Its search is exponential in the
//! concurrent operations of a key. So each client has one worker per *lane*, and the workers of a
//! lane move through a sequence of short-lived keys.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::{AtomicU32, Ordering::Relaxed},
};

use quorate_client::{Condition, Operation};
use serde_json::{Value, json};
use todc_utils::{
    linearizability::{
        WGLChecker,
        history::{Action, History},
    },
    specifications::etcd::{EtcdOperation, EtcdSpecification, EtcdStatus},
};

use super::{
    clients::Worker,
    record::{End, Record},
};

pub(super) const LANES: usize = 4;

const OPERATIONS_PER_KEY: u32 = 40;

/// An unknown outcome counts as this many operations, because it doubles the search.
const UNKNOWN_WEIGHT: u32 = 10;

pub(super) struct Registers {
    pub(super) record: Record,
    lanes: [Lane; LANES],
}

#[derive(Default)]
struct Lane {
    /// The number of the next operation, which is also the value that it writes.
    next: AtomicU32,
    /// The value of the latest acknowledged write, which a compare-and-swap expects.
    latest: AtomicU32,
}

impl Registers {
    pub(super) fn new() -> Self {
        Self {
            record: Record::new(),
            lanes: Default::default(),
        }
    }

    /// Runs one random operation.
    pub(super) async fn step(&self, worker: &mut Worker, lane: usize) {
        let Lane { next, latest } = &self.lanes[lane];
        let value = next.fetch_add(1, Relaxed);
        let key = key(lane, value / OPERATIONS_PER_KEY);
        let client = worker.client.clone();
        let end = match worker.dice.below(5) {
            0 | 1 => return self.read(worker, &key).await,
            2 | 3 => {
                let event = json!({ "f": "write", "key": key, "value": value });
                let write = async {
                    client.kv().put(&key, value.to_string()).await?;
                    Ok(End::Ok(json!(value)))
                };
                worker.perform(&self.record, "write", event, write).await
            }
            _ => {
                let expected = latest.load(Relaxed);
                let event = json!({ "f": "cas", "key": key, "value": [expected, value] });
                let swap = async {
                    let transaction = client
                        .transaction()
                        .when(Condition::value_is(&key, expected.to_string()))
                        .then(Operation::put(&key, value.to_string()));
                    if transaction.commit().await?.succeeded() {
                        Ok(End::Ok(json!([expected, value])))
                    } else {
                        Ok(End::Refused)
                    }
                };
                worker.perform(&self.record, "cas", event, swap).await
            }
        };
        if end.name() == "ok" {
            latest.store(value, Relaxed);
        } else if end.name() == "info" {
            next.fetch_add(UNKNOWN_WEIGHT, Relaxed);
        }
    }

    pub(super) async fn read_all(&self, worker: &mut Worker) {
        for (lane, Lane { next, .. }) in self.lanes.iter().enumerate() {
            for number in 0..=next.load(Relaxed) / OPERATIONS_PER_KEY {
                self.read(worker, &key(lane, number)).await;
            }
        }
    }

    async fn read(&self, worker: &mut Worker, key: &str) {
        let kv = worker.client.kv();
        let stale_read = worker.stale_read(&format!("/v1/kv/{key}?"));
        let read = async {
            let found = match stale_read {
                Some(read) => {
                    let response = read.await;
                    assert!(matches!(response.status, 200 | 404), "{response:?}");
                    (response.status == 200).then_some(response.body)
                }
                None => kv.get(key).await?.map(|entry| entry.value().to_vec()),
            };
            let value = found.map(|digits| serde_json::from_slice(&digits).unwrap());
            Ok(End::Ok(value.unwrap_or(Value::Null)))
        };
        let event = json!({ "f": "read", "key": key, "value": null });
        worker.perform(&self.record, "read", event, read).await;
    }
}

fn key(lane: usize, number: u32) -> String {
    format!("{lane}-{number}")
}

/// Checks each key of a saved history alone, which suffices because linearizability is local.
pub(super) fn non_linearizable_keys(history: &str) -> BTreeSet<String> {
    let events: Vec<Value> = serde_json::from_str(history).unwrap();
    let mut invoked = BTreeMap::new();
    let mut keys: BTreeMap<&str, Vec<_>> = BTreeMap::new();
    for (position, event) in events.iter().enumerate() {
        let Some(process) = event["process"].as_u64() else {
            continue;
        };
        let (status, end) = match event["type"].as_str().unwrap() {
            "invoke" => {
                invoked.insert(process, position);
                continue;
            }
            "ok" => (EtcdStatus::Okay, position),
            // The operation may take effect at any later time. Last is the same as never.
            "info" => (EtcdStatus::Unknown, usize::MAX),
            // The operation has neither changed nor seen anything.
            _ if event.get("error").is_some() => continue,
            _ => (EtcdStatus::Fail, position),
        };
        let (process, start) = (process as usize, invoked[&process]);
        let operation = operation(event, status);
        keys.entry(event["key"].as_str().unwrap())
            .or_default()
            .extend([
                (start, (process, Action::Call(operation))),
                (end, (process, Action::Response(operation))),
            ]);
    }
    keys.retain(|_, actions| {
        actions.sort_by_key(|(position, _)| *position);
        let actions = actions.drain(..).map(|(_, action)| action).collect();
        !WGLChecker::<EtcdSpecification>::is_linearizable(History::from_actions(actions))
    });
    keys.into_keys().map(str::to_owned).collect()
}

fn operation(event: &Value, status: EtcdStatus) -> EtcdOperation {
    let value = event["value"].clone();
    match event["f"].as_str().unwrap() {
        "read" => EtcdOperation::Read(status, serde_json::from_value(value).unwrap()),
        "write" => EtcdOperation::Write(status, serde_json::from_value(value).unwrap()),
        _ => EtcdOperation::CompareAndSwap(status, serde_json::from_value(value).unwrap()),
    }
}
