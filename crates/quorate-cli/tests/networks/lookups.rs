//! `--lookup`: members find each other after all their addresses have changed.

use crate::{
    lan::{Lan, SERVER, assert_replicates},
    servers::Servers,
};

/// Forms a group, moves it while it is stopped, and moves it again while it runs.
fn survives_new_addresses(start: fn(&Servers), options: &str) {
    let Some(lan) = Lan::new(1_500) else { return };
    let servers = Servers::new(&lan);
    start(&servers);
    let peers = lan.group_with(options);
    assert_replicates(&lan.hosts, "first");

    drop(peers);
    lan.renumber(11);
    let _peers = lan.up_all("");
    assert_replicates(&lan.hosts, "restarted");

    lan.renumber(21);
    assert_replicates(&lan.hosts, "running");
    lan.hosts[1].assert_value("first", "first".repeat(10_000).as_bytes());
}

#[test]
fn through_a_pkarr_server() {
    let options = format!("--lookup dns=http://{SERVER}:8053/pkarr");
    survives_new_addresses(Servers::pkarr_and_dns, &options);
}

#[test]
fn through_dns() {
    let options = format!("--lookup dns=http://{SERVER}:8053/publish --lookup dns=peers.example");
    survives_new_addresses(Servers::pkarr_and_dns, &options);
}

#[test]
fn through_a_dht() {
    survives_new_addresses(Servers::dht, &format!("--lookup dht={SERVER}:6881"));
}

#[test]
fn through_a_dht_whose_name_resolves_late() {
    let Some(lan) = Lan::new(1_500) else { return };
    let servers = Servers::new(&lan);
    servers.dht();
    let set_hosts = |text: &str| {
        for host in &lan.hosts {
            host.namespace.write_etc("hosts", text);
        }
    };
    set_hosts("");
    let peers = lan.group_with("--lookup dht=node.test:6881");
    assert_replicates(&lan.hosts, "first");

    drop(peers);
    lan.renumber(11);
    let peers = lan.up_all("");
    for peer in &peers {
        peer.wait_line(|line| line.contains("cannot resolve node.test:6881"));
    }
    set_hosts(&format!("{SERVER} node.test\n"));
    assert_replicates(&lan.hosts, "restarted");
}
