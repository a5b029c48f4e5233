//! A command's outcome: its error message and its exit code.

mod redact;

use std::process::ExitCode;

use crate::base::output;

pub(crate) use quorate_api::failure::{Code, Failure};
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
