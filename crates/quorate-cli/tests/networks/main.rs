//! Real peers in network namespaces: discovery, NAT, small MTUs and slow links.
#![allow(clippy::unwrap_used)] // All of it is tests.

#[cfg(feature = "mdns")]
mod avahi;
mod catch_up;
mod examples;
mod lan;
#[cfg(all(feature = "dns-lookup", feature = "dht-lookup"))]
mod lookups;
#[cfg(feature = "mdns")]
mod mdns;
#[cfg(feature = "mdns")]
mod mesh;
mod names;
mod namespace;
#[cfg(all(feature = "mdns", feature = "relay"))]
mod nat;
#[cfg(all(feature = "mdns", feature = "relay"))]
mod roaming;
mod servers;

use lan::Lan;

#[test]
fn packets_fit_a_tunnel_from_the_first_write_on() {
    // QUIC needs 5 to 12 s to notice that its packets are too large, and a write's default deadline
    // passes before that. 1,280 is the smallest MTU of IPv6, and 1,420 is WireGuard's.
    assert_eq!(quorate::Tuning::default().initial_mtu, 1_200);
    for mtu in [1_280, 1_420] {
        let Some(lan) = Lan::new(mtu) else { return };
        let _peers = lan.group();
        let value = vec![b'p'; 20_000];
        lan.hosts[1].run(&["put", "page", "-"], &value).code(0);
        assert_eq!(lan.hosts[2].run(&["get", "page"], b"").code(0).bytes, value);
    }
}

#[test]
fn voters_commit_large_values_over_a_slow_link() {
    let Some(lan) = Lan::new(1_500) else { return };
    lan.hosts.iter().for_each(|host| host.throttle("10mbit"));
    let _peers = lan.group();
    for _ in 0..3 {
        let put = ["put", "blob", "-", "--timeout-ms", "50000"];
        lan.hosts[0].run(&put, &vec![7; 1_000_000]).code(0);
    }
}

#[test]
fn large_values_cross_a_slow_link_once() {
    const WRITES: u8 = 3;
    const VALUE: usize = 1_000_000;
    let Some(lan) = Lan::new(1_500) else { return };
    lan.hosts.iter().for_each(|host| host.throttle("10mbit"));
    // A busy machine can cause an election, after which a write is rightly sent again. The
    // followers are therefore readers.
    let leader = lan.hosts[0].up("--memory --listen 0.0.0.0:7000");
    let joining = format!(
        "--memory --listen 0.0.0.0:7000 --reader --peer {}",
        lan::ticket(&leader)
    );
    let readers = &lan.hosts[1..];
    let _readers = Vec::from_iter(readers.iter().map(|host| host.up(&joining)));
    lan.hosts[0].put("start", b"");
    readers.iter().for_each(|it| it.assert_value("start", b""));
    for value in (0..WRITES).map(|byte| vec![byte; VALUE]) {
        let put = ["put", "blob", "-", "--timeout-ms", "50000"];
        lan.hosts[0].run(&put, &value).code(0);
        readers
            .iter()
            .for_each(|it| it.assert_value("blob", &value));
    }
    // Each of the two followers needs one copy.
    let sent: u64 = lan.hosts.iter().map(lan::Host::sent).sum();
    let copies = sent as f64 / (f64::from(WRITES) * VALUE as f64);
    assert!((2.0..3.0).contains(&copies), "{copies} copies");
}
