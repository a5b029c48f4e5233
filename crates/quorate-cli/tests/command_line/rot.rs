//! Bit rot in a stopped peer's files: read-only detection, and the next start.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    time::SystemTime,
};

use quorate_tests::{Request, World};

/// The commands that verify a data directory.
const VERIFIERS: [&[&str]; 2] = [&["log", "verify"], &["checkpoint", "verify", "--deep"]];

/// Returns a data directory with a log and two checkpoints that share chunks.
fn left_behind(world: &World) -> String {
    let data = world.path("data").to_str().unwrap().to_owned();
    let mut up = world.up(&["--bootstrap", "alone", "--data-dir", &data]);
    up.wait_ready();
    for round in 0..2 {
        for key in 0..20 {
            let put = Request::put(format!("/v1/kv/{key}"), vec![round; 9_000]);
            assert_eq!(put.send(up.http).unwrap().status, 200);
        }
        world.run(&["checkpoint", "create"]).code(0);
    }
    up.stop("TERM");
    data
}

/// Returns the contents and modification time of each file below a directory.
fn files(directory: &Path) -> BTreeMap<PathBuf, (Vec<u8>, SystemTime)> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(files(&path));
        } else {
            let written = fs::metadata(&path).unwrap().modified().unwrap();
            found.insert(path.clone(), (fs::read(&path).unwrap(), written));
        }
    }
    found
}

#[test]
#[ignore = "slow"]
fn a_flipped_bit_in_any_data_file_is_detected() {
    let world = World::new();
    let data = left_behind(&world);
    let look = || {
        VERIFIERS.map(|look| {
            let ran = world.run(&[look, &[&data]].concat());
            (ran.code, ran.out)
        })
    };
    let whole = look();
    assert!(whole.iter().all(|(code, _)| *code == Some(0)), "{whole:?}");
    let mut kinds = 0;
    for (path, (bytes, _)) in files(Path::new(&data)) {
        // A lock file holds only an informational process id. The ballast holds no data, and any
        // text is a valid local token. A crash may tear a record of the applied cursor, so a peer
        // ignores a damaged record.
        if ["lock", "ballast", "admin-token", "applied-a", "applied-b"]
            .iter()
            .any(|it| path.ends_with(it))
        {
            continue;
        }
        kinds += 1;
        // A log segment ends in preallocated zeros.
        let last = bytes.iter().rposition(|byte| *byte != 0).unwrap();
        for at in [0, last / 2, last - 1] {
            let mut rotten = bytes.clone();
            rotten[at] ^= 4;
            fs::write(&path, rotten).unwrap();
            assert_ne!(look(), whole, "byte {at} of {} is missed", path.display());
        }
        fs::write(&path, &bytes).unwrap();
    }
    assert!(kinds >= 12, "only {kinds} files");
    assert_eq!(look(), whole);
}

#[test]
#[ignore = "slow"]
fn inspecting_a_directory_writes_nothing() {
    let world = World::new();
    let data = left_behind(&world);
    let before = files(Path::new(&data));
    for look in [
        VERIFIERS[0],
        VERIFIERS[1],
        &["log", "inspect"],
        &["checkpoint", "list"],
    ] {
        world.run(&[look, &[&data]].concat()).code(0);
        assert!(files(Path::new(&data)) == before, "{look:?} wrote");
    }
}

/// Writes 60 items with checkpoints after the 20th and the 40th, then flips a bit of one item.
fn with_a_damaged_entry(world: &World, item: u32) -> String {
    let data = world.path("data").to_str().unwrap().to_owned();
    let mut up = world.up(&["--bootstrap", "alone", "--data-dir", &data]);
    up.wait_ready();
    for n in 0..60 {
        let put = Request::put(format!("/v1/kv/{n}"), format!("content-{n:03}"));
        assert_eq!(put.send(up.http).unwrap().status, 200);
        if n == 19 || n == 39 {
            world.run(&["checkpoint", "create"]).code(0);
        }
    }
    up.stop("TERM");
    flip(&world.path("data/log/log-0000000001"), item);
    data
}

fn flip(file: &Path, item: u32) {
    let (mut bytes, wanted) = (fs::read(file).unwrap(), format!("content-{item:03}"));
    let mut windows = bytes.windows(wanted.len());
    let at = windows.position(|window| window == wanted.as_bytes());
    bytes[at.unwrap()] ^= 1;
    fs::write(file, bytes).unwrap();
}

#[test]
#[ignore = "slow"]
fn a_lone_voter_goes_on_after_damage_that_a_checkpoint_covers() {
    // Both checkpoints cover the first item, and only the latest covers the second.
    for item in [5, 30] {
        let world = World::new();
        let data = with_a_damaged_entry(&world, item);
        for start in 0..2 {
            let mut up = world.up(&["--data-dir", &data]);
            up.wait_ready();
            if start == 0 {
                up.wait_line(|line| line.contains("ALARM") && line.contains("was damaged"));
            }
            for n in 0..60 {
                let read = Request::get(format!("/v1/kv/{n}")).send(up.http).unwrap();
                assert_eq!(read.body, format!("content-{n:03}").as_bytes());
            }
            world.run(&["put", "new", "1"]).code(0);
            up.stop("TERM");
            world.run(&["log", "verify", &data]).code(0);
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_lone_voter_stops_if_no_intact_checkpoint_covers_the_damage() {
    for item in [30, 50] {
        let world = World::new();
        let data = with_a_damaged_entry(&world, item);
        // The only checkpoint that covers item 30 is damaged too.
        for (path, (bytes, _)) in files(&world.path("data/checkpoints")) {
            if item == 30 && bytes.windows(11).any(|window| window == b"content-030") {
                flip(&path, 30);
            }
        }
        let mut up = world.up(&["--data-dir", &data]);
        up.wait_line(|line| line.contains("ALARM") && line.contains("was damaged"));
        let read = Request::get("/v1/kv/59?timeout_ms=1000").send(up.http);
        assert_eq!(read.unwrap().status, 503);
        up.stop("TERM");
        world.run(&["log", "verify", &data]).code(6);
    }
}
