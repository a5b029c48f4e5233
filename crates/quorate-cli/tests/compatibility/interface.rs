//! The HTTP routes and the flags of this build, compared with stored copies of each release's.
//!
//! A comparison lists what a released client or script may rely on and this build lacks. Additions
//! are allowed. Descriptions and help texts are for people, and are not compared.

mod flags;
mod openapi;

use std::{fs, path::Path};

use quorate_tests::{Request, World};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::compatibility::{
    fixture,
    program::{Program, succeed},
};

const FLAGS: &str = "flags.json";
const OPENAPI: &str = "openapi.json";

#[test]
fn every_released_route_is_still_served() {
    let current = description(&Program::this_build());
    for stored in fixture::files(OPENAPI, "0.1.1") {
        let mut released = read(&stored);
        add_unstated_bounds(&mut released);
        add_unstated_arguments(&mut released);
        assert_none(&stored, &openapi::breaks(&released, &current));
    }
}

/// Adds the bounds that release 0.1.1 enforced, and did not describe.
fn add_unstated_bounds(description: &mut Value) {
    let paths = description["paths"].as_object_mut().unwrap().values_mut();
    let operations = paths.flat_map(|it| it.as_object_mut().unwrap().values_mut());
    let lists = operations.filter_map(|it| it.get_mut("parameters")?.as_array_mut());
    for parameter in lists.flatten() {
        let maximum = match parameter["name"].as_str() {
            Some("timeout_ms") => 600_000,
            Some("limit") => 10_000,
            _ => continue,
        };
        parameter["schema"]["minimum"] = 1.into();
        parameter["schema"]["maximum"] = maximum.into();
    }
}

/// Adds the rules for the arguments of collections that release 0.1.2 enforced, and did not
/// describe. It refused a request without a body unless all of the body's fields were optional.
fn add_unstated_arguments(description: &mut Value) {
    const OPTIONAL_BODY: [&str; 5] = ["claim", "clear", "create", "drop", "pop"];
    let state = |name: &str, schema: &mut Value| {
        if schema["type"] == "integer" && schema["format"].is_null() {
            schema["format"] = if name == "limit" { "int32" } else { "int64" }.into();
        }
        match name {
            "index" | "id" | "size" => schema["minimum"] = 0.into(),
            "missing" => schema["enum"] = ["empty"].into(),
            "end" => schema["enum"] = ["front", "back"].into(),
            _ => {}
        }
    };
    let paths = description["paths"].as_object_mut().unwrap().iter_mut();
    for (path, methods) in paths.filter(|it| it.0.starts_with("/v1/collections/")) {
        let Some((_, name)) = path.split_once("/{name}/") else {
            continue;
        };
        for operation in methods.as_object_mut().unwrap().values_mut() {
            for parameter in operation["parameters"].as_array_mut().unwrap() {
                let name = parameter["name"].as_str().unwrap().to_owned();
                state(&name, &mut parameter["schema"]);
            }
            if let Some(body) = operation.get_mut("requestBody") {
                body["required"] = (!OPTIONAL_BODY.contains(&name)).into();
                let fields = &mut body["content"]["application/json"]["schema"]["properties"];
                for (name, schema) in fields.as_object_mut().unwrap() {
                    state(name, schema);
                }
            }
        }
    }
}

#[test]
#[ignore = "slow"]
fn every_released_flag_is_still_accepted() {
    let parser = flags::Parser::new(Program::this_build());
    for stored in fixture::files(FLAGS, "0.1.0") {
        let released = read(&stored);
        let current = parser.describe_like(&released);
        assert_none(&stored, &flags::breaks(&released, &current));
    }
}

/// This test is also the generator of the stored copies.
#[test]
#[ignore = "slow"]
fn the_interface_written_by_this_command_is_compatible_with_itself() {
    let writer = Program::old();
    let commands = flags::Parser::new(writer.clone()).describe();
    assert_eq!(flags::breaks(&commands, &commands), [""; 0]);
    if let Some(path) = fixture::requested(&writer, FLAGS) {
        fs::write(path, flags::to_text(&commands)).unwrap();
    }
    if writer.is_first_release() {
        return;
    }
    let api = description(&writer);
    assert_eq!(openapi::breaks(&api, &api), [""; 0]);
    if let Some(path) = fixture::requested(&writer, OPENAPI) {
        fs::write(path, format!("{api}\n")).unwrap();
    }
}

/// Checks that the stored copies of a release say what its binary says.
pub(crate) fn assert_stored(release: &Program) {
    let path = |file| fixture::path(&release.version, file);
    let stored: flags::Commands = read(&path(FLAGS));
    let actual = flags::Parser::new(release.clone()).describe();
    assert!(stored == actual, "{FLAGS} differs from {release:?}");
    if !release.is_first_release() {
        let stored: Value = read(&path(OPENAPI));
        assert!(
            stored == description(release),
            "{OPENAPI} differs from {release:?}"
        );
    }
}

fn description(program: &Program) -> Value {
    let world = World::new();
    let peer = program.up(&world, &["--memory", "--bootstrap=alone"]);
    succeed(&peer, &Request::get("/v1/openapi.json")).json()
}

fn read<T: DeserializeOwned>(path: &Path) -> T {
    let bytes = fs::read(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    serde_json::from_slice(&bytes).unwrap()
}

#[track_caller]
fn assert_none(stored: &Path, breaks: &[String]) {
    assert!(
        breaks.is_empty(),
        "this build breaks {}; keep the old form beside the new one:\n{}",
        stored.display(),
        breaks.join("\n")
    );
}
