//! The failures of calls, before and after they pass through the log.

use bytes::Bytes;
use quorate_state::{
    collections::{Outcome, Refusal, outbox::Reply},
    unstable::call::Failure,
};

use crate::{
    api::{
        transaction::retry::TransactError,
        write::{Committed, WriteError},
    },
    limits::FAILURE_CHARACTERS,
    model::query::ReadError,
};

/// A call has failed. Nothing was changed, unless the error is a [`Self::Write`] that says
/// otherwise; see [`Self::is_surely_not_applied`].
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CallError {
    /// The procedure has aborted with this message, or a required condition did not hold.
    #[error("{0}")]
    Refused(String),
    /// The arguments do not have the procedure's type.
    #[error("invalid arguments: {0}")]
    Arguments(String),
    /// The procedure has panicked, or one of its reads or writes has failed.
    #[error("the procedure failed, and nothing was changed: {0}")]
    Failed(String),
    /// The procedure was too slow, or other writers kept changing what it had read.
    #[error("the call timed out, and nothing was changed: {0}")]
    TimedOut(String),
    /// This peer offers no procedure with this name.
    #[error("this peer does not offer the procedure {0:?}")]
    NotOffered(String),
    /// The commit has failed, or its result is unknown.
    #[error(transparent)]
    Write(#[from] WriteError<()>),
}

impl CallError {
    /// Returns true if the call has certainly changed nothing and never will.
    pub fn is_surely_not_applied(&self) -> bool {
        !matches!(self, Self::Write(error) if !error.is_surely_not_applied())
    }

    pub(crate) fn stored(failure: Failure, message: &str) -> Self {
        let message = message.to_owned();
        match failure {
            Failure::Refused => Self::Refused(message),
            Failure::Arguments => Self::Arguments(message),
            Failure::Failed => Self::Failed(message),
            Failure::TimedOut => Self::TimedOut(message),
        }
    }
}

/// The failure of one attempt, which is final only once it is committed.
#[derive(Debug)]
pub(super) struct Failed {
    pub(super) failure: Failure,
    pub(super) message: String,
    /// Whether the cause is a read or a write, whose error does not name its collection.
    is_of_data: bool,
    /// Whether the arguments or a stored value did not decode.
    pub(super) is_undecodable: bool,
}

impl Failed {
    pub(super) fn new(failure: Failure, message: impl ToString) -> Self {
        let message = message
            .to_string()
            .chars()
            .take(FAILURE_CHARACTERS)
            .collect();
        Self {
            failure,
            message,
            is_of_data: false,
            is_undecodable: failure == Failure::Arguments,
        }
    }

    /// Names the collection that the closure used last, if that may explain the failure.
    pub(super) fn after_using(mut self, collection: Option<&str>) -> Self {
        if let Some(name) = collection.filter(|_| self.is_of_data) {
            self.message += &format!(" (the closure last used the collection {name:?})");
        }
        self
    }
}

impl From<TransactError> for Failed {
    fn from(error: TransactError) -> Self {
        match error {
            TransactError::Aborted(reason) => Self::new(Failure::Refused, reason),
            error => Self {
                is_of_data: true,
                is_undecodable: matches!(error, TransactError::Read(ReadError::Decoding { .. })),
                ..Self::new(Failure::Failed, error)
            },
        }
    }
}

/// Returns the JSON of the result in a call's final outcome, which may be an outbox's receipt.
pub(super) fn result_of(done: &Committed<Bytes>) -> Result<Committed<String>, CallError> {
    let outcome = match Outcome::decode(&done.outcome) {
        Ok(Outcome::Outbox(Reply::Receipt(receipt))) => {
            Outcome::decode(receipt.detail.unwrap_or_default().0)
        }
        outcome => outcome,
    };
    match outcome {
        Ok(Outcome::Call(Ok(json))) => Ok(Committed {
            cursor: done.cursor,
            outcome: json.to_owned(),
        }),
        Ok(Outcome::Call(Err((failure, message)))) => Err(CallError::stored(failure, message)),
        Ok(Outcome::Refused(refusal @ Refusal::Unauthorized)) => {
            Err(WriteError::Refused(refusal).into())
        }
        Ok(Outcome::Refused(refusal)) => Err(CallError::Failed(refusal.to_string())),
        _ => Err(WriteError::KeyReused { value: () }.into()),
    }
}
