//! The catalog, functions and streams between simulated hosts.

use std::future::pending;

use quorate::{
    Network,
    mesh::{Function, Topic},
};
use quorate_testkit::{Fault, FaultKind, Sim, check};
use tokio::time::sleep;

use crate::common::{millis, secs, until};

const DOUBLE: Function<u64, u64> = Function::new("double").idempotent();
const TICKS: Topic<u64> = Topic::new("ticks");

fn workers(sim: &mut Sim, count: usize) {
    sim.hosts("worker", count, |_| async {
        let net = Network::builder("mesh").mesh_only().build().await?;
        let mesh = net.mesh([7; 32]).join().await?;
        let double = async |_, number| Ok::<_, String>(2 * number);
        let _handler = mesh.handler(&DOUBLE).serve(double)?;
        let producer = mesh.produce(TICKS)?;
        for tick in 0.. {
            producer.send(tick).await?;
            sleep(millis(200)).await;
        }
        pending().await
    });
}

#[test]
fn a_call_takes_a_round_trip_and_does_not_cross_a_partition() {
    check(0..1, |sim| {
        workers(sim, 1);
        sim.client("user", |host| async move {
            let net = Network::builder("mesh").mesh_only().build().await?;
            let mesh = net.mesh([7; 32]).join().await?;
            let double = mesh.caller(&DOUBLE);
            until(async || double.call(&1).await.ok()).await;
            for (fault, least) in [
                (Fault::delay("user", millis(100)), millis(200)),
                (Fault::partition(&["user"]), millis(1_990)),
            ] {
                host.inject(fault, secs(2));
                sleep(millis(5)).await;
                let began = host.elapsed();
                assert_eq!(double.call(&21).await?, 42);
                let took = host.elapsed() - began;
                assert!((least..least + millis(50)).contains(&took), "{took:?}");
                host.healed().await;
            }
            Ok(())
        });
    });
}

#[test]
fn streams_keep_their_order_and_calls_return_under_random_faults() {
    check(0..quorate_tests::rounds(3, 50), |sim| {
        workers(sim, 3);
        sim.random_faults(FaultKind::ALL, secs(20));
        sim.client("user", |host| async move {
            let net = Network::builder("mesh").mesh_only().build().await?;
            let mesh = net.mesh([7; 32]).join().await?;
            let (double, mut ticks) = (mesh.caller(&DOUBLE), mesh.consume(TICKS)?);
            let mut last = std::collections::BTreeMap::new();
            while !host.is_healed() {
                if let Ok(tick) = ticks.recv().await.unwrap() {
                    let before = last.insert(tick.producer.to_string(), tick.value);
                    assert!(before < Some(tick.value));
                }
            }
            assert_eq!(until(async || double.call(&21).await.ok()).await, 42);
            Ok(())
        });
    });
}
