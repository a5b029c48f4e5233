//! `checkpoint gc`, `pin`, `unpin`, `rollback` and `rebuild-catalog`: changes to the catalog.
//!
//! Each command locks the data directory first, so that no peer can start meanwhile and find its
//! checkpoints locked.

use std::path::Path;

use quorate::{
    Cursor, GenesisId,
    checkpoints::{
        ChangeError, CheckpointId, Checkpointer, Depth, ListedCheckpoint, VaultError,
        rebuild_catalog_local,
    },
    data_dir, with_causes,
};
use quorate_http::unstable::CheckpointBody;
use serde_json::json;

use crate::base::{
    outcome::{Code, Failure},
    output::{self, Format, OutputArgs},
    stdout::unprinted,
};

use super::{
    CheckpointRef, GcArgs, RebuildArgs, RollbackArgs,
    failure::{of_change, of_directory, of_vault},
    inspect::table,
};

/// Removes the checkpoints that are no longer needed.
pub(super) async fn gc(args: GcArgs) -> Result<(), Failure> {
    let _held = args.place.hold()?;
    let (_, path) = args.place.vault()?;
    let directory = &args.place.directory;
    let mut vault = open(&path, directory).await?;
    for id in &args.keep {
        find(&vault, *id, directory)?;
    }
    let collected = vault.gc(&args.keep).await;
    let collected = collected.map_err(|error| of_change(&error, directory))?;
    let removed = &collected.removed;
    let text = format!(
        "{}; {} bytes freed, {} bytes in use\n",
        describe_removed(removed, "no checkpoint removed"),
        collected.bytes_freed,
        collected.bytes_in_use
    );
    let object = json!({
        "removed": numbers(removed),
        "bytes_freed": collected.bytes_freed,
        "bytes_in_use": collected.bytes_in_use,
        "failed_deletes": collected.failed_deletes,
    });
    print(args.output, &text, &object)
}

/// Pins a checkpoint, or unpins it if there is no reason.
pub(super) async fn pin(
    pick: CheckpointRef,
    reason: Option<String>,
    output: OutputArgs,
) -> Result<(), Failure> {
    let _held = pick.place.hold()?;
    let (_, path) = pick.place.vault()?;
    let directory = &pick.place.directory;
    let mut vault = open(&path, directory).await?;
    let done = vault.pin(pick.id, reason.clone()).await;
    done.map_err(|error| of_change(&error, directory))?;
    let text = match &reason {
        Some(reason) => format!("pinned checkpoint {}: {reason}\n", pick.id),
        None => format!("unpinned checkpoint {}\n", pick.id),
    };
    print(output, &text, &json!({"id": pick.id.0, "pinned": reason}))
}

/// Removes the checkpoints that are newer than the chosen one from the catalog.
pub(super) async fn roll_back(args: RollbackArgs) -> Result<(), Failure> {
    let CheckpointRef { place, id } = &args.pick;
    let directory = &place.directory;
    let _held = place.hold()?;
    let (history, path) = place.vault()?;
    let mut vault = open(&path, directory).await?;
    let chosen = find(&vault, *id, directory)?;
    check_log(directory, history, &chosen, &vault)?;
    // If the chosen checkpoint were damaged, the peer could have nothing left to start from.
    let looked = vault.vault().verify(Depth::Deep).await;
    let problems = looked.map_err(|error| of_vault(&error, directory))?;
    if let Some(problem) = problems.iter().find(|problem| problem.hurts.contains(id)) {
        return Err(Failure::new(
            Code::Damaged,
            format!(
                "{chosen} cannot be used: {}; nothing was changed",
                with_causes(&problem.why)
            ),
            "choose another checkpoint from `quorate checkpoint list`",
        ));
    }
    let removed = vault.roll_back(*id).await;
    let removed = removed.map_err(|error| of_change(&error, directory))?;
    let text = format!(
        "the next start will use {chosen} and replay the log after it; {}\n",
        describe_removed(&removed, "it is already the newest")
    );
    let object = json!({"id": id.0, "removed": numbers(&removed)});
    print(args.output, &text, &object)
}

/// Refuses a rollback unless the log covers every entry from the chosen checkpoint to the newest
/// one, which the rollback removes.
fn check_log(
    directory: &Path,
    history: GenesisId,
    chosen: &ListedCheckpoint,
    vault: &Checkpointer,
) -> Result<(), Failure> {
    let inspection = data_dir::inspect(directory).map_err(|error| of_directory(&error))?;
    let mut groups = inspection.log.groups.iter();
    let refused = |why: String| {
        Err(Failure::new(
            Code::Damaged,
            format!("{why}; nothing was changed"),
            "choose a newer checkpoint from `quorate checkpoint list`; `quorate log inspect` \
             shows the log's range",
        ))
    };
    let Some(group) = groups.find(|group| group.genesis == Some(history)) else {
        return refused(format!("the log no longer belongs to history {history}"));
    };
    let index = |cursor: Cursor| cursor.index.0;
    let (base, last) = (index(group.base), index(group.last));
    if index(chosen.about.cursor) < base {
        return refused(format!(
            "{chosen} is too old: the log begins after index {base}"
        ));
    }
    // Entries that a crash or damage has cut from the log may exist only in a newer checkpoint.
    let newest = vault.list().last().filter(|newest| newest.id != chosen.id);
    let newest = newest.map_or(0, |newest| index(newest.about.cursor));
    if last < newest {
        return refused(format!(
            "the log ends at index {last}, but a newer checkpoint reaches index {newest}: this \
             peer would lose the entries in between"
        ));
    }
    Ok(())
}

/// Rebuilds a lost or damaged catalog.
pub(super) async fn rebuild(args: RebuildArgs) -> Result<(), Failure> {
    let _held = args.place.hold()?;
    let (history, path) = args.place.vault()?;
    let directory = &args.place.directory;
    let rebuilt = rebuild_catalog_local(&path).await;
    let rebuilt = rebuilt.map_err(|error| of_vault(&error, directory))?;
    let listed = rebuilt.checkpoints.iter();
    let listed: Vec<_> = listed.map(|one| CheckpointBody::of(history, one)).collect();
    let left_out: Vec<String> = rebuilt.left_out.iter().map(with_causes).collect();
    let replaced: Vec<String> = rebuilt.replaced.iter().map(with_causes).collect();
    let mut text = match rebuilt.was_good {
        true if rebuilt.replaced.is_empty() => "the catalog is intact; nothing was changed\n",
        true => "the catalog is intact\n",
        false => "rebuilt the catalog and pinned all checkpoints; unpin those you do not need\n",
    }
    .to_owned();
    text.extend(replaced.iter().map(|why| format!("replaced: {why}\n")));
    text.extend(left_out.iter().map(|why| format!("skipped: {why}\n")));
    text.push_str(&table(&listed, args.output));
    let object = json!({
        "was_good": rebuilt.was_good,
        "checkpoints": listed,
        "left_out": left_out,
        "replaced": replaced,
    });
    print(args.output, &text, &object)
}

/// Opens the checkpoints in `path` for changes, and reports any repair of the catalog.
async fn open(path: &Path, directory: &Path) -> Result<Checkpointer, Failure> {
    let opened: Result<_, VaultError> = Checkpointer::open_local(path).await;
    let (vault, opened) = opened.map_err(|error| of_vault(&error, directory))?;
    for damaged in opened.damaged_catalogs {
        output::say(format_args!(
            "note: {damaged}; rebuilt the catalog and pinned all checkpoints"
        ));
    }
    Ok(vault)
}

/// Finds a checkpoint in the catalog.
fn find(
    vault: &Checkpointer,
    id: CheckpointId,
    directory: &Path,
) -> Result<ListedCheckpoint, Failure> {
    let found = vault.list().iter().find(|one| one.id == id).cloned();
    found.ok_or_else(|| of_change(&ChangeError::Unknown { id }, directory))
}

fn numbers(ids: &[CheckpointId]) -> Vec<u64> {
    ids.iter().map(|id| id.0).collect()
}

/// Names the removed checkpoints, or returns `nothing` if there are none.
fn describe_removed(ids: &[CheckpointId], nothing: &str) -> String {
    let names: Vec<String> = ids.iter().map(CheckpointId::to_string).collect();
    match names.len() {
        0 => nothing.to_owned(),
        1 => format!("removed checkpoint {}", names[0]),
        _ => format!("removed checkpoints {}", names.join(", ")),
    }
}

fn print(output: OutputArgs, text: &str, object: &serde_json::Value) -> Result<(), Failure> {
    let text = match output.format() {
        Format::Table => text.to_owned(),
        Format::Json | Format::Jsonl => output::line(object),
    };
    output::print(text.as_bytes()).map_err(|error| unprinted(&error))
}
