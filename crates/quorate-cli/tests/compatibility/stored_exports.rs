//! The output of `quorate export --all`, with every kind of collection.

use std::fs;

use quorate_tests::{Request, World};
use serde_json::{Value, json};

use crate::compatibility::{
    fixture,
    program::{Program, succeed},
};

const FIXTURE: &str = "export.jsonl";

#[test]
#[ignore = "slow"]
fn a_released_export_is_imported_completely() {
    for file in fixture::files(FIXTURE, "0.1.2") {
        import_and_compare(&fs::read_to_string(file).unwrap());
    }
}

/// This test is also the generator of the fixture.
#[test]
#[ignore = "slow"]
fn an_export_written_by_this_command_is_imported_completely() {
    let (world, writer) = (World::new(), Program::old());
    let peer = writer.up(&world, &["--memory", "--bootstrap=alone"]);
    succeed(&peer, &Request::put("/v1/kv/binary", vec![0, 255]));
    for (route, arguments) in [
        (
            "map/stock/insert",
            json!({ "key": "a", "value": [1, null] }),
        ),
        ("set/tags/insert", json!({ "key": "b" })),
        ("list/lines/push", json!({ "value": "c", "end": "back" })),
        ("cell/motto/set", json!({ "value": { "d": 1.5 } })),
        ("once/winner/set", json!({ "value": true })),
        ("counter/visits/add", json!({ "delta": -7 })),
        (
            "priority_queue/scores/insert",
            json!({ "key": "e", "priority": 3, "value": 4 }),
        ),
        ("queue/jobs/push", json!({ "value": "f" })),
    ] {
        let route = format!("/v1/collections/{route}");
        succeed(&peer, &Request::post(&route, &arguments));
    }
    let export = writer.run(&world, &["export", "--all"]).code(0).out;
    if let Some(path) = fixture::requested(&writer, FIXTURE) {
        fs::write(path, &export).unwrap();
    }
    import_and_compare(&export);
}

/// Checks that a new export has the same lines. A line may have gained fields.
fn import_and_compare(export: &str) {
    let world = World::new();
    let _peer = world.alone();
    world
        .run(&["import", &world.secret(FIXTURE, export)])
        .code(0);
    let again = world.run(&["export", "--all"]).code(0).out;
    assert_eq!(again.lines().count(), export.lines().count(), "{again}");
    for lines in export.lines().zip(again.lines()) {
        let [old, new] = [lines.0, lines.1].map(|it| serde_json::from_str::<Value>(it).unwrap());
        for (name, value) in old.as_object().unwrap() {
            assert_eq!(new.get(name), Some(value), "{old} became {new}");
        }
    }
}
