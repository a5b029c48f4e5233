//! Machines whose state is no set of items: they keep a structure of their own, in memory.
//!
//! [`StateMachine`] has its state in the group's tree, and snapshots, digests and catch-up come
//! with that. Some states do not fit in there: a graph, an index, an engine that somebody else
//! wrote. [`OpaqueMachine`] keeps such a state as what it is, and says how it is written and read;
//! it *is* a state machine then, and all that there is for those works. What it costs is that each
//! snapshot writes the state out, where a tree shares what has not changed.
//!
//! The state travels as bytes in blocks of the same tree (see `tree/opaque.rs`), so a late peer
//! fetches them from several others at once and verifies each against the digest.
//!
//! *Alternative, rejected:* an own way for such snapshots, with offsets in the place of ranks.
//! Offers, refusals, outlines, checkpoints and their tests would all be there twice.

use std::{io, ops::RangeInclusive};

use serde::{Serialize, de::DeserializeOwned};

use crate::{
    machine::{ApplyContext, View},
    tree::{Opaque, OpaqueKind},
    typed::StateMachine,
};

/// An application's own state machine that keeps its state in a structure of its own.
///
/// As for [`StateMachine`], which it is: `apply` MUST be deterministic and MUST NOT panic, and
/// `self` holds at most what is configured and equal on every peer. Everything a command has
/// changed is in the state.
///
/// ```
/// use std::{collections::BTreeSet, io};
/// use quorate_state::{ApplyContext, OpaqueMachine};
///
/// /// Which numbers were seen.
/// struct Seen;
///
/// impl OpaqueMachine for Seen {
///     type Command = u64;
///     type Outcome = bool;
///     type Query = u64;
///     type Answer = bool;
///     type State = BTreeSet<u64>;
///
///     fn name(&self) -> &str {
///         "example.seen"
///     }
///
///     fn apply(&self, seen: &mut Self::State, _: &ApplyContext<'_>, number: u64) -> bool {
///         seen.insert(number)
///     }
///
///     fn query(&self, seen: &Self::State, number: u64) -> bool {
///         seen.contains(&number)
///     }
///
///     fn write(seen: &Self::State, to: &mut dyn io::Write) -> io::Result<()> {
///         seen.iter().try_for_each(|number| writeln!(to, "{number}"))
///     }
///
///     fn read(from: &mut dyn io::Read) -> io::Result<Self::State> {
///         let text = io::read_to_string(from)?;
///         let numbers = text.lines().map(str::parse);
///         numbers.collect::<Result<_, _>>().map_err(io::Error::other)
///     }
/// }
/// ```
pub trait OpaqueMachine: Send + Sync + 'static {
    /// What can be done; see [`StateMachine::Command`].
    type Command: Serialize + DeserializeOwned + Send + 'static;
    /// What came of it, on every peer alike.
    type Outcome: Serialize + DeserializeOwned + Send + 'static;
    /// What can be asked.
    type Query: Send + 'static;
    /// What is answered.
    type Answer: Send + 'static;
    /// What the machine remembers; a group begins with the default.
    ///
    /// A clone is made for each snapshot and each checkpoint, and for a change while a query or a
    /// handle still has the state, and writes wait for it. So it should be cheap: persistent
    /// structures, or parts behind an [`std::sync::Arc`] that is cloned when it is changed.
    type State: Clone + Default + Send + Sync + 'static;

    /// Whether equal states have equal bytes.
    ///
    /// If they do not (a hash map in the order of its own), each peer's snapshot has a digest of
    /// its own. Then a late peer restores from the leader alone, whose word is all it has, and
    /// nobody can tell a state that has diverged.
    const CANONICAL: bool = true;

    /// Returns the stable name that is part of the group's identity; see [`StateMachine::name`].
    fn name(&self) -> &str;

    /// Returns the versions that this implementation can run; see [`StateMachine::versions`].
    fn versions(&self) -> RangeInclusive<u32> {
        1..=1
    }

    /// Returns the version that brought `command`; see [`StateMachine::since`].
    fn since(&self, command: &Self::Command) -> u32 {
        let _ = command;
        1
    }

    /// Does what `command` says and returns its outcome.
    ///
    /// The context tells the command's place in the log and the version that is in effect.
    fn apply(
        &self,
        state: &mut Self::State,
        cx: &ApplyContext<'_>,
        command: Self::Command,
    ) -> Self::Outcome;

    /// Answers `query` from `state`, changing nothing.
    fn query(&self, state: &Self::State, query: Self::Query) -> Self::Answer;

    /// Writes all of `state`, of any length: to a snapshot or a checkpoint.
    ///
    /// If the bytes are canonical, all programs that run side by side must write the same ones for
    /// one state, or they count as diverged: let a new format begin with a command.
    ///
    /// # Errors
    ///
    /// Those of `to`. A state that cannot be written is in no snapshot: nobody can restore it.
    fn write(state: &Self::State, to: &mut dyn io::Write) -> io::Result<()>;

    /// Reads what [`Self::write`] has written, all of it, by whichever version.
    ///
    /// # Errors
    ///
    /// The bytes are no state. A checkpoint of which that is said is stepped over; a peer to which
    /// it happens with what the others hold takes no part.
    fn read(from: &mut dyn io::Read) -> io::Result<Self::State>;
}

impl<M: OpaqueMachine> StateMachine for M {
    type Command = M::Command;
    type Outcome = M::Outcome;
    type Query = M::Query;
    type Answer = M::Answer;

    const OPAQUE: Option<OpaqueKind> = Some(OpaqueKind {
        begin: begin::<M>,
        read: |from| M::read(from).map(held::<M>),
        canonical: M::CANONICAL,
    });

    fn name(&self) -> &str {
        OpaqueMachine::name(self)
    }

    fn versions(&self) -> RangeInclusive<u32> {
        OpaqueMachine::versions(self)
    }

    fn since(&self, command: &M::Command) -> u32 {
        OpaqueMachine::since(self, command)
    }

    fn apply(&self, cx: &mut ApplyContext<'_>, command: M::Command) -> M::Outcome {
        let mut opaque = cx.take_opaque().unwrap_or_else(begin::<M>);
        let state = opaque.get_mut();
        let state = state.expect("a group's state is of the group's machine");
        let outcome = OpaqueMachine::apply(self, state, cx, command);
        cx.put_opaque(opaque);
        outcome
    }

    fn query(&self, state: View<'_>, query: M::Query) -> M::Answer {
        match state.opaque() {
            Some(state) => OpaqueMachine::query(self, state, query),
            None => OpaqueMachine::query(self, &M::State::default(), query),
        }
    }
}

fn begin<M: OpaqueMachine>() -> Opaque {
    held::<M>(M::State::default())
}

fn held<M: OpaqueMachine>(state: M::State) -> Opaque {
    Opaque::new(state, M::write)
}
