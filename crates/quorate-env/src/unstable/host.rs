//! The interface of a simulated host, which `quorate-testkit` implements.

use std::{
    any::Any,
    fmt::Debug,
    io,
    net::{IpAddr, SocketAddr},
    pin::Pin,
    sync::Arc,
    time::{Duration, SystemTime},
};

use tokio::{
    io::{AsyncRead, AsyncWrite},
    sync::mpsc,
};

#[cfg(feature = "sim")]
thread_local! {
    static HOST: std::cell::RefCell<Option<Arc<dyn Host>>> =
        const { std::cell::RefCell::new(None) };
}

/// Returns the simulated host of this thread, if it has one.
#[inline]
pub fn host() -> Option<Arc<dyn Host>> {
    #[cfg(feature = "sim")]
    return HOST.try_with(|it| it.borrow().clone()).ok().flatten();
    #[cfg(not(feature = "sim"))]
    None
}

/// Assigns this thread to a host.
#[cfg(feature = "sim")]
pub fn set_host(host: Option<Arc<dyn Host>>) {
    drop(HOST.replace(host));
}

type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// One run of a program on a simulated host.
pub trait Host: Debug + Send + Sync {
    /// Identifies this run.
    fn process(&self) -> Process;
    /// Returns false once this run has ended.
    fn is_running(&self) -> bool;
    /// Draws bytes from the simulation's seed.
    fn fill_random(&self, bytes: &mut [u8]);
    /// Reads the host's wall clock.
    fn wall_time(&self) -> SystemTime;
    /// Reads a monotonic clock that goes on during a suspend.
    fn boot_time(&self) -> Duration;
    /// Returns the total length of the host's suspends.
    fn suspended(&self) -> Duration;
    /// Returns the time that the program has declared as work since the last call.
    fn take_work(&self) -> Duration;
    /// Returns false while the disk is full, and once this run has ended.
    fn can_write(&self) -> bool;
    /// Returns the value that all hosts share, through which peers find each other. The first call
    /// creates it.
    fn discovery(&self, new: fn() -> Arc<dyn Any + Send + Sync>) -> Arc<dyn Any + Send + Sync>;
    /// Returns this side and the other side of a new connection. A side is lost once it has heard
    /// nothing from the other one for `idle`, as in QUIC.
    fn connect(&self, to: Process, idle: Duration) -> [Arc<dyn Channel>; 2];
    /// Binds a TCP port.
    fn listen(&self, address: SocketAddr) -> io::Result<Listener>;
    /// Opens a TCP connection to a name or an address, and returns it with the address.
    fn dial(&self, host: &str, port: u16) -> BoxFuture<io::Result<(Box<dyn Stream>, SocketAddr)>>;
    /// Records the state of a group on this host.
    fn report(&self, status: Status);
    /// Compares the digest of a group's state with those of other hosts.
    fn compare(&self, state: StateDigest<'_>);
}

/// Identifies one run of a program.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(clippy::exhaustive_structs, reason = "unstable")]
pub struct Process {
    /// The host's number.
    pub host: usize,
    /// The number of the host's earlier runs.
    pub boot: u64,
}

/// What a message does when it arrives. It runs on the receiving host.
pub type Delivery = Box<dyn FnOnce() + Send>;

/// One side of a reliable connection between two hosts.
pub trait Channel: Debug + Send + Sync {
    /// Sends `payload`, which determines only the time that the message takes and its trace.
    /// Messages of one priority arrive in order.
    fn send(&self, priority: Priority, payload: &[u8], delivery: Delivery);
    /// Sets what happens when this side is lost.
    fn on_lost(&self, delivery: Delivery);
    /// Ends this side. Its queued control messages are still sent.
    fn close(&self);
    /// Returns what this side has measured.
    fn traffic(&self) -> Traffic;
}

/// The order in which a connection sends its queued messages.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[allow(clippy::exhaustive_enums, reason = "unstable")]
pub enum Priority {
    /// Sent first.
    Control,
    /// Log entries.
    Entries,
    /// Sent last.
    Bulk,
}

/// The measurements of one side of a connection.
#[derive(Clone, Copy, Debug, Default)]
#[allow(clippy::exhaustive_structs, reason = "unstable")]
pub struct Traffic {
    /// The round-trip time without queueing.
    pub round_trip: Duration,
    /// The received bytes of each [`Priority`], also of incomplete messages.
    pub received: [u64; 3],
}

/// A simulated TCP stream.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

/// A bound TCP port. Dropping it frees the port.
#[derive(Debug)]
#[allow(clippy::exhaustive_structs, reason = "unstable")]
pub struct Listener {
    /// The bound address.
    pub address: SocketAddr,
    /// The incoming connections.
    pub connections: mpsc::Receiver<Accepted>,
}

/// An incoming TCP connection.
#[allow(clippy::exhaustive_structs, reason = "unstable")]
#[expect(missing_debug_implementations, reason = "futures have none")]
pub struct Accepted {
    /// The connection.
    pub stream: Box<dyn Stream>,
    /// The client's address.
    pub source: IpAddr,
    /// Completes when the client has closed or reset the connection.
    pub ended: BoxFuture<()>,
}

/// The state of a group on one peer.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[allow(clippy::exhaustive_structs, reason = "unstable")]
pub struct Status {
    /// The group's id, shortened.
    pub group: u64,
    /// The peer's id.
    pub peer: [u8; 32],
    /// The peer's role, in lower case.
    pub role: &'static str,
    /// The peer's term.
    pub term: u64,
    /// The id of the leader that the peer knows.
    pub leader: Option<[u8; 32]>,
    /// The index of the last entry.
    pub last: u64,
    /// The commit index.
    pub commit: u64,
}

/// The digest of a group's state on one peer.
#[derive(Clone, Copy, Debug)]
#[allow(clippy::exhaustive_structs, reason = "unstable")]
pub struct StateDigest<'a> {
    /// The group's name in log lines.
    pub label: &'a str,
    /// The ids of the group and of its history.
    pub history: [[u8; 16]; 2],
    /// The index and the term of the last applied entry.
    pub cursor: [u64; 2],
    /// The digest.
    pub digest: [u8; 32],
}
