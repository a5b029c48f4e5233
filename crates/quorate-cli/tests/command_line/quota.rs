//! The limit on the size of the state, and its default under a memory cap.

use quorate_tests::{Request, Response, Stream, Up, World, eventually};

/// A write may wait for checkpoints.
const PATIENCE: &str = "timeout_ms=60000";

/// Writes new keys with values of `size` bytes until one is refused. Returns their number.
fn fill(up: &Up, size: usize) -> (usize, Response) {
    for n in 0..10_000 {
        let put = Request::put(format!("/v1/kv/k{n}?{PATIENCE}"), vec![b'x'; size]);
        let response = put.send(up.http).unwrap();
        if response.status != 200 {
            return (n, response);
        }
    }
    panic!("no write was refused: {}", up.status());
}

#[test]
fn a_full_group_refuses_growth_with_its_limit_until_keys_are_deleted() {
    let world = World::new();
    let up = world.up(&["--bootstrap", "alone", "--max-state-bytes", "200 kB"]);
    up.wait_ready();
    let (count, refused) = fill(&up, 10_000);
    assert_eq!(refused.error(507), "quota_exceeded");
    assert!(refused.json()["message"].to_string().contains("200000"));
    assert_eq!(count, 19);

    let large = "y".repeat(20_000);
    let put = || world.run(&["put", "more", &large]);
    put().fails(1, "limit of 200000 bytes", "--max-state-bytes");
    assert!(world.run(&["status"]).code(0).out.contains("QUOTA"));
    up.wait_line(|line| line.contains("quota: the state has"));
    let metrics = Request::get("/metrics").send(up.http).unwrap().body;
    let metrics = String::from_utf8(metrics).unwrap();
    let warns = |line: &str| line.starts_with("quorate_group_quota_warning") && line.ends_with('1');
    assert!(metrics.lines().any(warns), "{metrics}");

    world.run(&["get", "k0"]).code(0);
    let delete = Request::delete("/v1/kv?prefix=k1").send(up.http).unwrap();
    assert_eq!(delete.status, 200, "{delete:?}");
    put().code(0);
    eventually("the warning ends", || {
        up.status()["quota_warning"].is_null().then_some(())
    });
}

#[test]
fn deleted_values_in_stored_responses_do_not_fill_the_quota() {
    let world = World::new();
    let up = world.up(&["--bootstrap", "alone", "--max-state-bytes", "100kB"]);
    up.wait_ready();
    let large = "y".repeat(60_000);
    for _ in 0..3 {
        world.run(&["put", "k", &large]).code(0);
        let deleted = Request::delete("/v1/kv/k").send(up.http).unwrap();
        assert_eq!(deleted.status, 200);
    }
}

#[test]
fn a_lock_that_does_not_fit_fails_at_once_with_the_cause() {
    let world = World::new();
    let up = world.up(&["--bootstrap", "alone", "--max-state-bytes", "66kB"]);
    up.wait_ready();
    let put = Request::put("/v1/kv/large", vec![0; 65_500]);
    assert_eq!(put.send(up.http).unwrap().status, 200);
    fill(&up, 1);
    let ran = world.run(&["lock", "deploy", "--", "true"]);
    ran.fails(1, "limit of 66000 bytes", "--max-state-bytes");
}

#[test]
fn a_limit_that_cannot_work_is_refused() {
    let ran = World::new().run(&["up", "--max-state-bytes", "0"]).code(2);
    assert!(ran.err.contains("`none` means no limit"), "{}", ran.err);
}

/// Starts a peer that aborts if its writable memory exceeds 400 MiB.
fn up_with_cap(world: &World, directory: &str) -> Up {
    let directory = world.path(directory);
    let up = ["up", "--json", "--data-dir", directory.to_str().unwrap()];
    let mut capped = world.under(&["sh", "-c", "ulimit -d 409600 && exec \"$@\"", "sh"], &up);
    // Thread stacks count against the cap, and their number follows the machine.
    capped.env("TOKIO_WORKER_THREADS", "2");
    let up = Up::start(capped);
    up.wait_ready();
    up
}

#[test]
#[ignore = "slow"]
fn a_peer_under_a_memory_cap_stays_up_restarts_and_serves_a_joiner() {
    let world = World::new();
    let mut first = up_with_cap(&world, "first");
    assert_eq!(first.status()["max_state_bytes"], 50 << 20);
    let (count, refused) = fill(&first, 250_000);
    assert_eq!(refused.error(507), "quota_exceeded");
    assert!(count > 200, "{count}");
    // Overwrites go on, and make the checkpoints pin old values.
    for n in 0..2 * count {
        let put = Request::put(
            format!("/v1/kv/k{}?{PATIENCE}", n % count),
            vec![n as u8; 249_000],
        );
        let status = put.send(first.http).unwrap().status;
        assert_eq!(status, 200, "overwrite {n}");
    }
    first.kill();
    let first = up_with_cap(&world, "first");
    let joiner = up_with_cap(&world, "joiner");
    let digest = |up: &Up| Some(Request::get("/v1/digest").send(up.http)?.json());
    eventually("the joiner has the state", || {
        (digest(&joiner)? == digest(&first)?).then_some(())
    });
    assert!(joiner.status()["bytes"].as_u64() > Some(49_000_000));
    assert_eq!(fill(&joiner, 900_000).1.error(507), "quota_exceeded");
}

#[test]
#[ignore = "slow"]
fn slow_watchers_get_a_share_of_a_memory_cap() {
    let world = World::new();
    let up = up_with_cap(&world, "data");
    let keys = ["a", "b", "c"];
    let watch = |key| Request::get(format!("/v1/watch?prefix={key}")).open(up.http);
    let watches = keys.map(|key| watch(key).unwrap());
    // Each watcher stays below its own limit, and all together below that of a large memory.
    let writes = 25;
    for key in keys.repeat(writes) {
        let put = Request::put(format!("/v1/kv/{key}?{PATIENCE}"), vec![b'x'; 1_000_000]);
        assert_eq!(put.send(up.http).unwrap().status, 200);
    }
    let is_complete = |mut watch: Stream| {
        (0..writes).all(|_| watch.change().is_some_and(|event| event.kind == "put"))
    };
    assert!(!watches.into_iter().all(is_complete));
}

#[cfg(all(target_os = "linux", target_env = "gnu"))]
#[test]
fn a_limit_on_the_address_space_causes_a_warning() {
    let world = World::new();
    let limited = ["sh", "-c", "ulimit -v 1572864 && exec \"$@\"", "sh"];
    let mut command = world.under(&limited, &["up", "--json", "--memory"]);
    command.env("TOKIO_WORKER_THREADS", "2");
    command.env_remove("MALLOC_ARENA_MAX");
    let up = Up::start(command);
    up.wait_line(|line| line.contains("1536 MiB of address space"));
}

#[cfg(target_os = "linux")]
#[test]
fn only_little_memory_turns_huge_pages_off_from_the_start() {
    let world = World::new();
    let uses_huge_pages = |pid: u32| {
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
        status.contains("THP_enabled:\t1")
    };
    let is_ample = quorate::platform::memory_limit().is_some_and(|bytes| bytes > 2 << 30);
    if !is_ample || !uses_huge_pages(std::process::id()) {
        quorate_tests::skip(
            "huge-pages",
            "this machine has no huge pages, or little memory",
        );
        return;
    }
    for (memory, variable, expected) in [
        ("600MiB", None, false),
        ("600MiB", Some("1"), true),
        ("16GiB", None, true),
    ] {
        let file = world.secret("up.toml", &format!("max-memory = \"{memory}\""));
        let mut command = world.command(&["up", "--memory", "--bootstrap=join", "--config", &file]);
        command.env_remove("MIMALLOC_ALLOW_THP");
        command.envs(variable.map(|value| ("MIMALLOC_ALLOW_THP", value)));
        let up = Up::start(command);
        assert_eq!(
            uses_huge_pages(up.pid()),
            expected,
            "{memory}, {variable:?}"
        );
    }
}

#[test]
fn the_default_quota_follows_from_the_memory() {
    let world = World::new();
    let up = world.up(&["--max-memory", "600MiB"]);
    up.wait_ready();
    assert_eq!(up.status()["max_state_bytes"], 100 << 20);
}
