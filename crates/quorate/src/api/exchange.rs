//! Compare-and-exchange, and its retry if it found the expected value under other bytes.
//!
//! Peers compare bytes, and that must not change. Equal values have different bytes if they contain
//! a hash map, or if an earlier version of a `Cbor` type wrote them. A failed exchange returns the
//! stored bytes, so the caller's peer compares the values and, if they are equal, proposes the
//! exchange again with the stored bytes as the expectation. The first attempt changed nothing and
//! the second is again a byte comparison, so the operation stays atomic.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use quorate_core::GroupId;
use quorate_state::{
    collections::{CellOp, Command, MapOp, MapOutcome, Op, OpOutcome, Outcome, Raw},
    tree::ValueRef,
    value::{self, Comparison},
};
use serde::{Serialize, de::DeserializeOwned};
use tokio::time::Instant;

use super::{
    collection::codec,
    transaction::retry::{Plan, TransactError, Verdict},
    write::{Rejected, Write},
};
use crate::model::application::{Field, fields::unknown_fields};
use crate::{mailbox::shared::Shared, model::query::ReadError};

/// The outcome of [`crate::Map::compare_exchange`] and [`crate::Cell::compare_exchange`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Exchange<V> {
    /// True if the stored value matched and was replaced.
    pub swapped: bool,
    /// The stored value after the operation.
    pub current: Option<V>,
}

/// Encodes the two values of an exchange, and lets `command` make its command of them.
pub(crate) fn encode<V: Serialize + DeserializeOwned>(
    expect: Option<&V>,
    value: Option<&V>,
    command: impl for<'a> FnOnce(Option<Raw<'a>>, Option<Raw<'a>>) -> Bytes,
) -> Result<Bytes, Rejected> {
    let expect = expect.map(codec::encode_expected).transpose()?;
    let value = value.map(codec::encode).transpose()?;
    Ok(command(
        expect.as_deref().map(Raw),
        value.as_deref().map(Raw),
    ))
}

/// Compares the expected value of an exchange with stored bytes.
pub(crate) fn compare<V: Serialize + DeserializeOwned>(
    expect: Option<&V>,
    stored: &[u8],
) -> Comparison {
    expect.map_or(Comparison::Different, |it| value::compare(it, stored))
}

/// Plans one attempt of an `update`: an exchange of the stored bytes for the result of `change`.
pub(crate) fn plan_update<V: Serialize + DeserializeOwned>(
    collection: &str,
    stored: Option<ValueRef<'_>>,
    change: impl FnOnce(Option<V>) -> Option<V>,
    exchange: impl for<'a> FnOnce(Option<Raw<'a>>, Option<Raw<'a>>) -> Write<(), bool>,
) -> Result<Plan<Option<V>>, TransactError> {
    let stored = stored.map(|value| value.to_bytes());
    let old = stored.as_deref().map(codec::value).transpose();
    let new = change(old.map_err(ReadError::from)?);
    let encoded = new.as_ref().map(codec::encode).transpose()?;
    let write = exchange(stored.as_deref().map(Raw), encoded.as_deref().map(Raw));
    let verdict = |swapped| match swapped {
        true => Verdict::Applied,
        false => Verdict::Conflict,
    };
    let replaced = stored.filter(|_| new.is_some());
    let paths = replaced.map(|stored| unknown_fields::<V>(&stored));
    let field = |path| Field {
        collection: collection.to_owned(),
        path,
    };
    Ok(Plan {
        outcome: new,
        write: Some(write.map_outcome(verdict)),
        drops: paths.into_iter().flatten().map(field).collect(),
        signed_out: Vec::new(),
    })
}

/// Retries of one exchange. A second retry is needed only if another writer stores an equal value
/// under new bytes in between.
const RETRIES: u32 = 8;

/// The state that an exchange needs to be proposed again. `I` is the input of its write.
pub(crate) struct ExchangeRetry<I> {
    pub(crate) shared: Arc<Shared>,
    pub(crate) group: GroupId,
    /// Whether the caller chose the idempotency key, which covers only one proposal.
    pub(crate) named: bool,
    command: Bytes,
    /// Compares the expected value in the input with stored bytes.
    compare: fn(&I, &[u8]) -> Comparison,
    /// The time of the first poll, and the write's timeout.
    started: Option<(Instant, Duration)>,
    retries: u32,
}

impl<I> ExchangeRetry<I> {
    pub(crate) fn new(
        shared: &Arc<Shared>,
        group: GroupId,
        command: Bytes,
        compare: fn(&I, &[u8]) -> Comparison,
    ) -> Self {
        Self {
            shared: Arc::clone(shared),
            group,
            named: false,
            command,
            compare,
            started: None,
            retries: 0,
        }
    }

    /// Starts the timeout that all attempts share. Later calls have no effect.
    pub(crate) fn start(&mut self, timeout: Duration) {
        self.started
            .get_or_insert_with(|| (Instant::now(), timeout));
    }

    /// Returns the time that is left for the next attempt.
    pub(crate) fn remaining(&self) -> Duration {
        let left = |(start, timeout): (Instant, Duration)| timeout.saturating_sub(start.elapsed());
        self.started.map(left).unwrap_or_default()
    }

    /// Returns the command to propose after `outcome`, or `None` if the outcome is final.
    pub(crate) fn after(&mut self, input: &I, outcome: &[u8]) -> Result<Option<Bytes>, Rejected> {
        let Ok(Outcome::One(OpOutcome::Map(MapOutcome::Exchanged {
            swapped: false,
            current: Some(Raw(stored)),
        }))) = Outcome::decode(outcome)
        else {
            return Ok(None);
        };
        match (self.compare)(input, stored) {
            Comparison::Unstable => Err(Rejected::Incomparable(
                "its type serializes equal values differently; use ordered collections such as \
                 `BTreeMap` and `BTreeSet`",
            )),
            Comparison::Equal if self.named => Err(Rejected::Incomparable(
                "it equals the expected value but has other bytes (a `HashMap`, a `HashSet` or an \
                 older schema), and a write with an idempotency key cannot be proposed again; use \
                 `Client::write`",
            )),
            Comparison::Equal if self.retries == RETRIES => Err(Rejected::Incomparable(
                "other writers keep storing it with different bytes; try again",
            )),
            Comparison::Equal => {
                self.retries += 1;
                Ok(self.expecting(stored))
            }
            _ => Ok(None),
        }
    }

    fn expecting(&self, stored: &[u8]) -> Option<Bytes> {
        let mut command = Command::decode(&self.command).ok()?;
        let Command::One(
            Op::Map {
                op: MapOp::CompareExchange { expect, .. },
                ..
            }
            | Op::Cell {
                op: CellOp::CompareExchange { expect, .. },
                ..
            },
        ) = &mut command
        else {
            return None;
        };
        *expect = Some(Raw(stored));
        Some(command.encode())
    }
}
