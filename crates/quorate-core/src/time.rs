//! Monotonic and wall-clock time, which the driver passes to the core as inputs.
//!
//! [`Time`] is monotonic, and the driver chooses its origin. All timers, deadlines and TTLs use it,
//! and it is never sent to another peer. [`Wall`] is used for display and by the client table,
//! which sums the intervals between one leader's timestamps. The wall clocks of two peers are never
//! compared.

use std::{fmt, time::Duration};

use serde::{Deserialize, Serialize};

/// A point of one peer's monotonic clock, in nanoseconds since its driver's origin.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Time(pub u64);

impl Time {
    /// The latest possible time, which means "no deadline".
    pub const NEVER: Self = Self(u64::MAX);

    /// Returns the point `by` later, or [`Time::NEVER`].
    #[must_use]
    pub fn after(self, by: Duration) -> Self {
        Self(
            self.0
                .saturating_add(u64::try_from(by.as_nanos()).unwrap_or(u64::MAX)),
        )
    }

    /// Returns the time elapsed since `earlier`, or zero if `earlier` is in the future.
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

impl fmt::Debug for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}.{:06}s",
            self.0 / 1_000_000_000,
            self.0 % 1_000_000_000 / 1_000
        )
    }
}

/// A wall-clock time in milliseconds since the Unix epoch, as a driver's clock shows it.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug, Serialize, Deserialize,
)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Wall(pub u64);

/// The driver's clock readings at a step.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Now {
    /// The monotonic clock; never goes back.
    pub time: Time,
    /// The wall clock; may jump, and decides nothing but when idle clients expire.
    pub wall: Wall,
}
