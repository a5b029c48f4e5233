//! Clients with idempotency keys: each write takes effect exactly once, despite faults.
//!
//! The checkers verify that no write is applied twice, and that repeats get the same outcome. These
//! tests verify that the writes succeed.

use std::time::Duration;

use quorate_core::{Bootstrap, Role};
use quorate_sim::{Action, ClientResult, FaultKind, World};

use crate::{
    cluster::{assert_no_violation, restores, settle, wait, world},
    scaled,
};

const TIMEOUT: Duration = Duration::from_secs(4);

/// Clients that send a write with an idempotency key every 4 ms, through each peer in turn.
struct Writers {
    asked: Vec<usize>,
}

impl Writers {
    fn write_for(&mut self, world: &mut World, millis: u64) {
        for _ in 0..millis / 4 {
            let next = self.asked.len() as u32;
            let action = Action::Insert {
                key: next % 50,
                size: 64,
            };
            let peer = next as usize % world.peers();
            self.asked
                .extend(world.ask_named(peer, next % 3, action, TIMEOUT));
            world.run_for(Duration::from_millis(4));
        }
        assert_no_violation(world);
    }

    /// Waits for all results, and returns the number of acknowledged writes.
    #[track_caller]
    fn written(&self, world: &mut World) -> usize {
        wait(world, 30, "answers", |world| {
            self.asked
                .iter()
                .all(|number| world.client_result(*number).is_some())
        });
        let result = |number: &&usize| {
            matches!(
                world.client_result(**number),
                Some(ClientResult::Written(_))
            )
        };
        self.asked.iter().filter(result).count()
    }
}

fn mark(world: &World, name: &str) -> u64 {
    world.report(0).marks.get(name).copied().unwrap_or_default()
}

#[test]
#[ignore = "slow"]
fn every_write_succeeds_while_leaders_crash() {
    let mut world = world(1, &[Bootstrap::Expect(5); 5], |_| {});
    settle(&mut world);
    let mut writers = Writers { asked: Vec::new() };
    for _ in 0..6 {
        writers.write_for(&mut world, 200);
        let leader = world.leader().expect("a leader");
        world.crash(leader, Duration::from_millis(700));
        writers.write_for(&mut world, 1_500);
        wait(&mut world, 10, "leader", |world| world.leader().is_some());
    }
    let written = writers.written(&mut world);
    assert_eq!(written, writers.asked.len(), "{}", world.report(0));
    settle(&mut world);
    assert!(mark(&world, "client table: repeated") > 20);
}

#[test]
#[ignore = "slow"]
fn every_write_succeeds_while_leaders_are_partitioned() {
    let mut world = world(2, &[Bootstrap::Expect(3); 3], |_| {});
    settle(&mut world);
    let mut writers = Writers { asked: Vec::new() };
    for _ in 0..6 {
        writers.write_for(&mut world, 100);
        let leader = world.leader().expect("a leader");
        let paths = world.ways_of(leader);
        world.cut(&paths);
        writers.write_for(&mut world, 1_200);
        world.mend(&paths);
        wait(&mut world, 10, "leader", |world| world.leader().is_some());
    }
    let written = writers.written(&mut world);
    assert_eq!(written, writers.asked.len(), "{}", world.report(0));
    settle(&mut world);
}

#[test]
#[ignore = "slow"]
fn a_restored_peer_resolves_pending_writes_from_the_client_table() {
    let (mut asked, mut restored) = (0, 0);
    let seeds = scaled(2, 8);
    for seed in 0..seeds {
        // A partitioned leader misses compacted entries, while its clients' outcomes are unknown.
        let mut world = world(seed, &[Bootstrap::Expect(3); 3], |scenario| {
            scenario.profile.reserve_entries = 32;
            scenario.profile.replace_after = Duration::from_secs(60);
        });
        settle(&mut world);
        let mut writers = Writers { asked: Vec::new() };
        for _ in 0..6 {
            writers.write_for(&mut world, 300);
            let leader = world.leader().expect("a leader");
            let paths = world.ways_of(leader);
            // The other peers may or may not commit the leader's last entries.
            world.cut(&paths);
            writers.write_for(&mut world, 600);
            wait(&mut world, 10, "pruned log", |world| {
                let last = world.view(leader).expect("the peer runs").last.index;
                // The new leader must have compacted entries that the old leader lacks.
                [1, 2].iter().any(|other| {
                    let other = world.view((leader + other) % 3).expect("the peer runs");
                    other.role == Role::Leader && other.base.index > last
                })
            });
            world.mend(&paths);
            // A later leader may still have the entries, so not every round causes a restore.
            settle(&mut world);
            asked += mark(&world, "raft.asks_client_table");
        }
        restored += (0..3).map(|peer| restores(&world, peer)).sum::<usize>();
        let written = writers.written(&mut world);
        assert_eq!(written, writers.asked.len(), "{}", world.report(0));
    }
    assert!(restored as u64 > seeds * 5 / 2, "{restored} restores");
    assert!(asked > 0, "no peer was in doubt when it installed");
}

#[test]
fn an_idle_client_expires_and_registers_again() {
    let mut world = world(4, &[Bootstrap::Expect(3); 3], |scenario| {
        scenario.client_limits.idle_entries = 100;
        scenario.client_limits.idle_time = 500;
        scenario.client_limits.step = 50;
    });
    settle(&mut world);
    let idle = 9;
    let insert = |key| Action::Insert { key, size: 16 };
    let first = world.ask_named(0, idle, insert(1), TIMEOUT);
    let result = |world: &World, number: Option<usize>| world.client_result(number?);
    wait(&mut world, 5, "answer", |world| {
        result(world, first).is_some()
    });
    let mut writers = Writers { asked: Vec::new() };
    writers.write_for(&mut world, 3_000);
    let late = world.ask_named(1, idle, insert(1), TIMEOUT);
    wait(&mut world, 5, "answer", |world| {
        result(world, late).is_some()
    });
    assert_eq!(result(&world, late), Some(ClientResult::Forgotten));
    let anew = world.ask_named(2, idle, insert(1), TIMEOUT);
    wait(&mut world, 5, "answer", |world| {
        result(world, anew).is_some()
    });
    assert!(matches!(
        result(&world, anew),
        Some(ClientResult::Written(_))
    ));
    let written = writers.written(&mut world);
    assert_eq!(written, writers.asked.len(), "those in use do not expire");
    settle(&mut world);
}

#[test]
fn a_day_of_clock_skew_expires_no_client() {
    let mut world = world(5, &[Bootstrap::Expect(3); 3], |scenario| {
        scenario.client_limits.idle_entries = 50;
        for (peer, plan) in scenario.peers.iter_mut().enumerate() {
            plan.skew = (peer as i64 - 1) * 24 * 3_600 * 1_000;
        }
    });
    settle(&mut world);
    let idle = 9;
    let insert = |key| Action::Insert { key, size: 16 };
    let first = world.ask_named(0, idle, insert(1), TIMEOUT);
    let mut writers = Writers { asked: Vec::new() };
    for peer in [0, 1, 2, 0, 1, 2] {
        writers.write_for(&mut world, 300);
        if world.leader() != Some(peer) {
            world.transfer(0, Some(peer), TIMEOUT);
        }
        writers.write_for(&mut world, 300);
    }
    let late = world.ask_named(1, idle, insert(1), TIMEOUT);
    wait(&mut world, 5, "answers", |world| {
        [first, late].iter().all(|number| {
            number.is_some_and(|number| {
                matches!(world.client_result(number), Some(ClientResult::Written(_)))
            })
        })
    });
    settle(&mut world);
    assert_eq!(mark(&world, "client table: expired"), 0);
}

#[test]
#[ignore = "slow"]
fn writes_apply_once_despite_lost_duplicated_and_reordered_frames() {
    let mut world = world(6, &[Bootstrap::Expect(3); 3], |_| {});
    settle(&mut world);
    world.inject(FaultKind::Storm {
        weather: quorate_sim::PacketFaults {
            loss: 20_000,
            duplication: 100_000,
            reordering: 100_000,
            lateness: quorate_sim::DurationRange::micros(100, 200_000),
        },
        lasts: Duration::from_secs(10),
    });
    let mut writers = Writers { asked: Vec::new() };
    writers.write_for(&mut world, 6_000);
    let written = writers.written(&mut world);
    assert!(written * 10 > writers.asked.len() * 9, "{written} written");
    settle(&mut world);
}
