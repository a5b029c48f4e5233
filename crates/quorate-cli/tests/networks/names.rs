//! `--peer HOST:PORT`, as in Compose and Kubernetes.

use crate::{
    lan::{Lan, SERVER, assert_replicates},
    servers::Servers,
};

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

#[test]
fn a_name_resolves_however_long_the_first_name_server_is_silent() {
    let Some(lan) = Lan::new(1_500) else { return };
    lan.switch.run("ip addr add 10.77.0.253/24 dev br0");
    let servers = Servers::new(&lan);
    servers.live_and_dead_dns();
    let config = format!("options timeout:8\nnameserver 10.77.0.253\nnameserver {SERVER}\n");
    lan.hosts[1].namespace.write_etc("resolv.conf", &config);
    let options = "--listen 0.0.0.0:7000 --key-file secret";
    let _first = lan.hosts[0].up(options);
    let _second = lan.hosts[1].up(&format!("{options} --peer db1.test:7000"));
    assert_replicates(&lan.hosts[..2], "key");
}
