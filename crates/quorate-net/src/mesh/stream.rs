//! The two halves of a bidirectional stream, which carry raw bytes or frames.
//!
//! A frame is a big-endian `u32` length and that many bytes. A reader's memory grows only with the
//! bytes that have arrived, whatever length a frame states.

use std::collections::VecDeque;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use futures::future::Either;
use iroh::endpoint::{self, ReadError, StoppedError, VarInt, WriteError};

use super::{Connection, connection::reason, memory::Pipe};
use crate::limits::{COALESCE_FRAME, READ_CHUNKS};

/// The code with which a peer resets and stops a stream of a protocol that it does not serve.
pub const UNAVAILABLE: u32 = 1;

const HEADER: usize = size_of::<u32>();

/// A stream has failed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StreamError {
    /// The writer abandoned the stream.
    #[error("the peer reset the stream with code {0}")]
    Reset(u32),
    /// The reader abandoned the stream.
    #[error("the peer stopped the stream with code {0}")]
    Stopped(u32),
    /// The connection is closed, for this reason.
    #[error("{0}")]
    Lost(String),
    /// A frame exceeds the limit.
    #[error("a frame has {len} bytes (limit: {limit})")]
    TooLarge {
        /// The frame's length in bytes.
        len: usize,
        /// The limit.
        limit: usize,
    },
    /// The stream ended within a frame.
    #[error("the stream ended within a frame")]
    Truncated,
}

/// The sending half of a stream. Dropping it before [`Self::finish`] resets it with code 0, so
/// that the reader cannot take a part for the whole.
#[derive(Debug)]
pub struct SendStream {
    half: Half<endpoint::SendStream>,
    has_ended: bool,
    _connection: Connection,
}

/// The receiving half of a stream. Dropping it stops the stream with code 0.
#[derive(Debug)]
pub struct RecvStream {
    half: Half<endpoint::RecvStream>,
    /// Chunks that were taken from the stream and not yet consumed. None is empty.
    chunks: VecDeque<Bytes>,
    /// The start of a frame that spans chunks, with its header.
    partial: BytesMut,
    _connection: Connection,
}

#[derive(Debug)]
enum Half<T> {
    Quic(T),
    Memory(Pipe),
}

impl SendStream {
    pub(super) fn quic(stream: endpoint::SendStream, connection: &Connection) -> Self {
        Self::new(Half::Quic(stream), connection)
    }

    pub(super) fn memory(pipe: Pipe, connection: &Connection) -> Self {
        Self::new(Half::Memory(pipe), connection)
    }

    fn new(half: Half<endpoint::SendStream>, connection: &Connection) -> Self {
        Self {
            half,
            has_ended: false,
            _connection: connection.clone(),
        }
    }

    /// Writes one frame, and waits while the reader's window is full. Not cancel-safe.
    ///
    /// # Errors
    /// See [`StreamError`].
    pub async fn write_frame(&mut self, frame: Bytes) -> Result<(), StreamError> {
        let (len, limit) = (frame.len(), u32::MAX as usize);
        let header = u32::try_from(len).map_err(|_| StreamError::TooLarge { len, limit })?;
        let header = header.to_be_bytes();
        if len <= COALESCE_FRAME {
            let whole = [&header, &frame[..]].concat();
            return self.write_chunks(&mut [whole.into()]).await;
        }
        let header = Bytes::copy_from_slice(&header);
        self.write_chunks(&mut [header, frame]).await
    }

    /// Writes raw bytes without copying them, and waits while the reader's window is full. The
    /// contents of `chunks` are unspecified afterwards. Not cancel-safe.
    ///
    /// # Errors
    /// See [`StreamError`].
    pub async fn write_chunks(&mut self, chunks: &mut [Bytes]) -> Result<(), StreamError> {
        if self.has_ended {
            return Err(ended());
        }
        match &mut self.half {
            Half::Quic(stream) => match stream.write_all_chunks(chunks).await {
                Ok(()) => Ok(()),
                Err(WriteError::Stopped(code)) => Err(StreamError::Stopped(narrow(code))),
                Err(WriteError::ConnectionLost(error)) => Err(StreamError::Lost(reason(&error))),
                Err(_) => Err(ended()),
            },
            Half::Memory(pipe) => {
                for chunk in chunks {
                    pipe.write(std::mem::take(chunk)).await?;
                }
                Ok(())
            }
        }
    }

    /// Ends the stream after the bytes written so far. Does not wait for their delivery.
    pub fn finish(&mut self) {
        if std::mem::replace(&mut self.has_ended, true) {
            return;
        }
        match &mut self.half {
            Half::Quic(stream) => stream.finish().unwrap_or_default(),
            Half::Memory(pipe) => pipe.finish(),
        }
    }

    /// Abandons the stream. The reader gets [`StreamError::Reset`], and may miss earlier bytes.
    pub fn reset(&mut self, code: u32) {
        self.has_ended = true;
        match &mut self.half {
            Half::Quic(stream) => stream.reset(code.into()).unwrap_or_default(),
            Half::Memory(pipe) => pipe.reset(code),
        }
    }

    /// Waits until the stream is finished and delivered. Cancel-safe.
    ///
    /// # Errors
    /// The reader has stopped the stream, or the connection is closed.
    pub fn stopped(&self) -> impl Future<Output = Result<(), StreamError>> + Send + use<> {
        let stopped = match &self.half {
            Half::Quic(stream) => stream.stopped(),
            Half::Memory(pipe) => return Either::Right(pipe.clone().stopped()),
        };
        Either::Left(async move {
            match stopped.await {
                Ok(None) => Ok(()),
                Ok(Some(code)) => Err(StreamError::Stopped(narrow(code))),
                Err(StoppedError::ConnectionLost(error)) => Err(StreamError::Lost(reason(&error))),
                Err(_) => Err(ended()),
            }
        })
    }
}

impl Drop for SendStream {
    fn drop(&mut self) {
        if !self.has_ended {
            self.reset(0);
        }
    }
}

impl RecvStream {
    pub(super) fn quic(stream: endpoint::RecvStream, connection: &Connection) -> Self {
        Self::new(Half::Quic(stream), connection)
    }

    pub(super) fn memory(pipe: Pipe, connection: &Connection) -> Self {
        Self::new(Half::Memory(pipe), connection)
    }

    fn new(half: Half<endpoint::RecvStream>, connection: &Connection) -> Self {
        Self {
            half,
            chunks: VecDeque::new(),
            partial: BytesMut::new(),
            _connection: connection.clone(),
        }
    }

    /// Reads the next frame, or `None` at the end of the stream. Cancel-safe.
    ///
    /// # Errors
    /// See [`StreamError`]. After an error the stream is of no further use.
    pub async fn read_frame(&mut self, limit: usize) -> Result<Option<Bytes>, StreamError> {
        loop {
            if let Some(frame) = self.take_frame(limit)? {
                return Ok(Some(frame));
            }
            match self.fill().await? {
                true => {}
                false if self.partial.is_empty() => return Ok(None),
                false => return Err(StreamError::Truncated),
            }
        }
    }

    /// Reads some raw bytes, or `None` at the end of the stream. Cancel-safe.
    ///
    /// # Errors
    /// See [`StreamError`].
    pub async fn read_chunk(&mut self) -> Result<Option<Bytes>, StreamError> {
        if !self.partial.is_empty() {
            return Ok(Some(self.partial.split().freeze()));
        }
        while self.chunks.is_empty() && self.fill().await? {}
        Ok(self.chunks.pop_front())
    }

    /// Abandons the stream. The writer gets [`StreamError::Stopped`].
    pub fn stop(&mut self, code: u32) {
        match &mut self.half {
            Half::Quic(stream) => stream.stop(code.into()).unwrap_or_default(),
            Half::Memory(pipe) => pipe.stop(code),
        }
    }

    /// Consumes buffered chunks until a frame is complete or none is left.
    fn take_frame(&mut self, limit: usize) -> Result<Option<Bytes>, StreamError> {
        while let Some(chunk) = self.chunks.front_mut() {
            let mut frame = None;
            if self.partial.is_empty()
                && let Some(end) = frame_end(chunk, limit)?
                && end <= chunk.len()
            {
                frame = Some(chunk.split_to(end));
            } else {
                let end = frame_end(&self.partial, limit)?.unwrap_or(HEADER);
                self.partial
                    .put((&mut *chunk).take(end - self.partial.len()));
                if frame_end(&self.partial, limit)? == Some(self.partial.len()) {
                    frame = Some(std::mem::take(&mut self.partial).freeze());
                }
            }
            if chunk.is_empty() {
                self.chunks.pop_front();
            }
            if let Some(mut frame) = frame {
                frame.advance(HEADER);
                return Ok(Some(frame));
            }
        }
        Ok(None)
    }

    /// Buffers more chunks. Returns false at the end of the stream.
    async fn fill(&mut self) -> Result<bool, StreamError> {
        let stream = match &mut self.half {
            Half::Quic(stream) => stream,
            Half::Memory(pipe) => {
                self.chunks.extend(pipe.read().await?);
                return Ok(!self.chunks.is_empty());
            }
        };
        let mut chunks = [const { Bytes::new() }; READ_CHUNKS];
        match stream.read_many_chunks(&mut chunks).await {
            Ok(Some(count)) => {
                let read = chunks.into_iter().take(count);
                self.chunks.extend(read.filter(|chunk| !chunk.is_empty()));
                Ok(true)
            }
            Ok(None) => Ok(false),
            Err(ReadError::Reset(code)) => Err(StreamError::Reset(narrow(code))),
            Err(ReadError::ConnectionLost(error)) => Err(StreamError::Lost(reason(&error))),
            Err(_) => Err(ended()),
        }
    }
}

impl Drop for RecvStream {
    fn drop(&mut self) {
        if let Half::Memory(pipe) = &self.half {
            pipe.stop(0);
        }
    }
}

/// Returns the size, with its header, of the frame that `bytes` start, once the header is there.
fn frame_end(bytes: &[u8], limit: usize) -> Result<Option<usize>, StreamError> {
    match bytes
        .first_chunk()
        .map(|it| u32::from_be_bytes(*it) as usize)
    {
        Some(len) if len > limit => Err(StreamError::TooLarge { len, limit }),
        len => Ok(len.map(|len| len.saturating_add(HEADER))),
    }
}

fn narrow(code: VarInt) -> u32 {
    u32::try_from(code.into_inner()).unwrap_or(u32::MAX)
}

fn ended() -> StreamError {
    StreamError::Lost("this peer has ended the stream".to_owned())
}
