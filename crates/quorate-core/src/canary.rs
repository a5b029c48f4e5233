//! Planted bugs, which measure the simulator: it must find each of them.
//!
//! A simulator that finds nothing proves little until one knows what it would have found. A canary
//! is a bug with a story, re-created at the very place where the code does it right: a core that is
//! started with one planted has it, and the simulator must notice within a stated number of seeds.
//! Several are published bugs of other systems, under their own names.
//!
//! Without the feature `canary` none can be planted: [`Planted`] is empty, and each test for it is
//! constantly false, so that a program that uses the library has the code without it. Only the
//! simulator turns the feature on, and only a run that is told to plants one; the binary `quorate`
//! has the simulator in it, and a peer that it starts has nothing planted.

#[cfg(feature = "canary")]
mod stories;

#[cfg(feature = "canary")]
use stories::ABOUT;

/// A bug that can be planted.
///
/// Each variant is documented where it is planted; what it tells is at `Canary::story`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash)]
#[allow(missing_docs, reason = "the stories are below, once")]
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

/// What is planted in one peer: nothing, or one canary.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Hash)]
pub struct Planted(#[cfg(feature = "canary")] Option<Canary>);

impl Planted {
    /// Tells whether this canary is planted; never without the feature `canary`.
    #[cfg(feature = "canary")]
    pub fn has(self, canary: Canary) -> bool {
        self.0 == Some(canary)
    }

    /// Tells whether this canary is planted; never without the feature `canary`.
    #[cfg(not(feature = "canary"))]
    pub const fn has(self, _: Canary) -> bool {
        false
    }
}

#[cfg(feature = "canary")]
impl From<Option<Canary>> for Planted {
    fn from(canary: Option<Canary>) -> Self {
        Self(canary)
    }
}

#[cfg(feature = "canary")]
impl Canary {
    /// All of them, in the order in which they are told.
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

    /// Returns its name.
    pub fn name(self) -> &'static str {
        self.about().0
    }

    /// Returns what goes wrong, in a sentence or two.
    pub fn story(self) -> &'static str {
        self.about().1
    }

    /// Returns where the bug was published, if it was one of another system.
    pub fn link(self) -> Option<&'static str> {
        Some(self.about().2).filter(|link| !link.is_empty())
    }

    fn about(self) -> (&'static str, &'static str, &'static str) {
        let row = ABOUT.iter().find(|row| row.0 == self);
        row.map_or(("", "", ""), |row| (row.1, row.2, row.3))
    }
}

/// A canary is written as its name.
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
