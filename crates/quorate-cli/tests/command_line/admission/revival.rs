//! The tokens, peers and invitations that `restore` and `recover` make valid again.

use quorate_tests::{Up, World, settles};
use serde_json::Value;

use super::{access, announced, ask, dir, invite, start, succeed};

/// Writes `value`, waits until the backup has it, and returns an index that includes it.
fn back_up(world: &World, peer: &Up, value: &str) -> String {
    let put = succeed(world, peer, &["put", "k", value, "--json"]).json();
    let written = put["cursor"].as_str().unwrap().rsplit('/').next().unwrap();
    // The backup's status may be older than the write, and then shows no lag either.
    let written: u64 = written.parse().unwrap();
    let status = || succeed(world, peer, &["status", "--json"]).json();
    settles("the backup has the write", || {
        let backup = &status()["backup"];
        let index = backup["restorable_index"].as_u64();
        let index = index.filter(|it| *it >= written && backup["lag_entries"] == 0);
        index.map(|it| it.to_string()).ok_or(backup.to_string())
    })
}

fn token_names(report: &Value) -> Vec<&str> {
    let tokens = report["access"]["tokens"].as_array().unwrap().iter();
    tokens.map(|it| it.as_str().unwrap()).collect()
}

#[test]
#[ignore = "slow"]
fn backups_from_before_and_after_a_rotation_restore_and_name_what_they_revive() {
    let world = World::new();
    let store = dir(&world, "store");
    let options = [
        "--bootstrap=alone",
        "--backup-max-lag=50ms",
        "--backup",
        &store,
    ];
    let peer = start(&world, "a", &options);
    succeed(&world, &peer, &["access", "close"]);
    for name in ["kept", "leaked"] {
        ask(&world, &peer, &["token", "create", name, "--admin"]).code(0);
    }
    invite(&world, &peer, &["--reusable"]);
    let before = back_up(&world, &peer, "before");
    succeed(&world, &peer, &["token", "revoke", "leaked"]);
    succeed(&world, &peer, &["secret", "rotate"]);
    let after = back_up(&world, &peer, "after");
    let invitation = access(&world, &peer)["invitations"][0]["id"].clone();
    let id = announced(&peer, "peer");
    drop(peer);

    let points = [
        ("before", before, &["kept", "leaked"][..]),
        ("after", after, &["kept"]),
    ];
    for (name, index, tokens) in points {
        let restore = ["restore", &store, "--network", name, "--to-index", &index];
        let plan = world.run(&[&restore[..], &["--dry-run", "--json"]].concat());
        let plan = plan.code(0).json();
        assert_eq!(token_names(&plan), tokens);
        assert_eq!(plan["access"]["peers"][0], id);
        assert_eq!(plan["access"]["invitations"][0], invitation);
        let done = world.run(&[&restore[..], &["--data-dir", &dir(&world, name)]].concat());
        let done = done.code(0).out;
        assert!(
            done.contains(&tokens.join(", ")) && done.contains(&id[..10]),
            "{done}"
        );
        assert!(done.contains("quorate secret rotate"), "{done}");

        let restored = start(&world, name, &[]);
        assert_eq!(succeed(&world, &restored, &["get", "k"]).out, name);
        succeed(&world, &restored, &["secret", "rotate"]);
        let invitation = invite(&world, &restored, &[]);
        world.up(&["--invite", &invitation]).wait_ready();
    }

    let recover = ["recover", &dir(&world, "a")];
    let plan = world.run(&recover).code(2).out;
    assert!(plan.contains("kept") && !plan.contains("leaked"), "{plan}");
    let done = world.run(&[&recover[..], &["--accept-data-loss", "--json"]].concat());
    assert_eq!(token_names(&done.code(0).json()), ["kept"]);
    let recovered = start(&world, "a", &[]);
    assert_eq!(access(&world, &recovered)["closed"], true);
}

#[test]
fn a_restore_says_that_it_reopens_admission_and_anonymous_access() {
    let world = World::new();
    let store = format!("--backup={}", dir(&world, "store"));
    let options = ["--bootstrap=alone", "--backup-max-lag=50ms", &store];
    let peer = start(&world, "a", &options);
    let open = back_up(&world, &peer, "open");
    succeed(&world, &peer, &["access", "close"]);
    ask(&world, &peer, &["token", "create", "ci", "--admin"]).code(0);
    succeed(&world, &peer, &["token", "revoke", "ci"]);
    let closed = back_up(&world, &peer, "closed");
    for (index, is_open) in [(open, true), (closed, false)] {
        let store = dir(&world, "store");
        let plan = world.run(&["restore", &store, "--to-index", &index, "--dry-run"]);
        let plan = plan.code(0).out;
        let says = ["admission is open", "anonymous"].map(|it| plan.contains(it));
        assert_eq!(says, [is_open; 2], "{plan}");
    }
}
