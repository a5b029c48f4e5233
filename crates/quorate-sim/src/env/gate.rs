//! The gate that holds back a link's data lanes until the other side is authenticated.
//!
//! Lanes do not wait for each other, so that entries may overtake the greeting they depend on. A
//! driver reads a link's control lane alone until the core calls the link authenticated, and the
//! transport keeps the rest meanwhile: nothing that was sent on a living link is lost for having
//! been fast.

use bytes::Bytes;
use quorate_core::Lane;

/// One end's gate: what came too early waits behind it, in order.
///
/// The core ends links that prove nothing in time, which bounds what waits.
#[derive(Debug, Default)]
pub(crate) struct Gate {
    open: bool,
    early: Vec<(Lane, Bytes)>,
}

impl Gate {
    /// Returns a frame that may pass now, and keeps any other.
    pub(crate) fn pass(&mut self, lane: Lane, frame: Bytes) -> Option<Bytes> {
        if self.open || lane == Lane::Control {
            return Some(frame);
        }
        self.early.push((lane, frame));
        None
    }

    /// Lets everything pass from now on; returns what waited.
    pub(crate) fn open(&mut self) -> Vec<(Lane, Bytes)> {
        self.open = true;
        std::mem::take(&mut self.early)
    }
}
