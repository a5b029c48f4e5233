//! `/v1/collections`, against a program that embeds the server. The scenarios of the clients cover
//! each operation and failover.

use std::{net::SocketAddr, thread, time::Duration};

use futures::StreamExt as _;
use quorate::{
    Bootstrap, Cbor, Counter, Group, GroupBuilder, GroupKey, Map, Named, Network, QueueEvent, Read,
    Since, WriteError,
};
use quorate_http::Server;
use quorate_tests::{Request, Response, World};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

#[derive(PartialEq, Debug, Serialize, Deserialize)]
struct Order {
    lines: Vec<(String, u8)>,
}

const ORDERS: Named<Map<u64, Order>> = Named::new("orders");
const SLOTS: Named<Counter> = Named::<Counter>::new("slots").with_bounds(0, 2);
const ORIGIN: &str = "https://shop.example";

struct Shop {
    group: Group,
    http: SocketAddr,
    _running: (Server, Network, World),
}

impl Shop {
    async fn start(configure: fn(GroupBuilder) -> GroupBuilder) -> Self {
        let http = Server::builder()
            .expose(ORDERS)
            .expose(SLOTS)
            .allow_origin(ORIGIN);
        let (world, http) = (World::new(), http.bind().await.unwrap());
        let net = Network::builder("shop").rendezvous(world.runtime().join("quorate"));
        let net = net.build().await.unwrap();
        let group = configure(
            net.group(GroupKey::named("shop"))
                .bootstrap(Bootstrap::Alone),
        );
        let group = group.open().await.unwrap();
        group.when().caught_up().await.unwrap();
        Self {
            http: http.local_addr(),
            _running: (http.serve(&net, &group), net, world),
            group,
        }
    }

    fn get(&self, path: &str) -> Response {
        Request::get(format!("/v1/collections{path}"))
            .send(self.http)
            .unwrap()
    }

    fn post(&self, path: &str, body: &impl ToString) -> Response {
        let request = Request::new("POST", format!("/v1/collections{path}"));
        request.body(body.to_string()).send(self.http).unwrap()
    }

    fn export(&self) -> String {
        let mut lines = Request::get("/v1/collections/export")
            .open(self.http)
            .unwrap();
        std::iter::from_fn(|| lines.line())
            .map(|line| line + "\n")
            .collect()
    }
}

#[track_caller]
fn result(response: &Response) -> Value {
    assert_eq!(response.status, 200, "{}", response.json());
    response.json()["result"].take()
}

#[track_caller]
fn refused(response: &Response, status: u16, error: &str, says: &str) {
    assert_eq!(response.error(status), error);
    let body = response.json();
    assert!(body["message"].as_str().unwrap().contains(says), "{body}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_json_and_exposed_rust_types_are_shared_over_http() {
    let shop = Shop::start(|it| it).await;
    let order = || Order {
        lines: vec![("apple".to_owned(), 2)],
    };
    let insert = json!({"key": "7", "value": {"lines": [["apple", 2]]}});
    for path in ["/map/orders/insert", "/map/drafts/insert"] {
        assert_eq!(result(&shop.post(path, &insert)), true);
    }
    let stored = shop
        .group
        .collection(ORDERS)
        .get(&7, Read::Linearizable)
        .await;
    assert_eq!(stored.unwrap(), Some(order()));
    assert_eq!(result(&shop.get("/map/orders/get?key=7"))["key"], 7);
    let export = [
        "export",
        "--all",
        "--decode",
        "--http",
        &shop.http.to_string(),
    ];
    let export = World::new().run(&export).code(0).out;
    let line = r#""orders","kind":"map","key":7,"value":{"lines":[["apple",2]]}"#;
    assert!(export.contains(line), "{export}");
    let drafts = shop.group.map::<String, Cbor<Order>>("drafts");
    let stored = || Some(Cbor(order()));
    let exchange = drafts
        .compare_exchange("7".to_owned(), stored(), None)
        .await;
    assert!(exchange.unwrap().outcome.swapped);

    let own = shop.group.map::<String, Cbor<u8>>("own");
    own.insert("a".to_owned(), Cbor(1)).await.unwrap();
    let item = result(&shop.get("/map/own/get?key=a"));
    assert_eq!(
        (&item["key_base64"], &item["value_base64"]),
        (&json!("YQ=="), &json!("AQE="))
    );
    let listed = shop.get("").json()["collections"].take();
    let formats = Vec::from_iter(listed.as_array().unwrap().iter().map(|it| &it["format"]));
    assert_eq!(formats, ["json", "typed", "bytes"]);
    for (operation, body) in [
        ("insert", json!({"key": "a", "value": 2})),
        ("drop", json!({})),
    ] {
        refused(
            &shop.post(&format!("/map/own/{operation}"), &body),
            409,
            "read_only",
            "\"own\"",
        );
    }
    own.mark_json().await.unwrap();
    assert_eq!(
        result(&shop.post("/map/own/insert", &json!({"key": "a", "value": 2}))),
        false
    );
    assert_eq!(
        own.get("a", Read::Linearizable).await.unwrap(),
        Some(Cbor(2))
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[expect(clippy::too_many_lines, reason = "most of it is a table")]
async fn bad_input_names_its_cause_and_changes_nothing() {
    let shop = Shop::start(|it| it).await;
    result(&shop.post("/list/log/push", &json!({"value": 1})));
    let before = shop.export();
    let large = format!(r#"{{"value":"{}"}}"#, "x".repeat(1_000_000));
    let undone = r#"{"then":[{"kind":"set","name":"new","op":"insert","key":"a"},
        {"kind":"list","name":"log","op":"remove","index":1}]}"#;
    for (path, body, status, error, says) in [
        (
            "/set/log/insert",
            r#"{"key":"a"}"#,
            409,
            "wrong_kind",
            "a list",
        ),
        ("/set/log/drop", "", 409, "wrong_kind", "a list"),
        ("/cell/kv/set", r#"{"value":1}"#, 409, "wrong_kind", "a map"),
        ("/list/lgo/pop", "", 404, "unknown_collection", "\"lgo\""),
        ("/list/log/shift", "", 404, "no_such_address", "pop"),
        (
            "/list/log/push",
            "{\"value\":",
            400,
            "malformed",
            "column 9",
        ),
        (
            "/list/log/push",
            r#"{"value":1,"ttl":1}"#,
            400,
            "malformed",
            "\"ttl\"",
        ),
        (
            "/list/log/push",
            r#"{"value_base64":"AQ=="}"#,
            400,
            "malformed",
            "no base64",
        ),
        (
            "/list/log/push",
            r#"{"value":18446744073709551616}"#,
            400,
            "malformed",
            "64 bits",
        ),
        ("/list/log/push", &large, 413, "too_large", "1000000"),
        (
            "/map/kv/insert",
            r#"{"key":"a","value":1}"#,
            400,
            "malformed",
            "a string",
        ),
        (
            "/map/kv/remove_prefix",
            r#"{"prefix":""}"#,
            400,
            "malformed",
            "empty",
        ),
        (
            "/map/orders/insert",
            r#"{"key":1,"value":{"lines":[["a",256]]}}"#,
            400,
            "malformed",
            "lines[0][1]",
        ),
        (
            "/counter/slots/add",
            r#"{"delta":3,"max":9}"#,
            409,
            "out_of_bounds",
            "\"slots\"",
        ),
        (
            "/counter/slots/set",
            r#"{"value":3}"#,
            400,
            "malformed",
            "0 to 2",
        ),
        ("/queue/q/claim", "", 400, "malformed", "lease"),
        ("/transaction", undone, 409, "out_of_range", "index 1"),
        (
            "/transaction",
            r#"{"else":[{"kind":"map","name":"..","op":"size"}]}"#,
            400,
            "malformed",
            "else[0]",
        ),
    ] {
        refused(&shop.post(path, &body), status, error, says);
    }
    refused(
        &shop.get("/counter/sold/get"),
        404,
        "unknown_collection",
        "\"sold\"",
    );
    assert_eq!(result(&shop.get("/counter/sold/get?missing=empty")), 0);
    assert_eq!(shop.get("/list/log/pop").error(405), "method");
    assert_eq!(shop.export(), before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_held_upgrade_keeps_json_and_delays_out_of_the_log() {
    let shop = Shop::start(|group| group.hold_upgrade(2)).await;
    assert_eq!(
        result(&shop.post("/counter/slots/add", &json!({"delta": 1}))),
        1
    );
    refused(
        &shop.post("/counter/sold/add", &json!({"delta": 1})),
        409,
        "upgrade_required",
        "version 3",
    );
    let push = shop
        .group
        .queue("q")
        .push_after(1_u8, Duration::from_secs(1));
    let pushed = shop.group.atomically(push).await;
    assert!(
        matches!(pushed, Err(WriteError::UpgradeRequired { needed: 3, .. })),
        "{pushed:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_claim_waits_for_a_delayed_job_and_a_watch_reports_each_step() {
    let shop = Shop::start(|it| it).await;
    let mut stream = Request::get("/v1/collections/queue/q/watch")
        .open(shop.http)
        .unwrap();
    let queue = shop.group.queue::<Cbor<String>>("q");
    let mut watch = queue.watch(Since::Now);
    let job = thread::scope(|scope| {
        let claim = scope.spawn(|| shop.post("/queue/q/claim", &json!({"ttl": 600, "wait": 60})));
        result(&shop.post("/queue/q/push", &json!({"value": "late", "delay": "1h"})));
        result(&shop.post("/queue/q/push", &json!({"value": "soon", "delay": "1ms"})));
        result(&claim.join().unwrap())
    });
    assert_eq!((&job["id"], &job["value"]), (&json!(2), &json!("soon")));
    result(&shop.post("/queue/q/nack", &json!({"id": 2, "lease": job["lease"]})));
    let claim = queue.claim(Duration::from_secs(600)).await.unwrap();
    claim.nack_after(Duration::from_secs(3_600)).await.unwrap();
    assert_eq!(result(&shop.get("/queue/q/available")), 0);
    assert_eq!(
        result(&shop.post("/queue/q/claim", &json!({"ttl": 777}))),
        Value::Null
    );
    let leases = shop
        .group
        .snapshot(Read::Linearizable)
        .await
        .unwrap()
        .leases();
    assert!(leases.iter().all(|lease| lease.ttl.as_secs() != 777));
    let changes = Vec::from_iter((0..9).map(|_| stream.change().unwrap().data.unwrap()));
    assert_eq!(
        changes[0],
        json!({"type": "push", "id": 1, "value": "late"})
    );
    assert_eq!(
        Vec::from_iter(changes.iter().map(|it| &it["type"])),
        [
            "push", "delay", "push", "delay", "release", "claim", "release", "claim", "delay"
        ]
    );
    assert_eq!(
        watch.next().await.unwrap().unwrap().events[1],
        QueueEvent::Delayed(1)
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pages_cover_every_item_once_in_both_directions() {
    let shop = Shop::start(|it| it).await;
    let keys = ["", "a", "a\0", "ab", "b"];
    for key in keys {
        result(&shop.post("/map/m/insert", &json!({"key": key, "value": key})));
        result(&shop.post(
            "/priority_queue/p/insert",
            &json!({"key": key, "priority": 1, "value": key}),
        ));
        for path in ["/list/l/push", "/queue/q/push"] {
            result(&shop.post(path, &json!({"value": key})));
        }
    }
    let list = |path: &str| {
        let (mut values, mut start) = (Vec::new(), Some(String::new()));
        while let Some(from) = start {
            let page = result(&shop.get(&format!("{path}limit=2&start={from}")));
            values.extend(
                page["items"]
                    .as_array()
                    .unwrap()
                    .iter()
                    .map(|it| it["value"].clone()),
            );
            start = page["next"].as_str().map(str::to_owned);
        }
        values
    };
    for path in [
        "/map/m/list?",
        "/priority_queue/p/list?",
        "/list/l/list?",
        "/queue/q/list?",
    ] {
        assert_eq!(list(path), keys, "{path}");
    }
    assert_eq!(list("/map/m/list?reverse&"), ["b", "ab", "a\0", "a", ""]);
    assert_eq!(list("/map/m/list?prefix=a&"), keys[1..4]);
    assert_eq!(list("/map/m/list?prefix=a&reverse=1&"), ["ab", "a\0", "a"]);
    assert_eq!(shop.get("/list/l/list?start=AA").error(400), "malformed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_import_reproduces_the_export_and_overwrites_nothing_unasked() {
    let (from, to) = (Shop::start(|it| it).await, Shop::start(|it| it).await);
    let group = &from.group;
    group
        .collection(ORDERS)
        .insert(1, Order { lines: Vec::new() })
        .await
        .unwrap();
    group.counter("own counter").add(-5).await.unwrap();
    group
        .priority_queue("own queue")
        .insert(1_u8, 2_u8, 3_u8)
        .await
        .unwrap();
    let floats = group.list::<Cbor<f64>>("floats");
    group
        .atomically((floats.mark_json(), floats.push_back(Cbor(f64::INFINITY))))
        .await
        .unwrap();
    for (path, body) in [
        ("/set/empty/create", json!({})),
        ("/set/s/insert", json!({"key": "\n"})),
        ("/cell/c/set", json!({"value": null})),
        ("/once/o/set", json!({"value": {"a": [1.5]}})),
        ("/queue/q/push", json!({"value": 1})),
        ("/queue/q/clear", json!({})),
        ("/queue/q/push", json!({"value": 2})),
    ] {
        result(&from.post(path, &body));
    }
    let export = from.export();
    assert_eq!(to.post("/import", &export).status, 200);
    assert_eq!(to.export(), export);
    let floats = to.group.list::<Cbor<f64>>("floats");
    assert_eq!(
        floats.pop_back().await.unwrap().outcome,
        Some(Cbor(f64::INFINITY))
    );
    assert_eq!(result(&to.post("/queue/q/push", &json!({"value": 3}))), 3);
    refused(&to.post("/import", &export), 409, "not_empty", "\"c\"");
    assert_eq!(to.post("/import?replace", &export).status, 200);
    assert_eq!(to.export(), export);

    result(&from.post(
        "/map/m/insert",
        &json!({"key": "a", "value": 1, "ttl": "1h"}),
    ));
    result(&from.post("/queue/q/push", &json!({"value": 3, "delay": "1h"})));
    assert_eq!(to.post("/import?replace", &from.export()).status, 200);
    assert!(result(&to.get("/map/m/list"))["items"][0]["remaining_ms"].as_u64() > Some(3_000_000));
    assert_eq!(result(&to.get("/queue/q/available")), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_listed_origins_may_call() {
    let shop = Shop::start(|it| it).await;
    let from = |method, origin| Request::new(method, "/v1/collections").header("Origin", origin);
    for (method, status) in [("OPTIONS", 204), ("GET", 200)] {
        let response = from(method, ORIGIN).send(shop.http).unwrap();
        let allowed = response.header("access-control-allow-origin");
        assert_eq!((response.status, allowed), (status, Some(ORIGIN)));
        let response = from(method, "https://shop.example.net")
            .send(shop.http)
            .unwrap();
        assert_eq!(response.error(403), "forbidden");
        assert_eq!(response.header("access-control-allow-origin"), None);
    }
    let invalid = Server::builder().allow_origin("*").bind().await;
    assert!(matches!(
        invalid,
        Err(quorate_http::Error::InvalidOrigin { .. })
    ));
}
