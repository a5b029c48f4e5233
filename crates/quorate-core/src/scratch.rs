//! Buffers that are reused between steps, to avoid allocations.
//!
//! The buffers are empty between steps. They are not part of a peer's state, so `Hash` and `Clone`
//! ignore them.

use std::hash::{Hash, Hasher};

use crate::wire::Control;

/// The reusable buffers of one peer.
#[derive(Debug, Default)]
pub(crate) struct Scratch {
    /// The encoding buffer.
    pub(crate) bytes: Vec<u8>,
    /// The messages of one frame.
    pub(crate) messages: Vec<Control>,
}

/// The largest encoding buffer that is kept: enough for a batch of small commands. For large
/// commands, the allocation is a minor cost.
const KEPT: usize = 64 << 10;

impl Scratch {
    /// Takes the empty encoding buffer. Return it with [`Scratch::give_bytes`].
    pub(crate) fn take_bytes(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.bytes)
    }

    /// Stores the encoding buffer for reuse, unless it has grown too large.
    pub(crate) fn give_bytes(&mut self, mut bytes: Vec<u8>) {
        if bytes.capacity() <= KEPT {
            bytes.clear();
            self.bytes = bytes;
        }
    }
}

impl Clone for Scratch {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl Hash for Scratch {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}
