//! The backup's lines in the peer's log: changes of the writer, failures, lag and gaps.

use std::time::Duration;

use futures::{Stream, StreamExt as _};
use quorate::backup::{BackupRole, BackupStatus};
use tokio::time::Instant;

use crate::base::{
    output::log::{Level, event},
    words,
};

/// The time after which a lasting problem is logged again, and the lag that counts as a problem.
const REMINDER: Duration = Duration::from_secs(60);

/// Logs the changes of a backup's status until the backup stops.
pub(super) async fn run(mut statuses: impl Stream<Item = BackupStatus> + Unpin) {
    let mut before = BackupStatus::default();
    // When the current problem was last logged.
    let mut warned: Option<Instant> = None;
    while let Some(status) = statuses.next().await {
        if let Some((level, text)) = role(&status).filter(|_| status.role != before.role) {
            event(level, &format!("backup: {text}"));
        }
        let progress = progress(&status);
        if status.gaps > before.gaps && before.restorable_index.is_some() {
            let text = "a range cannot be restored; `quorate backup status` shows the gaps";
            event(Level::Warn, &format!("backup: {text}; {progress}"));
        }
        if let Some(newer) = status
            .superseded_by
            .filter(|_| before.superseded_by.is_none())
        {
            let text = format!(
                "backup: the newer history {} has replaced this one, and a restore uses it by \
                 default; see `quorate step-aside --help`, or use another --backup",
                newer.short()
            );
            event(Level::Warn, &text);
        }
        let is_news = status.failure.is_some() && before.failure.is_none();
        let is_due = is_news || warned.is_none_or(|at| at.elapsed() >= REMINDER);
        let problem = match &status.failure {
            Some(failure) => Some(format!("failing, and will retry: {}", failure.text)),
            None => (status.lag >= REMINDER).then(|| format!("{} s behind", status.lag.as_secs())),
        };
        match problem {
            Some(problem) if is_due => {
                event(Level::Warn, &format!("backup: {problem}; {progress}"));
                warned = Some(Instant::now());
            }
            None if warned.take().is_some() => {
                event(Level::Info, &format!("backup: working again; {progress}"));
            }
            _ => {}
        }
        before = status;
    }
}

fn role(status: &BackupStatus) -> Option<(Level, String)> {
    let location = &status.location;
    Some(match &status.role {
        BackupRole::Writer => (Level::Info, format!("this peer writes to {location}")),
        BackupRole::Standby {
            writer: Some(writer),
        } => {
            let writer = words::id(writer, false);
            (Level::Info, format!("standing by while {writer} writes"))
        }
        BackupRole::OtherHistory { history, writer } => (
            Level::Warn,
            format!(
                "not backing up while peer {} of another history ({}) writes to {location}; stop \
                 that history's peers, or use another --backup",
                words::id(writer, false),
                history.short()
            ),
        ),
        BackupRole::AwaitingWrites => (
            Level::Warn,
            format!(
                "this group is empty, and {location} has an earlier history; to continue that \
                 history, stop this peer and see `quorate restore --help`"
            ),
        ),
        BackupRole::Stopped => (Level::Info, format!("stopped; {}", progress(status))),
        _ => return None,
    })
}

fn progress(status: &BackupStatus) -> String {
    match status.restorable_index {
        Some(index) => format!(
            "restorable to index {}, lag {}",
            index.0, status.lag_entries
        ),
        None => "nothing is restorable yet".to_owned(),
    }
}
