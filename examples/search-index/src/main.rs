//! A search index in an embedded database, rebuilt from a group's history.

#![forbid(unsafe_code)]
#![allow(clippy::print_stdout, clippy::print_stderr)] // An example prints its results.

mod database;
mod index;
mod sample;

use std::{path::PathBuf, process::ExitCode, time::Duration};

use clap::{Args, Parser};
use futures::StreamExt as _;
use quorate::{
    backup::store::{BackupKey, Reader, StoreConfig},
    history::{BoxError, Phase, Progress, Recovery, Scope, Start},
    with_causes,
};

use self::{database::Database, index::Indexer};

/// The map that `quorate up` serves, so that its backups can be indexed too.
const MAP: &str = "kv";

/// Builds a search index from a group's backup.
#[derive(Parser)]
enum Command {
    /// Write sample documents to a group, and leave its backup in a new directory.
    Sample {
        backup: PathBuf,
        #[arg(long, default_value_t = 50)]
        documents: usize,
    },
    /// Build the index, or resume an interrupted build.
    Build(BuildArgs),
    /// List the documents that contain a word.
    Search { database: PathBuf, word: String },
}

#[derive(Args)]
struct BuildArgs {
    /// The backup's directory.
    backup: PathBuf,
    /// The index file.
    database: PathBuf,
    /// The file with the backup's encryption key.
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// Start from the newest snapshot instead of the first entry.
    #[arg(long)]
    from_snapshot: bool,
    /// Discard the index and build it again.
    #[arg(long)]
    rebuild: bool,
    /// Print the progress to stderr.
    #[arg(long)]
    progress: bool,
    /// The time between saves.
    #[arg(long, value_name = "MS", default_value_t = 1_000)]
    save_interval: u64,
}

#[tokio::main]
pub(crate) async fn main() -> ExitCode {
    match Box::pin(run(Command::parse())).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {}", with_causes(&*error));
            ExitCode::FAILURE
        }
    }
}

async fn run(command: Command) -> Result<(), BoxError> {
    match command {
        Command::Sample { backup, documents } => {
            sample::write(&backup, documents).await?;
            println!("wrote {documents} documents, then changed or removed every fifth");
        }
        Command::Build(args) => build(args).await?,
        Command::Search { database, word } => {
            let database = Database(redb::Database::open(database)?);
            for name in index::search(&database, &word)? {
                println!("{}", name.escape_debug());
            }
        }
    }
    Ok(())
}

async fn build(args: BuildArgs) -> Result<(), BoxError> {
    let mut config = StoreConfig::directory(&args.backup);
    if let Some(file) = &args.key_file {
        config = config.key(BackupKey::read(file)?);
    }
    let backup = Reader::open(&config).await?;
    let mut recovery = Recovery::from_backup(backup)
        .scope(Scope::map(MAP))
        .save_interval(Duration::from_millis(args.save_interval));
    if args.from_snapshot {
        recovery = recovery.start(Start::Snapshot);
    }
    if args.rebuild {
        recovery = recovery.reset();
    }
    let progress = recovery.progress().for_each(move |progress| async move {
        if args.progress {
            show(&progress);
        }
    });
    let mut database = Database(redb::Database::create(&args.database)?);
    let showing = tokio::spawn(progress);
    recovery.run(&mut Indexer::default(), &mut database).await?;
    showing.await?;
    println!("{}", index::summary(&database)?);
    Ok(())
}

fn show(progress: &Progress) {
    let (percent, saved, end) = (progress.percent(), progress.saved.0, progress.end.0);
    match &progress.phase {
        Phase::Running | Phase::Done => eprintln!("{percent} %: saved {saved} of {end}"),
        Phase::Retrying { error, .. } => eprintln!("{percent} %: retrying: {error}"),
        _ => {}
    }
}
