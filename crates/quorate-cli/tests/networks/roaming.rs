//! Clients that dial by key from behind NAT, and clients and peers whose addresses change.

use quorate_tests::{Up, finish};

use crate::{
    lan::{Host, Lan, SERVER, assert_replicates, ticket, wait_for_group},
    nat::{RANDOM_PORTS, homes},
    servers::Servers,
};

/// Starts a group of one on `host`, and returns its peer with a connection string.
fn serve(host: &Host, options: &str) -> (Up, String) {
    let peer = host.up(&format!("--memory --bootstrap alone {options}"));
    ticket(&peer);
    wait_for_group(std::slice::from_ref(host));
    let create = "token create phone --read= --write= --connection-string --timeout-ms 30s";
    let created = host.run(&Vec::from_iter(create.split(' ')), b"").code(0);
    assert!(!created.err.contains("loopback"), "{created:?}");
    (peer, format!("--timeout-ms 30s --connect {}", created.out))
}

#[test]
fn a_client_behind_nat_reaches_a_member_through_its_relay() {
    let Some((lan, homes)) = homes(RANDOM_PORTS) else {
        return;
    };
    let servers = Servers::new(&lan);
    servers.relay(&homes);
    let (_peer, connect) = serve(&homes[0], &format!("--relay https://{SERVER}"));
    let value = vec![b'v'; 50_000];
    finish(homes[1].quorate(&format!("put key - {connect}")), &value).code(0);
    assert!(homes[0].run(&["get", "key"], b"").code(0).bytes == value);
}

#[test]
fn a_watch_misses_nothing_while_its_address_changes() {
    let Some(lan) = Lan::new(1_500) else { return };
    let (member, device) = (&lan.hosts[0], &lan.hosts[1]);
    let (_peer, connect) = serve(member, "--listen 0.0.0.0:7000");
    let put = |key: &str| member.run(&["put", key, "1", "--json"], b"").code(0).json();
    let from = put("start")["cursor"].as_str().unwrap().to_owned();
    let watch = Up::spawn(device.quorate(&format!("watch --from {from} {connect}")));
    put("key-before");
    watch.wait_line(|line| line.contains("key-before"));
    device.namespace.run("ip addr flush dev eth0 scope global");
    put("key-between");
    device.set_address("10.77.0.99/24");
    put("key-after");
    watch.wait_line(|line| line.contains("key-after"));
    let mut lines = watch.lines();
    lines.retain(|line| line.contains("key-"));
    assert!(
        lines.len() == 3 && lines[1].contains("between"),
        "{lines:?}"
    );
}

#[test]
fn a_peer_on_one_address_continues_when_that_address_returns() {
    let Some(lan) = Lan::new(1_500) else { return };
    let laptop = &lan.hosts[0];
    laptop.set_address("10.77.0.50/24");
    let peer = laptop.up("--bootstrap alone --listen 10.77.0.50:7000");
    let join = format!("--listen 0.0.0.0:7000 --peer {}", ticket(&peer));
    let _others = [1, 2].map(|host| lan.hosts[host].up(&join));
    wait_for_group(&lan.hosts);
    assert_eq!(
        laptop.get("/v1/status")["addresses"].to_string(),
        r#"["10.77.0.50:7000"]"#
    );

    laptop.namespace.run("ip addr flush dev eth0 scope global");
    peer.wait_line(|line| line.contains("no longer has the address 10.77.0.50"));
    // This line takes ten seconds, which an endpoint without a working socket does not survive.
    peer.wait_line(|line| line.contains("does not reach voters"));
    laptop.set_address("10.77.0.50/24");
    wait_for_group(&lan.hosts);
    assert_replicates(&lan.hosts, "after");
}
