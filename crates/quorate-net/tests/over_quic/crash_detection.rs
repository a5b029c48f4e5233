//! The TCP connections that report a crash, also through a firewall that ends them.

use std::{
    net::Ipv4Addr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use quorate_net::{
    Event, LinkId,
    unstable::{CrashDetector, CrashPorts},
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, copy_bidirectional},
    net::{TcpListener, TcpStream},
    sync::Barrier,
    time::{Instant, timeout},
};

use crate::common::{PATIENCE, Peer, connect};

/// One end of a link.
struct End {
    peer: Peer,
    link: LinkId,
    detector: CrashDetector,
}

impl End {
    fn new(peer: Peer, link: LinkId) -> Self {
        let mut detector = CrashDetector::start(peer.transport.transport().unwrap(), 0).unwrap();
        detector.add_link(link);
        Self {
            peer,
            link,
            detector,
        }
    }

    fn watch(&self, ports: CrashPorts) {
        self.detector.watch(self.link, ports);
    }

    /// Returns the next report: whether the connection is up, or `None` for a hint.
    async fn next(&mut self) -> Option<bool> {
        let report = |event: &Event| match event {
            Event::CrashDetection { is_connected, .. } => Some(Some(*is_connected)),
            Event::CrashHint { .. } => Some(None),
            _ => None,
        };
        self.peer.wait("a report of crash detection", report).await
    }
}

async fn pair() -> (End, End) {
    let (mut one, mut other) = (Peer::start(1).await, Peer::start(2).await);
    let (here, there) = connect(&mut one, &mut other).await;
    (End::new(one, here), End::new(other, there))
}

/// A TCP proxy that counts its connections, and ends each after `lifetime`.
struct Firewall {
    total: AtomicUsize,
    open: AtomicUsize,
    together: Barrier,
}

impl Firewall {
    /// Returns a firewall that holds each dial until `together` of them are under way.
    fn new(together: usize) -> Arc<Self> {
        Arc::new(Self {
            total: AtomicUsize::new(0),
            open: AtomicUsize::new(0),
            together: Barrier::new(together),
        })
    }

    async fn before(self: &Arc<Self>, ports: CrashPorts, lifetime: Duration) -> CrashPorts {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let v4 = listener.local_addr().unwrap().port();
        let firewall = Arc::clone(self);
        tokio::spawn(async move {
            loop {
                let (mut outer, _) = listener.accept().await.unwrap();
                firewall.total.fetch_add(1, Ordering::Relaxed);
                firewall.open.fetch_add(1, Ordering::Relaxed);
                let firewall = Arc::clone(&firewall);
                tokio::spawn(async move {
                    firewall.together.wait().await;
                    let target = (Ipv4Addr::LOCALHOST, ports.v4);
                    if let Ok(mut inner) = TcpStream::connect(target).await {
                        // The handshake passes, however slow the machine is.
                        let mut proof = [0; 32];
                        if outer.read_exact(&mut proof).await.is_ok()
                            && inner.write_all(&proof).await.is_ok()
                            && inner.read_exact(&mut proof).await.is_ok()
                        {
                            outer.write_all(&proof).await.unwrap();
                            let passing = copy_bidirectional(&mut outer, &mut inner);
                            drop(timeout(lifetime, passing).await);
                        }
                    }
                    firewall.open.fetch_sub(1, Ordering::Relaxed);
                });
            }
        });
        CrashPorts { v4, ..ports }
    }
}

#[tokio::test]
async fn the_end_of_a_listener_and_its_connection_is_a_hint() {
    let (mut voter, mut leader) = pair().await;
    voter.watch(leader.detector.ports());
    assert_eq!(voter.next().await, Some(true));
    assert_eq!(leader.next().await, Some(true));
    leader.detector.close().await;
    assert_eq!(voter.next().await, None);
    assert_eq!(voter.next().await, Some(false));
}

/// A voter that watches its leader through a proxy, whose queue has room for one connection.
struct Proxied {
    voter: End,
    _leader: End,
    proxy: TcpListener,
    /// The proxy's connection to the voter.
    outer: TcpStream,
    _inner: TcpStream,
}

impl Proxied {
    async fn new(resets_at_exit: bool) -> Self {
        let (mut voter, leader) = pair().await;
        let ports = leader.detector.ports();
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
        let proxy = socket.listen(0).unwrap();
        voter.watch(CrashPorts {
            v4: proxy.local_addr().unwrap().port(),
            resets_at_exit,
            ..ports
        });

        let (mut outer, _) = proxy.accept().await.unwrap();
        let target = (Ipv4Addr::LOCALHOST, ports.v4);
        let mut inner = TcpStream::connect(target).await.unwrap();
        let mut proof = [0; 32];
        outer.read_exact(&mut proof).await.unwrap();
        inner.write_all(&proof).await.unwrap();
        inner.read_exact(&mut proof).await.unwrap();
        outer.write_all(&proof).await.unwrap();
        assert_eq!(voter.next().await, Some(true));
        Self {
            voter,
            _leader: leader,
            proxy,
            outer,
            _inner: inner,
        }
    }
}

#[tokio::test]
async fn a_reset_and_a_refused_probe_are_a_hint_only_if_the_leaders_kernel_resets() {
    for resets_at_exit in [false, true] {
        let mut proxied = Proxied::new(resets_at_exit).await;
        drop(proxied.proxy);
        proxied.outer.set_zero_linger().unwrap();
        drop(proxied.outer);
        if resets_at_exit {
            assert_eq!(proxied.voter.next().await, None);
        }
        assert_eq!(proxied.voter.next().await, Some(false));
    }
}

/// Linux drops the dials to a listener whose queue is full, as if its machine were gone.
#[cfg(target_os = "linux")]
#[tokio::test]
async fn an_unanswered_probe_is_a_hint_only_after_an_orderly_end() {
    for (is_orderly, accepts_probe) in [(true, false), (true, true), (false, false)] {
        let mut proxied = Proxied::new(true).await;
        let mut queued = Vec::new();
        if !accepts_probe {
            let address = proxied.proxy.local_addr().unwrap();
            queued.push(TcpStream::connect(address).await.unwrap());
        }
        if !is_orderly {
            proxied.outer.set_zero_linger().unwrap();
        }
        drop(proxied.outer);
        if is_orderly {
            assert_eq!(proxied.voter.next().await, None);
        }
        assert_eq!(proxied.voter.next().await, Some(false));
        drop(queued);
    }
}

#[tokio::test]
async fn peers_that_watch_each_other_keep_one_connection_for_both() {
    for crashes_first in [true, false] {
        let (mut one, mut other) = pair().await;
        // A peer that has already accepted a connection would not dial.
        let firewall = Firewall::new(2);
        let to_one = firewall.before(one.detector.ports(), PATIENCE).await;
        one.watch(firewall.before(other.detector.ports(), PATIENCE).await);
        other.watch(to_one);
        assert_eq!(one.next().await, Some(true));
        assert_eq!(other.next().await, Some(true));
        let began = Instant::now();
        while firewall.open.load(Ordering::Relaxed) != 1 {
            assert!(began.elapsed() < PATIENCE, "two connections stay");
            tokio::task::yield_now().await;
        }
        assert_eq!(firewall.total.load(Ordering::Relaxed), 2);
        let (mut crashed, mut survivor) = if crashes_first {
            (one, other)
        } else {
            (other, one)
        };
        crashed.detector.close().await;
        assert_eq!(survivor.next().await, None);
    }
}

#[tokio::test]
async fn a_firewall_that_ends_connections_causes_no_hint_and_ever_fewer_dials() {
    let (mut voter, leader) = pair().await;
    let firewall = Firewall::new(1);
    let began = Instant::now();
    voter.watch(
        firewall
            .before(leader.detector.ports(), Duration::ZERO)
            .await,
    );
    for _ in 0..4 {
        assert_eq!(voter.next().await, Some(true));
        assert_eq!(voter.next().await, Some(false));
    }
    assert!(began.elapsed() >= Duration::from_millis(250 + 500 + 1_000));
}

#[tokio::test]
async fn connections_without_a_proof_get_nothing_and_keep_no_member_out() {
    let (mut voter, leader) = pair().await;
    let address = (Ipv4Addr::LOCALHOST, leader.detector.ports().v4);
    let mut idle = Vec::new();
    for _ in 0..100 {
        idle.push(TcpStream::connect(address).await.unwrap());
    }
    let mut wrong = TcpStream::connect(address).await.unwrap();
    wrong.write_all(&[7; 32]).await.unwrap();
    voter.watch(leader.detector.ports());
    assert_eq!(voter.next().await, Some(true));
    for stream in [&mut wrong, &mut idle[0]] {
        let read = timeout(PATIENCE, stream.read(&mut [0; 32])).await.unwrap();
        assert_eq!(read.unwrap_or(0), 0);
    }
}

#[tokio::test]
async fn a_peer_on_loopback_listens_nowhere_else() {
    let (peer, _) = pair().await;
    let CrashPorts { v4, v6, .. } = peer.detector.ports();
    assert_eq!(v6, 0);
    // On Linux, all of 127.0.0.0/8 reaches a listener on every interface.
    let other = timeout(
        Duration::from_secs(5),
        TcpStream::connect(("127.0.0.2", v4)),
    )
    .await;
    assert!(!matches!(other, Ok(Ok(_))));
    TcpStream::connect(("127.0.0.1", v4)).await.unwrap();
}
