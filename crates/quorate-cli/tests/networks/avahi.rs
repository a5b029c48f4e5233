//! `--lan` beside avahi, the mDNS responder of most Linux systems.

use std::{fs, net::UdpSocket, process::Command, time::Duration};

use quorate_tests::{Up, eventually, finish, settles, skip};
use simple_dns::{CLASS, Name, Packet, Question, TYPE};

use crate::lan::{Host, Lan, SERVER, assert_replicates};

/// An avahi daemon for the name `printer.local`, with a message bus and a `/run` of its own.
struct Avahi<'a> {
    host: &'a Host,
    _processes: [Up; 2],
}

impl<'a> Avahi<'a> {
    fn start(host: &'a Host) -> Option<Self> {
        let is_missing = |program| Command::new(program).arg("--version").output().is_err();
        if ["avahi-daemon", "avahi-browse", "dbus-daemon"]
            .into_iter()
            .any(is_missing)
        {
            skip("avahi", "needs avahi-daemon, avahi-utils and dbus");
            return None;
        }
        let mut bus = host.namespace.command("dbus-daemon");
        bus.args(["--session", "--nofork", "--print-address", "--address"]);
        bus.arg(bus_address(host));
        let bus = Up::spawn(bus);
        bus.wait_line(|line| line.starts_with("unix:"));

        let config = host.world.path("avahi.conf");
        let text = "[server]\nhost-name=printer\n[wide-area]\nenable-wide-area=no\n";
        fs::write(&config, text).unwrap();
        // The daemon looks up its user, whom only the installed package creates.
        host.namespace
            .write_etc("passwd", "root:x:0:0::/:\navahi:x:0:0::/:\n");
        host.namespace.write_etc("group", "root:x:0:\navahi:x:0:\n");
        // `ip netns exec` has given the shell a mount namespace.
        let script = "mount -t tmpfs none /run && \
                      exec avahi-daemon --no-drop-root --no-chroot --no-rlimits -f \"$0\"";
        let mut daemon = on_bus(host, "sh");
        daemon.args(["-c", script]).arg(config);
        let daemon = Up::spawn(daemon);
        daemon.wait_line(|line| line.contains("Server startup complete"));
        let _processes = [daemon, bus];
        Some(Self { host, _processes })
    }

    /// Waits until avahi resolves `name` to `address`.
    fn wait_for_address(&self, name: &str, address: &str) {
        settles("avahi resolves the name", || {
            let mut resolve = on_bus(self.host, "avahi-resolve");
            resolve.args(["-4", "--name", name]);
            let found = finish(resolve, b"").out;
            found.trim().ends_with(address).then_some(()).ok_or(found)
        });
    }

    /// Waits until avahi lists and resolves the peers at these addresses.
    fn wait_for(&self, addresses: &[&str]) {
        settles("avahi resolves the peers", || {
            let mut browse = on_bus(self.host, "avahi-browse");
            browse.args(["--all", "--resolve", "--parsable", "--terminate"]);
            let listed = finish(browse, b"").out;
            let is_listed = |ip| listed.contains(&format!(".local;{ip};7000;"));
            addresses.iter().all(is_listed).then_some(()).ok_or(listed)
        });
    }
}

fn bus_address(host: &Host) -> String {
    format!("unix:path={}", host.world.path("bus").display())
}

fn on_bus(host: &Host, program: &str) -> Command {
    let mut command = host.namespace.command(program);
    command.env("DBUS_SYSTEM_BUS_ADDRESS", bus_address(host));
    command
}

/// Asks as a plain DNS client does, from a new port, and repeats the question until it is answered.
fn ask(lan: &Lan, server: &str, name: &str, kind: TYPE) {
    let socket = lan.switch.enter(|| UdpSocket::bind((SERVER, 0)).unwrap());
    socket
        .set_read_timeout(Some(Duration::from_secs(1)))
        .unwrap();
    let (mut query, name) = (Packet::new_query(7), Name::new(name).unwrap());
    query.questions = vec![Question::new(name, kind.into(), CLASS::IN.into(), false)];
    let (query, mut buffer) = (query.build_bytes_vec().unwrap(), [0; 1_500]);
    let len = eventually("the question is answered", || {
        socket.send_to(&query, (server, 5353)).unwrap();
        socket.recv(&mut buffer).ok()
    });
    let response = Packet::parse(&buffer[..len]).unwrap();
    assert_eq!(response.id(), 7);
    assert_eq!(response.answers[0].rdata.type_code(), kind);
}

#[test]
fn avahi_resolves_the_peers_and_keeps_its_unicast_packets() {
    let Some(lan) = Lan::new(1_500) else { return };
    let Some(avahi) = Avahi::start(&lan.hosts[0]) else {
        return;
    };
    let _peers = lan.up_all("--lan --key-file secret --expect 3 --listen 0.0.0.0:7000");
    assert_replicates(&lan.hosts, "key");
    avahi.wait_for(&["10.77.0.1", "10.77.0.2", "10.77.0.3"]);
    // The kernel picks among the sockets on a port by a hash of the sender's port.
    for _ in 0..20 {
        ask(&lan, "10.77.0.1", "printer.local", TYPE::A);
    }
}

#[test]
fn a_peer_answers_an_avahi_that_starts_later_and_a_plain_dns_client() {
    let Some(lan) = Lan::new(1_500) else { return };
    let _peer = lan.hosts[0].up("--lan --key-file secret --listen 0.0.0.0:7000");
    // The peer has made its announcements by the time it has bootstrapped a group.
    lan.hosts[0].put("key", b"value");
    ask(&lan, "224.0.0.251", "_quorate._udp.local", TYPE::PTR);
    let Some(avahi) = Avahi::start(&lan.hosts[0]) else {
        return;
    };
    avahi.wait_for(&["10.77.0.1"]);
}

#[test]
fn a_group_keeps_its_name_when_a_member_closes_beside_a_rival() {
    let Some(lan) = Lan::new(1_500) else { return };
    let [first, second, visitor] = &lan.hosts[..] else {
        panic!("a LAN has three hosts");
    };
    let Some(avahi) = Avahi::start(visitor) else {
        return;
    };
    let up = |host: &Host, options: &str| {
        host.world
            .secret("home/token", "the-administrator-of-this-group");
        let common = "up --memory --lan --http-token-file token";
        Up::spawn(host.quorate(&format!("{common} {options}")))
    };
    let member = "--key-file secret --expect 2 --lan-name chat --http :8080";
    let owner = up(first, member);
    owner.wait_line(|line| line.contains("answering for chat.local"));
    avahi.wait_for_address("chat.local", "10.77.0.1");
    let rival = up(visitor, "--network other --lan-name chat --http :8080");
    rival.wait_line(|line| line.contains("belongs to another group"));
    let other_member = up(second, member);
    other_member.wait_line(|line| line.contains("answering for chat.local"));
    ask(&lan, "224.0.0.251", "chat.local", TYPE::A);

    // The remaining member has no quorum, and still serves the page.
    lan.switch.run("ip link set p1 nomaster");
    avahi.wait_for_address("chat.local", "10.77.0.2");
    assert!(!rival.lines().iter().any(|line| line.contains("answering")));
    let squatter = up(second, "--network third --lan-name printer --http :8081");
    squatter.wait_line(|line| line.contains("belongs to another group or host"));
}
