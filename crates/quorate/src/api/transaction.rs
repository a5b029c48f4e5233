//! [`Transaction`]: compare, then, else, across the collections of a group.
//!
//! A transaction has no operations of its own. It takes the [`Write`]s of the collection handles
//! apart and joins their commands, so every write can be part of one and keeps its typed outcome.

pub(crate) mod condition;
pub(crate) mod operations;
pub(crate) mod optimistic;
pub(crate) mod reservation;
pub(crate) mod retry;

use std::fmt;

use bytes::Bytes;
use quorate_state::collections::{Command, OpOutcome, Outcome, Refusal};

use self::{
    condition::Condition,
    operations::{Commands, Operations},
};
use super::{
    collection::handle::Handle,
    group::Group,
    write::{Decoder, Rejected, Undecoded, Write},
};
use crate::limits::TRANSACTION_OPERATIONS;

/// Conditions and two branches of operations, of which one is applied atomically. Created by
/// [`Group::transaction`].
///
/// If all conditions hold, the `then` branch is applied, and otherwise the `otherwise` branch. If
/// an operation is refused, the whole transaction is refused and changes nothing.
///
/// ```no_run
/// # use quorate::prelude::*;
/// # async fn sell(group: Group) -> Result<(), Box<dyn std::error::Error>> {
/// let stock = group.map::<String, u64>("stock");
/// let orders = group.list::<String>("orders");
/// let sale = group
///     .transaction()
///     .when(stock.value_is("apple", &7))
///     .then((stock.insert("apple".into(), 6), orders.push_back("apple".into())))
///     .otherwise(stock.fetch("apple"));
/// match sale.commit().await?.outcome {
///     Branch::Then((_, orders)) => println!("sold; {orders} orders are open"),
///     Branch::Otherwise(entry) => println!("the stock has changed to {entry:?}"),
/// }
/// # Ok(())
/// # }
/// ```
#[must_use = "a transaction does nothing unless it is committed"]
pub struct Transaction<T = (), E = ()> {
    handle: Handle,
    conditions: Vec<Condition>,
    then: T,
    otherwise: E,
}

/// The branch of a [`Transaction`] that was applied, with the outcomes of its operations.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Branch<T, E = ()> {
    /// All conditions held.
    Then(T),
    /// A condition did not hold.
    Otherwise(E),
}

impl<T, E> Branch<T, E> {
    /// Returns true if all conditions held.
    pub fn succeeded(&self) -> bool {
        matches!(self, Self::Then(_))
    }
}

impl Group {
    /// Starts a [`Transaction`] without conditions or operations. Does no I/O.
    pub fn transaction(&self) -> Transaction {
        Transaction {
            handle: Handle::new(self, ""),
            conditions: Vec::new(),
            then: (),
            otherwise: (),
        }
    }

    /// Applies all `operations` in order at one cursor, or none of them: a [`Transaction`] without
    /// conditions. Cost and errors are those of [`Transaction::commit`].
    pub fn atomically<T: Operations>(&self, operations: T) -> Write<(), T::Outcome> {
        let write = self.transaction().then(operations).commit();
        write.decoding(|decoder| {
            Decoder::Closure(Box::new(|outcome| match decoder.decode(outcome)? {
                Branch::Then(outcome) => Ok(outcome),
                Branch::Otherwise(()) => Err(Undecoded::unexpected()),
            }))
        })
    }
}

impl<E> Transaction<(), E> {
    /// Sets the operations to apply if all conditions hold.
    pub fn then<T: Operations>(self, operations: T) -> Transaction<T, E> {
        Transaction {
            handle: self.handle,
            conditions: self.conditions,
            then: operations,
            otherwise: self.otherwise,
        }
    }
}

impl<T> Transaction<T, ()> {
    /// Sets the operations to apply if a condition does not hold.
    pub fn otherwise<E: Operations>(self, operations: E) -> Transaction<T, E> {
        Transaction {
            handle: self.handle,
            conditions: self.conditions,
            then: self.then,
            otherwise: operations,
        }
    }
}

impl<T: Operations, E: Operations> Transaction<T, E> {
    /// Adds a condition. All conditions are tested before any operation is applied.
    pub fn when(mut self, condition: Condition) -> Self {
        self.conditions.push(condition);
        self
    }

    /// Returns the transaction as one [`Write`], which takes a timeout and an idempotency key like
    /// any other. Costs one log entry and the round trips of a single write.
    ///
    /// # Errors
    /// See [`crate::WriteError`]. More than [`TRANSACTION_OPERATIONS`] operations or conditions are
    /// refused, and the whole transaction must fit into [`crate::limits::COMMAND`] bytes.
    pub fn commit(self) -> Write<(), Branch<T::Outcome, E::Outcome>> {
        let group = self.handle.group_shared.group;
        let (mut then, mut otherwise) = (Commands::new(group), Commands::new(group));
        let decode_then = self.then.collect(&mut then);
        let decode_otherwise = self.otherwise.collect(&mut otherwise);
        let write = prepare(
            &self.handle,
            encode(&self.conditions, &then, &otherwise),
            |_| Ok(()),
        );
        write.decoding(|_| {
            Decoder::Closure(Box::new(|outcome| match decode(outcome)? {
                (None, outcomes) => decode_then.all(outcomes).map(Branch::Then),
                (Some(_), outcomes) => decode_otherwise.all(outcomes).map(Branch::Otherwise),
            }))
        })
    }
}

impl<T, E> fmt::Debug for Transaction<T, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Transaction")
            .field("conditions", &self.conditions)
            .finish_non_exhaustive()
    }
}

/// Returns the write of an [`encode`]d transaction.
fn prepare<O>(
    handle: &Handle,
    encoded: Result<(Bytes, u32), Rejected>,
    decode: fn(&Bytes) -> Result<O, Undecoded>,
) -> Write<(), O> {
    let version = encoded.as_ref().map_or(0, |(_, version)| *version);
    handle.write_under(version, encoded.map(|(command, _)| command), (), decode)
}

/// Returns the command, and the machine version that it needs.
fn encode(
    conditions: &[Condition],
    then: &Commands,
    otherwise: &Commands,
) -> Result<(Bytes, u32), Rejected> {
    let conditions = conditions.iter().map(|it| it.decode(then.group));
    let conditions = conditions.collect::<Result<Vec<_>, _>>()?;
    let (then, otherwise) = (then.ops()?, otherwise.ops()?);
    if conditions.len().max(then.len() + otherwise.len()) > TRANSACTION_OPERATIONS {
        return Err(Rejected::Refused(Refusal::TooMany));
    }
    let command = Command::Transaction {
        conditions,
        then,
        otherwise,
    };
    Ok((command.encode(), command.version()))
}

/// Returns the position of the first condition that did not hold, and the branch's outcomes.
fn decode(outcome: &Bytes) -> Result<(Option<u32>, Vec<OpOutcome<'_>>), Undecoded> {
    match Outcome::decode(outcome).map_err(Undecoded::foreign)? {
        Outcome::Transaction { failed, outcomes } => Ok((failed, outcomes)),
        Outcome::Refused(refusal) => Err(Undecoded::Refused(refusal)),
        _ => Err(Undecoded::unexpected()),
    }
}
