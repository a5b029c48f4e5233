//! A LAN of hosts, each a network namespace with one interface on a bridge and no default route.

use std::process::Command;

use quorate_tests::{Ran, Request, Response, Up, World, finish, settles, skip};
use serde_json::Value;

use crate::namespace::Namespace;

/// The address at which every peer serves HTTP within its own namespace.
const HTTP: &str = "127.0.0.1:8080";

/// The address of the switch, where tests run their servers.
pub(crate) const SERVER: &str = "10.77.0.254";

/// Hosts 10.77.0.1 to 10.77.0.3 on one bridge; dropping it removes their namespaces.
pub(crate) struct Lan {
    pub(crate) switch: Namespace,
    pub(crate) hosts: Vec<Host>,
}

/// A machine with its own network, home and runtime directory.
pub(crate) struct Host {
    pub(crate) namespace: Namespace,
    pub(crate) world: World,
    /// The `quorate` program that it runs.
    pub(crate) program: String,
}

impl Lan {
    /// Builds a LAN of three hosts. Returns `None`, with a message, without root or iproute2.
    pub(crate) fn new(mtu: u32) -> Option<Self> {
        let Some(switch) = Namespace::new() else {
            skip("root", "network namespaces need root and iproute2");
            return None;
        };
        switch.run("ip link add br0 up type bridge");
        switch.run(&format!("ip addr add {SERVER}/24 dev br0"));
        let mut hosts = Vec::new();
        for number in 1..=3 {
            let host = Host::new();
            let (port, name) = (format!("p{number}"), &host.namespace.name);
            let peer = format!("peer name eth0 mtu {mtu} netns {name}");
            switch.run(&format!("ip link add {port} mtu {mtu} type veth {peer}"));
            switch.run(&format!("ip link set {port} master br0 up"));
            host.namespace.run("ip link set eth0 up");
            host.set_address(&format!("10.77.0.{number}/24"));
            hosts.push(host);
        }
        Some(Self { switch, hosts })
    }

    /// Starts a peer on every host, joined by a ticket, and waits until all of them vote.
    pub(crate) fn group(&self) -> Vec<Up> {
        self.group_with("--memory --listen 0.0.0.0:7000")
    }

    /// Like [`Self::group`], with these options.
    pub(crate) fn group_with(&self, options: &str) -> Vec<Up> {
        let mut peers = vec![self.hosts[0].up(options)];
        let joining = format!("{options} --peer {}", ticket(&peers[0]));
        peers.extend(self.hosts[1..].iter().map(|host| host.up(&joining)));
        wait_for_group(&self.hosts);
        peers
    }

    /// Starts a peer with the same options on every host.
    pub(crate) fn up_all(&self, options: &str) -> Vec<Up> {
        self.hosts.iter().map(|host| host.up(options)).collect()
    }

    /// Moves the hosts to the addresses 10.77.0.`first` and up.
    pub(crate) fn renumber(&self, first: usize) {
        for (index, host) in self.hosts.iter().enumerate() {
            host.set_address(&format!("10.77.0.{}/24", first + index));
        }
    }
}

impl Host {
    /// Makes a host without interfaces. Its home has the key file `secret`, the same on all hosts.
    pub(crate) fn new() -> Self {
        let (namespace, world) = (Namespace::new().unwrap(), World::new());
        namespace.write_etc("resolv.conf", &format!("nameserver {SERVER}\n"));
        world.secret("home/secret", &"5a".repeat(32));
        Self {
            namespace,
            world,
            program: env!("CARGO_BIN_EXE_quorate").to_owned(),
        }
    }

    /// Replaces the global addresses of `eth0`. `address` has the notation of `ip addr add`.
    pub(crate) fn set_address(&self, address: &str) {
        self.namespace.run("ip addr flush dev eth0 scope global");
        self.namespace
            .run(&format!("ip addr add dev eth0 {address}"));
    }

    fn command(&self) -> Command {
        let mut command = self.namespace.command(&self.program);
        command
            .current_dir(self.world.home())
            .env("HOME", self.world.home())
            .env("XDG_RUNTIME_DIR", self.world.runtime())
            .env("SSL_CERT_FILE", self.world.path("ca.pem"))
            .env_remove("XDG_CACHE_HOME")
            .env_remove("XDG_DATA_HOME");
        command
    }

    /// Returns the command `quorate` on this host, with arguments that need no quoting.
    pub(crate) fn quorate(&self, arguments: &str) -> Command {
        let mut command = self.command();
        command.args(arguments.split_whitespace());
        command
    }

    /// Starts `quorate up` with options that need no quoting. Does not wait for it.
    pub(crate) fn up(&self, options: &str) -> Up {
        let mut command = self.command();
        command.args(["up", "--json", "--http", HTTP]);
        command.args(options.split_whitespace());
        Up::spawn(command)
    }

    /// Runs a client command against this host's peer.
    pub(crate) fn run(&self, arguments: &[&str], stdin: &[u8]) -> Ran {
        let mut command = self.command();
        command.args(arguments).args(["--http", HTTP]);
        finish(command, stdin)
    }

    /// Sends a request to this host's peer; returns `None` if the peer does not listen yet.
    pub(crate) fn send(&self, request: &Request) -> Option<Response> {
        self.namespace.enter(|| request.send(HTTP.parse().unwrap()))
    }

    /// Returns the JSON at `path`, or null if the peer does not listen yet.
    pub(crate) fn get(&self, path: &str) -> Value {
        let response = self.send(&Request::get(path));
        response.map_or(Value::Null, |response| response.json())
    }

    /// Writes a key through this host's peer, and retries while the group is unavailable.
    pub(crate) fn put(&self, key: &str, value: &[u8]) {
        settles("a write is acknowledged", || {
            match self.send(&Request::put(format!("/v1/kv/{key}"), value)) {
                Some(response) if response.status == 200 => Ok(()),
                other => Err(body_of(other)),
            }
        });
    }

    /// Waits until a linearizable read succeeds, and checks its value.
    pub(crate) fn assert_value(&self, key: &str, value: &[u8]) {
        let response = settles("a read is answered", || {
            match self.send(&Request::get(format!("/v1/kv/{key}"))) {
                Some(response) if response.status < 500 => Ok(response),
                other => Err(body_of(other)),
            }
        });
        assert!(response.body == value, "{key}: HTTP {}", response.status);
    }

    /// Limits what the host sends to `rate`, in the notation of `tc`.
    pub(crate) fn throttle(&self, rate: &str) {
        let filter = format!("tbf rate {rate} burst 64kb latency 50ms");
        self.namespace
            .run(&format!("tc qdisc replace dev eth0 root {filter}"));
    }

    /// Returns the bytes that a throttled host has sent.
    pub(crate) fn sent(&self) -> u64 {
        let shown = self.namespace.run("tc -s -j qdisc show dev eth0");
        shown.json()[0]["bytes"].as_u64().unwrap()
    }
}

fn body_of(response: Option<Response>) -> String {
    let body = response.map(|response| response.body).unwrap_or_default();
    String::from_utf8_lossy(&body).into_owned()
}

/// Waits for the ticket that a peer prints.
pub(crate) fn ticket(peer: &Up) -> String {
    let head = peer.wait_line(|line| line.starts_with('{'));
    let head: Value = serde_json::from_str(&head).unwrap();
    head["ticket"].as_str().unwrap().to_owned()
}

/// Waits until the peers of `hosts` are one group with a leader. Three peers must all vote.
pub(crate) fn wait_for_group(hosts: &[Host]) {
    for host in hosts {
        settles("one group with a leader", || {
            let status = host.get("/v1/status");
            let count = |role: &str| status[role].as_array().map_or(0, Vec::len);
            let learners = if hosts.len() < 3 {
                count("learners")
            } else {
                0
            };
            let formed = count("voters") + learners == hosts.len() && !status["leader"].is_null();
            formed.then_some(()).ok_or_else(|| status.to_string())
        });
    }
}

/// Waits for the group, and checks that a write at the first host is read at the last.
pub(crate) fn assert_replicates(hosts: &[Host], key: &str) {
    wait_for_group(hosts);
    // The value spans many packets.
    let value = key.repeat(10_000).into_bytes();
    hosts[0].put(key, &value);
    hosts[hosts.len() - 1].assert_value(key, &value);
}
