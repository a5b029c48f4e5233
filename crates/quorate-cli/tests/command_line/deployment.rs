//! The procedures of the book's pages on deployment, discovery and operations.

use std::process::Command;

use quorate::{Bootstrap, Network};

use crate::common::{Request, Up, World, eventually, finish, settles};

const PROGRAM: &str = env!("CARGO_BIN_EXE_quorate");

fn page() -> String {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../book/src/deployment.md");
    std::fs::read_to_string(path).unwrap()
}

fn in_world(world: &World, program: &str, arguments: &[&str]) -> Command {
    let mut command = Command::new(program);
    command.args(arguments).env("XDG_DATA_HOME", world.home());
    command.env("XDG_RUNTIME_DIR", world.runtime());
    command
}

#[test]
fn a_peer_with_a_data_directory_starts_on_a_read_only_root() {
    let world = World::new();
    let read_only = |arguments: &[&str]| {
        let script = "mount -t tmpfs -o ro none \"$XDG_RUNTIME_DIR\" && exec \"$@\"";
        let unshare = ["--mount", "--map-root-user", "sh", "-c", script, "sh"];
        in_world(&world, "unshare", &[&unshare, arguments].concat())
    };
    if !read_only(&["true"])
        .output()
        .is_ok_and(|it| it.status.success())
    {
        eprintln!("skipped: this user cannot create a mount namespace");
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
    let (world, page) = (World::new(), page());
    let unit = page.split("```ini\n").nth(1).unwrap();
    let unit = unit.split("```").next().unwrap().replace("\\\n", " ");
    assert!(!unit.contains("%d") && !unit.contains("ExecStartPre"));
    let start = unit.lines().find_map(|it| it.strip_prefix("ExecStart="));
    let start = (start.unwrap().replace("$$", "$"))
        .replace("/usr/local/bin/quorate", PROGRAM)
        .replace("/run/quorate", world.runtime().to_str().unwrap())
        .replace("/var/lib/quorate", world.home().to_str().unwrap())
        .replace("--lan --listen \"[::]:7000\" --expect 3", "--expect 1")
        .replace(":8080", ":0");
    assert!(!start.contains("--lan"), "the test must stay on loopback");
    let credential = world.secret("secret", &"ab".repeat(32));
    crate::common::mode(credential.as_ref(), 0o440);
    let mut command = in_world(&world, "sh", &["-c", &format!("exec {start}")]);
    command.env("CREDENTIALS_DIRECTORY", world.path(""));
    Up::start(command).wait_ready();
}

#[test]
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
        settles("the removal", || world.run(&remove).well());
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
    has(2, 1);
    last.stop("TERM");
    remove();
    has(2, 0);
    assert_eq!(page().matches("\nq member remove quorate-4\n").count(), 2);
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
