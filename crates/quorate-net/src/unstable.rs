//! Items that only Quorate's other crates use. This module has no stable API.

use crate::Transport;
pub use crate::crash_detection::{CrashDetector, CrashPorts};
pub use crate::fixed_address::{fixed_address, lost_address};
#[cfg(feature = "mdns")]
pub use crate::lan::name::{LanName, NameState};
pub use crate::memory::simulated_network;

/// Reports whether every group of this peer has a leader. A dial then makes only one attempt.
pub fn set_has_leaders(transport: &Transport, has_leaders: bool) {
    transport.set_has_leaders(has_leaders);
}
