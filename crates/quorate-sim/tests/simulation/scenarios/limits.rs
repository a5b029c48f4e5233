//! Backpressure at the limit on uncommitted bytes.

use std::time::Duration;

use quorate_core::{Bootstrap, limits};
use quorate_sim::{Action, ClientResult, World};

use crate::cluster::{settle, wait, world, write};

/// A value size just below the limit of a command.
const LARGE: u32 = 1_000_000;

/// Submits `writes` large writes through a peer, and returns their operation numbers.
fn flood(world: &mut World, peer: usize, writes: u32) -> Vec<usize> {
    let insert = |key| Action::Insert { key, size: LARGE };
    (0..writes)
        .filter_map(|key| world.ask(peer, insert(key), Duration::from_secs(2)))
        .collect()
}

/// Floods a partitioned peer. Writes beyond the limit must be refused at once, and new writes must
/// succeed after the partition heals.
fn refuses_beyond_the_cap(leads: bool) {
    let mut world = world(3, &[Bootstrap::Expect(3); 3], |_| {});
    settle(&mut world);
    let leader = world.leader().expect("a leader");
    let peer = if leads { leader } else { (leader + 1) % 3 };
    let paths = world.ways_of(peer);
    world.cut(&paths);
    let fit = limits::UNCOMMITTED_BYTES / LARGE as usize;
    let asked = flood(&mut world, peer, fit as u32 + 40);
    // This ends before check-quorum deposes the leader, and long before any request times out.
    world.run_for(Duration::from_millis(150));
    let results: Vec<Option<ClientResult>> = asked
        .iter()
        .map(|number| world.client_result(*number))
        .collect();
    let refused = results
        .iter()
        .filter(|results| **results == Some(ClientResult::Refused));
    let (refused, open) = (
        refused.count(),
        results.iter().filter(|t| t.is_none()).count(),
    );
    assert_eq!(refused + open, asked.len(), "{results:?}");
    assert!((30..=45).contains(&refused), "{refused} were refused");
    let view = world.view(peer).expect("the peer runs");
    let held = view.uncommitted_bytes;
    assert!(
        !leads || held > limits::UNCOMMITTED_BYTES / 2,
        "it holds {held} bytes"
    );

    wait(&mut world, 5, "answers", |world| {
        asked
            .iter()
            .all(|number| world.client_result(*number).is_some())
    });
    world.mend(&paths);
    settle(&mut world);
    write(&mut world, peer, 0..20, 40);
    settle(&mut world);
}

#[test]
fn a_leader_refuses_writes_beyond_the_uncommitted_limit_and_recovers() {
    refuses_beyond_the_cap(true);
}

#[test]
fn a_follower_refuses_writes_beyond_the_uncommitted_limit_and_recovers() {
    refuses_beyond_the_cap(false);
}
