//! `quorate log`: read-only inspection of a data directory's write-ahead log.

mod report;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use quorate::data_dir;

use crate::base::{
    data_dir::failure_of_named,
    outcome::{Code, Failure, Outcome},
    output::{self, Format, OutputArgs},
};
use report::Report;

/// Options of `quorate log`.
#[derive(Debug, Args)]
#[command(arg_required_else_help = true)]
pub(crate) struct LogArgs {
    #[command(subcommand)]
    command: LogCommand,
}

#[derive(Debug, Subcommand)]
enum LogCommand {
    /// Show a data directory's peer, log segments, groups and any damage.
    Inspect(InspectArgs),
    /// Check every byte of the log in a data directory, and report damage.
    Verify(InspectArgs),
}

#[derive(Debug, Args)]
#[command(after_help = "\
This command reads the whole log. It is read-only, and safe while a peer is running. The exit code
is 6 if data that had been fsynced is damaged or missing.

Examples:
  quorate log inspect DIR
  quorate log verify DIR && echo intact
")]
struct InspectArgs {
    /// The data directory.
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    #[command(flatten)]
    output: OutputArgs,
}

/// Runs `quorate log`.
pub(crate) fn run(args: &LogArgs) -> Outcome {
    let looked = match &args.command {
        LogCommand::Inspect(look) => print(look, Report::table),
        LogCommand::Verify(look) => print(look, Report::verdict),
    };
    looked.into()
}

fn print(look: &InspectArgs, text: fn(&Report, bool) -> String) -> Result<(), Failure> {
    let inspection =
        data_dir::inspect(&look.directory).map_err(|error| failure_of_named(&error))?;
    let report = Report::of(&look.directory, &inspection);
    let text = match look.output.format() {
        Format::Table => text(&report, look.output.full_ids),
        Format::Json | Format::Jsonl => output::line(&report),
    };
    output::print(text.as_bytes())
        .map_err(|error| Failure::new(Code::Failed, error.to_string(), "try again"))?;
    if report.is_intact() {
        return Ok(());
    }
    Err(Failure::new(
        Code::Damaged,
        format!("{} is damaged", look.directory.display()),
        "start the peer while a majority of its group is running: it fetches the missing data \
         from them",
    ))
}
