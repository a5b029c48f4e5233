//! Checks what the clients of five real processes saw under faults, with third-party checkers.
//!
//! The checkers get only the files of requests and replies, and share no code with the peers. The
//! files stay in `target/tmp/histories`, so that anybody can check them again.

mod clients;
mod cluster;
mod faults;
mod lists;
#[path = "networks/namespace.rs"]
#[expect(dead_code, reason = "these peers resolve no names")]
mod namespace;
mod record;
mod registers;

use std::{
    process::Command,
    time::{Duration, Instant},
};

use adya::Valid;
use quorate_tests::{Dice, eventually, rounds, skip};

use self::{
    clients::{Clients, Flaw, Histories},
    cluster::Cluster,
    faults::{Fault, Nemesis},
    namespace::Namespace,
};

/// The writes that must succeed between two events.
const SOME: usize = 100;

#[test]
fn clients_see_one_copy_under_every_fault() {
    cluster::serve_if_asked();
    let histories = match private_network() {
        Some(namespace) => namespace.enter(|| run_with_faults(Some(&namespace))),
        None => run_with_faults(None),
    };
    let place = histories.directory.display();
    println!("{place}: {:#?}", histories.counts);
    let broken = registers::non_linearizable_keys(&histories.registers());
    assert!(broken.is_empty(), "{place}: not linearizable: {broken:?}");
    let report = lists::check(&histories.lists());
    assert_eq!(
        report.valid,
        Valid::True,
        "{place}: {:#?}",
        report.anomalies
    );
    for operation in ["read", "write", "cas", "get", "transaction", "procedure"] {
        let done = histories.counts.get(&format!("{operation} ok"));
        assert!(done >= Some(&20), "{operation} succeeded {done:?} times");
    }
}

#[test]
fn both_checkers_find_stale_reads() {
    eventually("a stale read of a register and of a list", || {
        let histories = run_with_flaw(Flaw::StaleReads);
        let broken = registers::non_linearizable_keys(&histories.registers());
        let anomalies = lists::check(&histories.lists()).anomaly_types;
        let is_stale = anomalies.iter().any(|name| name.ends_with("-realtime"));
        (is_stale && !broken.is_empty()).then_some(())
    });
}

#[test]
fn a_dropped_condition_is_found_in_transactions_and_in_procedures() {
    for flaw in [Flaw::UncheckedTransactions, Flaw::UncheckedProcedures] {
        eventually(&format!("an anomaly with {flaw:?}"), || {
            let histories = run_with_flaw(flaw);
            (lists::check(&histories.lists()).valid == Valid::False).then_some(())
        });
    }
}

/// Returns a namespace whose firewall the test may change.
fn private_network() -> Option<Namespace> {
    if Command::new("nft").arg("--version").output().is_err() {
        skip("nftables", "the partitions need nft");
        return None;
    }
    let namespace = Namespace::new();
    if namespace.is_none() {
        skip("root", "the partitions need root and iproute2");
    }
    namespace
}

/// Injects every fault once, and in the soak goes on in random orders.
fn run_with_faults(namespace: Option<&Namespace>) -> Histories {
    let until = Instant::now() + rounds(Duration::ZERO, Duration::from_secs(600));
    let mut dice = Dice::from_env();
    let mut cluster = Cluster::start();
    let clients = Clients::start("faults", &cluster.addresses(), None, &mut dice);
    let mut nemesis = Nemesis::new(&mut cluster, &clients, namespace, Dice::of(&mut dice));
    let mut faults = Fault::ALL.to_vec();
    faults.retain(|fault| *fault != Fault::Partition || namespace.is_some());
    loop {
        faults.iter().for_each(|fault| nemesis.inject(*fault));
        if Instant::now() >= until {
            break;
        }
        dice.shuffle(&mut faults);
    }
    let histories = clients.finish();
    assert!(cluster.has_served_a_batch(), "no client sent a batch");
    cluster.assert_running();
    histories
}

/// Runs clients that make a mistake, against a healthy group.
fn run_with_flaw(flaw: Flaw) -> Histories {
    let mut dice = Dice::from_env();
    let cluster = Cluster::start();
    let name = format!("{flaw:?}");
    let clients = Clients::start(&name, &cluster.addresses(), Some(flaw), &mut dice);
    clients.wait_for_writes(5 * SOME);
    clients.finish()
}
