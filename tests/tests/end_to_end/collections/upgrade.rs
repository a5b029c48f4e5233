//! New operations in a group that still runs state machine version 1.

use std::path::Path;

use futures::{StreamExt, TryStreamExt, stream};
use quorate::{GroupBuilder, prelude::*};

use super::{outcome, start};
use crate::common::{PATIENCE, meeting_place, soon};

/// Joins a group of collections, and supports only their first version.
struct FirstVersion;

impl StateMachine for FirstVersion {
    type Command = ();
    type Outcome = ();
    type Query = ();
    type Answer = ();

    fn name(&self) -> &str {
        "quorate.collections"
    }

    fn apply(&self, _: &mut ApplyContext<'_>, (): ()) {}

    fn query(&self, _: View<'_>, (): ()) {}
}

async fn peer(place: &Path) -> (Network, GroupBuilder) {
    let net = Network::builder("test").rendezvous(place).timeout(PATIENCE);
    let net = net.build().await.unwrap();
    let group = net.group(GroupKey::named("mixed"));
    (net, group.bootstrap(Bootstrap::Expect(3)))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_peer_names_the_member_that_is_too_old() {
    let place = meeting_place();
    let (old, builder) = peer(place.path()).await;
    let old_group = builder.machine(FirstVersion).open().await.unwrap();
    let mut new = Vec::new();
    for _ in 0..2 {
        let (net, builder) = peer(place.path()).await;
        new.push((net, builder.open().await.unwrap()));
    }
    let old_id = old_group.status().peer;
    for (_, group) in &new {
        let client = soon(group.client()).await.unwrap();
        let add = || group.counter("hits").add(1);
        let Err(TransactError::Write(optimistic)) = soon(group.transact(|_| Ok(()))).await else {
            panic!("an optimistic transaction needs revisions");
        };
        let plain = soon(add()).await.unwrap_err();
        let retried = soon(client.write(add())).await.unwrap_err();
        for error in [optimistic, plain, retried] {
            assert!(error.is_surely_not_applied());
            assert!(error.to_string().contains(&old_id.short()));
            let WriteError::UpgradeRequired { too_old, .. } = error else {
                panic!("unexpected {error:?}");
            };
            assert_eq!(too_old, [old_id]);
        }
    }

    soon(old_group.leave(false)).await.unwrap();
    old.close().await;
    let group = &new[0].1;
    let upgraded = group.when().holds(|status| status.version == 2);
    soon(upgraded).await.unwrap();
    assert_eq!(outcome(group.counter("hits").add(1)).await, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pipelined_writes_to_a_new_group_keep_their_order() {
    let (_cluster, group) = start(1).await;
    let list = group.list::<u64>("numbers");
    let pushes = stream::iter(1..=1_000).map(|n| list.push_back(n));
    let done: Vec<_> = soon(pushes.buffered(256).try_collect()).await.unwrap();
    assert!(done.iter().map(|done| done.outcome).eq(1..=1_000));
}
