//! Listing keys over HTTP and with `quorate list`.

use quorate_tests::{Request, Up, World};
use serde_json::{Value, json};

fn put(up: &Up, key: &str, value: impl Into<Vec<u8>>) {
    let put = Request::put(format!("/v1/kv/{key}"), value);
    assert_eq!(put.send(up.http).unwrap().status, 200);
}

fn page(up: &Up, query: &str) -> Value {
    let answer = Request::get(format!("/v1/kv?{query}")).send(up.http);
    let answer = answer.unwrap();
    assert_eq!(answer.json()["cursor"], answer.cursor());
    answer.json()
}

#[test]
fn a_page_has_the_requested_range_and_the_next_start() {
    let world = World::new();
    let up = world.alone();
    for key in ["b/2", "a", "b/1", "c", "b/3", "b"] {
        put(&up, key, "1");
    }
    for (query, keys, next) in [
        ("prefix=&start=&limit=", "a b b/1 b/2 b/3 c", None),
        ("prefix=b/", "b/1 b/2 b/3", None),
        ("prefix=b/&limit=2", "b/1 b/2", Some("b/3")),
        ("prefix=b/&limit=3", "b/1 b/2 b/3", None),
        ("prefix=b/&start=b/3", "b/3", None),
        ("prefix=b/&start=a", "b/1 b/2 b/3", None),
        ("start=b&end=b/2", "b b/1", None),
        ("start=c&end=a", "", None),
        ("reverse&limit=2", "c b/3", Some("b/2")),
        ("reverse=true&start=b/2&end=b", "b/2 b/1", None),
        ("prefix=none&consistency=local", "", None),
    ] {
        let page = page(&up, query);
        let item = |key| json!({"key": key, "value": "MQ=="});
        let items: Vec<Value> = keys.split_whitespace().map(item).collect();
        assert_eq!(page["items"], json!(items), "{query}");
        assert_eq!(page["next"], json!(next), "{query}");
    }
    put(&up, "%ff", "");
    let binary = page(&up, "start=c&limit=1&keys_only");
    assert_eq!(binary["items"], json!([{"key": "c"}]));
    assert_eq!(binary["next_base64"], "/w==");
    let last = json!([{"key_base64": "/w==", "value": ""}]);
    assert_eq!(page(&up, "start=%ff")["items"], last);
    for query in ["limit=0", "limit=10001", "limit=x", "reverse=maybe", "x=1"] {
        let answer = Request::get(format!("/v1/kv?{query}")).send(up.http);
        assert_eq!(answer.unwrap().error(400), "malformed", "{query}");
    }
}

#[test]
fn pages_are_bounded_in_bytes_and_the_command_follows_them() {
    let world = World::new();
    let up = world.alone();
    for (key, size) in [
        ("a", 1_000_000),
        ("b", 300_000),
        ("c", 300_000),
        ("%ff", 300_000),
    ] {
        put(&up, key, vec![0; size]);
    }
    assert_eq!(page(&up, "")["next"], "b");
    assert_eq!(page(&up, "start=b")["next_base64"], "/w==");
    let exported = world.run(&["export"]).code(0).out;
    assert!(world.run(&["list", "-o", "jsonl"]).code(0).out == exported);
    let all = world.run(&["list", "--json", "--reverse"]).code(0).json();
    assert_eq!(all["items"].as_array().unwrap().len(), 4);
    assert_eq!(all["items"][3]["key"], "a");
}

#[test]
fn the_command_lists_keys_and_values() {
    let world = World::new();
    let _up = world.alone();
    let list = |arguments: &[&str]| world.run(&[&["list"], arguments].concat()).code(0);
    assert_eq!(list(&["--json"]).json(), json!({"items": []}));
    let line = |n| format!("{{\"key\":\"k{n:04}\",\"value\":\"MQ==\"}}\n");
    let lines: String = (0..2_500).map(line).collect();
    world.run_with(&["import", "-"], lines.as_bytes()).code(0);
    let keys: Vec<String> = (0..2_500).map(|n| format!("k{n:04}\n")).collect();
    assert_eq!(list(&[]).out, keys.concat());
    assert_eq!(list(&["--limit", "1200"]).out, keys[..1_200].concat());
    assert_eq!(list(&["k001"]).out, keys[10..20].concat());
    let range = [
        "--start",
        "k0002",
        "--end",
        "k0000",
        "--reverse",
        "--values",
    ];
    assert_eq!(list(&range).out, "k0002 = 1\nk0001 = 1\n");
}
