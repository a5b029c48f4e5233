//! The parameters of the simulated network in one scenario.

use super::packet_faults::PacketFaults;
use crate::util::rng::DurationRange;
use serde::{Deserialize, Serialize};

/// The parameters of the simulated network.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct NetworkPlan {
    /// The one-way latency of a frame.
    pub delay: DurationRange,
    /// The bandwidth between two peers, in bytes per second.
    pub rate: u64,
    /// The idle timeout of a link.
    pub idle: DurationRange,
    /// The time that a failing connection attempt takes.
    pub dial_timeout: DurationRange,
    /// The time until a started peer is discovered by another peer.
    pub discovery: DurationRange,
    /// Background packet faults. A file may call it `packet_faults`.
    #[serde(alias = "packet_faults")]
    pub weather: PacketFaults,
}

impl NetworkPlan {
    /// Returns a fast network without faults.
    pub fn calm() -> Self {
        Self {
            delay: DurationRange::micros(50, 500),
            rate: 100 << 20,
            idle: DurationRange::micros(1_000_000, 2_000_000),
            dial_timeout: DurationRange::micros(100_000, 500_000),
            discovery: DurationRange::micros(1_000, 50_000),
            weather: PacketFaults::FAIR,
        }
    }
}
