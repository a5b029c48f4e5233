//! Deprecated names of earlier releases, kept so that programs written against them still compile.
//!
//! Each inner module holds the aliases of one public module, which re-exports them. An enum or a
//! tuple struct is aliased by `pub use`, because a type alias supports neither `use Enum::*` nor
//! the tuple constructor. The compiler does not warn about the use of such an alias.

mod entry_points;

pub(crate) mod root {
    #[deprecated(note = "use `Bootstrap`")]
    #[doc(hidden)]
    pub use crate::Bootstrap as Form;
    #[deprecated(note = "use `DivergenceState`")]
    #[doc(hidden)]
    pub use crate::DivergenceState as Doubt;
    #[deprecated(note = "use `HardState`")]
    #[doc(hidden)]
    pub type Ballot = crate::HardState;
    #[deprecated(note = "use `HistoryStatus`")]
    #[doc(hidden)]
    pub use crate::HistoryStatus as Fate;
    #[deprecated(note = "use `LearnerReason`")]
    #[doc(hidden)]
    pub use crate::LearnerReason as WhyLearner;
    #[deprecated(note = "use `SessionCommand`")]
    #[doc(hidden)]
    pub type Named = crate::SessionCommand;
}

pub(crate) mod disk_op {
    #[deprecated(note = "use `HardState`")]
    #[doc(hidden)]
    pub type Ballot = crate::disk_op::HardState;
}

pub(crate) mod entry {
    #[deprecated(note = "use `SessionCommand`")]
    #[doc(hidden)]
    pub type Named = crate::entry::SessionCommand;
}

pub(crate) mod fate {
    #[deprecated(note = "use `HistoryStatus`")]
    #[doc(hidden)]
    pub use crate::fate::HistoryStatus as Fate;
}

pub(crate) mod input {
    #[deprecated(note = "use `Bootstrap`")]
    #[doc(hidden)]
    pub use crate::input::Bootstrap as Form;
}

pub(crate) mod limits {
    #[deprecated(note = "use `ADMIN_REQUESTS`")]
    #[doc(hidden)]
    pub const WISHES: usize = crate::limits::ADMIN_REQUESTS;
    #[deprecated(note = "use `DELEGATED_APPENDS`")]
    #[doc(hidden)]
    pub const REFERRALS: usize = crate::limits::DELEGATED_APPENDS;
    #[deprecated(note = "use `SWARM_PEERS`")]
    #[doc(hidden)]
    pub const FELLOWS: usize = crate::limits::SWARM_PEERS;
}

pub(crate) mod peer {
    #[deprecated(note = "use `LearnerReason`")]
    #[doc(hidden)]
    pub use crate::peer::LearnerReason as WhyLearner;
}

pub(crate) mod sync {
    #[deprecated(note = "use `DivergenceState`")]
    #[doc(hidden)]
    pub use crate::sync::DivergenceState as Doubt;
    #[deprecated(note = "use `SnapshotMeta`")]
    #[doc(hidden)]
    pub type Terms = crate::sync::SnapshotMeta;
}

pub(crate) mod wire {
    #[deprecated(note = "use `BootstrapIntent`")]
    #[doc(hidden)]
    pub use crate::wire::BootstrapIntent as Founding;
    #[deprecated(note = "use `DelegatedAppend`")]
    #[doc(hidden)]
    pub type Referral = crate::wire::DelegatedAppend;
    #[deprecated(note = "use `GroupAnnouncement`")]
    #[doc(hidden)]
    pub type Standing = crate::wire::GroupAnnouncement;
}

impl crate::GroupView<'_> {
    #[deprecated(note = "use `is_log_caught_up`")]
    #[doc(hidden)]
    pub fn is_level(&self) -> bool {
        self.is_log_caught_up()
    }

    #[deprecated(note = "use `leader_transfer`")]
    #[doc(hidden)]
    pub fn handover(&self) -> Option<crate::Member> {
        self.leader_transfer()
    }

    #[deprecated(note = "use `divergence`")]
    #[doc(hidden)]
    pub fn doubt(&self) -> Option<(crate::DivergenceState, crate::Cursor)> {
        self.divergence()
    }

    #[deprecated(note = "use `history_status`")]
    #[doc(hidden)]
    pub fn fate(&self) -> crate::HistoryStatus {
        self.history_status()
    }
}

impl crate::sync::Session {
    #[deprecated(note = "use `snapshot_meta`")]
    #[doc(hidden)]
    pub fn terms(&self) -> Option<crate::sync::SnapshotMeta> {
        self.snapshot_meta()
    }
}
