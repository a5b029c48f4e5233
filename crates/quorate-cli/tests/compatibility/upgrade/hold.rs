//! An upgrade with a hold, the downgrade that the hold allows, and the default quota in a released
//! group.

use quorate_tests::{Request, Up, World, eventually, settles};

use super::{PEERS, assert_one_digest, make_leader, start, start_with};
use crate::compatibility::{
    for_each_release,
    program::{Program, succeed},
};

/// Restarts each peer with `program`, makes it lead, and writes a key through it.
fn roll(world: &World, peers: &mut [Up], program: &Program, more: &[&str], round: &str) {
    for (nth, peer) in peers.iter_mut().enumerate() {
        assert!(peer.stop("TERM").0.success());
        *peer = start_with(world, program, nth, more);
        peer.wait_ready();
        make_leader(peer);
        succeed(peer, &Request::put(format!("/v1/kv/{round}{nth}"), "v"));
    }
    assert_one_digest(peers);
}

#[test]
#[ignore = "slow"]
fn a_held_group_goes_back_to_the_release_and_upgrades_once_the_hold_is_lifted() {
    match Program::released() {
        Some(old) => hold_and_lift(&old.version, &[]),
        // Without a release, this build imitates one by holding its machine version.
        None => for_each_release(["0.1.0", "0.1.2", "0.1.3", "0.1.4", "0.1.5"], |release| {
            hold_and_lift(release, &["--hold-upgrade", release]);
        }),
    }
}

/// `as_old` are the options of the old program.
fn hold_and_lift(release: &str, as_old: &[&str]) {
    let (world, old, new) = (
        World::new(),
        Program::upgraded_from(),
        Program::this_build(),
    );
    let held_version = match release {
        "0.1.0" => 1,
        "0.1.1" => 2,
        "0.1.2" => 3,
        "0.1.3" => 4,
        "0.1.4" => 5,
        _ => 6,
    };
    let mut peers = Vec::from_iter((0..PEERS).map(|nth| start_with(&world, &old, nth, as_old)));
    peers.iter().for_each(Up::wait_ready);
    succeed(&peers[0], &Request::put("/v1/kv/first", "v"));

    let hold = ["--hold-upgrade", release, "--compare-digests", "100ms"];
    roll(&world, &mut peers, &new, &hold, "held");
    roll(&world, &mut peers, &new, &hold[2..], "remembered");
    for status in peers.iter().map(Up::status) {
        assert_eq!(status["version"], held_version, "{status}");
        assert!(status["upgrade_hold"].is_string(), "{status}");
        let is_compared = status["digests_compared"].is_object();
        assert!(held_version >= 3 || !is_compared, "{status}");
    }
    if held_version >= 3 {
        // The held release has both features, so the hold does not turn them off.
        eventually("the digests are compared", || {
            succeed(&peers[0], &Request::put("/v1/kv/changing", "v"));
            peers[0].status()["digests_compared"].as_object().map(drop)
        });
        let close = ["access", "close", "--http", &peers[0].http.to_string()];
        settles("admission closes", || new.run(&world, &close).success());
    }
    let with_ttl = Request::put("/v1/kv/session?ttl=1h", "v");
    if held_version == 1 {
        let refused = with_ttl.send(peers[0].http).unwrap();
        assert_eq!(refused.error(409), "upgrade_required");
        let hint = refused.json()["hint"].to_string();
        assert!(hint.contains("--hold-upgrade none"), "{hint}");
    }

    roll(&world, &mut peers, &old, as_old, "back");
    let lift = ["--hold-upgrade", "none", "--compare-digests", "100ms"];
    roll(&world, &mut peers, &new, &lift, "lifted");
    succeed(&peers[0], &with_ttl);
    for key in ["first", "held0", "remembered1", "back2", "lifted0"] {
        succeed(&peers[1], &Request::get(format!("/v1/kv/{key}")));
    }
    let status = eventually("the digests are compared", || {
        Some(peers[0].status()).filter(|it| it["digests_compared"].is_object())
    });
    assert!(status["digest_mismatch"].is_null(), "{status}");
}

#[test]
#[ignore = "slow"]
fn the_member_for_which_an_upgrade_waits_is_named() {
    let (world, new) = (World::new(), Program::this_build());
    // Release 0.1.5 has the newest machine version, so no upgrade waits for it.
    let old = match Program::released().filter(|release| release.version != "0.1.5") {
        Some(released) => released.up(&world, &["--memory"]),
        None => new.up(&world, &["--memory", "--hold-upgrade=0.1.3"]),
    };
    old.wait_ready();
    let others = [(); 2].map(|()| new.up(&world, &["--memory", "--bootstrap=join"]));
    others.iter().for_each(Up::wait_ready);
    let line = format!("OUTDATED {}", &old.status()["peer"].as_str().unwrap()[..10]);
    let members = ["members", "--http", &others[0].http.to_string()];
    settles(&line, || {
        let output = world.run(&members).out;
        let is_named = output.contains(&line) && output.matches("OUTDATED").count() == 1;
        is_named.then_some(()).ok_or(output)
    });
}

#[test]
#[ignore = "slow"]
fn voters_are_swapped_under_a_hold_of_a_release_that_swaps_them() {
    let (world, new) = (World::new(), Program::this_build());
    let start = |zone, bootstrap| {
        let options = ["--memory", "--voters=3", "--hold-upgrade=0.1.3"];
        // A swap waits until no voter misses two heartbeats, which at 50 ms a busy machine does.
        let more = ["--profile=wan", zone, bootstrap];
        new.up(&world, &[options, more].concat())
    };
    let first = [(); PEERS].map(|()| start("--zone=a", "--expect=3"));
    first.iter().for_each(Up::wait_ready);
    let other = start("--zone=b", "--bootstrap=join");
    settles("the other zone has a voter", || {
        let status = other.status();
        let voters = status["voters"].as_array();
        let votes = voters.is_some_and(|voters| voters.contains(&status["peer"]));
        votes.then_some(()).ok_or(status.to_string())
    });
}

#[test]
#[ignore = "slow"]
fn the_default_quota_is_enforced_only_in_a_group_that_was_created_with_quotas() {
    let (world, old, new) = (
        World::new(),
        Program::upgraded_from(),
        Program::this_build(),
    );
    let mut peers = Vec::from_iter((0..PEERS).map(|nth| start(&world, &old, nth)));
    peers.iter().for_each(Up::wait_ready);
    roll(&world, &mut peers, &new, &[], "upgraded");
    let status = peers[0].status();
    assert!(status["max_state_bytes"].is_u64(), "{status}");
    assert_eq!(status["enforces_quota"], !old.is_before_0_1_2());

    assert!(peers[1].stop("TERM").0.success());
    peers[1] = start_with(&world, &new, 1, &["--max-state-bytes", "1TB"]);
    eventually("a limit is enforced", || {
        (peers[0].status()["enforces_quota"] == true).then_some(())
    });
}
