//! A state machine's panic loses that peer's state, but harms no log, vote or other peer.

use std::time::Duration;

use quorate_core::{Bootstrap, CheckpointPolicy, GroupEvent};
use quorate_sim::{Action, DurationRange, FaultKind, Scenario, Storage, World};

use crate::cluster::{
    Load, assert_no_violation, events, restores, settle, wait, world, write, write_with_retries,
};

/// The timeout of clients' and operators' requests.
const TIMEOUT: Duration = Duration::from_secs(60);

const THREE_VOTERS: [Bootstrap; 3] = [Bootstrap::Expect(3); 3];

/// Three voters with a leader.
fn three(seed: u64, change: impl FnOnce(&mut Scenario)) -> World {
    let mut world = world(seed, &THREE_VOTERS, |scenario| {
        scenario.profile.voters = 3;
        change(scenario);
    });
    wait(&mut world, 10, "leader", |world| world.leader().is_some());
    settle(&mut world);
    world
}

/// Returns three voters with values of `size` bytes, once `peer` has compacted its log.
fn compacted(seed: u64, peer: usize, size: u32) -> World {
    let mut world = three(seed, |scenario| {
        scenario.profile.reserve_entries = 32;
    });
    write(&mut world, 0, 0..400, size);
    wait(&mut world, 10, "pruned log", |world| {
        let view = world.view(peer);
        view.is_some_and(|view| view.base.index.0 > 0)
    });
    world
}

fn on_disk(scenario: &mut Scenario) {
    scenario.storage = Storage::Disk;
    scenario.profile.keep_log = true;
}

fn fail_machine(world: &mut World, peer: usize, times: u32) {
    world.inject(FaultKind::MachineFailure {
        peer,
        times,
        away: Duration::from_millis(200),
    });
}

fn losses(world: &World, peer: usize) -> usize {
    let lost = |event: &GroupEvent| matches!(event, GroupEvent::StateLost { .. }).then_some(());
    events(world, peer, lost).len()
}

fn poisoned(world: &World, peer: usize) -> usize {
    let poisoned = |event: &GroupEvent| matches!(event, GroupEvent::Poisoned { .. }).then_some(());
    events(world, peer, poisoned).len()
}

#[test]
fn a_peer_replays_its_log_after_a_state_machine_failure() {
    for disk in [false, true] {
        for peer in 0..3 {
            let mut world = three(peer as u64, |scenario| {
                if disk {
                    on_disk(scenario);
                }
            });
            write(&mut world, 0, 0..40, 100);
            fail_machine(&mut world, peer, 1);
            let mut load = Load::new(&[0, 1, 2]);
            load.until(&mut world, 10, "loss", |world| losses(world, peer) == 1);
            load.until(&mut world, 10, "rebuilt state", |world| {
                world
                    .view(peer)
                    .is_some_and(|view| view.state_lost.is_none())
            });
            settle(&mut world);
            assert_eq!((losses(&world, peer), restores(&world, peer)), (1, 0));
            assert_eq!(poisoned(&world, peer), 0);
            assert!(load.written(&world) > 0);
        }
    }
}

#[test]
fn the_simulator_injects_no_second_failure_before_the_first_is_handled() {
    let mut world = three(3, |_| {});
    let leader = world.leader().expect("a leader");
    let slow = (leader + 1) % 3;
    world.inject(FaultKind::SlowPeer {
        peer: slow,
        delay: DurationRange::micros(20_000, 60_000),
        lasts: Duration::from_secs(10),
    });
    // The faults come faster than the peer's turns. A second failure would poison the group, which
    // this fault does not ask for.
    for key in 0..500 {
        fail_machine(&mut world, slow, 1);
        world.ask(leader, Action::Insert { key, size: 8 }, TIMEOUT);
        world.run_for(Duration::from_millis(10));
    }
    assert_no_violation(&world);
    assert!(losses(&world, slow) > 1);
    assert_eq!(poisoned(&world, slow), 0);
}

#[test]
fn a_peer_with_a_compacted_log_restores_a_snapshot_after_a_failure() {
    for peer in 0..3 {
        let mut world = compacted(4 + peer as u64, peer, 100);
        fail_machine(&mut world, peer, 1);
        let mut load = Load::new(&[0, 1, 2]);
        load.until(&mut world, 20, "restored state", |world| {
            restores(world, peer) == 1
        });
        settle(&mut world);
        for peer in 0..3 {
            write_with_retries(&mut world, peer, 7);
        }
    }
}

#[test]
fn the_last_voters_with_the_state_leave_only_after_a_peer_has_restored_it() {
    for peer in 0..3 {
        let mut world = compacted(16 + peer as u64, peer, 1_000);
        let others = [(peer + 1) % 3, (peer + 2) % 3];
        for other in others {
            world.inject(FaultKind::Narrow {
                one: peer,
                other,
                rate: 100_000,
                lasts: Duration::from_secs(60),
            });
        }
        fail_machine(&mut world, peer, 1);
        world.ask(others[0], Action::Insert { key: 1, size: 8 }, TIMEOUT);
        wait(&mut world, 10, "loss", |world| losses(world, peer) == 1);
        for other in others {
            world.leave(other, false, TIMEOUT);
        }
        wait(&mut world, 60, "single voter", |world| {
            let last = world.configurations().pop();
            last.is_some_and(|last| !last.is_joint() && last.voters.len() == 1)
        });
        let last = world.configurations().pop().expect("a configuration");
        assert_eq!(last.voters, world.member(peer).as_slice());
        assert_eq!(restores(&world, peer), 1);
        write_with_retries(&mut world, peer, 7);
        assert_no_violation(&world);
    }
}

#[test]
fn a_single_peer_replays_its_log_after_a_failure() {
    let mut world = world(1, &[Bootstrap::Alone], on_disk);
    wait(&mut world, 10, "leader", |world| world.leader().is_some());
    write(&mut world, 0, 0..40, 100);
    fail_machine(&mut world, 0, 1);
    let asked = Action::Insert { key: 1, size: 8 };
    world.ask(0, asked, Duration::from_secs(1));
    wait(&mut world, 10, "loss", |world| losses(world, 0) == 1);
    write_with_retries(&mut world, 0, 2);
    settle(&mut world);
}

#[test]
fn a_second_failure_during_the_replay_poisons_the_group_until_a_restart() {
    for peer in 0..3 {
        let mut world = three(8 + peer as u64, on_disk);
        write(&mut world, 0, 0..40, 100);
        fail_machine(&mut world, peer, 2);
        let mut load = Load::new(&[(peer + 1) % 3, (peer + 2) % 3]);
        load.until(&mut world, 10, "poisoned group", |world| {
            poisoned(world, peer) == 1
        });
        assert_eq!(losses(&world, peer), 2);
        load.until(&mut world, 10, "next start", |world| {
            world
                .view(peer)
                .is_some_and(|view| view.poisoned.is_none() && view.applied == view.last)
        });
        settle(&mut world);
        assert_no_violation(&world);
        write_with_retries(&mut world, peer, 7);
    }
}

#[test]
fn a_state_is_rebuilt_from_evicted_entries() {
    for seed in 0..6 {
        let mut world = world(seed, &THREE_VOTERS, |scenario| {
            on_disk(scenario);
            scenario.profile.reserve_bytes = 2_000;
            scenario.profile.checkpoints = Some(CheckpointPolicy {
                entries: Some(150),
                ..CheckpointPolicy::default()
            });
        });
        settle(&mut world);
        for first in (0..100 + 150 * (seed as u32 / 2)).step_by(10) {
            write(&mut world, 0, first..first + 10, 100);
        }
        settle(&mut world);
        assert!(world.view(0).unwrap().log_bytes() <= 2_500);
        fail_machine(&mut world, 0, 1);
        Load::new(&[0]).until(&mut world, 10, "rebuilt state", |world| {
            losses(world, 0) == 1 && world.view(0).unwrap().state_lost.is_none()
        });
        settle(&mut world);
        assert_eq!((restores(&world, 0), poisoned(&world, 0)), (0, 0));
        assert!(world.marks().contains_key("log.evicted_entries_applied"));
    }
}
