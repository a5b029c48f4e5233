//! The worker that uploads the log.

use std::sync::atomic::Ordering;

use quorate_backup::Writer;
use quorate_core::{Entry, Index, wire::entry_size};

use super::session::{Session, StepError, resume};
use crate::{
    backup::{boundaries::next_segment, tap},
    limits::BACKUP_READ_BYTES,
};

/// Uploads the next segment if it is full or due. Returns false if there is nothing to do.
pub(super) async fn step(session: &Session, writer: &Writer) -> Result<bool, StepError> {
    let (context, position) = (&session.context, writer.position());
    let Some(after) = resume(&position, session.group().base) else {
        return Ok(false);
    };
    let Some(last) = due(session, after) else {
        return Ok(false);
    };
    let entries = read(session, after, last).await;
    if entries.is_empty() {
        return Ok(false);
    }
    let last = Index(after.0 + entries.len() as u64);
    let marks = session.state.borrow().marks.within(after, last);
    let uploaded = writer.append(after.next(), entries, &marks).await?;
    context.show_upload(uploaded.bytes);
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

/// Reads the entries in `(after, last]`, or as many as fit into one upload.
async fn read(session: &Session, after: Index, last: Index) -> Vec<Entry> {
    let context = &session.context;
    let (mut entries, mut bytes) = (Vec::new(), 0);
    loop {
        let read = Index(after.0 + entries.len() as u64);
        if read >= last || bytes >= BACKUP_READ_BYTES {
            return entries;
        }
        match tap::read_log(&context.shared, context.group.group, read, last).await {
            Some(range) if range.genesis == session.genesis && !range.entries.is_empty() => {
                bytes += range.entries.iter().map(entry_size).sum::<usize>();
                entries.extend(range.entries);
            }
            _ => return entries,
        }
    }
}
