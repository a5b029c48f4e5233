//! Idle groups quiesce, wake for every reason, and fail over as early as groups that never quiesce.

use std::time::Duration;

use quorate_core::{
    Bootstrap, ClientOp, CloseCode, Cursor, Freshness, GroupId, GroupView, Input, MemberProfile,
    PeerInput, Reply, Role, Time, wire::Message,
};

use crate::common::{Wire, assert_committed};

const SECOND: Duration = Duration::from_secs(1);
const HEARTBEAT: Duration = Duration::from_millis(50);

/// The extension kind of `Quiesce`.
const QUIESCE: u8 = 0x30;

/// Three voters whose two groups have been idle for a while, under one leader.
struct Idle {
    wire: Wire,
    leader: usize,
    followers: [usize; 2],
    /// The second group. It keeps link heartbeats going while the first one is awake.
    other: GroupId,
}

fn idle(prepare: impl FnOnce(&mut Wire)) -> Idle {
    let mut wire = Wire::new(0, Bootstrap::Join);
    prepare(&mut wire);
    for _ in 0..3 {
        wire.add(Bootstrap::Expect(3));
    }
    let other = wire.open_everywhere("other", Bootstrap::Expect(3));
    wire.run(3 * SECOND, |_| false);
    let leader = wire.leader().expect("the group has formed");
    let role = wire.nodes[leader]
        .peer
        .view(other)
        .expect("it is open")
        .role;
    assert_eq!(role, Role::Leader);
    Idle {
        wire,
        leader,
        followers: [(leader + 1) % 3, (leader + 2) % 3],
        other,
    }
}

fn view(wire: &Wire, number: usize) -> GroupView<'_> {
    wire.nodes[number]
        .peer
        .view(wire.group)
        .expect("it is open")
}

/// Returns on how many peers `group` is quiescent.
fn quiescent(wire: &Wire, group: GroupId) -> usize {
    let views = wire.nodes.iter().filter_map(|node| node.peer.view(group));
    views.filter(GroupView::is_quiescent).count()
}

fn assert_quiesces(wire: &mut Wire) {
    let all = |wire: &Wire| quiescent(wire, wire.group) == wire.nodes.len();
    assert!(wire.run(5 * SECOND, all));
}

/// Asserts that no peer loses its leader for `time`.
fn assert_stays_led(wire: &mut Wire, time: Duration) {
    let is_leaderless = |wire: &Wire| (0..3).any(|number| view(wire, number).leader.is_none());
    assert!(!wire.run(time, is_leaderless));
}

fn read(wire: &mut Wire, number: usize) -> Reply {
    let (freshness, deadline) = (Freshness::Linearizable, wire.now.time.after(SECOND));
    let op = ClientOp::Read {
        freshness,
        deadline,
    };
    let request = wire.ask(number, op);
    wire.answer(number, request)
}

#[test]
fn idle_groups_share_one_heartbeat_per_link_and_still_report_contact() {
    let Idle {
        mut wire,
        leader,
        other,
        ..
    } = idle(|_| {});
    wire.control = (0, 0);
    assert_stays_led(&mut wire, 10 * SECOND);
    assert_eq!(wire.control, (200 * 2 * 2, 0));
    assert_eq!([wire.group, other].map(|it| quiescent(&wire, it)), [3, 3]);
    for number in 0..3 {
        let members = view(&wire, number).members();
        let heard = Vec::from_iter(members.iter().filter_map(|it| it.heard));
        assert_eq!(
            heard,
            vec![wire.now.time; 1 + usize::from(number == leader)]
        );
    }
}

#[test]
fn a_sole_voter_has_no_timer_while_it_is_idle() {
    let mut wire = Wire::new(1, Bootstrap::Expect(1));
    assert_quiesces(&mut wire);
    assert_eq!(wire.nodes[0].peer.deadline(), None);
    assert_committed(&wire.write(0, "a"), "a");
}

#[test]
fn a_write_or_a_read_at_any_peer_wakes_only_its_group() {
    let Idle {
        mut wire, other, ..
    } = idle(|_| {});
    let term = view(&wire, 0).ballot.term;
    for number in 0..3 {
        let began = wire.now.time;
        assert_committed(&wire.write(number, "a"), "a");
        assert!(wire.now.time.since(began) < HEARTBEAT);
        assert_eq!([wire.group, other].map(|it| quiescent(&wire, it)), [0, 3]);
        assert_quiesces(&mut wire);
        assert!(matches!(read(&mut wire, number), Reply::Fresh { .. }));
        assert_eq!([wire.group, other].map(|it| quiescent(&wire, it)), [0, 3]);
        assert_quiesces(&mut wire);
    }
    assert_eq!(view(&wire, 0).ballot.term, term);
}

#[test]
fn link_acks_do_not_confirm_a_read() {
    let Idle {
        mut wire, leader, ..
    } = idle(|_| {});
    wire.lost_control = |message| matches!(message, Message::Ack { .. });
    assert_eq!(read(&mut wire, leader), Reply::Unavailable);
}

/// Returns when each peer first changes its role or its leader after `fault`.
fn reactions(is_released: bool, fault: fn(&mut Idle)) -> [Option<Time>; 3] {
    let mut idle = idle(|wire| wire.released.extend((0..3).filter(|_| is_released)));
    let expected = if is_released { 0 } else { 3 };
    assert_eq!(quiescent(&idle.wire, idle.wire.group), expected);
    let state = |wire: &Wire, number| (view(wire, number).role, view(wire, number).leader);
    let before = [0, 1, 2].map(|number| state(&idle.wire, number));
    fault(&mut idle);
    let mut times = [None; 3];
    idle.wire.run(3 * SECOND, |wire| {
        for number in (0..3).filter(|it| state(wire, *it) != before[*it]) {
            times[number].get_or_insert(wire.now.time);
        }
        false
    });
    times
}

/// Asserts that `count` peers react to `fault`, each at the same instant as without quiescence.
#[track_caller]
fn assert_same_reactions(count: usize, fault: fn(&mut Idle)) {
    let times = reactions(false, fault);
    assert_eq!(times, reactions(true, fault));
    assert_eq!(times.iter().flatten().count(), count);
}

#[test]
fn failover_is_unchanged_when_the_leader_dies() {
    assert_same_reactions(2, |it| it.wire.kill(it.leader));
}

#[test]
fn failover_is_unchanged_when_the_leader_hangs() {
    assert_same_reactions(2, |it| it.wire.nodes[it.leader].up = false);
}

#[test]
fn failover_is_unchanged_when_the_leader_restarts() {
    assert_same_reactions(3, |it| it.wire.restart_unnoticed(it.leader));
}

#[test]
fn failover_is_unchanged_when_the_leader_shuts_down() {
    assert_same_reactions(2, |it| {
        it.wire.nodes[it.leader].up = false;
        for (link, (a, b)) in it.wire.links.clone() {
            if [a, b].contains(&it.leader) {
                let code = Some(CloseCode::Shutdown);
                let inbox = &mut it.wire.nodes[a + b - it.leader].inbox;
                inbox.push_back(Input::LinkDown { link, code });
            }
        }
    });
}

#[test]
fn failover_is_unchanged_when_the_leader_cannot_send() {
    assert_same_reactions(3, |it| {
        it.wire.blocked = it.followers.map(|to| (it.leader, to)).into();
    });
}

#[test]
fn failover_is_unchanged_when_the_leader_cannot_receive() {
    assert_same_reactions(3, |it| {
        it.wire.blocked = it.followers.map(|from| (from, it.leader)).into();
    });
}

#[test]
fn only_a_follower_that_cannot_hear_the_leader_times_out() {
    assert_same_reactions(1, |it| {
        it.wire.blocked = [(it.leader, it.followers[0])].into()
    });
}

#[test]
fn failover_is_unchanged_when_the_leader_runs_out_of_space() {
    assert_same_reactions(3, |it| {
        let inbox = &mut it.wire.nodes[it.leader].inbox;
        inbox.push_back(Input::Space { enough: false });
    });
}

/// Makes the leader step down in the first group, without a message to its followers.
fn depose(idle: &mut Idle) {
    let reject = Message::Reject {
        term: view(&idle.wire, idle.leader).ballot.term.next(),
        run: 0,
        previous: Cursor::ZERO,
        hint: Cursor::ZERO,
    };
    idle.wire.lost_control =
        |message| matches!(message, Message::Standing(_) | Message::Join { .. });
    idle.wire.inject(idle.followers[0], idle.leader, reject);
}

#[test]
fn failover_is_unchanged_when_the_leader_steps_down_in_one_group() {
    assert_same_reactions(3, depose);
    let mut idle = idle(|_| {});
    depose(&mut idle);
    idle.wire.run(HEARTBEAT, |_| false);
    let (wire, marks) = (&idle.wire, &idle.wire.nodes[idle.followers[0]].marks);
    assert!(marks.contains("quiescence.ended_by_leader"));
    assert_eq!(
        [wire.group, idle.other].map(|it| quiescent(wire, it)),
        [0, 3]
    );
}

#[test]
fn a_follower_that_wakes_gets_ordinary_heartbeats_again() {
    let Idle {
        mut wire,
        leader,
        followers,
        other,
    } = idle(|_| {});
    wire.inject(
        followers[1],
        followers[0],
        Message::ReadAt { id: 0, index: None },
    );
    assert_stays_led(&mut wire, 2 * HEARTBEAT);
    assert!(
        wire.nodes[leader]
            .marks
            .contains("quiescence.ended_by_follower")
    );
    assert_eq!([wire.group, other].map(|it| quiescent(&wire, it)), [0, 3]);
    assert_quiesces(&mut wire);
}

#[test]
fn a_lost_quiesce_message_causes_no_election() {
    let Idle {
        mut wire, leader, ..
    } = idle(|wire| wire.lost_extension = Some(QUIESCE));
    assert_stays_led(&mut wire, 5 * SECOND);
    assert!(
        wire.nodes[leader]
            .marks
            .contains("quiescence.ended_by_follower")
    );
    wire.lost_extension = None;
    assert_quiesces(&mut wire);
}

#[test]
fn a_group_with_a_released_member_never_quiesces() {
    let Idle { mut wire, .. } = idle(|wire| {
        wire.released.insert(2);
    });
    assert_ne!(wire.leader(), Some(2));
    assert_stays_led(&mut wire, 5 * SECOND);
    assert!(
        wire.nodes
            .iter()
            .all(|it| !it.marks.contains("quiescence.leader"))
    );
}

#[test]
fn a_quiescent_group_admits_and_promotes_new_members() {
    let Idle {
        mut wire, leader, ..
    } = idle(|_| {});
    for voters in [3, 5] {
        wire.add(Bootstrap::Join);
        assert_quiesces(&mut wire);
        assert_eq!(view(&wire, leader).configuration.voters.len(), voters);
    }
}

#[test]
fn a_new_priority_moves_the_leader_of_a_quiescent_group() {
    let Idle {
        mut wire,
        followers,
        ..
    } = idle(|_| {});
    let mut profile = MemberProfile::default();
    profile.leader_priority = 1;
    let (node, group) = (&mut wire.nodes[followers[0]], wire.group);
    node.handle(wire.now, PeerInput::SetMemberProfile { group, profile });
    node.inbox.push_back(Input::Wake);
    assert!(wire.run(5 * SECOND, |wire| wire.leader() == Some(followers[0])));
    assert_quiesces(&mut wire);
}

#[test]
fn bulk_traffic_postpones_the_election_of_a_quiescent_follower_too() {
    assert_same_reactions(2, |it| {
        it.wire.nodes[it.leader].up = false;
        it.wire.now.time = it.wire.now.time.after(4 * HEARTBEAT);
        let (now, before) = (it.wire.now, quiescent(&it.wire, it.other));
        for (link, (a, b)) in it.wire.links.clone() {
            for end in [a, b] {
                let node = &mut it.wire.nodes[end];
                node.handle(now, PeerInput::BulkTraffic { link, at: now.time });
                node.inbox.push_back(Input::Wake);
            }
        }
        assert_eq!(quiescent(&it.wire, it.other), before);
    });
}

#[test]
fn only_a_round_trip_that_changes_the_timeouts_wakes_a_group() {
    for (millis, expected) in [(20, 3), (200, 2)] {
        let Idle {
            mut wire, leader, ..
        } = idle(|_| {});
        let (now, sample) = (wire.now, Duration::from_millis(millis));
        for &link in wire.links.keys() {
            wire.nodes[leader].handle(now, PeerInput::RoundTrip { link, sample });
        }
        assert_eq!(quiescent(&wire, wire.group), expected);
    }
}
