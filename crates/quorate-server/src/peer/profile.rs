//! The options `--profile` and `--congestion-control`.

use clap::ValueEnum;
use quorate::{GroupProfile, Tuning, presets::CongestionControl};

/// The kind of network between the peers.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum Profile {
    /// Start with short timeouts, and adapt them to slow links.
    Lan,
    /// Start with long timeouts: fewer heartbeats, slower failover.
    Wan,
}

/// A congestion controller.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(crate) enum Controller {
    /// Like cubic, but ignore a lost packet unless the link shows congestion.
    LossTolerant,
    /// Share a link evenly with TCP, and slow down at every lost packet.
    Cubic,
    /// Follow the measured rate, for links that lose packets at random.
    Bbr,
}

impl From<Controller> for CongestionControl {
    fn from(controller: Controller) -> Self {
        match controller {
            Controller::LossTolerant => Self::LossTolerant,
            Controller::Cubic => Self::Cubic,
            Controller::Bbr => Self::Bbr,
        }
    }
}

impl Profile {
    /// Returns the timeouts of the group.
    pub fn group(self) -> GroupProfile {
        match self {
            Self::Lan => GroupProfile::lan(),
            Self::Wan => GroupProfile::wan(),
        }
    }

    /// Returns the QUIC settings.
    pub fn tuning(self) -> Tuning {
        match self {
            Self::Lan => Tuning::lan(),
            Self::Wan => Tuning::wan(),
        }
    }
}
