//! The plan and the result of a restore, for people and as JSON.

use std::path::Path;

use chrono::{DateTime, FixedOffset, Local, SecondsFormat, Utc};
use quorate::backup::{
    Restored,
    store::{Catalog, Plan},
};
use quorate_api::escape;
use serde::Serialize;

use super::{
    destination::{Destination, SecretSource},
    time::Typed,
};
use crate::{
    base::{output, words},
    peer::revived::Revived,
    platform::terminal::quoted,
};

/// The output of `restore --json`.
#[derive(Debug, Serialize)]
pub(super) struct Report {
    source: String,
    history: String,
    other_histories: usize,
    target_index: u64,
    /// The time by which the target was committed, if it is known.
    target_time: Option<String>,
    requested_time: Option<String>,
    time_zone: Option<String>,
    snapshot_index: Option<u64>,
    entries: u64,
    segments: u64,
    download_bytes: u64,
    data_dir: Option<String>,
    network: String,
    group: String,
    drill: bool,
    secret: SecretSource,
    warnings: Vec<String>,
    /// `None` if a dry run could not read the state.
    pub(super) access: Option<Revived>,
    /// `None` in a dry run.
    restored: Option<Outcome>,
    #[serde(skip)]
    plan: String,
}

#[derive(Debug, Serialize)]
struct Outcome {
    history: String,
    epoch: u64,
    peer: String,
    resumed_objects: u64,
}

/// The inputs of a report.
pub(super) struct Planned<'a> {
    pub(super) location: String,
    pub(super) catalog: &'a Catalog,
    pub(super) plan: &'a Plan,
    pub(super) time: Option<Typed>,
    pub(super) dir: Option<&'a Path>,
    pub(super) destination: &'a Destination,
}

impl Report {
    pub(super) fn new(planned: &Planned<'_>) -> Self {
        let (plan, destination) = (planned.plan, planned.destination);
        let utc = |time: DateTime<Utc>| time.to_rfc3339_opts(SecondsFormat::Millis, true);
        let mut report = Self {
            source: planned.location.clone(),
            history: plan.history.id.to_string(),
            other_histories: planned.catalog.histories().len().saturating_sub(1),
            target_index: plan.target.0,
            target_time: plan.time.map(utc),
            requested_time: planned.time.map(|typed| utc(typed.time.to_utc())),
            time_zone: planned
                .time
                .map(|typed| format!("UTC{}", typed.time.offset())),
            snapshot_index: plan.snapshot.as_ref().map(|it| it.index().0),
            entries: plan.target.next().since(plan.first_entry()),
            segments: plan.segments,
            download_bytes: plan.bytes,
            data_dir: planned.dir.map(|dir| dir.display().to_string()),
            network: destination.network.clone(),
            group: destination.group.clone(),
            drill: destination.is_drill,
            secret: destination.secret_source,
            warnings: plan.warnings.clone(),
            access: None,
            restored: None,
            plan: String::new(),
        };
        report.plan = escape::inert(&report.describe(planned));
        report
    }

    /// Returns the plan as text.
    pub(super) fn plan(&self) -> &str {
        &self.plan
    }

    pub(super) fn finish(&mut self, restored: &Restored) {
        self.restored = Some(Outcome {
            history: restored.genesis.to_string(),
            epoch: restored.epoch,
            peer: restored.peer.to_string(),
            resumed_objects: restored.resumed_objects,
        });
    }

    /// Returns the result and the next step as text. `server` is the group's command, if known.
    pub(super) fn result(&self, server: Option<&str>) -> String {
        let access = self.access.as_ref();
        let revived = access.map(|it| it.describe(false)).unwrap_or_default();
        let Some((restored, dir)) = self.restored.as_ref().zip(self.data_dir.as_ref()) else {
            return revived + "dry run: nothing was written\n";
        };
        let (index, history) = (self.target_index, words::id(&restored.history, false));
        let mut text = format!("{revived}restored index {index} as the new history {history}");
        text += &format!(" in epoch {}", restored.epoch);
        if restored.resumed_objects > 0 {
            let objects = words::count(restored.resumed_objects, "object");
            text += &format!(", with {objects} from an interrupted restore");
        }
        let option = format!("--data-dir {}", quoted(dir));
        text += &match server {
            Some(server) => format!("\nstart it with: {server} {option}\n"),
            None => format!("\nstart the group's server program with: {option}\n"),
        };
        if access.is_some_and(|it| it.closed) {
            text +=
                "admission is closed: run `quorate secret rotate`, and invite the other peers\n";
        }
        if access.is_some_and(|it| !it.tokens.is_empty()) {
            text += "the peer has a new key: give each device a new connection string, with \
                     `quorate token create --connection-string`\n";
        }
        escape::inert(&text)
    }

    fn describe(&self, planned: &Planned<'_>) -> String {
        let mut rows = Vec::new();
        let mut row = |name: &str, text: String| rows.push(vec![name.to_owned(), text]);
        row("source", self.source.clone());
        let mut history = words::id(&self.history, false).to_owned();
        if self.other_histories > 0 {
            let count = self.other_histories + 1;
            history += &format!(", one of {count} in the store; --history selects another");
        }
        row("history", history);
        let zone = planned.time.map(|typed| *typed.time.offset());
        if let Some(Typed { time, is_local }) = planned.time {
            let assumed = if is_local { "assumed the local " } else { "" };
            let zone = time.offset();
            row(
                "time",
                format!("{} ({assumed}time zone UTC{zone})", clock(time)),
            );
        }
        let committed = planned.plan.time.map(|time| match zone {
            Some(zone) => time.with_timezone(&zone),
            None => time.with_timezone(&Local).fixed_offset(),
        });
        let by = committed.map(|it| format!(", committed by {} UTC{}", clock(it), it.offset()));
        let (index, by) = (self.target_index, by.unwrap_or_default());
        row("target", format!("index {index}{by}"));
        let snapshot = self.snapshot_index.map(|index| format!("index {index}"));
        row(
            "snapshot",
            snapshot.unwrap_or("none: the empty state".to_owned()),
        );
        let (entries, segments) = (self.entries, words::count(self.segments, "segment"));
        let noun = if entries == 1 { "entry" } else { "entries" };
        row("replay", format!("{entries} {noun} in {segments}"));
        row("download", words::size(self.download_bytes));
        row(
            "group",
            format!("{} in network {}", self.group, self.network),
        );
        row("secret", self.secret.describe().to_owned());
        let mut text = output::columns(&rows);
        if self.drill {
            let original = &planned.plan.history.network;
            text += &format!(
                "The group is running on this machine, so the copy gets a network of its own.\n\
                 To replace the group instead, stop its peers first or pass --network {original}.\n"
            );
        }
        text
    }
}

impl SecretSource {
    fn describe(self) -> &'static str {
        match self {
            Self::KeyFile => "from --key-file",
            Self::Variable => "from QUORATE_SECRET",
            Self::Backup => "the original, from the backup",
            Self::DefaultKey => "the original, from this user's default key",
            Self::New => "new, so old tickets will not work; pass --key-file to keep the original",
        }
    }
}

fn clock(time: DateTime<FixedOffset>) -> String {
    time.format("%Y-%m-%d %H:%M:%S%.3f").to_string()
}
