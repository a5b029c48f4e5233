//! `--lan`: discovery through mDNS.

use std::{
    fs,
    net::{Ipv4Addr, UdpSocket},
    sync::{
        atomic::{AtomicU64, Ordering::Relaxed},
        mpsc::{self, RecvTimeoutError::Timeout},
    },
    thread,
    time::Duration,
};

use quorate_tests::{PATIENCE, Up, eventually, skip, uninterrupted};
use simple_dns::{
    CLASS, Name, Packet, PacketFlag, ResourceRecord,
    rdata::{RData, TXT},
};

use crate::lan::{Host, Lan, SERVER, assert_replicates};

const RECIPE: &str = "--lan --key-file secret --expect 3";
const GROUP: Ipv4Addr = Ipv4Addr::new(224, 0, 0, 251);

#[test]
fn three_hosts_form_one_group_and_find_it_again_at_new_addresses() {
    let Some(lan) = Lan::new(1_500) else { return };
    let peers = lan.up_all(RECIPE);
    assert_replicates(&lan.hosts, "first");

    lan.renumber(11);
    assert_replicates(&lan.hosts, "running");

    drop(peers);
    lan.renumber(21);
    let _peers = lan.up_all("");
    assert_replicates(&lan.hosts, "restarted");
    lan.hosts[1].assert_value("first", "first".repeat(10_000).as_bytes());
}

#[test]
fn a_lan_without_ipv4_works() {
    let Some(lan) = Lan::new(1_500) else { return };
    if !fs::exists("/proc/net/if_inet6").unwrap() {
        skip("ipv6", "the kernel has no IPv6");
        return;
    }
    for (index, host) in lan.hosts.iter().enumerate() {
        host.set_address(&format!("fd00:77::{}/64 nodad", index + 1));
    }
    let _peers = lan.up_all(RECIPE);
    assert_replicates(&lan.hosts, "key");
}

#[test]
fn a_peer_with_another_secret_is_told_so_and_stays_outside() {
    let Some(lan) = Lan::new(1_500) else { return };
    lan.hosts[2].world.secret("home/secret", &"c3".repeat(32));
    let peers = lan.up_all("--lan --key-file secret --expect 2");
    peers[2].wait_line(|line| line.contains("on the LAN with another secret"));
    assert_replicates(&lan.hosts[..2], "key");
    assert!(lan.hosts[2].get("/v1/status")["leader"].is_null());
}

#[test]
fn an_announcement_has_neither_the_secret_nor_the_names() {
    let Some(lan) = Lan::new(1_500) else { return };
    let socket = listen(&lan);
    let _peer = lan.hosts[0].up(&format!("{RECIPE} --network payroll --group salaries"));
    let mut packet = [0; 1_500];
    let len = uninterrupted(|| socket.recv(&mut packet));
    let text = String::from_utf8_lossy(&packet[..len]);
    assert!(text.contains("a0=10.77.0.1:"), "{text}");
    for hidden in ["payroll", "salaries", "5a5a5a5a", "ZZZZZZZZ"] {
        assert!(!text.contains(hidden), "{text}");
    }
}

#[test]
fn a_flood_of_invented_announcements_hides_no_peer_and_takes_no_memory() {
    let Some(lan) = Lan::new(1_500) else { return };
    // Multicast leaves through the interface of the socket's address.
    let socket = lan
        .switch
        .enter(|| UdpSocket::bind((SERVER, 5353)).unwrap());
    let sent = &AtomicU64::new(0);
    thread::scope(|scope| {
        // The flood ends when the sender is dropped, also after a failed assertion.
        let (_running, stopped) = mpsc::sync_channel::<()>(0);
        scope.spawn(move || {
            while stopped.recv_timeout(Duration::from_millis(5)) == Err(Timeout) {
                for _ in 0..20 {
                    let packet = invented(sent.fetch_add(1, Relaxed));
                    socket.send_to(&packet, (GROUP, 5353)).unwrap();
                }
            }
        });
        let first = lan.hosts[0].up(RECIPE);
        first.wait_line(|line| line.contains("on the LAN with another secret"));
        let wait_for_flood = |announcements| {
            let end = sent.load(Relaxed) + announcements;
            eventually("the flood has been sent", || {
                (sent.load(Relaxed) > end).then_some(())
            });
        };
        wait_for_flood(2_000);
        let before = heap_kib(&first);
        // A peer that kept these announcements would grow by 20 MB.
        wait_for_flood(20_000);
        let after = heap_kib(&first);
        assert!(after < before + 10_000, "{before} KiB, then {after} KiB");

        let _others = [lan.hosts[1].up(RECIPE), lan.hosts[2].up(RECIPE)];
        assert_replicates(&lan.hosts, "key");
        assert!(first.lines().len() < 100, "{:#?}", first.lines());
    });
}

#[test]
fn hosts_with_many_bridges_announce_only_the_address_of_the_lan() {
    let Some(lan) = Lan::new(1_500) else { return };
    for (number, host) in lan.hosts.iter().enumerate() {
        host.set_address(&format!("192.168.50.{}/24", number + 1));
        for net in 16..32 {
            let run = |line: String| host.namespace.run(&line);
            run(format!("ip link add b{net} up type veth peer name c{net}"));
            run(format!("ip link set c{net} up"));
            run(format!("ip addr add 172.{net}.0.1/16 dev b{net}"));
        }
    }
    let socket = listen(&lan);
    let _peers = lan.up_all(RECIPE);
    let response = next_response(&socket);
    let text = String::from_utf8_lossy(&response);
    assert!(
        text.contains("a0=192.168.50.") && !text.contains("=172."),
        "{text}"
    );
    for record in Packet::parse(&response).unwrap().answers {
        assert!(!matches!(record.rdata, RData::A(it) if it.address >> 24 != 192));
    }
    assert_replicates(&lan.hosts, "key");
}

#[test]
fn a_peer_alone_stops_announcing_itself() {
    let Some(lan) = Lan::new(1_500) else { return };
    let socket = listen(&lan);
    let _peer = lan.hosts[0].up(RECIPE);
    // Queries back off, so four in a row span more than 7 s.
    let mut queries = 0;
    eventually("four queries pass without an announcement", || {
        let mut packet = [0; 1_500];
        let len = uninterrupted(|| socket.recv(&mut packet));
        let is_response = Packet::parse(&packet[..len])
            .unwrap()
            .has_flags(PacketFlag::RESPONSE);
        queries = if is_response { 0 } else { queries + 1 };
        (queries == 4).then_some(())
    });
}

#[test]
fn a_taken_port_is_named_and_used_once_it_is_free() {
    let Some(lan) = Lan::new(1_500) else { return };
    let namespace = &lan.hosts[0].namespace;
    let exclusive = namespace.enter(|| UdpSocket::bind("0.0.0.0:5353").unwrap());
    let peers = lan.up_all(RECIPE);
    peers[0].wait_line(|line| line.contains("cannot open port 5353 on eth0: Address"));
    drop(exclusive);
    assert_replicates(&lan.hosts, "key");
}

#[test]
fn each_unusable_interface_has_its_own_message_and_is_used_once_it_works() {
    let Some(lan) = Lan::new(1_500) else { return };
    let other = Host::new();
    let confined = other.up(&format!("{RECIPE} --listen 127.0.0.1:7000"));
    confined.wait_line(|line| line.contains("listens only on loopback"));

    let run = |host: usize, line| lan.hosts[host].namespace.run(line);
    run(0, "ip link set eth0 multicast off");
    run(1, "ip addr flush dev eth0");
    let peers = lan.up_all(RECIPE);
    peers[0].wait_line(|line| line.contains("no network interface supports multicast"));
    peers[1].wait_line(|line| line.contains("no network address besides loopback"));
    run(0, "ip link set eth0 multicast on");
    run(1, "ip addr add dev eth0 10.77.0.2/24");
    assert_replicates(&lan.hosts, "key");
}

/// Returns a socket on the switch that receives the LAN's mDNS packets.
fn listen(lan: &Lan) -> UdpSocket {
    let socket = lan
        .switch
        .enter(|| UdpSocket::bind("0.0.0.0:5353").unwrap());
    let interface = SERVER.parse().unwrap();
    socket.join_multicast_v4(&GROUP, &interface).unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    socket
}

fn next_response(socket: &UdpSocket) -> Vec<u8> {
    eventually("a response arrives", || {
        let mut packet = [0; 1_500];
        let len = uninterrupted(|| socket.recv(&mut packet));
        let is_response = Packet::parse(&packet[..len])
            .unwrap()
            .has_flags(PacketFlag::RESPONSE);
        is_response.then(|| packet[..len].to_vec())
    })
}

/// Returns a well-formed announcement of 1 kB, with a new id and a wrong tag.
fn invented(number: u64) -> Vec<u8> {
    let mut attributes = vec![format!("id={number:064x}"), format!("t0={number:016x}")];
    let address = |i| format!("a{i}=https://{SERVER}/{number:0220}");
    attributes.extend((0..4).map(address));
    let mut txt = TXT::new();
    for attribute in &attributes {
        txt.add_string(attribute).unwrap();
    }
    let name = format!("{number:032x}._quorate._udp.local");
    let record = ResourceRecord::new(Name::new(&name).unwrap(), CLASS::IN, 15, RData::TXT(txt));
    let mut packet = Packet::new_reply(0);
    packet.answers.push(record);
    packet.build_bytes_vec().unwrap()
}

fn heap_kib(peer: &Up) -> u64 {
    let status = fs::read_to_string(format!("/proc/{}/status", peer.pid())).unwrap();
    let line = status.lines().find(|line| line.starts_with("RssAnon:"));
    let kib = line.unwrap().split_whitespace().nth(1);
    kib.unwrap().parse().unwrap()
}
