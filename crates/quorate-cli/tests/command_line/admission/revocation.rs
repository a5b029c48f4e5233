//! Revocation and rotation while the leader changes or members are cut off.

use quorate_tests::World;

use super::{
    access, announced, closed_group, holds, invite, make_leader, start, succeed, wait_refused,
    wait_up_to_date,
};

#[test]
#[ignore = "slow"]
fn a_revoked_leader_is_replaced_and_gets_no_later_write() {
    let world = World::new();
    let [a, b, c] = closed_group(&world, ["a", "b", "c"]);
    make_leader(&world, &a);
    succeed(&world, &b, &["member", "revoke", &announced(&a, "peer")]);
    wait_up_to_date(&world, &b);
    succeed(&world, &c, &["put", "k", "written-afterwards"]);
    wait_refused(&a);
    assert!(holds(&world, "b", "written-afterwards"));
    assert!(!holds(&world, "a", "written-afterwards"));
}

#[test]
#[ignore = "slow"]
fn a_member_that_was_cut_off_with_the_revoked_peer_drops_it_on_its_return() {
    let world = World::new();
    let [a, _b, _c, late, revoked] = closed_group(&world, ["a", "b", "c", "late", "revoked"]);
    make_leader(&world, &a);
    let (late_id, revoked_id) = (announced(&late, "peer"), announced(&revoked, "peer"));
    late.signal("STOP");
    revoked.signal("STOP");
    let report = succeed(&world, &a, &["member", "revoke", &revoked_id]).out;
    let unreached = report.lines().find(|it| it.contains("not yet reached"));
    assert!(unreached.unwrap().contains(&late_id[..10]), "{report}");
    succeed(&world, &a, &["put", "k", "written-afterwards"]);

    revoked.signal("CONT");
    late.signal("CONT");
    wait_up_to_date(&world, &a);
    let read = succeed(&world, &late, &["get", "k"]);
    assert_eq!(read.out, "written-afterwards");
    late.wait_line(|line| line.contains("refused peer") && line.contains(&revoked_id[..10]));
    wait_refused(&revoked);
    assert!(!holds(&world, "revoked", "written-afterwards"));
}

#[test]
#[ignore = "slow"]
fn a_member_that_missed_a_rotation_follows_a_leader_that_it_has_never_seen() {
    let world = World::new();
    let [a, _b, mut away] = closed_group(&world, ["a", "b", "away"]);
    wait_up_to_date(&world, &a);
    assert!(away.stop("TERM").0.success());
    succeed(&world, &a, &["secret", "rotate"]);
    let new = start(&world, "new", &["--invite", &invite(&world, &a, &[])]);
    succeed(&world, &a, &["member", "promote", "new"]);
    make_leader(&world, &new);
    succeed(&world, &new, &["put", "k", "v"]);

    let away = start(&world, "away", &[]);
    assert_eq!(succeed(&world, &away, &["get", "k"]).out, "v");
    wait_up_to_date(&world, &new);
    assert_eq!(access(&world, &away)["has_secret"], true);
}

quorate_tests::also_against_booking!(a_revoked_leader_is_replaced_and_gets_no_later_write,);
