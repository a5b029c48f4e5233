//! Transactions, TTLs, leases, locks and elections during a rolling upgrade.

use quorate_tests::{Request, Up, World, eventually, finish};
use serde_json::{Value, json};

use crate::compatibility::program::{Program, succeed};

use super::{PEERS, assert_one_digest, make_leader, start};

#[test]
#[ignore = "slow"]
fn leases_and_locks_survive_a_rolling_upgrade() {
    let (world, old, new) = (
        World::new(),
        Program::upgraded_from(),
        Program::this_build(),
    );
    if old.is_first_release() {
        return;
    }
    let mut peers: Vec<Up> = (0..PEERS).map(|nth| start(&world, &old, nth)).collect();
    let [holder, waiter] = [(); 2].map(|()| {
        let granted = post(&peers[0], "/v1/leases?ttl=1h");
        granted["lease"].as_str().unwrap().to_owned()
    });
    let leased = Request::put(format!("/v1/kv/leased?lease={holder}"), "v");
    succeed(&peers[1], &leased);
    let queues = ["/v1/locks/deploy", "/v1/elections/scheduler"];
    let acquire = |peer: &Up, lease: &str| {
        queues.map(|queue| post(peer, &format!("{queue}?lease={lease}&wait=1ms")))
    };
    let held = acquire(&peers[1], &holder);
    assert!(
        acquire(&peers[2], &waiter)
            .iter()
            .all(|it| it["ahead"] == 1)
    );

    for nth in 0..PEERS {
        assert!(peers[nth].stop("TERM").0.success());
        peers[nth] = start(&world, &new, nth);
        peers[nth].wait_ready();
        // Each version leads the other one, and serves the command of the other one.
        let (first, last) = (&peers[0], &peers[PEERS - 1]);
        for (leader, follower, client) in [(first, last, &new), (last, first, &old)] {
            make_leader(leader);
            post(follower, &format!("/v1/leases/{holder}/keep-alive"));
            assert_eq!(acquire(follower, &holder), held);
            use_as_client(&world, client, follower, &held[0]["token"]);
        }
    }

    succeed(&peers[0], &Request::delete(format!("/v1/leases/{holder}")));
    wait_removed(&peers[1], "leased");
    let token = |it: &Value| it["token"].as_str().unwrap().parse::<u128>().unwrap();
    for (next, previous) in acquire(&peers[2], &waiter).iter().zip(&held) {
        assert!(next["acquired"] == true && token(next) > token(previous));
    }
    succeed(&peers[0], &Request::delete(format!("/v1/leases/{waiter}")));
    assert_one_digest(&peers);
}

#[test]
#[ignore = "slow"]
fn a_mixed_group_applies_transactions_and_expiries_alike() {
    let (world, old, new) = (
        World::new(),
        Program::upgraded_from(),
        Program::this_build(),
    );
    if old.is_first_release() {
        return;
    }
    let peers = [(&old, 0), (&new, 1), (&old, 2)].map(|(it, nth)| start(&world, it, nth));
    for (leader, follower) in [(&peers[0], &peers[1]), (&peers[1], &peers[0])] {
        leader.wait_ready();
        make_leader(leader);
        let lease = post(follower, "/v1/leases?ttl=1h")["lease"].clone();
        let transaction = json!({ "then": [
            { "op": "put", "key": "cart/1", "value": "v" },
            { "op": "delete", "prefix": "cart/" },
            { "op": "put", "key": "brief", "value": "v", "ttl": "100ms" },
            { "op": "put", "key": "leased", "value": "v", "lease": lease },
            { "op": "put", "key": "kept", "value": "v" },
        ]});
        succeed(follower, &Request::post("/v1/txn", &transaction));
        let lease = lease.as_str().unwrap();
        post(follower, &format!("/v1/locks/deploy?lease={lease}"));
        wait_removed(follower, "brief");
        succeed(follower, &Request::delete(format!("/v1/leases/{lease}")));
        wait_removed(follower, "leased");
        assert_one_digest(&peers);
    }
}

/// Runs a fenced transaction, takes a lock and lists what is held, with the command `client`.
fn use_as_client(world: &World, client: &Program, peer: &Up, token: &Value) {
    let run = |words: &[&str]| {
        let options = [&words[..1], &["--timeout-ms=30s"], &words[1..]].concat();
        let mut command = client.command(world, &options);
        command.env("QUORATE_HTTP", peer.http.to_string());
        finish(command, b"").code(0).out
    };
    let fenced = json!({
        "if": [{ "lock": "deploy", "token": token }, { "key": "leased", "exists": true }],
        "then": [{ "op": "put", "key": "fenced", "value": "v", "ttl": "100ms" }],
    });
    let result = run(&["txn", "--json", &world.secret("txn", &fenced.to_string())]);
    assert!(result.contains("\"succeeded\":true"), "{result}");
    wait_removed(peer, "fenced");
    assert_eq!(run(&["lock", "other", "--", "echo", "ran"]), "ran\n");
    assert!(run(&["lock", "--list"]).contains("deploy"));
}

fn post(peer: &Up, path: &str) -> Value {
    succeed(peer, &Request::new("POST", path)).json()
}

fn wait_removed(peer: &Up, key: &str) {
    eventually("the key expires", || {
        let response = Request::get(format!("/v1/kv/{key}")).send(peer.http)?;
        (response.status == 404).then_some(())
    });
}
