//! Concurrent calls of one client, which share requests.

use std::{cell::RefCell, collections::BTreeSet};

use futures::{
    FutureExt as _,
    future::{join_all, try_join_all},
};
use quorate_client::{Client, ErrorKind};
use quorate_testkit::{Fault, FaultKind, Host, Sim, check};
use tokio::time::sleep;

use crate::common::{ADMIN, Peer, client, millis, secs, until};

fn peers(sim: &mut Sim, count: usize) {
    sim.hosts("peer", count, |host| async move {
        Peer::start(&host).await?.serve().await
    });
}

async fn connected(host: &Host) -> Client {
    let client = client(host, ADMIN);
    until(async || client.kv().put("first", "").await.ok()).await;
    client
}

/// What the calls have revealed about a counter to which each write adds 1.
#[derive(Default)]
struct Model {
    /// The highest value that a finished call has returned.
    least: i64,
    /// The writes that have started, and have not surely failed.
    most: i64,
    results: BTreeSet<i64>,
}

/// Writes and then reads, and checks that both are linearizable. Returns true if both succeed.
async fn add_and_read(client: &Client, model: &RefCell<Model>) -> bool {
    let counter = client.counter("counter");
    let observe = |value: i64, least: i64| {
        let mut model = model.borrow_mut();
        assert!((least..=model.most).contains(&value), "{value}");
        model.least = model.least.max(value);
    };
    let before = model.borrow().least;
    model.borrow_mut().most += 1;
    let added = counter.add(1).await.map_err(|error| error.kind());
    match added {
        Ok(value) => {
            observe(value, before + 1);
            assert!(model.borrow_mut().results.insert(value), "{value} twice");
        }
        Err(ErrorKind::OutcomeUnknown) => {}
        Err(_) => model.borrow_mut().most -= 1,
    }
    let before = model.borrow().least;
    let read = counter.get().await.map(|value| observe(value, before));
    added.is_ok() && read.is_ok()
}

#[test]
fn concurrent_writes_and_reads_are_linearizable_under_random_faults() {
    check(0..quorate_tests::thorough(2, 4), |sim| {
        peers(sim, 3);
        sim.random_faults(FaultKind::ALL, secs(20));
        sim.client("app", |host| async move {
            let clients = [connected(&host).await, connected(&host).await];
            let model = RefCell::default();
            let burst = |client| join_all((0..8).map(|_| add_and_read(client, &model)));
            let work = async |client| {
                while !host.is_healed() {
                    burst(client).await;
                    sleep(millis(host.random(800))).await;
                }
                while burst(client).await.contains(&false) {}
            };
            join_all(clients.iter().chain(&clients).map(work)).await;
            Ok(())
        });
    });
}

#[test]
fn full_batches_leave_a_peer_whose_responses_are_lost_and_apply_once() {
    check(0..1, |sim| {
        peers(sim, 3);
        sim.client("app", |host| async move {
            let client = connected(&host).await;
            let model = RefCell::default();
            for peer in ["peer-0", "peer-1", "peer-2"] {
                // The batches need open connections to reach the peer.
                join_all((0..8).map(|_| client.collections())).await;
                host.inject(Fault::cut(peer, "app"), secs(30));
                let served = join_all((0..300).map(|_| add_and_read(&client, &model))).await;
                assert!(!served.contains(&false) && !host.is_healed());
                host.healed().await;
            }
            assert_eq!(client.counter("counter").get().await?, 900);
            Ok(())
        });
    });
}

#[test]
fn a_hung_request_holds_no_batch_back_and_a_cancelled_write_is_not_sent() {
    check(0..1, |sim| {
        peers(sim, 1);
        sim.client("app", |host| async move {
            let kv = connected(&host).await.kv();
            // Nothing polls these two again, so their requests stay open.
            let mut hung = ["a", "b"].map(|key| Box::pin(kv.put(key, "")));
            assert!(join_all(&mut hung).now_or_never().is_none());
            assert!(kv.put("cancelled", "").now_or_never().is_none());
            let began = host.elapsed();
            try_join_all(["c", "d"].map(|key| kv.put(key, ""))).await?;
            // A retry would start after 100 ms of simulated time, so the batch has served both.
            assert!((millis(20)..millis(100)).contains(&(host.elapsed() - began)));
            assert!(kv.get("cancelled").await?.is_none());
            Ok(())
        });
    });
}

#[test]
fn batches_and_large_values_cross_a_thin_link() {
    check(0..1, |sim| {
        peers(sim, 1);
        sim.client("app", |host| async move {
            let kv = connected(&host).await.kv();
            let value = |key: u8| vec![key; if key == 9 { 70_000 } else { 2_000 }];
            kv.put([9], value(9)).await?;
            host.inject(Fault::thin_link("app", 64_000), secs(200));
            try_join_all((10..60).map(|key| kv.put([key], value(key)))).await?;
            let entries = try_join_all((9..60).rev().map(|key| kv.get([key]))).await?;
            for entry in entries.into_iter().map(Option::unwrap) {
                assert!(entry.value() == value(entry.key()[0]));
            }
            Ok(())
        });
    });
}
