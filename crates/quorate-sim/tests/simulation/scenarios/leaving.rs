//! Members leave the group, with and without faults.

use std::time::Duration;

use quorate_core::{Bootstrap, GroupEvent, Reply, Role};
use quorate_sim::{
    Action, ClientResult, DurationRange, FaultKind, Storage, World, unstable::announce_stop,
};

use crate::{
    cluster::{
        Load, assert_no_violation, events, reach, settle, wait, world, write, write_with_retries,
    },
    scaled,
};

const TIMEOUT: Duration = Duration::from_secs(5);

/// Makes a peer leave, and checks that the request succeeds before its timeout.
#[track_caller]
fn leave(world: &mut World, peer: usize) {
    let request = world.leave(peer, false, TIMEOUT).expect("the peer runs");
    wait(world, 6, "answer", |world| world.granted(request).is_some());
    assert_eq!(world.granted(request), Some(&Reply::Done), "of peer {peer}");
    assert_left(world, peer);
}

/// Checks that a peer is not in the committed configuration, and has reported that it left.
#[track_caller]
fn assert_left(world: &World, peer: usize) {
    let member = world.member(peer).expect("the peer runs");
    let committed = world.configurations();
    let last = committed.last().expect("a configuration");
    assert!(!last.contains(member), "peer {peer} is in {last:?}");
    assert!(world.view(peer).expect("the peer runs").has_left());
    let left = events(world, peer, |event| {
        matches!(event, GroupEvent::Left).then_some(())
    });
    assert_eq!(left.len(), 1, "events that it has left");
}

fn voters(world: &World) -> usize {
    let committed = world.configurations();
    committed.last().expect("a configuration").voters.len()
}

#[test]
fn a_stopping_voter_learns_of_a_removal_that_it_has_missed() {
    for seed in 0..scaled(1, 6) {
        let mut world = world(seed, &[Bootstrap::Expect(5); 5], |scenario| {
            scenario.storage = Storage::Disk;
        });
        settle(&mut world);
        let leader = world.leader().expect("a leader");
        let peer = (leader + 1) % 5;
        // The leader's entries queue on this link, as they do for a busy peer.
        world.set_bandwidth(peer, None, Some(200_000));
        write(&mut world, leader, 0..10, 80_000);
        announce_stop(&mut world, peer);
        let request = (world.leave(peer, false, 4 * TIMEOUT)).expect("the peer runs");
        wait(&mut world, 21, "answer", |world| {
            world.granted(request).is_some()
        });
        assert_eq!(world.granted(request), Some(&Reply::Done));
        assert_left(&world, peer);
        let view = world.view(peer).expect("the peer runs");
        assert!(
            view.configuration.voters.contains(&view.me),
            "it has seen its removal"
        );
        assert_no_violation(&world);
    }
}

#[test]
fn the_leader_leaves_under_load_and_no_acknowledged_write_is_lost() {
    for seed in 0..scaled(1, 6) {
        let mut world = world(seed, &[Bootstrap::Expect(3); 3], |_| {});
        settle(&mut world);
        let leader = world.leader().expect("a leader");
        let others: Vec<usize> = (0..3).filter(|peer| *peer != leader).collect();
        // Clients also write through the leaving peer, and those writes must survive.
        let mut load = Load::new(&[0, 1, 2]);
        load.until(&mut world, 2, "time", |world| {
            world.now() > Duration::from_secs(2)
        });
        let request = world.leave(leader, false, TIMEOUT).expect("the peer runs");
        let asked = world.now();
        load.until(&mut world, 5, "answer", |world| {
            world.granted(request).is_some()
        });
        assert_eq!(world.granted(request), Some(&Reply::Done));
        let took = world.now() - asked;
        assert!(took < Duration::from_secs(1), "leaving took {took:?}");
        assert_left(&world, leader);
        world.stop(leader);
        let mut load = Load::new(&others);
        let until = world.now() + Duration::from_secs(1);
        load.until(&mut world, 3, "time", |world| world.now() > until);
        assert!(load.written(&world) > 300, "writes after the leader left");
        assert_eq!(voters(&world), 2);
        world.start(leader);
        settle(&mut world);
        assert_eq!(voters(&world), 3);
    }
}

#[test]
fn a_ready_learner_replaces_a_leaving_voter() {
    let mut world = world(4, &[Bootstrap::Expect(3); 4], |scenario| {
        scenario.peers[3].form = Bootstrap::Join;
        scenario.profile.voters = 3;
    });
    settle(&mut world);
    let learner = world.member(3).expect("the peer runs");
    // A learner is ready for promotion once the leader has heard from it for a while.
    world.run_for(Duration::from_millis(500));
    leave(&mut world, 1);
    let committed = world.configurations();
    assert!(committed.last().expect("a configuration").is_voter(learner));
    // One change swapped the two peers, so the group always had three voters.
    assert!(committed.iter().all(|one| one.voters.len() == 3));
    world.stop(1);
    world.start(1);
    settle(&mut world);
}

#[test]
fn three_peers_shrink_to_one_by_leaving_and_grow_again() {
    for seed in 0..6 {
        let mut world = world(seed, &[Bootstrap::Expect(3); 3], |_| {});
        settle(&mut world);
        write(&mut world, 0, 0..50, 40);
        let first = seed as usize % 3;
        let (second, last) = ((first + 1) % 3, (first + 2) % 3);
        leave(&mut world, first);
        // A peer that has left keeps running, and must not rejoin.
        world.run_for(Duration::from_secs(2));
        assert_eq!(voters(&world), 2);
        assert_left(&world, first);
        world.stop(first);
        leave(&mut world, second);
        world.run_for(Duration::from_secs(2));
        assert_eq!(voters(&world), 1);
        world.stop(second);
        write(&mut world, last, 50..60, 40);

        let request = world.leave(last, false, TIMEOUT).expect("the peer runs");
        wait(&mut world, 1, "answer", |world| {
            world.granted(request).is_some()
        });
        assert_eq!(world.granted(request), Some(&Reply::LastVoter));
        write(&mut world, last, 60..70, 40);

        world.start(second);
        world.start(first);
        settle(&mut world);
        assert_eq!(voters(&world), 3);
        write(&mut world, first, 70..80, 40);
        settle(&mut world);
    }
}

#[test]
fn the_only_voter_promotes_a_learner_and_leaves() {
    for seed in 0..6 {
        let mut world = world(seed, &[Bootstrap::Alone, Bootstrap::Join], |_| {});
        settle(&mut world);
        assert_eq!(voters(&world), 1);
        write(&mut world, 1, 0..50, 40);
        leave(&mut world, 0);
        world.stop(0);
        write(&mut world, 1, 50..60, 40);
        world.start(0);
        settle(&mut world);
    }
}

#[test]
fn a_sole_voter_is_reelected_to_commit_its_own_removal() {
    let mut elected = 0;
    for seed in 0..6 {
        let mut world = world(
            seed,
            &[Bootstrap::Alone, Bootstrap::Join, Bootstrap::Join],
            |scenario| {
                scenario.profile.voters = 1;
            },
        );
        settle(&mut world);
        write(&mut world, 2, 0..20, 40);
        world.leave(0, false, TIMEOUT).expect("the peer runs");
        wait(&mut world, 2, "joint configuration", |world| {
            (1..3).all(|peer| {
                let view = world.view(peer).expect("the peer runs");
                view.configuration.is_joint() && view.commit == view.last.index
            })
        });
        let view = world.view(0).expect("the peer runs");
        let successor = view.configuration.voters[0];
        let successor = if world.member(1) == Some(successor) {
            1
        } else {
            2
        };
        // A leaving successor is no target for a transfer, so the old voter must finish the change.
        world
            .leave(successor, false, TIMEOUT)
            .expect("the peer runs");
        world.run_for(Duration::from_millis(1_300));
        let paths = world.ways_of(0);
        world.cut(&paths);
        wait(&mut world, 2, "configuration without it", |world| {
            let view = world.view(0).expect("the peer runs");
            !view.configuration.is_joint() && view.role == Role::Follower
        });
        let seen = world.view(successor).expect("the peer runs");
        assert!(seen.configuration.is_joint(), "the others have it already");
        // The links must time out, or they would deliver the pending entries later.
        world.run_for(Duration::from_secs(3));
        world.mend(&paths);
        wait(&mut world, 10, "leader", |world| world.leader().is_some());
        // No re-election is needed if the successor has received the final configuration.
        let marks = world.marks();
        elected += marks.get("raft.removed_leader_steps_down").unwrap_or(&0);
        write_with_retries(&mut world, 3 - successor, 30);
        world.run_for(TIMEOUT);
        world.heal();
        settle(&mut world);
    }
    assert!(elected >= 4, "it was elected {elected} times");
}

#[test]
fn the_last_voter_dissolves_the_group_only_when_told_to() {
    let mut world = world(1, &[Bootstrap::Alone], |_| {});
    settle(&mut world);
    let refused = world.leave(0, false, TIMEOUT).expect("the peer runs");
    wait(&mut world, 1, "answer", |world| {
        world.granted(refused).is_some()
    });
    assert_eq!(world.granted(refused), Some(&Reply::LastVoter));
    write(&mut world, 0, 0..5, 20);
    let left = world.leave(0, true, TIMEOUT).expect("the peer runs");
    wait(&mut world, 1, "answer", |world| {
        world.granted(left).is_some()
    });
    assert_eq!(world.granted(left), Some(&Reply::Done));
    world.run_for(Duration::from_secs(2));
    assert!(world.leader().is_none(), "it leads a group that it left");
    assert_no_violation(&world);
}

#[test]
fn when_both_voters_leave_at_once_exactly_one_succeeds() {
    for seed in 0..40 {
        let mut world = world(seed, &[Bootstrap::Expect(2); 2], |_| {});
        settle(&mut world);
        let requests: Vec<u64> = (0..2)
            .filter_map(|peer| world.leave(peer, false, TIMEOUT))
            .collect();
        wait(&mut world, 3, "answers", |world| {
            requests
                .iter()
                .all(|request| world.granted(*request).is_some())
        });
        let mut answers: Vec<&Reply> = requests
            .iter()
            .filter_map(|request| world.granted(*request))
            .collect();
        answers.sort_by_key(|reply| format!("{reply:?}"));
        assert_eq!(answers, [&Reply::Done, &Reply::LastVoter]);
        assert_no_violation(&world);
    }
}

// Regression: a read round that began with two voters waited forever for the acknowledgement of the
// voter that had left.
#[test]
fn reads_that_began_before_a_voter_left_are_answered() {
    for seed in 0..10 {
        let mut world = world(seed, &[Bootstrap::Expect(2); 2], |_| {});
        settle(&mut world);
        let leader = world.leader().expect("a leader");
        let request = world
            .leave(1 - leader, false, TIMEOUT)
            .expect("the peer runs");
        let mut asked = Vec::new();
        while world.granted(request).is_none() {
            let read = Action::Read {
                key: 1,
                linearizable: true,
            };
            asked.extend(world.ask(leader, read, TIMEOUT));
            world.run_for(Duration::from_micros(200));
        }
        assert!(asked.len() > 100, "{} reads", asked.len());
        world.run_for(Duration::from_millis(5));
        let answered =
            |number: &usize| matches!(world.client_result(*number), Some(ClientResult::Read(_)));
        assert!(asked.iter().all(answered), "seed {seed}");
    }
}

#[test]
#[ignore = "slow"]
fn a_leave_survives_a_leader_crash_at_every_step() {
    let mut done = 0;
    for step in 0..70 {
        let mut world = world(step % 5, &[Bootstrap::Expect(5); 5], |_| {});
        settle(&mut world);
        let leader = world.leader().expect("a leader");
        let leaver = (leader + 1 + step as usize % 4) % 5;
        let request = world.leave(leaver, false, TIMEOUT).expect("the peer runs");
        world.run_for(Duration::from_millis(step * 3));
        world.kill(leader);
        wait(&mut world, 7, "answer", |world| {
            world.granted(request).is_some()
        });
        assert_eq!(world.granted(request), Some(&Reply::Done), "step {step}");
        assert_left(&world, leaver);
        done += 1;
        world.stop(leaver);
        world.start(leader);
        world.start(leaver);
        settle(&mut world);
    }
    assert_eq!(done, 70);
}

#[test]
fn the_group_survives_a_crash_of_a_leaving_leader() {
    for step in (0..60).step_by(scaled(3, 1)) {
        let mut world = world(step % 5, &[Bootstrap::Expect(5); 5], |_| {});
        settle(&mut world);
        let leader = world.leader().expect("a leader");
        world.leave(leader, false, TIMEOUT).expect("the peer runs");
        world.run_for(Duration::from_millis(step * 4));
        world.kill(leader);
        let other = (leader + 1) % 5;
        wait(&mut world, 5, "another leader", |world| {
            world.leader().is_some_and(|now| now != leader)
        });
        write_with_retries(&mut world, other, 1);
        world.start(leader);
        settle(&mut world);
    }
}

#[test]
fn most_leaves_succeed_despite_packet_faults() {
    let mut done = 0;
    for seed in 0..12 {
        let mut world = world(seed, &[Bootstrap::Expect(5); 5], |_| {});
        settle(&mut world);
        world.inject(FaultKind::Storm {
            weather: quorate_sim::PacketFaults {
                loss: 200_000,
                duplication: 200_000,
                reordering: 200_000,
                lateness: DurationRange::micros(1_000, 300_000),
            },
            lasts: Duration::from_secs(8),
        });
        let request = world.leave(seed as usize % 5, false, TIMEOUT);
        let request = request.expect("the peer runs");
        wait(&mut world, 6, "answer", |world| {
            world.granted(request).is_some()
        });
        done += u64::from(world.granted(request) == Some(&Reply::Done));
        world.run_for(Duration::from_secs(4));
        world.heal();
        settle(&mut world);
    }
    assert!(done > 8, "only {done} of 12 left");
}

#[test]
fn a_leave_without_a_quorum_is_unavailable_and_leaves_the_group_as_it_was() {
    let mut world = world(3, &[Bootstrap::Expect(3); 3], |_| {});
    settle(&mut world);
    let leader = world.leader().expect("a leader");
    let paths = world.ways_of(leader);
    world.cut(&paths);
    let request = world.leave(leader, false, Duration::from_secs(2));
    let request = request.expect("the peer runs");
    wait(&mut world, 3, "answer", |world| {
        world.granted(request).is_some()
    });
    assert_eq!(world.granted(request), Some(&Reply::Unavailable));
    world.mend(&paths);
    settle(&mut world);
    assert_eq!(voters(&world), 3);
}

#[test]
fn a_voter_does_not_leave_if_the_rest_would_have_no_quorum() {
    let mut world = world(2, &[Bootstrap::Expect(3); 3], |scenario| {
        scenario.profile.replace_after = Duration::from_secs(60);
    });
    settle(&mut world);
    let leader = world.leader().expect("a leader");
    let (gone, leaver) = ((leader + 1) % 3, (leader + 2) % 3);
    let paths = world.ways_of(gone);
    world.cut(&paths);
    world.run_for(Duration::from_millis(600));
    // Without the leaver, two voters would remain, and one of them is unreachable.
    let request = world.leave(leaver, false, Duration::from_secs(2));
    let request = request.expect("the peer runs");
    wait(&mut world, 3, "answer", |world| {
        world.granted(request).is_some()
    });
    assert_eq!(world.granted(request), Some(&Reply::Unavailable));
    write(&mut world, leader, 0..5, 20);
    assert_eq!(voters(&world), 3);
    world.mend(&paths);
    settle(&mut world);
}

#[test]
fn a_new_leader_does_not_count_on_a_voter_that_it_has_never_heard() {
    let mut world = world(2, &[Bootstrap::Expect(3); 3], |_| {});
    settle(&mut world);
    let dead = world.leader().expect("a leader");
    assert!(world.kill(dead));
    // Whichever of the two is elected gets the other's request at once.
    let requests = [1, 2].map(|step| world.leave((dead + step) % 3, false, TIMEOUT).unwrap());
    reach(&mut world, "leave.waits_for_a_quorum");
    for request in requests {
        wait(&mut world, 6, "answer", |world| {
            world.granted(request).is_some()
        });
        assert_ne!(world.granted(request), Some(&Reply::Done));
    }
    write_with_retries(&mut world, (dead + 1) % 3, 1);
    assert_eq!(voters(&world), 3);
}

#[test]
fn a_restarted_joiner_without_a_log_leaves_through_the_group() {
    let mut world = world(1, &[Bootstrap::Alone, Bootstrap::Join], |scenario| {
        scenario.storage = Storage::Disk;
        scenario.profile.keep_log = true;
        scenario.network.delay = DurationRange::micros(30_000, 30_000);
    });
    wait(&mut world, 10, "admission", |world| {
        world
            .view(0)
            .is_some_and(|view| !view.configuration.learners.is_empty())
    });
    let member = world.member(1);
    world.power_off(1);
    world.start(1);
    wait(&mut world, 1, "restart", |world| world.view(1).is_some());
    assert_eq!(world.member(1), member);
    assert_eq!(world.view(1).unwrap().genesis, None);
    leave(&mut world, 1);
}

#[test]
fn a_peer_that_never_joined_anything_leaves_at_once() {
    let mut world = world(1, &[Bootstrap::Join], |_| {});
    world.run_for(Duration::from_millis(100));
    let request = world.leave(0, false, TIMEOUT).expect("the peer runs");
    wait(&mut world, 1, "answer", |world| {
        world.granted(request).is_some()
    });
    assert_eq!(world.granted(request), Some(&Reply::Done));
}

#[test]
fn a_leader_shutdown_starts_an_election_without_a_timeout() {
    for seed in 0..100 {
        let mut world = world(seed, &[Bootstrap::Expect(3); 3], |scenario| {
            // The stopped leader must remain a voter.
            scenario.profile.replace_after = Duration::from_secs(60);
        });
        settle(&mut world);
        let leader = world.leader().expect("a leader");
        let shortest = world.view(leader).map(|_| Duration::from_millis(250));
        let before = world.now();
        world.stop(leader);
        wait(&mut world, 2, "next leader", |world| {
            (0..3).any(|peer| {
                let leads = |view: quorate_core::GroupView<'_>| view.role == Role::Leader;
                world.view(peer).is_some_and(leads)
            })
        });
        let took = world.now() - before;
        assert!(Some(took) < shortest, "the next leader came after {took:?}");
    }
}
