//! The task that keeps the TCP connection of one link, and reports its end.

use std::{
    future::pending,
    io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use socket2::{SockRef, TcpKeepalive};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpSocket, TcpStream},
    sync::{mpsc, watch},
    time::{Instant, sleep, sleep_until, timeout},
};

use super::{
    CrashPorts,
    proof::{Proofs, Purpose},
};
use crate::{
    address::Address,
    inbox::{Event, Inbox},
    limits::CRASH_HANDSHAKE_TIME,
    link::Link,
};

/// The first and the longest pause between two dials.
const FIRST_PAUSE: Duration = Duration::from_millis(250);
const LONGEST_PAUSE: Duration = Duration::from_secs(60);

/// The age at which a connection has worked, so that its end restarts the backoff.
const STABLE_AGE: Duration = Duration::from_secs(10);

/// The silence after which the kernel tests the connection. Most NATs keep a mapping for longer,
/// and the test finds a connection that one has dropped.
const KEEP_ALIVE: Duration = Duration::from_secs(30);

/// The time between the kernel's repetitions of that test. Linux would wait 75 s, nine times.
const KEEP_ALIVE_RETRY: Duration = Duration::from_secs(2);

/// The pause before a link without a direct path is looked at again.
const PATH_PAUSE: Duration = Duration::from_secs(1);

/// The time in which a kernel answers a dial, apart from the round trips. A busy process does not
/// delay that answer.
const DIAL_TIME: Duration = Duration::from_millis(5);

/// How a connection has ended.
#[derive(Clone, Copy, PartialEq, Eq)]
enum End {
    /// In order, as most kernels close the connections of a dead process.
    Closed,
    /// By a reset or a timeout, as a NAT or a firewall ends a connection.
    Broken,
}

/// The inputs of the task.
pub(super) struct Connection {
    pub(super) link: Arc<Link>,
    pub(super) inbox: Inbox,
    pub(super) proofs: Proofs,
    /// Whether this peer has the lower id. If both peers dial, that peer's connection stays.
    pub(super) is_lower: bool,
    /// The only address on which this peer listens.
    pub(super) fixed_ip: Option<IpAddr>,
    pub(super) arrivals: mpsc::Receiver<TcpStream>,
    pub(super) wants: watch::Receiver<Option<CrashPorts>>,
}

/// The pauses between dials, which double until a connection lasts.
struct Backoff {
    pause: Duration,
    next_dial: Instant,
}

impl Backoff {
    fn new() -> Self {
        Self {
            pause: FIRST_PAUSE,
            next_dial: Instant::now(),
        }
    }

    fn on_dial(&mut self) {
        self.next_dial = Instant::now() + self.pause;
        self.pause = LONGEST_PAUSE.min(self.pause * 2);
    }
}

impl Connection {
    /// Runs until the link is removed or the driver has stopped.
    pub(super) async fn run(mut self) {
        let (mut dialed, mut accepted) = (None, None);
        let mut connected_at: Option<Instant> = None;
        let mut backoff = Backoff::new();
        loop {
            let dials = connected_at.is_none() && self.wants.borrow_and_update().is_some();
            let mut end = End::Broken;
            tokio::select! {
                stream = self.arrivals.recv() => match stream {
                    // The other peer dials only if it has lost the last connection.
                    Some(stream) => accepted = Some(kept_alive(stream)),
                    None => return,
                },
                Ok(()) = self.wants.changed() => {}
                how = ended(&mut dialed) => end = how,
                how = ended(&mut accepted) => end = how,
                () = sleep_until(backoff.next_dial), if dials => {
                    dialed = self.dial(&mut backoff).await;
                }
            }
            if accepted.is_some() && !self.is_lower {
                dialed = None;
            }
            let is_connected = dialed.is_some() || accepted.is_some();
            if is_connected == connected_at.is_some() {
                continue;
            }
            if let Some(since) = connected_at.take() {
                if self.may_be_crash(end) {
                    self.probe(end).await;
                }
                if since.elapsed() >= STABLE_AGE {
                    backoff = Backoff::new();
                }
            } else {
                connected_at = Some(Instant::now());
            }
            let link = self.link.id;
            self.report(Event::CrashDetection { link, is_connected })
                .await;
        }
    }

    async fn dial(&self, backoff: &mut Backoff) -> Option<TcpStream> {
        let Some(address) = self.address() else {
            backoff.next_dial = Instant::now() + PATH_PAUSE;
            return None;
        };
        let connected = self.connect(address, Purpose::Hold).await;
        backoff.on_dial();
        let peer = self.link.peer;
        let failed = |error: &io::Error| {
            tracing::debug!(?peer, %address, %error, "no connection for crash detection");
        };
        connected.inspect_err(failed).ok().map(kept_alive)
    }

    /// Returns true if the other peer's kernel ends a dead process's connections in this way.
    fn may_be_crash(&self, end: End) -> bool {
        let ports = *self.wants.borrow();
        end == End::Closed || ports.is_some_and(|ports| ports.resets_at_exit)
    }

    /// Reports a hint if the other peer's listener is gone.
    async fn probe(&self, end: End) {
        use io::ErrorKind::{BrokenPipe, ConnectionRefused, ConnectionReset, UnexpectedEof};
        let Some(address) = self.address() else {
            return;
        };
        let round_trip = self.link.round_trip().unwrap_or_default();
        // A dying process may still accept the probe, and then closes it without an answer.
        let is_gone = tokio::select! {
            biased;
            answer = self.connect(address, Purpose::Probe) => matches!(
                answer.map_err(|error| error.kind()),
                Err(ConnectionRefused | ConnectionReset | BrokenPipe | UnexpectedEof)
            ),
            () = self.dial_until_failure(address, round_trip), if end == End::Closed => true,
        };
        if is_gone {
            let link = self.link.id;
            self.report(Event::CrashHint { link, round_trip }).await;
        }
    }

    /// Returns once the kernel at `address` has not accepted a dial in time. Cancel-safe.
    ///
    /// A container's address ends with its process, and a firewall may drop resets. A probe then
    /// gets no refusal, even if the dying process has accepted it.
    async fn dial_until_failure(&self, address: SocketAddr, round_trip: Duration) {
        let patience = DIAL_TIME + round_trip * 2;
        let mut pause = patience;
        loop {
            sleep(pause).await;
            let dialed = timeout(patience, connect_from(self.fixed_ip, address)).await;
            if !matches!(dialed, Ok(Ok(_))) {
                return;
            }
            pause *= 2;
        }
    }

    /// Returns the other peer's listener, if this peer wants it and the link's path is direct.
    fn address(&self) -> Option<SocketAddr> {
        let ports = (*self.wants.borrow())?;
        let Address::Ip(remote) = self.link.path()?.remote else {
            return None;
        };
        ports.address(remote.ip())
    }

    async fn connect(&self, address: SocketAddr, purpose: Purpose) -> io::Result<TcpStream> {
        let handshake = async {
            let mut stream = connect_from(self.fixed_ip, address).await?;
            stream.write_all(&self.proofs.own(purpose)).await?;
            let mut answer = [0; 32];
            stream.read_exact(&mut answer).await?;
            if !self.proofs.accepts(answer, Purpose::Answer) {
                return Err(io::Error::other("another program listens there"));
            }
            Ok(stream)
        };
        timeout(CRASH_HANDSHAKE_TIME, handshake).await?
    }

    async fn report(&self, event: Event) {
        // The send fails only if the driver has stopped.
        self.inbox.begin(event).await.unwrap_or_default();
    }
}

/// Connects from the address that the link uses too. A firewall may admit no other one.
async fn connect_from(fixed_ip: Option<IpAddr>, to: SocketAddr) -> io::Result<TcpStream> {
    let socket = match to {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    // Some systems reach a loopback address only from another one.
    let has_route =
        |ip: &IpAddr| ip.is_ipv4() == to.is_ipv4() && ip.is_loopback() == to.ip().is_loopback();
    if let Some(ip) = fixed_ip.filter(has_route) {
        socket.bind(SocketAddr::new(ip, 0))?;
    }
    socket.connect(to).await
}

fn kept_alive(stream: TcpStream) -> TcpStream {
    let keep_alive = TcpKeepalive::new().with_time(KEEP_ALIVE);
    let keep_alive = keep_alive.with_interval(KEEP_ALIVE_RETRY);
    // The connection also works without the option.
    drop(SockRef::from(&stream).set_tcp_keepalive(&keep_alive));
    stream
}

/// Waits for the end of a connection, and drops it. A byte ends it too, because no peer sends one.
/// Cancel-safe.
async fn ended(connection: &mut Option<TcpStream>) -> End {
    let Some(stream) = connection else {
        return pending().await;
    };
    let end = match stream.read(&mut [0]).await {
        Ok(0) => End::Closed,
        _ => End::Broken,
    };
    *connection = None;
    end
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_connection_comes_from_the_fixed_address_if_that_has_a_route() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let to = listener.local_addr().unwrap();
        for (fixed, expected) in [
            (Some("127.0.0.2"), "127.0.0.2"),
            (Some("192.0.2.1"), "127.0.0.1"),
            (Some("::1"), "127.0.0.1"),
            (None, "127.0.0.1"),
        ] {
            let fixed = fixed.map(|ip| ip.parse().unwrap());
            let _stream = connect_from(fixed, to).await.unwrap();
            let (_, from) = listener.accept().await.unwrap();
            assert_eq!(from.ip().to_string(), expected);
        }
    }
}
