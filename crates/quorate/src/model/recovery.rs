//! What a peer found in its data directory when it started, for people.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use quorate_core::{Cursor, GroupId, Incarnation};
use quorate_store::{Damage, Torn};

use crate::data_dir::RecoveredLog;

/// What a peer found in its data directory when it started.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct RecoveryReport {
    /// The data directory.
    pub path: PathBuf,
    /// Whether it was new.
    pub fresh: bool,
    /// Whether the life that it held had ended, so that this peer starts another one, as a new
    /// member: it was copied or brought back, or both copies of its superblock were bad.
    pub ended: bool,
    /// Which life it is now.
    pub incarnation: Incarnation,
    /// The groups that were in it, in the order of their ids.
    pub groups: Vec<GroupId>,
    /// The entries of all of them.
    pub entries: u64,
    /// The end of a log that a crash left in pieces, and that was cut; nobody was told that it is
    /// durable.
    pub torn: Option<Torn>,
    /// What had been promised and is bad or gone; this peer gets it again from the others, unless a
    /// checkpoint covers it.
    pub damage: Vec<Damage>,
    /// The groups whose damaged log now starts after a verified checkpoint, with the cursor of that
    /// checkpoint. Damage up to the cursor has lost no write.
    pub repaired: Vec<(GroupId, Cursor)>,
    /// Files with the names of segments that are none of this log's, and are set aside.
    pub foreign: usize,
    /// Copies of the superblock that were bad and are written anew.
    pub bad_copies: usize,
    /// Bytes of the log, without the room that is kept for more.
    pub read: u64,
    /// How long reading and mending took.
    pub took: Duration,
}

impl RecoveryReport {
    pub(crate) fn new(path: &Path, log: &RecoveredLog, took: Duration) -> Self {
        let (report, recovered) = (&log.opened.report, &log.opened.recovered);
        let entries = recovered.groups.iter().map(|group| group.entries.len());
        Self {
            path: path.to_owned(),
            fresh: report.fresh,
            ended: report.ended,
            incarnation: recovered.incarnation,
            groups: recovered.groups.iter().map(|group| group.group).collect(),
            entries: entries.sum::<usize>() as u64,
            torn: report.torn,
            damage: report.damage.clone(),
            repaired: log.repaired.clone(),
            foreign: report.foreign,
            bad_copies: report.bad_copies,
            read: report.read,
            took,
        }
    }

    pub(crate) fn trace(&self) {
        let path = self.path.display();
        let (entries, bytes, took) = (self.entries, self.read, self.took);
        tracing::debug!(target: "quorate::disk", %path, entries, bytes, ?took, "log recovered");
        if let Some(torn) = self.torn {
            tracing::info!(
                target: "quorate::disk",
                %path,
                segment = torn.at.segment,
                offset = torn.at.offset,
                bytes = torn.bytes,
                "truncated a torn write at the end of the log"
            );
        }
        for damage in &self.damage {
            tracing::warn!(
                target: "quorate::disk",
                %path,
                segment = damage.at.map(|at| at.segment),
                offset = damage.at.map(|at| at.offset),
                group = damage.group.map(tracing::field::display),
                index = damage.index.map(|index| index.0),
                "the log is damaged"
            );
        }
        for (group, cursor) in &self.repaired {
            tracing::warn!(
                target: "quorate::disk", %path, %group, %cursor,
                "a checkpoint covers the damage: the log continues after it"
            );
        }
        if self.foreign > 0 {
            let files = self.foreign;
            tracing::warn!(target: "quorate::disk", %path, files,
                "moved aside segment files of another log"
            );
        }
        if self.ended {
            tracing::warn!(target: "quorate::disk", %path,
                "the data directory starts a new incarnation"
            );
        } else if self.bad_copies > 0 {
            tracing::warn!(target: "quorate::disk", %path,
                "repaired a damaged copy of the superblock"
            );
        }
    }
}
