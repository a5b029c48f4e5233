//! A command's outcome: its error message and its exit code.

mod redact;

use std::process::ExitCode;

use crate::output;

pub(crate) use redact::{looks_like_secret, parse_arguments, redact, without_secrets};

/// How a command ended.
#[derive(Debug)]
pub(crate) enum Outcome {
    /// Everything is well.
    Well,
    /// The command did what it was asked for, and the result is bad; it has said so itself.
    Bad,
    /// The exit code of another program is passed on.
    Exit(u8),
    /// The command failed.
    Failed(anyhow::Error),
    /// The command was called the wrong way; the text says what to do instead.
    Usage(String),
    /// The command ended early; what, why, and what to run next.
    Stopped(Failure),
}

/// Why a command could not do what it was asked for, and what to run next.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Failure {
    /// The kind, as the shell is told it.
    pub(crate) code: Code,
    /// What happened.
    pub(crate) message: String,
    /// What to do about it.
    pub(crate) hint: String,
}

/// The kinds of failure, by exit code.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Code {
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
    pub(crate) fn new(code: Code, message: impl Into<String>, hint: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
            hint: hint.into(),
        }
    }

    /// Says that the command was called the wrong way.
    pub(crate) fn usage(message: impl Into<String>, hint: impl Into<String>) -> Self {
        Self::new(Code::Usage, message, hint)
    }
}

impl From<Failure> for Outcome {
    fn from(failure: Failure) -> Self {
        Self::Stopped(failure)
    }
}

impl From<Result<(), Failure>> for Outcome {
    fn from(ended: Result<(), Failure>) -> Self {
        match ended {
            Ok(()) => Self::Well,
            Err(failure) => Self::Stopped(failure),
        }
    }
}

impl Outcome {
    /// Tells the user, and the shell. Secrets are removed from the message.
    pub(crate) fn report(self) -> ExitCode {
        let (code, error) = match self {
            Self::Well => (0, None),
            Self::Bad => (1, None),
            Self::Exit(code) => (code, None),
            Self::Failed(error) => (1, Some(format!("{error:#}"))),
            Self::Usage(what) => (2, Some(what)),
            Self::Stopped(failure) => {
                let text = format!("{}\nhint: {}", failure.message, failure.hint);
                (failure.code as u8, Some(text))
            }
        };
        if let Some(error) = error {
            output::say(format_args!("error: {}", redact(&error)));
        }
        output::background::flush();
        ExitCode::from(code)
    }
}
