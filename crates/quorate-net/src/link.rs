//! One connection to a peer, and the lanes on it.
//!
//! A link has one bidirectional control stream, which the dialer opens and which has the highest
//! priority. Entries use one stream per direction and group. Each bulk message has its own stream,
//! with the lowest priority. Every stream begins with a tag that identifies its kind:
//!
//! ```text
//! control   1, then frames
//! entries   2, group id (16 bytes), then frames
//! bulk      3, then one frame
//! introduction 4, then one frame
//! compressed bulk 5, then one frame; only if both ends have announced it
//! ```
//!
//! A link starts unauthenticated. Until the driver reports that the peer has authenticated, only
//! the control stream is read: one small frame, and then proofs of group keys. The handshake must
//! finish within [`HANDSHAKE_TIMEOUT`], and its window holds little more than that first frame.
//!
//! Invalid input from a peer closes that peer's link with a code and a reason, and affects nothing
//! else. An error in one of the link's own tasks also closes only the link.

use std::{
    collections::BTreeMap,
    future::Future,
    sync::{
        Arc, Mutex, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use iroh::{
    TransportAddr,
    endpoint::{
        Connection, ConnectionError, LocalTransportAddr, RecvStream, SendStream,
        TransportErrorCode, VarInt,
    },
};
use quorate_core::{CloseCode, GroupId, Lane, LinkId, PeerId};
use tokio::{
    runtime::Handle,
    sync::{OwnedSemaphorePermit, oneshot},
    time::{Instant, timeout_at},
};
use tracing::debug;

use crate::{
    address::Address,
    codes::{self, Closing},
    congestion::stall,
    idle::{IdleTimer, Reading, Verdict},
    inbox::{Event, Inbox},
    limits::{
        BULK_FRAME, BULK_QUEUE, CONTROL_FRAME, CONTROL_INBOX, CONTROL_QUEUE, DATA_INBOX,
        ENTRIES_FRAME, ENTRIES_LANES, ENTRIES_QUEUE, INTRODUCTION, INTRODUCTION_QUEUE,
    },
    outlet::{Framing, Outlet, Refused},
    presets::Tuning,
    reader::{self, Fault, Handshake},
    writer::{self, StreamLane},
};

/// Tags that open streams.
pub(crate) const CONTROL_TAG: u8 = 1;
pub(crate) const ENTRIES_TAG: u8 = 2;
pub(crate) const BULK_TAG: u8 = 3;
pub(crate) const INTRODUCTION_TAG: u8 = 4;
#[cfg(feature = "compression")]
pub(crate) const COMPRESSED_TAG: u8 = 5;

/// Separates the keying material of links from any other use of the TLS session.
const EXPORTER_LABEL: &[u8] = b"quorate link 1";

/// The reason why a frame was not queued.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SendError {
    /// The link is closed. An [`Event::LinkDown`] has reported that, or will.
    #[error("the link is down")]
    Down,
    /// The frame is empty or exceeds its lane's limit. This is a bug in the caller.
    #[error("frame of {len} bytes is outside the allowed 1 to {limit}")]
    BadLength {
        /// The frame's length in bytes.
        len: usize,
        /// The lane's limit in bytes.
        limit: usize,
    },
    /// Only control frames may be sent before the peer has authenticated. This is a bug in the
    /// caller.
    #[error("the peer is not authenticated")]
    Stranger,
    /// The lane's queue is full because the peer reads too slowly. The link is being closed.
    #[error("the send queue is full: the peer reads too slowly")]
    Slow,
    /// The link has reached its limit of entries lanes. This is a bug in the caller.
    #[error("the link has {ENTRIES_LANES} entries lanes")]
    TooManyLanes,
}

/// The sending side of a link.
#[derive(Debug)]
pub(crate) struct Link {
    pub(crate) id: LinkId,
    pub(crate) peer: PeerId,
    pub(crate) connection: Connection,
    runtime: Handle,
    control: Arc<StreamLane>,
    bulk: Outlet,
    introductions: Outlet,
    entries: Mutex<BTreeMap<GroupId, Arc<StreamLane>>>,
    proven: AtomicBool,
    idle: Mutex<IdleTimer>,
    /// Whether both ends read compressed bulk messages.
    pub(crate) compresses: AtomicBool,
    pub(crate) arrived: Arc<Arrived>,
    /// Tells the link's task that the peer has authenticated.
    gate: Mutex<Option<oneshot::Sender<()>>>,
    /// The first reason for which this side closed the link.
    closing: OnceLock<(Closing, String)>,
    /// The code with which the link is closed once its control lane is written.
    parting: OnceLock<CloseCode>,
}

/// The bytes that a link's readers have taken, also of frames that are still incomplete.
#[derive(Debug, Default)]
pub(crate) struct Arrived {
    pub(crate) entries: AtomicU64,
    pub(crate) bulk: AtomicU64,
}

/// The statistics of one link.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct LinkStats {
    /// The link's number, as in its events.
    pub link: LinkId,
    /// The peer at the other end.
    pub peer: PeerId,
    /// Whether the peer has authenticated.
    pub proven: bool,
    /// QUIC's estimate of the round-trip time on the selected path, if there is one.
    pub round_trip: Option<Duration>,
    /// Bytes of frames that QUIC has not taken yet.
    pub queued: usize,
    /// Bytes of UDP packets received so far; 0 for a link within the process.
    pub received: u64,
    /// Bytes received on entries lanes, also of incomplete frames; 0 for a link within the process.
    pub received_entries: u64,
    /// Like [`Self::received_entries`], for the bulk lane. Compressed bytes count as they arrive.
    pub received_bulk: u64,
}

/// The network path that an authenticated link uses.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct LinkPath {
    /// The link's number, as in its events.
    pub link: LinkId,
    /// The peer at the other end.
    pub peer: PeerId,
    /// The peer's UDP address if the path is direct, or else the relay.
    pub remote: Address,
    /// QUIC's estimate of the round-trip time.
    pub round_trip: Duration,
}

/// The inputs of a link's task, apart from the link itself.
pub(crate) struct Startup {
    pub(crate) dialed: bool,
    pub(crate) send: SendStream,
    pub(crate) recv: RecvStream,
    pub(crate) inbox: Inbox,
    pub(crate) tuning: Tuning,
    /// The time by which the peer must have authenticated.
    pub(crate) deadline: Instant,
    /// Counts the link as unauthenticated. Released once the peer has authenticated.
    pub(crate) handshake_permit: Option<OwnedSemaphorePermit>,
    pub(crate) gate: oneshot::Receiver<()>,
}

impl Link {
    /// Creates the link for a connection. The receiver completes when the peer has authenticated.
    pub(crate) fn new(id: LinkId, connection: Connection) -> (Arc<Self>, oneshot::Receiver<()>) {
        let (open, gate) = oneshot::channel();
        let link = Self {
            id,
            peer: PeerId(*connection.remote_id().as_bytes()),
            connection,
            runtime: Handle::current(),
            control: Arc::new(StreamLane::new(CONTROL_QUEUE, &[])),
            bulk: Outlet::new(Framing::Bare, BULK_QUEUE),
            introductions: Outlet::new(Framing::Bare, INTRODUCTION_QUEUE),
            entries: Mutex::default(),
            proven: AtomicBool::new(false),
            idle: Mutex::default(),
            compresses: AtomicBool::new(false),
            arrived: Arc::default(),
            gate: Mutex::new(Some(open)),
            closing: OnceLock::new(),
            parting: OnceLock::new(),
        };
        (Arc::new(link), gate)
    }

    /// Queues a frame without waiting. A full lane closes the link. Returns the lane if the caller
    /// must flush it.
    pub(crate) fn send(
        self: &Arc<Self>,
        lane: Lane,
        frame: Bytes,
    ) -> Result<Option<Arc<StreamLane>>, SendError> {
        let limit = frame_limit(lane);
        if frame.is_empty() || frame.len() > limit {
            return Err(SendError::BadLength {
                len: frame.len(),
                limit,
            });
        }
        if lane != Lane::Control && !self.proven.load(Ordering::Acquire) {
            return Err(SendError::Stranger);
        }
        let pushed = match lane {
            Lane::Control => push(&self.control, frame),
            Lane::Entries(group) => push(&self.entries_lane(group)?, frame),
            Lane::Bulk => self.bulk.push(frame).map(|_| {
                self.bulk.wake();
                None
            }),
        };
        pushed.map_err(|refused| match refused {
            Refused::Ended => SendError::Down,
            Refused::Full => {
                let reason = codes::slow(lane);
                self.close(Closing::Core(CloseCode::Slow), reason);
                SendError::Slow
            }
        })
    }

    /// Queues an introduction, or drops it if the queue is full.
    pub(crate) fn introduce(&self, list: Vec<u8>) {
        if !list.is_empty() && list.len() <= INTRODUCTION {
            // An introduction is only a hint, so it may be dropped.
            if self.introductions.push(list.into()).is_ok() {
                self.introductions.wake();
            }
        }
    }

    pub(crate) fn is_authenticated(&self) -> bool {
        self.proven.load(Ordering::Acquire)
    }

    /// Lifts the limits on unauthenticated peers.
    pub(crate) fn authenticate(&self) {
        self.proven.store(true, Ordering::Release);
        let gate = self
            .gate
            .lock()
            .expect("nothing panics while it holds the gate")
            .take();
        if let Some(gate) = gate {
            // The send fails only if the link is already closing, which an event reports.
            gate.send(()).unwrap_or_default();
        }
    }

    /// Closes the link at once. Queued frames are lost, and only the first reason is kept.
    pub(crate) fn close(&self, closing: Closing, reason: String) {
        let (closing, reason) = self.closing.get_or_init(|| (closing, reason));
        self.connection.close(closing.number(), codes::clip(reason));
    }

    /// Closes the link once the peer has received all queued control frames.
    pub(crate) fn part(&self, code: CloseCode) {
        self.parting.get_or_init(|| code);
        self.control.end();
    }

    /// Returns the round trip of the selected path, if there is one.
    pub(crate) fn round_trip(&self) -> Option<Duration> {
        let paths = self.connection.paths();
        let path = paths.iter().find(|path| path.is_selected())?;
        Some(stall::round_trip(&self.connection, path.id(), path.rtt()))
    }

    /// Pings or closes a silent link, `elapsed` after the last check. Returns true if the next
    /// check must follow soon.
    pub(crate) fn check_idle(&self, elapsed: Duration, tuning: &Tuning) -> bool {
        let reading = Reading {
            elapsed,
            received: self.connection.stats().udp_rx.bytes,
            round_trip: self.path().map_or(Duration::ZERO, |path| path.round_trip),
        };
        let mut timer = self
            .idle
            .lock()
            .expect("nothing panics while it holds the timer");
        let verdict = timer.check(reading, tuning);
        match verdict {
            Verdict::Open | Verdict::Resumed => {}
            Verdict::Suspect => stall::ping(&self.connection, tuning.link_window),
            Verdict::Dead => {
                let reason = format!("no answer for over {} s", tuning.idle.as_secs_f32());
                self.close(Closing::Aborted, reason);
            }
        }
        verdict != Verdict::Open
    }

    pub(crate) fn stats(&self) -> LinkStats {
        let lanes = self
            .entries
            .lock()
            .expect("nothing panics while it holds the lanes");
        let entries: usize = lanes.values().map(|lane| lane.bytes()).sum();
        LinkStats {
            link: self.id,
            peer: self.peer,
            proven: self.proven.load(Ordering::Acquire),
            round_trip: self.round_trip(),
            queued: self.control.bytes() + self.bulk.bytes() + entries,
            received: self.connection.stats().udp_rx.bytes,
            received_entries: self.arrived.entries.load(Ordering::Relaxed),
            received_bulk: self.arrived.bulk.load(Ordering::Relaxed),
        }
    }

    /// Returns the estimated bytes per second that the link can send, if its bulk messages may be
    /// compressed. No link within one machine is slower than zstd.
    #[cfg(feature = "compression")]
    pub(crate) fn compressible_rate(&self) -> Option<u64> {
        if !self.compresses.load(Ordering::Acquire) || self.is_near() {
            return None;
        }
        let paths = self.connection.paths();
        let stats = paths.iter().max_by_key(|path| path.is_selected())?.stats();
        let rate = u128::from(stats.cwnd) * 1_000_000 / stats.rtt.as_micros().max(1);
        Some(u64::try_from(rate).unwrap_or(u64::MAX))
    }

    /// Returns the path in use, once the peer has authenticated.
    pub(crate) fn path(&self) -> Option<LinkPath> {
        if !self.proven.load(Ordering::Acquire) {
            return None;
        }
        let paths = self.connection.paths();
        // No path is selected for a moment after the selected one has closed.
        let path = paths.iter().max_by_key(|path| path.is_selected())?;
        Some(LinkPath {
            link: self.id,
            peer: self.peer,
            remote: Address::from_transport(path.remote_addr())?,
            round_trip: stall::round_trip(&self.connection, path.id(), path.rtt()),
        })
    }

    /// Returns true if the other end is on this machine: its address is a loopback address, or
    /// equals this end's.
    fn is_near(&self) -> bool {
        self.connection.paths().iter().any(|path| {
            let TransportAddr::Ip(remote) = path.remote_addr() else {
                return false;
            };
            let remote = remote.ip().to_canonical();
            let here = match path.local_addr() {
                LocalTransportAddr::Ip(local) => local.map(|local| local.to_canonical()),
                _ => None,
            };
            remote.is_loopback() || here == Some(remote)
        })
    }

    /// Returns keying material of the link's TLS session, for the use that `label` names.
    pub(crate) fn exporter(&self, label: &[u8]) -> Result<[u8; 32], Fault> {
        let mut material = [0; 32];
        self.connection
            .export_keying_material(&mut material, label, &[])
            .map_err(|_| Fault::internal("the TLS session gives no keying material"))?;
        Ok(material)
    }

    /// Returns a group's entries lane, and opens it if necessary.
    fn entries_lane(self: &Arc<Self>, group: GroupId) -> Result<Arc<StreamLane>, SendError> {
        let mut lanes = self
            .entries
            .lock()
            .expect("nothing panics while it holds the lanes");
        if let Some(lane) = lanes.get(&group) {
            return Ok(Arc::clone(lane));
        }
        if lanes.len() >= ENTRIES_LANES {
            return Err(SendError::TooManyLanes);
        }
        let mut header = [ENTRIES_TAG; 17];
        header[1..].copy_from_slice(&group.0);
        let lane = Arc::new(StreamLane::new(ENTRIES_QUEUE, &header));
        lanes.insert(group, Arc::clone(&lane));
        let (connection, writing) = (self.connection.clone(), Arc::clone(&lane));
        self.spawn(async move { writer::entries(connection, &writing).await });
        Ok(lane)
    }

    /// Spawns a lane's task. An error or a panic in the task closes the link.
    fn spawn(self: &Arc<Self>, task: impl Future<Output = Result<(), Fault>> + Send + 'static) {
        let link = Arc::clone(self);
        self.runtime.spawn(async move {
            let guard = CloseOnPanic(&link);
            if let Err(fault) = task.await {
                guard.0.fault(fault);
            }
        });
    }

    /// Closes the link because of a lane's fault.
    pub(crate) fn fault(&self, fault: Fault) {
        match fault {
            // The connection is already closed, and the link's task reports that.
            Fault::Lost => {}
            Fault::Broken(closing, reason) => {
                debug!(link = self.id.0, peer = ?self.peer, %reason, "closing a link");
                self.close(closing, reason);
            }
        }
    }

    /// Ends all lanes, so that their writers stop.
    fn end_lanes(&self) {
        self.control.end();
        self.bulk.end();
        self.introductions.end();
        let lanes = self
            .entries
            .lock()
            .expect("nothing panics while it holds the lanes");
        lanes.values().for_each(|lane| lane.end());
    }
}

/// Runs a link from its `LinkUp` until it delivers no more frames. Returns the close code and the
/// reason.
pub(crate) async fn run(link: &Arc<Link>, startup: Startup) -> (Option<CloseCode>, String) {
    let guard = CloseOnPanic(link);
    if let Err(fault) = serve(link, startup).await {
        link.fault(fault);
    }
    let error = link.connection.closed().await;
    link.end_lanes();
    drop(guard);
    match link.closing.get() {
        Some((closing, reason)) if is_ours(&error) => (closing.core(), reason.clone()),
        // The peer closed the link first, or the network failed.
        _ => codes::read(&error),
    }
}

/// Returns true if this side closed the connection. If the endpoint is dropped right after the
/// close, it may end the connection first, with an internal transport error.
fn is_ours(error: &ConnectionError) -> bool {
    match error {
        ConnectionError::LocallyClosed => true,
        ConnectionError::TransportError(error) => error.code == TransportErrorCode::INTERNAL_ERROR,
        _ => false,
    }
}

async fn serve(link: &Arc<Link>, startup: Startup) -> Result<(), Fault> {
    let Startup {
        dialed,
        send,
        recv,
        inbox,
        tuning,
        deadline,
        handshake_permit,
        mut gate,
    } = startup;
    let exporter = link.exporter(EXPORTER_LABEL)?;
    let up = Event::LinkUp {
        link: link.id,
        peer: link.peer,
        dialed,
        near: link.is_near(),
        exporter,
    };
    inbox.begin(up).await?;

    link.spawn(control_writer(Arc::clone(link), send));
    link.spawn(refuse_datagrams(link.connection.clone()));
    let control = inbox.control_inlet(link.id, CONTROL_INBOX);
    let mut handshake = Handshake::new(recv);
    let proof = async {
        let Some(hello) = handshake.first_frame().await? else {
            // The peer's close carries the reason.
            link.connection.closed().await;
            return Err(Fault::Lost);
        };
        control.deliver(Lane::Control, vec![hello]).await?;
        loop {
            // The driver may never answer, and the peer may go meanwhile.
            tokio::select! {
                opened = &mut gate => return opened.map_err(|_| Fault::Lost),
                _ = link.connection.closed() => return Err(Fault::Lost),
                frames = handshake.frames() => control.deliver(Lane::Control, frames?).await?,
            }
        }
    };
    let late = || {
        let code = CloseCode::Stranger;
        Fault::code(code, code.reason().to_owned())
    };
    timeout_at(deadline, proof).await.map_err(|_| late())??;
    drop(handshake_permit);

    link.connection
        .set_receive_window(VarInt::from_u32(tuning.link_window));
    link.connection
        .set_max_concurrent_uni_streams(Tuning::streams());
    let (bulk, in_flight) = (Arc::clone(link), tuning.bulk_in_flight);
    link.spawn(async move { writer::bulk(&bulk, &bulk.bulk, in_flight).await });
    let introducing = Arc::clone(link);
    link.spawn(async move {
        let link = introducing;
        writer::introductions(link.connection.clone(), &link.introductions).await
    });
    let data = inbox.data_inlet(link.id, DATA_INBOX);
    reader::read_all(link, handshake, control, data).await;
    Ok(())
}

/// Writes the control lane, and then closes the link if [`Link::part`] was called.
async fn control_writer(link: Arc<Link>, send: SendStream) -> Result<(), Fault> {
    writer::control(send, &link.control).await?;
    if let Some(code) = link.parting.get() {
        link.close(Closing::Core(*code), code.reason().to_owned());
    }
    Ok(())
}

/// Fails at the first QUIC datagram. Only a shared endpoint lets datagrams in, for the sake of the
/// application's other protocols.
async fn refuse_datagrams(connection: Connection) -> Result<(), Fault> {
    connection.read_datagram().await?;
    let reason = "the protocol has no datagrams".to_owned();
    Err(Fault::code(CloseCode::BadFrame, reason))
}

/// Queues a frame on a lane, and returns the lane if it has to be flushed.
fn push(lane: &Arc<StreamLane>, frame: Bytes) -> Result<Option<Arc<StreamLane>>, Refused> {
    Ok(lane.push(frame)?.then(|| Arc::clone(lane)))
}

/// The largest frame a lane carries.
pub(crate) fn frame_limit(lane: Lane) -> usize {
    match lane {
        Lane::Control => CONTROL_FRAME,
        Lane::Entries(_) => ENTRIES_FRAME,
        Lane::Bulk => BULK_FRAME,
    }
}

/// Closes the link if the task that holds this guard panics. The peer then dials again, whereas it
/// would never notice a lane that died silently.
struct CloseOnPanic<'a>(&'a Arc<Link>);

impl Drop for CloseOnPanic<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0
                .close(Closing::Internal, "a task of the peer failed".to_owned());
        }
    }
}
