//! Helpers for scripted scenarios, which start from a small cluster without faults.

use std::time::Duration;

use quorate_core::{Bootstrap, Event, GroupEvent};
use quorate_sim::{Action, ClientResult, Keep, Scenario, Storage, World};

use crate::scaled;

/// The timeout of a client's request.
const TIMEOUT: Duration = Duration::from_secs(4);

/// Creates a world from a fault-free scenario that `change` adjusts, and records the peers' events.
pub(crate) fn world(seed: u64, modes: &[Bootstrap], change: impl FnOnce(&mut Scenario)) -> World {
    let mut scenario = Scenario::calm(seed, Storage::Memory, modes);
    change(&mut scenario);
    let mut world = World::new(scenario, scaled(Keep::Nothing, Keep::LastEvents(40)));
    world.listen();
    world
}

/// Runs until `wanted` holds. Panics with the run's report after `seconds`.
#[track_caller]
pub(crate) fn wait(
    world: &mut World,
    seconds: u64,
    what: &str,
    wanted: impl FnMut(&World) -> bool,
) {
    if !world.run_until(Duration::from_secs(seconds), wanted) {
        let divided = world.divided();
        panic!("no {what} in {seconds} s: {divided:?}\n{}", world.report(0));
    }
}

/// Runs until the run has reached a coverage mark.
#[track_caller]
pub(crate) fn reach(world: &mut World, mark: &str) {
    wait(world, 30, mark, |world| world.marks().contains_key(mark));
}

/// Runs until the peers have converged, and checks that no invariant was violated.
#[track_caller]
pub(crate) fn settle(world: &mut World) {
    wait(world, 60, "settled group", |world| {
        world.divided().is_none()
    });
    assert_no_violation(world);
}

/// Checks that no invariant was violated.
#[track_caller]
pub(crate) fn assert_no_violation(world: &World) {
    assert!(world.violation().is_none(), "{}", world.report(0));
}

/// Returns the running peers that vote in the latest committed configuration.
pub(crate) fn voters(world: &World) -> Vec<usize> {
    let committed = world.configurations().pop().unwrap_or_default();
    let votes = |peer: &usize| world.member(*peer).is_some_and(|it| committed.is_voter(it));
    (0..world.peers()).filter(votes).collect()
}

/// Writes `keys` through `peer` at intervals of 0.5 ms, then waits for all acknowledgements.
#[track_caller]
pub(crate) fn write(world: &mut World, peer: usize, keys: std::ops::Range<u32>, size: u32) {
    let mut asked = Vec::new();
    for key in keys {
        asked.push(
            world
                .ask(peer, Action::Insert { key, size }, TIMEOUT)
                .expect("the peer runs"),
        );
        world.run_for(Duration::from_micros(500));
    }
    wait(world, 10, "acknowledged writes", |world| {
        asked
            .iter()
            .all(|number| matches!(world.client_result(*number), Some(ClientResult::Written(_))))
    });
}

/// Writes through `peer` until a write is acknowledged.
#[track_caller]
pub(crate) fn write_with_retries(world: &mut World, peer: usize, key: u32) {
    for _ in 0..10 {
        let number = world
            .ask(peer, Action::Insert { key, size: 32 }, TIMEOUT)
            .expect("the peer runs");
        wait(world, 10, "answer", |world| {
            world.client_result(number).is_some()
        });
        if matches!(world.client_result(number), Some(ClientResult::Written(_))) {
            return;
        }
    }
    panic!(
        "no write through peer {peer} is acknowledged\n{}",
        world.report(0)
    );
}

/// A background write load through some peers.
pub(crate) struct Load {
    peers: Vec<usize>,
    next: u32,
    asked: Vec<usize>,
}

impl Load {
    pub(crate) fn new(peers: &[usize]) -> Self {
        Self {
            peers: peers.to_vec(),
            next: 0,
            asked: Vec::new(),
        }
    }

    /// Sends a write every 2 ms until `wanted` holds.
    #[track_caller]
    pub(crate) fn until(
        &mut self,
        world: &mut World,
        seconds: u64,
        what: &str,
        wanted: impl Fn(&World) -> bool,
    ) {
        let end = world.now() + Duration::from_secs(seconds);
        while !wanted(world) {
            let peer = self.peers[self.next as usize % self.peers.len()];
            let key = 100_000 + self.next % 500;
            self.next += 1;
            self.asked
                .extend(world.ask(peer, Action::Insert { key, size: 64 }, TIMEOUT));
            world.run_for(Duration::from_millis(2));
            assert_no_violation(world);
            assert!(
                world.now() < end,
                "no {what} in {seconds} s\n{}",
                world.report(0)
            );
        }
    }

    /// Returns how many writes were acknowledged.
    pub(crate) fn written(&self, world: &World) -> usize {
        self.asked
            .iter()
            .filter(|number| {
                matches!(
                    world.client_result(**number),
                    Some(ClientResult::Written(_))
                )
            })
            .count()
    }
}

/// Filters and maps a peer's group events with `pick`, in order.
pub(crate) fn events<T>(
    world: &World,
    peer: usize,
    pick: impl Fn(&GroupEvent) -> Option<T>,
) -> Vec<T> {
    world
        .observed_events()
        .iter()
        .filter(|observed| observed.peer == peer)
        .filter_map(|observed| match &observed.event {
            Event::Group { event, .. } => pick(event),
            _ => None,
        })
        .collect()
}

/// Returns the number of snapshots that a peer has restored.
pub(crate) fn restores(world: &World, peer: usize) -> usize {
    events(world, peer, |event| {
        matches!(event, GroupEvent::Restored { .. }).then_some(())
    })
    .len()
}
