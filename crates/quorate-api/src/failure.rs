//! A failure with its kind and its next step. The kinds are the exit codes of the command.

/// The cause of a failed operation, and the next step.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Failure {
    /// The kind of failure, which is also the exit code.
    pub code: Code,
    /// What happened.
    pub message: String,
    /// What to do about it.
    pub hint: String,
    /// The status code and the name of the error, if the failure is a response of a peer.
    pub response: Option<(u16, String)>,
}

/// The kinds of failure, by exit code.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Code {
    /// Any failure without a more specific kind.
    Failed = 1,
    /// The arguments or the request are invalid.
    Usage = 2,
    /// The requested item does not exist.
    NotFound = 3,
    /// The group has no leader or no quorum.
    NoQuorum = 4,
    /// The operation timed out.
    Timeout = 5,
    /// Data is damaged or gone, or belongs to another history or application.
    Damaged = 6,
    /// Another process or client holds the lock.
    Locked = 7,
}

impl Failure {
    /// Creates a failure from its kind, its cause and the next step.
    pub fn new(code: Code, message: impl Into<String>, hint: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
            hint: hint.into(),
            response: None,
        }
    }

    /// Creates a failure of the kind `Usage`.
    pub fn usage(message: impl Into<String>, hint: impl Into<String>) -> Self {
        Self::new(Code::Usage, message, hint)
    }
}
