//! The commands of the book's page on access control, and the hints around them.

use std::{env, fs, path::Path};

use quorate_tests::{Request, Up, World, eventually, finish, mode};

use super::{announced, ask, start, succeed};

const PAGE: &str = include_str!("../../../../../book/src/access.md");

#[test]
fn every_command_works_as_written() {
    let (world, elsewhere) = (World::new(), World::new());
    let peer = start(&world, "a", &["--bootstrap=alone"]);
    peer.wait_ready();
    let program = Path::new(env!("CARGO_BIN_EXE_quorate")).parent().unwrap();
    let path = format!("{}:{}", program.display(), env::var("PATH").unwrap());
    let shell = |world: &World, line: &str| {
        let mut command = world.command_of("sh", &["-c", line]);
        command.current_dir(world.home()).env("PATH", &path);
        command
    };
    let blocks = PAGE.split("```sh\n").skip(1);
    let lines = blocks.flat_map(|it| it.split("```").next().unwrap().lines());
    let (mut output, mut joiner) = (String::new(), None::<Up>);
    for line in lines.map(|it| it.split(" #").next().unwrap()) {
        if line.contains("INVITATION") {
            let line = format!("exec {} --json", line.replace("INVITATION", output.trim()));
            joiner
                .insert(Up::start(shell(&elsewhere, &line)))
                .wait_ready();
            continue;
        }
        let id = joiner.as_ref().map(|it| announced(it, "peer"));
        let line = line.replace("ID", &id.unwrap_or_default());
        output = finish(shell(&world, &line), b"").code(0).out;
    }
    assert!(joiner.is_some() && output.contains("secret is replaced"));
    let token = fs::read_to_string(world.home().join("prometheus-token")).unwrap();
    let bearer = format!("Bearer {}", token.trim());
    let scrape = Request::get("/metrics").header("Authorization", &bearer);
    assert_eq!(scrape.send(peer.http).unwrap().status, 200);
    let table = succeed(&world, &peer, &["token", "list"]).out;
    assert!(table.contains("monitor"), "{table}");

    let file = world.secret("token", &token);
    let refused = ask(&world, &peer, &["get", "k", "--http-token-file", &file]);
    let refused = refused.fails(1, "lacks the right", "ask an administrator");
    assert!(!refused.err.contains("token list"), "{}", refused.err);
    mode(&world.path("a/key"), 0o660);
    world.run(&["ticket"]).fails(1, "mode 660", "chmod 600");
}

#[test]
fn a_hold_rules_out_a_monitor_token() {
    let world = World::new();
    let peer = start(&world, "a", &["--bootstrap=alone", "--hold-upgrade=0.1.2"]);
    eventually("the hold", || {
        peer.status()["upgrade_hold"].as_str().map(drop)
    });
    let create = ["token", "create", "prometheus", "--monitor"];
    ask(&world, &peer, &create).fails(1, "upgrade hold", "quorate members");
    ask(&world, &peer, &["token", "create", "ci", "--admin"]).code(0);
}
