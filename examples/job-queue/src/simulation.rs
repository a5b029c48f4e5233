//! The workers on simulated hosts, under random faults.

use std::time::Duration;

use quorate::prelude::*;
use quorate_testkit::{FaultKind, Host, Result, check};

use super::worker::{self, FINISHED, JOBS, RESULTS};

async fn open(host: &Host, bootstrap: Bootstrap) -> Result<(Group, Network)> {
    let net = Network::builder("q").data_dir(host.dir()).build().await?;
    let group = net.group(GroupKey::named("jobs")).bootstrap(bootstrap);
    Ok((group.open().await?, net))
}

#[test]
fn every_job_is_finished_once() {
    check(0..3, |sim| {
        sim.hosts("worker", 3, |host| async move {
            let (group, _net) = open(&host, host.bootstrap()).await?;
            Ok(worker::run(group).await?)
        });
        sim.random_faults(FaultKind::ALL, Duration::from_secs(15));
        sim.client("producer", |host| async move {
            let (group, _net) = open(&host, Bootstrap::Join).await?;
            let (jobs, mut pushed, mut tried) = (group.collection(JOBS), 0, 0);
            while !host.is_healed() {
                tried += 1;
                pushed += u64::from(jobs.push(tried).await.is_ok());
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            while jobs.wait_until(|jobs| Ok(jobs.is_empty())).await.is_err() {}
            let state = group.snapshot(Read::Local).await?;
            let results = state.view(&group.collection(RESULTS))?.len();
            let finished = state.view(&group.collection(FINISHED))?.get();
            assert!(finished as u64 == results && (pushed..=tried).contains(&results));
            Ok(())
        });
    });
}
