//! `--relay` and `--advertise`, between homes behind NAT. The LAN stands in for the Internet.

use std::process::Command;

use quorate_tests::{Up, finish, settles, skip};

use crate::{
    lan::{Host, Lan, SERVER, assert_replicates, ticket},
    servers::Servers,
};

/// Keeps a socket's port for all destinations, so hole punching works.
const STABLE_PORTS: &str = "masquerade";

/// Picks a new port for each destination, so the port that the relay sees is of no use to a peer.
pub(crate) const RANDOM_PORTS: &str = "masquerade fully-random";

/// Makes routers of the LAN's first two hosts, and returns the LAN and a host behind each router.
pub(crate) fn homes(translation: &str) -> Option<(Lan, [Host; 2])> {
    let lan = Lan::new(1_500)?;
    if Command::new("nft").arg("--version").output().is_err() {
        skip("nftables", "NAT needs nftables");
        return None;
    }
    let homes = [0, 1].map(|index| {
        let (router, home) = (&lan.hosts[index].namespace, Host::new());
        let peer = format!("peer name eth0 netns {}", home.namespace.name);
        router.run(&format!("ip link add home up type veth {peer}"));
        router.run(&format!("ip addr add 192.168.{index}.1/24 dev home"));
        router.enter(|| std::fs::write("/proc/sys/net/ipv4/ip_forward", "1").unwrap());
        home.namespace.run("ip link set eth0 up");
        home.set_address(&format!("192.168.{index}.2/24"));
        let route = format!("ip route add default via 192.168.{index}.1");
        home.namespace.run(&route);
        // An unsolicited packet that reached the router itself would occupy the port's mapping.
        let rules = format!(
            "table ip router {{
                chain outbound {{ type nat hook postrouting priority 100; oif eth0 {translation}; }}
                chain mapping {{ type nat hook prerouting priority -100; }}
                chain firewall {{ type filter hook input priority 0; iif eth0 drop; }}
            }}\n"
        );
        let mut nft = router.command("nft");
        nft.args(["-f", "-"]);
        finish(nft, rules.replace("; }", ";\n}").as_bytes()).code(0);
        home
    });
    Some((lan, homes))
}

/// Starts a peer in the first home, and another with its ticket in the second.
fn join_through_relay(homes: &[Host; 2]) -> [Up; 2] {
    let relay = format!("--relay https://{SERVER}");
    let first = homes[0].up(&relay);
    let second = homes[1].up(&format!("{relay} --peer {}", ticket(&first)));
    assert_replicates(homes, "key");
    [first, second]
}

/// Waits until `host` shows the other member with this kind of path and this address.
fn wait_for_path(host: &Host, path: &str, address: &str) {
    settles(path, || {
        let body = host.get("/v1/members");
        let shown = body["members"].as_array().unwrap().iter().any(|member| {
            let at = member["address"].as_str().unwrap_or_default();
            member["path"] == path && at.starts_with(address) && member["rtt_us"].is_u64()
        });
        shown.then_some(()).ok_or_else(|| body.to_string())
    });
}

#[test]
fn peers_meet_at_the_relay_and_go_direct_where_the_nat_allows() {
    let Some((lan, homes)) = homes(STABLE_PORTS) else {
        return;
    };
    let servers = Servers::new(&lan);
    servers.relay(&homes);
    let _peers = join_through_relay(&homes);
    wait_for_path(&homes[0], "direct", "10.77.0.2:");
    wait_for_path(&homes[1], "direct", "10.77.0.1:");
    drop(servers);
    assert_replicates(&homes, "without-relay");
}

#[test]
fn peers_stay_relayed_where_hole_punching_fails() {
    let Some((lan, homes)) = homes(RANDOM_PORTS) else {
        return;
    };
    let servers = Servers::new(&lan);
    servers.relay(&homes);
    let peers = join_through_relay(&homes);
    for home in &homes {
        wait_for_path(home, "relayed", &format!("https://{SERVER}"));
        settles("the catalog lists both peers", || {
            let body = home.get("/v1/peers");
            let has_both = body["peers"].as_array().is_some_and(|it| it.len() == 2);
            has_both.then_some(()).ok_or_else(|| body.to_string())
        });
    }
    drop(peers);
    let _peers = homes.each_ref().map(|home| home.up(""));
    assert_replicates(&homes, "restarted");
}

#[test]
fn an_advertised_port_mapping_needs_no_relay() {
    let Some((lan, homes)) = homes(RANDOM_PORTS) else {
        return;
    };
    let mapping = "nft add rule ip router mapping udp dport 17000 dnat to 192.168.0.2:7000";
    lan.hosts[0].namespace.run(mapping);
    let first = homes[0].up("--listen 0.0.0.0:7000 --advertise 10.77.0.1:17000");
    let _second = homes[1].up(&format!("--listen 0.0.0.0:0 --peer {}", ticket(&first)));
    assert_replicates(&homes, "key");
    wait_for_path(&homes[1], "direct", "10.77.0.1:17000");
}

#[test]
fn an_unreachable_relay_is_reported_and_the_group_works_without_it() {
    let Some(lan) = Lan::new(1_500) else { return };
    let relay = format!("--relay https://{SERVER}");
    let peers = lan.up_all(&format!("{relay} --lan --key-file secret --expect 3"));
    peers[0].wait_line(|line| line.contains("cannot reach a relay"));
    assert_replicates(&lan.hosts, "key");
}

#[test]
fn a_relay_with_a_token_serves_only_the_peers_that_have_it() {
    let Some((lan, homes)) = homes(RANDOM_PORTS) else {
        return;
    };
    let servers = Servers::new(&lan);
    servers.relay_with_token(&homes, Some("sesame"));
    let relay = format!("--relay https://{SERVER}");
    let refused = homes[0].up(&format!("{relay} --memory"));
    refused.wait_line(|line| line.contains("access denied") && line.contains("--relay-token-file"));
    drop(refused);
    let mistaken = finish(homes[0].quorate("up --relay-token-file sesame"), b"");
    assert!(
        !mistaken
            .fails(2, "--relay-token-file", "path")
            .err
            .contains("sesame")
    );

    for home in &homes {
        home.world.secret("home/token", "sesame\n");
    }
    let options = format!("{relay} --relay-token-file token");
    let first = homes[0].up(&options);
    let _second = homes[1].up(&format!("{options} --peer {}", ticket(&first)));
    assert_replicates(&homes, "key");
}
