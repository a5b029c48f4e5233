//! A LAN of hosts, each a network namespace with one interface on a bridge. Needs root.

use std::{
    process::{Command, Stdio},
    sync::atomic::{AtomicU32, Ordering},
};

use serde_json::Value;

use crate::common::{Ran, Up, World, eventually, finish};

/// The address at which every peer serves HTTP within its own namespace.
const HTTP: &str = "127.0.0.1:8080";

/// Hosts on one bridge; dropping it removes their namespaces.
pub(crate) struct Lan {
    switch: Namespace,
    pub(crate) hosts: Vec<Host>,
}

/// A machine with its own network, home and runtime directory.
pub(crate) struct Host {
    namespace: Namespace,
    world: World,
}

struct Namespace(String);

impl Namespace {
    /// Returns `None` where this process may not create namespaces.
    fn new() -> Option<Self> {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let name = format!("quorate-{}-{number}", std::process::id());
        let added = Command::new("ip").args(["netns", "add", &name]).output();
        let namespace = added.ok()?.status.success().then(|| Self(name))?;
        namespace.run("ip link set lo up");
        Some(namespace)
    }

    /// Runs a command line without quoting in the namespace; returns its output.
    fn run(&self, line: &str) -> Ran {
        let mut command = Command::new("ip");
        command
            .args(["netns", "exec", &self.0])
            .args(line.split(' '));
        finish(command, b"").code(0)
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        drop(Command::new("ip").args(["netns", "del", &self.0]).output());
    }
}

impl Lan {
    /// Builds a LAN of three hosts. Returns `None`, with a message, without root or iproute2.
    #[expect(clippy::print_stderr, reason = "a skipped test says so")]
    pub(crate) fn new(mtu: u32) -> Option<Self> {
        let Some(switch) = Namespace::new() else {
            eprintln!("skipped: network namespaces need root and iproute2");
            return None;
        };
        switch.run("ip link add br0 up type bridge");
        let mut lan = Self {
            switch,
            hosts: Vec::new(),
        };
        for number in 1..=3 {
            let namespace = Namespace::new().unwrap();
            let (port, name) = (format!("p{number}"), &namespace.0);
            let peer = format!("peer name eth0 mtu {mtu} netns {name}");
            let switch = &lan.switch;
            switch.run(&format!("ip link add {port} mtu {mtu} type veth {peer}"));
            switch.run(&format!("ip link set {port} master br0 up"));
            namespace.run(&format!("ip addr add 10.77.0.{number}/24 dev eth0"));
            namespace.run("ip link set eth0 up");
            let world = World::new();
            lan.hosts.push(Host { namespace, world });
        }
        Some(lan)
    }

    /// Starts a peer on every host, and waits until all of them vote.
    pub(crate) fn group(&self) -> Vec<Up> {
        let first = self.hosts[0].up(&[]);
        let head = first.wait_line(|line| line.starts_with('{'));
        let head: Value = serde_json::from_str(&head).unwrap();
        let ticket = head["ticket"].as_str().unwrap();
        let mut peers = vec![first];
        let others = self.hosts[1..].iter();
        peers.extend(others.map(|host| host.up(&["--peer", ticket])));
        for host in &self.hosts {
            eventually("three voters and a leader", || {
                let status = host.run(&["status", "--json"], b"");
                let status: Value = serde_json::from_str(&status.out).ok()?;
                let voters = status["voters"].as_array()?.len();
                (voters == 3 && !status["leader"].is_null()).then_some(())
            });
        }
        peers
    }
}

impl Host {
    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new("ip");
        command
            .args(["netns", "exec", &self.namespace.0])
            .arg(env!("CARGO_BIN_EXE_quorate"))
            .args(arguments)
            .env("HOME", self.world.home())
            .env("XDG_RUNTIME_DIR", self.world.runtime())
            .env_remove("XDG_DATA_HOME")
            .stdin(Stdio::piped());
        command
    }

    fn up(&self, more: &[&str]) -> Up {
        let listen = ["--listen", "0.0.0.0:7000", "--http", HTTP];
        Up::start(self.command(&[&["up", "--memory", "--json"], &listen[..], more].concat()))
    }

    /// Runs a client command against this host's peer.
    pub(crate) fn run(&self, arguments: &[&str], stdin: &[u8]) -> Ran {
        finish(
            self.command(&[arguments, &["--http", HTTP]].concat()),
            stdin,
        )
    }

    /// Limits what the host sends to `rate`, in the notation of `tc`.
    pub(crate) fn throttle(&self, rate: &str) {
        let filter = format!("tbf rate {rate} burst 64kb latency 50ms");
        self.namespace
            .run(&format!("tc qdisc add dev eth0 root {filter}"));
    }

    /// Returns the bytes that a throttled host has sent.
    pub(crate) fn sent(&self) -> u64 {
        let shown = self.namespace.run("tc -s -j qdisc show dev eth0");
        shown.json()[0]["bytes"].as_u64().unwrap()
    }
}
