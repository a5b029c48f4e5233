//! Test writes, with which an idle peer finds out that its disk is full or hangs.
//!
//! The leader judges a disk by the entries that it stores, so an idle group would count every
//! voter as a spare. One test serves all groups of a peer, and none runs while a log grows.

use std::{future::pending, pin::pin, time::Duration};

use quorate_core::membership::StuckReason;
use tokio::time::{sleep, timeout};

use crate::{
    data_dir::volume::test_write,
    mailbox::{members::MemberOp, shared::Shared},
    platform::unstable::unblock,
};

/// The time between two tests.
const INTERVAL: Duration = Duration::from_secs(4);

/// The same after a failure, so that a repair shows soon.
const RETRY: Duration = Duration::from_secs(1);

/// The longest test that succeeds. With a slower disk, a write may miss its default timeout.
const PATIENCE: Duration = Duration::from_secs(3);

/// Tests the disk for ever, and tells the groups of a fault and of its end.
pub(super) async fn run(shared: &Shared) {
    let Some(directory) = shared.data_dir() else {
        return pending().await;
    };
    let mut fault = None;
    loop {
        let before = shared_entries(shared);
        sleep(if fault.is_some() { RETRY } else { INTERVAL }).await;
        if fault.is_none() && (before == 0 || before != shared_entries(shared)) {
            continue;
        }
        let directory = directory.to_owned();
        let mut test = pin!(unblock(move || test_write(&directory)));
        if let Ok(result) = timeout(PATIENCE, &mut test).await {
            if fault.or(result).is_some() {
                report(shared, result);
            }
            fault = result;
        } else {
            fault = Some(StuckReason::Lagging);
            report(shared, fault);
            // A second test would only block another thread.
            test.await;
        }
    }
}

/// Returns the total length of the logs that other members may count on.
fn shared_entries(shared: &Shared) -> u64 {
    let mut entries = 0_u64;
    for (group, _) in shared.groups() {
        let status = group.status.borrow();
        if status.is_voter() && !status.votes_alone() {
            entries = entries.wrapping_add(status.last.index.0);
        }
    }
    entries
}

fn report(shared: &Shared, fault: Option<StuckReason>) {
    for (group, _) in shared.groups() {
        shared.tell(group.group, MemberOp::DiskTested(fault));
    }
}
