//! Deprecated names of release 0.1.0, kept so that programs written against it still compile.
//!
//! Each inner module holds the aliases of one public module, which re-exports them. An enum or a
//! tuple struct is aliased by `pub use`, because a type alias supports neither `use Enum::*` nor
//! the tuple constructor. The compiler does not warn about the use of such an alias.

pub(crate) mod root {
    #[deprecated(note = "use `ClientResult`")]
    #[doc(hidden)]
    pub use crate::ClientResult as Told;
    #[deprecated(note = "use `Counterexample`")]
    #[doc(hidden)]
    pub type Lapse = crate::Counterexample;
    #[deprecated(note = "use `DurationRange`")]
    #[doc(hidden)]
    pub type Span = crate::DurationRange;
    #[deprecated(note = "use `ExtraGroup`")]
    #[doc(hidden)]
    pub type GroupBeside = crate::ExtraGroup;
    #[deprecated(note = "use `GenOptions`")]
    #[doc(hidden)]
    pub type Drawing = crate::GenOptions;
    #[deprecated(note = "use `ObservedEvent`")]
    #[doc(hidden)]
    pub type Heard = crate::ObservedEvent;
    #[deprecated(note = "use `PacketFaults`")]
    #[doc(hidden)]
    pub type Weather = crate::PacketFaults;
    #[deprecated(note = "use `PermanentFault`")]
    #[doc(hidden)]
    pub type StaysBroken = crate::PermanentFault;
    #[deprecated(note = "use `PermanentFaultKind`")]
    #[doc(hidden)]
    pub use crate::PermanentFaultKind as Ailment;
    #[deprecated(note = "use `Rng`")]
    #[doc(hidden)]
    pub type Dice = crate::Rng;
}

impl crate::World {
    #[deprecated(note = "use `client_result`")]
    #[doc(hidden)]
    pub fn told(&self, operation: usize) -> Option<crate::ClientResult> {
        self.client_result(operation)
    }

    #[deprecated(note = "use `observed_events`")]
    #[doc(hidden)]
    pub fn heard(&self) -> &[crate::ObservedEvent] {
        self.observed_events()
    }
}
