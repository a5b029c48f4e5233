//! The Rust driver of the client scenarios. `clients/scenarios/README.md` has its protocol.

use std::{
    collections::{BTreeMap, VecDeque},
    io::{self, Write as _},
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper_util::rt::TokioIo;
use quorate_client::{
    Change, Client, Condition, Error, ErrorKind, Expiry, Lease, Lock, Operation,
    collections::{self, Claim, End, Op, Prioritized},
};
use serde::Serialize;
use serde_json::{
    Value, json,
    value::{RawValue, to_raw_value},
};
use tokio::{
    net::TcpStream,
    task::{JoinSet, spawn_blocking},
    time::{sleep_until, timeout_at},
};

/// An error that is not the client's is a fault of the harness, and ends the driver.
type Answer<T = Value> = Result<T, Box<dyn std::error::Error>>;

struct Driver {
    client: Client,
    first_url: String,
    /// Each watch, with the changes that it has returned and the harness has not asked for yet.
    watches: BTreeMap<String, (Watch, VecDeque<Value>)>,
    leases: BTreeMap<String, Lease>,
    locks: BTreeMap<String, Lock>,
    claims: BTreeMap<String, Claim<Value>>,
}

enum Watch {
    Kv(quorate_client::Watch),
    Map(collections::Watch<Value>),
    Counter(collections::Watch<i64>),
}

/// A request, or an element of a transaction. The harness sends every required field.
#[derive(Clone, Copy)]
struct Request<'a>(&'a Value);

impl<'a> Request<'a> {
    fn text(self, field: &str) -> &'a str {
        self.0[field].as_str().expect(field)
    }

    fn signed(self, field: &str) -> i64 {
        self.0[field].as_i64().expect(field)
    }

    fn unsigned(self, field: &str) -> u64 {
        self.0[field].as_u64().expect(field)
    }

    fn time(self, field: &str) -> Duration {
        Duration::from_secs_f64(self.0[field].as_f64().expect(field))
    }

    fn list(self, field: &str) -> impl Iterator<Item = Self> {
        self.0[field].as_array().expect(field).iter().map(Self)
    }

    fn has(self, field: &str) -> bool {
        self.0.get(field).is_some()
    }

    fn value(self) -> &'a Value {
        &self.0["value"]
    }

    fn end(self) -> End {
        match self.text("end") {
            "front" => End::Front,
            _ => End::Back,
        }
    }

    fn unknown<T>(self) -> Answer<T> {
        Err(format!("unknown request: {}", self.0).into())
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Answer<()> {
    let urls = Vec::from_iter(std::env::args().skip(1));
    let mut builder = Client::builder().addresses(&urls);
    if let Ok(token) = std::env::var("SCENARIO_TOKEN")
        && !token.is_empty()
    {
        builder = builder.token(token);
    }
    let timeout = std::env::var("SCENARIO_TIMEOUT")?.parse()?;
    let mut driver = Driver {
        client: builder.timeout(Duration::from_secs(timeout)).build()?,
        first_url: urls[0].clone(),
        watches: BTreeMap::new(),
        leases: BTreeMap::new(),
        locks: BTreeMap::new(),
        claims: BTreeMap::new(),
    };
    // Leases are renewed on this thread, so another thread waits for input.
    while let Some(line) = spawn_blocking(|| io::stdin().lines().next()).await? {
        let request = serde_json::from_str(&line?)?;
        let answer = match Box::pin(driver.run(Request(&request))).await {
            Ok(result) => json!({ "ok": result }),
            Err(error) => describe(&*error.downcast()?),
        };
        writeln!(io::stdout(), "{answer}")?;
    }
    driver.client.close().await;
    Ok(())
}

fn describe(error: &Error) -> Value {
    let kind = match error.kind() {
        ErrorKind::InvalidInput => "invalid_input",
        ErrorKind::Unauthorized => "unauthorized",
        ErrorKind::Unavailable => "unavailable",
        ErrorKind::OutcomeUnknown => "outcome_unknown",
        ErrorKind::Lost => "lost",
        ErrorKind::CursorExpired => "cursor_expired",
        ErrorKind::SplitBrain => "split_brain",
        _ => "other",
    };
    json!({ "error": kind, "code": error.code(), "message": error.to_string() })
}

fn take<T>(handles: &mut BTreeMap<String, T>, name: &str) -> T {
    handles.remove(name).expect(name)
}

impl Driver {
    async fn run(&mut self, it: Request<'_>) -> Answer {
        let client = &self.client;
        match it.text("do") {
            "call" => return self.call(it).await,
            "transaction" => return self.transact(it).await,
            "next" => return self.next(it.text("watch")).await,
            "adds" => return self.adds(it).await,
            "offer" => return self.offer(it).await,
            "bench" => return self.bench(it).await,
            "collections" => {
                let all = client.collections().await?.into_iter();
                return Ok(all.map(|it| json!([it.name, it.kind, it.size])).collect());
            }
            "watch" => {
                let name = it.text("name");
                let watch = match it.text("kind") {
                    "kv" => Watch::Kv(client.kv().watch(name).await?),
                    "map" => Watch::Map(client.map(name).watch().await?),
                    _ => Watch::Counter(client.counter(name).watch().await?),
                };
                let unread = VecDeque::new();
                self.watches.insert(it.text("as").into(), (watch, unread));
            }
            "lease" => {
                let lease = client.lease(it.time("ttl")).await?;
                self.leases.insert(it.text("as").into(), lease);
            }
            "lock" => {
                let lock = client.lock(it.text("name"), it.time("ttl")).await?;
                let token = lock.token().to_string();
                self.locks.insert(it.text("as").into(), lock);
                return Ok(token.into());
            }
            "claim" => {
                let claim = client.queue(it.text("name")).claim(it.time("ttl")).await?;
                let (id, value, deliveries) = (claim.id(), claim.value()?, claim.deliveries());
                self.claims.insert(it.text("as").into(), claim);
                return Ok(json!({ "id": id, "value": value, "deliveries": deliveries }));
            }
            "ack" => take(&mut self.claims, it.text("claim")).ack().await?,
            "nack" => {
                let claim = take(&mut self.claims, it.text("claim"));
                claim.nack(it.time("delay")).await?;
            }
            "release" => match self.locks.remove(it.text("handle")) {
                Some(lock) => lock.release().await?,
                None => take(&mut self.leases, it.text("handle")).revoke().await?,
            },
            "lost" => return Ok(describe(&self.lost(it.text("handle")).await)),
            _ => return it.unknown(),
        }
        Ok(Value::Null)
    }

    async fn lost(&self, name: &str) -> Error {
        match (self.locks.get(name), self.claims.get(name)) {
            (Some(lock), _) => lock.lost().await,
            (_, Some(claim)) => claim.lost().await,
            _ => self.leases[name].lost().await,
        }
    }

    async fn call(&self, it: Request<'_>) -> Answer {
        let client = &self.client;
        match it.text("kind") {
            "map" => self.map(it).await,
            "set" => set(client, it).await,
            "list" => list(client, it).await,
            "cell" => cell(client, it).await,
            "once" => once(client, it).await,
            "counter" => counter(client, it).await,
            "priority_queue" => priority_queue(client, it).await,
            "queue" => queue(client, it).await,
            "kv" => kv(client, it).await,
            _ => it.unknown(),
        }
    }

    async fn map(&self, it: Request<'_>) -> Answer {
        let (map, key) = (self.client.map(it.text("name")), || it.text("key"));
        let expiry = match it.has("lease") {
            true => Some(self.leases[it.text("lease")].expiry()),
            false => it.has("ttl").then(|| Expiry::ttl(it.time("ttl"))),
        };
        match (it.text("op"), expiry) {
            ("create", _) => plain(map.create()).await,
            ("drop", _) => plain(map.drop()).await,
            ("size", _) => plain(map.size()).await,
            ("clear", _) => plain(map.clear()).await,
            ("get", _) => optional(map.get(key())).await,
            ("insert", None) => plain(map.insert(key(), it.value())).await,
            ("insert", Some(expiry)) => plain(map.insert_with(key(), it.value(), expiry)).await,
            ("insert_if_absent", None) => plain(map.insert_if_absent(key(), it.value())).await,
            ("remove", _) => plain(map.remove(key())).await,
            ("remove_prefix", _) => plain(map.remove_prefix(it.text("prefix"))).await,
            ("compare_exchange", _) => {
                let exchange = map.compare_exchange(key(), it.0.get("expect"), it.0.get("value"));
                Ok(exchange.await?.swapped.into())
            }
            ("items", _) => {
                let entries = map.items().await?.items.into_iter();
                Ok(entries.map(|it| json!([it.key, it.value])).collect())
            }
            _ => it.unknown(),
        }
    }

    async fn transact(&self, it: Request<'_>) -> Answer {
        let mut transaction = self.client.transaction();
        for condition in it.list("if") {
            transaction = transaction.when(self.condition(condition)?);
        }
        for step in it.list("then") {
            transaction = transaction.then(self.operation(step)?);
        }
        for step in it.list("else") {
            transaction = transaction.otherwise(self.operation(step)?);
        }
        Ok(transaction.commit().await?.succeeded().into())
    }

    fn condition(&self, it: Request<'_>) -> Answer<Condition> {
        let map = || self.client.map(it.text("name"));
        match it.text("test") {
            "equals" => Ok(map().equals(it.text("key"), it.value())),
            "absent" => Ok(!map().exists(it.text("key"))),
            "held" => Ok(self.locks[it.text("lock")].held()),
            _ => it.unknown(),
        }
    }

    fn operation(&self, it: Request<'_>) -> Answer<Operation> {
        let (client, name) = (&self.client, || it.text("name"));
        match it.text("op") {
            "insert" => Ok(client.map(name()).insert(it.text("key"), it.value()).into()),
            "add" => Ok(client.counter(name()).add(it.signed("delta")).into()),
            "push" => Ok(client.queue(name()).push(it.value()).into()),
            "ack" => Ok(self.claims[it.text("claim")].ack_op().into()),
            _ => it.unknown(),
        }
    }

    async fn next(&mut self, name: &str) -> Answer {
        let (watch, unread) = self.watches.get_mut(name).expect(name);
        if unread.is_empty() {
            match watch {
                Watch::Kv(watch) => unread.extend(watch.next().await?.iter().map(kv_change)),
                Watch::Map(watch) => unread.extend(watch.next().await?.iter().map(change)),
                Watch::Counter(watch) => unread.extend(watch.next().await?.iter().map(change)),
            }
        }
        Ok(unread.pop_front().into())
    }

    async fn adds(&self, request: Request<'_>) -> Answer {
        let counter = self.client.counter(request.text("name"));
        let calls = (0..request.unsigned("count")).map(|_| async {
            let added = counter.add(1).await?;
            counter.get().await.map(|read| [added, read])
        });
        Ok(json!(futures::future::try_join_all(calls).await?))
    }

    async fn offer(&self, request: Request<'_>) -> Answer {
        let count = u32::try_from(request.unsigned("count"))?;
        // An unoptimized driver must not take as long to encode a value as the peer to decode it.
        let value: Arc<RawValue> = to_raw_value(&request.0["value"])?.into();
        let (mut calls, began) = (JoinSet::new(), tokio::time::Instant::now());
        for number in 0..count {
            let cell = self.client.cell::<Box<RawValue>>(request.text("name"));
            let (value, start) = (
                Arc::clone(&value),
                began + request.time("over") * number / count,
            );
            calls.spawn(async move {
                sleep_until(start).await;
                match number % 2 {
                    0 => cell.set(&RawValue::to_owned(&value)).await.is_ok(),
                    _ => cell.get().await.is_ok(),
                }
            });
        }
        let mut completed = 0;
        while let Ok(Some(call)) =
            timeout_at(began + request.time("within"), calls.join_next()).await
        {
            completed += u32::from(call?);
        }
        Ok(completed.into())
    }

    async fn bench(&self, it: Request<'_>) -> Answer {
        let (name, count) = (it.text("name"), it.unsigned("count"));
        if it.0["plain"] == true {
            return bench_plain(self.first_url.trim_start_matches("http://"), name, count).await;
        }
        let (map, began) = (self.client.map(name), Instant::now());
        for number in 0..count {
            map.insert(&format!("k{number}"), &number).await?;
        }
        Ok(began.elapsed().as_secs_f64().into())
    }
}

async fn bench_plain(address: &str, name: &str, count: u64) -> Answer {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    tokio::spawn(connection);
    let (path, began) = (format!("/v1/collections/map/{name}/insert"), Instant::now());
    for number in 0..count {
        let body = json!({ "key": format!("k{number}"), "value": number }).to_string();
        let request = hyper::Request::post(&path).header("host", address);
        let request = request.body(Full::new(Bytes::from(body)))?;
        sender.ready().await?;
        let body = sender.send_request(request).await?.collect().await?;
        let answer: Value = serde_json::from_slice(&body.to_bytes())?;
        if !answer["result"].is_boolean() {
            return Err(format!("a plain insert has failed: {answer}").into());
        }
    }
    Ok(began.elapsed().as_secs_f64().into())
}

async fn plain<T: Serialize + 'static>(op: Op<T>) -> Answer {
    Ok(json!(op.await?))
}

async fn optional(op: Op<Option<Value>>) -> Answer {
    Ok(op.await?.into_iter().collect())
}

async fn set(client: &Client, it: Request<'_>) -> Answer {
    let set = client.set(it.text("name"));
    match it.text("op") {
        "create" => plain(set.create()).await,
        "drop" => plain(set.drop()).await,
        "size" => plain(set.size()).await,
        "clear" => plain(set.clear()).await,
        "insert" => plain(set.insert(it.text("key"))).await,
        "contains" => plain(set.contains(it.text("key"))).await,
        "remove" => plain(set.remove(it.text("key"))).await,
        "remove_prefix" => plain(set.remove_prefix(it.text("prefix"))).await,
        "items" => Ok(set.items().await?.items.into()),
        _ => it.unknown(),
    }
}

async fn list(client: &Client, it: Request<'_>) -> Answer {
    let (list, index) = (client.list(it.text("name")), || it.unsigned("index"));
    match it.text("op") {
        "create" => plain(list.create()).await,
        "drop" => plain(list.drop()).await,
        "size" => plain(list.size()).await,
        "clear" => plain(list.clear()).await,
        "get" => optional(list.get(index())).await,
        "push" => plain(list.push(it.end(), it.value())).await,
        "pop" => optional(list.pop(it.end())).await,
        "insert" => plain(list.insert(index(), it.value())).await,
        "set" => plain(list.set(index(), it.value())).await,
        "remove" => plain(list.remove(index())).await,
        "truncate" => plain(list.truncate(it.unsigned("size"))).await,
        "items" => Ok(list.items().await?.items.into()),
        _ => it.unknown(),
    }
}

async fn cell(client: &Client, it: Request<'_>) -> Answer {
    let cell = client.cell(it.text("name"));
    match it.text("op") {
        "create" => plain(cell.create()).await,
        "drop" => plain(cell.drop()).await,
        "clear" => plain(cell.clear()).await,
        "get" => optional(cell.get()).await,
        "set" => plain(cell.set(it.value())).await,
        "compare_exchange" => {
            let exchange = cell.compare_exchange(it.0.get("expect"), it.0.get("value"));
            Ok(exchange.await?.swapped.into())
        }
        _ => it.unknown(),
    }
}

async fn once(client: &Client, it: Request<'_>) -> Answer {
    let once = client.once(it.text("name"));
    match it.text("op") {
        "create" => plain(once.create()).await,
        "drop" => plain(once.drop()).await,
        "get" => optional(once.get()).await,
        "set" => plain(once.set(it.value())).await,
        _ => it.unknown(),
    }
}

async fn counter(client: &Client, it: Request<'_>) -> Answer {
    let counter = client.counter(it.text("name"));
    match it.text("op") {
        "create" => plain(counter.create()).await,
        "drop" => plain(counter.drop()).await,
        "get" => plain(counter.get()).await,
        "set" => plain(counter.set(it.signed("value"))).await,
        "add" if it.has("min") => {
            let bounds = it.signed("min")..=it.signed("max");
            plain(counter.add_within(it.signed("delta"), bounds)).await
        }
        "add" => plain(counter.add(it.signed("delta"))).await,
        _ => it.unknown(),
    }
}

async fn priority_queue(client: &Client, it: Request<'_>) -> Answer {
    let (queue, key) = (client.priority_queue(it.text("name")), || it.text("key"));
    let priority = || it.signed("priority");
    let op = match it.text("op") {
        "create" => return plain(queue.create()).await,
        "drop" => return plain(queue.drop()).await,
        "size" => return plain(queue.size()).await,
        "clear" => return plain(queue.clear()).await,
        "set_priority" => return plain(queue.set_priority(key(), priority())).await,
        "items" => {
            let items = queue.items().await?.items.into_iter();
            return Ok(items.map(|it: Prioritized<Value>| it.value).collect());
        }
        "insert" => queue.insert(key(), priority(), it.value()),
        "get" => queue.get(key()),
        "remove" => queue.remove(key()),
        "peek" => queue.peek(it.end()),
        "pop" => queue.pop(it.end()),
        _ => return it.unknown(),
    };
    let found = op.await?.into_iter();
    let found =
        found.map(|it| json!({ "key": it.key, "priority": it.priority, "value": it.value }));
    Ok(found.collect())
}

async fn queue(client: &Client, it: Request<'_>) -> Answer {
    let queue = client.queue::<Value>(it.text("name"));
    match it.text("op") {
        "create" => plain(queue.create()).await,
        "drop" => plain(queue.drop()).await,
        "size" => plain(queue.size()).await,
        "clear" => plain(queue.clear()).await,
        "push" if it.has("delay") => plain(queue.push_after(it.value(), it.time("delay"))).await,
        "push" => plain(queue.push(it.value())).await,
        "available" => Ok(queue.available().await?.into()),
        "items" => {
            let jobs = queue.items().await?.items.into_iter();
            Ok(jobs.map(|job| job.value).collect())
        }
        _ => it.unknown(),
    }
}

async fn kv(client: &Client, it: Request<'_>) -> Answer {
    let (kv, key) = (client.kv(), || it.text("key"));
    match it.text("op") {
        "put" => Ok(kv.put(key(), it.text("value")).await?.to_string().into()),
        "delete" => Ok(kv.delete(key()).await?.to_string().into()),
        "get" => Ok((kv.get(key()).await?.iter().map(|it| text(it.value()))).collect()),
        "items" => {
            let listing = kv.list(it.text("prefix")).await?;
            let entries = listing.entries().iter();
            let pairs = entries.map(|it| json!([text(it.key()), text(it.value())]));
            Ok(pairs.collect())
        }
        _ => it.unknown(),
    }
}

fn text(bytes: &[u8]) -> Value {
    String::from_utf8_lossy(bytes).into()
}

fn kv_change(change: &Change) -> Value {
    match change {
        Change::Put { key, value, .. } => json!({ "key": text(key), "value": text(value) }),
        Change::Delete { key, .. } => json!({ "key": text(key), "value": null }),
        _ => json!({ "key": null, "value": null }),
    }
}

fn change<V: Serialize>(change: &collections::Change<V>) -> Value {
    let kind = format!("{:?}", change.kind).to_lowercase();
    json!({ "type": kind, "key": change.key, "value": change.value })
}
