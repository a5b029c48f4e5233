//! A work queue on three peers. One of them dies in the middle of a job.

#![forbid(unsafe_code)]
#![allow(clippy::print_stdout, clippy::print_stderr)] // An example prints its results.

#[cfg(test)]
mod simulation;
mod worker;

use std::{error::Error, ops::Range};

use quorate::{prelude::*, testing::Cluster};

use self::worker::{FINISHED, JOBS, RESULTS, TTL};

const NUMBERS: Range<u64> = 1_000_001..1_000_101;

#[tokio::main]
pub(crate) async fn main() -> Result<(), Box<dyn Error>> {
    let mut cluster = Cluster::local(3).await?;
    let (leader, _) = cluster.leader().await?;
    let group = cluster.peer((leader + 1) % 3).group.clone();

    // A client repeats a push after a lost reply without adding the job twice.
    let (client, jobs) = (group.client().await?, group.collection(JOBS));
    for number in NUMBERS {
        client.write(jobs.push(number)).await?;
    }
    let pushed = jobs.len(Read::Linearizable).await?;
    println!("pushed {pushed} jobs to a queue on 3 peers");

    let claim = cluster.peer(leader).group.collection(JOBS).claim(TTL);
    let claim = claim.await?;
    let number = *claim.value();
    cluster.kill(leader);
    println!("killed the group's leader while its worker had claimed {number}");

    for peer in cluster.living() {
        for _ in 0..2 {
            tokio::spawn(worker::run(cluster.peer(peer).group.clone()));
        }
    }
    jobs.wait_until(|jobs| Ok(jobs.is_empty())).await?;

    let snapshot = group.snapshot(Read::Local).await?;
    let results = snapshot.view(&group.collection(RESULTS))?;
    let finished = snapshot.view(&group.collection(FINISHED))?.get();
    println!(
        "4 workers finished {finished} jobs and stored {} results",
        results.len()
    );
    let (factors, delivery) = results.get(&number)?.ok_or("the job was lost")?;
    println!("delivery {delivery} of {number} found the factors {factors:?}");
    cluster.close().await;
    Ok(())
}
