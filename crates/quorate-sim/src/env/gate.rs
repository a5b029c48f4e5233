//! The gate that holds back a link's data lanes until the other side is authenticated.
//!
//! Lanes are independent, so entries can overtake the handshake that they depend on. A driver
//! therefore reads only the control lane until the core reports the link as authenticated, and the
//! transport buffers the other lanes. A frame on a live link is never lost for arriving early.

use bytes::Bytes;
use quorate_core::Lane;

/// The gate at one end of a link, which buffers early frames in order.
///
/// The core closes a link that does not authenticate in time, which bounds the buffer.
#[derive(Debug, Default)]
pub(crate) struct Gate {
    open: bool,
    early: Vec<(Lane, Bytes)>,
}

impl Gate {
    /// Returns the frame if it may be delivered now, and otherwise buffers it.
    pub(crate) fn pass(&mut self, lane: Lane, frame: Bytes) -> Option<Bytes> {
        if self.open || lane == Lane::Control {
            return Some(frame);
        }
        self.early.push((lane, frame));
        None
    }

    /// Opens the gate, and returns the buffered frames.
    pub(crate) fn open(&mut self) -> Vec<(Lane, Bytes)> {
        self.open = true;
        std::mem::take(&mut self.early)
    }
}
