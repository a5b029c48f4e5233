//! `up --data-dir` and `quorate log`: restarts, damaged files and refused directories.

use std::{
    ffi::OsStr,
    fs,
    os::unix::{ffi::OsStrExt, fs::symlink},
    path::Path,
};

use quorate::data_dir::hold;
use quorate_tests::{Request, Up, World, eventually, skip};

/// Starts a single-voter group with its log in `directory`.
fn alone(world: &World, directory: &str) -> Up {
    let up = world.up(&["--bootstrap", "alone", "--data-dir", directory]);
    up.wait_ready();
    up
}

fn directory(world: &World, name: &str) -> String {
    world.path(name).to_str().unwrap().to_owned()
}

#[test]
fn a_restarted_peer_keeps_its_identity_and_data() {
    let world = World::new();
    let data = directory(&world, "data");
    let mut up = alone(&world, &data);
    up.wait_line(|line| line.starts_with("durability  disk"));
    up.wait_line(|line| line.starts_with("data        ") && line.ends_with(&data));
    assert!(
        up.status()["durability"]
            .as_str()
            .unwrap()
            .starts_with("disk")
    );
    let before = up.status()["peer"].clone();
    let is_upgraded = || up.status()["version"].as_u64().filter(|it| *it > 1);
    eventually("the upgrade", is_upgraded);
    world.run(&["put", "k", "v"]).code(0);
    up.kill();
    // The peer continues its stored history, so it needs no `--bootstrap`.
    let mut up = world.up(&["--data-dir", &data]);
    up.wait_ready();
    assert_eq!(up.status()["peer"], before);
    up.wait_line(|line| line.contains("recovered the log:"));
    assert_eq!(world.run(&["get", "k"]).code(0).out, "v");
    let (status, _) = up.stop("TERM");
    assert_eq!(status.code(), Some(0));
    let lines = up.lines();
    assert!(!lines.iter().any(|it| it.contains("upgraded")), "{lines:?}");
    let whole = world.run(&["log", "verify", &data]).code(0);
    assert!(whole.out.starts_with("ok  "), "{}", whole.out);
    let found = world
        .run(&["log", "inspect", &data, "--json"])
        .code(0)
        .json();
    assert_eq!((&found["peer"], &found["in_use"]), (&before, &false.into()));
    // The boot counter has not advanced, because no other member has contacted the peer.
    assert_eq!(found["boot"], 1);
    assert_eq!(found["groups"].as_array().unwrap().len(), 1);
}

#[test]
fn a_directory_in_use_can_be_inspected_but_not_opened() {
    let world = World::new();
    let data = directory(&world, "data");
    let up = alone(&world, &data);
    let looked = world.run(&["log", "inspect", &data]).code(0);
    assert!(looked.out.contains("in use       yes"), "{}", looked.out);
    let pid = format!("by process {}", up.pid());
    let refused = world.run(&["up", "--data-dir", &data]);
    refused.fails(7, &pid, "--data-dir DIR");
}

#[test]
#[ignore = "slow"]
fn a_foreign_directory_is_refused_and_left_unchanged() {
    let world = World::new();
    let data = directory(&world, "data");
    alone(&world, &data).stop("TERM");
    let count = |path: &str| fs::read_dir(path).unwrap().count();
    let files = count(&data);
    world
        .run(&["up", "--network", "other", "--data-dir", &data])
        .fails(
            6,
            "belongs to network \"default\", not to \"other\"",
            "--network",
        );
    world
        .run(&["up", "--group", "other", "--data-dir", &data])
        .fails(6, "does not belong to group \"other\"", "--group");
    let key = world.secret("key", &"7".repeat(64));
    world
        .run(&["up", "--key-file", &key, "--data-dir", &data])
        .fails(6, "a different secret", "--key-file");
    assert_eq!(count(&data), files);
    // The directory still works for its own peer after the refusals.
    alone(&world, &data).stop("TERM");

    let mine = directory(&world, "mine");
    fs::create_dir(&mine).unwrap();
    fs::write(world.path("mine/thesis.txt"), "mine").unwrap();
    world.run(&["up", "--data-dir", &mine]).fails(
        6,
        "not a Quorate data directory",
        "an empty directory",
    );
    assert_eq!(count(&mine), 1);
    let file = directory(&world, "mine/thesis.txt");
    world
        .run(&["up", "--data-dir", &file])
        .fails(1, &file, "the path is a file");
    let (none, empty) = (directory(&world, "none"), directory(&world, "empty"));
    fs::create_dir(&empty).unwrap();
    // A path without a log is not damage. The hints omit `--data-dir`, which these commands lack.
    for (place, hint) in [
        (&mine, "hint: pass a peer's data directory"),
        (&empty, "hint: pass a peer's data directory"),
        (&file, "hint: the path is a file: pass a directory\n"),
        (&none, "hint: check the path of the directory\n"),
    ] {
        for command in [
            ["log", "inspect"],
            ["log", "verify"],
            ["checkpoint", "list"],
        ] {
            let looked = world.run(&[&command[..], &[place]].concat());
            looked.fails(3, place, hint);
        }
    }
    assert!(!world.path("none").exists());
}

#[test]
#[ignore = "slow"]
fn log_damage_is_reported_with_its_own_exit_code() {
    let world = World::new();
    let data = directory(&world, "data");
    let mut up = alone(&world, &data);
    for n in 0..40 {
        let put = Request::put(format!("/v1/kv/{n}"), "v")
            .send(up.http)
            .unwrap();
        assert_eq!(put.status, 200);
    }
    up.stop("TERM");
    let segment = world.path("data/log/log-0000000001");
    let whole = fs::read(&segment).unwrap();
    // The rest of the segment is preallocated zeros.
    let seen = world.run(&["log", "inspect", &data, "--json"]).json();
    let end = seen["segments"][0]["bytes"].as_u64().unwrap() as usize;
    let mut bytes = whole.clone();
    bytes[end / 2] ^= 4;
    fs::write(&segment, &bytes).unwrap();
    for command in ["inspect", "verify"] {
        let ran = world.run(&["log", command, &data]).code(6);
        let named =
            ran.out.contains("DAMAGED  segment 1 at byte ") && ran.out.contains("from index");
        assert!(named, "{}", ran.out);
        assert!(
            ran.err.contains("is damaged") && ran.err.contains("hint: "),
            "{}",
            ran.err
        );
    }
    // Bytes after the last fsync do not count as damage.
    let mut bytes = whole;
    bytes[end..end + 50].fill(7);
    fs::write(&segment, &bytes).unwrap();
    let torn = world.run(&["log", "verify", &data]).code(0);
    assert!(torn.out.contains("a torn tail of 50 bytes"), "{}", torn.out);
    let mut up = alone(&world, &data);
    up.wait_line(|line| line.contains("truncated a torn tail of 50 bytes"));
    assert_eq!(world.run(&["get", "39"]).code(0).out, "v");
    // Startup repairs the log, so no later command can report the damage.
    up.stop("TERM");
    let mut bytes = fs::read(&segment).unwrap();
    bytes[end / 2] ^= 4;
    fs::write(&segment, &bytes).unwrap();
    let up = world.up(&["--bootstrap", "alone", "--data-dir", &data]);
    let told = up.wait_line(|line| line.contains("was damaged: segment 1 at byte "));
    assert!(told.contains("from index"), "{told}");
}

#[test]
fn an_unusable_log_file_is_reported_with_the_reason() {
    let world = World::new();
    let data = directory(&world, "data");
    alone(&world, &data).stop("TERM");
    // An oversized segment is unreadable even for root.
    let file = fs::File::create(world.path("data/log/log-0000000002")).unwrap();
    file.set_len(1 << 40).unwrap();
    for command in [
        &["up", "--data-dir", &data][..],
        &["log", "inspect", &data],
        &["log", "verify", &data],
    ] {
        let why = "/log/log-0000000002: the file is larger than the largest log segment";
        world.run(command).fails(1, &format!("{data}{why}"), "disk");
    }
}

#[test]
fn the_identity_is_stored_twice_and_losing_both_copies_prevents_a_start() {
    let world = World::new();
    let data = directory(&world, "data");
    let mut up = alone(&world, &data);
    let peer = up.status()["peer"].clone();
    up.stop("TERM");
    fs::write(world.path("data/identity-a"), "cut sho").unwrap();
    let looked = world.run(&["log", "verify", &data]).code(0);
    assert!(
        looked.out.contains("one copy of the identity is damaged"),
        "{}",
        looked.out
    );
    let mut up = alone(&world, &data);
    assert_eq!(up.status()["peer"], peer);
    up.stop("TERM");
    for name in ["data/identity-a", "data/identity-b"] {
        fs::remove_file(world.path(name)).unwrap();
    }
    world.run(&["up", "--data-dir", &data]).fails(
        6,
        "identity-a is damaged",
        "move the directory away",
    );
    assert!(world.path("data/log/log-0000000001").exists());
}

#[test]
fn a_peer_with_an_emptied_log_does_not_bootstrap() {
    let world = World::new();
    let data = directory(&world, "data");
    let mut up = alone(&world, &data);
    world.run(&["put", "k", "v"]).code(0);
    world.run(&["checkpoint", "create"]).code(0);
    up.stop("TERM");
    for name in ["superblock-a", "superblock-b"] {
        fs::write(world.path("data/log").join(name), "").unwrap();
    }
    fs::remove_file(world.path("data/log/log-0000000001")).unwrap();
    for command in ["inspect", "verify"] {
        let ran = world.run(&["log", command, &data]).code(6);
        let told = ran.out.contains("the next start joins as a new member");
        assert!(told, "{}", ran.out);
    }
    // This holds even with `--bootstrap alone`.
    let mut up = world.up(&["--bootstrap", "alone", "--data-dir", &data]);
    up.wait_line(|line| line.contains("this peer joins as a new member"));
    up.wait_line(|line| line.contains("has ended, and no peer to join has been discovered"));
    up.stop("TERM");
}

/// Rewrites one copy of the superblock with a newer format version and a valid checksum.
fn make_newer(path: &Path) {
    let mut bytes = fs::read(path).unwrap();
    let length = usize::try_from(u64::from_le_bytes(bytes[16..24].try_into().unwrap())).unwrap();
    bytes[8..12].copy_from_slice(&3_u32.to_le_bytes());
    let mut crc = u32::MAX;
    for byte in bytes[16..length].iter().chain(&bytes[..12]) {
        crc ^= u32::from(*byte);
        for _ in 0..8 {
            crc = crc >> 1 ^ if crc & 1 == 1 { 0x82f6_3b78 } else { 0 };
        }
    }
    bytes[12..16].copy_from_slice(&(!crc).to_le_bytes());
    fs::write(path, bytes).unwrap();
}

#[test]
fn a_log_of_a_newer_version_is_refused_and_left_unchanged() {
    let world = World::new();
    let data = directory(&world, "data");
    drop(alone(&world, &data));
    let copies = ["a", "b"].map(|copy| world.path(&format!("data/log/superblock-{copy}")));
    copies.iter().for_each(|copy| make_newer(copy));
    let before = copies.each_ref().map(|copy| fs::read(copy).unwrap());
    for command in [
        &["up", "--data-dir", &data][..],
        &["log", "verify", &data],
        &["log", "inspect", &data],
    ] {
        world
            .run(command)
            .fails(6, "format 3", "use the version of quorate that wrote it");
    }
    assert_eq!(
        before,
        copies.each_ref().map(|copy| fs::read(copy).unwrap())
    );
}

#[test]
fn a_damaged_secret_is_repaired_and_the_peer_keeps_its_directory() {
    let world = World::new();
    let up = Up::start(world.command(&["up", "--bootstrap", "alone"]));
    up.wait_ready();
    let peer = up.status()["peer"].clone();
    let field = |name: &str| {
        let line = up.wait_line(|line| line.starts_with(name));
        line.split_whitespace().nth(1).unwrap().to_owned()
    };
    let (ticket, key) = (field("ticket"), Path::new(&field("data")).join("key"));
    drop(up);
    let whole = fs::read(&key).unwrap();
    for arguments in [&["up"][..], &["up", "--peer", &ticket]] {
        let mut rotten = whole.clone();
        rotten[7] ^= 1;
        fs::write(&key, rotten).unwrap();
        let up = Up::start(world.command(arguments));
        up.wait_ready();
        assert_eq!(up.status()["peer"], peer);
        assert_eq!(fs::read(&key).unwrap(), whole);
    }
}

#[test]
#[ignore = "slow"]
fn by_default_each_peer_takes_a_free_directory_and_reuses_it() {
    let world = World::new();
    let start = |arguments: &[&str]| {
        let up = Up::start(world.command(&[&["up"], arguments].concat()));
        up.wait_ready();
        up
    };
    let takes = |up: &Up, number: &str| {
        let place = format!("quorate/default/kv/{number}");
        up.wait_line(|line| line.starts_with("data  ") && line.ends_with(&place));
        up.status()["peer"].clone()
    };
    let mut peers = [start(&[]), start(&[]), start(&[])];
    let mut ids = Vec::new();
    for (peer, number) in peers.iter().zip(["1", "2", "3"]) {
        ids.push(takes(peer, number));
    }
    eventually("all of them vote", || {
        let status = peers[0].status();
        (status["voters"].as_array().unwrap().len() == 3).then_some(())
    });
    world.run(&["put", "k", "v"]).code(0);
    for peer in &mut peers {
        peer.kill();
    }
    // There is no quorum until the second peer starts.
    let again = || Up::start(world.command(&["up"]));
    let peers = [again(), again()];
    for (at, peer) in peers.iter().enumerate() {
        peer.wait_ready();
        assert_eq!(takes(peer, &(at + 1).to_string()), ids[at]);
    }
    assert_eq!(world.run(&["get", "k"]).code(0).out, "v");
    drop(peers);
    // While a command has locked the checkpoints, `up` fails instead of taking another directory.
    let first = world.home().join(".local/share/quorate/default/kv/1");
    let held = hold(&first).unwrap();
    let mut refused = Up::spawn(world.command(&["up"]));
    assert_eq!(refused.wait_end().code(), Some(7), "{:#?}", refused.lines());
    drop(held);
    // A ticket's network has the same name but another secret, so it gets a new directory.
    let elsewhere = World::new();
    let other = elsewhere.up(&["--bootstrap", "alone", "--json"]);
    let head = other.wait_line(|line| line.starts_with('{'));
    let head: serde_json::Value = serde_json::from_str(&head).unwrap();
    let guest = start(&["--peer", head["ticket"].as_str().unwrap()]);
    takes(&guest, "4");
}

#[test]
#[ignore = "slow"]
fn a_new_peer_names_the_directory_that_has_the_group_and_waits_for_its_peer() {
    let world = World::new();
    let [first, second] = ["first", "second"].map(|name| directory(&world, name));
    let mut founder = world.up(&["--data-dir", &first]);
    founder.wait_ready();
    world.run(&["put", "a", "1"]).code(0);
    founder.stop("INT");

    let joiner = world.up(&["--data-dir", &second]);
    let names = |line: &str| line.contains(&first) && line.contains("--bootstrap alone");
    joiner.wait_line(names);
    let status = joiner.status();
    assert!(names(status["standstill"].as_str().unwrap()), "{status:#}");
    let table = world.run(&["status"]).code(0);
    assert!(names(&table.out.replace('\n', " ")), "{}", table.out);

    let founder = world.up(&["--data-dir", &first]);
    founder.wait_ready();
    joiner.wait_ready();
    assert_eq!(world.run(&["get", "a"]).code(0).out, "1");
    assert_eq!(joiner.status()["genesis"], founder.status()["genesis"]);
    let told = joiner.lines().iter().filter(|line| names(line)).count();
    assert_eq!(told, 1, "it is said once");
}

#[test]
fn a_directory_stays_locked_after_its_lock_file_is_deleted() {
    let world = World::new();
    let data = directory(&world, "data");
    let _up = alone(&world, &data);
    fs::remove_file(world.path("data/lock")).unwrap();
    let refused = world.run(&["up", "--data-dir", &data]);
    refused.fails(7, "in use", "--data-dir DIR");
}

#[test]
#[ignore = "slow"]
fn a_peer_prefers_an_existing_directory_to_a_new_one() {
    let world = World::new();
    let up = |how: &[&str]| Up::start(world.command(&[&["up"], how].concat()));
    let mut peers: Vec<Up> = (0..3).map(|_| up(&["--expect", "3"])).collect();
    peers.iter().for_each(Up::wait_ready);
    world.run(&["put", "k", "v"]).code(0);
    for peer in &mut peers {
        peer.stop("TERM");
    }
    let place = world.home().join(".local/share/quorate/default/kv");
    fs::rename(place.join("1"), world.path("moved")).unwrap();
    // The peers take the two remaining directories, and form a quorum of the old group.
    let peers = [(); 2].map(|()| up(&[]));
    peers.iter().for_each(Up::wait_ready);
    assert_eq!(world.run(&["get", "k"]).code(0).out, "v");
    assert!(!place.join("1").exists());
}

/// Adds the stray files of desktops, file servers and tools to a directory tree.
fn litter(directory: &Path) {
    for entry in fs::read_dir(directory).unwrap().map(Result::unwrap) {
        if entry.file_type().unwrap().is_dir() && entry.file_name() != "lost+found" {
            litter(&entry.path());
        }
    }
    for name in [".gitkeep", ".DS_Store", "._log", "Icon\r", "Thumbs.db"] {
        fs::write(directory.join(name), "stray").unwrap();
    }
    fs::create_dir_all(directory.join("lost+found")).unwrap();
    // Some file systems refuse a name that is not UTF-8, and the link may be there already.
    fs::write(directory.join(OsStr::from_bytes(b".\xff")), "").unwrap_or_default();
    symlink("nowhere", directory.join(".#lock")).unwrap_or_default();
}

#[test]
#[ignore = "slow"]
fn stray_files_stop_neither_a_peer_nor_the_offline_commands() {
    let world = World::new();
    let data = directory(&world, "data");
    fs::create_dir(&data).unwrap();
    for round in ["1", "2", "3", "4"] {
        litter(Path::new(&data));
        litter(&world.runtime());
        let mut up = alone(&world, &data);
        world.run(&["put", round, "v"]).code(0);
        world.run(&["checkpoint", "create"]).code(0);
        assert_eq!(world.run(&["get", "1"]).code(0).out, "v");
        up.stop("TERM");
    }
    symlink("nowhere", world.path("data/log/notes")).unwrap();
    for command in [
        &["log", "verify"][..],
        &["log", "inspect"],
        &["checkpoint", "list"],
        &["checkpoint", "verify", "--deep"],
        &["checkpoint", "gc"],
        &["checkpoint", "rebuild-catalog"],
    ] {
        world.run(&[command, &[&data]].concat()).code(0);
    }
    let _up = alone(&world, &data);
    assert_eq!(world.run(&["get", "4"]).code(0).out, "v");
    assert!(world.path("data/log/Icon\r").exists());
}

#[test]
#[ignore = "slow"]
fn a_peer_writes_checkpoints_where_hard_links_fail() {
    let world = World::new();
    let data = directory(&world, "data");
    let key = world.secret("key", &"7".repeat(64));
    let arguments = [
        "up",
        "--bootstrap",
        "alone",
        "--key-file",
        &key,
        "--data-dir",
        &data,
    ];
    // strace makes the system call fail as it does on FAT. With -D the peer stays our child.
    let strace = "strace -D -f -o /dev/null -e trace=/^link -e inject=/^link:error=EPERM";
    let strace = Vec::from_iter(strace.split(' '));
    let traces = world.under(&strace, &["--version"]).output();
    if !traces.is_ok_and(|ran| ran.status.success()) {
        skip("strace", "strace is missing, or may not trace");
        return;
    }
    let mut up = Up::start(world.under(&strace, &arguments));
    up.wait_ready();
    for key in ["a", "b", "c"] {
        assert_eq!(
            Request::put(format!("/v1/kv/{key}"), "v")
                .send(up.http)
                .unwrap()
                .status,
            200
        );
        let kept = Request::new("POST", "/v1/checkpoint?timeout_ms=60000").send(up.http);
        assert_eq!(kept.unwrap().status, 200);
    }
    up.stop("TERM");
    let verified = world.run(&["checkpoint", "verify", "--deep", &data]);
    verified.code(0);
}

quorate_tests::also_against_booking!(
    a_restarted_peer_keeps_its_identity_and_data,
    a_peer_with_an_emptied_log_does_not_bootstrap,
    by_default_each_peer_takes_a_free_directory_and_reuses_it,
    a_damaged_secret_is_repaired_and_the_peer_keeps_its_directory,
);
