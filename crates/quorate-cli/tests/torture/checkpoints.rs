//! A peer that writes checkpoints all the time and is killed at any moment: each on its list is
//! whole, none that was there before is gone too early, and the next start goes on from one.

use std::panic::resume_unwind;

use crate::{
    SOME, WRITERS,
    common::{Request, World, dice::Dice, eventually},
    load::Load,
};

/// Peers, each with a directory of its own, that are killed side by side.
const PEERS: usize = 4;

/// How often each is killed.
const KILLS: usize = 25;

#[test]
fn every_checkpoint_is_whole_whenever_its_writer_is_killed() {
    let mut dice = Dice::thrown();
    let peers = [(); PEERS].map(|()| {
        let mut dice = Dice::of(&mut dice);
        std::thread::spawn(move || kill_over_and_over(&mut dice))
    });
    for peer in peers {
        peer.join().unwrap_or_else(|wrong| resume_unwind(wrong));
    }
}

/// Kills a peer at some moment, in every other life only after it has written a checkpoint.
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
    for life in 0..KILLS {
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
