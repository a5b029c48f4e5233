//! The time on which the voters agree, and the timers and schedules that follow it.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorate::{GroupBuilder, health::ProblemKind, prelude::*, procedure::Procedure};
use quorate_testkit::{Fault, Host, Result, check};
use tokio::time::sleep;

use crate::common::{ADMIN, Peer, problem, secs, until};

const DAY: i64 = 86_400;
const NOW: Procedure<(), SystemTime> = Procedure::new("now");
const TIMELESS: Procedure<()> = Procedure::new("timeless");
const TIMERS: Named<Queue<u8>> = Named::new("timers");
/// The number of each timer that has run, or 0 for the schedule, with `call.time()`.
const RUNS: Named<List<(u8, SystemTime)>> = Named::new("runs");

async fn peer(host: Host) -> Result {
    let peer = Peer::start(&host).await?;
    let note = |tx: &mut quorate::Attempt, number, time| {
        tx.defer(tx.collection(RUNS).push_back((number, time)));
        Ok(())
    };
    peer.group
        .procedures()
        .every_at("tick", secs(4), secs(3), move |tx, call| {
            note(tx, 0, call.time())
        })
        .on_job(TIMERS, move |tx, call, number| {
            note(tx, number, call.time())
        });
    peer.serve().await
}

async fn runs(group: &Group, of: u8) -> Result<Vec<SystemTime>> {
    let state = until(async || group.snapshot(Read::Linearizable).await.ok()).await;
    let runs = state.view(&group.collection(RUNS))?;
    let runs = runs.iter().flatten().filter(|(number, _)| *number == of);
    Ok(runs.map(|(_, time)| time).collect())
}

#[test]
fn one_wrong_clock_moves_neither_an_offset_nor_a_date() {
    check(0..quorate_tests::thorough(2, 3), |sim| {
        sim.hosts("peer", 3, peer);
        sim.script(
            secs(0)..secs(20),
            Fault::clock_jump(&format!("peer-{}", sim.seed()), 30 * DAY + 1),
        );
        sim.client("user", |host| async move {
            let user = Peer::with(&host, GroupBuilder::reader).await?;
            let (timers, date) = (user.group.collection(TIMERS), host.wall_time() + secs(6));
            let fired = timers.push_at(1, date).await?.outcome;
            assert!(
                timers
                    .cancel(timers.push_at(2, date).await?.outcome)
                    .await?
                    .outcome
            );
            assert!(
                timers
                    .remove(timers.push_after(2, secs(3)).await?.outcome)
                    .await?
                    .outcome
            );
            sleep(secs(14) - host.elapsed()).await;

            let times = runs(&user.group, 1).await?;
            assert_eq!(times.len(), 1);
            assert!(times[0] > date - Duration::from_millis(50) && times[0] < date + secs(1));
            assert!(!timers.cancel(fired).await?.outcome);
            assert_eq!(runs(&user.group, 2).await?.len(), 0);
            let ticks = runs(&user.group, 0).await?;
            assert_eq!(ticks.len(), 3);
            for tick in ticks {
                assert!(tick < host.wall_time());
                assert_eq!(tick.duration_since(UNIX_EPOCH)?.as_secs() % 4, 3);
            }
            Ok(())
        });
    });
}

#[test]
fn without_a_majority_schedules_wait_and_that_is_reported() {
    check(0..1, |sim| {
        sim.hosts("peer", 3, peer);
        sim.script(secs(0)..secs(12), Fault::clock_jump("peer-0", DAY));
        sim.script(secs(0)..secs(30), Fault::clock_jump("peer-1", -DAY));
        sim.client("user", |host| async move {
            let user = Peer::with(&host, GroupBuilder::reader).await?;
            let procedures = user.group.procedures();
            procedures
                .add(NOW, |_, call, ()| Ok(call.time()))
                .add(TIMELESS, |_, _, ()| Ok(()));
            sleep(secs(10)).await;
            procedures.call(TIMELESS, ()).await?;
            assert!(
                procedures
                    .call(NOW, ())
                    .await
                    .unwrap_err()
                    .is_surely_not_applied()
            );
            let client = quorate_client::Client::builder().addresses(["http://user:80"]);
            let client = client.token(ADMIN).timeout(secs(1)).build()?;
            let refused = client
                .call_procedure::<SystemTime>("now", ())
                .await
                .unwrap_err();
            assert_eq!(refused.code(), Some("no_agreed_time"), "{refused}");
            assert!(problem(&user.group, ProblemKind::NoAgreedTime).is_some());
            assert_eq!(runs(&user.group, 0).await?.len(), 0);
            sleep(secs(11)).await;
            procedures.call(NOW, ()).await?;
            assert_eq!(problem(&user.group, ProblemKind::NoAgreedTime), None);
            assert_ne!(runs(&user.group, 0).await?.len(), 0);
            Ok(())
        });
    });
}

#[test]
fn a_date_passes_during_an_outage_and_a_last_run_in_the_future_stops_nothing() {
    check(0..1, |sim| {
        sim.hosts("peer", 3, peer);
        for index in 0..3 {
            sim.script(secs(2)..secs(20), Fault::crash(&format!("peer-{index}")));
        }
        sim.client("user", |host| async move {
            let user = Peer::with(&host, GroupBuilder::reader).await?;
            let origin = host.wall_time();
            user.group
                .collection(TIMERS)
                .push_at(1, origin + secs(19))
                .await?;
            sleep(Duration::from_millis(1_900) - host.elapsed()).await;
            user.group
                .map("quorate.schedules")
                .insert("tick".to_owned(), u64::MAX)
                .await?;
            sleep(secs(24)).await;
            for number in [0, 1] {
                assert!(runs(&user.group, number).await?[0] < origin + secs(24));
            }
            Ok(())
        });
    });
}

#[test]
fn a_date_reaches_a_worker_that_only_claims() {
    check(0..2, |sim| {
        sim.hosts("peer", 3, peer);
        sim.client("user", |host| async move {
            let user = Peer::with(&host, GroupBuilder::reader).await?;
            let queue = user.group.queue::<u8>("without a closure");
            for number in [1, 2] {
                let worker = tokio::spawn(queue.claim(secs(10)));
                sleep(secs(3)).await;
                let date = host.wall_time() + secs(3);
                queue.push_at(number, date).await?;
                let claim = tokio::time::timeout(secs(5), worker).await???;
                assert_eq!(*claim.value(), number);
                assert!(host.wall_time() >= date);
                claim.ack().await?;
            }
            Ok(())
        });
    });
}
