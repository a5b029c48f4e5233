//! Scenarios for planted bugs, each drawn from the family that exposes the bug.

use super::families::{AnyFamily, Family};
use crate::scenario::Scenario;
use quorate_core::{Bug, Canary};

impl AnyFamily {
    /// Returns the family that exposes `bug`.
    pub fn exposing(bug: Bug) -> Self {
        match bug {
            Bug::Canary(canary) => Self::Family(family_of(canary)),
            Bug::StaleVoteCounted | Bug::StaleLeaderAccepted => Self::LateTerms,
            Bug::RemovedPromoted => Self::RemoveMembers,
            Bug::TokenWithoutEpoch => Self::Recovery,
            Bug::ElectionRenewsLeases | Bug::StaleLeaderExpires | Bug::ExpiresWithoutQuorum => {
                Self::Leases
            }
            Bug::UnlistedJoins | Bug::RevokedLinkKept | Bug::RetiredSecretAccepted => Self::Access,
            Bug::FingerprintNotEchoed
            | Bug::RevokedTokenWrites
            | Bug::NoReserveForOtherTokens
            | Bug::LostInsertApplied => Self::Tokens,
            Bug::PromotedWithoutLinks => Self::PartialConnectivity,
            Bug::ZonesIgnored | Bug::SwapWithoutGain => Self::ZoneOutages,
            Bug::UncommittedRelayed
            | Bug::RelayedLogUnchecked
            | Bug::UntrustedParent
            | Bug::ParentCycle => Self::DyingParents,
            Bug::StuckParentKept
            | Bug::StuckVoterKept
            | Bug::StuckVoterCounted
            | Bug::BlockedWritesHidden => Self::LastingFaults,
            Bug::MemoryMajority | Bug::SmallPeerPromoted | Bug::AbsentVotersKept => Self::Visitors,
            Bug::SlowLeaderKept => Self::SlowLeaders,
            Bug::LastVoteToMemory
            | Bug::ExpectIsConsent
            | Bug::ShrinkWithoutWait
            | Bug::StopLeavesTwoVoters
            | Bug::ReturnedVoterCounted
            | Bug::GrowthIgnoresZones => Self::MixedMachines,
            _ => Self::Family(Family::General),
        }
    }
}

/// Returns the family that exposes `canary`.
pub fn family_of(canary: Canary) -> Family {
    match canary {
        Canary::RaftRs571 => Family::Rejoin,
        Canary::Etcd20418 => Family::PauseReads,
        Canary::RaftSingleServer2015 => Family::Churn,
        Canary::RemovedIsSilent => Family::OneSeat,
        Canary::Cockroach87581 | Canary::MixedAnchors => Family::Lagging,
        Canary::Openraft1960 => Family::LossyDisk,
        Canary::UsedDissolves => Family::Meeting,
        Canary::ReplayUnchecked => Family::Replaying,
        _ => Family::General,
    }
}

/// Draws the scenario of `seed` for a canary, with the canary planted in every peer.
pub fn planted(canary: Canary, family: Family, seed: u64, size: (usize, u64)) -> Scenario {
    Scenario {
        bug: Some(canary),
        ..family.draw(seed, size.0, size.1)
    }
}
