//! The home directory of a user who ran three peers with `quorate up` and killed them.
//!
//! The fixture has the default layout: the network's key file and three data directories, each with
//! two checkpoints and a log tail. Its record also has a ticket and an idempotent request.

use std::collections::{BTreeMap, BTreeSet};

use quorate::{Address, Ticket};
use quorate_tests::{Request, Response, Up, World, eventually};
use serde_json::{Value, json};

use crate::compatibility::{fixture, for_each_release, program::Program};

const FIXTURE: &str = "command";
const PEERS: usize = 3;
/// The number of write rounds in a fixture. A checkpoint follows each round but the last.
const ROUNDS: usize = 3;

/// The value of every key that was written, by its path segment. A deleted key has none.
type Contents = BTreeMap<String, Option<String>>;

#[test]
#[ignore = "slow"]
fn data_written_by_released_commands_opens_and_takes_writes() {
    for_each_release(fixture::archives(FIXTURE, "0.1.0"), |archive| {
        let world = World::new();
        fixture::unpack(&archive, &world.home());
        read_back_and_write(&world);
    });
}

#[test]
#[ignore = "slow"]
fn new_requests_name_the_member_that_holds_back_the_upgrade() {
    let world = World::new();
    fixture::unpack(&fixture::archives(FIXTURE, "0.1.0")[0], &world.home());
    let peers = [start(&world, &[]), start(&world, &[])];
    peers[0].wait_ready();
    let running = peers.each_ref().map(|peer| peer.status()["peer"].clone());
    let all = fixture::expected(&world.home())["peers"].clone();
    let missing = all
        .as_array()
        .unwrap()
        .iter()
        .find(|it| !running.contains(it));
    let missing = &missing.unwrap().as_str().unwrap()[..10];
    let run =
        |words: &[&str]| world.run(&[&words[..1], &["--network", "fixture"], &words[1..]].concat());
    for words in [
        &["put", "k", "v", "--ttl", "1h"][..],
        &["lock", "l", "--", "echo", "ran"],
    ] {
        run(words).fails(1, missing, "the group upgrades by itself");
    }
    run(&["get", "k"]).code(3);
    let (get, put) = (
        Request::get("/v1/kv/once"),
        Request::put("/v1/kv/once", "2"),
    );
    assert_eq!(
        send(&peers[0], &put.clone().header("If-Match", "*")).header("etag"),
        None
    );
    assert_eq!(send(&peers[0], &get).header("etag"), None);

    let _last = start(&world, &[]);
    let tag = eventually("the group upgrades", || {
        send(&peers[0], &get).header("etag").map(str::to_owned)
    });
    let put = put.header("If-Match", &tag);
    send(&peers[0], &put);
    put.send(peers[0].http).unwrap().error(412);
}

/// This test is also the generator of the fixture.
#[test]
#[ignore = "slow"]
fn data_written_by_this_command_opens_and_takes_writes() {
    let (world, writer) = (World::new(), Program::old());
    // The first peer bootstraps alone, so that the log has membership changes.
    let mut peers = vec![start_as(&writer, &world, &["--bootstrap", "alone"])];
    peers.extend((1..PEERS).map(|_| start_as(&writer, &world, &["--bootstrap", "join"])));
    eventually("all peers vote", || {
        let voters = |peer: &Up| peer.status()["voters"].as_array().map(Vec::len);
        let all_vote = peers.iter().all(|peer| voters(peer) == Some(PEERS));
        all_vote.then_some(())
    });
    let client = send(&peers[0], &Request::new("POST", "/v1/clients")).json();
    let request = format!("{}/1", client["client"].as_str().unwrap());
    let answer = send(&peers[0], &idempotent_put(&request)).json();
    let mut contents = Contents::from([("once".to_owned(), Some("1".to_owned()))]);
    for round in 0..ROUNDS {
        write(&peers, round, &mut contents);
        for peer in &peers {
            assert_holds(peer, &contents);
            if round + 1 < ROUNDS {
                send(peer, &Request::new("POST", "/v1/checkpoint"));
            }
        }
    }
    let expected = json!({
        "peers": ids(&peers),
        "ticket": announced(&peers[0])["ticket"],
        "request": request,
        "answer": answer,
        "contents": contents,
    });
    // Dropping a peer kills it.
    drop(peers);
    fixture::record(&writer, FIXTURE, &world.home(), &expected);
    read_back_and_write(&world);
}

/// Restarts the group, compares it with its record, writes to it, and restarts it once more.
fn read_back_and_write(world: &World) {
    let expected = fixture::expected(&world.home());
    let mut contents: Contents = serde_json::from_value(expected["contents"].clone()).unwrap();
    verify_directories(world);
    let peers = restart(world);
    assert_eq!(json!(ids(&peers)), expected["peers"]);
    for peer in &peers {
        assert_holds(peer, &contents);
        let status = send(peer, &Request::get("/v1/checkpoint_status")).json();
        assert_eq!(status["started_from"]["skipped"], json!([]), "{status}");
    }
    // The client table survived: a repeated request gets its first answer.
    let repeat = idempotent_put(expected["request"].as_str().unwrap());
    assert_eq!(send(&peers[1], &repeat).json(), expected["answer"]);

    write(&peers, ROUNDS, &mut contents);
    send(&peers[0], &Request::new("POST", "/v1/checkpoint"));
    write(&peers, ROUNDS + 1, &mut contents);
    drop(peers);
    verify_directories(world);
    let peers = restart(world);
    for peer in &peers {
        assert_holds(peer, &contents);
    }

    // A new peer of the same user gets in with the key file, and another user's with the ticket.
    let with_key_file = start(world, &["--bootstrap", "join"]);
    assert_holds(&with_key_file, &contents);
    let ticket = redirect(expected["ticket"].as_str().unwrap(), &peers);
    let elsewhere = World::new();
    assert_holds(&start(&elsewhere, &["--peer", &ticket]), &contents);
}

/// Starts a peer in the first free default directory.
fn start(world: &World, options: &[&str]) -> Up {
    start_as(&Program::this_build(), world, options)
}

fn start_as(program: &Program, world: &World, options: &[&str]) -> Up {
    let up = "--network fixture --checkpoint manual --json".split(' ');
    let arguments: Vec<&str> = up.chain(options.iter().copied()).collect();
    program.up(world, &arguments)
}

fn restart(world: &World) -> Vec<Up> {
    (0..PEERS).map(|_| start(world, &[])).collect()
}

/// Checks every byte of the logs and checkpoints with the offline commands.
fn verify_directories(world: &World) {
    for number in 1..=PEERS {
        let below = format!(".local/share/quorate/fixture/kv/{number}");
        let directory = world.home().join(below);
        let directory = directory.to_str().unwrap();
        world.run(&["log", "verify", directory]).code(0);
        let deep = ["checkpoint", "verify", "--deep", directory];
        world.run(&deep).code(0);
    }
}

/// Returns the object that `up --json` printed.
fn announced(peer: &Up) -> Value {
    serde_json::from_str(&peer.wait_line(|line| line.starts_with('{'))).unwrap()
}

fn ids(peers: &[Up]) -> BTreeSet<String> {
    let id = |peer| announced(peer)["peer"].as_str().unwrap().to_owned();
    peers.iter().map(id).collect()
}

/// Replaces the addresses in a stored ticket with those that its peer listens on now.
fn redirect(stored: &str, peers: &[Up]) -> String {
    let mut ticket: Ticket = stored.parse().unwrap();
    assert!(matches!(ticket.addresses[..], [Address::Ip(_)]));
    let current = |peer| announced(peer)["ticket"].as_str().unwrap().parse().unwrap();
    let mut tickets = peers.iter().map(current);
    let same_peer = tickets.find(|now: &Ticket| now.peer == ticket.peer);
    ticket.addresses = same_peer.unwrap().addresses;
    ticket.to_string()
}

fn idempotent_put(request: &str) -> Request {
    Request::put("/v1/kv/once", "1").header("Quorate-Request", request)
}

/// Writes one round through all peers: puts, an overwrite, a delete and a compare-and-set.
fn write(peers: &[Up], round: usize, contents: &mut Contents) {
    let keys = (0..8).map(|number| format!("key-{round}-{number}"));
    let keys = keys.chain(["overwritten", "a%2Fb%00%FF"].map(str::to_owned));
    for (key, peer) in keys.zip(peers.iter().cycle()) {
        let value = format!("{key} in round {round}\r\n\u{20ac}");
        send(peer, &Request::put(format!("/v1/kv/{key}"), value.clone()));
        contents.insert(key, Some(value));
    }
    let deleted = format!("key-{}-3", round.saturating_sub(1));
    send(&peers[1], &Request::delete(format!("/v1/kv/{deleted}")));
    contents.insert(deleted, None);
    let lock = format!("lock-{round}");
    let take = json!({ "expect": null, "value": "YWRh" });
    let take = Request::post(format!("/v1/kv/{lock}/cas"), &take);
    send(&peers[2], &take);
    contents.insert(lock, Some("ada".to_owned()));
}

#[track_caller]
fn assert_holds(peer: &Up, contents: &Contents) {
    peer.wait_ready();
    for (key, value) in contents {
        let response = send(peer, &Request::get(format!("/v1/kv/{key}")));
        let found = (response.status == 200).then_some(&response.body[..]);
        assert_eq!(found, value.as_deref().map(str::as_bytes), "{key}");
    }
}

/// Sends a request that is safe to repeat until the answer is 200 or 404.
#[track_caller]
fn send(peer: &Up, request: &Request) -> Response {
    let response = eventually("the peer has a leader", || {
        let response = request.send(peer.http).unwrap();
        (![409, 503, 504].contains(&response.status)).then_some(response)
    });
    let body = String::from_utf8_lossy(&response.body);
    assert!([200, 404].contains(&response.status), "{body}");
    response
}
