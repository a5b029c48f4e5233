//! `quorate recover` and `quorate step-aside`: disaster recovery on a stopped peer's directory.

mod failure;
mod report;

use std::path::{Path, PathBuf};

use clap::Args;
use quorate::{
    GroupId,
    data_dir::{self, Recovery},
};
use quorate_api::escape;
use serde::Serialize;
use serde_json::json;

use crate::{
    base::{
        data_dir::failure_of_named,
        outcome::{Code, Failure, Outcome},
        output::{self, Format, OutputArgs},
        stdout::unprinted,
        words,
    },
    offline::Replayer,
    peer::revived::Revived,
};
use report::Report;

/// Options of `quorate recover`.
#[derive(Debug, Args)]
#[command(after_help = "\
Use this only if a majority of the voters has lost its data for good, and only on one survivor.
Writes that only the lost voters had are lost, even if they were acknowledged.

Without --accept-data-loss, the command shows what the directory holds, changes nothing and exits
with code 2. With it, the state becomes a new history in which this peer is the only voter. The old
files are kept in DIR/retired. Other peers join when empty, or after `quorate step-aside`.

Examples:
  quorate recover DIR
  quorate recover DIR --accept-data-loss
")]
pub struct RecoverArgs {
    #[command(flatten)]
    target: Target,
    /// Make the directory's state a new history, and give up all later writes.
    #[arg(long)]
    accept_data_loss: bool,
    /// Make the new history's epoch higher than N, such as the epoch of an earlier recovery from
    /// another survivor. Fencing tokens then keep growing even if this clock is behind.
    #[arg(long, value_name = "N", value_parser = words::parse::epoch)]
    epoch_above: Option<u64>,
    #[command(flatten)]
    output: OutputArgs,
}

/// Options of `quorate step-aside`.
#[derive(Debug, Args)]
#[command(after_help = "\
Use this on each peer of the history that you give up after a split brain or a recovery. Writes
that only this history has are not merged: copy them first with `quorate export`.

The old files are kept in DIR/retired. At its next start, the peer joins the other history as a new
member. It does not return to the old history, and never bootstraps the group.

Examples:
  quorate step-aside DIR
")]
pub struct StepAsideArgs {
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Debug, Args)]
struct Target {
    /// The data directory of a stopped peer.
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// The group's id or a prefix of it, if the directory has several groups.
    #[arg(long, value_name = "ID")]
    group_id: Option<String>,
}

impl Target {
    fn group(&self) -> Result<Option<GroupId>, Failure> {
        let Some(typed) = &self.group_id else {
            return Ok(None);
        };
        let found = data_dir::inspect(&self.directory).map_err(|error| failure_of_named(&error))?;
        let prefix = typed.trim().to_ascii_lowercase();
        let groups = found.log.groups.iter().map(|it| it.group);
        let groups = Vec::from_iter(groups.filter(|id| id.to_string().starts_with(&prefix)));
        if let [group] = groups[..] {
            return Ok(Some(group));
        }
        let (directory, count) = (shown(&self.directory), groups.len());
        Err(Failure::new(
            Code::NotFound,
            format!("{count} groups in {directory} have an id that starts with {typed:?}"),
            "pass one of the ids that `quorate log inspect DIR --full-ids` lists",
        ))
    }

    /// Returns the directory as one word of a shell command.
    fn word(&self) -> String {
        let text = shown(&self.directory);
        let is_plain = |c: char| c.is_alphanumeric() || "/._-+:@,".contains(c);
        match text.chars().all(is_plain) {
            true => text,
            false => format!("'{}'", text.replace('\'', "'\\''")),
        }
    }
}

/// Runs `quorate recover`.
pub fn recover(args: &RecoverArgs, replayer: Replayer) -> Outcome {
    block_on(run_recover(args, replayer))
}

/// Runs `quorate step-aside`.
pub fn step_aside(args: &StepAsideArgs) -> Outcome {
    block_on(run_step_aside(args))
}

async fn run_recover(args: &RecoverArgs, replayer: Replayer) -> Result<(), Failure> {
    let (target, directory) = (&args.target, args.target.word());
    let (revived, observe) = Revived::observer();
    let mut recovery = Recovery::new(&target.directory).on_state(observe);
    if let Some(machine) = replayer.machine {
        recovery = machine.recover(recovery);
    }
    let program = replayer.name.as_deref().unwrap_or("quorate");
    let mut option = String::new();
    if let Some(group) = target.group()? {
        recovery = recovery.group(group);
        option = format!(" --group-id {group}");
    }
    if let Some(epoch) = args.epoch_above {
        recovery = recovery.epoch_above(epoch);
        option += &format!(" --epoch-above {epoch}");
    }
    if !args.accept_data_loss {
        let survivor = recovery.inspect().await.map_err(failure::of)?;
        let report = Report::new(&target.directory, &survivor, None, revived.get());
        print(args.output, &report.table(args.output.full_ids), &report)?;
        return Err(Failure::usage(
            "nothing was changed, because recovery can lose acknowledged writes",
            format!(
                "if a majority of the voters can still start, start them instead. Otherwise pick \
                 the survivor with the highest last entry and run `{program} recover \
                 {directory}{option} --accept-data-loss`"
            ),
        ));
    }
    let (survivor, history) = recovery.accept_data_loss().await.map_err(failure::of)?;
    let report = Report::new(&target.directory, &survivor, Some(&history), revived.get());
    print(args.output, &report.table(args.output.full_ids), &report)?;
    let network = escape::inert(&survivor.network);
    output::say(format_args!(
        "next: start this peer as before, with `--network {network} --data-dir {directory}` and \
         its other options. Run `quorate step-aside DIR` on any other old member before you \
         start it"
    ));
    Ok(())
}

async fn run_step_aside(args: &StepAsideArgs) -> Result<(), Failure> {
    let target = &args.target;
    let done = data_dir::step_aside(&target.directory, target.group()?).await;
    let done = done.map_err(failure::of)?;
    let (peer, genesis) = (done.peer.to_string(), done.genesis.to_string());
    let text = format!(
        "peer {} gave up history {}; its old files are in {}\n",
        words::id(&peer, args.output.full_ids),
        words::id(&genesis, args.output.full_ids),
        shown(&done.retired),
    );
    let object = json!({
        "peer": peer,
        "group": done.group.to_string(),
        "genesis": genesis,
        "retired": done.retired.to_string_lossy(),
    });
    print(args.output, &text, &object)?;
    output::say(format_args!(
        "next: start this peer as before, with `--data-dir {}` and its other options. It \
         joins the other history",
        target.word()
    ));
    Ok(())
}

fn block_on(work: impl Future<Output = Result<(), Failure>>) -> Outcome {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    match runtime.enable_all().build() {
        Ok(runtime) => runtime.block_on(work).into(),
        Err(error) => Outcome::Failed(error.into()),
    }
}

fn print(output: OutputArgs, text: &str, object: &impl Serialize) -> Result<(), Failure> {
    let printed = match output.format() {
        Format::Table => output::print(text.as_bytes()),
        Format::Json | Format::Jsonl => output::print(output::line(object).as_bytes()),
    };
    printed.map_err(|error| unprinted(&error))
}

fn shown(path: &Path) -> String {
    escape::inert(&path.to_string_lossy())
}
