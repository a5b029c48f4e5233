//! Calls of the client, with its default timeout, whose transfers take longer than that timeout.

use quorate_client::{Client, ErrorKind};
use quorate_testkit::{Fault, Host, Sim, check};
use tokio::time::sleep;

use crate::common::{ADMIN, Peer, client, secs, until};

/// A value of this size needs 20 s at [`RATE`].
const BYTES: usize = 1_000_000;
const RATE: u32 = 400_000;

fn peers(sim: &mut Sim, count: usize) {
    sim.hosts("peer", count, |host| async move {
        Peer::start(&host).await?.serve().await
    });
}

async fn connected(host: &Host) -> Client {
    let client = client(host, ADMIN);
    until(async || client.counter("counter").add(1).await.ok()).await;
    client
}

#[test]
fn a_large_job_crosses_a_thin_link_once_in_each_direction_and_in_one_delivery() {
    check(0..1, |sim| {
        peers(sim, 1);
        sim.client("app", |host| async move {
            let jobs = connected(&host).await.queue::<String>("jobs");
            host.inject(Fault::thin_link("app", RATE), secs(200));
            let (began, value) = (host.elapsed(), "x".repeat(BYTES - 10));
            jobs.push(&value).await?;
            let job = jobs.claim(secs(18)).await?;
            assert_eq!(job.deliveries(), 1);
            assert!(job.value()? == value);
            job.ack().await?;
            let took = host.elapsed() - began;
            assert!((secs(39)..secs(45)).contains(&took), "{took:?}");
            Ok(())
        });
    });
}

#[test]
fn a_transfer_that_goes_silent_ends() {
    check(0..1, |sim| {
        peers(sim, 1);
        sim.client("app", |host| async move {
            let kv = connected(&host).await.kv();
            kv.put("k", vec![0; BYTES]).await?;
            host.inject(Fault::thin_link("app", RATE), secs(200));
            let began = host.elapsed();
            let cut = async {
                sleep(secs(15)).await;
                host.inject(Fault::partition(&["app"]), secs(200));
            };
            let (read, written, ()) = tokio::join!(kv.get("k"), kv.put("l", vec![0; BYTES]), cut);
            assert_eq!(read.unwrap_err().kind(), ErrorKind::Unavailable);
            assert_eq!(written.unwrap_err().kind(), ErrorKind::OutcomeUnknown);
            let took = host.elapsed() - began;
            assert!((secs(20)..secs(45)).contains(&took), "{took:?}");
            Ok(())
        });
    });
}

#[test]
fn a_large_write_leaves_a_hung_peer_within_the_timeout() {
    check(0..1, |sim| {
        peers(sim, 3);
        sim.client("app", |host| async move {
            // The client is at one of the peers, and each of them hangs in turn.
            for peer in ["peer-0", "peer-1", "peer-2"] {
                let kv = connected(&host).await.kv();
                host.inject(Fault::cut(peer, "app"), secs(30));
                let began = host.elapsed();
                kv.put("k", vec![0; BYTES]).await?;
                let took = host.elapsed() - began;
                assert!(took < secs(10), "{took:?}");
                host.healed().await;
            }
            Ok(())
        });
    });
}
