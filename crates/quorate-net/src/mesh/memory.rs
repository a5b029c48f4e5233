//! Connections and streams within a process, with QUIC's stream limit, flow control and errors.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use bytes::Bytes;
use quorate_env::unstable::{Channel, Priority};
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore, mpsc, watch};

use super::StreamError;
use crate::{
    limits::{MESH_STREAMS, STREAM_WINDOW},
    simulated::Channels,
};

const WINDOW: usize = STREAM_WINDOW as usize;

/// The sending and the receiving half that one side has of a stream.
pub(super) type Halves = (Pipe, Pipe);

/// One side's view of a connection.
#[derive(Clone, Debug)]
struct Side {
    /// The reason why the connection is closed. Within one process, both sides share it.
    closed: watch::Sender<Option<String>>,
    /// The way to the other side, if that is on another simulated host.
    channel: Option<Arc<dyn Channel>>,
}

/// One end of a connection. Dropping it closes the connection.
#[derive(Debug)]
pub(super) struct End {
    side: Side,
    other: Side,
    permits: Arc<Semaphore>,
    opened: mpsc::Sender<Halves>,
    accepted: Mutex<mpsc::Receiver<Halves>>,
}

/// One direction of a stream. The writer and the reader each hold a clone.
#[derive(Clone, Debug)]
pub(super) struct Pipe {
    state: watch::Sender<State>,
    side: Side,
    _permit: Arc<OwnedSemaphorePermit>,
}

#[derive(Debug, Default)]
struct State {
    chunks: VecDeque<Bytes>,
    /// The bytes that are written and not yet read, which may still be on their way.
    bytes: usize,
    is_finished: bool,
    reset: Option<u32>,
    stopped: Option<u32>,
}

/// Returns the two ends of a new connection.
pub(super) fn pair(channels: Channels) -> (End, End) {
    let shared = Side {
        closed: watch::Sender::default(),
        channel: None,
    };
    let sides = channels.map_or([shared.clone(), shared], |it| it.map(Side::simulated));
    let permits = Arc::new(Semaphore::new(MESH_STREAMS));
    let end = |at: usize, opened, accepted| End {
        side: sides[at].clone(),
        other: sides[1 - at].clone(),
        permits: Arc::clone(&permits),
        opened,
        accepted: Mutex::new(accepted),
    };
    let (there, back) = (mpsc::channel(MESH_STREAMS), mpsc::channel(MESH_STREAMS));
    (end(0, there.0, back.1), end(1, back.0, there.1))
}

impl Side {
    fn simulated(channel: Arc<dyn Channel>) -> Self {
        let side = Self {
            closed: watch::Sender::default(),
            channel: Some(Arc::clone(&channel)),
        };
        let lost = side.clone();
        channel.on_lost(Box::new(move || lost.close("timed out")));
        side
    }

    /// Runs `arrive` for the other side: at once, or when the channel has carried `payload`.
    fn send(&self, payload: &[u8], arrive: impl FnOnce() + Send + 'static) {
        match &self.channel {
            Some(channel) => channel.send(Priority::Control, payload, Box::new(arrive)),
            None => arrive(),
        }
    }

    fn close(&self, reason: &str) {
        self.closed.send_modify(|closed| {
            closed.get_or_insert_with(|| reason.to_owned());
        });
        self.channel.iter().for_each(|it| it.close());
    }

    async fn wait(&self) -> String {
        let mut changes = self.closed.subscribe();
        let reason = changes.wait_for(Option::is_some).await;
        reason.ok().and_then(|it| it.clone()).unwrap_or_default()
    }

    fn check(&self) -> Result<(), StreamError> {
        let reason = self.closed.borrow().clone();
        reason.map_or(Ok(()), |reason| Err(StreamError::Lost(reason)))
    }
}

impl End {
    pub(super) async fn open(&self) -> Result<Halves, StreamError> {
        let permit = tokio::select! {
            biased;
            reason = self.closed() => return Err(StreamError::Lost(reason)),
            Ok(permit) = Arc::clone(&self.permits).acquire_owned() => Arc::new(permit),
        };
        let pipe = |state: &watch::Sender<State>, side: &Side| Pipe {
            state: state.clone(),
            side: side.clone(),
            _permit: Arc::clone(&permit),
        };
        let (there, back) = Default::default();
        let halves = (pipe(&back, &self.other), pipe(&there, &self.other));
        let opened = self.opened.clone();
        // The queue has room for every permit, so this fails only if the other end is gone.
        self.side.send(&[], move || drop(opened.try_send(halves)));
        Ok((pipe(&there, &self.side), pipe(&back, &self.side)))
    }

    pub(super) async fn accept(&self) -> Result<Halves, StreamError> {
        tokio::select! {
            biased;
            Some(halves) = async { self.accepted.lock().await.recv().await } => Ok(halves),
            reason = self.closed() => Err(StreamError::Lost(reason)),
        }
    }

    pub(super) fn close(&self, reason: &str) {
        let (other, told) = (self.other.clone(), reason.to_owned());
        self.side.send(&[], move || other.close(&told));
        self.side.close(reason);
    }

    pub(super) fn round_trip(&self) -> Duration {
        let channel = self.side.channel.as_ref();
        channel.map_or(Duration::ZERO, |it| it.traffic().round_trip)
    }

    pub(super) fn is_closed(&self) -> bool {
        self.side.check().is_err()
    }

    pub(super) async fn closed(&self) -> String {
        self.side.wait().await
    }
}

impl Drop for End {
    fn drop(&mut self) {
        self.close("the peer closed the connection");
    }
}

impl Pipe {
    /// Waits until `is_ready` holds, or fails once the connection is closed.
    async fn wait(&self, is_ready: impl FnMut(&State) -> bool) -> Result<(), StreamError> {
        let mut changes = self.state.subscribe();
        tokio::select! {
            biased;
            _ = changes.wait_for(is_ready) => Ok(()),
            reason = self.side.wait() => Err(StreamError::Lost(reason)),
        }
    }

    pub(super) async fn write(&self, mut chunk: Bytes) -> Result<(), StreamError> {
        while !chunk.is_empty() {
            self.wait(|it| it.bytes < WINDOW || it.stopped.is_some())
                .await?;
            self.side.check()?;
            let (mut stopped, mut part) = (None, Bytes::new());
            self.state.send_if_modified(|state| {
                stopped = state.stopped;
                if stopped.is_none() {
                    part = chunk.split_to(chunk.len().min(WINDOW - state.bytes));
                    state.bytes += part.len();
                }
                false
            });
            if let Some(code) = stopped {
                return Err(StreamError::Stopped(code));
            }
            self.signal(&part.clone(), |state| {
                if state.stopped.is_none() {
                    state.chunks.push_back(part);
                }
            });
        }
        Ok(())
    }

    pub(super) async fn read(&self) -> Result<Option<Bytes>, StreamError> {
        self.wait(|it| !it.chunks.is_empty() || it.is_finished || it.reset.is_some())
            .await?;
        let mut read = Ok(None);
        self.state.send_modify(|state| {
            let chunk = state.chunks.pop_front();
            state.bytes -= chunk.as_ref().map_or(0, Bytes::len);
            read = state.reset.map(StreamError::Reset).map_or(Ok(chunk), Err);
        });
        read
    }

    pub(super) async fn stopped(self) -> Result<(), StreamError> {
        self.wait(|it| it.is_finished || it.stopped.is_some())
            .await?;
        let stopped = self.state.borrow().stopped;
        stopped.map(StreamError::Stopped).map_or(Ok(()), Err)
    }

    pub(super) fn finish(&self) {
        self.signal(&[], |state| state.is_finished = true);
    }

    pub(super) fn reset(&self, code: u32) {
        self.signal(&[], move |state| {
            state.reset.get_or_insert(code);
            (state.chunks, state.bytes) = (VecDeque::new(), 0);
        });
    }

    pub(super) fn stop(&self, code: u32) {
        self.signal(&[], move |state| {
            // As in QUIC, a stream that was delivered to its end can no longer be stopped.
            if !state.is_finished {
                state.stopped.get_or_insert(code);
            }
            (state.chunks, state.bytes) = (VecDeque::new(), 0);
        });
    }

    /// Applies a change, unless the connection is closed and so carries nothing.
    fn signal(&self, payload: &[u8], change: impl FnOnce(&mut State) + Send + 'static) {
        if self.side.check().is_ok() {
            let state = self.state.clone();
            self.side.send(payload, move || state.send_modify(change));
        }
    }
}
