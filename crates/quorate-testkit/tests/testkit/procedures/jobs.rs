//! Timers and schedules.

use std::time::{Duration, SystemTime};

use quorate::{GroupBuilder, prelude::*};
use quorate_testkit::{Fault, Host, Result, check};
use tokio::time::sleep;

use crate::common::{Peer, millis, secs, until};

/// Each timer's number, and its earliest time.
const TIMERS: Named<Queue<(u64, Duration)>> = Named::new("timers");
const FIRED: Named<List<u64>> = Named::new("fired");
/// The simulated time of each run of the schedule.
const RUNS: Named<List<Duration>> = Named::new("runs");

async fn peer(host: Host) -> Result {
    let peer = Peer::start(&host).await?;
    let clock = host.clone();
    peer.group
        .procedures()
        .on_job(TIMERS, move |tx, _, (number, earliest)| {
            assert!(clock.elapsed() >= earliest);
            tx.defer(tx.collection(FIRED).push_back(number));
            Ok(())
        });
    peer.group
        .procedures()
        .every("tick", secs(1), move |tx, _| {
            tx.defer(tx.collection(RUNS).push_back(host.elapsed()));
            Ok(())
        });
    peer.serve().await
}

async fn seconds_of_runs(group: &Group) -> Result<Vec<u64>> {
    let state = until(async || group.snapshot(Read::Linearizable).await.ok()).await;
    let runs = state.view(&group.collection(RUNS))?;
    Ok(runs.iter().map(|time| time.unwrap().as_secs()).collect())
}

#[test]
fn timers_and_periods_fire_once_and_never_early_while_leaders_die() {
    check(0..quorate_tests::rounds(1, 10), |sim| {
        sim.hosts("peer", 3, peer);
        sim.client("user", |host| async move {
            let user = Peer::with(&host, GroupBuilder::reader).await?;
            let group = &user.group;
            group.when().caught_up().await?;
            let timers = group.collection(TIMERS);
            let pushes = (0..1_000).map(|number| {
                let delay = millis(1 + host.random(20_000));
                timers.push_after((number, host.elapsed() + delay), delay)
            });
            group.atomically(Vec::from_iter(pushes)).await?;
            while timers.len(Read::Local).await? > 0 || host.elapsed() < secs(20) {
                sleep(secs(5)).await;
                host.inject(Fault::crash(&until(async || host.leader()).await), secs(1));
                assert!(host.elapsed() < secs(90));
            }
            let runs = seconds_of_runs(group).await?;
            assert!(runs.is_sorted_by(|one, next| one < next), "{runs:?}");
            assert!(runs.len() as u64 > host.elapsed().as_secs() / 2, "{runs:?}");
            let fired = group
                .snapshot(Read::Local)
                .await?
                .view(&group.collection(FIRED))?;
            let mut fired = Vec::from_iter(fired.iter().map(|number| number.unwrap()));
            fired.sort_unstable();
            assert_eq!(fired, Vec::from_iter(0..1_000));
            Ok(())
        });
    });
}

#[test]
fn a_wrong_clock_neither_stops_nor_hurries_a_schedule() {
    check(0..quorate_tests::thorough(2, 4), |sim| {
        sim.hosts("peer", 3, peer);
        let jump = if sim.seed() == 0 { -86_400 } else { 86_400 };
        sim.script(secs(5)..secs(15), Fault::clock_jump("peer-1", jump));
        sim.client("user", |host| async move {
            let user = Peer::with(&host, GroupBuilder::reader).await?;
            sleep(secs(25)).await;
            let runs = seconds_of_runs(&user.group).await?;
            assert!((20..=27).contains(&runs.len()), "{runs:?}");
            assert!(runs.is_sorted_by(|one, next| next - one <= 3), "{runs:?}");
            Ok(())
        });
    });
}

#[test]
fn failing_jobs_block_nothing_and_end_in_a_queue_of_their_own() {
    const JOBS: Named<Queue<bool>> = Named::new("jobs");
    check(0..1, |sim| {
        sim.finish_within(secs(3_000));
        sim.client("peer", |host| async move {
            let peer = Peer::start(&host).await?;
            let group = &peer.group;
            let done = group.list::<SystemTime>("done");
            let list = done.clone();
            group.procedures().on_job(JOBS, move |tx, call, is_good| {
                tx.defer(list.push_back(call.time()));
                is_good.then_some(()).ok_or(TransactError::abort("bad"))
            });
            // The first job is no `bool`, and the second is false.
            for job in [7, 0, 1] {
                group.queue::<u8>("jobs").push(job).await?;
            }
            let failed = group.queue::<u8>("jobs.failed");
            for (wait, expected) in [(1, 0), (2_000, 0), (100, 2)] {
                sleep(secs(wait)).await;
                assert_eq!(done.len(Read::Local).await?, 1);
                assert_eq!(failed.len(Read::Local).await?, expected);
            }
            assert_eq!(group.collection(JOBS).len(Read::Local).await?, 0);
            Ok(())
        });
    });
}
