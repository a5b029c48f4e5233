//! Disks that lose data, fail, fill up or stall.

use std::time::Duration;

use quorate_core::Bootstrap;
use quorate_sim::{Action, ClientResult, DurationRange, FaultKind, Storage, World};

use crate::cluster::{Load, assert_no_violation, settle, wait, world, write, write_with_retries};

const DOWNTIME: Duration = Duration::from_millis(200);

/// Returns three converged voters with data directories.
fn three(seed: u64) -> World {
    three_with(seed, 4 << 10)
}

/// Like [`three`], with log segments of `segment_bytes`.
fn three_with(seed: u64, segment_bytes: u64) -> World {
    let mut world = world(seed, &[Bootstrap::Expect(3); 3], |scenario| {
        scenario.storage = Storage::Disk;
        scenario.profile.keep_log = true;
        for peer in &mut scenario.peers {
            peer.segment_bytes = segment_bytes;
        }
    });
    settle(&mut world);
    world
}

fn leader(world: &World) -> usize {
    world.leader().expect("a leader")
}

fn follower(world: &World) -> usize {
    (leader(world) + 1) % 3
}

fn count(world: &World, mark: &str) -> u64 {
    world.marks().get(mark).copied().unwrap_or(0)
}

#[track_caller]
fn assert_marked(world: &World, mark: &str) {
    assert!(count(world, mark) > 0, "{mark}: {:?}", world.marks());
}

fn local_read(key: u32) -> Action {
    Action::Read {
        key,
        linearizable: false,
    }
}

/// Runs until the peer has stopped and restarted.
#[track_caller]
fn wait_for_restart(world: &mut World, peer: usize) {
    wait(world, 10, "end of the peer", |world| {
        world.view(peer).is_none()
    });
    wait(world, 10, "restart", |world| world.view(peer).is_some());
}

#[test]
#[ignore = "slow"]
fn entries_lost_to_disk_corruption_are_replicated_again() {
    let mut refilled = 0;
    for place in (0..1_000_000).step_by(90_000) {
        for kind in 0..4 {
            let mut world = three(u64::from(place) + kind);
            let at = leader(&world);
            write(&mut world, at, 0..60, 200);
            let peer = follower(&world);
            let away = DOWNTIME;
            world.inject(match kind {
                0 => FaultKind::BitRot { peer, place, away },
                1 => FaultKind::TruncatedFile { peer, place, away },
                2 => FaultKind::MissingFile { peer, place, away },
                _ => FaultKind::MisdirectedWrite {
                    peer,
                    meant: (place + 333_333) % 1_000_000,
                    place,
                    away,
                },
            });
            wait_for_restart(&mut world, peer);
            wait(&mut world, 10, "whole log", |world| {
                world.view(peer).is_some_and(|view| view.floor().is_none())
            });
            write_with_retries(&mut world, peer, 500);
            settle(&mut world);
            refilled += count(&world, "disk.damage_refilled") + count(&world, "disk.doubt_lifted");
        }
    }
    assert!(refilled > 30, "{refilled} logs were refilled");
}

/// A crash brings back a vote floor whose end is not durable. With a second damaged voter, nobody
/// could then be elected, so the simulator must not count the first one as whole.
#[test]
fn a_second_voter_is_not_damaged_until_a_lifted_vote_floor_is_durable() {
    let mut reached = 0;
    for place in (0..1_000_000).step_by(45_000) {
        let mut world = three_with(u64::from(place), 4 << 20);
        let (at, peer, away) = (leader(&world), follower(&world), DOWNTIME);
        write(&mut world, at, 0..60, 200);
        world.inject(FaultKind::TruncatedFile { peer, place, away });
        wait_for_restart(&mut world, peer);
        let (delay, lasts) = (
            DurationRange::micros(300_000, 400_000),
            Duration::from_secs(20),
        );
        world.inject(FaultKind::SlowDisk { peer, delay, lasts });
        wait(&mut world, 20, "whole log", |world| {
            world.view(peer).is_some_and(|view| view.floor().is_none())
        });
        world.inject(FaultKind::WipedDisk { peer: at, away });
        if count(&world, "disk: a lifted vote floor is not durable yet") > 0 {
            reached += 1;
            assert_marked(&world, "fault left out: not survivable");
        }
        world.crash(peer, away);
        world.come_back();
        assert_no_violation(&world);
    }
    assert!(reached > 0);
}

/// Two voters have acknowledged a write. One loses it, and the other crashes. The two running
/// voters are a majority, but must wait for the crashed voter.
#[test]
fn a_voter_that_lost_a_write_refuses_candidates_that_lack_it() {
    for seed in 0..6 {
        let mut world = three(seed);
        let (one, damaged) = (leader(&world), follower(&world));
        let behind = 3 - one - damaged;
        let paths = world.ways_of(behind);
        world.cut(&paths);
        write(&mut world, one, 0..20, 100);
        world.run_for(Duration::from_millis(100));
        world.inject(FaultKind::LostName {
            peer: damaged,
            away: Duration::from_millis(20),
        });
        world.inject(FaultKind::Crash {
            peer: one,
            away: Duration::from_secs(8),
        });
        wait(&mut world, 5, "damaged log", |world| {
            world
                .view(damaged)
                .is_some_and(|view| view.floor().is_some())
        });
        world.mend(&paths);
        wait(&mut world, 5, "refused vote", |world| {
            count(world, "disk.limited_vote_refused") > 0
        });
        world.run_for(Duration::from_secs(2));
        assert_eq!(world.leader(), None, "seed {seed}");
        assert_no_violation(&world);
        wait(&mut world, 20, "leader", |world| world.leader().is_some());
        write_with_retries(&mut world, behind, 900);
        settle(&mut world);
        let view = world.view(damaged).expect("the peer runs");
        assert_eq!(view.floor(), None, "seed {seed}");
    }
}

#[test]
fn a_leader_with_a_full_disk_steps_down_and_still_serves_local_reads() {
    let mut world = three(7);
    let at = leader(&world);
    write(&mut world, at, 0..10, 100);
    world.inject(FaultKind::NoSpace {
        peer: at,
        lasts: Duration::from_secs(4),
    });
    let mut load = Load::new(&[0, 1, 2]);
    load.until(&mut world, 5, "other leader", |world| {
        world.leader().is_some_and(|leader| leader != at)
    });
    assert_marked(&world, "disk.no_space_leader_steps_down");
    let patience = Duration::from_secs(2);
    let read = world.ask(at, local_read(3), patience);
    let read = read.expect("the peer runs");
    wait(&mut world, 3, "read", |world| {
        world.client_result(read).is_some()
    });
    assert!(matches!(
        world.client_result(read),
        Some(ClientResult::Read(_))
    ));
    let full = |world: &World| world.view(at).is_some_and(|view| view.lacks_space());
    assert!(full(&world), "there is no space yet");
    load.until(&mut world, 10, "space", |world| !full(world));
    assert_marked(&world, "disk.space_again");
    settle(&mut world);
    assert!(load.written(&world) > 0);
}

#[test]
fn a_follower_with_a_full_disk_catches_up_once_it_has_space() {
    let mut world = three(8);
    let (at, peer) = (leader(&world), follower(&world));
    world.inject(FaultKind::NoSpace {
        peer,
        lasts: Duration::from_secs(3),
    });
    write(&mut world, at, 0..40, 300);
    assert_marked(&world, "disk.no_space_for_entries");
    assert_eq!(world.leader(), Some(at));
    world.run_for(Duration::from_secs(4));
    settle(&mut world);
}

/// The leader is down, so the candidate needs a vote that the full disk cannot persist.
#[test]
fn terms_do_not_keep_rising_while_a_vote_waits_for_disk_space() {
    for seed in 0..4 {
        let mut world = three(seed);
        let (at, peer) = (leader(&world), follower(&world));
        let candidate = 3 - at - peer;
        world.inject(FaultKind::NoSpace {
            peer,
            lasts: Duration::from_secs(12),
        });
        write(&mut world, at, 0..40, 300);
        assert!(world.crash(at, Duration::from_secs(8)));
        let term = |world: &World| world.view(candidate).map(|view| view.ballot.term.0);
        let before = term(&world);
        world.run_for(Duration::from_secs(7));
        assert!(term(&world) <= before.map(|term| term + 1), "seed {seed}");
        settle(&mut world);
    }
}

#[test]
fn a_leader_with_slow_fsyncs_transfers_leadership() {
    // With the shorter delay, the disk makes progress but never clears its backlog.
    let delays = [(900_000, 1_100_000), (150_000, 170_000)];
    for (seed, (low, high)) in (0..6).zip(delays.into_iter().cycle()) {
        let mut world = three_with(seed, 1 << 20);
        let at = leader(&world);
        world.inject(FaultKind::SlowDisk {
            peer: at,
            delay: DurationRange::micros(low, high),
            lasts: Duration::from_secs(5),
        });
        let mut load = Load::new(&[0, 1, 2]);
        load.until(&mut world, 5, "other leader", |world| {
            world.leader().is_some_and(|leader| leader != at)
        });
        assert_marked(&world, "disk.slow_leader_hands_over");
        settle(&mut world);
    }
}

#[test]
fn a_slow_leader_transfers_leadership_after_an_aborted_transfer() {
    for seed in 0..4 {
        let mut world = three_with(seed, 1 << 20);
        let (at, away) = (leader(&world), follower(&world));
        world.inject(FaultKind::SlowDisk {
            peer: at,
            delay: DurationRange::micros(900_000, 1_100_000),
            lasts: Duration::from_secs(10),
        });
        write(&mut world, at, 0..1, 100);
        // An aborted leadership transfer delays the next one.
        assert!(world.crash(away, Duration::from_secs(1)));
        world.transfer(at, Some(away), Duration::from_millis(100));
        Load::new(&[at]).until(&mut world, 5, "other leader", |world| {
            world.leader().is_some_and(|leader| leader != at)
        });
        assert_marked(&world, "transfer.called_off");
        settle(&mut world);
    }
}

#[test]
fn disks_that_are_all_slower_than_an_election_timeout_still_elect_a_leader() {
    for seed in 0..4 {
        let mut world = three(seed);
        let at = leader(&world);
        for peer in 0..3 {
            world.inject(FaultKind::SlowDisk {
                peer,
                delay: DurationRange::micros(200_000, 300_000),
                lasts: Duration::from_secs(60),
            });
        }
        assert!(world.crash(at, Duration::from_secs(40)));
        wait(&mut world, 20, "leader", |world| {
            world.leader().is_some_and(|leader| leader != at)
        });
        assert_marked(&world, "raft.election_waits_for_a_ballot");
        let mut load = Load::new(&[0, 1, 2]);
        load.until(&mut world, 20, "writes", |world| {
            world.leader().is_some_and(|at| {
                let view = world.view(at);
                view.is_some_and(|view| view.commit.0 > 20)
            })
        });
    }
}

#[test]
fn a_voter_that_loses_its_superblocks_is_replaced_by_its_new_incarnation() {
    for seed in 0..4 {
        let mut world = three(seed);
        let (at, peer) = (leader(&world), follower(&world));
        write(&mut world, at, 0..20, 100);
        let before = world.member(peer).expect("the peer runs");
        world.inject(if seed % 2 == 0 {
            FaultKind::BadSuperblocks {
                peer,
                away: DOWNTIME,
            }
        } else {
            FaultKind::WipedDisk {
                peer,
                away: DOWNTIME,
            }
        });
        wait_for_restart(&mut world, peer);
        let after = world.member(peer).expect("the peer runs");
        assert_eq!(after.peer, before.peer);
        assert_ne!(after.incarnation, before.incarnation);
        wait(&mut world, 20, "replaced voter", |world| {
            let committed = world.configurations();
            let last = committed.last().expect("a configuration");
            last.is_voter(after) && !last.members().contains(&before) && !last.is_joint()
        });
        settle(&mut world);
    }
}

#[test]
fn a_peer_with_one_corrupt_superblock_keeps_its_incarnation() {
    for second in [false, true] {
        let mut world = three(u64::from(second));
        let (at, peer) = (leader(&world), follower(&world));
        write(&mut world, at, 0..20, 100);
        let before = world.member(peer);
        world.inject(FaultKind::BadSuperblock {
            peer,
            second,
            away: DOWNTIME,
        });
        wait_for_restart(&mut world, peer);
        assert_eq!(world.member(peer), before);
        assert_marked(&world, "disk: superblock copy bad");
        settle(&mut world);
    }
}

#[test]
fn a_failed_write_or_sync_ends_the_process_and_nothing_acknowledged_is_lost() {
    for kind in 0..3 {
        for seed in 0..4 {
            let mut world = three(seed);
            let peer = if seed % 2 == 0 {
                leader(&world)
            } else {
                follower(&world)
            };
            world.inject(match kind {
                0 => FaultKind::WriteError {
                    peer,
                    away: DOWNTIME,
                },
                kind => FaultKind::SyncError {
                    peer,
                    power: kind == 1,
                    away: DOWNTIME,
                },
            });
            let mut load = Load::new(&[0, 1, 2]);
            load.until(&mut world, 5, "end of the peer", |world| {
                world.view(peer).is_none()
            });
            assert_marked(&world, "disk: failed under a peer");
            load.until(&mut world, 5, "restart", |world| world.view(peer).is_some());
            world.inject(FaultKind::LostWrites {
                peer,
                away: DOWNTIME,
            });
            settle(&mut world);
        }
    }
}

#[test]
fn a_peer_keeps_its_incarnation_through_temporary_read_errors() {
    let mut world = three(3);
    let (at, peer) = (leader(&world), follower(&world));
    write(&mut world, at, 0..20, 100);
    let before = world.member(peer);
    world.inject(FaultKind::ReadError {
        peer,
        lasts: Duration::from_secs(2),
    });
    wait_for_restart(&mut world, peer);
    assert_marked(&world, "disk: cannot be used at a start");
    assert_eq!(world.member(peer), before, "nothing was forgotten");
    settle(&mut world);
}

/// Two voters cannot elect a leader if one has lost its log. The simulator must therefore skip the
/// third voter's leave or the log loss, whichever comes second.
#[test]
fn the_simulator_never_combines_a_leave_with_another_voters_log_loss() {
    for seed in 0..16 {
        let mut world = three_with(seed, 1 << 20);
        let damaged = follower(&world);
        let leaver = 3 - leader(&world) - damaged;
        let at = leader(&world);
        write(&mut world, at, 0..20, 100);
        let loss = FaultKind::LostName {
            peer: damaged,
            away: Duration::from_secs(2),
        };
        let leave = FaultKind::Leave {
            peer: leaver,
            away: DOWNTIME,
            patience: Duration::from_secs(1),
        };
        world.run_for(Duration::from_millis(seed * 7));
        if seed.is_multiple_of(2) {
            world.inject(loss);
            world.inject(leave);
        } else {
            world.inject(leave);
            world.inject(loss);
        }
        world.run_for(Duration::from_secs(4));
        world.come_back();
        assert_no_violation(&world);
        assert_eq!(count(&world, "fault left out: not survivable"), 1);
    }
}

#[test]
fn the_liveness_check_waits_for_a_disk_write_that_outlasts_its_fault() {
    let mut world = world(1, &[Bootstrap::Expect(3); 3], |scenario| {
        scenario.storage = Storage::Disk;
        scenario.profile.keep_log = true;
        scenario.safety = Duration::from_secs(3);
        let kind = FaultKind::SlowDisk {
            peer: 1,
            delay: DurationRange::micros(100_000_000, 100_000_000),
            lasts: Duration::from_secs(2),
        };
        let at = Duration::from_millis(10);
        scenario.faults.push(quorate_sim::Fault { at, kind });
    });
    quorate_sim::run_world(&mut world);
    assert_no_violation(&world);
}
