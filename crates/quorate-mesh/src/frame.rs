//! Length-prefixed frames on a byte stream: a little-endian `u32`, then that many bytes.

use std::io;

use bytes::{Buf, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// The size of the length prefix.
pub(crate) const PREFIX: usize = 4;

/// Frames up to this size are copied and written in one call, so they share a packet.
const COALESCED: usize = 16 << 10;

/// The least that the read buffer grows by.
const MIN_READ: usize = 2 << 10;

/// The most that the read buffer grows by ahead of the bytes received.
const MAX_READ: usize = 256 << 10;

/// A byte stream did not deliver a whole frame.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FrameError {
    #[error("the peer sent a frame of {size} bytes and the limit is {limit}")]
    TooLarge { size: usize, limit: usize },
    #[error("the connection ended in the middle of a frame")]
    Truncated,
    #[error("the connection failed: {0}")]
    Io(#[from] io::Error),
}

/// Writes one frame that consists of `parts`. Not cancel safe.
pub(crate) async fn write_frame(
    writer: &mut (impl AsyncWrite + Unpin),
    parts: &[&[u8]],
) -> io::Result<()> {
    let size: usize = parts.iter().map(|part| part.len()).sum();
    let prefix = u32::try_from(size).map_err(io::Error::other)?;
    let mut pending = Vec::with_capacity(PREFIX + size.min(COALESCED));
    pending.extend_from_slice(&prefix.to_le_bytes());
    for part in parts {
        if part.len() <= COALESCED {
            pending.extend_from_slice(part);
        } else {
            writer.write_all(&pending).await?;
            pending.clear();
            writer.write_all(part).await?;
        }
    }
    writer.write_all(&pending).await?;
    writer.flush().await
}

/// Splits a byte stream into frames of at most `limit` bytes.
#[derive(Debug)]
pub(crate) struct FrameReader<R> {
    reader: R,
    buffer: BytesMut,
    limit: usize,
}

impl<R: AsyncRead + Unpin> FrameReader<R> {
    pub(crate) fn new(reader: R, limit: usize) -> Self {
        Self {
            reader,
            buffer: BytesMut::new(),
            limit,
        }
    }

    /// Returns the next frame, or `None` if the stream ends between two frames. Cancel safe.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, FrameError> {
        loop {
            let mut missing = PREFIX;
            if let Some(prefix) = self.buffer.first_chunk() {
                let (size, limit) = (u32::from_le_bytes(*prefix) as usize, self.limit);
                if size > limit {
                    return Err(FrameError::TooLarge { size, limit });
                }
                missing = (PREFIX + size).saturating_sub(self.buffer.len());
                if missing == 0 {
                    self.buffer.advance(PREFIX);
                    return Ok(Some(self.buffer.split_to(size).freeze()));
                }
            }
            if self.buffer.capacity() - self.buffer.len() < missing.min(MAX_READ) {
                // The room for the next prefix saves a read per large frame.
                let room = (missing + PREFIX).clamp(MIN_READ, MAX_READ + PREFIX);
                self.buffer.reserve(room);
            }
            if self.reader.read_buf(&mut self.buffer).await? == 0 {
                return match self.buffer.len() {
                    0 => Ok(None),
                    _ => Err(FrameError::Truncated),
                };
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn frames_survive_a_narrow_pipe() {
        let (mut near, far) = tokio::io::duplex(7);
        let large = vec![9; COALESCED + 1];
        let write = async {
            write_frame(&mut near, &[]).await.unwrap();
            write_frame(&mut near, &[b"a", &large, b"z"]).await.unwrap();
            drop(near);
        };
        let read = async {
            let mut frames = FrameReader::new(far, large.len() + 2);
            assert_eq!(frames.next().await.unwrap().unwrap(), b""[..]);
            let joined = [b"a", &large[..], b"z"].concat();
            assert_eq!(frames.next().await.unwrap().unwrap(), joined);
            assert!(frames.next().await.unwrap().is_none());
        };
        tokio::join!(write, read);
    }

    #[tokio::test]
    async fn oversized_and_truncated_frames_are_errors() {
        let oversized = FrameReader::new(&[0xff; 4][..], 100).next().await;
        assert!(matches!(oversized, Err(FrameError::TooLarge { .. })));
        let truncated = FrameReader::new(&[2, 0, 0, 0, 1][..], 100).next().await;
        assert!(matches!(truncated, Err(FrameError::Truncated)));
    }
}
