//! Idle time, orderly stops, a program's own sockets, and spans.

use std::future::pending;

use quorate_testkit::{Fault, check, run};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    time::{Instant, sleep},
};
use tracing::Instrument as _;

use crate::common::{Peer, millis, secs};

#[test]
fn idle_time_keeps_timers_exact_and_causes_no_election() {
    let idle = secs(quorate_tests::rounds(120, 3_600));
    let report = run(0, move |sim| {
        sim.finish_within(idle * 2);
        sim.hosts("peer", 3, |host| async move {
            Peer::start(&host).await?.serve().await
        });
        sim.client("user", move |host| async move {
            let began = Instant::now();
            while host.elapsed() < idle {
                let nap = millis(1 + host.random(9_000));
                let expected = host.elapsed() + nap;
                sleep(nap).await;
                assert_eq!([host.elapsed(), began.elapsed()], [expected; 2]);
            }
            Ok(())
        });
    });
    assert_eq!(report.failure(), None);
    let log = report.log();
    assert_eq!(
        log.iter().filter(|line| line.contains("is leader")).count(),
        1,
        "{log:#?}"
    );
}

#[test]
fn a_stop_gives_a_handler_time_until_the_fault_ends() {
    let report = run(0, |sim| {
        for (name, needs) in [("fast", 1), ("slow", 9)] {
            sim.host(name, move |host| async move {
                host.stop_requested().await;
                sleep(secs(needs)).await;
                Ok(())
            });
        }
        sim.host("deaf", |_| pending());
        for name in ["fast", "slow", "deaf"] {
            sim.script(secs(10)..secs(15), Fault::stop(name));
        }
        sim.client("user", |_| async {
            sleep(secs(20)).await;
            Ok(())
        });
    });
    let log = report.log().join("\n");
    for line in [
        "10.000 s  deaf  stops",
        "11.001 s  fast  stops",
        "15.000 s  slow  stops",
        "15.000 s  deaf  starts",
        "15.000 s  fast  starts",
        "15.001 s  slow  starts",
    ] {
        assert!(log.contains(line), "{line}\n{log}");
    }
}

#[test]
fn a_program_serves_its_own_protocol() {
    check(0..2, |sim| {
        sim.host("server", |host| async move {
            let mut stream = host.listen(7)?.accept().await?;
            let number = stream.read_u8().await?;
            stream.write_u8(number + 1).await?;
            pending().await
        });
        sim.client("user", |host| async move {
            sleep(secs(1)).await;
            assert!(host.connect("server", 8).await.is_err());
            let mut stream = host.connect("server", 7).await?;
            stream.write_u8(1).await?;
            assert_eq!(stream.read_u8().await?, 2);
            Ok(())
        });
    });
}

#[test]
fn a_log_line_has_its_spans() {
    let report = run(0, |sim| {
        sim.client("user", |_| {
            let work = async {
                let span = tracing::info_span!("save");
                let job = move || span.in_scope(|| tracing::info!("done"));
                Ok(tokio::task::spawn_blocking(job).await?)
            };
            work.instrument(tracing::info_span!("own", shard = 3))
        });
    });
    let log = report.log().join("\n");
    assert!(log.contains("done in own{shard=3}:save{}"), "{log}");
}
