//! The allowed dependencies, within the workspace and on other crates.

use std::{
    collections::{BTreeMap, BTreeSet},
    process::Command,
    sync::OnceLock,
};

use serde_json::Value;

use super::repository::{LOWER, files, report, root, text_of};

/// The exact dependencies of each crate within the workspace.
const LAYERS: [(&str, &[&str]); 19] = [
    ("quorate-core", &[]),
    ("quorate-env", &[]),
    ("quorate-state", &["quorate-core"]),
    ("quorate-store", &["quorate-core"]),
    ("quorate-vault", &["quorate-core", "quorate-env"]),
    (
        "quorate-backup",
        &["quorate-core", "quorate-env", "quorate-vault"],
    ),
    (
        "quorate-mesh",
        &[
            "quorate-core",
            "quorate-env",
            "quorate-net",
            "quorate-state",
        ],
    ),
    ("quorate-net", &["quorate-core", "quorate-env"]),
    (
        "quorate",
        &[
            "quorate-backup",
            "quorate-client",
            "quorate-mesh",
            "quorate-core",
            "quorate-env",
            "quorate-net",
            "quorate-outbox",
            "quorate-state",
            "quorate-store",
            "quorate-vault",
        ],
    ),
    (
        "quorate-sim",
        &["quorate-core", "quorate-state", "quorate-store"],
    ),
    (
        "quorate-testkit",
        &["quorate-core", "quorate-env", "quorate-sim"],
    ),
    ("quorate-api", &[]),
    ("quorate-outbox", &["quorate-env"]),
    (
        "quorate-client",
        &[
            "quorate-api",
            "quorate-env",
            "quorate-net",
            "quorate-outbox",
        ],
    ),
    (
        "quorate-http",
        &[
            "quorate",
            "quorate-api",
            "quorate-env",
            "quorate-net",
            "quorate-state",
        ],
    ),
    (
        "quorate-server",
        &["quorate", "quorate-api", "quorate-env", "quorate-http"],
    ),
    (
        "quorate-cli",
        &[
            "quorate",
            "quorate-api",
            "quorate-client",
            "quorate-http",
            "quorate-server",
            "quorate-sim",
        ],
    ),
    // Not published: fuzz targets for the parsers of network and disk input.
    (
        "quorate-fuzz-targets",
        &[
            "quorate-core",
            "quorate-mesh",
            "quorate-net",
            "quorate-state",
            "quorate-store",
        ],
    ),
    // Not published either: the examples in one executable.
    (
        "all-examples",
        &[
            "quorate",
            "quorate-client",
            "quorate-http",
            "quorate-server",
            "quorate-sim",
            "quorate-state",
        ],
    ),
];

/// The allowed transitive dependencies of the lower crates, each with its purpose.
const ALLOWED_BELOW: [(&str, &str); 32] = [
    ("arrayvec", "blake3 keeps its stack of subtrees in one"),
    ("blake3", "digests, and random numbers as a keyed hash"),
    ("bytes", "frames and commands are shared, not copied"),
    ("cfg-if", "blake3 picks its code by target"),
    ("ciborium", "the CBOR encoding of `Cbor` values"),
    ("ciborium-io", "ciborium's traits for reading and writing"),
    ("ciborium-ll", "ciborium's low-level codec"),
    ("cobs", "a framing that postcard brings along"),
    (
        "constant_time_eq",
        "blake3 compares hashes in constant time",
    ),
    ("cpufeatures", "blake3 picks its code by processor"),
    ("crc32c", "checksums of log records"),
    ("crunchy", "half unrolls loops with it on some targets"),
    (
        "embedded-io",
        "traits, through a feature of postcard that iroh turns on",
    ),
    ("half", "ciborium writes floats in their shortest form"),
    ("itoa", "serde_json writes integers with it"),
    ("libc", "cpufeatures asks the kernel on some targets"),
    ("memchr", "serde_json finds the end of strings with it"),
    ("postcard", "the encoding of small messages"),
    ("postcard-derive", "derive macros, at build time"),
    ("proc-macro2", "derive macros, at build time"),
    ("quote", "derive macros, at build time"),
    ("serde", "the encoding of small messages"),
    ("serde_core", "serde's core"),
    ("serde_derive", "derive macros, at build time"),
    ("serde_json", "scenarios as files"),
    ("syn", "derive macros, at build time"),
    ("thiserror", "error enums"),
    ("thiserror-impl", "derive macros, at build time"),
    ("unicode-ident", "derive macros, at build time"),
    ("zerocopy", "half converts slices with it"),
    ("zerocopy-derive", "derive macros, at build time"),
    ("zmij", "serde_json writes floats with it; we write none"),
];

#[test]
fn dependencies_point_one_way() {
    let workspace = Workspace::read();
    let mut violations = Vec::new();
    for name in workspace.members.keys() {
        let normal = workspace.within(name, &[Kind::Normal, Kind::Build]);
        let mut tests = workspace.within(name, &[Kind::Dev]);
        // The test helpers depend on no workspace crate.
        tests.remove("quorate-tests");
        // The examples have simulation tests.
        tests.retain(|it| *it != "quorate-testkit" || name != "all-examples");
        match LAYERS.iter().find(|(layer, _)| layer == name) {
            Some((_, wanted)) => {
                let wanted: BTreeSet<&str> = wanted.iter().copied().collect();
                if normal != wanted {
                    violations.push(format!("{name} depends on {normal:?}, not on {wanted:?}"));
                }
                // The kit's tests run the programs of all crates above it.
                if !tests.is_subset(&wanted) && name != "quorate-testkit" {
                    violations.push(format!(
                        "{name}'s tests depend on {tests:?}, beyond {wanted:?}"
                    ));
                }
            }
            // Only its dev-dependencies may include workspace crates.
            None if name == "quorate-tests" => {
                if !normal.is_empty() {
                    violations.push(format!("{name} itself depends on {normal:?}"));
                }
            }
            None if workspace.is_example(name) => {
                // An example uses either the simulator or the runtime.
                let allowed: [&[&str]; 6] = [
                    &["quorate-sim", "quorate-state"],
                    &["quorate"],
                    &["quorate", "quorate-http"],
                    &["quorate", "quorate-server"],
                    &["quorate-client"],
                    &["quorate", "quorate-client", "quorate-http"],
                ];
                if !allowed.iter().any(|it| normal.iter().eq(*it)) {
                    violations.push(format!("example {name} depends on {normal:?}"));
                }
            }
            None => violations.push(format!("{name} has no place in the layers")),
        }
    }
    for (name, _) in LAYERS {
        if !workspace.members.contains_key(name) {
            violations.push(format!("{name} is missing"));
        }
    }
    report(
        "cli -> {http, client, quorate, sim}; http -> {quorate, api}; client -> api; \
         quorate -> {net, store, state} -> core; \
         sim -> {core, state, store}",
        "move the code to a crate above both, or move the shared type to quorate-core",
        &violations,
    );
}

#[test]
fn lower_crates_have_only_allowed_dependencies() {
    let workspace = Workspace::read();
    let mut violations = Vec::new();
    for name in LOWER {
        for (dependency, path) in workspace.tree_of(name) {
            let listed = ALLOWED_BELOW
                .iter()
                .any(|(allowed, _)| *allowed == dependency);
            if !listed && !LOWER.contains(&dependency.as_str()) {
                violations.push(format!("{dependency}, through {path}"));
            }
        }
    }
    report(
        "core, state, store and sim depend on nothing that uses time, threads or randomness",
        "do without the crate; if it is pure, list it in ALLOWED_BELOW with what it is for",
        &violations,
    );
}

#[test]
fn the_client_compiles_no_peer_server_or_command() {
    let workspace = Workspace::read();
    let is_optional = |it: &&Value| it["optional"] == true;
    let all = list(&workspace.members["quorate-client"]["dependencies"]);
    let optional: Vec<_> = all
        .filter(is_optional)
        .map(|it| text(&it["name"]))
        .collect();
    let tree = workspace.tree_without("quorate-client", &optional);
    assert!(tree.contains_key("hyper"), "the scan is broken");
    let heavy = ["quorate-core", "iroh", "axum", "clap"].iter();
    let violations: Vec<String> = heavy.filter_map(|name| tree.get(*name).cloned()).collect();
    report(
        "without features, quorate-client depends on no core, iroh, axum or clap",
        "move the shared item to quorate-api",
        &violations,
    );
}

#[test]
#[ignore = "slow"]
fn a_feature_that_is_off_compiles_none_of_its_dependencies() {
    const OPTIONAL: [(&str, &str, &[&str]); 8] = [
        ("quorate", "mesh", &["iroh-gossip", "quorate-mesh"]),
        ("quorate", "cbor", &["ciborium"]),
        ("quorate", "dht-lookup", &["n0-mainline"]),
        ("quorate", "backup", &["chacha20poly1305", "zstd-sys"]),
        ("quorate", "compression", &["zstd-sys"]),
        ("quorate", "backup-cloud", &["quick-xml"]),
        ("quorate", "outbox", &["redb"]),
        ("quorate-client", "offline", &["redb"]),
    ];
    // `cargo metadata` unifies the features of the whole workspace, and `cargo tree` does not.
    let tree = |package: &str, features: &str| {
        let tree = "tree --offline --locked --edges=no-dev --prefix=none --no-default-features";
        let mut arguments: Vec<&str> = tree.split(' ').collect();
        arguments.extend(["--package", package, "--features", features]);
        run(&arguments)
    };
    for (package, feature, crates) in OPTIONAL {
        let (off, on) = (tree(package, ""), tree(package, feature));
        for name in crates {
            let line = format!("\n{name} v");
            assert!(on.contains(&line), "{feature} does not bring {name}");
            assert!(!off.contains(&line), "{package} always compiles {name}");
        }
    }
}

#[test]
fn only_net_depends_on_the_transport() {
    let workspace = Workspace::read();
    let mut violations = Vec::new();
    for name in workspace.members.keys() {
        for (dependency, kinds) in workspace.direct(name) {
            // Its metrics are a crate of their own, which knows nothing of endpoints.
            let transport = dependency != "iroh-metrics"
                && ["iroh", "noq"]
                    .iter()
                    .any(|stem| dependency.starts_with(stem));
            // One test runs another protocol on an endpoint that it shares with Quorate.
            let shared = name == "quorate-tests" && dependency == "iroh-gossip";
            // The command's tests run their own relay and lookup servers.
            let server = name == "quorate-cli" && kinds.iter().all(|kind| *kind == Kind::Dev);
            if transport && !shared && !server && name != "quorate-net" {
                violations.push(format!("{name} depends on {dependency}"));
            }
        }
    }
    report(
        "only quorate-net depends on iroh",
        "give quorate-net a function for it; an application names it through quorate::iroh",
        &violations,
    );
}

#[test]
fn bugs_can_be_planted_by_the_simulator_only() {
    const FEATURE: &str = "canary";
    let workspace = Workspace::read();
    let mut violations = Vec::new();
    for (name, package) in &workspace.members {
        let turned_on = list(&package["dependencies"])
            .filter(|dependency| list(&dependency["features"]).any(|it| text(it) == FEATURE));
        for dependency in turned_on.filter(|_| name != "quorate-sim") {
            violations.push(format!(
                "{name} turns it on in {}",
                text(&dependency["name"])
            ));
        }
        let features = package["features"].as_object().into_iter().flatten();
        for (feature, implied) in features.filter(|(feature, _)| *feature != FEATURE) {
            let plants = list(implied).map(text).any(|it| it.ends_with(FEATURE));
            if plants {
                violations.push(format!("feature {feature} of {name} turns it on"));
            }
        }
    }
    report(
        "only quorate-sim turns the feature `canary` on, so that nothing else can plant a bug",
        "plant it from quorate-sim, by a scenario that names it",
        &violations,
    );
}

#[test]
fn only_the_testkit_can_replace_the_random_source() {
    let workspace = Workspace::read();
    let turns_on = |package: &Value| {
        let is_sim = |it: &Value| list(&it["features"]).any(|it| text(it) == "sim");
        let features = package["features"].as_object().into_iter().flatten();
        let mut implied = features.flat_map(|(_, implied)| list(implied));
        list(&package["dependencies"]).any(is_sim) || implied.any(|it| text(it).ends_with("/sim"))
    };
    let members = workspace.members.iter().filter(|(_, it)| turns_on(it));
    assert_eq!(Vec::from_iter(members.map(|it| it.0)), ["quorate-testkit"]);
}

#[test]
fn manifests_have_complete_metadata() {
    let workspace = Workspace::read();
    let mut violations = Vec::new();
    for (name, package) in &workspace.members {
        let mut texts = vec![
            "description",
            "license",
            "readme",
            "rust_version",
            "edition",
        ];
        let mut lists = vec!["authors", "categories", "keywords"];
        if package["publish"].as_array().is_some_and(Vec::is_empty) {
            texts = vec!["description", "license", "rust_version", "edition"];
            lists.clear();
        }
        for field in texts {
            if package[field].as_str().is_none_or(str::is_empty) {
                violations.push(format!("{name}: {field}"));
            }
        }
        for field in lists {
            if package[field].as_array().is_none_or(Vec::is_empty) {
                violations.push(format!("{name}: {field}"));
            }
        }
    }
    report(
        "every crate's manifest is complete",
        "take the field from the workspace: field.workspace = true",
        &violations,
    );
}

#[test]
fn every_dependency_has_a_reason() {
    let workspace = Workspace::read();
    let manifest = text_of("Cargo.toml");
    let (_, table) = manifest
        .split_once("\n[workspace.dependencies]\n")
        .expect("the root manifest lists the dependencies");
    let lines: Vec<&str> = table
        .lines()
        .take_while(|line| !line.starts_with('['))
        .collect();
    let explained: BTreeSet<&str> = lines
        .windows(2)
        .filter(|pair| pair[0].starts_with("# "))
        .filter_map(|pair| pair[1].split(' ').next())
        .collect();
    let mut violations = BTreeSet::new();
    for name in workspace.members.keys() {
        for (dependency, _) in workspace.direct(name) {
            let ours = workspace.members.contains_key(dependency);
            if !ours && !explained.contains(dependency) {
                violations.insert(format!("{dependency}, of {name}"));
            }
        }
    }
    report(
        "every dependency has a comment with its reason",
        "write it above the crate in the root Cargo.toml, or do without the crate",
        &violations.into_iter().collect::<Vec<_>>(),
    );
}

#[test]
fn every_crate_comes_from_one_registry() {
    let index = "source = \"registry+https://github.com/rust-lang/crates.io-index\"";
    let mut violations = Vec::new();
    for lock in files(|path| path.ends_with("Cargo.lock")) {
        for (number, line) in lock.text.lines().enumerate() {
            if line.starts_with("source = ") && line != index {
                violations.push(format!("{}: {line}", lock.line(number + 1)));
            }
        }
    }
    report(
        "a git or foreign dependency cannot be published and may vanish",
        "use a released version",
        &violations,
    );
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Kind {
    Normal,
    Dev,
    Build,
}

/// The workspace as cargo resolves it for this machine.
struct Workspace {
    /// The packages of the workspace by name, as `cargo metadata` describes them.
    members: BTreeMap<String, Value>,
    /// The name of every package by its id.
    names: BTreeMap<String, String>,
    /// Each package's dependencies and their kinds, by id.
    edges: BTreeMap<String, Vec<(String, Vec<Kind>)>>,
}

impl Workspace {
    /// Runs `cargo metadata` once, offline: the test build has fetched every package.
    fn read() -> &'static Self {
        static READ: OnceLock<Workspace> = OnceLock::new();
        READ.get_or_init(Self::ask_cargo)
    }

    fn ask_cargo() -> Self {
        let version = run(&["-vV"]);
        let host = version
            .lines()
            .find_map(|line| line.strip_prefix("host: "))
            .expect("cargo says which host it is for");
        let metadata = run(&[
            "metadata",
            "--offline",
            "--locked",
            "--format-version=1",
            "--filter-platform",
            host,
        ]);
        let metadata: Value = serde_json::from_str(&metadata).expect("cargo writes JSON");
        Self::from_metadata(&metadata)
    }

    fn from_metadata(metadata: &Value) -> Self {
        let mut names = BTreeMap::new();
        let mut members = BTreeMap::new();
        let ids: BTreeSet<&str> = list(&metadata["workspace_members"])
            .map(|id| id.as_str().expect("an id"))
            .collect();
        for package in list(&metadata["packages"]) {
            let (id, name) = (text(&package["id"]), text(&package["name"]));
            if ids.contains(id.as_str()) {
                members.insert(name.clone(), package.clone());
            }
            names.insert(id, name);
        }
        let edges = list(&metadata["resolve"]["nodes"])
            .map(|node| (text(&node["id"]), list(&node["deps"]).map(edge).collect()))
            .collect();
        Self {
            members,
            names,
            edges,
        }
    }

    fn is_example(&self, member: &str) -> bool {
        text(&self.members[member]["manifest_path"]).contains("/examples/")
    }

    /// Returns what `member` depends on directly, by name.
    fn direct(&self, member: &str) -> Vec<(&str, &[Kind])> {
        let id = text(&self.members[member]["id"]);
        self.edges[&id]
            .iter()
            .map(|(id, kinds)| (self.names[id].as_str(), kinds.as_slice()))
            .collect()
    }

    /// Returns the crates of the workspace that `member` depends on in one of the ways `kinds`.
    fn within(&self, member: &str, kinds: &[Kind]) -> BTreeSet<&str> {
        self.direct(member)
            .into_iter()
            .filter(|(name, _)| self.members.contains_key(*name))
            .filter(|(_, found)| found.iter().any(|kind| kinds.contains(kind)))
            .map(|(name, _)| name)
            .collect()
    }

    /// Returns the transitive dependencies of `member`, each with a path to it.
    fn tree_of(&self, member: &str) -> BTreeMap<String, String> {
        self.tree_without(member, &[])
    }

    /// Like [`Self::tree_of`], without the direct dependencies in `skipped`.
    fn tree_without(&self, member: &str, skipped: &[String]) -> BTreeMap<String, String> {
        let mut seen = BTreeMap::new();
        let mut open = vec![(text(&self.members[member]["id"]), member.to_owned())];
        while let Some((id, path)) = open.pop() {
            for (next, kinds) in &self.edges[&id] {
                let name = &self.names[next];
                let is_skipped = path == member && skipped.contains(name);
                if kinds.contains(&Kind::Normal) && !is_skipped && !seen.contains_key(name) {
                    let path = format!("{path} -> {name}");
                    seen.insert(name.clone(), path.clone());
                    open.push((next.clone(), path));
                }
            }
        }
        seen
    }
}

fn edge(dependency: &Value) -> (String, Vec<Kind>) {
    let kinds = list(&dependency["dep_kinds"])
        .map(|kind| match kind["kind"].as_str() {
            Some("dev") => Kind::Dev,
            Some("build") => Kind::Build,
            _ => Kind::Normal,
        })
        .collect();
    (text(&dependency["pkg"]), kinds)
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn text(value: &Value) -> String {
    value.as_str().expect("a text").to_owned()
}

fn run(arguments: &[&str]) -> String {
    let output = Command::new(env!("CARGO"))
        .args(arguments)
        .current_dir(root())
        .output()
        .expect("the cargo that built this test runs");
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "cargo {arguments:?}: {error}");
    String::from_utf8(output.stdout).expect("cargo writes UTF-8")
}

#[test]
fn the_tree_has_transitive_dependencies_but_no_dev_dependencies() {
    let metadata = serde_json::json!({
        "workspace_members": ["core"],
        "packages": [
            {"id": "core", "name": "quorate-core"},
            {"id": "a", "name": "helper"}, {"id": "b", "name": "tokio"},
            {"id": "c", "name": "proptest"},
        ],
        "resolve": {"nodes": [
            {"id": "core", "deps": [
                {"pkg": "a", "dep_kinds": [{"kind": null}]},
                {"pkg": "c", "dep_kinds": [{"kind": "dev"}]},
            ]},
            {"id": "a", "deps": [{"pkg": "b", "dep_kinds": [{"kind": null}]}]},
            {"id": "b", "deps": []}, {"id": "c", "deps": []},
        ]},
    });
    let tree = Workspace::from_metadata(&metadata).tree_of("quorate-core");
    assert_eq!(tree["tokio"], "quorate-core -> helper -> tokio");
    assert!(!tree.contains_key("proptest"));
}
