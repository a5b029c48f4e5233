//! Items that only Quorate's other crates use. This module has no stable API.

pub use crate::memory::simulated_network;
