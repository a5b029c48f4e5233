//! The task that checks that the store still has what it advertises.
//!
//! The writer audits the newest point soon after each upload, and replaces a damaged one with a
//! new snapshot. Every member audits all points once per audit period, because an idle writer may
//! have died unnoticed. Damage is reported as a failure until a prune has removed it.

use std::sync::Arc;

use quorate_backup::Writer;
use quorate_core::Index;
use tokio::time::{Instant, sleep};

use super::session::{Session, StepError, Task};
use crate::{
    backup::status::BackupRole,
    limits::{BACKUP_AUDIT_NEWEST, BACKUP_AUDIT_RETRY},
};

pub(super) async fn run(session: Arc<Session>) {
    let period = session.context.options.audit_period;
    let mut changes = session.state.subscribe();
    // The position at the last clean audit of the newest point, and the start of the last audit.
    let (mut audited, mut newest_began) = (None, None::<Instant>);
    let (mut all_began, mut all_after) = (Instant::now(), period);
    while changes.changed().await.is_ok() {
        let Some(writer) = session.writer.get() else {
            continue;
        };
        let (writes, is_failing) = {
            let state = changes.borrow_and_update();
            let failure = &state.failures[Task::AuditNewest as usize];
            (state.role == BackupRole::Writer, failure.is_some())
        };
        let is_due = newest_began.is_none_or(|it| it.elapsed() >= BACKUP_AUDIT_NEWEST);
        if is_due && (writes || is_failing) {
            let position = writer.position();
            let point = position.restorable.map(|it| (it, position.snapshot));
            if is_failing || point != audited {
                newest_began = Some(Instant::now());
                match audit(&session, writer, Task::AuditNewest).await {
                    true => audited = point,
                    false => all_after = all_after.min(BACKUP_AUDIT_RETRY),
                }
            }
        }
        if all_began.elapsed() >= all_after {
            all_began = Instant::now();
            all_after = match audit(&session, writer, Task::AuditAll).await {
                true => period,
                false => period.min(BACKUP_AUDIT_RETRY),
            };
        }
        // Nothing here is urgent enough to run at every poll of the group.
        sleep(BACKUP_AUDIT_NEWEST / 20).await;
    }
}

/// Runs one audit and reports its result. Returns true if all is well.
async fn audit(session: &Session, writer: &Writer, task: Task) -> bool {
    let newest_of = (task == Task::AuditNewest).then_some(session.genesis);
    let position = writer.position();
    let error = match Box::pin(writer.reader().audit(newest_of)).await {
        Ok(problems) if problems.is_empty() => {
            session.succeeded(task);
            return true;
        }
        Ok(problems) => {
            if newest_of.is_some() {
                let after = position.snapshot.map(Index::next).max(position.restorable);
                session.state.send_modify(|state| state.repair_at = after);
            }
            StepError::Unrestorable {
                count: problems.len(),
                first: problems[0].message.clone(),
            }
        }
        Err(error) => error.into(),
    };
    session.failed(task, &error);
    false
}
