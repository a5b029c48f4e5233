//! Procedures, timers and schedules under faults.

mod bank;
mod clocks;
mod contention;
mod crashes;
mod jobs;
mod reads;

use std::{cell::RefCell, rc::Rc};

use futures::future::try_join_all;
use quorate::{
    access::{AccessError, Grant},
    prelude::*,
    procedure::{CallError, Procedure},
};
use quorate_testkit::{Fault, check};

use crate::common::{Peer, secs, until};

const HITS: Named<Map<u8, u64>> = Named::new("hits");
const HIT: Procedure<(), u64> = Procedure::new("hit");

fn offer_hit(group: &Group) {
    group.procedures().add(HIT, |tx, _, ()| {
        let hits = tx.collection(HITS);
        let count = tx.view(&hits)?.get(&0)?.unwrap_or(0) + 1;
        tx.write(hits.insert(0, count))?;
        Ok(count)
    });
}

#[test]
fn no_peer_starves_on_a_hot_key() {
    check(0..2, |sim| {
        let counts = Rc::<RefCell<Vec<u64>>>::default();
        let seen = Rc::clone(&counts);
        sim.hosts("peer", 3, move |host| {
            let counts = Rc::clone(&counts);
            async move {
                let peer = Peer::start(&host).await?;
                peer.group.when().caught_up().await?;
                offer_hit(&peer.group);
                try_join_all((0..22).map(async |_| {
                    while host.elapsed() < secs(12) {
                        let done = peer.group.procedures().call(HIT, ()).await?;
                        counts.borrow_mut().push(done.outcome);
                    }
                    Ok::<(), CallError>(())
                }))
                .await?;
                peer.serve().await
            }
        });
        sim.client("checker", move |_| {
            let seen = Rc::clone(&seen);
            async move {
                tokio::time::sleep(secs(20)).await;
                let mut counts = seen.take();
                counts.sort_unstable();
                assert!(counts.len() > 66);
                assert_eq!(counts, Vec::from_iter(1..=counts.len() as u64));
                Ok(())
            }
        });
    });
}

#[test]
fn a_held_group_gains_procedures_with_its_upgrade() {
    check(0..1, |sim| {
        sim.script(secs(20)..secs(21), Fault::crash("peer"));
        sim.client("peer", |host| async move {
            let is_held = host.elapsed() < secs(20);
            let peer = Peer::with(&host, |group| {
                let group = group.bootstrap(Bootstrap::Alone);
                if is_held {
                    group.hold_upgrade(4)
                } else {
                    group
                }
            });
            let peer = peer.await?;
            let group = &peer.group;
            offer_hit(group);
            let version = if is_held { 4 } else { 6 };
            until(async || (group.status().version == version).then_some(())).await;
            let grants = vec![Grant::Call {
                prefix: String::new(),
            }];
            let token = group.access().create_token("user", grants, None).await;
            let called = group.procedures().call(HIT, ()).await;
            let outbox = group.outbox().await?;
            let queued = outbox.push_call("hit", HIT, ()).await;
            if is_held {
                assert!(matches!(token, Err(AccessError::UpgradeRequired { .. })));
                assert!(matches!(
                    called,
                    Err(CallError::Write(WriteError::UpgradeRequired { .. }))
                ));
                assert!(queued.is_err());
                return peer.serve().await;
            }
            token?;
            assert_eq!(called?.outcome, 1);
            assert_eq!(outbox.call_result(outbox.wait(queued?).await?.id, HIT)?, 2);
            Ok(())
        });
    });
}
