//! Peers on a small file system that fills up. Mounting it needs root, so the tests are skipped for
//! other users.

use std::time::{Duration, Instant};

use quorate_tests::{Dice, Request, Up, World, eventually};

use crate::torture::{SOME, WRITERS, addresses, all_have, load::Load, volume::Volume};

/// How long the test observes the peer on the full disk. This covers several retries.
const TRIES: Duration = Duration::from_millis(500);

/// The size of a value. A few such values fill the log's preallocated space.
const LARGE: usize = 512 << 10;

fn up(world: &World, directory: &str) -> Up {
    world.up(&["--expect", "3", "--data-dir", directory])
}

#[test]
#[ignore = "slow"]
fn a_peer_with_a_full_disk_serves_reads_and_resumes_when_space_is_freed() {
    let mut dice = Dice::from_env();
    let world = World::new();
    let Some(volume) = Volume::mount(&world, 24) else {
        return;
    };
    // Without checkpoints the peer cannot make room by itself.
    let own = ["--data-dir", &volume.data_dir(), "--checkpoint", "never"];
    let peers = vec![
        world.up(&[&["--expect", "3"], &own[..]].concat()),
        up(&world, world.path("data-1").to_str().unwrap()),
        up(&world, world.path("data-2").to_str().unwrap()),
    ];
    peers.iter().for_each(Up::wait_ready);
    let load = Load::start(WRITERS, &addresses(&peers), &mut dice);
    load.wait(SOME);
    volume.fill();
    let full = &peers[0];
    // The log's preallocated space takes a few more writes.
    let mut large = 0;
    eventually("it says so, and goes on saying so", || {
        large += 1;
        let put = Request::put(format!("/v1/kv/large-{}", large % 4), vec![b'x'; LARGE]);
        put.send(peers[1].http);
        // The first shortage ends when the ballast is deleted. The second outlasts the retries,
        // which come ten times a second.
        let until = Instant::now() + TRIES;
        while Instant::now() < until {
            full.status()["disk"].as_str()?;
        }
        Some(())
    });
    // The other peers still commit writes, and this peer serves them.
    load.wait(SOME);
    let read = Request::get("/v1/kv/again-0?consistency=local").send(full.http);
    assert_eq!(read.unwrap().status, 200);
    full.wait_line(|line| line.contains("ALARM: disk: no space is left"));
    volume.unfill();
    eventually("it goes on", || {
        full.status()["disk"].is_null().then_some(())
    });
    load.wait(SOME);
    let written = load.finish();
    all_have(&peers, &written);
}

#[test]
#[ignore = "slow"]
fn a_joiner_deletes_its_staged_chunks_if_its_checkpoint_needs_their_space() {
    let world = World::new();
    let Some(volume) = Volume::mount(&world, 11) else {
        return;
    };
    let directory = world.path("data-1");
    let options = ["--bootstrap", "alone", "--checkpoint", "1MiB", "--data-dir"];
    let first = world.up(&[&options[..], &[directory.to_str().unwrap()]].concat());
    first.wait_ready();
    // The state has 6 MiB, which is too little to go unstaged and too much to fit twice.
    let mut written = 0;
    eventually("the log is compacted", || {
        written += 1;
        Request::put(
            format!("/v1/kv/{}", written % 12),
            vec![written as u8; LARGE],
        )
        .send(first.http)?;
        (written >= 12 && first.status()["base"].as_u64()? > 1).then_some(())
    });
    let joiner = world.up(&["--bootstrap", "join", "--data-dir", &volume.data_dir()]);
    joiner.wait_ready();
    let read = Request::get("/v1/kv/0?consistency=local").send(joiner.http);
    assert_eq!(read.unwrap().body.len(), LARGE);
}
