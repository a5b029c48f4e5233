//! The writers, which move frames from the lanes' queues to QUIC streams.
//!
//! Each lane has its own task, so a stream that the peer does not read blocks only its lane. But
//! waking a task costs more than writing a frame. The stream usually has room, so the sender writes
//! a whole batch itself ([`StreamLane::flush`]), and the task takes over only when the stream is
//! full. There is no batching timer: under load, frames accumulate while QUIC is busy.
//!
//! To the peer, an unfinished stream that is dropped looks like a finished one. That is harmless:
//! every frame carries its length, so the peer detects a truncated frame, and the link is closed by
//! then.

use std::{
    collections::VecDeque,
    future::{Future, poll_fn},
    pin::pin,
    sync::{Mutex, MutexGuard, TryLockError},
    task::{Context, Poll, Waker, ready},
};

use bytes::{BufMut, Bytes, BytesMut};
use iroh::endpoint::{Connection, SendStream, StoppedError, VarInt, WriteError};

#[cfg(feature = "compression")]
use crate::{
    compression::{self, Policy},
    link::COMPRESSED_TAG,
};
use crate::{
    limits::WRITE_BATCH,
    link::{BULK_TAG, INTRODUCTION_TAG, Link},
    outlet::{Framing, Outlet, Refused},
    reader::Fault,
};

/// Stream priorities. They are strict: a higher one is always sent first.
const CONTROL_PRIORITY: i32 = 10;
const BULK_PRIORITY: i32 = -10;

/// A lane that is one stream of many frames.
#[derive(Debug)]
pub(crate) struct StreamLane {
    outlet: Outlet,
    wire: Mutex<Option<Wire>>,
}

/// The stream, and the blocks that were drained for it.
#[derive(Debug)]
struct Wire {
    stream: SendStream,
    blocks: Vec<Bytes>,
    /// How many of the blocks are written.
    done: usize,
    /// Whether the stream is full, so that QUIC will wake the task. Only the task may poll the
    /// stream then, or that wakeup is lost.
    blocked: bool,
    task: Waker,
}

impl StreamLane {
    pub(crate) fn new(bound: usize, header: &[u8]) -> Self {
        let outlet = Outlet::new(Framing::Prefixed, bound);
        outlet.push_header(header);
        Self {
            outlet,
            wire: Mutex::default(),
        }
    }

    /// Queues a frame. Returns true if the caller must [`Self::flush`] the lane, now or soon.
    pub(crate) fn push(&self, frame: Bytes) -> Result<bool, Refused> {
        self.outlet.push(frame)
    }

    /// Accepts no further frames; what is queued is still written.
    pub(crate) fn end(&self) {
        self.outlet.end();
    }

    /// Returns how many bytes are queued that QUIC has not taken.
    pub(crate) fn bytes(&self) -> usize {
        self.outlet.bytes()
    }

    /// Writes as much of the queue as the stream accepts, and leaves the rest to the lane's task.
    /// Never waits.
    pub(crate) fn flush(&self) {
        let mut wire = match self.wire.try_lock() {
            Ok(wire) => wire,
            // Another writer holds the lock, and may have drained the queue before the last push.
            Err(TryLockError::WouldBlock) => return self.outlet.wake(),
            Err(TryLockError::Poisoned(_)) => return,
        };
        // If the stream is not open yet or is full, the task writes the frames later.
        let Some(wire) = wire.as_mut().filter(|wire| !wire.blocked) else {
            return;
        };
        let polled = wire.poll_flush(&self.outlet, &mut Context::from_waker(Waker::noop()));
        if !matches!(polled, Poll::Ready(Ok(()))) {
            wire.blocked = true;
            wire.task.wake_by_ref();
        }
    }

    /// Writes the lane to `stream` until it ends; returns the stream.
    async fn write(&self, stream: SendStream) -> Result<SendStream, Fault> {
        let task = poll_fn(|cx| Poll::Ready(cx.waker().clone())).await;
        let wire = Wire {
            stream,
            blocks: Vec::new(),
            done: 0,
            blocked: false,
            task,
        };
        *self.lock() = Some(wire);
        poll_fn(|cx| {
            let mut guard = self.lock();
            let wire = guard.as_mut().expect("only the task that set it takes it");
            wire.task.clone_from(cx.waker());
            loop {
                let polled = wire.poll_flush(&self.outlet, cx);
                wire.blocked = polled.is_pending();
                ready!(polled)?;
                if !ready!(self.outlet.poll_ready(cx)) {
                    return Poll::Ready(Ok::<_, Fault>(()));
                }
            }
        })
        .await?;
        Ok(self
            .lock()
            .take()
            .expect("only the task that set it takes it")
            .stream)
    }

    fn lock(&self) -> MutexGuard<'_, Option<Wire>> {
        self.wire
            .lock()
            .expect("nothing panics while it holds a lane's stream")
    }
}

impl Wire {
    /// Writes until all is written, or the stream is full.
    fn poll_flush(
        &mut self,
        outlet: &Outlet,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), WriteError>> {
        loop {
            if self.done == self.blocks.len() {
                self.blocks.clear();
                self.done = 0;
                if outlet.drain(&mut self.blocks, WRITE_BATCH) == 0 {
                    return Poll::Ready(Ok(()));
                }
            }
            let mut rest = &mut self.blocks[self.done..];
            let before = rest.len();
            let written = ready!(pin!(self.stream.write_many_chunks(&mut rest)).poll(cx))?;
            self.done += before - rest.len();
            outlet.written(written);
        }
    }
}

/// Writes the control lane until it ends, and waits until the peer has acknowledged all of it.
pub(crate) async fn control(stream: SendStream, lane: &StreamLane) -> Result<(), Fault> {
    stream
        .set_priority(CONTROL_PRIORITY)
        .map_err(|_| Fault::Lost)?;
    let mut stream = lane.write(stream).await?;
    stream.finish().map_err(|_| Fault::Lost)?;
    received(stream.stopped()).await
}

/// Writes one group's entries lane until it ends.
pub(crate) async fn entries(connection: Connection, lane: &StreamLane) -> Result<(), Fault> {
    let stream = connection.open_uni().await?;
    lane.write(stream).await?;
    Ok(())
}

/// Writes bulk messages until the lane ends, each on a stream of its own.
///
/// Each message has a lower priority than the unacknowledged ones before it. QUIC interleaves
/// streams of equal priority, so that none would be complete before the last.
///
/// At most `in_flight` bytes, or one message, are unacknowledged at a time. Data in flight cannot
/// be overtaken at any priority, so this limit bounds the delay of a control frame. It also leaves
/// room in the send window, without which control frames could not be written at all.
pub(crate) async fn bulk(link: &Link, outlet: &Outlet, in_flight: usize) -> Result<(), Fault> {
    let mut frames = Vec::new();
    let mut unacked = VecDeque::new();
    let mut unacked_bytes = 0;
    // The messages after a wrap-around overtake a few others, once in two billion.
    let mut priorities = (i32::MIN..BULK_PRIORITY).rev().cycle();
    #[cfg(feature = "compression")]
    let mut policy = Policy::default();
    while poll_fn(|cx| outlet.poll_ready(cx)).await {
        let bytes = outlet.drain(&mut frames, 0);
        for frame in frames.drain(..) {
            let message = (BULK_TAG, frame);
            #[cfg(feature = "compression")]
            let message = compressed(link, &mut policy, message).await?;
            let len = message.1.len();
            while unacked_bytes + len > in_flight
                && let Some((acked, len)) = unacked.pop_front()
            {
                received(acked).await?;
                unacked_bytes -= len;
            }
            let priority = priorities.next().unwrap_or(BULK_PRIORITY);
            let written = write_message(&link.connection, priority, message).await?;
            unacked.push_back((written.stopped(), len));
            unacked_bytes += len;
        }
        outlet.written(bytes);
    }
    Ok(())
}

/// Returns a bulk message's tag and frame, compressed if that is worth its time.
#[cfg(feature = "compression")]
async fn compressed(
    link: &Link,
    policy: &mut Policy,
    message: (u8, Bytes),
) -> Result<(u8, Bytes), Fault> {
    let (now, frame) = (tokio::time::Instant::now(), message.1.clone());
    let rate = link.compressible_rate();
    if !rate.is_some_and(|rate| policy.wants(now, frame.len(), rate)) {
        return Ok(message);
    }
    let packed = tokio::task::spawn_blocking(move || compression::compress(&frame)).await;
    let packed = packed.map_err(|_| Fault::internal("compression failed"))?;
    policy.note(packed.is_some());
    Ok(packed.map_or(message, |packed| (COMPRESSED_TAG, packed)))
}

/// Writes introductions until the lane ends, each on a stream of its own.
pub(crate) async fn introductions(connection: Connection, outlet: &Outlet) -> Result<(), Fault> {
    let mut frames = Vec::new();
    while poll_fn(|cx| outlet.poll_ready(cx)).await {
        let bytes = outlet.drain(&mut frames, 0);
        for frame in frames.drain(..) {
            write_message(&connection, BULK_PRIORITY, (INTRODUCTION_TAG, frame)).await?;
        }
        outlet.written(bytes);
    }
    Ok(())
}

async fn write_message(
    connection: &Connection,
    priority: i32,
    (tag, frame): (u8, Bytes),
) -> Result<SendStream, Fault> {
    let mut stream = connection.open_uni().await?;
    stream.set_priority(priority).map_err(|_| Fault::Lost)?;
    let len = u32::try_from(frame.len()).expect("a lane's limit fits its length field");
    let mut head = BytesMut::with_capacity(5);
    head.put_u8(tag);
    head.put_u32_le(len);
    stream.write_all_chunks(&mut [head.freeze(), frame]).await?;
    stream.finish().map_err(|_| Fault::Lost)?;
    Ok(stream)
}

/// Waits until the peer has acknowledged all of a stream.
async fn received(
    acked: impl Future<Output = Result<Option<VarInt>, StoppedError>>,
) -> Result<(), Fault> {
    match acked.await {
        Ok(None) => Ok(()),
        Ok(Some(code)) => Err(WriteError::Stopped(code).into()),
        Err(_) => Err(Fault::Lost),
    }
}
