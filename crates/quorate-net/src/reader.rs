//! The readers, which move frames from QUIC streams to the driver's queue.
//!
//! Each stream has its own task. A reader takes all available chunks, splits them into frames and
//! queues the frames together. While the link is over its budget the reader waits, and QUIC applies
//! backpressure to the peer.

use std::{
    collections::BTreeSet,
    pin::pin,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
};

use bytes::Bytes;
use iroh::endpoint::{ConnectionError, ReadError, ReadExactError, RecvStream, WriteError};
use quorate_core::{CloseCode, GroupId, Lane};
use tokio::{
    sync::{Notify, Semaphore},
    task::{JoinError, JoinSet},
    time::{Instant, timeout_at},
};

use crate::{
    codes::Closing,
    deframer::{Deframer, FrameFault, HEAD, checked_len},
    inbox::{DriverGone, Inlet},
    introduction,
    limits::{
        BULK_READERS, ENTRIES_LANES, HANDSHAKE, HELLO_FRAME, INTRODUCTION, LANE_END, READ_CHUNKS,
    },
    link::{Arrived, BULK_TAG, ENTRIES_TAG, INTRODUCTION_TAG, Link, frame_limit},
};

/// The reason why a lane ended early.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Fault {
    /// The connection is closed. The link's task reports the reason.
    Lost,
    /// An error that must close the link.
    Broken(Closing, String),
}

/// The state that the readers of one link share.
struct Shared {
    data: Inlet,
    /// The groups with an open entries lane. A second lane would break the order of a group's
    /// frames.
    lanes: Mutex<BTreeSet<GroupId>>,
    /// Notified when an entries lane ends.
    ended: Notify,
    bulk: Semaphore,
    arrived: Arc<Arrived>,
    /// Whether the peer may send compressed bulk messages.
    #[cfg(feature = "compression")]
    expands: bool,
}

/// The reader of the control lane while the peer is unauthenticated. It reads at most [`HANDSHAKE`]
/// bytes.
pub(crate) struct Handshake {
    recv: RecvStream,
    deframer: Deframer,
    /// The bytes that may still be read.
    left: usize,
}

impl Handshake {
    pub(crate) fn new(recv: RecvStream) -> Self {
        Self {
            recv,
            deframer: Deframer::new(frame_limit(Lane::Control)),
            left: HANDSHAKE,
        }
    }

    /// Reads exactly the first frame. Returns `None` if the stream ends before it, as that of a
    /// stopping peer does.
    pub(crate) async fn first_frame(&mut self) -> Result<Option<Bytes>, Fault> {
        let mut head = [0; HEAD];
        match self.recv.read_exact(&mut head).await {
            Err(ReadExactError::FinishedEarly(0)) => return Ok(None),
            read => read?,
        }
        let mut frame = vec![0; checked_len(head, HELLO_FRAME)?];
        self.recv.read_exact(&mut frame).await?;
        self.left -= head.len() + frame.len();
        Ok(Some(frame.into()))
    }

    /// Reads the next frames, which hold proofs for further groups. Never completes once the stream
    /// has ended or the limit is reached.
    ///
    /// Cancel-safe: a partial frame is kept.
    pub(crate) async fn frames(&mut self) -> Result<Vec<Bytes>, Fault> {
        let mut frames = Vec::new();
        while frames.is_empty() {
            // At the limit, wait for the driver: the frames already read may authenticate the peer.
            // At the end of the stream, wait for the peer's close, which carries the reason.
            let chunk = match self.left {
                0 => None,
                left => self.recv.read_chunk(left).await?,
            };
            let Some(chunk) = chunk else {
                return std::future::pending().await;
            };
            self.left -= chunk.len();
            self.deframer.push(chunk, &mut frames)?;
        }
        Ok(frames)
    }
}

/// Reads all lanes of a link until the connection is gone and everything read is delivered.
pub(crate) async fn read_all(link: &Link, control: Handshake, inlet: Inlet, data: Inlet) {
    let shared = Arc::new(Shared {
        data,
        lanes: Mutex::default(),
        ended: Notify::new(),
        bulk: Semaphore::new(BULK_READERS),
        arrived: Arc::clone(&link.arrived),
        #[cfg(feature = "compression")]
        expands: link.compresses.load(Ordering::Acquire),
    });
    let mut readers = JoinSet::new();
    readers.spawn(async move {
        let Handshake { recv, deframer, .. } = control;
        read_lane(recv, deframer, Lane::Control, (&inlet, None)).await
    });
    loop {
        tokio::select! {
            stream = link.connection.accept_uni() => match stream {
                Ok(recv) => {
                    readers.spawn(read_stream(recv, Arc::clone(&shared)));
                }
                Err(_) => break,
            },
            Some(ended) = readers.join_next() => settle(link, ended),
        }
    }
    while let Some(ended) = readers.join_next().await {
        settle(link, ended);
    }
}

/// Closes the link if a reader ended for any other reason than its stream's end.
fn settle(link: &Link, ended: Result<Result<(), Fault>, JoinError>) {
    match ended {
        Ok(Ok(())) => {}
        Ok(Err(fault)) => link.fault(fault),
        Err(_) => link.fault(Fault::internal("a reader failed")),
    }
}

/// Reads a stream that the peer opened.
async fn read_stream(mut recv: RecvStream, shared: Arc<Shared>) -> Result<(), Fault> {
    let mut tag = [0];
    recv.read_exact(&mut tag).await?;
    match tag {
        [ENTRIES_TAG] => read_entries(recv, &shared).await,
        [BULK_TAG] => read_bulk(recv, &shared).await,
        #[cfg(feature = "compression")]
        [crate::link::COMPRESSED_TAG] if shared.expands => read_compressed(recv, &shared).await,
        [INTRODUCTION_TAG] => read_introduction(recv, &shared).await,
        [tag] => Err(Fault::code(
            CloseCode::BadFrame,
            format!("unknown stream tag {tag}"),
        )),
    }
}

async fn read_entries(mut recv: RecvStream, shared: &Shared) -> Result<(), Fault> {
    let mut group = GroupId([0; 16]);
    recv.read_exact(&mut group.0).await?;
    shared.open(group).await?;
    let lane = Lane::Entries(group);
    let to = (&shared.data, Some(&shared.arrived.entries));
    let read = read_lane(recv, Deframer::new(frame_limit(lane)), lane, to).await;
    shared.lanes().remove(&group);
    shared.ended.notify_waiters();
    read
}

/// Reads one bulk message. Only a few are read at a time, in the order in which their streams
/// arrived, so a peer that starts many messages and finishes none uses bounded memory.
async fn read_bulk(recv: RecvStream, shared: &Shared) -> Result<(), Fault> {
    let _turn = shared.bulk.acquire().await.map_err(|_| Fault::Lost)?;
    let deframer = Deframer::new(frame_limit(Lane::Bulk)).reserving_whole_frames();
    let frame = read_message(recv, deframer, Some(&shared.arrived.bulk)).await?;
    Ok(shared.data.deliver(Lane::Bulk, vec![frame]).await?)
}

/// Reads one compressed bulk message, like [`read_bulk`]. The link is charged its expanded size.
#[cfg(feature = "compression")]
async fn read_compressed(recv: RecvStream, shared: &Shared) -> Result<(), Fault> {
    let _turn = shared.bulk.acquire().await.map_err(|_| Fault::Lost)?;
    let deframer = Deframer::new(frame_limit(Lane::Bulk));
    let packed = read_message(recv, deframer, Some(&shared.arrived.bulk)).await?;
    let frame = tokio::task::spawn_blocking(move || crate::compression::expand(&packed)).await;
    let frame = frame.map_err(|_| Fault::internal("decompression failed"))?;
    let frame = frame.map_err(|why| {
        let reason = format!("malformed compressed message: {why}");
        Fault::code(CloseCode::BadFrame, reason)
    })?;
    Ok(shared.data.deliver(Lane::Bulk, vec![frame]).await?)
}

/// Reads one introduction.
async fn read_introduction(recv: RecvStream, shared: &Shared) -> Result<(), Fault> {
    let _turn = shared.bulk.acquire().await.map_err(|_| Fault::Lost)?;
    let list = read_message(recv, Deframer::new(INTRODUCTION), None).await?;
    let peers = introduction::decode(&list).ok_or_else(|| {
        let reason = "malformed introduction".to_owned();
        Fault::code(CloseCode::BadFrame, reason)
    })?;
    Ok(shared.data.introduce(peers, list.len()).await?)
}

/// Adds the size of `chunks` to `arrived`.
fn note_arrival(arrived: Option<&AtomicU64>, chunks: &[Bytes]) {
    if let Some(arrived) = arrived {
        let bytes: usize = chunks.iter().map(Bytes::len).sum();
        arrived.fetch_add(bytes as u64, Ordering::Relaxed);
    }
}

/// Reads the one frame of a stream.
async fn read_message(
    mut recv: RecvStream,
    mut deframer: Deframer,
    arrived: Option<&AtomicU64>,
) -> Result<Bytes, Fault> {
    let (mut chunks, mut frames) = (vec![Bytes::new(); READ_CHUNKS], Vec::new());
    while let Some(count) = recv.read_many_chunks(&mut chunks).await? {
        note_arrival(arrived, &chunks[..count]);
        for chunk in &mut chunks[..count] {
            deframer.push(std::mem::take(chunk), &mut frames)?;
        }
        if frames.len() > 1 {
            break;
        }
    }
    deframer.finish()?;
    match frames.pop() {
        Some(frame) if frames.is_empty() => Ok(frame),
        _ => {
            let reason = "the stream carries one frame".to_owned();
            Err(Fault::code(CloseCode::BadFrame, reason))
        }
    }
}

/// Reads frames until the stream ends. The stream may end only between two frames.
async fn read_lane(
    mut recv: RecvStream,
    mut deframer: Deframer,
    lane: Lane,
    (inlet, arrived): (&Inlet, Option<&AtomicU64>),
) -> Result<(), Fault> {
    let mut chunks = vec![Bytes::new(); READ_CHUNKS];
    while let Some(count) = recv.read_many_chunks(&mut chunks).await? {
        note_arrival(arrived, &chunks[..count]);
        let mut frames = Vec::new();
        for chunk in &mut chunks[..count] {
            deframer.push(std::mem::take(chunk), &mut frames)?;
        }
        if !frames.is_empty() {
            inlet.deliver(lane, frames).await?;
        }
    }
    Ok(deframer.finish()?)
}

impl Shared {
    /// Waits until the group's previous lane has ended.
    ///
    /// The peer knows that the end of the previous lane has arrived, but not that it was read. Each
    /// stream has its own task, and the new one may run first. A previous lane that stays open
    /// beyond [`LANE_END`] is a protocol violation.
    async fn open(&self, group: GroupId) -> Result<(), Fault> {
        let until = Instant::now() + LANE_END;
        loop {
            let mut ended = pin!(self.ended.notified());
            ended.as_mut().enable();
            if self.try_open(group)? {
                return Ok(());
            }
            if timeout_at(until, ended).await.is_err() {
                let reason = format!("a second entries lane for group {group}");
                return Err(Fault::code(CloseCode::Misbehaved, reason));
            }
        }
    }

    fn try_open(&self, group: GroupId) -> Result<bool, Fault> {
        let mut lanes = self.lanes();
        if lanes.contains(&group) {
            return Ok(false);
        }
        if lanes.len() >= ENTRIES_LANES {
            let reason = format!("more than {ENTRIES_LANES} entries lanes");
            return Err(Fault::code(CloseCode::Misbehaved, reason));
        }
        Ok(lanes.insert(group))
    }

    fn lanes(&self) -> std::sync::MutexGuard<'_, BTreeSet<GroupId>> {
        self.lanes
            .lock()
            .expect("nothing panics while it holds the lanes")
    }
}

impl Fault {
    pub(crate) fn code(code: CloseCode, reason: String) -> Self {
        Self::Broken(Closing::Core(code), reason)
    }

    pub(crate) fn internal(reason: &str) -> Self {
        Self::Broken(Closing::Internal, reason.to_owned())
    }
}

impl From<FrameFault> for Fault {
    fn from(fault: FrameFault) -> Self {
        let code = match fault {
            FrameFault::TooLarge { .. } => CloseCode::TooLarge,
            FrameFault::Empty | FrameFault::Truncated => CloseCode::BadFrame,
        };
        Self::code(code, fault.to_string())
    }
}

impl From<ReadError> for Fault {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::ConnectionLost(_) => Self::Lost,
            ReadError::Reset(code) => Self::code(
                CloseCode::BadFrame,
                format!("a stream was reset with code {code}"),
            ),
            ReadError::ClosedStream | ReadError::ZeroRttRejected => {
                Self::internal("a stream was read after its end")
            }
        }
    }
}

impl From<ReadExactError> for Fault {
    fn from(error: ReadExactError) -> Self {
        match error {
            ReadExactError::FinishedEarly(_) => FrameFault::Truncated.into(),
            ReadExactError::ReadError(error) => error.into(),
        }
    }
}

impl From<WriteError> for Fault {
    fn from(error: WriteError) -> Self {
        match error {
            WriteError::ConnectionLost(_) => Self::Lost,
            WriteError::Stopped(code) => {
                let reason = format!("the peer stopped reading a lane with code {code}");
                Self::code(CloseCode::Misbehaved, reason)
            }
            WriteError::ClosedStream | WriteError::ZeroRttRejected => {
                Self::internal("a stream was written after its end")
            }
        }
    }
}

impl From<ConnectionError> for Fault {
    fn from(_: ConnectionError) -> Self {
        Self::Lost
    }
}

impl From<DriverGone> for Fault {
    fn from(_: DriverGone) -> Self {
        Self::code(CloseCode::Shutdown, CloseCode::Shutdown.reason().to_owned())
    }
}
