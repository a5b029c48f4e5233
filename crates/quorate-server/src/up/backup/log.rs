//! The backup's lines in the peer's log: changes of the writer, and gaps.

use futures::{Stream, StreamExt as _};
use quorate::backup::{BackupRole, BackupStatus};

use crate::base::{
    output::log::{Level, event},
    words,
};

/// Logs the changes of a backup's status until the backup stops.
pub(super) async fn run(mut statuses: impl Stream<Item = BackupStatus> + Unpin) {
    let mut before = BackupStatus::default();
    while let Some(status) = statuses.next().await {
        if let Some(text) = role(&status).filter(|_| status.role != before.role) {
            event(Level::Info, &format!("backup: {text}"));
        }
        let progress = progress(&status);
        if status.gaps > before.gaps && before.restorable_index.is_some() {
            let text = "a range cannot be restored; `quorate backup status` shows the gaps";
            event(Level::Warn, &format!("backup: {text}; {progress}"));
        }
        before = status;
    }
}

fn role(status: &BackupStatus) -> Option<String> {
    let location = &status.location;
    Some(match &status.role {
        BackupRole::Writer => format!("this peer writes to {location}"),
        BackupRole::Standby {
            writer: Some(writer),
        } => {
            let writer = words::id(writer, false);
            format!("standing by while {writer} writes")
        }
        BackupRole::Stopped => format!("stopped; {}", progress(status)),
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
