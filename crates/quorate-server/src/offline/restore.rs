//! `quorate restore`: creates a data directory from a point in a backup.

mod destination;
pub(crate) mod origin;
mod report;
mod time;

use std::path::{Path, PathBuf};

use clap::Args;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use quorate::{
    GenesisId, Index,
    backup::{
        Restore, RestoreError, RestoreStage, Restored,
        store::{Plan, Reader, StoreError, Target},
    },
    with_causes,
};
use quorate_api::escape;

use self::{
    destination::Destination,
    report::{Planned, Report},
    time::Typed,
};
use crate::{
    base::{
        names::{self, name},
        outcome::{Code, Failure, Outcome},
        output, words,
    },
    offline::{
        Replayer,
        store::{self, HistoryArg, StoreArgs},
    },
    peer::{revived::Revived, stored_secret},
};

/// Options of `quorate restore`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct RestoreArgs {
    #[command(flatten)]
    store: StoreArgs,
    /// The data directory to create. It must be missing or empty, or hold an interrupted restore.
    #[arg(long, value_name = "DIR", required_unless_present = "dry_run")]
    data_dir: Option<PathBuf>,
    /// Restore the state after the log entry at this index.
    ///
    /// [default: the latest restorable index]
    #[arg(long, value_name = "N", conflicts_with = "to_time")]
    to_index: Option<u64>,
    /// Restore the latest state that is known to have been committed by this time.
    ///
    /// Examples: "2027-01-05 14:00", 2027-01-05T14:00:00Z, "14:00 +02:00", "yesterday 23:30",
    /// "10m ago". A time without a zone is local.
    #[arg(long, value_name = "TIME", value_parser = time::parse)]
    to_time: Option<Typed>,
    #[command(flatten)]
    history: HistoryArg,
    /// The network of the restored group. Another name than the original makes a separate group,
    /// which cannot disturb the original.
    ///
    /// [default: the original network, or a new name if the group is running on this machine]
    #[arg(long, value_name = "NAME", value_parser = name)]
    network: Option<String>,
    /// The file that holds the network's secret.
    ///
    /// [default: QUORATE_SECRET, the secret in an encrypted backup, or this user's default key]
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// Make the new history's epoch higher than N, such as the epoch of an earlier restore that
    /// never wrote to the backup. Fencing tokens then keep growing even if this clock is behind.
    #[arg(long, value_name = "N", value_parser = words::parse::epoch)]
    epoch_above: Option<u64>,
    /// Print the plan and change nothing. Reads the state, to list the tokens and peers in it.
    #[arg(long)]
    dry_run: bool,
    /// Print the plan and the result as one line of JSON.
    #[arg(long)]
    json: bool,
}

const EXAMPLES: &str = "\
The result is a new history with one voter. A server starts it with --data-dir DIR, and other peers
join it with empty directories. A restore only reads the backup. If it is interrupted, run it again:
it reuses its downloads.

Examples:
  quorate restore /mnt/backup --data-dir new
  quorate restore /mnt/backup --data-dir new --to-time \"10m ago\" --dry-run
  quorate restore /mnt/backup --data-dir drill --network drill
  quorate restore s3://bucket/shop --backup-key-file backup.key --data-dir new --to-index 1500
";

/// Runs the restore.
pub fn run(args: &RestoreArgs, replayer: Replayer) -> Outcome {
    match tokio::runtime::Runtime::new() {
        Ok(runtime) => runtime.block_on(restore(args, replayer)).into(),
        Err(error) => Outcome::Failed(error.into()),
    }
}

async fn restore(args: &RestoreArgs, replayer: Replayer) -> Result<(), Failure> {
    if let Some(dir) = &args.data_dir {
        Restore::check_directory(dir).map_err(failure)?;
    }
    let reader = args.store.open().await?;
    let plan = plan(args, &reader).await?;
    // The JSON report has the warnings in a field.
    for warning in plan.warnings.iter().filter(|_| !args.json) {
        output::say(format_args!("warning: {warning}"));
    }
    let catalog = reader.catalog();
    let source = catalog.history(Some(plan.history.id));
    let source = source.map_err(store::failure)?;

    let (revived, observe) = Revived::observer();
    let mut restore = Restore::new(&reader, plan.clone()).on_state(observe);
    if let Some(machine) = replayer.machine {
        restore = machine.restore(restore);
    }
    let (network, key_file) = (args.network.as_deref(), args.key_file.as_deref());
    let destination = Destination::choose(&plan.history, restore.group(), network, key_file)?;
    let mut report = Report::new(&Planned {
        location: reader.location(),
        catalog: &catalog,
        plan: &plan,
        time: args.to_time,
        dir: args.data_dir.as_deref(),
        destination: &destination,
    });
    if !args.json {
        print(report.plan())?;
    }
    if let Some(dir) = args.data_dir.as_deref().filter(|_| !args.dry_run) {
        let (secret, key) = destination.keys()?;
        let restore = restore
            .into_group(&destination.network, &key)
            .epoch_above(args.epoch_above.unwrap_or(0))
            .file(stored_secret::FILE, stored_secret::text(&secret))
            .file(origin::FILE, output::line(&destination.origin(source)));
        match with_progress(restore, dir).await {
            Ok(restored) => report.finish(&restored),
            Err(RestoreError::Store(error)) if error.is_damage() => {
                let history = Some(plan.history.id);
                return Err(with_intact_point(error, &reader, history, plan.target).await);
            }
            Err(error) => return Err(failure(error)),
        }
    } else if let Err(error) = restore.inspect().await {
        let why = failure(error).message;
        output::say(format_args!("warning: cannot list the tokens: {why}"));
    }
    report.access = revived.get().cloned();
    let is_built_in = plan.history.network == names::NETWORK;
    let server = replayer.name.or(is_built_in.then(|| names::UP.to_owned()));
    match args.json {
        true => print(&output::line(&report)),
        false => print(&report.result(server.as_deref())),
    }
}

async fn plan(args: &RestoreArgs, reader: &Reader) -> Result<Plan, Failure> {
    let target = match (args.to_index, args.to_time) {
        (Some(index), _) => Target::Index(Index(index)),
        (None, Some(typed)) => Target::Time(typed.time.to_utc()),
        (None, None) => Target::Latest,
    };
    let history = args.history.resolve(&reader.catalog())?;
    match reader.plan(history, target).await {
        Ok(plan) => Ok(plan),
        Err(error) if error.is_damage() && args.to_time.is_none() => {
            let limit = Index(args.to_index.unwrap_or(u64::MAX));
            Err(with_intact_point(error, reader, history, limit).await)
        }
        Err(error) => Err(explain_zone(store::failure(error), args.to_time)),
    }
}

/// Describes damage, and names the newest point up to `limit` that does not need the damaged part.
async fn with_intact_point(
    damage: StoreError,
    reader: &Reader,
    history: Option<GenesisId>,
    limit: Index,
) -> Failure {
    let Ok(history) = reader.catalog().history(history).map(|it| it.info.id) else {
        return store::failure(damage);
    };
    let intact = reader.newest_intact(history, limit, &damage).await;
    let mut failure = store::failure(damage);
    if let Ok(Some(Index(index))) = intact {
        failure.hint = format!(
            "the newest point whose objects are all there is index {index}; to restore it without \
             any later write, pass `--history {} --to-index {index}`",
            history.short()
        );
    }
    failure
}

/// Runs a restore with a progress bar, which is drawn only if stderr is a terminal.
async fn with_progress(restore: Restore, dir: &Path) -> Result<Restored, RestoreError> {
    let bar = ProgressBar::with_draw_target(None, ProgressDrawTarget::stderr());
    let style = ProgressStyle::with_template("{msg:9} [{bar:30}] {pos}/{len} objects, {elapsed}");
    bar.set_style(style.map_or(ProgressStyle::default_bar(), |it| it.progress_chars("=> ")));
    let shown = bar.clone();
    let restore = restore.on_progress(move |progress| {
        shown.set_length(progress.total);
        shown.set_position(progress.objects);
        shown.set_message(match progress.stage {
            RestoreStage::Snapshot => "snapshot",
            RestoreStage::Log => "log",
            _ => "writing",
        });
    });
    let restored = restore.run(dir).await;
    bar.finish_and_clear();
    restored
}

fn print(text: &str) -> Result<(), Failure> {
    output::print(text.as_bytes()).map_err(|error| {
        let message = format!("cannot write to stdout: {error}");
        Failure::new(Code::Failed, message, "check where the output goes")
    })
}

/// Adds the assumed zone to an error, which shows all times in UTC.
fn explain_zone(mut failure: Failure, time: Option<Typed>) -> Failure {
    if let Some(typed) = time.filter(|typed| typed.is_local) {
        let zone = typed.time.offset();
        failure.hint += &format!("; --to-time assumed the local time zone UTC{zone}");
    }
    failure
}

fn failure(error: RestoreError) -> Failure {
    let (code, hint) = match error {
        RestoreError::Store(error) => return store::failure(error),
        RestoreError::NotEmpty { .. } => (
            Code::Failed,
            "give --data-dir a new or empty directory; a restore never overwrites data",
        ),
        RestoreError::Locked { .. } => (Code::Locked, "wait for the other restore, or stop it"),
        RestoreError::OtherMachine { .. } => (
            Code::Failed,
            "run `PROGRAM restore` with the application that has this machine; one that is not \
             built on quorate_server::App needs quorate::backup::Restore",
        ),
        RestoreError::MachineVersion { .. } => (Code::Failed, "use a newer version of quorate"),
        _ if error.is_damage() => (
            Code::Damaged,
            "run `quorate backup verify --deep --replay`, or choose an earlier --to-index",
        ),
        _ => (
            Code::Failed,
            "fix the cause and run the same command again, which reuses the downloads",
        ),
    };
    Failure::new(code, escape::inert(&with_causes(&error)), hint)
}
