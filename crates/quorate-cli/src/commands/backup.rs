//! `quorate backup`: commands that inspect and maintain a backup. They need no running peer.

mod change;
mod inspect;
mod verify;

use clap::{Args, Subcommand};
pub(crate) use quorate_server::unstable::store::{self as args, failure};
use serde::Serialize;

use crate::base::{
    outcome::{Failure, Outcome},
    output::{self, Format, OutputArgs},
    runtime, stdout,
};

const EXAMPLES: &str = "\
Examples:
  quorate backup keygen backup.key
  quorate backup status s3://bucket/shop --backup-key-file backup.key
  quorate backup verify /mnt/backup/shop --deep --replay
  quorate backup prune /mnt/backup/shop --keep-last 3 --keep-for 30d --dry-run
";

/// Options of `quorate backup`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct BackupArgs {
    #[command(subcommand)]
    command: BackupCommand,
}

#[derive(Debug, Subcommand)]
enum BackupCommand {
    /// Create a key file for an encrypted backup.
    Keygen(change::KeygenArgs),
    /// Show the restorable ranges and the gaps.
    Status(inspect::InspectArgs),
    /// List the snapshots, segments, configuration records and pins.
    List(inspect::InspectArgs),
    /// Check every object, and report all problems.
    ///
    /// Exits with 6 if the backup is damaged or a replay does not match, and with 1 if the store is
    /// unreachable.
    Verify(verify::VerifyArgs),
    /// Remove old snapshots and segments.
    ///
    /// A point stays if any rule keeps it. The newest snapshot, everything after it and all pinned
    /// points always stay. Without a rule, only unreferenced objects are deleted.
    Prune(change::PruneArgs),
    /// Merge small segments, so that a restore needs fewer requests.
    Compact(change::CompactArgs),
    /// Keep an index restorable through every prune.
    Pin(change::PinArgs),
    /// Remove a pin.
    Unpin(change::UnpinArgs),
}

/// Runs `quorate backup`.
pub(crate) fn run(args: BackupArgs) -> Outcome {
    match args.command {
        BackupCommand::Keygen(args) => change::keygen(&args).into(),
        BackupCommand::Status(args) => runtime::run(inspect::status(args)),
        BackupCommand::List(args) => runtime::run(inspect::list(args)),
        BackupCommand::Verify(args) => runtime::run(verify::verify(args)),
        BackupCommand::Prune(args) => runtime::run(change::prune(args)),
        BackupCommand::Compact(args) => runtime::run(change::compact(args)),
        BackupCommand::Pin(args) => runtime::run(change::pin(args)),
        BackupCommand::Unpin(args) => runtime::run(change::unpin(args)),
    }
}

/// Prints `value` as JSON, or `text` for people.
fn show(
    output: OutputArgs,
    value: &impl Serialize,
    text: impl FnOnce() -> String,
) -> Result<(), Failure> {
    let text = match output.format() {
        Format::Table => text(),
        Format::Json | Format::Jsonl => output::line(value),
    };
    output::print(text.as_bytes()).map_err(|error| stdout::unprinted(&error))
}
