//! State machines whose state is their own in-memory structure instead of items in the tree.
//!
//! A [`StateMachine`] keeps its state in the group's tree, which provides snapshots, digests and
//! catch-up. Some states do not fit a tree: a graph, an index, or a third-party engine. An
//! [`OpaqueMachine`] keeps such a state in its native form, and defines how to serialize it. Every
//! `OpaqueMachine` is also a `StateMachine`, so all features work with it. The cost is that each
//! snapshot serializes the whole state, whereas a tree shares its unchanged nodes.
//!
//! The serialized state is stored as blocks in the same tree (see `tree/opaque.rs`), so a lagging
//! peer fetches them from several peers at once and verifies each against the digest.
//!
//! Rejected alternative: a separate transfer protocol for such snapshots, with offsets instead of
//! ranks. It would duplicate offers, refusals, outlines, checkpoints and their tests.

use std::{io, ops::RangeInclusive};

use serde::{Serialize, de::DeserializeOwned};

use crate::{
    machine::{ApplyContext, View},
    tree::{Opaque, OpaqueKind},
    typed::StateMachine,
};

/// An application's state machine that keeps its state in its own data structure.
///
/// The rules of [`StateMachine`] apply: `apply` MUST be deterministic and MUST NOT panic, and
/// `self` holds only configuration that is equal on every peer. Everything that a command changes
/// must be in the state.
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
    /// A command that changes the state; see [`StateMachine::Command`].
    type Command: Serialize + DeserializeOwned + Send + 'static;
    /// The result of a command. It must be the same on every peer.
    type Outcome: Serialize + DeserializeOwned + Send + 'static;
    /// A read-only request.
    type Query: Send + 'static;
    /// The result of a query.
    type Answer: Send + 'static;
    /// The machine's state. A new group starts with the default value.
    ///
    /// The state is cloned for each snapshot and checkpoint, and for a write while a query or a
    /// handle still holds it. Writes wait for the clone, so it should be cheap. Use persistent data
    /// structures, or put large parts behind an [`std::sync::Arc`] with copy-on-write.
    type State: Clone + Default + Send + Sync + 'static;

    /// Whether equal states always serialize to equal bytes.
    ///
    /// If they do not (a hash map in iteration order, for example), each peer's snapshot has a
    /// different digest. A lagging peer then restores from the leader alone and must trust it, and
    /// divergence cannot be detected.
    const CANONICAL: bool = true;

    /// Returns the stable name that is part of the group's identity; see [`StateMachine::name`].
    fn name(&self) -> &str;

    /// Returns the versions that this implementation can run; see [`StateMachine::versions`].
    fn versions(&self) -> RangeInclusive<u32> {
        1..=1
    }

    /// Returns the version that introduced `command`; see [`StateMachine::since`].
    fn since(&self, command: &Self::Command) -> u32 {
        let _ = command;
        1
    }

    /// Applies `command` and returns its outcome.
    ///
    /// The context gives the command's position in the log and the machine version in effect.
    fn apply(
        &self,
        state: &mut Self::State,
        cx: &ApplyContext<'_>,
        command: Self::Command,
    ) -> Self::Outcome;

    /// Answers `query` from `state`, changing nothing.
    fn query(&self, state: &Self::State, query: Self::Query) -> Self::Answer;

    /// Serializes the whole `state` for a snapshot or a checkpoint. There is no size limit.
    ///
    /// If the bytes are canonical, all program versions that run together must write the same bytes
    /// for the same state, or they count as diverged. Switch to a new format with a command.
    ///
    /// # Errors
    ///
    /// The errors of `to`. If the state cannot be serialized, there is no snapshot to restore from.
    fn write(state: &Self::State, to: &mut dyn io::Write) -> io::Result<()>;

    /// Deserializes the output of [`Self::write`], from any version. It must consume all the bytes.
    ///
    /// # Errors
    ///
    /// The bytes are not a valid state. A checkpoint that fails to deserialize is skipped. A peer
    /// that cannot deserialize the other peers' snapshot cannot take part in the group.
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
