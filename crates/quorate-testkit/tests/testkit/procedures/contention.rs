//! The rule that a closure which fits its deadline alone also commits under contention, and that
//! the other writers only wait.

use std::{
    cell::RefCell,
    collections::BTreeSet,
    ops::Range,
    rc::Rc,
    time::{Duration, SystemTime},
};

use futures::future::{join_all, join4};
use quorate::{Attempt, GroupBuilder, health::ProblemKind, prelude::*, procedure::Procedure};
use quorate_testkit::{Fault, Host, Result, Sim, check};
use tokio::time::sleep;

use crate::common::{ADMIN, Peer, client, millis, problem, secs, until};

/// Row 0 counts the calls that write.
const ROWS: Named<Map<u64, u64>> = Named::new("rows");
const QUICK: Procedure<(), (u64, SystemTime)> = Procedure::new("quick");
/// Scans all rows, works for the given time, and counts itself.
const SCAN: Procedure<Duration, u64> = Procedure::new("scan");
/// The same without a write.
const REPORT: Procedure<Duration, u64> = Procedure::new("report");

/// The time of the seeded workload.
const BUSY: Range<Duration> = secs(2)..secs(10);

fn count(tx: &mut Attempt) -> std::result::Result<u64, TransactError> {
    let rows = tx.collection(ROWS);
    let count = tx.view(&rows)?.get(&0)?.unwrap_or(0) + 1;
    tx.write(rows.insert(0, count))?;
    Ok(count)
}

fn scan(tx: &Attempt, host: &Host, work: Duration) -> std::result::Result<u64, TransactError> {
    let rows = tx.view(&tx.collection(ROWS))?;
    rows.iter().for_each(drop);
    host.work(work);
    Ok(rows.get(&0)?.unwrap_or(0))
}

async fn start(host: &Host) -> Result<Peer> {
    let peer = Peer::start(host).await?;
    let [scanner, reporter] = [host.clone(), host.clone()];
    peer.group
        .procedures()
        .add(QUICK, |tx, call, ()| Ok((count(tx)?, call.time())))
        .add(SCAN, move |tx, _, work| {
            scan(tx, &scanner, work).and_then(|_| count(tx))
        })
        .add(REPORT, move |tx, _, work| scan(tx, &reporter, work));
    peer.group.when().caught_up().await?;
    sleep(BUSY.start.saturating_sub(host.elapsed())).await;
    Ok(peer)
}

#[derive(Default)]
struct Model {
    /// The acknowledged values of row 0.
    counts: BTreeSet<u64>,
    scans: u64,
    /// The true time at the start of the simulation.
    origin: Option<SystemTime>,
    crash: Option<Duration>,
}

struct Workload {
    host: Host,
    group: Group,
    model: Rc<RefCell<Model>>,
}

impl Workload {
    /// Repeats `step` with random pauses. A step may fail or exceed `limit` only around the crash.
    async fn repeat(&self, longest_pause: u64, limit: Duration, step: impl AsyncFn() -> Result) {
        loop {
            sleep(millis(self.host.random(longest_pause))).await;
            let began = self.host.elapsed();
            if began >= BUSY.end {
                return;
            }
            let result = step().await;
            let took = self.host.elapsed() - began;
            // A dead peer's precedence lasts for up to 3 s more.
            let since_crash = self
                .model
                .borrow()
                .crash
                .map(|crash| began.saturating_sub(crash));
            let is_within = |time| since_crash.is_some_and(|since| since < time);
            assert!(
                result.is_ok() || is_within(secs(1)),
                "a step from {began:?}: {result:?}"
            );
            assert!(
                took < limit || is_within(secs(3)),
                "a step from {began:?} took {took:?}"
            );
        }
    }

    fn acknowledge(&self, count: u64) {
        assert!(
            self.model.borrow_mut().counts.insert(count),
            "{count} twice"
        );
    }

    async fn run(&self) {
        let (host, procedures) = (&self.host, self.group.procedures());
        let quick = self.repeat(400, secs(4), async || {
            let began = host.elapsed();
            let (count, time) = procedures.call(QUICK, ()).await?.outcome;
            self.acknowledge(count);
            let time = time
                .duration_since(self.model.borrow().origin.unwrap())
                .unwrap();
            assert!(
                (began - secs(1)..=host.elapsed()).contains(&time),
                "{time:?}"
            );
            Ok(())
        });
        let plain = self.repeat(400, secs(2), async || {
            self.group
                .collection(ROWS)
                .insert(1 + host.random(20), 0)
                .await?;
            Ok(())
        });
        let scans = self.repeat(4_000, secs(4), async || {
            self.acknowledge(
                procedures
                    .call(SCAN, millis(host.random(600)))
                    .await?
                    .outcome,
            );
            self.model.borrow_mut().scans += 1;
            Ok(())
        });
        let reports = self.repeat(4_000, secs(7), async || {
            let latest = self.model.borrow().counts.last().copied().unwrap_or(0);
            assert!(
                procedures
                    .call(REPORT, millis(host.random(3_000)))
                    .await?
                    .outcome
                    >= latest
            );
            Ok(())
        });
        join4(quick, plain, scans, reports).await;
    }
}

/// Draws a far peer, and a peer that has a wrong clock or crashes, perhaps for good.
async fn disturb_and_audit(host: Host, model: Rc<RefCell<Model>>) -> Result {
    model.borrow_mut().origin = Some(host.wall_time() - host.elapsed());
    let [far, faulty] = [(); 2].map(|()| format!("peer-{}", host.random(3)));
    host.inject(Fault::delay(&far, millis(host.random(20))), BUSY.end);
    sleep(millis(host.random(3_000))).await;
    let offset = [-86_400, -30, 0, 30, 86_400][host.random(5) as usize];
    host.inject(Fault::clock_jump(&faulty, offset), BUSY.end * 2);
    sleep(BUSY.start + millis(host.random(3_000))).await;
    if host.random(3) > 0 {
        model.borrow_mut().crash = Some(host.elapsed());
        host.inject(Fault::crash(&faulty), millis(1 + host.random(8_000)));
    }
    sleep(BUSY.end + secs(8) - host.elapsed()).await;
    let stored: u64 = client(&host, ADMIN)
        .call_procedure("report", secs(0))
        .await?;
    let model = model.borrow();
    assert!(model.scans > 0 && model.counts.len() > 10);
    assert!(model.counts.last() <= Some(&stored));
    assert!(model.crash.is_some() || model.counts.len() as u64 == stored);
    Ok(())
}

#[test]
fn every_call_makes_progress() {
    let seeds = quorate_tests::thorough(2, 4);
    check(0..quorate_tests::rounds(seeds, 1_000), |sim| {
        let model = Rc::<RefCell<Model>>::default();
        let audited = Rc::clone(&model);
        sim.hosts("peer", 3, move |host| {
            let model = Rc::clone(&model);
            async move {
                let peer = start(&host).await?;
                let group = peer.group.clone();
                Workload { host, group, model }.run().await;
                peer.serve().await
            }
        });
        sim.client("auditor", move |host| {
            disturb_and_audit(host, Rc::clone(&audited))
        });
    });
}

/// Starts three peers that each write a row ten times a second. No write may fail.
fn writers(sim: &mut Sim, ttl: Option<Duration>, prepare: fn(&Host, &Group)) {
    sim.hosts("peer", 3, move |host| async move {
        let peer = start(&host).await?;
        prepare(&host, &peer.group);
        let rows = peer.group.collection(ROWS);
        loop {
            let key = 1 + host.random(1_000);
            match ttl {
                Some(ttl) => rows.insert_with_ttl(key, 0, ttl).await?,
                None => rows.insert(key, 0).await?,
            };
            sleep(millis(100)).await;
        }
    });
}

#[test]
fn a_scanning_schedule_runs_in_every_period_beside_writes_and_expiries() {
    check(0..2, |sim| {
        writers(sim, (sim.seed() == 1).then_some(secs(3)), |host, group| {
            let host = host.clone();
            group.procedures().every("total", secs(2), move |tx, _| {
                scan(tx, &host, millis(200))?;
                count(tx).map(drop)
            });
        });
        sim.client("auditor", |host| async move {
            sleep(millis(15_900)).await;
            let runs: u64 = client(&host, ADMIN)
                .call_procedure("report", secs(0))
                .await?;
            assert_eq!(runs, 7);
            Ok(())
        });
    });
}

#[test]
fn a_closure_that_fits_a_request_only_once_commits_once() {
    check(0..2, |sim| {
        writers(sim, None, |_, _| ());
        sim.client("caller", |host| async move {
            sleep(secs(3)).await;
            let client = client(&host, ADMIN);
            for expected in 1..=2_u64 {
                assert_eq!(
                    client.call_procedure::<u64>("scan", secs(2)).await?,
                    expected
                );
            }
            Ok(())
        });
    });
}

#[test]
fn a_closure_that_outlasts_the_writers_timeouts_is_reported_and_fails_no_write() {
    check(0..1, |sim| {
        sim.finish_within(secs(400));
        sim.client("peer", |host| async move {
            let peer = start(&host).await?;
            peer.group
                .procedures()
                .every("slow", secs(2), move |tx, _| {
                    scan(tx, &host, secs(20)).map(drop)
                });
            while problem(&peer.group, ProblemKind::StarvingProcedure).is_none() {
                peer.group.collection(ROWS).insert(1, 0).await?;
                sleep(secs(1)).await;
            }
            assert!(
                problem(&peer.group, ProblemKind::LateSchedule)
                    .unwrap()
                    .contains("slow")
            );
            Ok(())
        });
    });
}

#[test]
fn delayed_writes_keep_their_order_and_leases_stay_alive() {
    check(0..1, |sim| {
        writers(sim, None, |_, _| ());
        sim.client("user", |host| async move {
            let user = Peer::with(&host, GroupBuilder::reader).await?;
            sleep(secs(3)).await;
            let lock = user.group.lock("lock").with_ttl(secs(1)).lock().await?;
            let client = client(&host, ADMIN);
            tokio::spawn(async move { client.call_procedure::<u64>("scan", secs(2)).await });
            let requests = user.group.map::<u64, ()>("quorate.precedence");
            until(async || requests.len(Read::Local).await.ok().filter(|len| *len > 0)).await;
            let began = host.elapsed();
            let maps = ["rows", "other"].map(|name| user.group.map::<u64, u64>(name));
            let writes = join_all(maps.map(|map| map.insert(1, 1))).await;
            assert!(
                writes
                    .iter()
                    .map(|done| done.as_ref().unwrap().cursor)
                    .is_sorted()
            );
            assert!((secs(1)..secs(3)).contains(&(host.elapsed() - began)));
            assert!(!lock.is_lost());
            Ok(())
        });
    });
}

#[test]
fn peers_and_a_far_transaction_share_a_burst_on_one_key() {
    check(0..1, |sim| {
        sim.hosts("peer", 3, |host| async move {
            let peer = start(&host).await?;
            let calling = (0..20).map(async |_| {
                let mut counts = Vec::new();
                while host.elapsed() < secs(6) {
                    counts.push(
                        peer.group
                            .procedures()
                            .call(QUICK, ())
                            .await
                            .unwrap()
                            .outcome
                            .0,
                    );
                }
                counts
            });
            let counts = join_all(calling).await.concat();
            let total = counts.iter().max().unwrap();
            assert!(
                counts.len() as u64 > total / 6,
                "{} of {total}",
                counts.len()
            );
            peer.serve().await
        });
        sim.script(secs(0)..secs(8), Fault::delay("user", millis(20)));
        sim.client("user", |host| async move {
            let user = Peer::with(&host, GroupBuilder::reader).await?;
            sleep(millis(2_500)).await;
            user.group.transact(count).await?;
            assert!(host.elapsed() < secs(6));
            sleep(secs(6)).await;
            Ok(())
        });
    });
}

#[test]
fn slow_calls_through_all_peers_at_once_take_turns() {
    check(0..1, |sim| {
        sim.hosts("peer", 3, |host| async move {
            let peer = start(&host).await?;
            peer.group.procedures().call(SCAN, secs(2)).await?;
            peer.serve().await
        });
        sim.client("auditor", |host| async move {
            sleep(secs(9)).await;
            assert_eq!(
                client(&host, ADMIN)
                    .call_procedure::<u64>("report", secs(0))
                    .await?,
                3
            );
            Ok(())
        });
    });
}
