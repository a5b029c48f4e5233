//! `quorate device`.

use quorate_tests::{Request, Response, Up, World};
use serde_json::{Value, json};

/// Sends the first write of a device, which adds 1 to a counter, or only asks for the history.
fn send(up: &Up, device: u32, history: &Value) -> Response {
    let add = json!({ "then": [{ "kind": "counter", "name": "n", "op": "add", "delta": 1 }] });
    let write = json!({ "chain": "1".repeat(32), "transaction": add });
    let batch = json!({
        "device": format!("{device:032x}"), "history": history, "acknowledged": 0,
        "chain": "0".repeat(32), "writes": Vec::from_iter(history.is_string().then_some(write)),
    });
    let request = Request::post("/v1/outbox?timeout_ms=60000", &batch);
    request.send(up.http).unwrap()
}

#[test]
#[ignore = "slow"]
fn retired_devices_free_their_space_and_their_writes_stay_refused() {
    let world = World::new();
    let data = world.path("data");
    let options = ["--bootstrap=alone", "--data-dir", data.to_str().unwrap()];
    let mut up = world.up(&options);
    up.wait_ready();
    let history = send(&up, 0, &Value::Null).json()["history"].clone();
    world.run(&["put", "k", "v"]).code(0);
    let cursors = Vec::from_iter((0..5).map(|it| send(&up, it, &history).cursor().to_owned()));
    let list = || world.run(&["device", "list", "--json"]).code(0).json();
    let all = list();
    assert_eq!(
        (&all["active"], &all["devices"][4]["receipts"]),
        (&5.into(), &1.into())
    );
    let page = Request::get("/v1/devices?limit=2").send(up.http).unwrap();
    assert_eq!(page.json()["next"], all["devices"][2]["device"]);

    let foreign = format!("{}/2/1", "0".repeat(32));
    for (before, says) in [("1000000", "log ends"), (&foreign, "another history")] {
        let refused = world.run(&["device", "retire", "--before", before]);
        assert!(
            refused.code != Some(0) && refused.err.contains(says),
            "{refused:?}"
        );
    }
    let retired = world.run(&["device", "retire", "--before", &cursors[3]]);
    assert_eq!(retired.code(0).out, "devices retired: 3\n");
    let id = list()["devices"][0]["device"].as_str().unwrap().to_owned();
    world.run(&["device", "retire", &id]).code(0);
    let again = world.run(&["device", "retire", &id]);
    assert!(
        again.code != Some(0) && again.err.contains("already retired"),
        "{again:?}"
    );
    assert!(list()["bytes"].as_u64().unwrap() * 2 < all["bytes"].as_u64().unwrap());

    up.kill();
    let up = world.up(&options);
    up.wait_ready();
    let delayed = send(&up, 0, &history);
    assert_eq!(delayed.error(409), "outbox_diverged");
    assert!(
        delayed.json()["message"]
            .as_str()
            .unwrap()
            .contains("retired")
    );
    assert_eq!(send(&up, 5, &history).status, 200);
    assert_eq!(world.run(&["counter", "get", "n"]).code(0).out.trim(), "6");
    let table = world.run(&["device", "list"]).code(0).out;
    assert!(table.contains("2 active and 4 retired"), "{table}");
}
