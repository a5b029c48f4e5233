//! The basic commands, against running peers.

use std::{
    fs,
    io::{BufRead as _, BufReader},
    process::Stdio,
};

use quorate_tests::{Request, Up, World, eventually};
use serde_json::json;

#[test]
fn get_returns_the_value_that_put_wrote() {
    let world = World::new();
    let up = world.alone();
    let http = up.http.to_string();
    let run = |arguments: &[&str]| world.run(&[arguments, &["--http", &http]].concat());
    let put = run(&["put", "hello", "world"]).code(0);
    assert!(
        put.out.starts_with("hello written, at cursor ("),
        "{}",
        put.out
    );
    assert_eq!(
        run(&["get", "hello"]).code(0).bytes,
        b"world",
        "nothing is added"
    );
    let file = world.path("file");
    fs::write(&file, b"\0\xff\n").unwrap();
    run(&["put", "a/b c%", "--file", file.to_str().unwrap()]).code(0);
    assert_eq!(run(&["get", "a/b c%"]).code(0).bytes, b"\0\xff\n");
    let put = ["put", "in", "-", "--http", &http];
    world.run_with(&put, b"from stdin\n").code(0);
    assert_eq!(run(&["get", "in"]).code(0).bytes, b"from stdin\n");
    // Control characters in a key are escaped in the output.
    let odd = run(&["put", "two\nlines\u{1b}[2J", "v"]).code(0);
    let shown = "two\\nlines\\u{1b}[2J written";
    assert!(odd.out.starts_with(shown), "{}", odd.out);
    run(&["put", "", "v"]).fails(2, "the key is empty", "at least one byte");
    run(&["put", "minus", "-1"]).code(0);
    assert_eq!(run(&["get", "minus"]).code(0).out, "-1");
    assert!(run(&["delete", "in"]).code(0).out.contains("in removed"));
    assert!(run(&["delete", "in"]).code(0).out.contains("did not exist"));
    run(&["get", "in"]).fails(3, "there is no key \"in\"", "quorate put");
}

#[test]
fn json_output_is_one_object_on_one_line() {
    let world = World::new();
    let up = world.alone();
    let http = up.http.to_string();
    let run = |arguments: &[&str]| {
        let ran = world.run(&[arguments, &["--http", &http]].concat()).code(0);
        assert_eq!(ran.out.lines().count(), 1, "{}", ran.out);
        ran.json()
    };
    let put = run(&["put", "k", "one", "-o", "json"]);
    let cursor = put["cursor"].as_str().unwrap().to_owned();
    assert_eq!(put, json!({"key": "k", "existed": false, "cursor": cursor}));
    let get = eventually("the release", || {
        Some(run(&["get", "k", "--json"])).filter(|it| it["cursor"] != cursor)
    });
    let revision = format!("0.{}", cursor.split_once('/').unwrap().1.replace('/', "."));
    // The release of the command's registration follows its write.
    let (history, index) = cursor.rsplit_once('/').unwrap();
    let released = format!("{history}/{}", index.parse::<u64>().unwrap() + 1);
    let fields = json!({
        "key": "k", "value": "b25l", "cursor": released, "created": revision, "modified": revision,
    });
    assert_eq!(get, fields);
    let consistency = format!("at_least:{cursor}");
    let again = run(&["get", "k", "-o", "jsonl", "--consistency", &consistency]);
    assert_eq!(again, get);
    let status = run(&["status", "--json"]);
    // The peer may measure its memory again between the two requests.
    let mut served = up.status();
    assert!(status["memory"]["used_bytes"].is_u64());
    served["memory"] = status["memory"].clone();
    assert_eq!(status, served);
    for (field, value) in [("network", "default"), ("group", "kv"), ("role", "leader")] {
        assert_eq!(status[field], value);
    }
    let durability = "memory: survives while a majority keeps running";
    assert_eq!(status["durability"], durability);
    assert_eq!(status["leader"], status["peer"]);
    assert_eq!(status["voters"], json!([status["peer"]]));
    assert_eq!(
        (&status["learners"], &status["peers"]),
        (&json!([]), &json!([]))
    );
    assert!(status["applied"].as_u64() >= Some(2) && status["applied"] == status["commit"]);
    let members = run(&["members", "--json"]);
    assert_eq!(members["members"][0]["peer"], status["peer"]);
    assert_eq!(members["members"][0]["counts"], "voter");
}

#[test]
fn a_value_above_the_limit_is_refused() {
    let world = World::new();
    let up = world.alone();
    let http = up.http.to_string();
    // The limit also covers the key and 15 bytes of overhead.
    for key in ["key", &"k".repeat(200)] {
        let put = ["put", key, "-", "--http", &http];
        let most = (1 << 20) - 15 - key.len();
        world.run_with(&put, &vec![b'x'; most]).code(0);
        let says = format!("larger than {most} bytes, the limit for a value");
        let over = world.run_with(&put, &vec![b'x'; most + 1]);
        over.fails(1, &says, "split");
    }
}

#[test]
fn a_watch_prints_the_requested_number_of_changes() {
    let world = World::new();
    let up = world.alone();
    let http = up.http.to_string();
    let run = |arguments: &[&str]| world.run(&[arguments, &["--http", &http]].concat());
    let before = run(&["put", "a", "0", "--json"]).code(0).json();
    let from = before["cursor"].as_str().unwrap();
    run(&["put", "a", "one"]).code(0);
    run(&["put", "b", "two\n"]).code(0);
    run(&["delete", "a"]).code(0);
    let watched = run(&["watch", "--from", from, "--count", "3"]).code(0);
    assert_eq!(watched.out, "a = one\nb = \"two\\n\"\na removed\n");
    let watched = run(&["watch", "b", "--from", from, "--count", "1", "-o", "jsonl"]).code(0);
    let line = watched.json();
    let rest = json!({"change": "put", "key": "b", "value": "dHdvCg==", "cursor": line["cursor"]});
    assert_eq!(line, rest);
    let foreign = format!("{}/1/1", "0".repeat(32));
    run(&["watch", "--from", &foreign]).fails(6, "history", "`quorate export`");
}

#[test]
fn a_watch_fails_over_to_another_peer() {
    let world = World::new();
    let mut peers = world.group(3);
    let client = Request::new("POST", "/v1/clients")
        .send(peers[0].http)
        .unwrap();
    let cursor = client.cursor().to_owned();
    let client = client.json()["client"].as_str().unwrap().to_owned();
    // The idempotency key makes retries safe.
    let put = |peers: &[Up], number: u64, key: &str| {
        let request = Request::put(format!("/v1/kv/{key}?timeout_ms=1000"), "1")
            .header("Quorate-Request", &format!("{client}/{number}"));
        eventually("the write is acknowledged", || {
            let mut answers = peers.iter().filter_map(|peer| request.send(peer.http));
            answers.find(|answer| answer.status == 200)
        });
    };
    let watch = ["watch", "--from", &cursor, "--count", "3"];
    let mut watch = world
        .command(&watch)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(watch.stdout.take().unwrap()).lines();
    let mut line = || lines.next().unwrap().unwrap();
    put(&peers, 1, "a");
    assert_eq!(line(), "a = 1");
    let serves_the_watch = |peer: &Up| {
        let metrics = Request::get("/metrics").send(peer.http).unwrap().body;
        String::from_utf8_lossy(&metrics).contains("\nquorate_http_watches 1\n")
    };
    let watched = peers.iter().position(serves_the_watch).unwrap();
    peers.remove(watched).kill();
    put(&peers, 2, "b");
    assert_eq!(line(), "b = 1");
    put(&peers, 3, "c");
    assert_eq!(line(), "c = 1");
    let ended = watch.wait_with_output().unwrap();
    assert_eq!(ended.status.code(), Some(0));
    let told = String::from_utf8(ended.stderr).unwrap();
    assert!(
        told.contains("is unreachable") && told.contains("resumed on"),
        "{told}"
    );
}

#[test]
#[ignore = "slow"]
fn commands_report_a_lost_quorum_and_the_missing_voters() {
    let world = World::new();
    let mut peers = world.group(3);
    let left = peers.pop().unwrap();
    let gone: Vec<String> = peers
        .iter()
        .map(|peer| peer.status()["peer"].as_str().unwrap()[..10].to_owned())
        .collect();
    for peer in &mut peers {
        peer.kill();
    }
    let http = left.http.to_string();
    let run = |arguments: &[&str]| world.run(&[arguments, &["--http", &http]].concat());
    eventually("it notices", || {
        let standstill = left.status()["standstill"].as_str()?.to_owned();
        standstill.contains("2 of 3 voters missing").then_some(())
    });
    let put = run(&["put", "k", "v", "--timeout-ms", "500"]);
    let put = put.fails(4, "nothing was changed: no quorum", "quorate status");
    let status = run(&["status"]).code(0);
    for id in &gone {
        assert!(status.out.contains(id), "{id} in {}", status.out);
        assert!(put.err.contains(id), "{id} in {}", put.err);
    }
    assert!(status.out.contains("no: no quorum for"), "{}", status.out);
    let get = run(&["get", "k", "--timeout-ms", "500"]);
    get.fails(4, "nothing was changed: no quorum", "quorate status");
    run(&["get", "k", "--consistency", "local"]).fails(3, "no key", "quorate put");
    let health = Request::get("/healthz?timeout_ms=300").send(left.http);
    assert_eq!(health.unwrap().error(503), "no_quorum");
}

#[test]
fn a_watched_status_is_printed_again_when_it_changes() {
    let world = World::new();
    let up = world.alone();
    let http = up.http.to_string();
    // With its first write the peer also registers itself as a client.
    let put = || {
        assert_eq!(
            Request::put("/v1/kv/k", "v").send(up.http).unwrap().status,
            200
        )
    };
    put();
    let mut command = world.command(&["status", "--watch", "-o", "jsonl", "--http", &http]);
    let mut watch = command.stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(watch.stdout.take().unwrap()).lines();
    let mut applied = || {
        let line: serde_json::Value =
            serde_json::from_str(&lines.next().unwrap().unwrap()).unwrap();
        line["applied"].as_u64().unwrap()
    };
    let before = applied();
    put();
    assert_eq!(applied(), before + 1);
    watch.kill().unwrap();
    watch.wait().unwrap();
}

#[test]
fn completions_include_the_subcommands() {
    let world = World::new();
    for shell in ["bash", "zsh", "fish", "elvish", "powershell"] {
        let ran = world.run(&["completions", shell]).code(0);
        for word in ["quorate", "simulate", "leave", "--key-file"] {
            let word = if shell == "fish" {
                word.trim_start_matches('-')
            } else {
                word
            };
            assert!(ran.out.contains(word), "{word} for {shell}");
        }
    }
    world.run(&["completions", "tcsh"]).code(2);
    world.run(&["completions"]).code(2);
}

#[test]
fn every_command_has_a_man_page() {
    let world = World::new();
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().to_str().unwrap();
    world.run(&["completions", "--man-pages", path]).code(0);
    for (page, word) in [
        ("quorate.1", "simulate"),
        ("quorate-get.1", "QUORATE_HTTP"),
        ("quorate-backup-verify.1", "replay"),
    ] {
        let text = fs::read_to_string(dir.path().join(page)).unwrap();
        assert!(text.contains(word), "{word} in {page}");
    }
}

#[test]
fn a_peer_prints_its_identity_and_shuts_down_cleanly() {
    let world = World::new();
    for signal in ["INT", "TERM"] {
        let mut up = world.up(&["--bootstrap", "alone", "--json"]);
        let first: serde_json::Value =
            serde_json::from_str(&up.wait_line(|line| line.starts_with('{'))).unwrap();
        up.wait_ready();
        assert_eq!(first["peer"], up.status()["peer"]);
        assert_eq!(first["http"], format!("http://{}", up.http));
        let (status, took) = up.stop(signal);
        assert_eq!(status.code(), Some(0));
        assert!(took.as_secs() < 3, "{took:?}");
    }
    let up: Up = world.up(&["--bootstrap", "alone"]);
    up.wait_line(|line| line.starts_with("peer  "));
    up.wait_line(|line| line.starts_with("durability  memory"));
    up.wait_line(|line| line.contains("ready: this peer is the leader"));
    assert_eq!(
        fs::read_dir(world.home().join(".local/share/quorate/default"))
            .unwrap()
            .count(),
        1
    );
}

#[test]
fn a_printed_cursor_and_a_timeout_with_a_unit_are_accepted() {
    let world = World::new();
    let _up = world.alone();
    let put = world.run(&["put", "a", "1", "--timeout-ms", "1m"]).code(0);
    let printed = put.out.split_once("at cursor ").unwrap().1;
    world.run(&["put", "b", "2"]).code(0);
    let bare = printed.trim().trim_matches(['(', ')']);
    for cursor in [printed, bare, &bare.replace(", ", "/")] {
        let watched = world.run(&["watch", "--from", cursor, "--count", "1"]);
        assert_eq!(watched.code(0).out, "b = 2\n");
        let got = world.run(&["get", "a", "--consistency", &format!("at_least:{cursor}")]);
        assert_eq!(got.code(0).out, "1");
    }
    let wrong = world.run(&["watch", "--from", "17"]);
    wrong.fails(2, "is not a cursor", "(TERM, INDEX)");
}

#[test]
#[ignore = "slow"]
fn cas_swaps_only_the_expected_value() {
    let world = World::new();
    let _up = world.alone();
    let cas = |arguments: &[&str]| world.run(&[&["cas", "a/b"], arguments].concat());
    let value = || world.run(&["get", "a/b"]).bytes;
    cas(&["0", "1"]).fails(6, "there is no key \"a/b\"", "--absent");
    let created = cas(&["--absent", "-1"]).code(0);
    assert!(created.out.starts_with("a/b written, at cursor ("));
    cas(&["--absent", "2"]).fails(6, "has the value \"-1\"", "quorate get");
    let lost = cas(&["0", "2", "--json"]).code(6).json();
    assert_eq!(
        (&lost["swapped"], &lost["current"]),
        (&json!(false), &json!("LTE="))
    );
    assert_eq!(value(), b"-1");
    let file = world.path("file");
    fs::write(&file, b"\0\xff").unwrap();
    let file = file.to_str().unwrap();
    cas(&["-1", "--file", file]).code(0);
    assert_eq!(value(), b"\0\xff");
    let swap = ["cas", "a/b", "--expect-file", file, "-"];
    world.run_with(&swap, b"piped").code(0);
    cas(&["piped"]).fails(2, "1 given, 2 needed", "--delete");
    cas(&["piped", "x", "--delete"]).fails(2, "2 given, 1 needed", "--delete");
    cas(&["-", "-"]).fails(2, "only one value", "--file");
    assert!(cas(&["piped", "--delete"]).code(0).out.contains("removed"));
    world.run(&["get", "a/b"]).code(3);
}
