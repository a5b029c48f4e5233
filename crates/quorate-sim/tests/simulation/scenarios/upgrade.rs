//! Upgrades of the state machine's version, and peers that cannot run the new version.

use std::time::Duration;

use quorate_core::{Bootstrap, Event, GroupEvent, LearnerReason, Versions};
use quorate_sim::{Action, ClientResult, FaultKind, Keep, Scenario, Storage, World};

use crate::{
    cluster::{assert_no_violation, settle, wait, world, write, write_with_retries},
    scaled,
};

const TIMEOUT: Duration = Duration::from_secs(3);

/// Returns the supported versions for each start of a peer: from 1 up to each of `highest`.
fn versions_up_to(highest: &[u32]) -> Vec<Versions> {
    let up_to = |last: &u32| Versions::new(1..=*last).expect("a valid range");
    highest.iter().map(up_to).collect()
}

/// Returns three voters with disks. `all` has each peer's highest version at each start.
fn three_voters(seed: u64, all: [&[u32]; 3]) -> World {
    let mut scenario = Scenario::calm(seed, Storage::Disk, &[Bootstrap::Expect(3); 3]);
    for (plan, highest) in scenario.peers.iter_mut().zip(all) {
        plan.reads = versions_up_to(highest);
    }
    let mut world = World::new(scenario, scaled(Keep::Nothing, Keep::LastEvents(40)));
    world.listen();
    world
}

fn restart(world: &mut World, peer: usize) {
    world.inject(FaultKind::Crash {
        peer,
        away: Duration::from_millis(100),
    });
    wait(world, 2, "end of a process", |world| {
        world.member(peer).is_none()
    });
    wait(world, 2, "start", |world| world.member(peer).is_some());
}

fn version(world: &World, peer: usize) -> Option<u32> {
    world.view(peer).map(|view| view.version())
}

#[track_caller]
fn all_at(world: &mut World, peers: &[usize], wanted: u32) {
    wait(world, 20, "version", |world| {
        peers
            .iter()
            .all(|peer| version(world, *peer) == Some(wanted))
    });
}

/// Returns true if a peer has reported that it cannot run the version `wanted`.
fn cannot_run(world: &World, peer: usize, wanted: u32) -> bool {
    world.observed_events().iter().any(|observed| {
        let Event::Group { event, .. } = &observed.event else {
            return false;
        };
        let reported = matches!(event, GroupEvent::CannotRun { version, .. } if *version == wanted);
        observed.peer == peer && reported
    })
}

#[test]
fn the_last_restart_of_a_rolling_upgrade_upgrades_the_group() {
    let mut world = three_voters(1, [&[1, 2], &[1, 3], &[1, 2]]);
    settle(&mut world);
    for peer in 0..3 {
        write(&mut world, peer, 0..20, 64);
        world.run_for(Duration::from_secs(2));
        let versions = [0, 1, 2].map(|peer| version(&world, peer));
        assert_eq!(versions, [Some(1); 3], "before {peer} was started anew");
        restart(&mut world, peer);
        settle(&mut world);
    }
    all_at(&mut world, &[0, 1, 2], 2);
    write_with_retries(&mut world, 0, 100);
    settle(&mut world);
    // A restarted replica replays the whole log, through both versions.
    restart(&mut world, 2);
    settle(&mut world);
    assert_eq!(version(&world, 2), Some(2));
}

#[test]
fn a_joiner_without_version_1_catches_up_with_an_upgraded_group() {
    let founder = Bootstrap::Expect(3);
    let modes = [founder, founder, founder, Bootstrap::Join];
    let mut scenario = Scenario::calm(4, Storage::Disk, &modes);
    for plan in &mut scenario.peers[..3] {
        plan.reads = versions_up_to(&[1, 2]);
    }
    scenario.peers[3].reads = vec![Versions::new(2..=2).expect("a valid range")];
    scenario.peers[3].start = Duration::from_secs(60);
    let mut world = World::new(scenario, scaled(Keep::Nothing, Keep::LastEvents(40)));
    world.listen();
    wait(&mut world, 10, "leader", |world| world.leader().is_some());
    write_with_retries(&mut world, 0, 1);
    for peer in 0..3 {
        restart(&mut world, peer);
        write_with_retries(&mut world, peer, 2);
    }
    all_at(&mut world, &[0, 1, 2], 2);
    write_with_retries(&mut world, 0, 3);
    // The log still starts with entries of version 1, which the joiner cannot run.
    assert_eq!(world.view(0).unwrap().base.index.0, 0);
    wait(&mut world, 70, "start", |world| world.member(3).is_some());
    write_with_retries(&mut world, 3, 4);
    settle(&mut world);
    let (first, joiner) = (world.view(0).unwrap(), world.view(3).unwrap());
    assert_eq!((joiner.version(), joiner.applied), (2, first.applied));
}

#[test]
fn an_outdated_peer_replicates_and_reports_that_it_cannot_apply() {
    let mut world = three_voters(2, [&[2], &[2], &[2, 1, 2]]);
    all_at(&mut world, &[0, 1, 2], 2);
    write_with_retries(&mut world, 0, 1);
    settle(&mut world);
    restart(&mut world, 2);
    wait(&mut world, 10, "CannotRun event", |world| {
        cannot_run(world, 2, 2)
    });
    // With peer 1 down, a commit needs the outdated peer's acknowledgement.
    world.inject(FaultKind::Crash {
        peer: 1,
        away: Duration::from_secs(2),
    });
    wait(&mut world, 2, "end", |world| world.member(1).is_none());
    write_with_retries(&mut world, 0, 2);
    let (first, old) = (world.view(0).unwrap(), world.view(2).unwrap());
    assert_eq!(old.durable, first.commit);
    assert!(old.applied < first.applied);
    // The outdated peer forwards writes, but refuses reads.
    write_with_retries(&mut world, 2, 3);
    let action = Action::Read {
        key: 3,
        linearizable: true,
    };
    let read = world.ask(2, action, TIMEOUT).unwrap();
    wait(&mut world, 4, "answer", |world| {
        world.client_result(read).is_some()
    });
    assert_eq!(world.client_result(read), Some(ClientResult::Refused));
    assert!(world.marks().contains_key("upgrade.read_refused"));
    assert_no_violation(&world);
    wait(&mut world, 10, "start", |world| world.member(1).is_some());
    restart(&mut world, 2);
    settle(&mut world);
    assert_eq!(version(&world, 2), Some(2));
}

#[test]
fn an_outdated_leader_transfers_leadership() {
    let mut world = three_voters(3, [&[2, 1], &[2], &[2]]);
    all_at(&mut world, &[0, 1, 2], 2);
    write_with_retries(&mut world, 1, 1);
    settle(&mut world);
    restart(&mut world, 0);
    wait(&mut world, 10, "CannotRun event", |world| {
        cannot_run(world, 0, 2)
    });
    wait(&mut world, 10, "leader", |world| world.leader().is_some());
    assert_ne!(world.leader(), Some(0));
    let request = world.transfer(1, Some(0), TIMEOUT).unwrap();
    wait(&mut world, 4, "answer", |world| {
        world.granted(request).is_some()
    });
    wait(&mut world, 4, "other leader", |world| {
        let marked = world.marks().contains_key("upgrade.leader_is_too_old");
        marked && world.leader().is_some_and(|leader| leader != 0)
    });
    write_with_retries(&mut world, 0, 2);
    assert_no_violation(&world);
}

#[test]
fn a_group_without_version_1_starts_with_an_upgrade() {
    let mut world = world(4, &[Bootstrap::Expect(3); 3], |scenario| {
        for plan in &mut scenario.peers {
            plan.reads = vec![Versions::new(2..=3).unwrap()];
        }
    });
    wait(&mut world, 5, "peers", |world| world.member(2).is_some());
    // This write arrives before the first election, but must follow the upgrade in the log.
    let early = Action::Insert { key: 1, size: 16 };
    let early = world.ask(1, early, TIMEOUT).unwrap();
    wait(&mut world, 5, "answer", |world| {
        world.client_result(early).is_some()
    });
    assert!(matches!(
        world.client_result(early),
        Some(ClientResult::Written(_))
    ));
    all_at(&mut world, &[0, 1, 2], 3);
    write(&mut world, 0, 0..20, 64);
    settle(&mut world);
}

#[test]
fn a_joiner_that_is_too_old_stays_a_learner() {
    let modes = [Bootstrap::Alone, Bootstrap::Join, Bootstrap::Join];
    let mut world = world(5, &modes, |scenario| {
        for (plan, highest) in scenario.peers.iter_mut().zip([[2], [2], [1]]) {
            plan.reads = versions_up_to(&highest);
        }
        scenario.peers[2].start = Duration::from_secs(3);
    });
    all_at(&mut world, &[0, 1], 2);
    write_with_retries(&mut world, 0, 1);
    wait(&mut world, 20, "CannotRun event", |world| {
        cannot_run(world, 2, 2)
    });
    world.run_for(Duration::from_secs(10));
    let leader = world.leader().expect("a leader");
    let old = world.member(2).unwrap();
    let view = world.view(leader).unwrap();
    assert!(view.configuration.is_learner(old));
    let other = view.members().into_iter().find(|one| one.member == old);
    let why = other.and_then(|one| one.followed?.learner);
    assert_eq!(why, Some(LearnerReason::OtherVersion));
    write_with_retries(&mut world, 2, 2);
    assert_no_violation(&world);
}

#[test]
fn a_new_group_upgrades_before_its_first_command() {
    for seed in 0..8 {
        let mut world = three_voters(seed, [&[2], &[2], &[2]]);
        wait(&mut world, 10, "leader", |world| world.leader().is_some());
        let leader = world.leader().unwrap();
        write_with_retries(&mut world, leader, 0);
        assert_eq!(version(&world, leader), Some(2), "seed {seed}");
        settle(&mut world);
    }
}
