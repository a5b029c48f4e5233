//! Network namespaces, and hosts in them.
//!
//! The namespaces have no names. The kernel frees each, with its devices, when its last descriptor
//! and process are gone. `ip netns add` would leave mounts after a crash.

use std::{
    fs::{self, File},
    net::Ipv4Addr,
    os::fd::AsRawFd as _,
    process::{self, Command},
    sync::Arc,
};

use anyhow::{Context as _, ensure};
use nix::sched::{CloneFlags, setns, unshare};

/// The name of a host's only device besides loopback.
pub(crate) const DEVICE: &str = "eth0";

const CURRENT: &str = "/proc/thread-self/ns/net";

/// A network namespace whose loopback device is up. Clones refer to the same namespace.
#[derive(Clone, Debug)]
pub(crate) struct Namespace(Arc<File>);

/// A namespace, and the address at which other hosts reach it.
#[derive(Clone, Debug)]
pub(crate) struct Host {
    pub(crate) namespace: Namespace,
    pub(crate) address: Ipv4Addr,
}

/// The bytes that have passed a host's device, with all headers.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Traffic {
    pub(crate) received: u64,
    pub(crate) sent: u64,
}

impl Namespace {
    pub(crate) fn new() -> anyhow::Result<Self> {
        let outer = File::open(CURRENT)?;
        unshare(CloneFlags::CLONE_NEWNET)
            .context("cannot create a network namespace; run this as root")?;
        let inner = File::open(CURRENT);
        setns(outer, CloneFlags::CLONE_NEWNET)?;
        let namespace = Self(Arc::new(inner?));
        namespace.run("ip link set lo up")?;
        Ok(namespace)
    }

    /// Runs `work` in the namespace. The sockets, devices and processes that it makes stay there.
    pub(crate) fn enter<T>(&self, work: impl FnOnce() -> anyhow::Result<T>) -> anyhow::Result<T> {
        let outer = File::open(CURRENT)?;
        setns(&self.0, CloneFlags::CLONE_NEWNET)?;
        let result = work();
        setns(outer, CloneFlags::CLONE_NEWNET)?;
        result
    }

    /// Runs a command of iproute2, whose words are separated by spaces.
    pub(crate) fn run(&self, line: &str) -> anyhow::Result<()> {
        let mut words = line.split(' ');
        let mut command = Command::new(words.next().unwrap_or_default());
        let output = self.enter(|| {
            let output = command.args(words).output();
            output.with_context(|| format!("cannot start `{line}`; install iproute2"))
        })?;
        let error = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "`{line}`: {}", error.trim());
        Ok(())
    }

    /// Returns a path that `ip` accepts in place of a namespace's name.
    pub(crate) fn path(&self) -> String {
        format!("/proc/{}/fd/{}", process::id(), self.0.as_raw_fd())
    }

    /// Returns the name of TCP's default congestion controller.
    pub(crate) fn tcp_controller(&self) -> anyhow::Result<String> {
        let name = self.read("/proc/sys/net/ipv4/tcp_congestion_control")?;
        Ok(name.trim().to_owned())
    }

    fn read(&self, path: &str) -> anyhow::Result<String> {
        self.enter(|| fs::read_to_string(path).with_context(|| format!("cannot read {path}")))
    }
}

impl Host {
    /// Makes a host that has only loopback.
    pub(crate) fn isolated() -> anyhow::Result<Self> {
        let (namespace, address) = (Namespace::new()?, Ipv4Addr::LOCALHOST);
        Ok(Self { namespace, address })
    }

    /// Gives the namespace's [`DEVICE`] the address with this number, and brings it up.
    pub(crate) fn configure(namespace: Namespace, number: u8) -> anyhow::Result<Self> {
        let address = Ipv4Addr::new(10, 0, 0, number);
        namespace.run(&format!("ip address add {address}/24 dev {DEVICE}"))?;
        namespace.run(&format!("ip link set {DEVICE} up"))?;
        Ok(Self { namespace, address })
    }

    pub(crate) fn traffic(&self) -> anyhow::Result<Traffic> {
        let table = self.namespace.read("/proc/thread-self/net/dev")?;
        let mut rows = table.lines().filter_map(|line| line.split_once(':'));
        let row = rows.find(|(device, _)| device.trim() == DEVICE);
        let (_, counters) = row.context("the host has no device")?;
        let column = |nth| counters.split_whitespace().nth(nth).unwrap_or_default();
        Ok(Traffic {
            received: column(0).parse()?,
            sent: column(8).parse()?,
        })
    }
}
