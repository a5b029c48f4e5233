//! Calls by name, for servers and outboxes. This module has no stable API.

use std::time::Duration;

use bytes::Bytes;
use quorate_env::unstable::Locked as _;
use quorate_state::unstable::guard::Guard;

use super::{
    Procedures,
    error::{CallError, result_of},
    target::{Key, Target},
};
pub use super::{
    failed_jobs::{FailedJob, failed_jobs, resolve_jobs},
    migration::MigrationRow,
    overview::{Overview, ProcedureRow, QueueRow, ScheduleRow, overview},
    schedule::resume_schedule,
    unhandled::{move_jobs, refuse_calls},
};
use crate::{api::write::Committed, base::name::IdempotencyKey, limits::PROCEDURE_NAME};

/// The rule of [`is_name`].
pub const NAME_RULE: &str =
    "use a name of 1 to 64 letters, digits and ._- that starts with a letter or a digit";

/// The start of a queued call, with its format version. No command starts with a letter.
const QUEUED: &str = "quorate call 1\0";

/// The sender of a call or of an outbox's batch.
#[derive(Clone, Copy, Debug)]
#[allow(clippy::exhaustive_structs, reason = "unstable")]
pub struct Sender<'a> {
    /// The name of the sender's stored token.
    pub name: Option<&'a str>,
    /// The checks that are decided in the log.
    pub guard: Guard,
    /// The time for which the sender waits.
    pub timeout: Duration,
}

/// Returns true if a procedure may have this name, which is then safe in a path and a terminal.
pub const fn is_name(name: &str) -> bool {
    let bytes = name.as_bytes();
    let mut at = 0;
    while at < bytes.len() {
        let is_separator = at > 0 && matches!(bytes[at], b'.' | b'_' | b'-');
        if !bytes[at].is_ascii_alphanumeric() && !is_separator {
            return false;
        }
        at += 1;
    }
    !bytes.is_empty() && bytes.len() <= PROCEDURE_NAME
}

/// Returns the names of the offered procedures, in order.
pub fn names(procedures: &Procedures) -> Vec<&'static str> {
    procedures.0.offered.locked().keys().copied().collect()
}

/// As [`Procedures::call`], with JSON as the arguments and the result.
pub async fn call(
    procedures: &Procedures,
    name: &str,
    arguments: String,
    key: Option<IdempotencyKey>,
    sender: Sender<'_>,
) -> Result<Committed<String>, CallError> {
    let invocation = procedures.invocation(name, arguments, sender.name)?;
    let target = Target::new(key.map_or(Key::Own(None), Key::Caller), sender.guard);
    let done = match key {
        Some(_) => {
            procedures
                .run_detached(invocation, target, sender.timeout)
                .await
        }
        None => procedures.run(invocation, target, sender.timeout).await,
    };
    result_of(&done?)
}

/// Returns the bytes that stand for a call in an outbox, in place of a command.
pub fn encode_queued(name: &str, arguments: &str) -> Bytes {
    format!("{QUEUED}{name}\0{arguments}").into()
}

/// Returns the name and the arguments of a queued call.
pub(crate) fn decode_queued(payload: &[u8]) -> Option<(&str, &str)> {
    let call = payload.strip_prefix(QUEUED.as_bytes())?;
    str::from_utf8(call).ok()?.split_once('\0')
}
