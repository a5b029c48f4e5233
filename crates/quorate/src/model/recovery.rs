//! [`RecoveryReport`], the result of recovering a data directory at startup.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use quorate_core::{Cursor, GroupId, Incarnation};
use quorate_store::{Damage, Torn};

use crate::data_dir::RecoveredLog;

/// The result of recovering a data directory at startup; see [`crate::Network::recovery`].
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct RecoveryReport {
    /// The data directory.
    pub path: PathBuf,
    /// Whether the directory was new.
    pub fresh: bool,
    /// Whether the previous incarnation had ended, so that this peer joins as a new member. That
    /// happens if the directory was a copy or a restored backup, or if both copies of its
    /// superblock were corrupt.
    pub ended: bool,
    /// The current incarnation.
    pub incarnation: Incarnation,
    /// The groups in the log, sorted by id.
    pub groups: Vec<GroupId>,
    /// The number of log entries, over all groups.
    pub entries: u64,
    /// An incomplete write at the end of the log, which was truncated. It had not been
    /// acknowledged.
    pub torn: Option<Torn>,
    /// Fsynced data that is corrupt or missing. This peer fetches it again from other peers, unless
    /// a checkpoint covers it.
    pub damage: Vec<Damage>,
    /// The groups whose damaged log now starts after a verified checkpoint, with the cursor of that
    /// checkpoint. Damage up to the cursor has lost no write.
    pub repaired: Vec<(GroupId, Cursor)>,
    /// The number of segment files that belong to another log and were moved aside.
    pub foreign: usize,
    /// The number of corrupt superblock copies that were rewritten.
    pub bad_copies: usize,
    /// Bytes of log that were read, without preallocated space.
    pub read: u64,
    /// The duration of the recovery.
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
