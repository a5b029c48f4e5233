//! Tests of the stall reasons and their messages.

use std::sync::Arc;

use quorate_core::{Configuration, GroupId, Incarnation, Member};
use quorate_net::rendezvous::BootstrapGuard;

use super::*;
use crate::model::voting::could_leave;

fn member(number: u8) -> Member {
    Member {
        peer: PeerId([number; 32]),
        incarnation: Incarnation(1),
    }
}

fn seen(number: u8, link: LinkState, ended: Option<CloseCode>) -> PeerStatus {
    PeerStatus {
        peer: PeerId([number; 32]),
        link,
        since: Utc::now() - TimeDelta::seconds(30),
        ended,
        refused: None,
    }
}

/// Peer 1 in a group of the voters 1, 2 and 3.
fn status(peers: &[PeerStatus]) -> GroupStatus {
    let mut status = GroupStatus::new(PeerId([1; 32]), GroupId([9; 16]), Bootstrap::Join);
    status.genesis = Some(GenesisId([8; 16]));
    status.me = Some(member(1));
    status.configuration = Arc::new(Configuration::of_voters(vec![
        member(1),
        member(2),
        member(3),
    ]));
    status.peers = peers.into();
    status
}

fn said(status: &GroupStatus, seconds: i64) -> Option<String> {
    let since = Utc::now() - TimeDelta::seconds(seconds);
    let cause = StallReason::of(status)?;
    Some(Stall::new(cause, since, status).to_string())
}

#[test]
fn a_peer_whose_incarnation_ended_says_why_it_does_not_bootstrap() {
    let mut status = status(&[]);
    (status.genesis, status.succeeds) = (None, true);
    assert_said(
        &status,
        5,
        &["previous incarnation", "start the other members", "lost-*"],
    );
}

#[test]
fn a_bootstrap_guard_names_the_existing_directory_and_the_options() {
    let mut status = status(&[seen(2, GONE, None)]);
    (status.genesis, status.form) = (None, Bootstrap::Auto { locked: true });
    status.elsewhere = Some(BootstrapGuard {
        peer: PeerId([2; 32]),
        directory: "/data/shop-1".into(),
    });
    let ways = [
        "start that peer with this group",
        "remove the directory",
        "--bootstrap alone",
    ];
    let why = "waiting for 5 s for the peer with data directory /data/shop-1, which already holds";
    assert_said(&status, 5, &[&[why], &ways[..]].concat());
    // It may run, and have opened other groups only.
    status.peers = [seen(2, UP, None)].into();
    assert_said(&status, 5, &[why]);
}

#[track_caller]
fn assert_said(status: &GroupStatus, seconds: i64, words: &[&str]) {
    let said = said(status, seconds).expect("the group is stalled");
    for word in words {
        assert!(said.contains(word), "{word} is not in: {said}");
    }
}

const UP: LinkState = LinkState::Up;
const GONE: LinkState = LinkState::OutOfSight;

#[test]
fn a_group_with_a_leader_and_a_quorum_is_not_stalled() {
    let mut led = status(&[seen(2, UP, None), seen(3, GONE, None)]);
    led.leader = Some(member(2));
    assert_eq!(said(&led, 0), None);
    led.leader = Some(member(1));
    led.role = Role::Leader;
    assert_eq!(said(&led, 0), None);
}

#[test]
fn a_peer_without_a_group_reports_why_it_waits() {
    let mut alone = status(&[seen(2, GONE, None)]);
    alone.genesis = None;
    assert_said(
        &alone,
        12,
        &["waiting for peers: none discovered for 12 s; start another"],
    );
    alone.peers = [seen(2, UP, None), seen(3, LinkState::Down, None)].into();
    assert_said(
        &alone,
        150,
        &["no group found for 2 min, with 2 peers discovered"],
    );
    alone.awaits = Some(GenesisId([7; 16]));
    assert_said(
        &alone,
        5,
        &["bootstrapped twice; waiting for 5 s to join history 0707"],
    );
    alone.awaits = None;
    alone.form = Bootstrap::Expect(3);
    assert_said(
        &alone,
        1,
        &["waiting to bootstrap for 1 s: 2 of 3 peers are connected"],
    );
    alone.refused = Some((PeerId([3; 32]), CloseCode::WrongKey));
    assert_said(
        &alone,
        1,
        &["0303030303 was refused: ", CloseCode::WrongKey.reason()],
    );
    alone.refused = Some((PeerId([2; 32]), CloseCode::WrongKey));
    let said = said(&alone, 1).unwrap();
    assert!(!said.contains("refused"), "it was let in later: {said}");
}

#[test]
fn missing_voters_are_named_with_their_link_state() {
    let goodbye = seen(2, GONE, Some(CloseCode::Shutdown));
    let mut lost = status(&[goodbye, seen(3, LinkState::Down, None)]);
    let words = [
        "no quorum for 3 h: 2 of 3 voters missing",
        "(0202020202 stopped for 30 s, 0303030303 disconnected for 30 s)",
    ];
    assert_said(&lost, 3 * 3_600, &words);
    // A leader that has lost its followers says so before it steps down.
    lost.leader = Some(member(1));
    lost.role = Role::Leader;
    assert_said(&lost, 0, &["no quorum"]);
    lost.left = true;
    assert_said(
        &lost,
        4,
        &["this peer left the group 4 s ago; restart this peer"],
    );
    lost.left = false;
    lost.me = Some(member(4));
    lost.role = Role::Follower;
    lost.leader = None;
    lost.peer = PeerId([4; 32]);
    assert_said(&lost, 0, &["no quorum", "0202020202 stopped"]);
    lost.peers = [seen(2, UP, None), seen(3, UP, None)].into();
    assert_said(&lost, 0, &["has not admitted this peer"]);
    let mut with_learner = Configuration::clone(&lost.configuration);
    with_learner.learners = vec![member(4)];
    lost.configuration = Arc::new(with_learner);
    lost.peers = [seen(1, GONE, None), goodbye, seen(3, GONE, None)].into();
    assert_said(
        &lost,
        5,
        &["this peer is a learner and has reached none of 3 voters for 5 s"],
    );
}

#[test]
fn the_newest_voters_count_and_those_that_a_joint_change_removes_come_last() {
    let peers = [2, 3].map(|number| seen(number, UP, None));
    let mut status = status(
        &[
            &peers[..],
            &[4, 5, 6].map(|number| seen(number, GONE, None)),
        ]
        .concat(),
    );
    assert_said(&status, 9, &["no heartbeat from 0202020202"]);
    status.voting.newer = Some(Configuration {
        voters: vec![member(4)],
        outgoing: [4, 5, 6].map(member).into(),
        learners: Vec::new(),
    });
    let last = "1 of 1 voter missing (0404040404 unreachable for 30 s); start";
    assert_said(&status, 9, &[last, "last_known"]);
    status.genesis = None;
    assert_said(&status, 9, &["the group has no quorum (0404040404 unreach"]);
    status.genesis = Some(GenesisId([8; 16]));
    status.peers = [seen(4, UP, None), seen(5, GONE, None), seen(6, GONE, None)].into();
    assert_said(&status, 9, &["2 of 3 voters missing (0505050505"]);
}

#[test]
fn a_stop_waits_only_while_the_newest_voters_could_remove_the_peer() {
    let mut status = status(&[seen(2, UP, None), seen(3, UP, None)]);
    let now = Utc::now();
    status.stalled = Some((StallReason::NoLeader, now));
    assert!(could_leave(&status, now));
    assert!(!could_leave(&status, now + TimeDelta::seconds(6)));
    status.voting.newer = Some(Configuration::of_voters(vec![member(4)]));
    assert!(!could_leave(&status, now));
}

#[test]
fn a_peer_whose_program_is_too_old_says_which_version_it_lacks() {
    let mut status = status(&[seen(2, UP, None), seen(3, UP, None)]);
    status.version = 3;
    status.versions = Versions::new(1..=2).unwrap();
    let words = [
        "too old for 7 s",
        "at version 3, this program supports 1..=2",
    ];
    assert_said(&status, 7, &words);
    status.versions = Versions::new(4..=4).unwrap();
    assert_said(&status, 7, &["too new for 7 s", "upgrades once all"]);
}

#[test]
fn an_election_a_poisoning_and_a_close_have_distinct_messages() {
    let mut status = status(&[seen(2, UP, None), seen(3, GONE, None)]);
    assert_said(
        &status,
        0,
        &[
            "no leader for 0 s, and no heartbeat from 0202020202 (0303030303 unreachable",
            "election",
        ],
    );
    status.log_cut_short = true;
    assert_said(&status, 0, &["no leader", "election"]);
    status.configuration = Arc::new(Configuration {
        voters: vec![member(1)],
        ..Configuration::default()
    });
    assert_said(
        &status,
        3,
        &[
            "for 3 s: the end of the log is damaged",
            "start the other members",
        ],
    );
    status.poisoned = Some("two entries at one place");
    assert_said(
        &status,
        9,
        &[
            "stopped participating 9 s ago: two entries at one place",
            "restart this peer",
        ],
    );
    status.closed = true;
    assert_said(&status, 0, &["the network is closed on this peer"]);
}

#[test]
fn voters_that_are_linked_but_take_no_part_are_missing() {
    let mut status = status(&[seen(2, UP, None), seen(3, UP, None)]);
    assert_said(&status, 0, &["no leader"]);
    status.absent = vec![
        (member(2).peer, Absence::Silent),
        (member(3).peer, Absence::WithoutLog),
    ];
    let words = [
        "no quorum",
        "0202020202 does not respond, 0303030303 runs without this group's log",
        "quorate recover --help",
    ];
    assert_said(&status, 2, &words);
}

#[test]
fn a_lost_quorum_is_blamed_only_on_voters() {
    let mut status = status(&[seen(2, GONE, None), seen(3, GONE, None)]);
    status.refused = Some((member(7).peer, CloseCode::WrongKey));
    let text = said(&status, 1).unwrap();
    assert!(!text.contains("0707") && !text.contains("key"), "{text}");
    let mut refused = seen(2, GONE, None);
    refused.refused = Some(CloseCode::WrongKey);
    status.peers = [refused, seen(3, GONE, None)].into();
    assert_said(&status, 1, &["0202020202 was refused", "group key"]);
    let stall = Stall::new(StallReason::of(&status).unwrap(), Utc::now(), &status);
    let (message, next_step) = (Situation(&stall).to_string(), stall.next_step());
    assert!(message.contains("was refused"), "{message}");
    assert!(!next_step.contains("was refused"), "{next_step}");
}

#[test]
fn a_catch_up_needs_no_action_only_while_it_advances() {
    let mut status = status(&[seen(2, LinkState::Up, None)]);
    status.leader = Some(member(2));
    let mut progress = SessionProgress::new(quorate_core::SessionId(1), Utc::now());
    progress.phase = SessionPhase::Restoring;
    (progress.items, progress.items_total) = (11, 11);
    (progress.bytes, progress.bytes_total) = (300, 900);
    status.progress = Some(progress.clone());
    let text = |status: &GroupStatus| {
        let cause = StallReason::of(status).unwrap();
        Stall::new(cause, Utc::now(), status).to_string()
    };
    let advancing = text(&status);
    assert!(
        advancing.contains("300 of at most 900 bytes"),
        "{advancing}"
    );
    assert!(advancing.ends_with(WAIT), "{advancing}");

    progress.advanced -= SILENT_RESTORE * 2;
    status.progress = Some(progress);
    assert!(text(&status).ends_with(Obstacle::Silence.help()));
    status.is_outrun = true;
    assert!(text(&status).ends_with(Obstacle::Outrun.help()));

    status.leader = None;
    status.configuration = Default::default();
    status.progress.as_mut().unwrap().attempts.bytes = 500;
    let cut_off = text(&status);
    assert!(cut_off.contains("500 bytes from earlier"), "{cut_off}");
    assert!(cut_off.ends_with(AWAIT_LEADER), "{cut_off}");
}

/// A follower of peer 2, which has lost its link to peer 3.
fn follower() -> GroupStatus {
    let mut status = status(&[seen(2, LinkState::Up, None), seen(3, LinkState::Down, None)]);
    status.leader = Some(member(2));
    status
}

#[test]
fn blocked_writes_name_the_stuck_voter_and_the_missing_one() {
    let mut status = follower();
    status.stuck_members = vec![(member(1).peer, StuckReason::FullDisk)];
    assert_eq!(said(&status, 5), None);
    status.are_writes_blocked = true;
    let parts = [
        "voter 0101010101 has a full disk",
        "0303030303 disconnected",
    ];
    assert_said(&status, 5, &parts);
}

#[test]
fn a_peer_that_is_behind_names_its_own_cause() {
    let mut status = follower();
    status.is_lagging = true;
    assert_said(&status, 5, &["has been behind for 5 s", "links and disk"]);
    status.lacks_space = true;
    assert_said(&status, 5, &["has been full for 5 s", "free space"]);
}

#[test]
fn a_voter_without_a_leader_promises_nothing_and_names_a_full_disk() {
    let mut status = follower();
    status.leader = None;
    let both = "no heartbeat from 0202020202 (0303030303 disconnected";
    assert_said(&status, 1, &[both, "if this lasts"]);
    status.peers = [seen(2, UP, None), seen(3, UP, None)].into();
    let silent = "no heartbeat from 0202020202, 0303030303; if this lasts";
    assert_said(&status, 1, &[silent]);
    status.stuck_members = vec![(member(2).peer, StuckReason::FullDisk)];
    assert_said(
        &status,
        1,
        &["voter 0202020202 has a full disk", "free space"],
    );
}

#[test]
fn followers_that_all_lag_point_to_the_leader() {
    let mut status = follower();
    status.are_writes_blocked = true;
    status.stuck_members = vec![(member(1).peer, StuckReason::Lagging)];
    assert_said(&status, 5, &[RESTORE_QUORUM]);
    status
        .stuck_members
        .push((member(3).peer, StuckReason::Lagging));
    assert_said(&status, 5, &["the leader's link"]);
}

#[test]
fn the_removal_of_a_running_peers_directory_is_never_advised() {
    let mut status = status(&[seen(2, LinkState::Down, None)]);
    status.genesis = None;
    status.elsewhere = Some(BootstrapGuard {
        peer: member(2).peer,
        directory: "/data/shop".into(),
    });
    let text = said(&status, 60).unwrap();
    assert!(
        text.contains("is running") && !text.contains("remove"),
        "{text}"
    );
}

#[test]
fn a_peer_that_waits_for_its_state_names_its_full_disk() {
    let mut status = follower();
    status.lacks_space = true;
    let text = Stall::new(StallReason::NoState, Utc::now(), &status).to_string();
    assert!(text.ends_with(Obstacle::FullDisk.help()), "{text}");
}

#[test]
fn an_outage_continues_while_its_voters_come_and_go() {
    let no_quorum = StallReason::NoQuorum { voters: 3 };
    assert!(StallReason::NoLeader.is_continued_by(&no_quorum));
    assert!(no_quorum.is_continued_by(&StallReason::NoLeader));
    assert!(!no_quorum.is_continued_by(&StallReason::Lagging));
}
