//! Packet faults: loss, duplication and reordering of single frames.

use serde::{Deserialize, Serialize};

use crate::util::rng::{DurationRange, Rng};

/// Faults of single frames on open links. Probabilities are in parts per million.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct PacketFaults {
    /// The probability that a frame is lost.
    pub loss: u32,
    /// The probability that a frame arrives twice.
    pub duplication: u32,
    /// The probability that a frame is delayed past later frames.
    pub reordering: u32,
    /// The delay of reordered frames and of duplicates.
    pub lateness: DurationRange,
}

impl PacketFaults {
    /// No faults: every frame arrives once and in order.
    pub const FAIR: Self = Self {
        loss: 0,
        duplication: 0,
        reordering: 0,
        lateness: DurationRange { low: 0, high: 0 },
    };

    /// Draws random probabilities.
    pub(crate) fn draw(rng: &mut Rng) -> Self {
        let mut part = |most| {
            if rng.coin() {
                rng.scaled(500, most) as u32
            } else {
                0
            }
        };
        Self {
            loss: part(300_000),
            duplication: part(300_000),
            reordering: part(500_000),
            lateness: DurationRange::micros(100, rng.scaled(1_000, 2_000_000)),
        }
    }
}
