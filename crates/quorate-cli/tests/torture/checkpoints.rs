//! Kills a peer at random times while it writes checkpoints. Every listed checkpoint must be
//! intact, none may be deleted too early, and the restart must load one.

use std::panic::resume_unwind;

use quorate_tests::{Dice, Request, World, eventually, rounds};

use crate::torture::{SOME, WRITERS, load::Load};

/// The number of independent peers that are tested in parallel.
const PEERS: usize = 4;

#[test]
#[ignore = "slow"]
fn checkpoints_stay_intact_whenever_their_writer_is_killed() {
    let mut dice = Dice::from_env();
    let peers = [(); PEERS].map(|()| {
        let mut dice = Dice::of(&mut dice);
        std::thread::spawn(move || kill_over_and_over(&mut dice))
    });
    for peer in peers {
        peer.join().unwrap_or_else(|wrong| resume_unwind(wrong));
    }
}

/// Kills and restarts a peer repeatedly. Every second kill waits for a checkpoint first.
fn kill_over_and_over(dice: &mut Dice) {
    let world = World::new();
    let data = world.path("data").to_str().unwrap().to_owned();
    let start = || {
        let keeping = ["--data-dir", &data, "--checkpoint", "20"];
        world.up(&[&["--bootstrap", "alone"], &keeping[..]].concat())
    };
    let mut up = start();
    let load = Load::start(WRITERS, &[up.http], dice);
    let mut latest = 0;
    for life in 0..rounds(5, 25) {
        if life % 2 == 0 {
            eventually("it writes another checkpoint", || {
                let status = Request::get("/v1/checkpoint_status").send(up.http)?.json();
                status["latest"]["id"].as_u64().filter(|id| *id > latest)
            });
        }
        load.wait(1 + dice.below(100));
        up.kill();
        let verify = ["checkpoint", "verify", "--deep", &data];
        world.run(&verify).code(0);
        let listed = world.run(&["checkpoint", "list", &data, "--json"]).code(0);
        let listed = listed.json()["checkpoints"].clone();
        let newest = &listed.as_array().unwrap().last().unwrap()["id"];
        assert!(
            newest.as_u64().unwrap() >= latest,
            "{latest} is lost: {listed:#}"
        );
        latest = newest.as_u64().unwrap();
        up = start();
        load.ask(&[up.http]);
    }
    load.wait(SOME);
    load.finish().check(up.http);
}
