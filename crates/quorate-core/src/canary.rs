//! Canaries: planted bugs that measure how much the simulator can find.
//!
//! A clean simulator run proves little unless the simulator is known to find real bugs. Each canary
//! is a deliberate bug, placed next to the correct code, that the simulator must find within a
//! stated number of seeds. Several re-create published bugs of other systems.
//!
//! Without the feature `canary`, [`Planted`] is empty and every check for a bug is constant false.
//! Only the simulator enables the feature, and only a run that names a bug plants it. The `quorate`
//! binary contains the simulator, but never plants a bug in a real peer.

pub(crate) mod part;
#[cfg(feature = "canary")]
mod stories;

pub(crate) use self::part::PartBug;

#[cfg(feature = "canary")]
use stories::describe;

/// A planted bug that a scenario can name. [`Bug`] also covers newer ones.
///
/// `Canary::story` describes each variant.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash)]
#[allow(missing_docs, reason = "`Canary::story` describes each variant")]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Canary {
    AckBeforeSync,
    VoteBeforeSync,
    TermNotWritten,
    SecondVote,
    VoteByTermAlone,
    FigureEight,
    QuorumOffByOne,
    VisibleQuorum,
    LearnersCount,
    JointAsUnion,
    InstallKeepsConfiguration,
    ConflictKept,
    StaleAppendTruncates,
    CommitPastMatch,
    ReadWithoutRound,
    ReadBeforeOwnEntry,
    DeposedMeansSuperseded,
    UnnamedResent,
    StagedIsAcked,
    CutPastTheMarker,
    ClientTableDropped,
    MixedAnchors,
    FounderBySight,
    FollowedGenesisDropped,
    UsedDissolves,
    DissolvedWhenProposed,
    TombstoneForgotten,
    KeyIsIdentity,
    FailedSyncSwallowed,
    NameNotSynced,
    OneSuperblockCopy,
    DamageIsTornTail,
    LimitedVoteIgnored,
    CopyBelieved,
    UpgradeUnheard,
    RemovedIsSilent,
    AllMustHaveIt,
    PrunedBeforeKept,
    LatestCheckpointTrusted,
    CheckpointBehindItsState,
    ResumedOverAGap,
    BusyGroupFrees,
    UnboundProof,
    ConfigurationCountsLate,
    ChunkUnchecked,
    ChecksumIgnored,
    WindowUnbounded,
    ReplayUnchecked,
    OneOfferTrusted,
    TtlByWallClock,
    TailPruned,
    Openraft1802,
    Openraft1220,
    Openraft1960,
    RaftRs571,
    Etcd20418,
    Cockroach87581,
    RaftSingleServer2015,
    NatsLazyFsync,
}

/// Any bug that can be planted.
///
/// [`Canary`] is exhaustive and cannot gain variants, so newer bugs are listed here.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
#[non_exhaustive]
pub enum Bug {
    /// A bug that a scenario can name.
    Canary(Canary),
    /// A candidate counts a vote that was granted in an earlier term.
    StaleVoteCounted,
    /// A follower that knows no leader accepts a leader of an older term.
    StaleLeaderAccepted,
    /// The leader promotes a removed peer that has returned, without an operator's request.
    RemovedPromoted,
    /// A transaction with several conditions ignores the last one.
    LastConditionSkipped,
    /// An attempt to lock without waiting takes a lock that another lease holds.
    LockStolen,
    /// A fencing token omits the history's epoch, so tokens can fall after a recovery.
    TokenWithoutEpoch,
    /// Each new leader gives every lease a full TTL, so frequent elections keep it alive.
    ElectionRenewsLeases,
    /// A stalled former leader expires leases that were renewed through its successor.
    StaleLeaderExpires,
    /// Time without a quorum counts against leases, although nobody can renew them then.
    ExpiresWithoutQuorum,
    /// The leader of a closed group makes an unlisted peer a member.
    UnlistedJoins,
    /// A member keeps its link to a peer whose revocation it has applied.
    RevokedLinkKept,
    /// A retired secret still admits an unlisted peer.
    RetiredSecretAccepted,
    /// An outcome does not echo its request's fingerprint, so a reused key is acknowledged.
    FingerprintNotEchoed,
    /// A write takes effect although its token was revoked by an earlier entry.
    RevokedTokenWrites,
    /// One token's clients can fill the client table for all tokens.
    NoReserveForOtherTokens,
    /// A queued insert that found its key taken is reported as applied.
    LostInsertApplied,
    /// A learner is promoted although it cannot reach a voter that stays.
    PromotedWithoutLinks,
    /// The choice of voters ignores their zones.
    ZonesIgnored,
    /// A voter is swapped for an equal learner, so a steady group never stops changing.
    SwapWithoutGain,
    /// A parent sends its children entries that are not committed.
    UncommittedRelayed,
    /// A learner is promoted with entries that only its parent has vouched for.
    RelayedLogUnchecked,
    /// An uninvited peer of a group with a name-derived key becomes a parent.
    UntrustedParent,
    /// The leader gives a learner one of its own descendants as its parent.
    ParentCycle,
    /// A stuck member keeps its children in the replication tree.
    StuckParentKept,
    /// A voter is replaced only if it is silent, and not if it is stuck.
    StuckVoterKept,
    /// A stuck voter counts for the failures that the group survives.
    StuckVoterCounted,
    /// A group whose quorum needs a stuck voter claims to be available.
    BlockedWritesHidden,
    /// Peers without a disk get the majority of a durable group.
    MemoryMajority,
    /// A peer that cannot hold the state gets a vote.
    SmallPeerPromoted,
    /// Absent voters keep their votes unless a learner replaces them.
    AbsentVotersKept,
    /// A leader stays however slow it is.
    SlowLeaderKept,
    /// A lone voter that stops gives its vote to any learner, even one without a disk.
    LastVoteToMemory,
    /// The number of peers for the bootstrap lets peers in memory vote for ever.
    ExpectIsConsent,
    /// Durable voters are removed without a successor after less time than a reboot takes.
    ShrinkWithoutWait,
    /// The first of three voters to stop gives up its vote, so both others are needed.
    StopLeavesTwoVoters,
    /// A voter that returns counts as a spare before it has caught up.
    ReturnedVoterCounted,
    /// New voters give one zone the majority of a group that survived the loss of any zone.
    GrowthIgnoresZones,
}

/// The bug that is planted in one peer, if any.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Hash)]
pub struct Planted(#[cfg(feature = "canary")] Option<AnyBug>);

#[cfg(feature = "canary")]
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
enum AnyBug {
    Listed(Bug),
    Part(PartBug),
}

impl Planted {
    /// Returns true if `canary` is planted. Always false without the feature `canary`.
    #[cfg(feature = "canary")]
    pub fn has(self, canary: Canary) -> bool {
        self.has_bug(Bug::Canary(canary))
    }

    /// Returns true if `canary` is planted. Always false without the feature `canary`.
    #[cfg(not(feature = "canary"))]
    pub const fn has(self, _: Canary) -> bool {
        false
    }

    /// Returns true if `bug` is planted. Always false without the feature `canary`.
    #[cfg(feature = "canary")]
    pub fn has_bug(self, bug: Bug) -> bool {
        self.0 == Some(AnyBug::Listed(bug))
    }

    /// Returns true if `bug` is planted. Always false without the feature `canary`.
    #[cfg(not(feature = "canary"))]
    pub const fn has_bug(self, _: Bug) -> bool {
        false
    }

    #[cfg(feature = "canary")]
    pub(crate) fn with_part_bug(bug: PartBug) -> Self {
        Self(Some(AnyBug::Part(bug)))
    }

    #[cfg(feature = "canary")]
    pub(crate) fn has_part_bug(self, bug: PartBug) -> bool {
        self.0 == Some(AnyBug::Part(bug))
    }

    #[cfg(not(feature = "canary"))]
    pub(crate) const fn has_part_bug(self, _: PartBug) -> bool {
        false
    }

    /// Returns true if the planted bug is one that the simulator's own checkers must find.
    pub(crate) fn is_for_checkers(self) -> bool {
        #[cfg(feature = "canary")]
        if let Some(AnyBug::Listed(_)) = self.0 {
            return true;
        }
        false
    }
}

#[cfg(feature = "canary")]
impl From<Option<Canary>> for Planted {
    fn from(canary: Option<Canary>) -> Self {
        Self(canary.map(Bug::Canary).map(AnyBug::Listed))
    }
}

#[cfg(feature = "canary")]
impl From<Bug> for Planted {
    fn from(bug: Bug) -> Self {
        Self(Some(AnyBug::Listed(bug)))
    }
}

#[cfg(feature = "canary")]
impl Bug {
    /// Returns every bug, starting with [`Canary::ALL`].
    pub fn all() -> impl Iterator<Item = Self> {
        let canaries = Canary::ALL.into_iter().map(Self::Canary);
        canaries.chain([
            Self::StaleVoteCounted,
            Self::StaleLeaderAccepted,
            Self::RemovedPromoted,
            Self::LastConditionSkipped,
            Self::LockStolen,
            Self::TokenWithoutEpoch,
            Self::ElectionRenewsLeases,
            Self::StaleLeaderExpires,
            Self::ExpiresWithoutQuorum,
            Self::UnlistedJoins,
            Self::RevokedLinkKept,
            Self::RetiredSecretAccepted,
            Self::FingerprintNotEchoed,
            Self::RevokedTokenWrites,
            Self::NoReserveForOtherTokens,
            Self::LostInsertApplied,
            Self::PromotedWithoutLinks,
            Self::ZonesIgnored,
            Self::SwapWithoutGain,
            Self::UncommittedRelayed,
            Self::RelayedLogUnchecked,
            Self::UntrustedParent,
            Self::ParentCycle,
            Self::StuckParentKept,
            Self::StuckVoterKept,
            Self::StuckVoterCounted,
            Self::BlockedWritesHidden,
            Self::MemoryMajority,
            Self::SmallPeerPromoted,
            Self::AbsentVotersKept,
            Self::SlowLeaderKept,
            Self::LastVoteToMemory,
            Self::ExpectIsConsent,
            Self::ShrinkWithoutWait,
            Self::StopLeavesTwoVoters,
            Self::ReturnedVoterCounted,
            Self::GrowthIgnoresZones,
        ])
    }

    /// Returns the bug called `name`.
    pub fn named(name: &str) -> Option<Self> {
        Self::all().find(|bug| bug.name() == name)
    }

    /// Returns the bug's name, in kebab case.
    pub fn name(self) -> &'static str {
        describe(self).name
    }

    /// Describes the bug in a sentence or two.
    pub fn story(self) -> &'static str {
        describe(self).story
    }

    /// Returns the URL of the original report, if the bug is from another system.
    pub fn link(self) -> Option<&'static str> {
        describe(self).link
    }
}

#[cfg(feature = "canary")]
impl Canary {
    /// Every canary, in declaration order.
    pub const ALL: [Self; 59] = [
        Self::AckBeforeSync,
        Self::VoteBeforeSync,
        Self::TermNotWritten,
        Self::SecondVote,
        Self::VoteByTermAlone,
        Self::FigureEight,
        Self::QuorumOffByOne,
        Self::VisibleQuorum,
        Self::LearnersCount,
        Self::JointAsUnion,
        Self::InstallKeepsConfiguration,
        Self::ConflictKept,
        Self::StaleAppendTruncates,
        Self::CommitPastMatch,
        Self::ReadWithoutRound,
        Self::ReadBeforeOwnEntry,
        Self::DeposedMeansSuperseded,
        Self::UnnamedResent,
        Self::StagedIsAcked,
        Self::CutPastTheMarker,
        Self::ClientTableDropped,
        Self::MixedAnchors,
        Self::FounderBySight,
        Self::FollowedGenesisDropped,
        Self::UsedDissolves,
        Self::DissolvedWhenProposed,
        Self::TombstoneForgotten,
        Self::KeyIsIdentity,
        Self::FailedSyncSwallowed,
        Self::NameNotSynced,
        Self::OneSuperblockCopy,
        Self::DamageIsTornTail,
        Self::LimitedVoteIgnored,
        Self::CopyBelieved,
        Self::UpgradeUnheard,
        Self::RemovedIsSilent,
        Self::AllMustHaveIt,
        Self::PrunedBeforeKept,
        Self::LatestCheckpointTrusted,
        Self::CheckpointBehindItsState,
        Self::ResumedOverAGap,
        Self::BusyGroupFrees,
        Self::UnboundProof,
        Self::ConfigurationCountsLate,
        Self::ChunkUnchecked,
        Self::ChecksumIgnored,
        Self::WindowUnbounded,
        Self::ReplayUnchecked,
        Self::OneOfferTrusted,
        Self::TtlByWallClock,
        Self::TailPruned,
        Self::Openraft1802,
        Self::Openraft1220,
        Self::Openraft1960,
        Self::RaftRs571,
        Self::Etcd20418,
        Self::Cockroach87581,
        Self::RaftSingleServer2015,
        Self::NatsLazyFsync,
    ];

    /// Returns the canary called `name`.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|canary| canary.name() == name)
    }

    /// Returns the canary's name, in kebab case.
    pub fn name(self) -> &'static str {
        Bug::Canary(self).name()
    }

    /// Describes the bug in a sentence or two.
    pub fn story(self) -> &'static str {
        Bug::Canary(self).story()
    }

    /// Returns the URL of the original report, if the bug is from another system.
    pub fn link(self) -> Option<&'static str> {
        Bug::Canary(self).link()
    }
}

/// A canary is serialized as its name.
#[cfg(feature = "canary")]
impl serde::Serialize for Canary {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

#[cfg(feature = "canary")]
impl<'de> serde::Deserialize<'de> for Canary {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let name = <String as serde::Deserialize>::deserialize(deserializer)?;
        let unknown = || serde::de::Error::custom(format!("no planted bug is called {name:?}"));
        Self::named(&name).ok_or_else(unknown)
    }
}

#[cfg(all(test, feature = "canary"))]
mod tests {
    use super::*;

    #[test]
    fn each_has_a_name_of_two_words_and_a_story_of_its_own() {
        for (place, canary) in Canary::ALL.into_iter().enumerate() {
            assert_eq!(canary as usize, place, "{canary:?} is out of order");
            assert_eq!(Canary::named(canary.name()), Some(canary));
        }
        for canary in Bug::all() {
            assert_eq!(Bug::named(canary.name()), Some(canary));
            let words: Vec<&str> = canary.name().split('-').collect();
            assert!(words.len() >= 2, "{canary:?}");
            let plain = |letter: char| letter.is_ascii_lowercase() || letter.is_ascii_digit();
            assert!(
                words
                    .iter()
                    .all(|word| !word.is_empty() && word.chars().all(plain))
            );
            assert!(
                canary.story().trim_end_matches(')').ends_with('.'),
                "{canary:?}"
            );
            assert!(
                canary
                    .link()
                    .is_none_or(|link| link.starts_with("https://"))
            );
        }
        assert_eq!(Canary::named("no-such-bug"), None);
    }
}
