//! The instructions and allocations of GETs and PUTs, with 64 operations in flight.

use std::{fs, ops::Range, path::Path, thread};

use anyhow::{Context as _, ensure};

use crate::{
    Count,
    callgrind::{Profiler, Totals},
    peer::{Connection, Peer, key},
};

const KEYS: usize = 10_000;
const IN_FLIGHT: usize = 64;
const BATCH: usize = 32;
const OPERATIONS: usize = 100 * IN_FLIGHT;

#[derive(Clone, Copy, PartialEq)]
enum Mix {
    Gets,
    Puts,
    Both,
}

/// Sends one request at a time.
struct Sender {
    connection: Connection,
    /// The client id, if the requests are batches.
    client: Option<String>,
    sequence: usize,
}

pub(crate) fn measure(binary: &Path, profiles: Option<&Path>) -> anyhow::Result<Vec<Count>> {
    let mut profiler = Profiler::start(binary)?;
    profiler.peer.load(KEYS)?;
    let mut counts = Vec::new();
    for (name, mix, is_batched) in [
        ("PUT", Mix::Puts, false),
        ("GET", Mix::Gets, false),
        ("batched PUT", Mix::Puts, true),
        ("batched GET", Mix::Gets, true),
        ("PUT beside a GET", Mix::Both, false),
    ] {
        let connections = IN_FLIGHT / if is_batched { BATCH } else { 1 };
        let senders = (0..connections).map(|_| Sender::new(&profiler.peer, is_batched));
        let mut senders = senders.collect::<anyhow::Result<Vec<_>>>()?;
        load(&mut senders, mix, 4 * IN_FLIGHT)?;
        profiler.dump()?;
        load(&mut senders, mix, OPERATIONS)?;
        let profile = profiler.dump()?;
        if let Some(directory) = profiles {
            fs::create_dir_all(directory)?;
            fs::write(directory.join(name.replace(' ', "-")), &profile)?;
        }
        let totals = Totals::of(&profile)?;
        let count = |what, total: u64| Count {
            name: format!("{what} per {name}"),
            value: total as f64 / OPERATIONS as f64,
        };
        if mix == Mix::Both {
            counts.push(count(
                "The state's instructions",
                2 * totals.state_instructions,
            ));
        } else {
            counts.push(count("Instructions", totals.instructions));
            counts.push(count("Allocations", totals.allocations));
        }
    }
    Ok(counts)
}

fn load(senders: &mut [Sender], mix: Mix, operations: usize) -> anyhow::Result<()> {
    let each = operations / senders.len();
    thread::scope(|scope| {
        let threads = Vec::from_iter(senders.iter_mut().enumerate().map(|(index, sender)| {
            scope.spawn(move || sender.run(mix, index, index * each..(index + 1) * each))
        }));
        threads
            .into_iter()
            .try_for_each(|thread| thread.join().ok().context("a sender has panicked")?)
    })
}

impl Sender {
    fn new(peer: &Peer, is_batched: bool) -> anyhow::Result<Self> {
        let (connection, mut client) = (peer.connect(), None);
        if is_batched {
            let body = connection.send("POST", "/v1/clients", "{}")?;
            let body: serde_json::Value = serde_json::from_str(&body)?;
            client = Some(body["client"].as_str().context("no client")?.to_owned());
        }
        Ok(Self {
            connection,
            client,
            sequence: 0,
        })
    }

    fn run(&mut self, mix: Mix, index: usize, numbers: Range<usize>) -> anyhow::Result<()> {
        if let Some(client) = self.client.clone() {
            let mut firsts = numbers.step_by(BATCH);
            return firsts.try_for_each(|first| self.send_batch(&client, mix, first));
        }
        for number in numbers {
            if mix == Mix::Gets || (mix == Mix::Both && (index + number).is_multiple_of(2)) {
                self.connection.send("GET", &path(number), "")?;
            } else {
                self.connection.send("PUT", &path(number), &value(number))?;
            }
        }
        Ok(())
    }

    /// Sends operations with the parameters and the headers that the clients add.
    fn send_batch(&mut self, client: &str, mix: Mix, first: usize) -> anyhow::Result<()> {
        let open = self.sequence + 1;
        let operations = (first..first + BATCH).map(|number| {
            let target = path(number) + "?timeout_ms=30000";
            if mix == Mix::Gets {
                return format!("GET {target} 0\n\n\n");
            }
            self.sequence += 1;
            let (sequence, value) = (self.sequence, value(number));
            format!(
                "PUT {target} {}\nquorate-nonce: {number:032x}\n\
                 quorate-request: {client}/{sequence}/{open}\n\n{value}\n",
                value.len()
            )
        });
        let body = String::from_iter(operations);
        let responses = self.connection.send("POST", "/v1/batch", &body)?;
        ensure!(
            responses.matches(" 200 ").count() == BATCH,
            "an operation has failed: {responses}"
        );
        Ok(())
    }
}

/// Consecutive numbers give distant keys.
fn path(number: usize) -> String {
    format!("/v1/kv/{}", key(number * 7_919 % KEYS))
}

fn value(number: usize) -> String {
    format!("{number:0100}")
}
