//! A quorum recovers while the other peers stay broken, and the liveness check enforces that.

use quorate_core::{Bootstrap, Role};
use quorate_sim::{Canary, PermanentFault, PermanentFaultKind, Scenario, Storage, World};

use crate::{
    cluster::{assert_no_violation, settle, world, write},
    scaled,
};

const FAULT_KINDS: [PermanentFaultKind; 7] = [
    PermanentFaultKind::Down,
    PermanentFaultKind::Paused,
    PermanentFaultKind::Apart,
    PermanentFaultKind::Deaf,
    PermanentFaultKind::Mute,
    PermanentFaultKind::NoSpace,
    PermanentFaultKind::SlowDisk,
];

/// Returns five converged voters with a few writes.
fn five(seed: u64, storage: Storage, change: impl FnOnce(&mut Scenario)) -> World {
    let mut world = world(seed, &[Bootstrap::Expect(5); 5], |scenario| {
        scenario.storage = storage;
        scenario.profile.voters = 5;
        change(scenario);
    });
    settle(&mut world);
    write(&mut world, 0, 0..20, 40);
    world
}

#[test]
#[ignore = "slow"]
fn a_majority_recovers_while_two_peers_stay_broken() {
    let cases = [(0, Storage::Disk), (1, Storage::Memory), (2, Storage::Disk)];
    for (seed, storage) in cases.into_iter().take(scaled(1, cases.len())) {
        for one in FAULT_KINDS {
            for other in FAULT_KINDS {
                let broken = [(1, one), (3, other)];
                let mut world = five(seed, storage, |scenario| {
                    scenario.broken = broken
                        .map(|(peer, how)| PermanentFault { peer, how })
                        .into();
                });
                world.come_back();
                assert_no_violation(&world);
                let marks = world.marks();
                assert_eq!(marks.get("liveness: a quorum alone"), Some(&1));
                assert_eq!(marks.get("liveness: too many to stay broken"), None);
            }
        }
    }
}

#[test]
fn a_leader_that_stays_broken_is_replaced() {
    for how in FAULT_KINDS {
        let alike = five(5, Storage::Disk, |_| {});
        let leader = alike.leader().expect("a leader");
        let mut world = five(5, Storage::Disk, |scenario| {
            scenario.broken = vec![PermanentFault { peer: leader, how }];
        });
        assert_eq!(world.leader(), Some(leader));
        world.come_back();
        assert_no_violation(&world);
        let view = world.view(leader).expect("all are healed at the end");
        assert_ne!(view.role, Role::Leader, "{how:?}");
    }
}

#[test]
fn the_simulator_leaves_at_most_a_minority_broken() {
    let mut world = five(3, Storage::Disk, |scenario| {
        scenario.broken = (0..5)
            .map(|peer| PermanentFault {
                peer,
                how: PermanentFaultKind::Down,
            })
            .collect();
    });
    world.come_back();
    assert_no_violation(&world);
    let marks = world.marks();
    assert_eq!(
        marks.get("liveness: without one that is down"),
        Some(&2),
        "{marks:?}"
    );
    assert_eq!(marks.get("liveness: too many to stay broken"), Some(&3));
}

#[test]
fn the_liveness_check_catches_a_group_that_needs_all_its_voters() {
    let run = |broken: Vec<PermanentFault>| {
        let mut world = five(4, Storage::Disk, |scenario| {
            scenario.bug = Canary::named("all-must-have-it");
            scenario.broken = broken;
        });
        world.come_back();
        world.violation().map(|found| found.detail.clone())
    };
    assert_eq!(run(Vec::new()), None);
    let (peer, how) = (2, PermanentFaultKind::Down);
    let detail = run(vec![PermanentFault { peer, how }]).expect("a liveness violation");
    assert!(detail.contains("a quorum"), "{detail}");
}
