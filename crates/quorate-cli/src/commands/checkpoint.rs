//! `quorate checkpoint`: creates, inspects and manages checkpoints.
//!
//! `create` asks a running peer. `list` and `verify` read a data directory, even while a peer uses
//! it. The other commands change the catalog, so they lock the directory against peers.

mod change;
mod failure;
mod inspect;

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use quorate::{
    GenesisId,
    checkpoints::CheckpointId,
    data_dir::{self, Held},
};

use crate::{
    base::{
        outcome::{Code, Failure, Outcome},
        output::OutputArgs,
        runtime,
    },
    commands::client::{self, CreateCheckpointArgs},
};

/// Options of `quorate checkpoint`.
#[derive(Debug, Args)]
#[command(arg_required_else_help = true)]
pub(crate) struct CheckpointArgs {
    #[command(subcommand)]
    command: CheckpointCommand,
}

#[derive(Debug, Subcommand)]
enum CheckpointCommand {
    /// Write a checkpoint on a running peer, and wait until it is durable.
    Create(CreateCheckpointArgs),
    /// List the checkpoints in a data directory.
    List(ListArgs),
    /// Check the checkpoints in a data directory for damage.
    Verify(VerifyArgs),
    /// Remove old checkpoints.
    Gc(GcArgs),
    /// Protect a checkpoint from removal.
    Pin(PinArgs),
    /// Allow a pinned checkpoint to be removed.
    Unpin(UnpinArgs),
    /// Make the next start use an older checkpoint and replay the log after it.
    Rollback(RollbackArgs),
    /// Rebuild a lost or damaged checkpoint catalog.
    RebuildCatalog(RebuildArgs),
}

#[derive(Debug, Args)]
#[command(after_help = "\
This command is read-only, and safe while a peer is running.

Examples:
  quorate checkpoint list DIR
  quorate checkpoint list DIR --json
")]
struct ListArgs {
    /// The data directory.
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Debug, Args)]
#[command(after_help = "\
This command changes no checkpoint, and is safe while a peer is running. It reports damage to that
peer through an empty file. The exit code is 6 if data is damaged or missing. At startup, a peer
skips a damaged checkpoint and rebuilds the same state from the previous checkpoint and the log.

Examples:
  quorate checkpoint verify DIR
  quorate checkpoint verify DIR --deep && echo intact
")]
struct VerifyArgs {
    /// The data directory.
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// Verify every byte. By default, only check that all parts exist.
    #[arg(long)]
    deep: bool,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Debug, Args)]
#[command(after_help = "\
The two newest checkpoints and all pinned checkpoints are kept. A running peer removes old
checkpoints automatically.

Examples:
  quorate checkpoint gc DIR
  quorate checkpoint gc DIR --keep 3 --keep 5
")]
struct GcArgs {
    #[command(flatten)]
    place: HistoryArgs,
    /// Also keep this checkpoint in this run. May be repeated.
    #[arg(long, value_name = "ID", value_parser = id)]
    keep: Vec<CheckpointId>,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  quorate checkpoint pin DIR 3
  quorate checkpoint pin DIR 3 --reason audit
")]
struct PinArgs {
    #[command(flatten)]
    pick: CheckpointRef,
    /// A note that `quorate checkpoint list` shows.
    #[arg(long, value_name = "TEXT", default_value = "by hand")]
    reason: String,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Debug, Args)]
struct UnpinArgs {
    #[command(flatten)]
    pick: CheckpointRef,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Debug, Args)]
#[command(after_help = "\
A rollback does not undo writes: the peer replays the log after the checkpoint and reaches its
current state again. Use it when you suspect that a newer checkpoint is wrong. Newer checkpoints are
removed from the catalog. The command fails if the log no longer reaches back to the checkpoint.

Examples:
  quorate checkpoint rollback DIR 3
")]
struct RollbackArgs {
    #[command(flatten)]
    pick: CheckpointRef,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Debug, Args)]
#[command(after_help = "\
No checkpoint is removed. An intact catalog is left unchanged, and damaged older catalogs are
deleted. A rebuilt catalog pins every checkpoint, because the original pins are unknown. Unpin the
checkpoints that you do not need.

Examples:
  quorate checkpoint rebuild-catalog DIR
")]
struct RebuildArgs {
    #[command(flatten)]
    place: HistoryArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// The checkpoints of one history.
#[derive(Debug, Args)]
struct HistoryArgs {
    /// The data directory. Its peer must be stopped.
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// The history's genesis id, or a prefix of it. Needed only if the directory has several.
    #[arg(long, value_name = "GENESIS")]
    history: Option<String>,
}

/// One checkpoint of a history.
#[derive(Debug, Args)]
struct CheckpointRef {
    #[command(flatten)]
    place: HistoryArgs,
    /// The checkpoint's id, as shown by `quorate checkpoint list`.
    #[arg(value_name = "ID", value_parser = id)]
    id: CheckpointId,
}

fn id(text: &str) -> Result<CheckpointId, String> {
    let id = text.parse();
    id.map_err(|_| "expected a number, as shown by `quorate checkpoint list`".to_owned())
}

/// Runs `quorate checkpoint`.
pub(crate) fn run(args: CheckpointArgs) -> Outcome {
    use CheckpointCommand as Command;
    match args.command {
        Command::Create(args) => client::create_checkpoint(args),
        Command::List(args) => runtime::run(inspect::list(args)),
        Command::Verify(args) => runtime::run(inspect::verify(args)),
        Command::Gc(args) => runtime::run(change::gc(args)),
        Command::Pin(args) => runtime::run(change::pin(args.pick, Some(args.reason), args.output)),
        Command::Unpin(args) => runtime::run(change::pin(args.pick, None, args.output)),
        Command::Rollback(args) => runtime::run(change::roll_back(args)),
        Command::RebuildCatalog(args) => runtime::run(change::rebuild(args)),
    }
}

/// Returns each history that has checkpoints in a data directory, with the path of its vault.
fn vaults(directory: &Path) -> Result<Vec<(GenesisId, PathBuf)>, Failure> {
    data_dir::vaults(directory).map_err(|error| failure::of_directory(&error))
}

impl HistoryArgs {
    /// Locks the directory, so that no peer can start in it.
    fn hold(&self) -> Result<Held, Failure> {
        data_dir::hold(&self.directory).map_err(|error| failure::of_directory(&error))
    }

    /// Returns the history that `--history` selects, or else the only one, with its vault's path.
    fn vault(&self) -> Result<(GenesisId, PathBuf), Failure> {
        let all = vaults(&self.directory)?;
        let directory = self.directory.display();
        let ids: Vec<String> = all.iter().map(|(id, _)| id.to_string()).collect();
        let ids = ids.join(", ");
        let beginning = self.history.as_deref().unwrap_or_default();
        let mut meant = all
            .into_iter()
            .filter(|(id, _)| id.to_string().starts_with(beginning));
        match (meant.next(), meant.next()) {
            (Some(one), None) => Ok(one),
            (Some(_), Some(_)) => Err(Failure::usage(
                format!("{directory} has checkpoints of several histories: {ids}"),
                "select one with --history GENESIS",
            )),
            (None, _) if ids.is_empty() => Err(Failure::new(
                Code::NotFound,
                format!("there are no checkpoints in {directory}"),
                "start the peer and run `quorate checkpoint create`",
            )),
            (None, _) => Err(Failure::new(
                Code::NotFound,
                format!("{directory} has no checkpoints of history {beginning}"),
                format!("pass one of these to --history: {ids}"),
            )),
        }
    }
}
