//! A failure with its kind and its next step. The kinds are the exit codes of the command.

/// The cause of a failed operation, and the next step.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Failure {
    /// The kind, as the shell is told it.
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
    /// Nothing more can be said.
    Failed = 1,
    /// The command was called the wrong way.
    Usage = 2,
    /// What was asked for is not there.
    NotFound = 3,
    /// The group has no leader or no quorum.
    NoQuorum = 4,
    /// The deadline came first.
    Timeout = 5,
    /// Data is damaged, or belongs to something else.
    Damaged = 6,
    /// Somebody else has it.
    Locked = 7,
}

impl Failure {
    /// Says what failed, and what to do about it.
    pub fn new(code: Code, message: impl Into<String>, hint: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
            hint: hint.into(),
            response: None,
        }
    }

    /// Says that the command was called the wrong way.
    pub fn usage(message: impl Into<String>, hint: impl Into<String>) -> Self {
        Self::new(Code::Usage, message, hint)
    }
}
