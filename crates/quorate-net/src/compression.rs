//! Compression of bulk messages with zstd, on links whose two ends have announced it.
//!
//! ```text
//! frame = expanded length (u32, little-endian), one zstd frame
//! ```
//!
//! A sender compresses only while that is faster. Level 1 takes a few hundred megabytes per second
//! on one core, which is slower than loopback or a fast LAN, and random data does not shrink.
//!
//! A receiver checks the expanded length before it allocates. It decodes into that one buffer, so
//! the window that a zstd frame declares costs no memory.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use crate::{
    deframer::{HEAD, checked_len},
    limits::BULK_FRAME,
};

/// Smaller messages fit into one packet anyway.
const LEAST_BYTES: usize = 1 << 10;

/// Smaller messages are compressed at any rate. They take less than a millisecond, and a restore
/// asks for them while its link is slow or not yet measured.
const QUICK_BYTES: usize = 256 << 10;

/// The bytes per second below which a link is slow.
const SLOW_RATE: u64 = 50_000_000;

/// How long a link counts as slow. Compression empties its queue, which makes it look fast.
const SLOW_TIME: Duration = Duration::from_secs(10);

/// The most messages that are sent unchanged after one that has not shrunk by a tenth.
const MOST_SKIPPED: u32 = 16;

/// Decides which of a link's bulk messages are compressed.
#[derive(Debug, Default)]
pub(crate) struct Policy {
    slow_until: Option<Instant>,
    /// The messages that are still to be skipped, and how many were after the last failure.
    skip: (u32, u32),
}

impl Policy {
    /// Returns true if a message of `len` bytes should be compressed. `rate` is the link's
    /// estimated bytes per second.
    pub(crate) fn wants(&mut self, now: Instant, len: usize, rate: u64) -> bool {
        if rate < SLOW_RATE {
            self.slow_until = Some(now + SLOW_TIME);
        }
        let is_slow = self.slow_until.is_some_and(|until| now < until);
        if len < LEAST_BYTES || (len >= QUICK_BYTES && !is_slow) {
            return false;
        }
        let skips = self.skip.0 > 0;
        self.skip.0 -= u32::from(skips);
        !skips
    }

    /// Records whether a message has shrunk enough.
    pub(crate) fn note(&mut self, has_shrunk: bool) {
        let next = (self.skip.1 * 2).clamp(1, MOST_SKIPPED);
        self.skip = if has_shrunk { (0, 0) } else { (next, next) };
    }
}

/// Compresses a message. Returns `None` unless that saves a tenth.
pub(crate) fn compress(message: &[u8]) -> Option<Bytes> {
    let mut frame = vec![0; HEAD + message.len() / 10 * 9];
    frame[..HEAD].copy_from_slice(&u32::try_from(message.len()).ok()?.to_le_bytes());
    let len = zstd::bulk::compress_to_buffer(message, &mut frame[HEAD..], 1).ok()?;
    frame.truncate(HEAD + len);
    Some(frame.into())
}

/// Expands a message to at most [`BULK_FRAME`] bytes, or says why it is malformed.
pub(crate) fn expand(frame: &[u8]) -> Result<Bytes, String> {
    let (head, packed) = frame.split_first_chunk().ok_or("it has no length")?;
    let len = checked_len(*head, BULK_FRAME).map_err(|fault| fault.to_string())?;
    let mut message = Vec::with_capacity(len);
    let mut decoder = zstd::bulk::Decompressor::new().map_err(|error| error.to_string())?;
    match decoder.decompress_to_buffer(packed, &mut message) {
        Ok(expanded) if expanded == len => Ok(message.into()),
        Ok(expanded) => Err(format!("it expands to {expanded} bytes instead of {len}")),
        Err(error) => Err(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_shrinks_and_expands_and_noise_is_left_alone() {
        let text = "{\"status\":\"open\"}".repeat(1_000);
        let frame = compress(text.as_bytes()).unwrap();
        assert!(frame.len() < text.len() / 10);
        assert_eq!(expand(&frame).unwrap(), text);
        let mut noise = [0; 10_000];
        blake3::Hasher::new().finalize_xof().fill(&mut noise);
        assert_eq!(compress(&noise), None);
    }

    #[test]
    fn a_message_expands_only_to_its_stated_length_and_within_the_limit() {
        let bomb = compress(&vec![0; BULK_FRAME + 1]).unwrap();
        assert!(expand(&bomb).unwrap_err().contains("exceeds the limit"));
        let mut frame = compress(&[0; 5_000]).unwrap().to_vec();
        for len in [0, 4_999, 5_001_u32] {
            frame[..HEAD].copy_from_slice(&len.to_le_bytes());
            assert!(expand(&frame).is_err(), "{len}");
        }
    }

    #[test]
    fn large_messages_are_compressed_only_while_the_link_is_slow() {
        let (mut policy, now, fast) = (Policy::default(), Instant::now(), 2 * SLOW_RATE);
        assert!(!policy.wants(now, 1 << 20, fast));
        assert!(policy.wants(now, 32 << 10, fast));
        assert!(policy.wants(now, 1 << 20, SLOW_RATE / 2));
        assert!(policy.wants(now + SLOW_TIME / 2, 1 << 20, fast));
        assert!(!policy.wants(now + SLOW_TIME, 1 << 20, fast));
    }

    #[test]
    fn data_that_does_not_shrink_is_tried_ever_more_rarely() {
        let (mut policy, mut tries) = (Policy::default(), 0);
        for _ in 0..190 {
            if policy.wants(Instant::now(), 32 << 10, 0) {
                policy.note(false);
                tries += 1;
            }
        }
        assert_eq!(tries, 15);
    }
}
