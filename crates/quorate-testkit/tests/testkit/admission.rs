//! The driver's decisions on admitting reads and writes, which the core's simulator does not run.
//!
//! Each process asks as soon as it has started, when its state is most out of date.

use std::{cell::Cell, rc::Rc};

use quorate::prelude::*;
use quorate_testkit::{Fault, FaultKind, Host, Result, check};
use tokio::time::sleep;

use crate::common::{Peer, millis, secs, until};

const LIMIT: usize = 100_000;
const VALUES: Named<Map<u8, String>> = Named::new("values");
const COUNTS: Named<Map<u8, String>> = Named::new("counts");

/// What the processes of all hosts have seen.
#[derive(Default)]
struct Model {
    /// Whether a write has been acknowledged that leaves no room for a second of its size.
    is_full: Cell<bool>,
    /// For each host, the highest count that it has read.
    counts: [Cell<u64>; 3],
    /// The refusals of the first write of a restarted process.
    early_refusals: Cell<u32>,
    /// For each host, whether a write and a read have succeeded after the faults.
    has_recovered: [Cell<bool>; 3],
}

/// Tries to grow the state by more than half of its limit, which can succeed only once.
async fn grow(group: &Group, model: &Model) {
    let values = group.collection(VALUES);
    let large = || "x".repeat(LIMIT * 3 / 5);
    if !model.is_full.get() {
        until(async || values.insert(0, large()).await.ok()).await;
        model.is_full.set(true);
        return;
    }
    let result = values.insert(1, large()).await;
    assert!(result.is_err(), "a stale state has admitted a write");
    if matches!(result, Err(WriteError::QuotaExceeded { .. })) {
        model.early_refusals.update(|count| count + 1);
    }
}

/// Raises this host's count for ever, and checks that no local read goes back.
async fn count(host: &Host, group: &Group, model: &Model) {
    let counts = group.collection(COUNTS);
    let (key, seen) = (host.index() as u8, &model.counts[host.index()]);
    loop {
        if let Ok(stored) = counts.get(&key, Read::Local).await {
            let count = stored.as_ref().map_or(0, |text| text.parse().unwrap());
            assert!(count >= seen.get(), "a local read has gone back");
            seen.set(count);
            let raised = counts
                .compare_exchange(key, stored, Some((count + 1).to_string()))
                .await;
            if raised.is_ok() && host.is_healed() {
                model.has_recovered[host.index()].set(true);
            }
        }
        sleep(millis(200)).await;
    }
}

async fn member(host: Host, model: Rc<Model>) -> Result {
    let limited = |group: quorate::GroupBuilder| {
        group
            .bootstrap(host.bootstrap())
            .max_state_bytes(LIMIT as u64)
    };
    let peer = Peer::with(&host, limited).await?;
    tokio::join!(grow(&peer.group, &model), count(&host, &peer.group, &model));
    Ok(())
}

#[test]
fn a_stale_peer_neither_exceeds_the_quota_nor_reads_an_older_value() {
    check(0..quorate_tests::thorough(2, 4), |sim| {
        sim.random_faults(
            &[FaultKind::Crash, FaultKind::Partition, FaultKind::Pause],
            secs(20),
        );
        sim.script(secs(30)..secs(31), Fault::crash("peer-0"));
        let model = Rc::<Model>::default();
        let shared = Rc::clone(&model);
        sim.hosts("peer", 3, move |host| member(host, Rc::clone(&shared)));
        sim.client("checker", move |_| {
            let model = Rc::clone(&model);
            async move {
                let is_done =
                    || model.early_refusals.get() > 0 && model.has_recovered.iter().all(Cell::get);
                until(async || is_done().then_some(())).await;
                Ok(())
            }
        });
    });
}
