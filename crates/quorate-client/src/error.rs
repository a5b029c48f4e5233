//! The error of every call.

use quorate_api::failure::{Code, Failure};

/// The reason why a call failed. [`Self::kind`] says what a program can do about it.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    kind: ErrorKind,
    message: String,
    code: Option<String>,
    json: Option<String>,
}

/// The kinds of [`Error`]. A write has changed nothing unless the kind is `OutcomeUnknown` or
/// `TypeMismatch`.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub enum ErrorKind {
    /// An option or an argument is invalid, or over a limit.
    InvalidInput,
    /// The token is missing or wrong, or does not allow the request.
    Unauthorized,
    /// No peer served the request before the timeout. Retrying is safe.
    Unavailable,
    /// The write may have been applied, and may still be. Read the data before you write again.
    OutcomeUnknown,
    /// The lease, the lock or the claim has ended, or could not be renewed in time.
    Lost,
    /// The group no longer has the changes after the cursor. List the keys again, and watch from
    /// the cursor of that listing.
    CursorExpired,
    /// The peers belong to different histories of the group. An operator must choose one. A client
    /// also never fails over to another history than its first, so build a new one after a restore.
    SplitBrain,
    /// A stored key or value does not fit the type of the handle. A write that returned it **was
    /// applied**, and [`Error::json`] has what it returned.
    TypeMismatch,
    /// Any other refusal, or a response that is not a peer's. See [`Error::code`].
    Other,
    /// The group has another history than a mirror whose history is pinned.
    OtherHistory,
}

impl Error {
    /// Returns the kind. A later release may give some errors of the kind `Other` their own kind.
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }

    /// Returns the field `error` of the peer's response, such as `no_quorum`, if there was one.
    pub fn code(&self) -> Option<&str> {
        self.code.as_deref()
    }

    /// Returns the JSON of the item or the result in an [`ErrorKind::TypeMismatch`], such as
    /// `{"value":"text"}`. After a `pop`, this is the only copy of the value.
    pub fn json(&self) -> Option<&str> {
        self.json.as_deref()
    }

    pub(crate) fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self {
            kind,
            message: message.into(),
            code: None,
            json: None,
        }
    }

    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::InvalidInput, message)
    }

    pub(crate) fn mismatch(message: String, json: String) -> Self {
        Self {
            json: Some(json),
            ..Self::new(ErrorKind::TypeMismatch, message)
        }
    }

    /// A successful response does not have the expected form.
    pub(crate) fn foreign(why: impl AsRef<str>) -> Self {
        let failure = crate::unstable::answer::foreign(why.as_ref());
        Self::new(ErrorKind::Other, failure.message)
    }

    pub(crate) fn of(failure: Failure) -> Self {
        let response = failure.response.as_ref();
        let kind = match (
            response.map(|(status, name)| (*status, name.as_str())),
            failure.code,
        ) {
            (Some((400 | 413, _)), _) | (None, Code::Usage) => ErrorKind::InvalidInput,
            (Some((401 | 403, _) | (_, "too_many_attempts")), _) => ErrorKind::Unauthorized,
            (Some((_, "lease_not_found" | "not_claimed")), _) | (None, Code::Locked) => {
                ErrorKind::Lost
            }
            (Some((_, "gone")), _) => ErrorKind::CursorExpired,
            (Some((429 | 502..=504, _) | (_, "superseded")), _) => ErrorKind::Unavailable,
            (Some(_), _) => ErrorKind::Other,
            (None, Code::Damaged) => ErrorKind::SplitBrain,
            (None, _) => ErrorKind::Unavailable,
        };
        let code = failure.response.map(|(_, name)| name);
        Self {
            code: code.filter(|name| !name.is_empty()),
            ..Self::new(kind, failure.message)
        }
    }

    /// Gives the error another kind, and puts `context` before its message.
    pub(crate) fn reported_as(self, kind: ErrorKind, context: &str) -> Self {
        let message = format!("{context}: {}", self.message);
        Self {
            kind,
            message,
            ..self
        }
    }
}
