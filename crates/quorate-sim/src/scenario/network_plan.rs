//! The parameters of the simulated network in one scenario.

use super::packet_faults::PacketFaults;
use crate::util::rng::DurationRange;
use serde::{Deserialize, Serialize};

/// How the network behaves in a run.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NetworkPlan {
    /// How long a frame is under way.
    pub delay: DurationRange,
    /// How many bytes a second the way between two peers carries.
    pub rate: u64,
    /// How long a link that carries nothing lives.
    pub idle: DurationRange,
    /// How long a dial takes to fail.
    pub dial_timeout: DurationRange,
    /// How long until a peer that was started is found by another one.
    pub discovery: DurationRange,
    /// What happens to single frames.
    #[serde(alias = "packet_faults")]
    pub weather: PacketFaults,
}

impl NetworkPlan {
    /// A network in which nothing goes wrong.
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
