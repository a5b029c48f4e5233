//! `quorate checkpoint`: what peers keep of their states, and what people may do to that.
//!
//! `create` asks a running peer; `list` and `verify` read a data directory, whoever uses it. The
//! others change what is on the list, so they hold the directory: no peer may run in it meanwhile,
//! or start.

mod change;
mod failure;
mod look;

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use quorate::{
    GenesisId,
    checkpoints::CheckpointId,
    data_dir::{self, Held},
};

use crate::{
    client::{self, CreateCheckpointArgs},
    outcome::{Code, Failure, Outcome},
    output::OutputArgs,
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
    /// Have a running peer keep its state now, and wait until it has.
    Create(CreateCheckpointArgs),
    /// List the checkpoints in a data directory.
    List(ListArgs),
    /// Check the checkpoints in a data directory, and say only what is wrong.
    Verify(VerifyArgs),
    /// Remove the checkpoints that are not needed.
    Gc(GcArgs),
    /// Have a checkpoint stay, whatever is newer.
    Pin(PinArgs),
    /// Let a checkpoint that was pinned go when it is not needed.
    Unpin(PickArgs),
    /// Have the next start go on from an older checkpoint, and the log after it.
    Rollback(RollbackArgs),
    /// Restore the list of the checkpoints, if it is lost or damaged.
    RebuildCatalog(RebuildArgs),
}

#[derive(Debug, Args)]
#[command(after_help = "\
It writes nothing, and may be used while a peer runs in the directory.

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
It writes nothing, and may be used while a peer runs in the directory. The exit code is 6 if
something is damaged or gone. A peer steps over a damaged checkpoint when it starts: the one before
it, and the log, make the same state.

Examples:
  quorate checkpoint verify DIR
  quorate checkpoint verify DIR --deep && echo whole
")]
struct VerifyArgs {
    /// The data directory.
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// Read every byte, instead of only looking whether all parts are there.
    #[arg(long)]
    deep: bool,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Debug, Args)]
#[command(after_help = "\
The two latest checkpoints always stay, and so do pinned ones. A running peer does this by itself.

Examples:
  quorate checkpoint gc DIR
  quorate checkpoint gc DIR --keep 3 --keep 5
")]
struct GcArgs {
    #[command(flatten)]
    place: Place,
    /// A checkpoint that is to stay this time; may be given several times.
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
    pick: Pick,
    /// Why it is to stay: people see it on the list.
    #[arg(long, value_name = "TEXT", default_value = "by hand")]
    reason: String,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Debug, Args)]
struct PickArgs {
    #[command(flatten)]
    pick: Pick,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Debug, Args)]
#[command(after_help = "\
This brings no older data back: the peer applies the log after that checkpoint again, and comes to
what it had. It helps where a newer checkpoint is suspected to be wrong. Newer ones leave the list.
It is refused if the log does not go back that far.

Examples:
  quorate checkpoint rollback DIR 3
")]
struct RollbackArgs {
    #[command(flatten)]
    pick: Pick,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Debug, Args)]
#[command(after_help = "\
It removes no checkpoint. A list that is whole stays as it is; an older one that is damaged goes.
All checkpoints on a restored list are pinned, since the old one may have had pins: unpin those that
may go.

Examples:
  quorate checkpoint rebuild-catalog DIR
")]
struct RebuildArgs {
    #[command(flatten)]
    place: Place,
    #[command(flatten)]
    output: OutputArgs,
}

/// The checkpoints of one history.
#[derive(Debug, Args)]
struct Place {
    /// The data directory; no peer may run in it.
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// The history that is meant, or the beginning of its id; needed only where there are several.
    #[arg(long, value_name = "GENESIS")]
    history: Option<String>,
}

/// One of them.
#[derive(Debug, Args)]
struct Pick {
    #[command(flatten)]
    place: Place,
    /// The checkpoint, as `quorate checkpoint list` shows it.
    #[arg(value_name = "ID", value_parser = id)]
    id: CheckpointId,
}

fn id(text: &str) -> Result<CheckpointId, String> {
    let id = text.parse();
    id.map_err(|_| "expected a number, as `quorate checkpoint list` shows it".to_owned())
}

/// Does what is asked of checkpoints.
pub(crate) fn run(args: CheckpointArgs) -> Outcome {
    use CheckpointCommand as Command;
    match args.command {
        Command::Create(args) => client::create_checkpoint(args),
        Command::List(args) => client::run(look::list(args)),
        Command::Verify(args) => client::run(look::verify(args)),
        Command::Gc(args) => client::run(change::gc(args)),
        Command::Pin(args) => client::run(change::pin(args.pick, Some(args.reason), args.output)),
        Command::Unpin(args) => client::run(change::pin(args.pick, None, args.output)),
        Command::Rollback(args) => client::run(change::roll_back(args)),
        Command::RebuildCatalog(args) => client::run(change::rebuild(args)),
    }
}

/// Returns the histories of which a data directory has checkpoints, and where they lie.
fn vaults(directory: &Path) -> Result<Vec<(GenesisId, PathBuf)>, Failure> {
    data_dir::vaults(directory).map_err(|error| failure::of_directory(&error))
}

impl Place {
    /// Keeps peers away from the directory.
    fn hold(&self) -> Result<Held, Failure> {
        data_dir::hold(&self.directory).map_err(|error| failure::of_directory(&error))
    }

    /// Finds the history that is meant, and where its checkpoints lie.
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
                "say which one is meant: --history GENESIS",
            )),
            (None, _) if ids.is_empty() => Err(Failure::new(
                Code::NotFound,
                format!("there are no checkpoints in {directory}"),
                "have its peer keep one: `quorate checkpoint create`",
            )),
            (None, _) => Err(Failure::new(
                Code::NotFound,
                format!("{directory} has no checkpoints of a history {beginning}"),
                format!("there are those of {ids}"),
            )),
        }
    }
}
