//! The worker that uploads the log.

use std::sync::atomic::Ordering;

use quorate_backup::Writer;
use quorate_core::{Entry, Index, wire::entry_size};

use super::session::{Session, StepError, resume};
use crate::{
    backup::boundaries::next_segment,
    limits::{BACKUP_READ_BYTES, MEMORY_PER_UPLOAD},
};

/// Uploads the next segment if it is full or due. Returns false if there is nothing to do.
pub(super) async fn step(session: &Session, writer: &Writer) -> Result<bool, StepError> {
    let Some(after) = resume(&writer.position(), session.base()) else {
        return Ok(false);
    };
    match due(session, after) {
        Some(last) => upload(session, writer, after, last).await,
        None => Ok(false),
    }
}

/// Uploads the entries in `(after, last]`, or as many as fit into one upload. Returns false if the
/// log no longer has them.
pub(super) async fn upload(
    session: &Session,
    writer: &Writer,
    after: Index,
    last: Index,
) -> Result<bool, StepError> {
    let entries = read(session, after, last).await;
    if entries.is_empty() {
        return Ok(false);
    }
    let marks = session.state.borrow().marks.of(after, &entries);
    let uploaded = writer.append(after.next(), entries, &marks).await?;
    session.context.show_upload(uploaded.bytes);
    Ok(true)
}

/// Returns the last index of the segment after `after`, if it should be uploaded now.
fn due(session: &Session, after: Index) -> Option<Index> {
    let (context, state) = (&session.context, session.state.borrow());
    let (size, _) = context.options.sizes();
    let end = Index(*next_segment(Some(after.0), size).end());
    // Only entries up to the last poll have time marks.
    let last = end.min(state.configured).min(state.group.applied);
    let is_due = last == end
        || state.marks.age_after(after) >= context.options.max_lag
        || context.flush_upto.load(Ordering::Relaxed) > after.0;
    (last > after && is_due).then_some(last)
}

async fn read(session: &Session, after: Index, last: Index) -> Vec<Entry> {
    let share = session.context.shared.memory.share(MEMORY_PER_UPLOAD >> 20);
    let (mut entries, mut bytes) = (Vec::new(), 0);
    loop {
        let read = Index(after.0 + entries.len() as u64);
        if read >= last || bytes >= BACKUP_READ_BYTES {
            return entries;
        }
        let more = session.read_log(read, last).await;
        if more.is_empty() {
            return entries;
        }
        for entry in more {
            bytes += entry_size(&entry);
            entries.push(entry);
            if bytes >= share {
                return entries;
            }
        }
    }
}
