//! Reads a file that may have unreadable sectors.
//!
//! A bad sector permanently fails every read that touches it. Treating that as an error of the
//! whole file would keep a peer down, although it has lost no more than with flipped bits. So a
//! failed read is split into smaller reads, and the smallest are retried. A part that still fails
//! is filled with *blots*: filler bytes that cannot pass for the written data. Recovery treats them
//! like any other bad bytes. Before the seal they are damage, which is reported and fetched again
//! from other peers. After the seal they are a torn tail, because a power loss during a write can
//! leave a sector unreadable.
//!
//! If no part of a file can be read, the read fails. The device is then probably missing or not
//! ready, and the data may be intact.

use std::collections::VecDeque;

use bytes::Bytes;

use crate::{file::FileError, limits};

/// The sizes into which a failed read is split, first the larger and then the smaller.
///
/// Sectors have 512 or 4096 bytes. A failing read can take seconds, so there are few steps.
const PARTS: [u64; 2] = [64 << 10, 4 << 10];

/// How many times a part of the smallest size is read before it counts as lost.
const TRIES: u32 = 3;

/// After this many failed reads without any success, the file counts as unreadable.
const HOPELESS: u32 = 32;

/// The filler for unreadable parts. It is not zero, because zeros look like preallocated space.
const BLOT: u8 = 0xff;

/// A read of one file that salvages as much as the device returns.
#[derive(Debug)]
pub struct Reading {
    length: u64,
    /// The parts still to read, in order. Smaller parts come after all larger ones.
    left: VecDeque<Part>,
    /// The file's content, if a single read succeeded.
    whole: Option<Bytes>,
    /// Otherwise, the content assembled from parts. Empty until one part has been read.
    patched: Vec<u8>,
    /// The number of failed reads, including retries.
    failures: u32,
    /// Whether any part was given up as unreadable.
    blots: bool,
}

/// A part of a file.
#[derive(Clone, Copy, Debug)]
struct Part {
    offset: u64,
    length: u64,
    /// Whether this is a piece of a split read, and not the whole file.
    in_parts: bool,
    /// How many reads of this part have failed.
    failed: u32,
}

impl Reading {
    /// Begins to read a file of `length` bytes.
    pub fn new(length: u64) -> Self {
        let whole = Part {
            offset: 0,
            length,
            in_parts: false,
            failed: 0,
        };
        Self {
            length,
            left: VecDeque::from([whole]),
            whole: None,
            patched: Vec::new(),
            failures: 0,
            blots: false,
        }
    }

    /// Returns the offset and length of the next read, or `None` when the file is done.
    pub fn wanted(&self) -> Option<(u64, u64)> {
        self.left.front().map(|part| (part.offset, part.length))
    }

    /// Handles the result of the read that [`Self::wanted`] named. Cost: copies a partial read.
    ///
    /// # Errors
    /// Fails if the error is not confined to single sectors: no part of the file can be read, at
    /// least for now.
    pub fn take(&mut self, read: Result<Bytes, FileError>) -> Result<(), FileError> {
        let Some(part) = self.left.pop_front() else {
            return Ok(());
        };
        match read {
            Ok(bytes) if !part.in_parts => self.whole = Some(bytes),
            Ok(bytes) => self.put(part.offset, &bytes),
            Err(FileError::Device) if self.length <= limits::LONGEST_SEGMENT => self.failed(part),
            Err(error) => return Err(error),
        }
        let over = self.left.is_empty() || self.failures >= HOPELESS;
        // A file of one sector is never split. It may have lost just that sector, so it is no
        // error.
        if part.in_parts && over && self.patched.is_empty() {
            return Err(FileError::Device);
        }
        Ok(())
    }

    /// Returns true if some parts were unreadable. The device may return them on a later attempt.
    pub fn has_blots(&self) -> bool {
        self.blots
    }

    /// Returns the content, with filler bytes in place of unreadable parts.
    pub fn finish(mut self) -> Bytes {
        self.whole.take().unwrap_or_else(|| {
            self.put(0, &[]);
            self.patched.into()
        })
    }

    fn put(&mut self, offset: u64, bytes: &[u8]) {
        // The cast is safe, because only files up to `LONGEST_SEGMENT` are read in parts.
        self.patched.resize(self.length as usize, BLOT);
        let from = offset as usize;
        if let Some(place) = self.patched.get_mut(from..from + bytes.len()) {
            place.copy_from_slice(bytes);
        }
    }

    /// Queues a failed part again: split into smaller parts, or as a retry if it is the smallest.
    fn failed(&mut self, part: Part) {
        self.failures += 1;
        let Some(length) = PARTS.into_iter().find(|length| *length < part.length) else {
            let failed = part.failed + 1;
            let again = (failed < TRIES).then_some(Part { failed, ..part });
            self.blots |= again.is_none();
            return self.left.extend(again);
        };
        let end = part.offset + part.length;
        let offsets = (part.offset..end).step_by(length as usize);
        self.left.extend(offsets.map(|offset| Part {
            offset,
            length: length.min(end - offset),
            in_parts: true,
            failed: 0,
        }));
    }
}
