//! Connections and streams within a process, with QUIC's stream limit, flow control and errors.

use std::{collections::VecDeque, sync::Arc};

use bytes::Bytes;
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore, mpsc, watch};

use super::StreamError;
use crate::limits::{MESH_STREAMS, STREAM_WINDOW};

const WINDOW: usize = STREAM_WINDOW as usize;

/// The sending and the receiving half that one side has of a stream.
pub(super) type Halves = (Pipe, Pipe);

/// The reason why a connection is closed, which both of its ends share.
#[derive(Clone, Debug, Default)]
struct Closed(watch::Sender<Option<String>>);

/// One end of a connection. Dropping it closes the connection.
#[derive(Debug)]
pub(super) struct End {
    closed: Closed,
    permits: Arc<Semaphore>,
    opened: mpsc::Sender<Halves>,
    accepted: Mutex<mpsc::Receiver<Halves>>,
}

/// One direction of a stream. The writer and the reader each hold a clone.
#[derive(Clone, Debug)]
pub(super) struct Pipe {
    state: watch::Sender<State>,
    closed: Closed,
    _permit: Arc<OwnedSemaphorePermit>,
}

#[derive(Debug, Default)]
struct State {
    chunks: VecDeque<Bytes>,
    bytes: usize,
    is_finished: bool,
    reset: Option<u32>,
    stopped: Option<u32>,
}

/// Returns the two ends of a new connection.
pub(super) fn pair() -> (End, End) {
    let (closed, permits) = (Closed::default(), Arc::new(Semaphore::new(MESH_STREAMS)));
    let end = |opened, accepted| End {
        closed: closed.clone(),
        permits: Arc::clone(&permits),
        opened,
        accepted: Mutex::new(accepted),
    };
    let (there, back) = (mpsc::channel(MESH_STREAMS), mpsc::channel(MESH_STREAMS));
    (end(there.0, back.1), end(back.0, there.1))
}

impl Closed {
    async fn wait(&self) -> String {
        let mut changes = self.0.subscribe();
        let reason = changes.wait_for(Option::is_some).await;
        reason.ok().and_then(|it| it.clone()).unwrap_or_default()
    }

    fn check(&self) -> Result<(), StreamError> {
        let reason = self.0.borrow().clone();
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
        let pipe = || Pipe {
            state: watch::Sender::default(),
            closed: self.closed.clone(),
            _permit: Arc::clone(&permit),
        };
        let (there, back) = (pipe(), pipe());
        // The queue has room for every permit, so this fails only if the other end is gone.
        drop(self.opened.try_send((back.clone(), there.clone())));
        Ok((there, back))
    }

    pub(super) async fn accept(&self) -> Result<Halves, StreamError> {
        tokio::select! {
            biased;
            Some(halves) = async { self.accepted.lock().await.recv().await } => Ok(halves),
            reason = self.closed() => Err(StreamError::Lost(reason)),
        }
    }

    pub(super) fn close(&self, reason: &str) {
        self.closed.0.send_modify(|closed| {
            closed.get_or_insert_with(|| reason.to_owned());
        });
    }

    pub(super) fn is_closed(&self) -> bool {
        self.closed.0.borrow().is_some()
    }

    pub(super) async fn closed(&self) -> String {
        self.closed.wait().await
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
            reason = self.closed.wait() => Err(StreamError::Lost(reason)),
        }
    }

    pub(super) async fn write(&self, mut chunk: Bytes) -> Result<(), StreamError> {
        while !chunk.is_empty() {
            self.wait(|it| it.bytes < WINDOW || it.stopped.is_some())
                .await?;
            self.closed.check()?;
            let mut stopped = None;
            self.state.send_modify(|state| {
                stopped = state.stopped;
                if stopped.is_none() {
                    let part = chunk.split_to(chunk.len().min(WINDOW - state.bytes));
                    state.bytes += part.len();
                    state.chunks.push_back(part);
                }
            });
            if let Some(code) = stopped {
                return Err(StreamError::Stopped(code));
            }
        }
        Ok(())
    }

    pub(super) async fn read(&self) -> Result<Option<Bytes>, StreamError> {
        self.wait(|it| it.bytes > 0 || it.is_finished || it.reset.is_some())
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
        self.signal(|state| state.is_finished = true);
    }

    pub(super) fn reset(&self, code: u32) {
        self.signal(|state| {
            state.reset.get_or_insert(code);
            (state.chunks, state.bytes) = (VecDeque::new(), 0);
        });
    }

    pub(super) fn stop(&self, code: u32) {
        self.signal(|state| {
            // As in QUIC, a stream that was delivered to its end can no longer be stopped.
            if !state.is_finished {
                state.stopped.get_or_insert(code);
            }
            (state.chunks, state.bytes) = (VecDeque::new(), 0);
        });
    }

    /// Applies a change, unless the connection is closed and so carries nothing.
    fn signal(&self, change: impl FnOnce(&mut State)) {
        if self.closed.check().is_ok() {
            self.state.send_modify(change);
        }
    }
}
