//! The retry of a compare-and-exchange that found the expected value under other bytes.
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
    collections::{Command, MapOp, MapOutcome, Op, OpOutcome, Outcome, Raw},
    value::Comparison,
};
use tokio::time::Instant;

use super::write::Rejected;
use crate::mailbox::shared::Shared;

/// Retries of one exchange. A second retry is needed only if another writer stores an equal value
/// under new bytes in between.
const RETRIES: u32 = 8;

/// The state that an exchange needs to be proposed again. `I` is the input of its write.
pub(crate) struct Retry<I> {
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

impl<I> Retry<I> {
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
        let Command::One(Op::Map {
            op: MapOp::CompareExchange { expect, .. },
            ..
        }) = &mut command
        else {
            return None;
        };
        *expect = Some(Raw(stored));
        Some(command.encode())
    }
}
