//! The report of `log inspect` and `log verify`.

use std::path::Path;

use quorate::data_dir::{GroupFound, Inspection};
use serde::Serialize;

use crate::{
    base::{output::columns, words},
    peer::stored_secret,
};

/// What a data directory holds, as it is printed.
#[derive(Debug, Serialize)]
pub(super) struct Report {
    directory: String,
    network: String,
    peer: String,
    /// The directory's incarnation, in hexadecimal.
    incarnation: Option<String>,
    /// The directory's boot count, which includes only the starts that a member has talked to.
    boot: u64,
    in_use: bool,
    segments: Vec<SegmentReport>,
    groups: Vec<GroupReport>,
    /// Fsynced data that is damaged or missing.
    damage: Vec<String>,
    /// Findings that lose no log data, such as a torn tail that the next start truncates.
    notes: Vec<String>,
}

#[derive(Debug, Serialize)]
struct SegmentReport {
    number: u64,
    bytes: u64,
}

#[derive(Debug, Serialize)]
struct GroupReport {
    group: String,
    genesis: Option<String>,
    term: u64,
    /// The index before the first entry.
    base: u64,
    /// The index of the last entry.
    last: u64,
}

impl Report {
    pub(super) fn of(directory: &Path, inspection: &Inspection) -> Self {
        let log = &inspection.log;
        let segments = log.segments.iter().map(|segment| SegmentReport {
            number: segment.number,
            bytes: segment.bytes,
        });
        let groups = log.groups.iter().map(|group| GroupReport {
            group: group.group.to_string(),
            genesis: group.genesis.map(|genesis| genesis.to_string()),
            term: group.ballot.term.0,
            base: group.base.index.0,
            last: group.last.index.0,
        });
        Self {
            directory: directory.display().to_string(),
            network: inspection.network.clone(),
            peer: inspection.peer.to_string(),
            incarnation: log
                .incarnation
                .map(|incarnation| format!("{:016x}", incarnation.0)),
            boot: log.boot,
            in_use: inspection.in_use,
            segments: segments.collect(),
            groups: groups.collect(),
            damage: damage(inspection),
            notes: notes(directory, inspection),
        }
    }

    /// Returns true if no fsynced data is damaged or missing.
    pub(super) fn is_intact(&self) -> bool {
        self.damage.is_empty()
    }

    /// Formats the whole report as text.
    pub(super) fn table(&self, full: bool) -> String {
        let id = |id: &str| words::id(id, full).to_owned();
        let incarnation = match &self.incarnation {
            Some(incarnation) => format!("{}, boot {}", id(incarnation), self.boot),
            None => "none yet".to_owned(),
        };
        let bytes: u64 = self.segments.iter().map(|segment| segment.bytes).sum();
        let range = match (self.segments.first(), self.segments.last()) {
            (Some(first), Some(last)) => format!(", {} to {}", first.number, last.number),
            _ => String::new(),
        };
        let segments = words::count(self.segments.len() as u64, "segment");
        let rows = [
            ("directory", self.directory.clone()),
            ("network", self.network.clone()),
            ("peer", id(&self.peer)),
            ("incarnation", incarnation),
            ("in use", if self.in_use { "yes" } else { "no" }.to_owned()),
            ("log", format!("{segments}{range}, {bytes} bytes")),
        ];
        let mut text = columns(&rows.map(|(name, text)| vec![name.to_owned(), text]));
        if !self.groups.is_empty() {
            let head = ["GROUP", "HISTORY", "TERM", "COMPACTED TO", "LAST INDEX"];
            let mut rows = vec![head.map(str::to_owned).to_vec()];
            rows.extend(self.groups.iter().map(|group| {
                vec![
                    id(&group.group),
                    group.genesis.as_deref().map_or("none".to_owned(), id),
                    group.term.to_string(),
                    group.base.to_string(),
                    group.last.to_string(),
                ]
            }));
            text.push('\n');
            text.push_str(&columns(&rows));
        }
        text.push('\n');
        text + &self.verdict(full)
    }

    /// Formats the damage and the notes, and an `ok` line if there is no damage.
    pub(super) fn verdict(&self, _full: bool) -> String {
        let mut text = String::new();
        for problem in &self.damage {
            text.push_str(&format!("DAMAGED  {problem}\n"));
        }
        for note in &self.notes {
            text.push_str(&format!("note     {note}\n"));
        }
        if self.is_intact() {
            let entries = self.groups.iter().map(|group| group.last - group.base);
            text.push_str(&format!(
                "ok       {}, {}, {}\n",
                words::count(self.segments.len() as u64, "segment"),
                words::count(self.groups.len() as u64, "group"),
                words::count(entries.sum(), "entry"),
            ));
        }
        text
    }
}

fn damage(inspection: &Inspection) -> Vec<String> {
    let log = &inspection.log;
    if log.is_forgotten() {
        let text = "both copies of the superblock: the term and vote are lost, so the next start \
            joins as a new member";
        return vec![text.to_owned()];
    }
    let named = |group: &GroupFound| log.damage.iter().any(|bad| bad.group == Some(group.group));
    let lack = log
        .groups
        .iter()
        .filter(|group| group.floor.is_some() && !named(group));
    let lacking = lack.map(|group| {
        let (group, last) = (group.group, group.last.index.0);
        format!(
            "group {group}: damage found at an earlier start may have destroyed entries after \
             index {last}; the peer fetches them from the other voters, if there are any"
        )
    });
    log.damage
        .iter()
        .map(words::damage)
        .chain(lacking)
        .collect()
}

fn notes(directory: &Path, inspection: &Inspection) -> Vec<String> {
    let log = &inspection.log;
    let mut notes = Vec::new();
    if let Some(torn) = log.torn {
        let (segment, offset) = (torn.at.segment, torn.at.offset);
        notes.push(format!(
            "segment {segment} at byte {offset}: a torn tail of {} from an interrupted write; the \
             next start truncates it",
            words::count(torn.bytes, "byte"),
        ));
    }
    if log.bad_copies == 1 && log.incarnation.is_some() {
        notes.push("one copy of the superblock is damaged; the other is intact".to_owned());
    }
    if inspection.bad_identity {
        notes.push("one copy of the identity is damaged; the other is intact".to_owned());
    }
    if inspection.bad_options {
        let text = "the saved discovery options are damaged or too new: give --listen and the \
            other discovery options at the next start";
        notes.push(text.to_owned());
    }
    if stored_secret::is_damaged(directory) {
        let text = "the stored network secret is damaged: the next start uses this user's default \
            key, or asks for the secret";
        notes.push(text.to_owned());
    }
    if log.ended {
        notes.push("this incarnation has ended: the next start joins as a new member".to_owned());
    }
    let left_over = log.segments.iter().filter(|segment| segment.left_over);
    let left_over = left_over.count() as u64;
    if left_over > 0 {
        let what = words::count(left_over, "segment");
        notes.push(format!(
            "{what} of an older log, which the next start removes"
        ));
    }
    let foreign = log.segments.iter().filter(|segment| segment.foreign);
    let numbers: Vec<String> = foreign.map(|segment| segment.number.to_string()).collect();
    if !numbers.is_empty() {
        let what = words::count(numbers.len() as u64, "file");
        notes.push(format!(
            "{what} named like a segment but without log data, which the next start renames to \
             lost-*: segment {}",
            numbers.join(", ")
        ));
    }
    notes
}
