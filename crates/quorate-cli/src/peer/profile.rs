//! The option `--profile`.

use clap::ValueEnum;
use quorate::{GroupProfile, Tuning};

/// The kind of network between the peers.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(crate) enum Profile {
    /// Start with short timeouts, and adapt them to slow links.
    Lan,
    /// Start with long timeouts: fewer heartbeats, slower failover.
    Wan,
}

impl Profile {
    /// Returns the timeouts of the group.
    pub(crate) fn group(self) -> GroupProfile {
        match self {
            Self::Lan => GroupProfile::lan(),
            Self::Wan => GroupProfile::wan(),
        }
    }

    /// Returns the QUIC settings.
    pub(crate) fn tuning(self) -> Tuning {
        match self {
            Self::Lan => Tuning::lan(),
            Self::Wan => Tuning::wan(),
        }
    }
}
