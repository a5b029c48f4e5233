//! What a bad network does to single frames.

use serde::{Deserialize, Serialize};

use crate::util::rng::{DurationRange, Rng};

/// What happens to single frames on living links, in parts of a million.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PacketFaults {
    /// Frames that never arrive.
    pub loss: u32,
    /// Frames that arrive twice.
    pub duplication: u32,
    /// Frames that do not keep their place.
    pub reordering: u32,
    /// How late those that do not keep their place, and second copies, may be.
    pub lateness: DurationRange,
}

impl PacketFaults {
    /// Every frame arrives once and in order.
    pub const FAIR: Self = Self {
        loss: 0,
        duplication: 0,
        reordering: 0,
        lateness: DurationRange { low: 0, high: 0 },
    };

    /// Draws bad weather.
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
