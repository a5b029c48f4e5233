//! `backup keygen`, `prune`, `compact`, `pin` and `unpin`.

use std::{path::PathBuf, time::Duration};

use clap::{
    Args,
    builder::{NonEmptyStringValueParser, RangedU64ValueParser},
};
use quorate::{
    Index,
    backup::store::{BackupKey, History, Reader, Retention, StoreError},
};
use quorate_api::escape;
use serde::Serialize;
use serde_json::json;

use super::{
    args::{HistoryArg, StoreArgs},
    inspect::history_rows,
    show,
};
use crate::base::{
    outcome::{Code, Failure},
    output::{self, Format, OutputArgs, columns},
    secret_file,
    words::{self, parse},
};

/// Options of `backup keygen`.
#[derive(Debug, Args)]
pub(super) struct KeygenArgs {
    /// The key file to create. An existing file is never overwritten.
    file: PathBuf,
}

/// Options of `backup prune`.
#[derive(Debug, Args)]
pub(super) struct PruneArgs {
    #[command(flatten)]
    store: StoreArgs,
    /// Keep the newest N snapshots of each history, and every index after the oldest of them.
    #[arg(long, value_name = "N", value_parser = RangedU64ValueParser::<usize>::new().range(1..))]
    keep_last: Option<usize>,
    /// Keep every point within this duration before a history's newest point, such as 30d.
    #[arg(long, value_name = "DURATION", value_parser = parse::duration)]
    keep_for: Option<Duration>,
    /// Keep all segments, for `quorate history`, and remove only snapshots.
    #[arg(long)]
    keep_log: bool,
    /// Remove every point of an older history, such as a drill or a damaged one.
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    drop_history: Option<String>,
    /// Show what would be removed, and change nothing.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    output: OutputArgs,
}

/// Options of `backup compact`.
#[derive(Debug, Args)]
pub(super) struct CompactArgs {
    #[command(flatten)]
    store: StoreArgs,
    /// Show what would be merged, and change nothing.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    output: OutputArgs,
}

/// Options of `backup pin`.
#[derive(Debug, Args)]
pub(super) struct PinArgs {
    #[command(flatten)]
    pin: UnpinArgs,
    /// The index to pin [default: the newest restorable index].
    #[arg(long, value_name = "N")]
    index: Option<u64>,
}

/// Options of `backup unpin`.
#[derive(Debug, Args)]
pub(super) struct UnpinArgs {
    #[command(flatten)]
    store: StoreArgs,
    /// The pin's name, such as "before the migration".
    name: String,
    #[command(flatten)]
    history: HistoryArg,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Serialize)]
struct Body<'a, T> {
    dry_run: bool,
    #[serde(flatten)]
    result: &'a T,
}

pub(super) fn keygen(args: &KeygenArgs) -> Result<(), Failure> {
    let text = format!(
        "{}\n",
        BackupKey::generate().map_err(super::failure)?.to_text()
    );
    let path = escape::inert(&args.file.display().to_string());
    let (message, hint) = match secret_file::create::create(&args.file, &text) {
        Ok(true) => {
            output::say(format_args!(
                "created {path}\nkeep a copy away from the peers: without the key, the backup \
                 cannot be restored"
            ));
            return Ok(());
        }
        Ok(false) => (
            format!("{path} already exists"),
            "choose another name: a backup may need the key in that file",
        ),
        Err(error) => (
            format!("cannot create {path}: {error}"),
            "check the directory's permissions",
        ),
    };
    Err(Failure::new(Code::Failed, message, hint))
}

pub(super) async fn prune(args: PruneArgs) -> Result<(), Failure> {
    let mut retention = Retention::default();
    retention.keep_last = args.keep_last;
    retention.keep_for = args.keep_for;
    retention.keep_log = args.keep_log;
    let dry_run = args.dry_run;
    let reader = args.store.open().await?;
    retention.drop_history = HistoryArg::find(args.drop_history.as_deref(), &reader.catalog())?;
    let result = &reader.prune(&retention, dry_run).await.map_err(|error| {
        let is_object = matches!(
            error,
            StoreError::Missing { .. } | StoreError::Damaged { .. }
        );
        let mut failure = super::failure(error);
        if is_object {
            failure.hint += "; a prune runs only if all that it keeps is intact, so keep less, \
                             `unpin` a damaged point, or give up an older history with \
                             --drop-history ID";
        }
        failure
    })?;
    note_versioning(&reader);
    if args.output.format() == Format::Table {
        for warning in &result.warnings {
            output::say(format_args!("warning: {warning}"));
        }
    }
    if args.keep_last.is_none() && args.keep_for.is_none() && args.drop_history.is_none() {
        output::say("note: without --keep-last or --keep-for, every restorable point stays");
    }
    show(args.output, &Body { dry_run, result }, || {
        let mut text = format!(
            "{} {} and {} ({}, {})\n",
            if dry_run { "would remove" } else { "removed" },
            words::count(result.snapshots, "snapshot"),
            words::count(result.segments, "segment"),
            words::count(result.deleted_objects, "object"),
            words::size(result.deleted_bytes),
        );
        for history in result.status.histories.iter().rev() {
            text.push('\n');
            text.push_str(&columns(&history_rows(history, args.output)));
        }
        text
    })
}

pub(super) async fn compact(args: CompactArgs) -> Result<(), Failure> {
    let dry_run = args.dry_run;
    let reader = args.store.open().await?;
    let result = &reader.compact(dry_run).await.map_err(super::failure)?;
    note_versioning(&reader);
    show(args.output, &Body { dry_run, result }, || {
        if result.merged_segments == 0 {
            return "there are no segments to merge\n".to_owned();
        }
        let verb = if dry_run { "would merge" } else { "merged" };
        let merged = words::count(result.merged_segments, "segment");
        format!("{verb} {merged} into {}\n", result.new_segments)
    })
}

fn note_versioning(reader: &Reader) {
    if reader.is_versioned() {
        output::say(
            "note: the bucket is versioned, so deleted objects keep their space until a lifecycle \
             rule expires noncurrent versions",
        );
    }
}

pub(super) async fn pin(PinArgs { pin: args, index }: PinArgs) -> Result<(), Failure> {
    let reader = args.store.open().await?;
    let catalog = reader.catalog();
    let history = catalog
        .history(args.history.resolve(&catalog)?)
        .map_err(super::failure)?;
    let index = index.map(Index).or_else(|| history.restorable_index());
    let index = index
        .ok_or(StoreError::NothingRestorable)
        .map_err(super::failure)?;
    let (id, name) = (history.info.id, args.name.trim());
    reader.pin(id, index, name).await.map_err(super::failure)?;
    let body = json!({"history": id.to_string(), "name": name, "index": index});
    show(args.output, &body, || {
        format!(
            "pinned index {} as {}\n",
            index.0,
            escape::quoted(name.as_bytes())
        )
    })
}

pub(super) async fn unpin(args: UnpinArgs) -> Result<(), Failure> {
    let reader = args.store.open().await?;
    let (catalog, name) = (reader.catalog(), args.name.trim());
    let has_pin = |history: &&History| history.pins.iter().any(|pin| pin.name == name);
    let pinned = catalog
        .histories()
        .iter()
        .rfind(has_pin)
        .map(|it| it.info.id);
    let id = catalog
        .history(args.history.resolve(&catalog)?.or(pinned))
        .map_err(super::failure)?
        .info
        .id;
    reader.unpin(id, name).await.map_err(super::failure)?;
    let body = json!({"history": id.to_string(), "name": name});
    show(args.output, &body, || {
        format!("removed the pin {}\n", escape::quoted(name.as_bytes()))
    })
}
