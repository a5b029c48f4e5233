//! Transactions and the deletion of prefixes, over HTTP and on the command line.

use quorate_tests::{Request, Up, World};
use serde_json::{Value, json};

fn puts(prefix: &str, count: usize) -> Value {
    let put = |n| json!({"op": "put", "key": format!("{prefix}{n}"), "value": "v"});
    (0..count).map(put).collect()
}

fn apply(up: &Up, then: Value) -> String {
    let request = Request::post("/v1/txn?timeout_ms=60000", &json!({"then": then}));
    let response = request.send(up.http).unwrap();
    assert_eq!(response.json()["succeeded"], true, "{}", response.json());
    response.cursor().to_owned()
}

#[test]
fn a_transaction_takes_one_branch_and_reports_each_operation() {
    let world = World::new();
    let _up = world.alone();
    world.run(&["put", "stock", "1000"]).code(0);
    world.run(&["put", "cart/1", "x"]).code(0);
    let modified = world.run(&["get", "stock", "--json"]).json()["modified"].clone();
    let order = json!({
        "if": [
            {"key": "stock", "value": "1000"},
            {"key": "stock", "modified": modified},
            {"key": "order", "exists": false},
            {"key": "stock", "value": "0", "not": true},
        ],
        "then": [
            {"op": "put", "key": "stock", "value": "999"},
            {"op": "put", "key": "order", "value_base64": "/wA=", "ttl": "1h"},
            {"op": "delete", "prefix": "cart/"},
            {"op": "delete", "key": "nothing"},
            {"op": "get", "key": "stock"},
        ],
        "else": [{"op": "get", "key": "order"}, {"op": "get", "key": "nothing"}],
    });
    let saved = format!("\u{feff}{order:#}\n").replace('\n', "\r\n");
    let ran = world
        .run(&["txn", &world.secret("order.json", &saved)])
        .code(0);
    let lines = "stock written\norder written\n1 key removed\nnothing did not exist\nstock = 999\n";
    assert!(ran.out.starts_with(lines), "{}", ran.out);

    let again = world
        .run_with(&["txn", "--json"], saved.as_bytes())
        .code(6)
        .json();
    assert_eq!(again["succeeded"], false);
    assert_eq!(again["results"][0]["value_base64"], "/wA=");
    assert!(again["results"][0]["metadata"]["created"].is_string());
    assert_eq!(
        world.run(&["get", "order", "--json"]).json()["ttl_ms"],
        3_600_000
    );
    assert_eq!(
        again["results"][1],
        json!({"op": "get", "key": "nothing", "existed": false})
    );
    assert_eq!(world.run(&["list"]).code(0).out, "order\nstock\n");
}

#[test]
#[ignore = "slow"]
fn a_bad_transaction_is_refused_with_its_place_and_changes_nothing() {
    let world = World::new();
    let up = world.alone();
    let good = r#"{"op":"put","key":"k","value":"v"}"#;
    for (bad, cause) in [
        (
            r#"{"op":"set","key":"a"}"#,
            "then[1].op: unknown variant `set`",
        ),
        (
            r#"{"op":"put","key":"a","value":1}"#,
            "expected a string at line 2 column",
        ),
        (
            r#"{"op":"put","key":"a","valeu":""}"#,
            "unknown field `valeu`",
        ),
        (r#"{"op":"put","key":"a"}"#, "then[1]: \"value\" is missing"),
        (
            r#"{"op":"put","key":"a","value":"","ttl":0}"#,
            "a TTL cannot be zero",
        ),
        (r#"{"op":"get","key":""}"#, "then[1]: the key is empty"),
        (r#"{"op":"delete","prefix":""}"#, "would delete every key"),
        ("", "trailing comma at line 2"),
    ] {
        let input = format!("{{\"then\":[{good},\n{bad}]}}");
        world
            .run_with(&["txn"], input.as_bytes())
            .fails(2, cause, "quorate txn --help");
    }
    let input = format!(r#"{{"if":[{{"key":"k"}}],"then":[{good}]}}"#);
    world
        .run_with(&["txn"], input.as_bytes())
        .fails(2, "if[0]: a condition is", "--help");
    world
        .run_with(&["txn"], b"")
        .fails(2, "invalid transaction", "--help");

    let dead = r#"{"op":"put","key":"a","value":"","lease":"0123456789abcdef"}"#;
    let input = format!("{{\"then\":[{good},{dead}]}}");
    world
        .run_with(&["txn"], input.as_bytes())
        .fails(3, "expired", "lease grant");
    let large = json!([{"op": "put", "key": "k", "value": "x".repeat(1 << 20)}]);
    for then in [puts("k", 4097), large] {
        let refused = Request::post("/v1/txn", &json!({"then": then})).send(up.http);
        assert_eq!(refused.unwrap().error(413), "too_large");
    }
    assert_eq!(world.run(&["list"]).code(0).out, "");
}

#[test]
fn retries_through_other_peers_are_applied_once() {
    let world = World::new();
    let peers = world.group(3);
    let client = Request::new("POST", "/v1/clients?timeout_ms=60000").send(peers[0].http);
    let client = client.unwrap().json();
    let create = json!({"if": [{"key": "a0", "exists": false}], "then": puts("a", 2)});
    let requests = [
        (
            Request::post("/v1/txn?timeout_ms=60000", &create),
            "succeeded",
            json!(true),
        ),
        (
            Request::delete("/v1/kv?prefix=a&timeout_ms=60000"),
            "deleted",
            json!(2),
        ),
        (
            Request::new("POST", "/v1/leases?ttl=1h&timeout_ms=60000"),
            "ttl_ms",
            json!(3_600_000),
        ),
    ];
    for (seq, (request, field, expected)) in (1..).zip(requests) {
        let key = format!("{}/{seq}", client["client"].as_str().unwrap());
        let request = request.header("Quorate-Request", &key);
        let first = request.send(peers[0].http).unwrap().json();
        assert_eq!(first[field], expected, "{first}");
        for peer in &peers[1..] {
            assert_eq!(request.send(peer.http).unwrap().json(), first);
        }
    }
    let leases = world.run(&["lease", "list", "-o", "jsonl"]).code(0);
    assert_eq!(leases.out.lines().count(), 1);
}

#[test]
fn a_prefix_is_deleted_and_an_empty_one_is_refused() {
    let world = World::new();
    let up = world.alone();
    apply(&up, puts("a/", 3));
    apply(&up, puts("a", 2));
    world
        .run(&["delete", "--prefix", ""])
        .fails(2, "the prefix is empty", "--all");
    for path in ["/v1/kv?prefix=", "/v1/kv?prefix=a&all"] {
        Request::delete(path).send(up.http).unwrap().error(400);
    }
    let ran = world.run(&["delete", "--prefix", "a/"]).code(0);
    assert!(ran.out.starts_with("3 keys removed"), "{}", ran.out);
    assert_eq!(world.run(&["list"]).out, "a0\na1\n");
    assert_eq!(
        world.run(&["delete", "--all", "--json"]).json()["deleted"],
        2
    );
}

#[test]
fn a_resumed_watch_has_one_id_per_transaction() {
    let world = World::new();
    let up = world.alone();
    let start = apply(&up, puts("before", 1));
    // Several chunks of events.
    let cursors = [apply(&up, puts("a", 3000)), apply(&up, puts("b", 2))];
    let mut watch = Request::get(format!("/v1/watch?from={start}"))
        .open(up.http)
        .unwrap();
    for (count, cursor) in [3000, 2].into_iter().zip(&cursors) {
        let ids = Vec::from_iter((0..count).map(|_| watch.change().unwrap().id));
        assert!(ids[..count - 1].iter().all(Option::is_none));
        assert_eq!(ids[count - 1].as_ref(), Some(cursor));
    }
    let ran = world.run(&["watch", "--from", &cursors[0], "--count", "2"]);
    assert_eq!(ran.code(0).out, "b0 = v\nb1 = v\n");
}

#[test]
fn watch_prints_nothing_of_a_transaction_that_was_cut_off() {
    use std::io::{BufRead as _, BufReader, Write as _};
    let world = World::new();
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let first = "event: put\ndata: {\"key\":\"a\",\"value\":\"MQ==\"}\n\n";
    let last = "id: 1/1/2\nevent: put\ndata: {\"key\":\"b\",\"value\":\"Mg==\"}\n\n";
    // The watch, the status request after its loss, and the resumed watch.
    let bodies = [first.to_owned(), String::new(), format!("{first}{last}")];
    let server = std::thread::spawn(move || {
        for body in bodies {
            let (mut socket, _) = listener.accept().unwrap();
            BufReader::new(&socket)
                .lines()
                .map(Result::unwrap)
                .find(String::is_empty);
            write!(socket, "HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n{body}").unwrap();
        }
    });
    let ran = world.run(&["watch", "--count", "2", "--http", &address]);
    assert_eq!(ran.code(0).out, "a = 1\nb = 2\n");
    server.join().unwrap();
}

#[test]
fn no_watcher_misses_the_deletion_of_a_large_range() {
    let world = World::new();
    let up = world.alone();
    apply(&up, puts("big/a", 3000));
    let before = apply(&up, puts("big/b", 3000));
    let watch = Request::get(format!("/v1/watch?from={before}"));
    let mut plain = watch.open(up.http).unwrap();
    let deleted = Request::delete("/v1/kv?prefix=big/").send(up.http).unwrap();
    assert_eq!(deleted.json()["deleted"], 6000);

    let end = plain.change().unwrap();
    assert_eq!(
        (end.kind.as_str(), &end.data.unwrap()["error"]),
        ("end", &json!("gone"))
    );
    assert_eq!(watch.send(up.http).unwrap().error(410), "gone");

    let mut ranges = watch
        .header("Quorate-Events", "delete_range")
        .open(up.http)
        .unwrap();
    let event = ranges.change().unwrap();
    assert_eq!(
        event.data,
        Some(json!({"start": "big/", "end": "big0", "count": 6000}))
    );
    assert_eq!(event.id.as_deref(), Some(deleted.cursor()));
    let ran = world
        .run(&["watch", "--from", &before, "--count", "1"])
        .code(0);
    assert!(
        ran.out.starts_with("6000 keys removed: all from \"big/\""),
        "{}",
        ran.out
    );
}
