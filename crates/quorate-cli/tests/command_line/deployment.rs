//! The procedures of the book's pages on deployment, discovery and operations, and the files in
//! `deploy/`.

use std::collections::BTreeSet;

use quorate::{Bootstrap, Network};
use quorate_tests::{Request, Up, World, eventually, finish, settles, skip};
use serde_json::Value;

const PROGRAM: &str = env!("CARGO_BIN_EXE_quorate");

/// Reads a file of the repository.
fn read(path: &str) -> String {
    let path = format!("{}/../../{path}", env!("CARGO_MANIFEST_DIR"));
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// Returns each part of `text` between `open` and the next `close`.
fn between<'a>(text: &'a str, open: &'a str, close: &'a str) -> impl Iterator<Item = &'a str> {
    let parts = text.split(open).skip(1);
    parts.map(move |it| it.split_once(close).unwrap().0)
}

/// The manifest of release 0.1.2 names no strategy, so its clusters have stored a `rollingUpdate`.
/// `kubectl apply` keeps a field that the manifest leaves out, and the API server then refuses it.
#[test]
fn the_kubernetes_manifest_clears_the_rolling_update_of_an_existing_installation() {
    let manifest = read("deploy/kubernetes.yaml");
    let strategy = between(&manifest, "updateStrategy: { ", " }").next();
    assert_eq!(strategy, Some("type: OnDelete, rollingUpdate: null"));
}

#[test]
fn a_peer_with_a_data_directory_starts_on_a_read_only_root() {
    let world = World::new();
    let read_only = |arguments: &[&str]| {
        let script = "mount -t tmpfs -o ro none \"$XDG_RUNTIME_DIR\" && exec \"$@\"";
        let unshare = ["--mount", "--map-root-user", "sh", "-c", script, "sh"];
        world.command_of("unshare", &[&unshare, arguments].concat())
    };
    if !read_only(&["true"])
        .output()
        .is_ok_and(|it| it.status.success())
    {
        skip("root", "this user cannot create a mount namespace");
        return;
    }
    let inside = world.runtime().join("data");
    let refused = read_only(&[PROGRAM, "up", "--data-dir", inside.to_str().unwrap()]);
    finish(refused, b"").fails(1, "Read-only file system", "writable volume");
    let data = world.path("data");
    let up = Up::start(read_only(&[
        PROGRAM,
        "up",
        "--data-dir",
        data.to_str().unwrap(),
    ]));
    up.wait_line(|line| line.contains("is read-only") && line.contains("--http"));
    up.wait_ready();
    assert_eq!(
        Request::put("/v1/kv/k", "v").send(up.http).unwrap().status,
        200
    );
}

/// Before version 252, systemd has credentials only in `ExecStart`, and before 250 no `%d`.
#[test]
fn the_systemd_unit_reads_its_credential_in_the_main_command() {
    let world = World::new();
    let unit = read("deploy/quorate.service")
        .replace("\\\n", " ")
        .replace("$$", "$")
        .replace("/usr/bin/quorate", &world.server())
        .replace("/run/quorate", world.runtime().to_str().unwrap())
        .replace("/var/lib/quorate", world.home().to_str().unwrap());
    assert!(!unit.contains("%d") && !unit.contains("ExecStartPre"));
    let start = between(&unit, "\nExecStart=", "\n").next().unwrap();
    assert!(!start.contains("--lan"), "the test must stay on loopback");
    let mut command = world.command_of("sh", &["-c", &format!("exec {start}")]);
    let defaults = unit
        .lines()
        .filter_map(|it| it.strip_prefix("Environment="));
    // An operator's environment file overrides the unit's variables in the same way.
    let overrides = "QUORATE_UP_LAN=false QUORATE_UP_LISTEN= QUORATE_UP_EXPECT=1 QUORATE_UP_HTTP=";
    let variables = defaults.chain([overrides]).flat_map(str::split_whitespace);
    command.envs(variables.map(|it| it.split_once('=').unwrap()));
    std::fs::create_dir(world.path("credentials")).unwrap();
    let secret = "ab".repeat(32);
    let credential = world.secret("credentials/secret", &secret);
    quorate_tests::mode(credential.as_ref(), 0o440);
    command.env("CREDENTIALS_DIRECTORY", world.path("credentials"));
    let up = Up::start(command);
    up.wait_ready();
    let key = std::fs::read_to_string(world.home().join("data/key")).unwrap();
    assert!(key.contains(&secret));
}

#[test]
fn the_package_and_the_book_create_the_user_that_the_recipes_name() {
    let unit = read("deploy/quorate.service");
    assert!(!unit.contains("\nDynamicUser="));
    let user = between(&unit, "\nUser=", "\n").next().unwrap();
    let script = read(".ci/deb/postinst");
    let creation = between(&script, "useradd ", "\n").next().unwrap();
    assert!(creation.ends_with(&format!(" {user}")));
    let page = read("book/src/deployment.md");
    assert!(page.contains(creation) && page.contains(&format!("sudo -u {user} quorate recover")));
}

#[test]
fn the_containers_start_with_secrets_that_others_can_read() {
    for (file, mount) in [
        ("deploy/compose.yaml", "/run/secrets"),
        ("deploy/kubernetes.yaml", "/secrets"),
    ] {
        let (world, text) = (World::new(), read(file));
        let inside = |text: &str| {
            text.replace("/tmp", world.runtime().to_str().unwrap())
                .replace(mount, world.path("mount").to_str().unwrap())
                .replace("=/data/", &format!("={}/", world.home().display()))
        };
        std::fs::create_dir(world.path("mount")).unwrap();
        for name in ["mount/secret", "mount/token"] {
            quorate_tests::mode(world.secret(name, &"ab".repeat(32)).as_ref(), 0o644);
        }
        let script = between(&text, "[sh, -ec, '", "', sh]").next().unwrap();
        let script = inside(script)
            .replace("$$", "$")
            .replace("exec quorate", &format!("exec {}", world.server()));
        let mut command = world.command_of("sh", &["-ec", &script, "sh", "up"]);
        for option in between(&text, "- --", "\n") {
            command.arg(match option.split('=').next().unwrap() {
                "listen" => "--listen=127.0.0.1:0".to_owned(),
                "http" => "--http=127.0.0.1:0".to_owned(),
                "expect" => "--expect=1".to_owned(),
                "name" | "peer" => continue,
                _ => format!("--{}", inside(option)),
            });
        }
        let up = Up::start(command);
        let status = |path: &str| Some(Request::get(path).send(up.http)?.status);
        eventually(file, || (status("/readyz")? == 200).then_some(()));
        assert_eq!(status("/metrics"), Some(401), "{file}");
    }
}

/// Checks that `served` has each metric in `query`, with the labels that `query` uses.
fn check_query(query: &str, served: &str) -> Result<(), String> {
    let lists = [("{{", "}}"), (" by (", ")"), (" on (", ")")];
    let lists = lists.map(|(open, close)| between(query, open, close));
    let lists: Vec<&str> = lists.into_iter().flatten().collect();
    for rest in query.split("quorate_").skip(1) {
        let is_name = |c: char| c.is_ascii_alphanumeric() || c == '_';
        let (name, rest) = rest.split_at(rest.find(|c| !is_name(c)).unwrap_or(rest.len()));
        let selector = rest.strip_prefix('{').and_then(|it| it.split('}').next());
        let labels = lists.iter().copied().chain(selector);
        // A label without a value, or with a variable of the dashboard, matches any value.
        let labels: Vec<String> = (labels.flat_map(|it| it.split(',')))
            .map(|it| it.trim().trim_start_matches("$labels."))
            .map(|it| it.split("=\"$").next().unwrap())
            // Prometheus adds these labels.
            .filter(|it| !["job", "instance"].contains(it))
            .map(|it| format!(",{it}{}", if it.contains('=') { "" } else { "=" }))
            .collect();
        let series = |line: &str| {
            let rest = line.strip_prefix(&format!("quorate_{name}"))?;
            (!rest.starts_with(is_name)).then(|| rest.replace('{', ","))
        };
        let mut series = served.lines().filter_map(series);
        if !series.any(|it| labels.iter().all(|label| it.contains(label))) {
            return Err(format!("no quorate_{name} with {labels:?} for {query}"));
        }
    }
    Ok(())
}

#[test]
fn a_peer_serves_every_metric_of_the_alerts_and_the_dashboard() {
    let alerts = read("deploy/alerts.yaml");
    let mut queries: Vec<String> = alerts.split("- alert:").map(str::to_owned).collect();
    let dashboard: Value = serde_json::from_str(&read("deploy/grafana.json")).unwrap();
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let panels = dashboard["panels"].as_array().unwrap().iter();
    let targets = panels.flat_map(|it| it["targets"].as_array().unwrap());
    queries.extend(targets.map(|it| text(&it["expr"]) + " " + &text(&it["legendFormat"])));
    let variables = dashboard["templating"]["list"].as_array().unwrap();
    queries.extend(variables.iter().map(|it| text(&it["query"])));
    queries.retain(|it| it.contains("quorate_"));
    assert!(queries.len() > 30, "only {} queries", queries.len());

    // Some metrics need a data directory, a backup, or a leader with a follower.
    let world = World::new();
    let (data, store) = (world.path("data"), world.path("store"));
    let (data, store) = (data.to_str().unwrap(), store.to_str().unwrap());
    let leader = world.up(&["--data-dir", data, "--backup", store]);
    leader.wait_ready();
    let _follower = world.up(&["--reader"]);
    let served = settles("the metrics", || {
        let response = Request::get("/metrics").send(leader.http);
        let served = String::from_utf8(response.ok_or("no response")?.body).unwrap();
        queries.iter().try_for_each(|it| check_query(it, &served))?;
        Ok(served)
    });
    for wrong in [
        "quorate_group_has_lead",
        "quorate_group_role{role=\"king\"}",
        "quorate_group_role{grope=\"$group\"}",
        "sum by (le) (quorate_group_voters)",
        "quorate_group_voters {{ $labels.peer }}",
    ] {
        assert!(check_query(wrong, &served).is_err(), "{wrong}");
    }
}

/// Returns the metrics that the library defines. A peer serves some only after an event.
fn defined_metrics() -> BTreeSet<String> {
    let source = read("crates/quorate/src/model/metrics.rs")
        + &read("crates/quorate/src/model/backup_metrics.rs");
    let mut names = BTreeSet::new();
    for definition in between(&source, "#[metrics(", "\n}") {
        let subject = definition.split('"').nth(1).unwrap();
        for field in definition.split("    pub(crate) ").skip(1) {
            let field = field.lines().next().unwrap();
            let (name, kind) = field.split_once(": ").unwrap();
            let is_counter = kind.contains("Counter");
            let suffix = if is_counter { "_total" } else { "" };
            names.insert(format!("{subject}_{name}{suffix}"));
        }
    }
    names
}

#[test]
fn the_page_on_metrics_lists_exactly_the_metrics_that_exist() {
    let world = World::new();
    let peer = world.alone();
    let response = Request::get("/metrics").send(peer.http).unwrap();
    let served = String::from_utf8(response.body).unwrap();
    let mut existing = defined_metrics();
    for line in between(&served, "# TYPE quorate_", "\n") {
        let (name, kind) = line.split_once(' ').unwrap();
        let suffix = if kind == "counter" { "_total" } else { "" };
        existing.insert(format!("{name}{suffix}"));
    }
    let page = read("book/src/metrics.md");
    let listed = BTreeSet::from_iter(between(&page, "`quorate_", "`").map(str::to_owned));
    let wrong = Vec::from_iter(listed.symmetric_difference(&existing));
    assert!(
        wrong.is_empty(),
        "add to or remove from the page: {wrong:?}"
    );
}

#[test]
fn the_page_on_metrics_lists_exactly_the_alerts_that_exist() {
    let page = read("book/src/metrics.md");
    let alerts = read("deploy/alerts.yaml");
    assert_eq!(
        BTreeSet::from_iter(between(&page, "| `Quorate", "`")),
        BTreeSet::from_iter(between(&alerts, "- alert: Quorate", "\n"))
    );
}

#[test]
#[ignore = "slow"]
fn a_scale_down_leaves_no_member_behind_although_the_pod_restarts() {
    let world = World::new();
    let pod = |name: &str| {
        let data = world.path(name);
        world.up(&[
            "--expect",
            "3",
            "--name",
            name,
            "--data-dir",
            data.to_str().unwrap(),
        ])
    };
    let [first, _second, mut last] = ["quorate-0", "quorate-1", "quorate-2"].map(pod);
    last.wait_ready();
    let http = first.http.to_string();
    let remove = || {
        let remove = ["member", "remove", "quorate-2", "--http", &http];
        settles("the removal", || world.run(&remove).success());
    };
    let has = |voters: usize, learners: usize| {
        eventually("the members", || {
            let status = first.status();
            let count = |field: &str| status[field].as_array().unwrap().len();
            ((count("voters"), count("learners")) == (voters, learners)).then_some(())
        });
    };
    has(3, 0);
    remove();
    last.stop("TERM");
    let mut last = pod("quorate-2");
    // A new link has no name until the peer has announced it.
    last.wait_ready();
    eventually("the restarted pod is linked under its name", || {
        let list = Request::get("/v1/members").send(first.http)?.json();
        let is_linked = |it: &Value| it["name"] == "quorate-2" && it["rtt_us"].is_u64();
        list["members"]
            .as_array()?
            .iter()
            .any(is_linked)
            .then_some(())
    });
    has(2, 1);
    last.stop("TERM");
    remove();
    has(2, 0);
    let page = read("book/src/deployment.md");
    assert_eq!(page.matches("\nq member remove quorate-4\n").count(), 2);
}

#[test]
fn the_command_joins_a_program_that_takes_its_key_from_the_ticket() {
    let world = World::new();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let (_net, _group, ticket) = runtime.block_on(async {
        let net = Network::builder("shop").without_rendezvous();
        let net = net.build().await.unwrap();
        let ticket = net.ticket([7; 32]);
        let group = net.group(ticket.group_key("orders"));
        let group = group.bootstrap(Bootstrap::Alone).open().await.unwrap();
        (net, group, ticket.to_string())
    });
    world
        .up(&["--peer", &ticket, "--group", "orders"])
        .wait_ready();
}

#[test]
fn the_lag_of_a_backup_is_a_metric_in_both_units() {
    let world = World::new();
    let (data, store) = (world.path("data"), world.path("store"));
    let (data, store) = (data.to_str().unwrap(), store.to_str().unwrap());
    let up = world.up(&["--data-dir", data, "--backup", store]);
    eventually("both metrics", || {
        let text = String::from_utf8(Request::get("/metrics").send(up.http)?.body).unwrap();
        let has = |unit: &str| text.contains(&format!("quorate_backup_lag_{unit}{{"));
        (has("seconds") && has("milliseconds")).then_some(())
    });
}

quorate_tests::also_against_booking!(
    the_systemd_unit_reads_its_credential_in_the_main_command,
    the_containers_start_with_secrets_that_others_can_read,
);
