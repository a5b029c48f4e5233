//! Removing many keys at once causes no election.
//!
//! The tests also count log entries, because on a fast machine even one long entry would pass.

use std::time::Duration;

use quorate::{Expiry, Group, GroupProfile, Map, Read, Term, testing::Cluster};
use quorate_tests::rounds;

use crate::common::{PATIENCE, soon};

const BATCH: u64 = 4_000;

fn keys() -> u64 {
    rounds(12_000, 60_000)
}

/// Starts three peers whose election timeout is long enough for a busy test machine.
async fn cluster() -> (Cluster, Group, Map<u64, u64>) {
    let profile = GroupProfile {
        election_min: Duration::from_secs(5),
        election_max: Duration::from_secs(6),
        ..GroupProfile::lan()
    };
    let builder = Cluster::builder(3).memory().profile(profile);
    let cluster = soon(builder.timeout(PATIENCE).start()).await.unwrap();
    let group = cluster.peer(0).group.clone();
    let map = group.map("keys");
    (cluster, group, map)
}

/// Inserts the keys, and returns the term of the first write.
async fn fill(group: &Group, map: &Map<u64, u64>, expiry: Expiry) -> Term {
    let mut terms = Vec::new();
    for first in (0..keys()).step_by(BATCH as usize) {
        let inserts = (first..first + BATCH).map(|key| map.insert_with(key, key, expiry));
        let done = soon(group.atomically(Vec::from_iter(inserts))).await;
        terms.push(done.unwrap().cursor.term);
    }
    terms[0]
}

async fn assert_empty_in_term(cluster: &Cluster, map: &Map<u64, u64>, term: Term) {
    soon(map.wait_until(|map| Ok(map.is_empty())))
        .await
        .unwrap();
    assert_eq!(soon(map.insert(0, 0)).await.unwrap().cursor.term, term);
    soon(cluster.converged()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_clear_is_one_entry_and_holds_no_election() {
    let (cluster, group, map) = cluster().await;
    let term = fill(&group, &map, Expiry::Ttl(Duration::from_secs(3_600))).await;
    assert_eq!(soon(map.clear()).await.unwrap().outcome, keys());
    assert_eq!(soon(map.len(Read::Linearizable)).await, Ok(0));
    assert_empty_in_term(&cluster, &map, term).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_keys_of_one_lease_expire_over_many_entries_and_hold_no_election() {
    let (cluster, group, map) = cluster().await;
    let grant = group.leases().grant(Duration::from_secs(3_600));
    let lease = soon(grant).await.unwrap().outcome;
    let term = fill(&group, &map, Expiry::Lease(lease)).await;
    let revoked = soon(group.leases().revoke(lease)).await.unwrap().cursor;
    let empty = soon(map.wait_until(|map| Ok(map.is_empty()))).await;
    let entries = empty.unwrap().cursor().index.since(revoked.index) + 1;
    assert!(entries >= keys() / BATCH, "only {entries} entries");
    assert_empty_in_term(&cluster, &map, term).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn keys_with_their_own_ttls_expire_and_hold_no_election() {
    let (cluster, group, map) = cluster().await;
    let term = fill(&group, &map, Expiry::Ttl(Duration::from_secs(2))).await;
    assert_empty_in_term(&cluster, &map, term).await;
}
