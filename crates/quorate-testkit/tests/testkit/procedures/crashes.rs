//! Closures that end their process, which a supervisor starts again after 5 s.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use quorate::{
    GroupBuilder,
    health::ProblemKind,
    prelude::*,
    procedure::Procedure,
    unstable::procedure::{failed_jobs, resume_schedule},
};
use quorate_client::offline::Offline;
use quorate_testkit::{Fault, Host, Sim, check};
use tokio::time::sleep;

use crate::common::{ADMIN, Peer, client, millis, problem, secs, until};

/// A job that is true ends its process.
const JOBS: Named<Queue<bool>> = Named::new("jobs");
const DONE: Named<Counter> = Named::new("done");
const RESTART: Duration = secs(5);

/// The times of the crashes.
#[derive(Clone, Default)]
struct Crashes(Arc<Mutex<Vec<Duration>>>);

impl Crashes {
    fn crash(&self, host: &Host) {
        self.0.lock().unwrap().push(host.elapsed());
        host.inject(Fault::crash(host.name()), RESTART);
        host.work(secs(1));
    }

    fn assert_three_and_one_at_a_time(&self) {
        let times = self.0.lock().unwrap().clone();
        assert_eq!(times.len(), 3, "{times:?}");
        assert!(
            times.is_sorted_by(|one, next| *next - *one > RESTART + secs(1)),
            "{times:?}"
        );
    }
}

fn peers(sim: &mut Sim, offer: fn(&Group, Host, Crashes)) -> Crashes {
    let crashes = Crashes::default();
    let shared = crashes.clone();
    sim.finish_within(secs(200));
    sim.hosts("peer", 3, move |host| {
        let crashes = shared.clone();
        async move {
            let peer = Peer::start(&host).await?;
            offer(&peer.group, host.clone(), crashes);
            host.stop_requested().await;
            peer.net.close().await;
            Ok(())
        }
    });
    crashes
}

#[test]
fn a_crashing_job_is_set_aside_and_the_jobs_beside_it_are_not() {
    check(0..quorate_tests::rounds(1, 20), |sim| {
        let crashes = peers(sim, |group, host, crashes| {
            group.procedures().on_job(JOBS, move |tx, _, is_fatal| {
                if is_fatal {
                    crashes.crash(&host);
                }
                host.work(millis(500));
                tx.defer(tx.collection(DONE).add(1));
                Ok(())
            });
        });
        sim.client("user", move |host| {
            let crashes = crashes.clone();
            async move {
                let user = Peer::with(&host, GroupBuilder::reader).await?;
                sleep(secs(2)).await;
                let jobs = user.group.collection(JOBS);
                user.group
                    .atomically(Vec::from_iter((0..20).map(|nth| jobs.push(nth == 12))))
                    .await?;
                jobs.wait_until(|jobs| Ok(jobs.is_empty())).await?;
                crashes.assert_three_and_one_at_a_time();
                assert_eq!(user.group.collection(DONE).get(Read::Local).await?, 19);
                let state = user.group.snapshot(Read::Local).await?;
                let (failed, _) = failed_jobs(&state, "jobs", 0, 9);
                assert!(failed[0].error.as_ref().unwrap().contains("3 processes"));
                assert_eq!((failed.len(), state.len("quorate.deliveries")), (1, 1));
                Ok(())
            }
        });
    });
}

#[test]
fn orderly_stops_do_not_count_against_a_slow_job() {
    check(0..1, |sim| {
        peers(sim, |group, host, stops| {
            group.procedures().on_job(JOBS, move |tx, _, _| {
                let mut stops = stops.0.lock().unwrap();
                stops.push(host.elapsed());
                if stops.len() <= 4 {
                    host.inject(Fault::stop(host.name()), RESTART);
                    host.work(secs(10));
                }
                tx.defer(tx.collection(DONE).add(1));
                Ok(())
            });
        });
        sim.client("user", |host| async move {
            let user = Peer::with(&host, GroupBuilder::reader).await?;
            let jobs = user.group.collection(JOBS);
            jobs.push(false).await?;
            jobs.wait_until(|jobs| Ok(jobs.is_empty())).await?;
            assert_eq!(user.group.collection(DONE).get(Read::Local).await?, 1);
            Ok(())
        });
    });
}

#[test]
fn a_crashing_schedule_is_named_and_paused_until_it_is_resumed() {
    const FIXED: Duration = secs(45);
    check(0..quorate_tests::rounds(1, 10), |sim| {
        let crashes = peers(sim, |group, host, crashes| {
            group.procedures().every("fatal", secs(1), move |tx, _| {
                if (secs(3)..FIXED).contains(&host.elapsed()) {
                    crashes.crash(&host);
                }
                tx.defer(tx.collection(DONE).add((host.elapsed() >= FIXED).into()));
                Ok(())
            });
        });
        sim.client("user", move |host| {
            let crashes = crashes.clone();
            async move {
                let user = Peer::with(&host, GroupBuilder::reader).await?;
                user.group
                    .procedures()
                    .add(Procedure::new("other"), |_, _, ()| Ok(()));
                sleep(FIXED).await;
                crashes.assert_three_and_one_at_a_time();
                assert!(
                    problem(&user.group, ProblemKind::CrashingClosure)
                        .unwrap()
                        .contains("fatal")
                );
                assert!(resume_schedule(&user.group, "fatal").await?.outcome);
                let done = user.group.collection(DONE);
                until(async || done.get(Read::Local).await.ok().filter(|runs| *runs > 0)).await;
                Ok(())
            }
        });
    });
}

#[test]
fn a_crashing_queued_call_fails_and_its_outbox_goes_on() {
    check(0..quorate_tests::rounds(1, 10), |sim| {
        let crashes = peers(sim, |group, host, crashes| {
            group
                .procedures()
                .add(Procedure::new("call"), move |_, _, is_fatal: bool| {
                    if is_fatal {
                        crashes.crash(&host);
                    }
                    Ok(())
                });
        });
        sim.client("device", move |host| {
            let crashes = crashes.clone();
            async move {
                sleep(secs(2)).await;
                let offline = Offline::open(&client(&host, ADMIN), host.dir()).await?;
                let outbox = offline.outbox();
                let fatal = outbox.push_call("fatal", "call", true).await?;
                let next = outbox.push_call("next", "call", false).await?;
                outbox.wait(next).await?;
                outbox.call_result::<()>(next)?;
                let error = outbox.call_result::<()>(fatal).unwrap_err().to_string();
                assert!(error.contains("3 processes"), "{error}");
                crashes.assert_three_and_one_at_a_time();
                Ok(())
            }
        });
    });
}

#[test]
fn queued_calls_beside_a_crashing_one_are_not_blamed() {
    check(0..1, |sim| {
        sim.finish_within(secs(200));
        sim.hosts("peer", 1, |host| async move {
            let peer = Peer::start(&host).await?;
            peer.group
                .procedures()
                .add(Procedure::new("call"), move |_, _, is_fatal: bool| {
                    host.work(secs(2));
                    if is_fatal {
                        let host = host.clone();
                        tokio::spawn(async move {
                            sleep(secs(1)).await;
                            host.inject(Fault::crash(host.name()), secs(1));
                        });
                    }
                    Ok(())
                });
            peer.serve().await
        });
        for (name, is_fatal) in [("guilty", true), ("innocent", false)] {
            sim.client(name, move |host| async move {
                sleep(secs(2)).await;
                let offline = Offline::open(&client(&host, ADMIN), host.dir()).await?;
                let call = offline.outbox().push_call("call", "call", is_fatal).await?;
                offline.outbox().wait(call).await?;
                assert!(host.elapsed() > secs(8), "the call has met no crash");
                assert_eq!(offline.outbox().call_result::<()>(call).is_err(), is_fatal);
                Ok(())
            });
        }
    });
}

#[test]
fn a_suspected_schedule_does_not_wait_for_all_suspected_jobs() {
    check(0..1, |sim| {
        sim.script(secs(2)..secs(3), Fault::crash("peer"));
        sim.client("peer", |host| async move {
            let peer = Peer::start(&host).await?;
            let (procedures, jobs) = (peer.group.procedures(), peer.group.collection(JOBS));
            let [worker, scheduler] = [host.clone(), host.clone()];
            procedures.on_job(JOBS, move |_, _, _| {
                worker.work(secs(3));
                Ok(())
            });
            if host.elapsed() < secs(2) {
                peer.group
                    .atomically([false; 10].map(|job| jobs.push(job)))
                    .await?;
            } else {
                // The suspects have queued once the first of them is done.
                jobs.wait_until(|jobs| Ok(jobs.len() < 10)).await?;
            }
            procedures.every("slow", secs(1), move |tx, _| {
                scheduler.work(secs(3));
                tx.defer(tx.collection(DONE).add(1));
                Ok(())
            });
            let done = peer.group.collection(DONE);
            until(async || done.get(Read::Local).await.ok().filter(|runs| *runs > 0)).await;
            assert!((6..10).contains(&jobs.len(Read::Local).await?));
            Ok(())
        });
    });
}

#[test]
fn a_crash_after_the_timeout_of_a_job_counts_too() {
    check(0..1, |sim| {
        sim.finish_within(secs(300));
        sim.client("peer", |host| async move {
            let peer = Peer::start(&host).await?;
            let jobs = peer.group.collection(JOBS);
            if host.elapsed() < secs(60) {
                jobs.push(true).await?;
            }
            peer.group.procedures().on_job(JOBS, move |_, _, _| {
                host.work(secs(70));
                let host = host.clone();
                tokio::spawn(async move {
                    sleep(millis(60_500)).await;
                    host.inject(Fault::crash(host.name()), secs(1));
                });
                Ok(())
            });
            until(async || problem(&peer.group, ProblemKind::FailedJobs)).await;
            Ok(())
        });
    });
}
