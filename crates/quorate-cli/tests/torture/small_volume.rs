//! A peer with a small state recovers from a full volume, whichever program filled it.

use std::{fs, path::Path, thread};

use quorate_tests::{Request, Up, World, eventually};

use crate::torture::volume::Volume;

/// Bytes of the one value that is overwritten.
const VALUE: usize = 256 << 10;

fn start(world: &World, data: &str, more: &[&str]) -> Up {
    let up = world.up(&[&["--bootstrap", "alone", "--data-dir", data], more].concat());
    up.wait_ready();
    up
}

fn value(round: u32) -> Vec<u8> {
    (round | 0x8080_0000).to_le_bytes().repeat(VALUE / 4)
}

/// Overwrites one key once per round. A write may wait or be refused while the peer compacts.
fn overwrite(up: &Up, rounds: std::ops::Range<u32>) {
    for round in rounds {
        eventually("a write is acknowledged", || {
            let answer = Request::put("/v1/kv/only", value(round)).send(up.http)?;
            (answer.status == 200).then_some(())
        });
    }
}

#[track_caller]
fn assert_holds(up: &Up, round: u32) {
    let read = Request::get("/v1/kv/only").send(up.http).unwrap();
    assert!(
        read.body == value(round),
        "the value is not that of {round}"
    );
}

/// Copies a data directory without the ballast and without the preallocated end of the log. An
/// older version leaves neither on a volume that it has filled.
fn copy_without_spare_room(from: &Path, to: &Path) {
    fs::create_dir(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        let (name, path) = (entry.file_name(), entry.path());
        if path.is_dir() {
            copy_without_spare_room(&path, &to.join(name));
        } else if name != "ballast" {
            let used = fs::read(&path).unwrap().iter().rposition(|byte| *byte != 0);
            let blocks = (used.unwrap_or(0) as u64 + 64).next_multiple_of(4096);
            let length = fs::copy(&path, to.join(&name)).unwrap();
            let copy = fs::File::options().write(true).open(to.join(&name));
            copy.unwrap().set_len(length.min(blocks)).unwrap();
        }
    }
}

#[test]
#[ignore = "slow"]
fn concurrent_overwrites_of_many_times_the_volume_go_through() {
    let world = World::new();
    let Some(volume) = Volume::mount(&world, 8) else {
        return;
    };
    let mut up = start(&world, &volume.data_dir(), &[]);
    thread::scope(|scope| {
        for writer in 0..16 {
            let up = &up;
            scope.spawn(move || overwrite(up, writer * 8..(writer + 1) * 8));
        }
    });
    overwrite(&up, 128..129);
    up.kill();
    assert_holds(&start(&world, &volume.data_dir(), &[]), 128);
}

#[test]
#[ignore = "slow"]
fn a_peer_goes_on_after_another_program_has_filled_its_volume() {
    let world = World::new();
    let Some(volume) = Volume::mount(&world, 64) else {
        return;
    };
    let mut up = start(&world, &volume.data_dir(), &[]);
    overwrite(&up, 0..4);
    up.kill();
    volume.fill();
    let up = start(&world, &volume.data_dir(), &[]);
    assert_holds(&up, 3);
    overwrite(&up, 4..64);
    assert_holds(&up, 63);
}

#[test]
#[ignore = "slow"]
fn a_running_peer_keeps_its_ballast_until_it_needs_the_room() {
    let world = World::new();
    let Some(volume) = Volume::mount(&world, 64) else {
        return;
    };
    let up = start(&world, &volume.data_dir(), &[]);
    volume.fill();
    assert!(Path::new(&volume.data_dir()).join("ballast").exists());
    overwrite(&up, 0..64);
    assert_holds(&up, 63);
}

#[test]
#[ignore = "slow"]
fn a_volume_that_an_older_version_has_filled_to_the_last_block_is_compacted() {
    let world = World::new();
    let Some(volume) = Volume::mount(&world, 24) else {
        return;
    };
    // One checkpoint in the middle of a log that has never been compacted.
    let old = world.path("old");
    let mut up = start(&world, old.to_str().unwrap(), &["--checkpoint", "manual"]);
    overwrite(&up, 0..24);
    world.run(&["checkpoint", "create"]).code(0);
    overwrite(&up, 24..48);
    up.stop("TERM");
    copy_without_spare_room(&old, Path::new(&volume.data_dir()));
    volume.fill();
    let mut up = start(&world, &volume.data_dir(), &[]);
    eventually("the old value is served", || {
        let read = Request::get("/v1/kv/only").send(up.http)?;
        (read.body == value(47)).then_some(())
    });
    overwrite(&up, 48..112);
    up.stop("TERM");
    world.run(&["log", "verify", &volume.data_dir()]).code(0);
    assert_holds(&start(&world, &volume.data_dir(), &[]), 111);
}
