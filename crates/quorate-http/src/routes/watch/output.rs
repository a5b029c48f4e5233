//! The buffer between a watch and its connection.

use std::{collections::VecDeque, mem};

use bytes::Bytes;

use crate::base::limits::SHARED_CHUNK_BYTES;

/// Bytes that wait to be sent. Small parts are joined into one chunk, and large ones stay shared.
#[derive(Default)]
pub(super) struct Output {
    /// Chunks that count for the backlog.
    pub(super) ready: VecDeque<Bytes>,
    /// The chunks after those.
    pub(super) sealed: Vec<Bytes>,
    /// The small parts after the last sealed chunk.
    joined: Vec<u8>,
}

impl Output {
    pub(super) fn push(&mut self, part: Bytes) {
        if part.len() < SHARED_CHUNK_BYTES {
            self.joined.extend_from_slice(&part);
            return;
        }
        self.seal();
        self.sealed.push(part);
    }

    pub(super) fn seal(&mut self) {
        if !self.joined.is_empty() {
            let joined = mem::take(&mut self.joined).into_boxed_slice();
            self.sealed.push(joined.into());
        }
    }
}
