//! `collections`, `counter`, `queue`, `--map`, and the export and import of all collections.

use std::{io::Write as _, process::Stdio};

use quorate_tests::{Request, Up, World, eventually};
use serde_json::{Value, json};

use crate::command_line::locks::{runs, said};

/// Runs a command whose words are separated by spaces, and returns its stdout.
#[track_caller]
fn out(world: &World, words: &str) -> String {
    world.run(&split(words)).code(0).out
}

fn split(words: &str) -> Vec<&str> {
    words.split(' ').collect()
}

fn worker(world: &World, options: &[&str], script: &str) -> Up {
    let words = [
        &["queue", "work", "q"],
        options,
        &["--", "sh", "-c", script],
    ]
    .concat();
    Up::spawn(world.command(&words))
}

fn jobs(up: &Up) -> Value {
    let page = Request::get("/v1/collections/queue/q/list?timeout_ms=60000").send(up.http);
    page.unwrap().json()["result"]["items"].clone()
}

#[test]
fn a_collection_of_any_kind_is_listed() {
    let world = World::new();
    let up = world.alone();
    let (key, value) = (r#"{"key":"a"}"#, r#"{"value":[1]}"#);
    for (kind, operation, body, listed) in [
        ("set", "insert", key, "a\n"),
        ("list", "push", value, "[1]\n"),
        ("queue", "push", value, "[1]\n"),
        ("cell", "set", value, "[1]\n"),
        ("once", "set", value, "[1]\n"),
        ("counter", "add", r#"{"delta":2}"#, "2\n"),
        (
            "priority_queue",
            "insert",
            r#"{"key":"a","priority":1,"value":2}"#,
            "a = 2\n",
        ),
    ] {
        let path = format!("/v1/collections/{kind}/{kind}/{operation}");
        let body: Value = serde_json::from_str(body).unwrap();
        assert_eq!(
            Request::post(&path, &body).send(up.http).unwrap().status,
            200
        );
        assert_eq!(
            out(&world, &format!("list --values --collection {kind}")),
            listed
        );
    }
    let fails = |words, code, says, hint| drop(world.run(&split(words)).fails(code, says, hint));
    fails("list --map set", 1, "belongs to a set", "--collection");
    fails("list --collection none", 3, "no collection", "collections");
    fails("list a --collection cell", 2, "a map or a set", "leave");
    assert_eq!(out(&world, "export --all --decode").lines().count(), 7);
}

#[test]
#[ignore = "slow"]
fn a_named_map_and_a_counter_hold_json() {
    let world = World::new();
    let _up = world.alone();
    let fails = |words, code, says, hint| drop(world.run(&split(words)).fails(code, says, hint));
    assert_eq!(out(&world, "counter add a/b -3"), "-3\n");
    assert_eq!(out(&world, "counter add a/b"), "-2\n");
    assert_eq!(out(&world, "counter get a/b"), "-2\n");
    fails("counter get other", 3, "no collection", "collections");
    fails("queue push a/b 1", 1, "belongs to a counter", "collections");
    fails("put k word --map m", 2, "not JSON", "--text");
    fails("put k 18446744073709551616 --map m", 2, "64 bits", "hint");

    out(&world, "put big 18446744073709551615 --map m");
    out(&world, "put null null --map m");
    let first = world.run(&split("put word 7 --text --map m --json")).json();
    assert_eq!(out(&world, "get word --map m"), "\"7\"\n");
    assert_eq!(out(&world, "get word --map m --text"), "7");
    assert_eq!(
        out(&world, "list --map m --values"),
        "big = 18446744073709551615\nnull = null\nword = \"7\"\n"
    );
    assert_eq!(out(&world, "list --map m --reverse --limit 1"), "word\n");
    fails("get none --map m", 3, "no key", "--map");
    fails("cas null --absent 1 --map m", 6, "value null", "--map");
    out(&world, "cas null null [1] --map m");
    assert!(out(&world, "delete big --map m").starts_with("big removed"));
    assert!(out(&world, "delete --prefix w --map m").starts_with("1 key removed"));
    let from = first["cursor"].as_str().unwrap();
    assert_eq!(
        out(&world, &format!("watch --map m --count 3 --from {from}")),
        "null = [1]\nbig removed\nword removed\n"
    );

    out(&world, "put k word --map kv");
    assert_eq!(out(&world, "get k"), "word");
    fails("list --map m --end z", 2, "--end", "prefix");
    for refused in ["export --map m", "import - --map m", "txn --map m"] {
        fails(refused, 2, "does not take --map", "hint");
    }
    assert_eq!(
        out(&world, "collections"),
        "NAME  KIND     SIZE  FORMAT\na/b   counter  1     json\nkv    map      1     text\n\
         m     map      1     json\n"
    );
}

#[test]
#[ignore = "slow"]
fn a_job_runs_until_it_succeeds() {
    let world = World::new();
    let up = world.alone();
    let script = "[ $QUORATE_JOB_ID = 1 ] && exit 0
        echo job $QUORATE_JOB_ID $QUORATE_JOB_DELIVERIES \"$(cat)\"
        [ $QUORATE_JOB_DELIVERIES = 2 ]";
    let mut working = worker(&world, &["--text"], script);
    // The command reads nothing of this job, which is larger than a pipe's buffer.
    let large = world.run_with(&split("queue push q --text -"), &vec![b'x'; 500_000]);
    assert_eq!(large.code(0).out, "1\n");
    assert_eq!(out(&world, "queue push q \"a\\\"b\""), "2\n");
    out(&world, "queue push q 3 --delay 1h");
    assert!(said(&working, "job 2 failed").ends_with("exit code 1; it runs again in 1s"));
    assert_eq!(said(&working, "job 2 2"), "a\"b");
    eventually("the ack", || (jobs(&up)[0]["id"] == 3).then_some(()));
    assert_eq!(working.stop("TERM").0.code(), Some(0));

    out(&world, "queue push q 4");
    let missing = world.run(&split("queue work q -- no-such-program"));
    missing.fails(127, "cannot run", "the worker stops");
    let left = jobs(&up);
    assert_eq!(
        (&left[0]["deliveries"], &left[1]["deliveries"]),
        (&json!(0), &json!(1))
    );
    assert_eq!(left[1]["lease"], Value::Null);
}

#[test]
#[ignore = "slow"]
fn a_job_moves_to_the_dead_letter_queue_after_its_last_delivery() {
    let world = World::new();
    let up = world.alone();
    for (flags, says) in [
        ("--max-deliveries 2", "--dead-letter"),
        ("--max-deliveries 2 --dead-letter q", "itself"),
    ] {
        let words = format!("queue work q {flags} -- true");
        assert!(world.run(&split(&words)).code(2).err.contains(says));
    }
    // The first job has used up its deliveries at workers that were stopped.
    out(&world, "queue push q null");
    for _ in 0..2 {
        let mut stopped = worker(&world, &[], "echo ran; exec tail -f /dev/null");
        stopped.wait_line(|line| line == "ran");
        stopped.stop("TERM");
    }
    out(&world, "queue push q 18446744073709551615");
    let flags = split("--max-deliveries 2 --dead-letter dead");
    let working = worker(&world, &flags, "echo ran $QUORATE_JOB_ID; exit 1");
    eventually("both moves", || (jobs(&up) == json!([])).then_some(()));
    assert!(said(&working, "job 1 failed at delivery 3").contains("not run"));
    assert!(said(&working, "job 2 failed at delivery 2").ends_with("the queue \"dead\""));
    assert!(!working.lines().contains(&"ran 1".to_owned()));
    let dead = Request::get("/v1/collections/queue/dead/list?timeout_ms=60000").send(up.http);
    let dead = dead.unwrap().json()["result"]["items"].clone();
    let values = Vec::from_iter(dead.as_array().unwrap().iter().map(|it| &it["value"]));
    assert_eq!(values, [&Value::Null, &json!(u64::MAX)]);
}

#[test]
#[ignore = "slow"]
fn a_failure_that_is_not_the_jobs_uses_up_no_delivery() {
    let world = World::new();
    let up = world.alone();
    out(&world, "queue push q 1");
    let room = world.path("room");
    let script = format!(
        "test -e {} || exit 75; echo done at $QUORATE_JOB_DELIVERIES",
        room.display()
    );
    let flags = split("--max-deliveries 1 --dead-letter dead --retry-on 75");
    let working = worker(&world, &flags, &script);
    working.wait_line(|line| line.ends_with("exit code 75; it runs again in 2s"));
    std::fs::write(room, "").unwrap();
    said(&working, "done at 1");
    eventually("the ack", || (jobs(&up) == json!([])).then_some(()));
}

#[test]
fn a_move_to_the_dead_letter_queue_waits_for_room() {
    let world = World::new();
    let up = world.up(&["--bootstrap", "alone", "--max-state-bytes", "100kB"]);
    up.wait_ready();
    out(&world, "queue push q 1");
    let mut keys = 0;
    for size in [10_000, 1_000, 100, 1] {
        let put = |key| Request::put(format!("/v1/kv/k{key}?timeout_ms=60000"), vec![0; size]);
        while put(keys).send(up.http).unwrap().status == 200 {
            keys += 1;
        }
    }
    // A long name makes the move need more room than the job frees.
    let dead = "dead".repeat(32);
    let flags = ["--max-deliveries", "1", "--dead-letter", &dead];
    let mut working = worker(&world, &flags, "exit 1");
    working.wait_line(|line| line.ends_with("the job waits for room"));
    assert_eq!(jobs(&up)[0]["deliveries"], 1);
    out(&world, "delete k0");
    eventually("the move", || (jobs(&up) == json!([])).then_some(()));
    assert!(working.is_running());
}

#[test]
fn a_job_that_signals_its_process_group_leaves_the_worker_running() {
    let world = World::new();
    let up = world.alone();
    let mut working = worker(
        &world,
        &[],
        "trap '' TERM; kill 0; echo ran $QUORATE_JOB_ID",
    );
    for id in 1..=2 {
        out(&world, "queue push q 1");
        said(&working, &format!("ran {id}"));
    }
    eventually("both acks", || {
        jobs(&up).as_array().unwrap().is_empty().then_some(())
    });
    assert!(working.is_running());
}

#[test]
#[ignore = "slow"]
fn no_process_outlives_its_claim_or_its_worker() {
    let world = World::new();
    let up = world.alone();
    out(&world, "queue push q 1");
    let script = "trap 'exit 0' TERM
        (setsid sh -c 'echo child $QUORATE_JOB_DELIVERIES $$; exec tail -f /dev/null' &)
        tail -f /dev/null & wait";
    let mut working = worker(&world, &["--ttl", "20s"], script);
    let first = said(&working, "child 1");
    let lease = jobs(&up)[0]["lease"].as_str().unwrap().to_owned();
    out(&world, &format!("lease revoke {lease}"));
    said(&working, "warning: lost the claim of job 1");
    assert!(!runs(&first));

    let second = said(&working, "child 2");
    assert_eq!(working.stop("TERM").0.code(), Some(0));
    assert!(!runs(&second));
    let job = &jobs(&up)[0];
    assert_eq!((&job["id"], &job["lease"]), (&json!(1), &Value::Null));

    let mut working = worker(&world, &[], script);
    let third = said(&working, "child 3");
    working.kill();
    eventually("the child ends", || (!runs(&third)).then_some(()));
}

#[test]
#[ignore = "slow"]
fn a_worker_outlasts_a_lost_quorum() {
    let world = World::new();
    let peers = world.group(2);
    out(&world, "queue push q 1 --timeout-ms 60s");
    peers[1].signal("STOP");
    let address = peers[0].http.to_string();
    let options = ["--http", &address, "--timeout-ms", "1s"];
    let working = worker(&world, &options, "echo ran $(cat)");
    working.wait_line(|line| line.contains("retrying until a peer serves"));
    peers[1].signal("CONT");
    assert_eq!(said(&working, "ran"), "1");
    eventually("the ack", || (jobs(&peers[0]) == json!([])).then_some(()));
}

/// Returns an export with a queue of several batches, a collection of bytes and a key.
fn export() -> String {
    let line = |kind, name, format, rest: String| {
        format!("{{\"kind\":\"{kind}\",\"name\":\"{name}\",\"format\":\"{format}\",{rest}}}\n")
    };
    let restore = |size| format!("\"op\":\"restore\",\"size\":{size}");
    let push = |n| {
        line(
            "queue",
            "q",
            "json",
            format!("\"op\":\"push\",\"value\":{n}"),
        )
    };
    let insert = r#""op":"insert","key_base64":"aw==","value_base64":"/w==""#;
    [
        line("map", "b", "bytes", restore(1)),
        line("map", "kv", "text", restore(1)),
        line("queue", "q", "json", restore(1_200)),
        line("map", "b", "bytes", insert.to_owned()),
        (0..1_200).map(push).collect(),
        "{\"key\":\"k\",\"value\":\"dg==\"}\n".to_owned(),
    ]
    .concat()
}

#[test]
#[ignore = "slow"]
fn an_import_restores_all_collections_or_says_how_to_go_on() {
    let world = World::new();
    let _up = world.alone();
    let (all, file) = (export(), world.path("all"));
    let import = |text: &str, flags: &[&str]| {
        std::fs::write(&file, text).unwrap();
        world.run(&[&["import", file.to_str().unwrap()], flags].concat())
    };
    let first = |lines: usize| String::from_iter(all.split_inclusive('\n').take(lines));
    import(&first(1_000), &[]).fails(1, "996 of the 1200 items of \"q\"", "nothing was imported");
    import(&first(1_204), &[]).fails(1, "0 of the 1 items of \"kv\"", "nothing was imported");
    import(&all, &["--text"]).fails(1, "--text does not work", "nothing was imported");
    assert_eq!(out(&world, "collections -o jsonl"), "");

    let damaged = all.replace("\"value\":1100", "\"valeu\":1100");
    import(&damaged, &["--replace"]).fails(1, "line 1105: value", "nothing was imported");
    assert_eq!(out(&world, "collections -o jsonl"), "");
    let piped = world.run_with(&split("import -"), damaged.as_bytes());
    piped.fails(1, "line 1105: value", "again with --replace");
    import(&all, &[]).fails(1, "already has items", "--replace");
    let piped = world.run_with(&split("import - --replace"), first(9).as_bytes());
    piped.fails(1, "stdin is incomplete", "again with --replace");

    let (reader, mut writer) = std::io::pipe().unwrap();
    let mut command = world.command(&split("import - --replace"));
    command.stdin(Stdio::from(reader));
    let mut waiting = Up::spawn(command);
    writer.write_all(first(9).as_bytes()).unwrap();
    said(&waiting, "lines imported");
    assert!(!waiting.stop("TERM").0.success());
    said(&waiting, "hint: to finish, import the whole input again");

    let done = import(&all, &["--replace"]).code(0);
    assert_eq!(
        done.out,
        "imported 1 key and 2 collections with 1201 items\n"
    );
    assert!(out(&world, "export --all") == all);
    assert_eq!(
        out(&world, "list --map b --values"),
        "base64:aw== = base64:/w==\n"
    );
    let plain = world.run(&["export"]).code(0);
    assert!(
        plain
            .err
            .contains("left out 2 collections: \"b\", \"q\"; `quorate export --all`")
    );
    import(&plain.out, &["--replace"]).fails(1, "--replace needs", "omit --replace");
}

#[test]
fn origins_are_allowed_by_the_file_or_a_variable() {
    let world = World::new();
    let file = world.secret("up.toml", "http-allow-origin = [\"https://file.example\"]");
    let status = |up: &Up, origin| {
        let request = Request::get("/v1/status").header("Origin", origin);
        request.send(up.http).unwrap().status
    };
    let origins = [
        "https://file.example",
        "https://a.example",
        "http://b.example:81",
    ];
    for (variable, statuses) in [
        ("", [200, 403, 403]),
        ("https://a.example,http://b.example:81", [403, 200, 200]),
    ] {
        let mut command = world.command(&["up", "--memory", "--config", &file]);
        command.env("QUORATE_UP_HTTP_ALLOW_ORIGIN", variable);
        let up = Up::start(command);
        assert_eq!(origins.map(|origin| status(&up, origin)), statuses);
    }
}
