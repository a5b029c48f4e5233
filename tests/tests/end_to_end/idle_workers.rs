//! A new job wakes one waiting worker, and no worker that fails to claim it holds it back.

use std::{pin::pin, time::Duration};

use futures::{FutureExt as _, future::select_all};
use quorate::{Group, Read, WriteError, unstable::Turn};
use tokio::{
    sync::mpsc,
    time::{Instant, timeout},
};

use crate::{
    common::soon,
    leases::{LONG, cluster},
};

const WORKERS: usize = 50;
const JOBS: u64 = 40;

/// Polls `future` while simulated time passes, and expects it to stay pending.
async fn stays_pending(future: impl Future) {
    assert!(timeout(Duration::from_millis(300), future).await.is_err());
}

/// Pushes jobs one by one to idle workers on `groups`. Returns the log entries per job.
async fn entries_per_job(groups: &[Group]) -> f64 {
    let (done, mut finished) = mpsc::channel(1);
    for group in groups.iter().cycle().take(WORKERS) {
        let (queue, done) = (group.queue::<u64>("jobs"), done.clone());
        tokio::spawn(async move {
            while let Ok(claim) = queue.claim(LONG).await {
                let job = (*claim.value(), claim.deliveries());
                claim.ack().await.unwrap();
                done.send(job).await.unwrap();
            }
        });
    }
    stays_pending(finished.recv()).await;
    let index = async || {
        groups[0]
            .snapshot(Read::Linearizable)
            .await
            .unwrap()
            .cursor()
            .index
            .0
    };
    let before = index().await;
    for job in 0..JOBS {
        groups[0].queue("jobs").push(job).await.unwrap();
        assert_eq!(soon(finished.recv()).await, Some((job, 1)));
        stays_pending(finished.recv()).await;
    }
    let entries = (index().await - before) as f64 / JOBS as f64;
    println!(
        "{WORKERS} workers on {} peers: {entries} entries per job",
        groups.len()
    );
    entries
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn idle_workers_cost_no_entries_per_job() {
    // A push, a claim, an ack and a revocation, and the ticks of the lease clock.
    for peers in [1..2, 0..5] {
        let (_cluster, groups) = cluster(5).await;
        assert!(entries_per_job(&groups[peers]).await < 7.0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_batch_of_jobs_wakes_as_many_workers() {
    let (_cluster, groups) = cluster(3).await;
    let queue = groups[1].queue::<u64>("jobs");
    let mut waiting = Vec::from_iter((0..WORKERS).map(|_| Turn::wait(&groups[1], "jobs").boxed()));
    stays_pending(select_all(&mut waiting)).await;
    let pushes = Vec::from_iter((0..10).map(|job| queue.push(job)));
    groups[1].atomically(pushes).await.unwrap();
    let (began, mut turns) = (Instant::now(), Vec::new());
    for _ in 0..10 {
        let (turn, _, rest) = soon(select_all(waiting)).await;
        turns.push(turn);
        waiting = rest;
    }
    assert!(began.elapsed() < Duration::from_millis(100));
    stays_pending(select_all(&mut waiting)).await;
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_worker_passes_its_turn_on_at_once() {
    let (_cluster, groups) = cluster(1).await;
    let queue = groups[0].queue::<u64>("jobs");
    let [mut early, mut woken, mut last] = [(); 3].map(|()| queue.claim(LONG).boxed());
    for worker in [&mut early, &mut woken, &mut last] {
        stays_pending(worker).await;
    }
    drop(early);
    queue.push(7).await.unwrap();
    stays_pending(&mut last).await;
    drop(woken);
    let claim = timeout(Duration::from_millis(100), last).await.unwrap();
    assert_eq!(claim.unwrap().deliveries(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_failed_claim_and_workers_that_are_not_polled_lose_no_job() {
    let (_cluster, groups) = cluster(1).await;
    let mut mistyped = pin!(groups[0].queue::<bool>("jobs").claim(LONG));
    stays_pending(&mut mistyped).await;
    let queue = groups[0].queue::<u64>("jobs");
    let mut stuck = Vec::from_iter((0..WORKERS).map(|_| queue.claim(LONG).boxed()));
    stays_pending(select_all(&mut stuck)).await;
    let mut last = pin!(queue.claim(LONG));
    stays_pending(&mut last).await;
    queue.push(7).await.unwrap();
    let failed = soon(mistyped).await;
    assert!(matches!(failed, Err(WriteError::Decoding { .. })));
    assert!(last.as_mut().now_or_never().is_none());
    let claim = timeout(Duration::from_secs(4), last).await.unwrap();
    assert_eq!(*claim.unwrap().value(), 7);
}

#[tokio::test(start_paused = true)]
async fn waiting_workers_end_when_the_network_closes() {
    let (cluster, groups) = cluster(1).await;
    let mut waiting = pin!(groups[0].queue::<u64>("jobs").claim(LONG));
    stays_pending(&mut waiting).await;
    cluster.close().await;
    assert!(matches!(
        soon(waiting).await,
        Err(WriteError::Closed { .. })
    ));
}
