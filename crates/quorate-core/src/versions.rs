//! The versions of a state machine that a binary can run.

use std::{fmt, ops::RangeInclusive};

use serde::{Deserialize, Serialize};

/// The contiguous range of state machine versions that one binary can run.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[serde(try_from = "(u32, u32)", into = "(u32, u32)")]
pub struct Versions {
    first: u32,
    last: u32,
}

impl Versions {
    /// The version at which every group starts.
    pub const BEGINNING: u32 = 1;

    /// The range that contains only version 1.
    pub const ONLY_THE_FIRST: Self = Self {
        first: Self::BEGINNING,
        last: Self::BEGINNING,
    };

    /// Creates a range. Returns `None` if it is empty or starts at 0.
    pub const fn new(range: RangeInclusive<u32>) -> Option<Self> {
        let (first, last) = (*range.start(), *range.end());
        if first <= last && first >= Self::BEGINNING {
            Some(Self { first, last })
        } else {
            None
        }
    }

    /// Returns the lowest version.
    pub const fn first(self) -> u32 {
        self.first
    }

    /// Returns the highest version.
    pub const fn last(self) -> u32 {
        self.last
    }

    /// Returns true if the range contains `version`.
    pub const fn contains(self, version: u32) -> bool {
        self.first <= version && version <= self.last
    }

    /// Returns the intersection of two ranges, or `None` if it is empty.
    pub fn common_with(self, other: Self) -> Option<Self> {
        Self::new(self.first.max(other.first)..=self.last.min(other.last))
    }
}

/// The error for a version range that is empty or starts at 0.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("invalid version range {0}..={1}: it must start at 1 or higher and not be empty")]
pub struct NoVersions(u32, u32);

impl TryFrom<(u32, u32)> for Versions {
    type Error = NoVersions;

    fn try_from((first, last): (u32, u32)) -> Result<Self, NoVersions> {
        Self::new(first..=last).ok_or(NoVersions(first, last))
    }
}

impl From<Versions> for (u32, u32) {
    fn from(versions: Versions) -> Self {
        (versions.first, versions.last)
    }
}

/// Formats the range as `1..=2`.
impl fmt::Display for Versions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}..={}", self.first, self.last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_hold_at_least_one_version_and_none_before_the_first() {
        assert_eq!(Versions::new(0..=1), None);
        assert_eq!(Versions::new(RangeInclusive::new(2, 1)), None);
        let one = Versions::new(1..=2).unwrap();
        let other = Versions::new(2..=3).unwrap();
        assert_eq!(one.common_with(other), Versions::new(2..=2));
        assert_eq!(other.common_with(Versions::ONLY_THE_FIRST), None);
        assert!(one.contains(1) && one.contains(2) && !one.contains(3));
        assert_eq!(one.to_string(), "1..=2");
    }
}
