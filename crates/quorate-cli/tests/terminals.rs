//! Three `quorate up` processes form one group, whatever their start order, delays and crashes.
//! Each round has its own home and runtime directory.

use std::{collections::BTreeSet, time::Duration};

use quorate_tests::{Dice, Request, Up, World, pause, rounds, settles};
use serde_json::Value;

/// The longest delay between two starts. It exceeds a peer's wait before it bootstraps.
const PAUSE: Duration = Duration::from_millis(900);

/// The order in which a round starts its peers.
#[derive(Clone, Copy, Debug)]
enum Start {
    /// One after the other, with random delays.
    Apart,
    /// All at once.
    Together,
    /// Two at once, and the third after a random delay.
    Pair,
    /// The first peer is killed before it can bootstrap, and another replaces it.
    FirstKilled,
}

#[test]
#[ignore = "slow"]
fn three_terminals_make_one_group_however_they_are_started() {
    let mut dice = Dice::from_env();
    for round in 0..rounds(4, 10) {
        let start = match round % 5 {
            0 => Start::Together,
            1 => Start::Pair,
            2 => Start::FirstKilled,
            _ => Start::Apart,
        };
        let world = World::new();
        let mut peers = begin(&world, start, &mut dice);
        dice.shuffle(&mut peers);
        one_group(&mut peers, round, start);
        one_value(&world, &peers, round);
        for peer in &peers {
            peer.signal("INT");
        }
        for peer in &mut peers {
            let status = peer.wait_end();
            assert_eq!(status.code(), Some(0), "round {round}: {status}");
        }
    }
}

/// Starts three peers, without waiting until they are ready.
fn begin(world: &World, start: Start, dice: &mut Dice) -> Vec<Up> {
    let one = || Up::spawn(world.command(&["up"]));
    match start {
        Start::Together => vec![one(), one(), one()],
        Start::Pair => {
            let mut peers = vec![one(), one()];
            pause(dice.time(PAUSE));
            peers.insert(dice.below(3), one());
            peers
        }
        Start::Apart => (0..3)
            .map(|at| {
                if at > 0 {
                    pause(dice.time(PAUSE));
                }
                one()
            })
            .collect(),
        Start::FirstKilled => {
            let mut first = one();
            let lives = dice.time(Duration::from_millis(450));
            let others_wait = dice.time(PAUSE);
            if others_wait < lives {
                pause(others_wait);
                let second = one();
                pause(lives - others_wait);
                first.kill();
                vec![second, one(), one()]
            } else {
                pause(lives);
                first.kill();
                vec![one(), one(), one()]
            }
        }
    }
}

/// Waits until all peers are voters of one group that has a leader.
fn one_group(peers: &mut [Up], round: usize, start: Start) {
    for peer in peers.iter_mut() {
        peer.wait_address();
    }
    let what = format!("round {round}, {start:?}: one leader, and all are voters");
    let all = settles(&what, || {
        let all: Vec<Value> = peers.iter().map(Up::status).collect();
        let leads = all
            .iter()
            .filter(|status| status["role"] == "leader")
            .count();
        let counts = |status: &Value| status["voters"].as_array().map(Vec::len) == Some(3);
        let whole = leads == 1 && all.iter().all(counts) && each(&all, "leader").len() == 1;
        if whole {
            Ok(all)
        } else {
            Err(format!("{all:#?}"))
        }
    });
    assert_eq!(
        each(&all, "genesis").len(),
        1,
        "round {round}: more than one group"
    );
    assert_eq!(each(&all, "peer").len(), 3, "round {round}: two are one");
    let voters: Vec<&str> = all[0]["voters"]
        .as_array()
        .unwrap()
        .iter()
        .map(text)
        .collect();
    for status in &all {
        assert!(
            voters.contains(&text(&status["peer"])),
            "round {round}: {all:#?}"
        );
    }
}

/// Returns the distinct values of a field.
fn each<'a>(all: &'a [Value], field: &str) -> BTreeSet<&'a str> {
    all.iter().map(|status| text(&status[field])).collect()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Writes a value with the command, and reads it back through every peer.
fn one_value(world: &World, peers: &[Up], round: usize) {
    world.run(&["put", "hello", "world"]).code(0);
    let got = world.run(&["get", "hello"]).code(0);
    assert_eq!(got.out, "world", "round {round}");
    for peer in peers {
        let got = Request::get("/v1/kv/hello").send(peer.http).unwrap();
        assert_eq!(got.status, 200, "round {round}: {got:?}");
        assert_eq!(got.body, b"world", "round {round}");
        let named = peer.http.to_string();
        let got = world.run(&["get", "hello", "--http", &named]).code(0);
        assert_eq!(got.out, "world", "round {round}");
    }
}
