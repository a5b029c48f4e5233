//! `backup status` and `backup list`.

use chrono::Local;
use clap::Args;
use quorate::{
    GenesisId, Index,
    backup::store::{Catalog, GapCause, History, HistoryStatus, Reader, Status, Time},
};
use quorate_api::escape;
use serde::Serialize;
use serde_json::{Value, json};

use super::{
    args::{HistoryArg, StoreArgs},
    show,
};
use crate::base::{
    outcome::Failure,
    output::{self, Format, OutputArgs, columns},
    stdout, words,
};

/// Options of `backup status` and `backup list`.
#[derive(Debug, Args)]
#[command(mut_arg("history", |arg| arg.help("Show only the history whose id starts with ID")))]
pub(super) struct InspectArgs {
    #[command(flatten)]
    store: StoreArgs,
    #[command(flatten)]
    history: HistoryArg,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Serialize)]
struct StatusBody {
    location: String,
    encrypted: bool,
    #[serde(flatten)]
    status: Status,
}

/// One line of `backup list`.
#[derive(Serialize)]
struct Item {
    history: String,
    kind: &'static str,
    first: Index,
    last: Index,
    time: Option<Time>,
    bytes: Option<u64>,
    #[serde(flatten)]
    fields: Value,
    #[serde(skip)]
    details: String,
}

pub(super) async fn status(args: InspectArgs) -> Result<(), Failure> {
    let reader = args.store.open().await?;
    // A damaged journal still shows the points before the damage, and then fails the command.
    let refreshed = reader.refresh().await;
    let catalog = reader.catalog();
    let mut status = catalog.status();
    if let Some(id) = args.history.resolve(&catalog)? {
        let chosen = catalog.history(Some(id)).map_err(super::failure)?.status();
        status.history = Some(chosen.history.clone());
        status.restorable_index = chosen.restorable_index;
        (status.ranges, status.gaps) = (chosen.ranges.clone(), chosen.gaps.clone());
        status.histories = vec![chosen];
    }
    let body = StatusBody {
        location: reader.location(),
        encrypted: reader.is_encrypted(),
        status,
    };
    show(args.output, &body, || status_text(&body, args.output))?;
    refreshed.map_err(super::failure)
}

fn row(name: &str, value: impl Into<String>) -> Vec<String> {
    vec![name.to_owned(), value.into()]
}

fn status_text(body: &StatusBody, output: OutputArgs) -> String {
    let status = &body.status;
    let encryption = if body.encrypted {
        "encrypted"
    } else {
        "not encrypted"
    };
    let location = escape::line(body.location.as_bytes());
    let mut rows = vec![row("backup", format!("{location} ({encryption})"))];
    for (name, value) in [("network", &status.network), ("group", &status.group)] {
        let value = value.as_ref().filter(|value| !value.is_empty());
        rows.extend(value.map(|value| row(name, escape::line(value.as_bytes()))));
    }
    let writer = status
        .writer
        .as_deref()
        .map(|it| words::id(it, output.full_ids));
    rows.push(row(
        "writer",
        escape::line(writer.unwrap_or("none").as_bytes()),
    ));
    if status.histories.is_empty() {
        rows.push(row("restorable", "nothing yet"));
    }
    // The history that a restore uses by default comes first.
    let mut histories = Vec::from_iter(status.histories.iter().rev());
    histories.sort_by_key(|it| Some(&it.history) != status.history.as_ref());
    for history in histories {
        rows.push(Vec::new());
        rows.extend(history_rows(history, output));
    }
    columns(&rows)
}

/// Returns the lines that describe one history.
pub(super) fn history_rows(history: &HistoryStatus, output: OutputArgs) -> Vec<Vec<String>> {
    let mut rows = vec![row("history", words::id(&history.history, output.full_ids))];
    if history.ranges.is_empty() {
        rows.push(row("restorable", "nothing yet"));
    }
    for range in &history.ranges {
        let (first, last) = (range.first.0, range.last.0);
        let (from, to) = (local(range.first_time), local(range.last_time));
        rows.push(row(
            "restorable",
            format!("index {first} to {last} ({from} to {to})"),
        ));
    }
    for gap in &history.gaps {
        let cause = match gap.cause {
            GapCause::Skipped => "the group compacted its log before the upload",
            GapCause::Pruned => "pruned",
            _ => "not uploaded",
        };
        rows.push(row(
            "gap",
            format!("index {} to {} ({cause})", gap.first.0, gap.last.0),
        ));
    }
    let newest = history
        .snapshot_index
        .map(|it| format!(", the newest at index {}", it.0));
    let newest = newest.unwrap_or_default();
    rows.push(row("snapshots", format!("{}{newest}", history.snapshots)));
    let size = words::size(history.segment_bytes);
    rows.push(row("segments", format!("{} ({size})", history.segments)));
    for pin in &history.pins {
        let name = escape::line(pin.name.as_bytes());
        rows.push(row("pin", format!("index {}: {name}", pin.index.0)));
    }
    rows
}

fn local(time: Time) -> String {
    time.with_timezone(&Local).format("%F %T %:z").to_string()
}

pub(super) async fn list(args: InspectArgs) -> Result<(), Failure> {
    let reader = args.store.open().await?;
    let refreshed = reader.refresh().await;
    let chosen = args.history.resolve(&reader.catalog())?;
    let items = loop {
        let catalog = reader.catalog();
        let listed = items(&reader, &catalog, chosen).await;
        // A concurrent prune or compaction replaces the objects that list the segments.
        if listed.is_ok() || reader.refresh().await.is_err() || !was_shortened(&catalog, &reader) {
            break listed?;
        }
    };
    let of_kind = |kind| {
        items
            .iter()
            .filter(|it| it.kind == kind)
            .collect::<Vec<_>>()
    };
    let text = match args.output.format() {
        Format::Table => table(&items, args.output),
        Format::Jsonl => items.iter().map(output::line).collect(),
        Format::Json => output::line(&json!({
            "configurations": of_kind("configuration"),
            "snapshots": of_kind("snapshot"),
            "segments": of_kind("segment"),
            "pins": of_kind("pin"),
        })),
    };
    output::print(text.as_bytes()).map_err(|error| stdout::unprinted(&error))?;
    refreshed.map_err(super::failure)
}

fn was_shortened(before: &Catalog, reader: &Reader) -> bool {
    let segments = |catalog: &Catalog| -> u64 {
        catalog
            .histories()
            .iter()
            .map(|it| it.status().segments)
            .sum()
    };
    segments(&reader.catalog()) < segments(before)
}

async fn items(
    reader: &Reader,
    catalog: &Catalog,
    chosen: Option<GenesisId>,
) -> Result<Vec<Item>, Failure> {
    let mut all = Vec::new();
    for history in catalog.histories() {
        let id = history.info.id;
        if chosen.is_some_and(|chosen| chosen != id) {
            continue;
        }
        let mut items = Vec::new();
        for (first, last) in history.log_ranges() {
            let segments = reader.segment_list(id, first, last).await;
            let segments = segments.map_err(super::failure)?;
            items.extend(segments.iter().map(|span| Item {
                history: id.to_string(),
                kind: "segment",
                first: span.first.index,
                last: span.last.index,
                time: Some(span.last_time),
                bytes: Some(span.bytes),
                fields: json!({"object": span.object_name()}),
                details: words::count(span.last.index.0 - span.first.index.0 + 1, "entry"),
            }));
        }
        items.extend(points(history));
        items.sort_by_key(|item| item.last);
        all.append(&mut items);
    }
    Ok(all)
}

/// Returns the configuration records, snapshots and pins of a history.
fn points(history: &History) -> Vec<Item> {
    let at = |kind, index: Index, mut fields: Value, details| {
        fields["index"] = index.0.into();
        Item {
            history: history.info.id.to_string(),
            kind,
            first: index,
            last: index,
            time: None,
            bytes: None,
            fields,
            details,
        }
    };
    let mut items = Vec::new();
    for record in &history.configurations {
        let (members, version) = (record.configuration.without_holds(), record.machine_version);
        let [voters, learners] = [&members.voters, &members.learners].map(|list| {
            list.iter()
                .map(|it| it.peer.to_string())
                .collect::<Vec<_>>()
        });
        let details = format!(
            "{}, {}, machine version {version}",
            words::count(voters.len() as u64, "voter"),
            words::count(learners.len() as u64, "learner")
        );
        let fields = json!({"voters": voters, "learners": learners, "machine_version": version});
        items.push(at("configuration", record.index, fields, details));
    }
    for snapshot in &history.snapshots {
        let about = &snapshot.about;
        let fields = json!({
            "term": about.cursor.term,
            "items": about.items,
            "parts": snapshot.parts,
            "new_bytes": snapshot.new_bytes,
            "digest": data_encoding::HEXLOWER.encode(&about.digest),
        });
        let new = words::size(snapshot.new_bytes);
        let details = format!("{}, {new} new", words::count(about.items, "item"));
        items.push(Item {
            time: Some(about.created),
            bytes: Some(snapshot.bytes),
            ..at("snapshot", snapshot.index(), fields, details)
        });
    }
    for pin in &history.pins {
        let details = escape::line(pin.name.as_bytes());
        items.push(at("pin", pin.index, json!({"name": pin.name}), details));
    }
    items
}

fn table(items: &[Item], output: OutputArgs) -> String {
    let head = [
        "HISTORY", "KIND", "FIRST", "LAST", "TIME", "SIZE", "DETAILS",
    ];
    let mut rows = vec![head.map(str::to_owned).to_vec()];
    rows.extend(items.iter().map(|item| {
        vec![
            words::id(&item.history, output.full_ids).to_owned(),
            item.kind.to_owned(),
            item.first.0.to_string(),
            item.last.0.to_string(),
            item.time.map_or_else(|| "-".to_owned(), local),
            item.bytes.map_or_else(|| "-".to_owned(), words::size),
            item.details.clone(),
        ]
    }));
    columns(&rows)
}
