//! `history`: prints the changes that a backup holds, as JSON lines.

mod event;

use std::io;

use clap::Args;
use quorate::{
    Index,
    backup::store::{History, StoreError},
    history::{
        BoxError, Change, Handler, MemoryStore, MemoryTransaction, Recovery, RecoveryError, Scope,
        Start,
    },
    with_causes,
};
use quorate_api::{entry, escape};
use quorate_http::unstable::{Blob, KV};

use crate::{
    base::{
        outcome::{Code, Failure, Outcome},
        output, runtime, stdout,
    },
    commands::backup::{
        self,
        args::{HistoryArg, StoreArgs},
    },
};

/// Attempts per object. The store's client retries within each attempt, too.
const ATTEMPTS: u32 = 3;

/// Bytes of lines that are printed together.
const PRINT_BYTES: usize = 64 << 10;

/// Options of `quorate history`.
#[derive(Debug, Args)]
#[command(after_help = "\
Each line is {\"index\":N,\"key\":TEXT,\"value\":BASE64}, in log order. A deleted key has the value
null, and a key that is not UTF-8 is in \"key_base64\". A write that changed nothing, such as a
failed compare and swap, has no line. A key that expired has \"expired\":true.

With --all, the lines describe every collection, including those of a program that uses the library.
Each line has \"collection\", \"kind\" and \"event\". Keys and values are base64 of their stored
encodings. A backup has no types, but --decode adds what can be read without them.

Without --from, the output starts where the backup's last unbroken range starts. The keys that
existed at that index come first, so the lines always add up to the group's state.

Examples:
  quorate history ./backup --prefix users/
  quorate history s3://bucket/shop --backup-key-file backup.key --from 1000 --to 2000
  quorate history ./backup | jq -c 'select(.value == null)'
")]
pub(crate) struct HistoryArgs {
    #[command(flatten)]
    store: StoreArgs,
    /// Print only changes of keys with this prefix.
    #[arg(long, value_name = "PREFIX")]
    prefix: Option<String>,
    /// Print the changes of all collections, not only of the keys that `quorate put` writes.
    #[arg(long, conflicts_with = "prefix")]
    all: bool,
    /// Add "key" if a key is text, and "value_json" if a value is an object or an array in `Cbor`
    /// or in a JSON collection.
    #[arg(long, requires = "all")]
    decode: bool,
    /// The index of the first entry.
    #[arg(long, value_name = "N")]
    from: Option<u64>,
    /// The index of the last entry [default: the newest in the backup].
    #[arg(long, value_name = "N")]
    to: Option<u64>,
    #[command(flatten)]
    history: HistoryArg,
}

/// Runs `quorate history`.
pub(crate) fn run(args: HistoryArgs) -> Outcome {
    runtime::run(print_history(args))
}

async fn print_history(args: HistoryArgs) -> Result<(), Failure> {
    if let Some((from, to)) = args.from.zip(args.to).filter(|(from, to)| from > to) {
        return Err(Failure::usage(
            format!("--from {from} is after --to {to}"),
            format!("swap them: --from {to} --to {from}"),
        ));
    }
    let reader = args.store.open().await?;
    let catalog = reader.catalog();
    let history = catalog
        .history(args.history.resolve(&catalog)?)
        .map_err(backup::failure)?;
    let start = start(&args, history).map_err(backup::failure)?;
    let mut recovery = Recovery::from_backup(reader)
        .history(history.info.id)
        .scope(if args.all {
            Scope::default()
        } else {
            Scope::map(KV)
        })
        .start(start)
        .prefetch(args.store.flags.concurrent_downloads)
        .max_attempts(ATTEMPTS);
    if let Some(to) = args.to {
        recovery = recovery.until(Index(to));
    }
    let mut printer = Printer {
        all: args.all,
        decodes: args.decode,
        prefix: args.prefix.unwrap_or_default().into_bytes(),
        lines: String::new(),
    };
    let mut store = MemoryStore::default();
    let printed = recovery.run(&mut printer, &mut store).await;
    printed.map(drop).or_else(explain)
}

fn start(args: &HistoryArgs, history: &History) -> Result<Start, StoreError> {
    // A plan fails with the restorable ranges if the index is outside them.
    if let Some(to) = args.to.filter(|to| *to > 0) {
        history.plan(Index(to))?;
    }
    let ranges = history.ranges();
    let end = ranges.last().ok_or(StoreError::NothingRestorable)?.last;
    if let Some(from) = args.from {
        // The index after the end is valid, for a caller that polls for new changes.
        if from > end.next().0 {
            history.plan(Index(from))?;
        }
        return Ok(Start::AfterIndex(Index(from.saturating_sub(1))));
    }
    let to = args.to.map_or(end, Index);
    let starts = ranges.iter().map(|range| range.first);
    let first = starts
        .filter(|first| *first <= to)
        .max()
        .unwrap_or_default();
    if first > Index(1) {
        output::say(format_args!(
            "note: the backup has every change after index {0}; lines with index {0} are the keys \
             that existed then",
            first.0
        ));
    }
    Ok(Start::SnapshotAt(first))
}

/// Converts a recovery's error. A reader that has closed stdout is not a failure.
fn explain(error: RecoveryError) -> Result<(), Failure> {
    let (code, hint) = match error {
        RecoveryError::Backup(error) => return Err(backup::failure(error)),
        RecoveryError::Handler(ref cause) => match cause.downcast_ref::<io::Error>() {
            Some(io) if io.kind() == io::ErrorKind::BrokenPipe => return Ok(()),
            Some(io) => return Err(stdout::unprinted(io)),
            None => (Code::Failed, "read this backup with the library"),
        },
        RecoveryError::Missing { .. } | RecoveryError::AfterEnd { .. } => (
            Code::Failed,
            "omit --from, or keep --from and --to within one range, after its first index",
        ),
        RecoveryError::Mismatch { .. } => (
            Code::Damaged,
            "run `quorate backup verify --deep` on the backup to see all damage",
        ),
        RecoveryError::OtherMachine { .. } | RecoveryError::MachineVersion { .. } => (
            Code::Damaged,
            "read this backup with the program that wrote it",
        ),
        _ => (
            Code::Failed,
            "check that the store is reachable, then try again",
        ),
    };
    Err(Failure::new(
        code,
        escape::inert(&with_causes(&error)),
        hint,
    ))
}

struct Printer {
    all: bool,
    decodes: bool,
    prefix: Vec<u8>,
    /// The lines that are not printed yet.
    lines: String,
}

impl Printer {
    fn add_key(&mut self, change: &Change) -> Result<(), BoxError> {
        let key: Vec<u8> = change.key()?;
        if !key.starts_with(&self.prefix) {
            return Ok(());
        }
        let (value, mut object) = (change.value::<Blob>()?, String::new());
        entry::write(&mut object, &key, value.as_ref().map(|value| &value.0[..]));
        let (index, fields) = (change.cursor().index.0, &object[1..object.len() - 1]);
        let expired = if change.is_expiry() {
            ",\"expired\":true"
        } else {
            ""
        };
        self.lines += &format!("{{\"index\":{index},{fields}{expired}}}\n");
        Ok(())
    }

    /// Prints on another thread, so that a pager does not make the running downloads time out.
    async fn flush(&mut self) -> Result<(), BoxError> {
        let mut lines = std::mem::take(&mut self.lines);
        if output::is_terminal() {
            lines = escape::inert(&lines);
        }
        let printing = tokio::task::spawn_blocking(move || output::print_on(lines.as_bytes()));
        match printing.await?? {
            true => Ok(()),
            false => Err(io::Error::from(io::ErrorKind::BrokenPipe).into()),
        }
    }
}

impl Handler for Printer {
    type Transaction = MemoryTransaction;
    const NAME: &'static str = "history";

    async fn handle_change(&mut self, change: &Change) -> Result<(), BoxError> {
        match self.all {
            true => self.lines.extend(event::line(change, self.decodes)),
            false => self.add_key(change)?,
        }
        if self.lines.len() >= PRINT_BYTES {
            self.flush().await?;
        }
        Ok(())
    }

    async fn save(&mut self, _: &mut MemoryTransaction) -> Result<(), BoxError> {
        self.flush().await
    }
}
