//! Deprecated names of release 0.1.0, kept so that programs written against it still compile.
//!
//! Each inner module holds the aliases of one public module, which re-exports them. An enum or a
//! tuple struct is aliased by `pub use`, because a type alias supports neither `use Enum::*` nor
//! the tuple constructor. The compiler does not warn about the use of such an alias.

pub(crate) mod root {
    #[deprecated(note = "use `AdminRequest`")]
    #[doc(hidden)]
    pub type Wish<E, T = ()> = crate::AdminRequest<E, T>;
    #[deprecated(note = "use `Bootstrap`")]
    #[doc(hidden)]
    pub use crate::Bootstrap as Form;
    #[deprecated(note = "use `DivergenceState`")]
    #[doc(hidden)]
    pub use crate::DivergenceState as Doubt;
    #[deprecated(note = "use `IdempotencyKey`")]
    #[doc(hidden)]
    pub type RequestName = crate::IdempotencyKey;
    #[deprecated(note = "use `LearnerReason`")]
    #[doc(hidden)]
    pub use crate::LearnerReason as WhyLearner;
    #[deprecated(note = "use `MemoryNetwork`")]
    #[doc(hidden)]
    pub type Switchboard = crate::MemoryNetwork;
    #[deprecated(note = "use `Stall`")]
    #[doc(hidden)]
    pub type Standstill = crate::Stall;
    #[deprecated(note = "use `StallReason`")]
    #[doc(hidden)]
    pub use crate::StallReason as StandstillCause;
}

pub(crate) mod limits {
    #[deprecated(note = "use `BUFFERED_CHANGES`")]
    #[doc(hidden)]
    pub const REMEMBERED_CHANGES: usize = crate::limits::BUFFERED_CHANGES;
    #[deprecated(note = "use `BUFFERED_CHANGE_BYTES`")]
    #[doc(hidden)]
    pub const REMEMBERED_BYTES: usize = crate::limits::BUFFERED_CHANGE_BYTES;
    #[deprecated(note = "use `CHECKPOINT_JOBS`")]
    #[doc(hidden)]
    pub const KEEPER_JOBS: usize = crate::limits::CHECKPOINT_JOBS;
    #[deprecated(note = "use `CHECKPOINT_RESULTS`")]
    #[doc(hidden)]
    pub const KEPT: usize = crate::limits::CHECKPOINT_RESULTS;
    #[deprecated(note = "use `MAILBOX_BYTES`")]
    #[doc(hidden)]
    pub const DOOR_BYTES: usize = crate::limits::MAILBOX_BYTES;
    #[deprecated(note = "use `MAILBOX_REQUESTS`")]
    #[doc(hidden)]
    pub const DOOR_REQUESTS: usize = crate::limits::MAILBOX_REQUESTS;
    #[deprecated(note = "use `SUBMITTED_COMMANDS`")]
    #[doc(hidden)]
    pub const FED_COMMANDS: usize = crate::limits::SUBMITTED_COMMANDS;
    #[deprecated(note = "use `VOTERS`")]
    #[doc(hidden)]
    pub use crate::limits::VOTERS as FOUNDERS;
}

pub(crate) mod prelude {
    #[deprecated(note = "use `Bootstrap`")]
    #[doc(hidden)]
    pub use crate::prelude::Bootstrap as Form;
    #[deprecated(note = "use `IdempotencyKey`")]
    #[doc(hidden)]
    pub use crate::prelude::IdempotencyKey as RequestName;
}

pub(crate) mod rendezvous {
    #[deprecated(note = "use `BootstrapGuard`")]
    #[doc(hidden)]
    pub type Reminder = crate::rendezvous::BootstrapGuard;
    #[deprecated(note = "use `PeerRecord`")]
    #[doc(hidden)]
    pub type Card = crate::rendezvous::PeerRecord;
}

impl<M> crate::GroupBuilder<M> {
    #[deprecated(note = "use `bootstrap`")]
    #[doc(hidden)]
    pub fn form(self, form: crate::Bootstrap) -> Self {
        self.bootstrap(form)
    }

    #[deprecated(note = "use `log_retention`")]
    #[doc(hidden)]
    pub fn reserve(self, entries: u64, bytes: u64) -> Self {
        self.log_retention(entries, bytes)
    }
}

impl crate::NetworkBuilder {
    #[deprecated(note = "use `in_process`")]
    #[doc(hidden)]
    pub fn within(self, network: &crate::MemoryNetwork) -> Self {
        self.in_process(network)
    }

    #[deprecated(note = "use `add_peer`")]
    #[doc(hidden)]
    pub fn know(self, peer: crate::PeerId, addresses: Vec<crate::Address>) -> Self {
        self.add_peer(peer, addresses)
    }
}

impl<I, O> crate::Write<I, O> {
    #[deprecated(note = "use `idempotency_key`")]
    #[doc(hidden)]
    pub fn named(self, key: crate::IdempotencyKey) -> Self {
        self.idempotency_key(key)
    }
}

impl crate::GroupStatus {
    #[deprecated(note = "use `stall`")]
    #[doc(hidden)]
    pub fn standstill(&self) -> Option<crate::Stall> {
        self.stall()
    }
}

use crate::{Group, StateMachine, WriteError};

impl<M: StateMachine> Group<M> {
    #[deprecated(note = "use `submit`")]
    #[doc(hidden)]
    pub fn feed(
        &self,
        command: M::Command,
    ) -> impl Future<Output = Result<(), WriteError<M::Command>>> + Send + use<M> {
        self.submit(command)
    }
}
