//! Two hosts and the link between them: a thread per direction copies between two TUN devices.
//!
//! `tc netem` could add the delay and the loss, but many kernels of virtual machines lack it.

use std::{
    io::ErrorKind,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};
use tun_rs::{DeviceBuilder, SyncDevice};

use crate::{
    bottleneck::{Bottleneck, Shape},
    limits::POLL,
    namespace::{DEVICE, Host, Namespace},
    wait,
};

const MTU: u16 = 1500;

/// The packets that a device holds for its thread. Only the bottleneck may drop a burst.
const DEVICE_QUEUE: u32 = 5000;

#[derive(Debug)]
pub(crate) struct Link {
    /// The host of the members.
    pub(crate) near: Host,
    /// The host of the joiner.
    pub(crate) far: Host,
    pub(crate) shape: Shape,
    downstream: Forwarder,
    upstream: Forwarder,
}

/// The bytes of the IP packets that have reached the far host.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Delivered {
    pub(crate) tcp: u64,
    pub(crate) other: u64,
}

impl Delivered {
    pub(crate) fn total(self) -> u64 {
        self.tcp + self.other
    }
}

impl Link {
    pub(crate) fn new(shape: Shape) -> anyhow::Result<Self> {
        let ((near, near_device), (far, far_device)) = (endpoint(1)?, endpoint(2)?);
        let bottleneck = |seed| Bottleneck::new(shape, seed, Instant::now());
        Ok(Self {
            near,
            far,
            shape,
            downstream: Forwarder::start(near_device.clone(), far_device.clone(), bottleneck(1)),
            upstream: Forwarder::start(far_device, near_device, bottleneck(2)),
        })
    }

    /// Drops all packets for a while. The devices stay up, so neither host is told.
    pub(crate) fn fail_for(&self, time: Duration) -> anyhow::Result<()> {
        let set_down = |is_down| {
            self.downstream.shared.is_down.store(is_down, Relaxed);
            self.upstream.shared.is_down.store(is_down, Relaxed);
        };
        set_down(true);
        wait::pause(time)?;
        set_down(false);
        Ok(())
    }

    /// Fails if the link has stopped, so that a broken link is not reported as a slow join.
    pub(crate) fn delivered(&self) -> anyhow::Result<Delivered> {
        let is_up = self.downstream.is_running() && self.upstream.is_running();
        ensure!(is_up, "the link has stopped forwarding");
        Ok(Delivered {
            tcp: self.downstream.shared.tcp.load(Relaxed),
            other: self.downstream.shared.other.load(Relaxed),
        })
    }
}

fn endpoint(number: u8) -> anyhow::Result<(Host, Arc<SyncDevice>)> {
    let namespace = Namespace::new()?;
    let device = namespace.enter(|| {
        let device = DeviceBuilder::new().name(DEVICE).mtu(MTU).build_sync();
        device.context("cannot create a TUN device; check /dev/net/tun")
    })?;
    device.set_nonblocking(true)?;
    namespace.run(&format!("ip link set {DEVICE} txqueuelen {DEVICE_QUEUE}"))?;
    Ok((Host::configure(namespace, number)?, Arc::new(device)))
}

/// The thread of one direction, which ends soon after a drop.
#[derive(Debug)]
struct Forwarder {
    shared: Arc<Shared>,
    thread: JoinHandle<()>,
}

#[derive(Default, Debug)]
struct Shared {
    stop: AtomicBool,
    is_down: AtomicBool,
    tcp: AtomicU64,
    other: AtomicU64,
}

impl Forwarder {
    fn start(from: Arc<SyncDevice>, to: Arc<SyncDevice>, bottleneck: Bottleneck) -> Self {
        let shared = Arc::<Shared>::default();
        let theirs = shared.clone();
        let thread = thread::spawn(move || {
            if let Err(error) = forward(&from, &to, bottleneck, &theirs) {
                eprintln!("error: cannot forward a packet: {error:#}");
            }
        });
        Self { shared, thread }
    }

    fn is_running(&self) -> bool {
        !self.thread.is_finished()
    }
}

impl Drop for Forwarder {
    fn drop(&mut self) {
        self.shared.stop.store(true, Relaxed);
    }
}

fn forward(
    from: &SyncDevice,
    to: &SyncDevice,
    mut bottleneck: Bottleneck,
    shared: &Shared,
) -> anyhow::Result<()> {
    let mut buffer = [0; MTU as usize];
    while !shared.stop.load(Relaxed) {
        match from.recv(&mut buffer) {
            Ok(length) => bottleneck.push(Instant::now(), &buffer[..length]),
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                let (now, next) = (Instant::now(), bottleneck.next_arrival());
                let timeout = next.map_or(POLL, |next| next.saturating_duration_since(now));
                wait::readable(from, timeout)?;
            }
            Err(error) => return Err(error.into()),
        }
        while let Some(packet) = bottleneck.pop(Instant::now()) {
            if shared.is_down.load(Relaxed) {
                continue;
            }
            let counter = if is_tcp(&packet) {
                &shared.tcp
            } else {
                &shared.other
            };
            counter.fetch_add(to.send(&packet)? as u64, Relaxed);
        }
    }
    Ok(())
}

/// Checks the version and the protocol in an IPv4 header.
fn is_tcp(packet: &[u8]) -> bool {
    packet.len() >= 20 && packet[0] >> 4 == 4 && packet[9] == 6
}
