//! The reports of a group in which one member has a full disk. Mounting the volume needs root.

use std::{fs::File, io::Read};

use quorate_tests::{Request, Up, World, eventually, settles};

use crate::torture::volume::Volume;

/// The size of a value. A few such values fill the log's preallocated space.
const LARGE: usize = 512 << 10;

const VOLUME_MIB: u32 = 24;

/// The room that a peer on that volume keeps for compaction.
const BALLAST: usize = ((VOLUME_MIB as usize) << 20) / 16;

/// Waits until `path` responds with `status` and a body that contains `text`.
fn await_response(peer: &Up, path: &str, status: u16, text: &str) {
    settles(path, || {
        let response = Request::get(path).send(peer.http).ok_or("no response")?;
        let body = String::from_utf8_lossy(&response.body).into_owned();
        let is_expected = response.status == status && body.contains(text);
        is_expected.then_some(()).ok_or(body)
    });
}

/// Waits until `quorate VERB` at `peer` prints `text`, with any spaces between its words.
fn await_output(world: &World, peer: &Up, verb: &str, text: &str) {
    settles(text, || {
        let output = world.run(&[verb, "--http", &peer.http.to_string()]).out;
        let words = Vec::from_iter(output.split_whitespace()).join(" ");
        words.contains(text).then_some(()).ok_or(output)
    });
}

#[test]
#[ignore = "slow"]
fn a_voter_with_a_full_disk_is_named_until_it_has_space() {
    let world = World::new();
    let Some(volume) = Volume::mount(&world, VOLUME_MIB) else {
        return;
    };
    // A peer with a full disk cannot store a vote, so the long timeouts must keep the leader.
    let up = |bootstrap, directory: &str| {
        let options = ["--profile", "wan", "--checkpoint", "never"];
        let own = ["--bootstrap", bootstrap, "--data-dir", directory];
        let peer = world.up(&[options, own].concat());
        peer.wait_ready();
        peer
    };
    let mut leader = up("alone", world.path("leader").to_str().unwrap());
    let mut other = up("join", world.path("other").to_str().unwrap());
    let full = up("join", &volume.data_dir());
    await_response(&leader, "/v1/status", 200, r#""tolerated_failures":1"#);
    let id = full.status()["peer"].as_str().unwrap()[..10].to_owned();
    let cause = format!("{id} has a full disk");

    volume.fill();
    // The group is idle, so only the test write can find the fault.
    await_response(&other, "/readyz?spare=1", 503, &cause);
    // The first write that fails frees the ballast, so the writes must exceed that room too.
    let mut written = 0;
    eventually("a stuck voter", || {
        if written <= 2 * BALLAST || full.status()["disk"].is_null() {
            // Writes to one key would make a restore the cheaper way, which has another report.
            let put = Request::put(format!("/v1/kv/large-{written}"), vec![b'x'; LARGE]);
            if put.send(leader.http)?.status == 200 {
                written += LARGE;
            }
            return None;
        }
        let status = other.status();
        status["stuck_warning"]
            .as_str()?
            .contains(&cause)
            .then_some(())
    });
    await_response(&other, "/readyz?spare=1", 503, &cause);
    await_output(&world, &other, "status", "survives no failure");
    await_output(&world, &other, "status", "available yes");
    await_output(&world, &other, "members", &format!("STUCK {id}"));
    await_output(&world, &full, "status", "available no: this peer's disk");
    let mut watch = Request::get("/v1/watch?prefix=none")
        .open(full.http)
        .unwrap();
    let end = watch.change().unwrap();
    assert!(end.data.unwrap()["message"].to_string().contains("disk"));

    other.stop("TERM");
    await_output(
        &world,
        &leader,
        "status",
        "available no: no quorum for writes",
    );
    let write = Request::put("/v1/kv/key?timeout_ms=200", "value").send(leader.http);
    let error = write.unwrap().json();
    assert!(error["message"].to_string().contains(&cause), "{error}");
    await_response(&leader, "/readyz", 200, "");

    // The next election needs the vote of the stuck voter.
    leader.stop("KILL");
    let directory = world.path("leader");
    let leader = world.up(&["--profile=wan", "--data-dir", directory.to_str().unwrap()]);
    await_output(&world, &leader, "members", &format!("STUCK {id}"));

    volume.unfill();
    await_output(&world, &leader, "status", "available yes");
    await_response(&full, "/readyz", 200, "");
}

#[test]
#[ignore = "slow"]
fn the_leader_names_a_full_disk_that_holds_up_a_restore() {
    let world = World::new();
    let Some(volume) = Volume::mount(&world, 16) else {
        return;
    };
    let leader = world.up(&["--bootstrap", "alone"]);
    leader.wait_ready();
    // Random values keep their size in a compressed checkpoint.
    let mut random = File::open("/dev/urandom").unwrap();
    for key in 0..40 {
        let mut value = vec![0; LARGE];
        random.read_exact(&mut value).unwrap();
        let put = Request::put(format!("/v1/kv/{key}"), value);
        eventually("a write", || {
            put.send(leader.http)
                .filter(|response| response.status == 200)
        });
    }
    let joiner = world.up(&["--bootstrap", "join", "--data-dir", &volume.data_dir()]);
    await_response(&leader, "/v1/status", 200, "has a full disk");
    await_output(&world, &joiner, "status", "free space on this peer's disk");

    volume.resize(128);
    await_response(&joiner, "/readyz", 200, "");
    eventually("a healthy member", || {
        leader.status()["stuck_warning"].is_null().then_some(())
    });
}
