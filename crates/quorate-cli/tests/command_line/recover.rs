//! `recover` and `step-aside`: a group continues from one survivor, and old members rejoin it.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use quorate_tests::{Request, Up, World, eventually, pause};

fn directory(world: &World, name: &str) -> String {
    world.path(name).to_str().unwrap().to_owned()
}

fn put(up: &Up, key: &str, value: &str) -> String {
    eventually("a write", || {
        let answer = Request::put(format!("/v1/kv/{key}"), value).send(up.http)?;
        (answer.status == 200).then(|| answer.cursor().to_owned())
    })
}

fn get(up: &Up, key: &str) -> String {
    eventually("a read", || {
        let answer = Request::get(format!("/v1/kv/{key}")).send(up.http)?;
        (answer.status == 200).then(|| String::from_utf8(answer.body).unwrap())
    })
}

fn has_conflicts(up: &Up, count: u32) {
    eventually("the conflict in the status and the metrics", || {
        let metrics = Request::get("/metrics").send(up.http)?.body;
        let metrics = String::from_utf8(metrics).unwrap();
        let mut lines = metrics.lines();
        let gauge = lines.find(|line| line.starts_with("quorate_group_conflicts{"))?;
        let in_status = u32::from(up.status()["conflict"].is_string());
        (gauge.ends_with(&format!(" {count}")) && in_status == count).then_some(())
    });
}

fn files(path: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    if path.is_file() {
        return BTreeMap::from([(path.to_owned(), fs::read(path).unwrap())]);
    }
    let entries = fs::read_dir(path).unwrap();
    BTreeMap::from_iter(entries.flat_map(|entry| files(&entry.unwrap().path())))
}

/// Returns the data directory of a stopped lone voter that has written `keys` keys.
fn stopped(world: &World, keys: usize) -> String {
    let data = directory(world, "data");
    let mut up = world.up(&["--bootstrap", "alone", "--data-dir", &data]);
    for key in 0..keys {
        put(&up, &format!("k{key}"), &format!("value number {key}."));
    }
    up.stop("TERM");
    data
}

#[test]
#[ignore = "slow"]
fn a_survivor_continues_and_an_old_member_rejoins_after_stepping_aside() {
    let world = World::new();
    let data = ["a", "b", "c"].map(|name| directory(&world, name));
    let start = |n: usize| world.up(&["--expect", "3", "--data-dir", &data[n]]);
    let mut peers = [0, 1, 2].map(start);
    let cursor = put(&peers[0], "colour", "teal");
    let client = Request::new("POST", "/v1/clients").body("");
    let client = client.send(peers[0].http).unwrap().json()["client"].clone();
    assert_eq!(get(&peers[2], "colour"), "teal");
    let old = peers[0].status()["genesis"].clone();
    world.run(&["recover", &data[0]]).fails(7, "in use", "stop");
    // The other two are a quorum, so the acknowledgement does not prove this.
    eventually("the survivor has stored the write", || {
        // The running peer may rename a file meanwhile.
        let entries = fs::read_dir(Path::new(&data[0]).join("log")).unwrap();
        let mut log = entries.filter_map(|it| fs::read(it.ok()?.path()).ok());
        log.find(|file| file.windows(6).any(|it| it == b"colour"))
    });
    peers.iter_mut().for_each(Up::kill);
    fs::remove_dir_all(&data[1]).unwrap();

    let before = files(data[0].as_ref());
    let plan = world.run(&["recover", &data[0]]).code(2);
    assert!(plan.err.contains("--accept-data-loss"), "{}", plan.err);
    assert!(plan.out.contains("1 key,") && plan.out.contains("would lose"));
    assert!(files(data[0].as_ref()) == before);
    let done = world.run(&["recover", &data[0], "--accept-data-loss", "--json"]);
    let done = done.code(0).json();
    let retired = done["recovered"]["retired"].as_str().unwrap();
    let kept = world.run(&["recover", retired, "--json"]).code(2).json();
    assert_eq!((&kept["genesis"], &kept["items"]), (&old, &1.into()));

    let (survivor, replacement) = (start(0), start(1));
    assert_eq!(get(&replacement, "colour"), "teal");
    assert_eq!(survivor.status()["genesis"], done["recovered"]["genesis"]);
    assert_eq!(survivor.status()["epoch"], done["recovered"]["epoch"]);
    for path in ["watch?from=", "kv/colour?consistency=at_least:"] {
        let gone = Request::get(format!("/v1/{path}{cursor}")).send(survivor.http);
        assert_eq!(gone.unwrap().error(410), "gone");
    }
    let key = format!("{}/1", client.as_str().unwrap());
    let repeated = Request::put("/v1/kv/colour", "red").header("Quorate-Request", &key);
    let repeated = repeated.send(survivor.http).unwrap();
    assert_eq!(repeated.error(410), "client_expired");

    let mut returned = start(2);
    for peer in [&survivor, &replacement, &returned] {
        has_conflicts(peer, 1);
        peer.wait_line(|line| line.contains("quorate step-aside DIR"));
    }
    returned.wait_line(|line| line.contains("no quorum") && line.contains("in another history"));
    let ambiguous = world.run(&["get", "colour"]);
    assert!(ambiguous.code != Some(0) && ambiguous.err.contains("--http"));
    put(&survivor, "shape", "round");
    returned.kill();
    world.run(&["step-aside", &data[2]]).code(0);
    let again = world.run(&["step-aside", &data[2]]);
    again.fails(3, "holds no history", "has stepped aside");
    assert_eq!(get(&start(2), "shape"), "round");
    has_conflicts(&survivor, 0);
    survivor.wait_line(|line| line.contains("the split brain has ended"));
}

#[test]
fn a_path_that_is_not_a_data_directory_is_refused_and_left_unchanged() {
    let world = World::new();
    let (empty, missing) = (directory(&world, "empty"), directory(&world, "missing"));
    fs::create_dir(&empty).unwrap();
    for command in [&["recover", "--accept-data-loss"][..], &["step-aside"]] {
        let run = |path: &str| world.run(&[command, &[path]].concat());
        run(&empty).fails(3, "not a Quorate data directory", "data directory");
        run(&missing).fails(3, "cannot read", "check the path");
    }
    assert!(files(empty.as_ref()).is_empty() && !Path::new(&missing).exists());
}

#[test]
fn a_lone_voter_with_a_damaged_log_recovers_the_entries_before_the_damage() {
    let world = World::new();
    let data = stopped(&world, 10);
    let segment = Path::new(&data).join("log/log-0000000001");
    let mut bytes = fs::read(&segment).unwrap();
    let mut windows = bytes.windows(9);
    let at = windows.position(|it| it == b"number 6.").unwrap();
    bytes[at] ^= 1;
    fs::write(&segment, &bytes).unwrap();

    let done = world.run(&["recover", &data, "--accept-data-loss", "--json"]);
    let done = done.code(0).json();
    assert_eq!(done["log_cut_short"], true);
    assert_eq!(done["items"], 6);
    let retired = Path::new(done["recovered"]["retired"].as_str().unwrap());
    assert!(fs::read(retired.join("log/log-0000000001")).unwrap() == bytes);
    let up = world.up(&["--data-dir", &data]);
    assert_eq!(get(&up, "k5"), "value number 5.");
    put(&up, "k6", "again");
}

#[test]
fn the_next_step_names_the_directorys_network() {
    let world = World::new();
    let data = directory(&world, "data");
    let options = ["--network", "shop", "--bootstrap", "alone"];
    let mut up = world.up(&[&options[..], &["--data-dir", &data]].concat());
    put(&up, "colour", "teal");
    up.stop("TERM");
    let done = world.run(&["recover", &data, "--accept-data-loss"]).code(0);
    let next = format!("`--network shop --data-dir {data}`");
    assert!(done.err.contains(&next), "{}", done.err);
}

#[test]
#[ignore = "slow"]
fn a_recovery_that_is_killed_at_any_point_can_be_repeated() {
    let world = World::new();
    let data = stopped(&world, 5);
    let recover = ["recover", &data, "--accept-data-loss", "--json"];
    let began = std::time::Instant::now();
    let mut epoch = world.run(&recover).code(0).json()["recovered"]["epoch"].as_u64();
    let took = began.elapsed();
    for step in 0..16 {
        let mut command = world.command(&recover);
        let quiet = std::process::Stdio::null;
        let mut child = command.stdout(quiet()).stderr(quiet()).spawn().unwrap();
        // The delay only spreads the kills over the run; every outcome must pass.
        pause(took * step / 16);
        child.kill().unwrap();
        child.wait().unwrap();
        let found = world.run(&["recover", &data, "--json"]).code(2).json();
        assert_eq!(found["items"], 5);
        assert!(found["epoch"].as_u64() >= epoch);
        epoch = found["epoch"].as_u64();
    }
    world.run(&recover).code(0);
    let vaults = fs::read_dir(Path::new(&data).join("checkpoints")).unwrap();
    assert_eq!(vaults.count(), 1);
    assert_eq!(
        get(&world.up(&["--data-dir", &data]), "k4"),
        "value number 4."
    );
}
