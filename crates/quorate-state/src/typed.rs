//! Typed state machines, which is how applications write them.
//!
//! The log, the wire and the replica treat commands and outcomes as bytes. An application
//! implements [`StateMachine`] with its own types, and [`Typed`] adapts that to a [`Machine`]. The
//! handles encode and decode with this module's functions, so one file defines both directions.
//!
//! ```text
//! command   postcard
//! outcome   0 postcard     the command was applied and this is its outcome
//!           1              the command did not decode; nothing was changed
//!           2              the command was applied; its outcome cannot be encoded
//! ```
//!
//! Queries have no encoding. A query runs on a snapshot in the caller's task, so a slow query does
//! not delay the group, and its answer can have any type.

use std::{fmt, ops::RangeInclusive, sync::Arc};

use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};

use crate::{
    machine::{ApplyContext, Machine, View},
    tree::OpaqueKind,
    value::{ValueError, decode_value, encode_checked, encode_value, encode_value_after},
};

/// An application's state machine, which applies commands and answers queries.
///
/// All its state is in the group's tree, which it accesses through a command's context or a query's
/// view. `self` holds only configuration that is equal on every peer. Snapshots, digests and
/// catch-up therefore need no code from the application. [`crate::Table`] gives typed access to the
/// items.
///
/// Implementations MUST be deterministic: the outcome and the changes depend only on the context
/// and the command, on every platform (no clock, no randomness, no iteration over hash maps). They
/// MUST NOT panic on any command. Report a failure as an outcome instead.
///
/// ```
/// use quorate_state::{ApplyContext, ItemError, StateMachine, Table, View};
/// use serde::{Deserialize, Serialize};
///
/// /// Accounts, between which money is moved but never made.
/// struct Bank;
///
/// const BALANCES: Table<String, u64> = Table::new(1);
///
/// #[derive(Serialize, Deserialize)]
/// struct Transfer { from: String, to: String, amount: u64 }
///
/// #[derive(Serialize, Deserialize, Debug, PartialEq)]
/// enum Refused { Balance(u64), Item(ItemError) }
///
/// impl StateMachine for Bank {
///     type Command = Transfer;
///     type Outcome = Result<(), Refused>;
///     type Query = String;
///     type Answer = Result<u64, ItemError>;
///
///     fn name(&self) -> &str {
///         "example.bank"
///     }
///
///     fn apply(&self, cx: &mut ApplyContext<'_>, transfer: Transfer) -> Result<(), Refused> {
///         let Transfer { from, to, amount } = transfer;
///         let had = self.query(cx.view(), from.clone()).map_err(Refused::Item)?;
///         let left = had.checked_sub(amount).ok_or(Refused::Balance(had))?;
///         // All of it or nothing: an error undoes what was changed.
///         cx.transaction(|cx| {
///             BALANCES.try_insert(cx, &from, &left)?;
///             BALANCES.try_update(cx, &to, |has| has.unwrap_or(0).saturating_add(amount))?;
///             Ok(())
///         })
///         .map_err(Refused::Item)
///     }
///
///     fn query(&self, state: View<'_>, account: String) -> Result<u64, ItemError> {
///         Ok(BALANCES.try_get(state, &account)?.unwrap_or(0))
///     }
/// }
/// ```
pub trait StateMachine: Send + Sync + 'static {
    /// A command that changes the state.
    ///
    /// Every member decodes the commands that any member sends. Avoid recursive types, because a
    /// deeply nested command could overflow the stack.
    type Command: Serialize + DeserializeOwned + Send + 'static;
    /// The result of a command. It must have the same bytes on every peer, so use `BTreeMap` and
    /// never `HashMap`.
    type Outcome: Serialize + DeserializeOwned + Send + 'static;
    /// A read-only request.
    type Query: Send + 'static;
    /// The result of a query.
    type Answer: Send + 'static;

    /// How to create and deserialize the machine's opaque state. Only an [`crate::OpaqueMachine`]
    /// sets this.
    const OPAQUE: Option<OpaqueKind> = None;

    /// Returns the stable name that is part of the group's identity.
    ///
    /// Peers whose machines have different names are in different groups, even with the same key.
    /// Change the name if the meaning of commands changes.
    fn name(&self) -> &str;

    /// Returns the versions of the machine that this implementation can run.
    ///
    /// To change what a command does, add a version. The new program must keep each earlier
    /// version's behaviour, selected by [`ApplyContext::version`], and must read the state that
    /// earlier versions wrote. The group upgrades automatically to the highest version that all its
    /// members support. Every history begins at version 1.
    fn versions(&self) -> RangeInclusive<u32> {
        1..=1
    }

    /// Returns the version that introduced `command`. No peer applies the command until the group
    /// has reached that version.
    ///
    /// During an upgrade, some members cannot decode a new command yet, and the states would
    /// diverge if the others applied it. Such a command fails with [`TypedError::Malformed`].
    fn since(&self, command: &Self::Command) -> u32 {
        let _ = command;
        1
    }

    /// Returns true if `command` is accepted while the state is at the group's size limit.
    ///
    /// The default refuses every command. A machine that runs with a limit must exempt the commands
    /// that remove data, or a full group stays full until the limit is raised. Only the peer that
    /// receives a command asks, so the answer need not be the same on all peers.
    fn is_exempt_from_quota(&self, command: &Self::Command) -> bool {
        let _ = command;
        false
    }

    /// Applies `command` and returns its outcome.
    fn apply(&self, cx: &mut ApplyContext<'_>, command: Self::Command) -> Self::Outcome;

    /// Answers `query` from `state`, changing nothing.
    fn query(&self, state: View<'_>, query: Self::Query) -> Self::Answer;
}

/// Adapts a [`StateMachine`] to the byte-level [`Machine`] trait.
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Typed<M>(pub Arc<M>);

/// Why a command has no outcome of the expected type.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TypedError {
    /// The machine could not read the command, and changed nothing.
    #[error("this state machine cannot decode the command")]
    Malformed,
    /// The command was applied, but its outcome could not be encoded.
    #[error("the outcome cannot be encoded")]
    Unencodable,
    /// The command was applied, but its outcome is of another type.
    #[error("the outcome is of another type: {0}")]
    Foreign(String),
}

const DONE: u8 = 0;
const MALFORMED: u8 = 1;
const UNENCODABLE: u8 = 2;

/// Encodes a command, without the check of [`encode_checked`].
///
/// # Errors
/// The command contains a collection of unknown length.
pub fn encode_command(command: &impl Serialize) -> Result<Bytes, ValueError> {
    Ok(encode_value(command)?.into())
}

/// Decodes the outcome of a command.
///
/// # Errors
/// See [`TypedError`].
pub fn decode_outcome<O: DeserializeOwned>(outcome: &[u8]) -> Result<O, TypedError> {
    match outcome.split_first() {
        Some((&DONE, outcome)) => {
            decode_value(outcome).map_err(|error| TypedError::Foreign(error.to_string()))
        }
        Some((&MALFORMED, [])) => Err(TypedError::Malformed),
        Some((&UNENCODABLE, [])) => Err(TypedError::Unencodable),
        _ => Err(TypedError::Foreign(
            "not the outcome of a typed machine".to_owned(),
        )),
    }
}

impl<M: StateMachine> Typed<M> {
    /// Applies a command as [`Machine::apply`] does, and checks that the outcome can be read back.
    ///
    /// This method is for tests and simulations. Peers cannot refuse an outcome, because the
    /// command has already taken effect.
    ///
    /// # Errors
    /// The command was applied, and its outcome fails [`encode_checked`].
    pub fn apply_checked(
        &self,
        cx: &mut ApplyContext<'_>,
        command: &[u8],
    ) -> Result<Bytes, ValueError> {
        Ok(match self.run(cx, command) {
            Some(outcome) => [&[DONE], &encode_checked(&outcome)?[..]].concat().into(),
            None => Bytes::from_static(&[MALFORMED]),
        })
    }

    /// Applies a command; `None` if the machine's current version does not know it.
    fn run(&self, cx: &mut ApplyContext<'_>, command: &[u8]) -> Option<M::Outcome> {
        let command = decode_value(command).ok()?;
        (self.0.since(&command) <= cx.version()).then(|| self.0.apply(cx, command))
    }
}

impl<M: StateMachine> Machine for Typed<M> {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn versions(&self) -> RangeInclusive<u32> {
        self.0.versions()
    }

    fn opaque(&self) -> Option<OpaqueKind> {
        M::OPAQUE
    }

    fn is_exempt_from_quota(&self, command: &[u8]) -> bool {
        decode_value(command).is_ok_and(|command| self.0.is_exempt_from_quota(&command))
    }

    fn apply(&self, cx: &mut ApplyContext<'_>, command: &[u8]) -> Bytes {
        let Some(outcome) = self.run(cx, command) else {
            return Bytes::from_static(&[MALFORMED]);
        };
        if !cx.wants_outcome() {
            return Bytes::new();
        }
        match encode_value_after(&[DONE], &outcome) {
            Ok(outcome) => outcome.into(),
            Err(_) => Bytes::from_static(&[UNENCODABLE]),
        }
    }
}

impl<M> fmt::Debug for Typed<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Typed").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use quorate_core::{Cursor, Index, Term};

    use super::*;
    use crate::{
        Table,
        tree::{Salt, Tree},
    };

    struct Adder;

    /// What the second version has brought.
    const NEW: u64 = 1_000;

    const SUM: Table<(u8, u8), u64> = Table::new(7);

    impl StateMachine for Adder {
        type Command = u64;
        type Outcome = Option<u64>;
        type Query = ();
        type Answer = u64;

        fn name(&self) -> &str {
            "adder"
        }

        fn versions(&self) -> RangeInclusive<u32> {
            1..=2
        }

        fn since(&self, more: &u64) -> u32 {
            if *more == NEW { 2 } else { 1 }
        }

        fn apply(&self, cx: &mut ApplyContext<'_>, more: u64) -> Option<u64> {
            let sum = self.query(cx.view(), ()).checked_add(more)?;
            SUM.try_insert(cx, &(0, 0), &sum).ok()?;
            Some(sum)
        }

        fn query(&self, state: View<'_>, (): ()) -> u64 {
            SUM.try_get(state, &(0, 0)).unwrap().unwrap_or(0)
        }
    }

    fn apply(tree: &mut Tree, command: &[u8]) -> Bytes {
        apply_at(1, tree, command)
    }

    fn apply_at(version: u32, tree: &mut Tree, command: &[u8]) -> Bytes {
        let mut cx = ApplyContext::new(tree, Cursor::new(Term(2), Index(2)), version, None);
        Typed(Arc::new(Adder)).apply(&mut cx, command)
    }

    #[test]
    fn typed_commands_have_typed_outcomes() {
        let mut tree = Tree::new(Salt([3; 32]));
        for (more, outcome) in [(5, Some(5)), (u64::MAX, None), (2, Some(7))] {
            let answer = apply(&mut tree, &encode_command(&more).unwrap());
            assert_eq!(decode_outcome::<Option<u64>>(&answer), Ok(outcome));
        }
        assert_eq!(Adder.query(View::new(&tree), ()), 7);
    }

    #[test]
    fn a_new_command_changes_nothing_before_the_group_is_at_its_version() {
        let mut tree = Tree::new(Salt([3; 32]));
        let command = encode_command(&NEW).unwrap();
        let early = apply_at(1, &mut tree, &command);
        assert_eq!(
            decode_outcome::<Option<u64>>(&early),
            Err(TypedError::Malformed)
        );
        assert!(tree.is_empty());
        let answer = apply_at(2, &mut tree, &command);
        assert_eq!(decode_outcome::<Option<u64>>(&answer), Ok(Some(NEW)));
    }

    #[test]
    fn an_outcome_of_another_type_is_an_error() {
        let mut tree = Tree::new(Salt([3; 32]));
        let answer = apply(&mut tree, &encode_command(&300_u64).unwrap());
        let foreign = decode_outcome::<Option<bool>>(&answer);
        assert!(matches!(foreign, Err(TypedError::Foreign(_))));
        assert!(matches!(
            decode_outcome::<()>(&[]),
            Err(TypedError::Foreign(_))
        ));
        assert_eq!(
            decode_outcome::<()>(&[UNENCODABLE]),
            Err(TypedError::Unencodable)
        );
    }

    proptest! {
        #[test]
        fn any_bytes_are_a_command_or_change_nothing(
            bytes in prop::collection::vec(any::<u8>(), 0..12)
        ) {
            let mut tree = Tree::new(Salt([3; 32]));
            let answer = apply(&mut tree, &bytes);
            match decode_value::<u64>(&bytes) {
                Ok(more) => prop_assert_eq!(decode_outcome(&answer), Ok(Some(more))),
                Err(_) => {
                    let refused = decode_outcome::<Option<u64>>(&answer);
                    prop_assert_eq!(refused, Err(TypedError::Malformed));
                    prop_assert!(tree.is_empty());
                }
            }
        }
    }
}
