//! Leadership transfer.

use std::time::Duration;

use quorate_core::{Bootstrap, Reply};
use quorate_sim::{Action, ClientResult, World};

use crate::cluster::{Load, assert_no_violation, settle, wait, world, write, write_with_retries};

const TIMEOUT: Duration = Duration::from_secs(3);

/// Waits for the reply to a transfer request, and returns it.
#[track_caller]
fn answer(world: &mut World, request: u64) -> Reply {
    wait(world, 4, "answer", |world| world.granted(request).is_some());
    world.granted(request).cloned().expect("the wait succeeded")
}

#[test]
fn any_peer_can_request_a_transfer_to_any_voter_under_load() {
    let mut world = world(1, &[Bootstrap::Expect(3); 3], |_| {});
    settle(&mut world);
    let mut load = Load::new(&[0, 1, 2]);
    for round in 0..12 {
        let leader = world.leader().expect("the wait succeeded");
        let (asked, to) = (round % 3, (leader + 1 + round % 2) % 3);
        let before = world.now();
        let request = world
            .transfer(asked, Some(to), TIMEOUT)
            .expect("the peer runs");
        // Read at every peer during the transfer. The checkers verify each result.
        for peer in 0..3 {
            world.ask(
                peer,
                Action::Read {
                    key: 100_000,
                    linearizable: true,
                },
                TIMEOUT,
            );
        }
        load.until(&mut world, 3, "answer", |world| {
            world.granted(request).is_some()
        });
        assert_eq!(world.granted(request), Some(&Reply::Done));
        let took = world.now() - before;
        // A transfer does not wait for an election timeout.
        assert!(took < Duration::from_millis(200), "it took {took:?}");
        let until = world.now() + Duration::from_millis(50);
        load.until(&mut world, 1, "new leader", |world| {
            world.leader() == Some(to) && world.now() > until
        });
    }
    settle(&mut world);
    assert!(load.written(&world) > 200);
}

#[test]
fn a_transfer_without_a_target_picks_another_voter() {
    for asked in 0..3 {
        let mut world = world(asked as u64, &[Bootstrap::Expect(3); 3], |_| {});
        settle(&mut world);
        let before = world.leader();
        let request = world.transfer(asked, None, TIMEOUT).expect("the peer runs");
        assert_eq!(answer(&mut world, request), Reply::Done);
        settle(&mut world);
        assert_ne!(world.leader(), before);
    }
}

#[test]
fn an_impossible_or_redundant_transfer_is_answered_at_once() {
    let modes = [Bootstrap::Alone, Bootstrap::Join];
    let mut world = world(5, &modes, |_| {});
    settle(&mut world);
    for asked in 0..2 {
        let learner = world
            .transfer(asked, Some(1), TIMEOUT)
            .expect("the peer runs");
        let nobody = world.transfer(asked, None, TIMEOUT).expect("the peer runs");
        let itself = world
            .transfer(asked, Some(0), TIMEOUT)
            .expect("the peer runs");
        let before = world.now();
        assert_eq!(answer(&mut world, learner), Reply::NotVoter);
        assert_eq!(answer(&mut world, nobody), Reply::LastVoter);
        assert_eq!(answer(&mut world, itself), Reply::Done);
        assert!(world.now() - before < Duration::from_millis(300));
    }
    assert_eq!(world.leader(), Some(0));
    write(&mut world, 1, 0..5, 20);
}

#[test]
fn a_transfer_to_a_crashed_peer_aborts_and_queued_writes_succeed() {
    let mut reached = 0;
    for step in 0..30 {
        let mut world = world(step % 3, &[Bootstrap::Expect(3); 3], |scenario| {
            scenario.profile.replace_after = Duration::from_secs(60);
        });
        settle(&mut world);
        let leader = world.leader().expect("a leader");
        let (target, other) = ((leader + 1) % 3, (leader + 2) % 3);
        let request = world
            .transfer(other, Some(target), TIMEOUT)
            .expect("the peer runs");
        world.run_for(Duration::from_micros(step * 100));
        world.kill(target);
        let insert = |key| Action::Insert { key, size: 40 };
        let asked: Vec<usize> = (0..20)
            .filter_map(|key| world.ask(other, insert(key), TIMEOUT))
            .collect();
        wait(&mut world, 4, "answers", |world| {
            let answered = |number: &usize| world.client_result(*number).is_some();
            world.granted(request).is_some() && asked.iter().all(answered)
        });
        // Writes forwarded to a target that already led may be lost with it. Writes that waited at
        // the old leader must succeed.
        if world.marks().contains_key("transfer.called_off") {
            reached += 1;
            let written = |number: &usize| {
                matches!(world.client_result(*number), Some(ClientResult::Written(_)))
            };
            assert!(asked.iter().all(written), "step {step}");
        }
        write_with_retries(&mut world, other, 20);
        world.start(target);
        settle(&mut world);
    }
    assert!(reached > 5, "only {reached} transfers were aborted");
}

#[test]
fn a_transfer_to_an_unreachable_peer_fails_and_keeps_the_leader() {
    let mut world = world(8, &[Bootstrap::Expect(3); 3], |_| {});
    settle(&mut world);
    let leader = world.leader().expect("a leader");
    let target = (leader + 1) % 3;
    let paths = world.ways_of(target);
    world.cut(&paths);
    let request = world
        .transfer(leader, Some(target), TIMEOUT)
        .expect("the peer runs");
    write(&mut world, leader, 0..10, 40);
    assert_eq!(answer(&mut world, request), Reply::Unavailable);
    assert_eq!(world.leader(), Some(leader));
    world.mend(&paths);
    settle(&mut world);
    assert_no_violation(&world);
}
