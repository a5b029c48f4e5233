//! `--peer HOST:PORT`, as in Compose and Kubernetes.

use crate::lan::{Lan, assert_replicates};

const RECIPE: &str = "--listen 0.0.0.0:7000 --key-file secret --peer quorate:7000 --expect 3";

/// Gives the name `quorate` one record per host number, on every host.
fn set_records(lan: &Lan, numbers: &[u8]) {
    let record = |number| format!("10.77.0.{number} quorate\n");
    let records: String = numbers.iter().map(record).collect();
    for host in &lan.hosts {
        host.namespace.write_etc("host.conf", "multi on\n");
        host.namespace.write_etc("hosts", &records);
    }
}

#[test]
fn a_name_that_resolves_late_and_then_to_new_addresses_forms_one_group() {
    let Some(lan) = Lan::new(1_500) else { return };
    set_records(&lan, &[]);
    let peers = lan.up_all(RECIPE);
    for peer in &peers {
        peer.wait_line(|line| line.contains("cannot resolve quorate:7000"));
    }
    // No host has the first address, and every peer finds itself among the others.
    set_records(&lan, &[9, 1, 2, 3]);
    assert_replicates(&lan.hosts, "first");

    drop(peers);
    lan.renumber(11);
    let _peers = lan.up_all(RECIPE);
    set_records(&lan, &[11, 12, 13]);
    assert_replicates(&lan.hosts, "restarted");
    lan.hosts[1].assert_value("first", "first".repeat(10_000).as_bytes());
}
