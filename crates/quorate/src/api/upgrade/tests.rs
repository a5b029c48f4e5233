//! Tests of new operations in a group that one member keeps at state machine version 1.

use std::sync::Arc;

use bytes::Bytes;
use quorate_core::{Bootstrap, GroupKey};
use quorate_net::MemoryNetwork;
use quorate_state::{ApplyContext, Collections, Machine};

use super::*;
use crate::api::{
    group::Group, network::Network, read::Read, transaction::retry::TransactError, write::Write,
};

const PATIENCE: Duration = Duration::from_secs(90);

/// The collections without their second version.
struct FirstVersion;

impl Machine for FirstVersion {
    fn name(&self) -> &str {
        "quorate.collections"
    }

    fn apply(&self, cx: &mut ApplyContext<'_>, command: &[u8]) -> Bytes {
        Collections.apply(cx, command)
    }
}

/// Starts three peers, of which the last is too old.
async fn mixed_group() -> Vec<(Network, Group)> {
    let (memory, mut peers) = (MemoryNetwork::new(), Vec::new());
    let machines: [Arc<dyn Machine>; 3] = [
        Arc::new(Collections),
        Arc::new(Collections),
        Arc::new(FirstVersion),
    ];
    for machine in machines {
        let net = Network::builder("test").in_process(&memory);
        let net = net.timeout(PATIENCE).build().await.expect("it starts");
        let group = net.group(GroupKey::named("mixed")).running(machine);
        let group = group.bootstrap(Bootstrap::Expect(3)).open().await;
        peers.push((net, group.expect("the group opens")));
    }
    peers
}

fn add(group: &Group) -> Write<(), i64> {
    group.counter("hits").add(1)
}

#[tokio::test]
async fn every_peer_names_the_member_that_is_too_old() {
    let peers = mixed_group().await;
    let (group, old) = (&peers[0].1, &peers[2].1);
    let old_id = old.status().peer;
    for (_, group) in &peers[..2] {
        let client = group.client().await.unwrap();
        let Err(TransactError::Write(optimistic)) = group.transact(|_| Ok(())).await else {
            panic!("an optimistic transaction needs revisions");
        };
        let plain = add(group).await.unwrap_err();
        let retried = client.write(add(group)).await.unwrap_err();
        for error in [optimistic, plain, retried] {
            assert!(error.is_surely_not_applied());
            assert!(error.to_string().contains(&old_id.short()), "{error}");
            let WriteError::UpgradeRequired { too_old, .. } = error else {
                panic!("unexpected {error:?}");
            };
            assert_eq!(too_old, [old_id]);
        }
    }

    let map = group.map::<u8, u8>("map");
    map.insert(1, 1).await.unwrap();
    map.update(1, |_| Some(2)).await.unwrap();
    old.leave(false).timeout(PATIENCE).await.unwrap();
    let upgraded = group.when().holds(|status| status.version >= VERSION);
    timeout(PATIENCE, upgraded).await.unwrap().unwrap();
    let entry = map.entry(&1, Read::Linearizable).await.unwrap().unwrap();
    assert_eq!((entry.value, entry.modified), (2, None));
    let unchanged = group.transaction().when(map.modified_at(&1, None));
    let done = unchanged.then(add(group)).commit().await.unwrap();
    assert!(done.outcome.succeeded());
}

#[tokio::test]
async fn a_member_whose_version_the_leader_does_not_know_is_named_at_the_deadline() {
    let mut peers = mixed_group().await;
    let (old_net, old) = peers.pop().unwrap();
    let (group, old_id) = (&peers[0].1, old.status().peer);
    old.snapshot(Read::Linearizable).await.unwrap();
    old.transfer_leader(Some(old_id)).await.unwrap();
    let known = group
        .when()
        .holds(|it| it.leader.is_some_and(|it| it.peer == old_id));
    timeout(PATIENCE, known).await.unwrap().unwrap();
    drop((old_net, old));
    let elected = group.when().leader_other_than(old_id);
    timeout(PATIENCE, elected).await.unwrap().unwrap();
    let named = async {
        loop {
            match add(group).timeout(Duration::from_secs(1)).await {
                Err(WriteError::Unavailable { .. }) => {}
                Err(WriteError::UpgradeRequired { unreachable, .. }) if unreachable == [old_id] => {
                    break;
                }
                // Under load, the leader can take the third peer for unreachable too.
                Err(WriteError::UpgradeRequired { too_old, .. }) => assert_eq!(too_old, []),
                other => panic!("unexpected {other:?}"),
            }
        }
    };
    timeout(PATIENCE, named).await.unwrap();
}

#[tokio::test]
async fn pipelined_writes_to_a_new_group_are_sent_in_order_without_another_poll() {
    use futures::FutureExt as _;

    let net = Network::builder("new").in_process(&MemoryNetwork::new());
    let net = net.build().await.unwrap();
    let group = net
        .group(GroupKey::named("new"))
        .bootstrap(Bootstrap::Alone);
    let list = group.open().await.unwrap().list::<u64>("list");
    let push = |n| Box::pin(list.push_back(n).timeout(Duration::from_secs(60)));
    let mut writes = Vec::from_iter((0..300).map(push));
    for write in &mut writes {
        assert!(write.now_or_never().is_none());
    }
    let last = writes.pop().unwrap().await.unwrap().cursor;
    let items = list.range(.., Read::AtLeast(last)).await.unwrap();
    assert_eq!(items, Vec::from_iter(0..300));
}
