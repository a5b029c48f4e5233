//! A command's outcome: its error message and its exit code.

mod redact;

use std::process::ExitCode;

use crate::base::output;

pub use quorate_api::failure::{Code, Failure};
pub(crate) use redact::{exit, match_arguments, parser_message};
pub use redact::{has_invitation, looks_like_secret, parse_arguments, redact, without_secrets};

/// How a command ended.
#[derive(Debug)]
pub enum Outcome {
    /// The command succeeded.
    Well,
    /// The command ran, but its result is a failure that it has already reported. Exits with 1.
    Bad,
    /// The exit code of another program is passed on.
    Exit(u8),
    /// The command failed.
    Failed(anyhow::Error),
    /// The arguments are invalid. The text says what to do instead.
    Usage(String),
    /// The command failed with a message, a hint and a specific exit code.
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
    /// Prints the error, if any, without secrets, and returns the exit code.
    pub fn report(self) -> ExitCode {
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
