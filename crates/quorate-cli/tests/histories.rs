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
use quorate_tests::{Dice, rounds, skip};

use self::{
    clients::{Clients, Flaw, Histories},
    cluster::Cluster,
    faults::{Fault, Nemesis},
    namespace::Namespace,
};

/// The writes of the runs that look for a flaw. A flaw shows only in a race, so a run may miss it.
const SEARCHES: [usize; 5] = [100, 200, 400, 800, 1_600];

#[test]
#[ignore = "slow"]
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
}

#[test]
#[ignore = "slow"]
fn both_checkers_find_stale_reads() {
    let Some(namespace) = private_network() else {
        return;
    };
    let (mut in_registers, mut in_lists) = (false, false);
    let is_found = SEARCHES.into_iter().any(|writes| {
        let histories = namespace.enter(|| {
            let cluster = Cluster::start();
            // A connected peer lags so little that few of its local reads are stale.
            faults::cut_off(&namespace, &[0]);
            run_with_flaw(&cluster, Flaw::StaleReads, writes)
        });
        faults::heal(&namespace);
        in_registers |= !registers::non_linearizable_keys(&histories.registers()).is_empty();
        let anomalies = lists::check(&histories.lists()).anomaly_types;
        in_lists |= anomalies.iter().any(|name| name.ends_with("-realtime"));
        in_registers && in_lists
    });
    assert!(is_found, "registers: {in_registers}, lists: {in_lists}");
}

#[test]
#[ignore = "slow"]
fn a_dropped_condition_is_found_in_transactions_and_in_procedures() {
    for flaw in [Flaw::UncheckedTransactions, Flaw::UncheckedProcedures] {
        let is_found = SEARCHES.into_iter().any(|writes| {
            let histories = run_with_flaw(&Cluster::start(), flaw, writes);
            lists::check(&histories.lists()).valid == Valid::False
        });
        assert!(is_found, "{flaw:?} went unnoticed");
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
    for call in ["read", "write", "cas", "get", "transaction", "procedure"] {
        clients.wait_for(&format!("{call} ok"), 3);
    }
    let histories = clients.finish();
    assert!(cluster.has_served_a_batch(), "no client sent a batch");
    cluster.assert_running();
    histories
}

/// Runs clients that make a mistake.
fn run_with_flaw(cluster: &Cluster, flaw: Flaw, writes: usize) -> Histories {
    let mut dice = Dice::from_env();
    let name = format!("{flaw:?}");
    let clients = Clients::start(&name, &cluster.addresses(), Some(flaw), &mut dice);
    clients.wait_for("write ok", writes);
    clients.finish()
}
