//! `quorate job`.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};

use quorate::{Bootstrap, Counter, GroupKey, Named, Queue, Read, TransactError};
use quorate_http::Server;
use quorate_tests::{Request, World, eventually};

use super::embedded_server::network;

const MAILS: Named<Queue<i64>> = Named::new("mails");
const SENT: Named<Counter> = Named::new("sent");

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn failed_jobs_and_schedules_are_listed_retried_and_discarded() {
    let world = World::new();
    let http = Server::builder().bind().await.unwrap();
    let (net, address) = (network(&world, &http).await, http.local_addr());
    let group = net.group(GroupKey::named("kv")).bootstrap(Bootstrap::Alone);
    let group = group.ready().await.unwrap();
    let _server = http.serve(&net, &group);
    let is_fixed = Arc::<AtomicBool>::default();
    let works = Arc::clone(&is_fixed);
    group
        .procedures()
        .on_job(MAILS, |tx, _, number| {
            tx.defer(tx.collection(SENT).add(number));
            Ok(())
        })
        .every("daily", Duration::from_secs(86_400), move |_, _| {
            works
                .load(SeqCst)
                .then_some(())
                .ok_or(TransactError::abort("red \x1b[31m"))
        });
    // More jobs than fit into one page.
    let failed = group.queue::<i64>("mails.failed");
    group
        .atomically(Vec::from_iter((1..=260).map(|number| failed.push(number))))
        .await
        .unwrap();

    let job = |words: &[&str]| world.run(&[&["job"], words].concat());
    let listing = eventually("the schedule is listed", || {
        Some(job(&["list"]).code(0).out).filter(|listing| listing.contains("red"))
    });
    assert_eq!(listing.lines().count(), 262);
    assert!(!listing.contains('\x1b'));
    eventually("the status names the queue", || {
        world
            .run(&["status"])
            .out
            .find("\"mails\" has 260 failed jobs")
    });
    let metrics = String::from_utf8(Request::get("/metrics").send(address).unwrap().body).unwrap();
    assert!(metrics.contains("kind=\"job\",name=\"mails\"} 260"));

    assert_eq!(
        job(&["retry", "mails", "7"]).code(0).out,
        "jobs retried: 1\n"
    );
    for (words, says) in [
        (&["retry", "mails", "7"][..], "no failed job 7"),
        (&["discard", "mail", "--all"], "no queue \"mail\""),
        (&["resume", "weekly"], "no schedule"),
    ] {
        let refused = job(words);
        assert!(
            refused.code != Some(0) && refused.err.contains(says),
            "{refused:?}"
        );
    }
    assert_eq!(
        job(&["discard", "mails.failed", "--all"]).code(0).out,
        "jobs discarded: 259\n"
    );
    group
        .collection(MAILS)
        .wait_until(|jobs| Ok(jobs.is_empty()))
        .await
        .unwrap();
    assert_eq!(group.collection(SENT).get(Read::Local).await, Ok(7));
    job(&["resume", "daily"]).code(0);
    is_fixed.store(true, SeqCst);
    eventually("nothing is left", || {
        job(&["list"]).out.find("no failed jobs")
    });
}
