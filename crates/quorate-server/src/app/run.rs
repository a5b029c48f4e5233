//! The two ways to run an [`App`]: as a whole process, or as a future.

use std::{env, ffi::OsString, fmt, process::ExitCode};

use futures::FutureExt as _;
use tokio::sync::mpsc;

use super::App;
use crate::{
    base::{
        outcome::{self, Failure, Outcome, redact},
        output::log,
        process::init,
        runtime,
    },
    offline::{Replayer, recover, restore},
    platform::{allocator, resources::with_large_stack, signals::disarm_hangup},
    up::{self, config::ParseError, stop::StopRequests},
};

/// The reason why [`App::serve`] could not start, or has stopped by itself. `Display` gives the
/// cause and a next step.
#[derive(Clone, Debug)]
pub struct Error {
    text: String,
    exit_code: u8,
}

impl<M: Send + Sync + 'static> App<M> {
    /// Runs the server with the process's arguments until SIGINT or SIGTERM, and returns the exit
    /// code for `main`. The first argument may instead be `restore` or `recover`.
    ///
    /// The server owns the process: its runtime, its signals, its log on stderr and the allocator's
    /// settings. The process exits at once after `--help` or a mistake in the arguments.
    ///
    /// # Panics
    /// Within a tokio runtime. Use [`Self::serve`] there.
    pub fn run(self) -> ExitCode {
        self.run_with(env::args_os().skip(1))
    }

    /// As [`Self::run`], with other arguments. They do not include the program's name.
    pub fn run_with(self, arguments: impl IntoIterator<Item = impl Into<OsString>>) -> ExitCode {
        let arguments = arguments.into_iter().map(Into::into).collect();
        with_large_stack(move || self.main(arguments).report())
    }

    /// Runs the server on the caller's runtime, or on a host of the testkit, until `stop` is done.
    ///
    /// `arguments` are the server's flags, without the program's name. Variables and the file apply
    /// too, except in a simulation. The server handles no signal and prints no banner. Its log goes
    /// to `tracing`, so `--log-level` and `--log-format` have no effect.
    ///
    /// If the future is dropped, the peer ends as in a crash, once no [`crate::Context`] is left.
    ///
    /// # Errors
    /// Whatever would give [`Self::run`] an exit code other than 0, and `--help`.
    pub fn serve(
        self,
        arguments: impl IntoIterator<Item = impl Into<OsString>>,
        stop: impl Future,
    ) -> impl Future<Output = Result<(), Error>> {
        let arguments = arguments.into_iter().map(Into::into).collect();
        async move {
            let (args, options) = self
                .command_line
                .parse(arguments)
                .map_err(Error::of_parser)?;
            let (request, requests) = mpsc::channel(1);
            let mut serving =
                up::run(args, options, self.hooks, StopRequests::Channel(requests)).boxed();
            tokio::select! {
                biased;
                ended = &mut serving => return ended.map_err(Error::of),
                _ = stop => request.try_send(()).unwrap_or_default(),
            }
            serving.await.map_err(Error::of)
        }
    }

    fn main(self, arguments: Vec<OsString>) -> Outcome {
        log::use_stderr();
        init::start(self.reap_orphans);
        match arguments.first().and_then(|first| first.to_str()) {
            Some("restore") => {
                let args = self.command_line.parse_subcommand("restore", arguments);
                restore::run(&args, self.into_replayer())
            }
            Some("recover") => {
                let args = self.command_line.parse_subcommand("recover", arguments);
                recover::recover(&args, self.into_replayer())
            }
            _ => self.run_server(arguments),
        }
    }

    fn into_replayer(self) -> Replayer {
        Replayer {
            name: Some(self.command_line.program.command),
            machine: (self.own_machine)(self.hooks.machine),
        }
    }

    fn run_server(self, arguments: Vec<OsString>) -> Outcome {
        let (args, options) = match self.command_line.parse(arguments) {
            Ok(parsed) => parsed,
            Err(ParseError::Parser(error)) => outcome::exit(error),
            Err(ParseError::Failed(failure)) => return failure.into(),
        };
        log::include_crate(&args.program.command);
        log::configure(args.log);
        allocator::configure(args.safeguards.memory());
        let runtime = match runtime::for_this_machine() {
            Ok(runtime) => runtime,
            Err(error) => return Outcome::Failed(error.into()),
        };
        let serving = up::run(args, options, self.hooks, StopRequests::Signals(None)).boxed();
        let ended = runtime.block_on(async {
            // logrotate and the hooks that renew certificates send SIGHUP, but no reload is needed.
            disarm_hangup();
            serving.await
        });
        // The grace period is over, so do not wait for the remaining tasks.
        runtime.shutdown_background();
        ended.into()
    }
}

impl Error {
    /// Returns the code with which [`App::run`] would have exited, such as 2 for an invalid option.
    pub fn exit_code(&self) -> u8 {
        self.exit_code
    }

    fn of(failure: Failure) -> Self {
        Self {
            text: redact(&format!("{}; {}", failure.message, failure.hint)),
            exit_code: failure.code as u8,
        }
    }

    fn of_parser(error: ParseError) -> Self {
        match error {
            ParseError::Failed(failure) => Self::of(failure),
            ParseError::Parser(mut error) => Self {
                text: outcome::parser_message(&mut error),
                exit_code: error.exit_code() as u8,
            },
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.text.trim_start_matches("error: ").trim_end())
    }
}

impl std::error::Error for Error {}

impl From<Error> for quorate::Error {
    fn from(error: Error) -> Self {
        Self::other(error)
    }
}
