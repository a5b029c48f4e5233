//! The task beside the driver that logs the problems of all groups, and measures the disk.
//!
//! The task polls, because a problem can start without any event, and because a write must not pay
//! for a diagnosis.

use std::{collections::BTreeMap, future::pending, sync::Arc};

use tokio::time::{Instant, sleep};

use crate::{
    data_dir::volume,
    limits::{DISK_SAMPLE, PROBLEM_CHECK},
    mailbox::shared::Shared,
    model::{
        metrics::{OfVolume, number},
        problem::log::ProblemLog,
    },
    platform::unstable::unblock,
};

/// Runs until the driver has ended.
pub(super) async fn run(shared: Arc<Shared>) {
    tokio::select! {
        biased;
        // The semaphore has no permits, and closes when the driver ends.
        _ = shared.finished.acquire() => {}
        () = log_problems(&shared) => {}
        () = measure_disk(&shared) => {}
        () = super::disk_test::run(&shared) => {}
    }
}

async fn log_problems(shared: &Shared) {
    let mut logs = BTreeMap::<_, ProblemLog>::new();
    loop {
        sleep(PROBLEM_CHECK).await;
        if shared.discovery().await.is_none() {
            return;
        }
        for (group, _) in shared.groups() {
            let log = logs.entry(group.group).or_default();
            for line in log.observe(&shared.problems(&group), Instant::now()) {
                line.write(&group.log_label);
            }
        }
    }
}

async fn measure_disk(shared: &Shared) {
    let Some(directory) = shared.data_dir() else {
        return pending().await;
    };
    let (metrics, label) = (&shared.meters.disk, OfVolume { volume: "data" });
    loop {
        let directory = directory.to_owned();
        if let Some(space) = unblock(move || volume::space(&directory)).await {
            metrics
                .free_bytes
                .get_or_create(&label)
                .set(number(space.free));
            metrics
                .size_bytes
                .get_or_create(&label)
                .set(number(space.total));
        }
        sleep(DISK_SAMPLE).await;
    }
}
