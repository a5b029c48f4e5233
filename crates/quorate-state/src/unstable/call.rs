//! The commit of a procedure's call. This module has no stable API.
//!
//! A procedure runs on one peer, and the log gets only its reads, its writes and its result. A
//! caller has one idempotency key or outbox number for all attempts, so a conflict must leave that
//! unused. Any other outcome is final and is stored, even a failure: the retry of an applied call
//! sees its own writes, and may well fail because of them.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{
    collections::{Condition, Op, Outcome, Refusal, command::bounded, execute},
    limits,
    machine::ApplyContext,
};

/// The first machine version with calls.
pub const VERSION: u32 = 5;

/// The most bytes of a result, so that its outcome fits a receipt.
pub const RESULT_BYTES: usize = 16_000;

const _: () = assert!(RESULT_BYTES + 16 <= limits::RECEIPT_BYTES);

/// One attempt of a call.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "unstable")]
pub struct Commit<'a> {
    /// The conditions that the attempt's reads are unchanged, followed by its required conditions.
    #[serde(borrow, deserialize_with = "bounded")]
    pub conditions: Vec<Condition<'a>>,
    /// The number of conditions that stand for reads.
    pub reads: u32,
    /// The writes.
    #[serde(deserialize_with = "bounded")]
    pub ops: Vec<Op<'a>>,
    /// The outcome if all conditions hold.
    pub result: CallResult<'a>,
}

/// The JSON of a result, or a failure with its message.
pub type CallResult<'a> = Result<&'a str, (Failure, &'a str)>;

/// The reason why a call has changed nothing.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[allow(clippy::exhaustive_enums, reason = "unstable")]
pub enum Failure {
    /// The procedure aborted, or a required condition did not hold.
    Refused,
    /// The arguments do not have the procedure's type.
    Arguments,
    /// The procedure panicked, or met another error.
    Failed,
    /// No attempt succeeded in time.
    TimedOut,
}

/// Returns the position of the read that has changed, if `outcome` is a conflict.
pub fn conflict(outcome: &[u8]) -> Option<u32> {
    // Every keyed write passes here, and decoding a long outcome would allocate.
    const LONGEST: usize = 7;
    match (outcome.len() <= LONGEST).then(|| Outcome::decode(outcome))? {
        Ok(Outcome::Conflict(read)) => Some(read),
        _ => None,
    }
}

pub(crate) fn apply(cx: &mut ApplyContext<'_>, commit: &Commit<'_>) -> Result<Bytes, Refusal> {
    let outcome = match execute::first_failed(cx, &commit.conditions)? {
        Some(read) if read < commit.reads => Outcome::Conflict(read),
        Some(_) => Outcome::Call(Err((
            Failure::Refused,
            "a required condition does not hold",
        ))),
        None => {
            execute::without_outcomes(cx, &commit.ops)?;
            Outcome::Call(commit.result)
        }
    };
    Ok(outcome.encode())
}
