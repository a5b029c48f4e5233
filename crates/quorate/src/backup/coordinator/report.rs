//! The backup's status, metrics, problems and log lines.

use quorate_core::Index;

use super::{Context, log_match::LogMatch, session::Session};
use crate::{
    backup::status::{BackupFailure, BackupRole, BackupStatus},
    base::clock,
    model::{
        metrics::{OfGroup, number},
        problem::{Problem, ProblemSource, kind::ProblemKind, problem},
    },
};

/// The lag that counts as a problem, in seconds.
const LATE_SECONDS: u64 = 60;

/// The words of a message that come before its varying details.
const CAUSE_WORDS: usize = 8;

impl Context {
    /// Publishes the session's progress.
    pub(super) fn show(&self, session: &Session) {
        let mut status = self.status.borrow().clone();
        // The stored indexes say nothing about this member's writes until the logs are compared.
        let is_same = session.state.borrow().log_match == LogMatch::Same;
        if !is_same {
            (status.restorable_index, status.restorable_from) = (None, None);
        }
        if let Some(writer) = session.writer.get().filter(|_| is_same) {
            let (position, catalog) = (writer.position(), writer.reader().catalog());
            status.restorable_index = position.restorable;
            status.segment_index = position.log;
            status.snapshot_index = position.snapshot;
            status.configuration_index = position.configuration.map(|record| record.index);
            let history = catalog.history(Some(session.genesis)).ok();
            let newest = history.and_then(|history| history.ranges().pop());
            status.restorable_from = newest.map(|range| range.first);
            status.gaps = history.map_or(0, |history| history.gaps().len());
            let successor = history.and_then(|it| catalog.successor(it));
            status.superseded_by = successor.map(|it| it.info.id);
        }
        let state = session.state.borrow();
        let stored = status.restorable_index.unwrap_or_default();
        status.role = state.role.clone();
        status.lag_entries = state.group.applied.since(stored);
        status.lag = state.marks.age_after(stored);
        let failures = state.failures.iter().flatten();
        status.failure = failures.max_by_key(|failure| failure.at).cloned();
        drop(state);
        self.measure(&status);
        self.status.send_if_modified(|shown| {
            status.failures = shown.failures;
            let is_new = *shown != status && shown.role != BackupRole::Stopped;
            if is_new {
                *shown = status;
            }
            is_new
        });
    }

    fn measure(&self, status: &BackupStatus) {
        let (metrics, label) = (&self.shared.meters.backup, self.label());
        let index = |index: Option<Index>| number(index.unwrap_or_default().0);
        for (gauge, value) in [
            (&metrics.writer, (status.role == BackupRole::Writer).into()),
            (&metrics.restorable_index, index(status.restorable_index)),
            (&metrics.segment_index, index(status.segment_index)),
            (&metrics.snapshot_index, index(status.snapshot_index)),
            (
                &metrics.configuration_index,
                index(status.configuration_index),
            ),
            (&metrics.lag_entries, number(status.lag_entries)),
            (&metrics.lag_milliseconds, number(status.lag.as_millis())),
            (&metrics.lag_seconds, number(status.lag.as_secs())),
            (&metrics.gaps, number(status.gaps)),
            (&metrics.failing, status.failure.is_some().into()),
        ] {
            gauge.get_or_create(&label).set(value);
        }
        // An alert needs the series before the first failure.
        metrics.failures.get_or_create(&label).inc_by(0);
    }

    pub(super) fn show_heartbeat(&self) {
        let heartbeat = &self.shared.meters.backup.heartbeat_timestamp_seconds;
        let now = clock::today().timestamp();
        heartbeat.get_or_create(&self.label()).set(now);
    }

    pub(super) fn show_upload(&self, bytes: u64) {
        let uploaded = &self.shared.meters.backup.uploaded_bytes;
        uploaded.get_or_create(&self.label()).inc_by(bytes);
        self.wake.notify_one();
    }

    pub(super) fn show_failure(&self, failure: &BackupFailure) {
        let failures = &self.shared.meters.backup.failures;
        failures.get_or_create(&self.label()).inc();
        self.status.send_modify(|status| status.failures += 1);
        let (group, error) = (self.group.log_label.as_str(), failure.text.as_str());
        tracing::debug!(target: "quorate::backup", group, error, "an attempt of the backup failed");
    }

    pub(super) fn show_role(&self, role: &BackupRole) {
        let (group, store) = (self.group.log_label.as_str(), self.options.store.location());
        match role {
            BackupRole::Writer => {
                tracing::info!(target: "quorate::backup", group, store, "writing the backup");
            }
            BackupRole::Standby { writer } => tracing::info!(
                target: "quorate::backup", group, store, writer, "standing by for the backup"
            ),
            _ => {}
        }
        self.wake.notify_one();
    }

    pub(in crate::backup) fn show_stopped(&self) {
        let writer = &self.shared.meters.backup.writer;
        writer.get_or_create(&self.label()).set(0);
        self.status
            .send_modify(|status| status.role = BackupRole::Stopped);
    }

    fn label(&self) -> OfGroup {
        let group = self.group.log_label.clone();
        OfGroup { group }
    }
}

impl ProblemSource for Context {
    fn report(&self, problems: &mut Vec<Problem>) {
        let status = self.status.borrow();
        if status.role != BackupRole::Stopped {
            problems.extend(failing(&status));
            problems.extend(other_history(&status));
        }
    }
}

fn failing(status: &BackupStatus) -> Option<Problem> {
    let message = match (&status.failure, status.lag.as_secs()) {
        (Some(failure), _) => format!("failing, and will retry: {}", failure.text),
        (None, seconds @ LATE_SECONDS..) => format!("{seconds} s behind"),
        _ => return None,
    };
    // A failure of another kind is news even during an outage.
    let words = message.split(' ').take(CAUSE_WORDS);
    let cause = words
        .filter(|word| word.chars().all(char::is_alphabetic))
        .collect();
    let next_step = format!("check {} and the link to it", status.location);
    Some(Problem {
        cause,
        ..problem(ProblemKind::BackupFailing, message, next_step)
    })
}

fn other_history(status: &BackupStatus) -> Option<Problem> {
    let location = &status.location;
    let (message, next_step) = match &status.role {
        BackupRole::OtherHistory { history, writer } => (
            format!(
                "not backing up while peer {writer:.10} of another history ({}) writes to \
                 {location}",
                history.short()
            ),
            "stop that history's peers, or use another --backup",
        ),
        BackupRole::AwaitingWrites => (
            format!("this group is empty, and {location} has an earlier history"),
            "to continue that history, stop this peer and see `quorate restore --help`",
        ),
        _ => (
            format!(
                "the newer history {} has replaced this one, and a restore uses it by default",
                status.superseded_by?.short()
            ),
            "see `quorate step-aside --help`, or use another --backup",
        ),
    };
    Some(Problem {
        cause: message.clone(),
        ..problem(ProblemKind::BackupOtherHistory, message, next_step)
    })
}
