//! Access control between two versions. Releases before 0.1.2 delay it, and are then refused.

use quorate_tests::{Request, Up, World, settles};

use super::{PEERS, assert_one_digest, make_leader, start_with};
use crate::compatibility::program::{Program, succeed};

#[test]
#[ignore = "slow"]
fn access_control_waits_for_the_last_released_member_and_then_refuses_the_release() {
    let (world, old, new) = (
        World::new(),
        Program::upgraded_from(),
        Program::this_build(),
    );
    // Without a release, this build imitates one by holding its machine version.
    let as_old: &[&str] = match Program::released() {
        Some(_) if !old.is_before_0_1_2() => return,
        Some(_) => &[],
        None => &["--hold-upgrade", "0.1.1"],
    };
    let mut peers = Vec::from_iter((0..PEERS).map(|nth| start_with(&world, &old, nth, as_old)));
    peers.iter().for_each(Up::wait_ready);
    let upgrade = |peer: &mut Up, nth| {
        assert!(peer.stop("TERM").0.success());
        *peer = start_with(&world, &new, nth, &["--hold-upgrade", "none"]);
        peer.wait_ready();
    };
    upgrade(&mut peers[0], 0);
    upgrade(&mut peers[1], 1);
    let id = |peer: &Up| peer.status()["peer"].as_str().unwrap()[..10].to_owned();
    let http = peers[0].http.to_string();
    let ask = |words: &[&str]| new.run(&world, &[words, &["--http", &http]].concat());
    for leader in [&peers[0], &peers[2]] {
        make_leader(leader);
        for change in [
            &["access", "close"][..],
            &["token", "create", "t", "--admin"],
        ] {
            settles("the refusal names only the released member", || {
                let ran = ask(change);
                assert_ne!(ran.code, Some(0));
                let named = peers.iter().map(|it| ran.err.contains(&id(it)));
                let is_exact = named.eq([false, false, true]);
                is_exact.then_some(()).ok_or(ran.err)
            });
        }
        for peer in &peers {
            succeed(peer, &Request::put("/v1/kv/mixed", "v"));
        }
    }
    assert_one_digest(&peers);

    upgrade(&mut peers[2], 2);
    settles("admission closes", || ask(&["access", "close"]).success());
    let late = old.up(&world, &["--memory", "--form", "join"]);
    let late_id = id(&late);
    peers[0].wait_line(|line| line.contains(&late_id));
    assert!(late.status()["genesis"].is_null());
    succeed(&peers[0], &Request::put("/v1/kv/closed", "v"));
}

#[test]
#[ignore = "slow"]
fn each_version_accepts_the_invitations_and_connection_strings_of_the_other() {
    let (old, new) = (Program::upgraded_from(), Program::this_build());
    if old.is_before_0_1_2() {
        return;
    }
    // A new group could start at a machine version that the released guest lacks.
    let released = Program::released().map(|release| release.version);
    let hold = released.as_deref().unwrap_or("0.1.2");
    for (host, guest, hold) in [(&old, &new, "none"), (&new, &old, hold)] {
        let (home, away) = (World::new(), World::new());
        let options = [
            "--data-dir=member",
            "--bootstrap=alone",
            "--hold-upgrade",
            hold,
        ];
        let member = host.up(&home, &options);
        succeed(&member, &Request::put("/v1/kv/k", "v"));
        let options = ["--timeout-ms=30s", "--http", &member.http.to_string()];
        let ask = |words: &[&str]| {
            let ran = host.run(&home, &[words, &options].concat());
            ran.code(0).out.trim().to_owned()
        };
        ask(&["access", "close"]);
        let invitation = ask(&["invite"]);
        let invited = guest.up(&away, &["--data-dir=guest", "--invite", &invitation]);
        invited.wait_ready();
        ask(&["secret", "rotate"]);

        let string = ask(&["token", "create", "t", "--read=k", "--connection-string"]);
        let get = ["get", "k", "--timeout-ms=30s", "--connect", &string];
        assert_eq!(guest.run(&away, &get).code(0).out.trim_end(), "v");
    }
}
