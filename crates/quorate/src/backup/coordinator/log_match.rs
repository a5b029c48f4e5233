//! The check that the stored log is a prefix of this member's log.
//!
//! Raft guarantees that, unless the group's directories were put back from a copy. The group then
//! writes other entries at indexes that the store already has, even in the same terms. Appending
//! them would make a restore give a state that never existed. A member therefore compares the
//! store's hash chain with its own entries when it starts, and again before it takes the lease.
//! If the two logs share no entry, the member leaves a gap and continues from a new snapshot.

use quorate_backup::{Position, StoreError, Writer};
use quorate_core::{Cursor, Index};
use tokio::task::spawn_blocking;

use super::session::Session;

/// The result of a comparison.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum LogMatch {
    /// All entries that both logs still have are equal.
    Same,
    /// The store has an entry or a state at or before this index that the group does not have.
    Diverged(Index),
    /// This member is behind the store, or its log has changed meanwhile.
    Unknown,
}

/// Compares the store, as of the writer's last refresh, with this member's log.
pub(super) async fn compare(session: &Session, writer: &Writer) -> Result<LogMatch, StoreError> {
    let Position { tip, snapshot, .. } = writer.position();
    let catalog = writer.reader().catalog();
    let history = catalog.history(Some(session.genesis)).ok();
    let newest = history
        .and_then(|it| it.snapshots.last())
        .map(|it| it.about.cursor);
    let end = tip.as_ref().map(|it| it.last.index).max(snapshot);
    if let Some(end) = end.filter(|end| *end > session.group().applied) {
        // The store has only committed entries, so a linearizable read must include them.
        match session.read_index().await {
            Some(index) if index < end => return Ok(LogMatch::Diverged(end)),
            Some(_) => {}
            None => return Ok(LogMatch::Unknown),
        }
    }
    for stored in tip.iter().map(|it| it.last).chain(newest) {
        match compare_term(session, stored).await {
            LogMatch::Same => {}
            other => return Ok(other),
        }
    }
    let link = writer.link_from(session.group().base).await?;
    let overlap = tip.zip(link).filter(|(tip, link)| link.0 < tip.last.index);
    let Some((tip, (mut index, mut chain))) = overlap else {
        // Equal terms prove nothing, so a snapshot of this member's state must come first.
        let resume_from = end.map_or(Index(0), Index::next);
        session.state.send_modify(|it| it.resume_from = resume_from);
        return Ok(LogMatch::Same);
    };
    if writer.position().log != Some(tip.last.index) {
        return Ok(LogMatch::Unknown);
    }
    while index < tip.last.index {
        let entries = session.read_log(index, tip.last.index).await;
        if entries.is_empty() {
            return Ok(LogMatch::Unknown);
        }
        let hashing = spawn_blocking(move || {
            entries
                .iter()
                .fold((index, chain), |(index, chain), entry| {
                    (index.next(), chain.next(index.next(), entry))
                })
        });
        let Ok(hashed) = hashing.await else {
            return Ok(LogMatch::Unknown);
        };
        (index, chain) = hashed;
    }
    session.state.send_modify(|it| it.resume_from = Index(0));
    Ok(match chain == tip.chain_out {
        true => LogMatch::Same,
        false => LogMatch::Diverged(tip.last.index),
    })
}

async fn compare_term(session: &Session, stored: Cursor) -> LogMatch {
    let group = session.group();
    let fits = if stored.index < group.base {
        stored.term <= group.base_term
    } else if stored.index == group.base {
        stored.term == group.base_term
    } else {
        let before = Index(stored.index.0 - 1);
        match session.read_log(before, stored.index).await.first() {
            Some(entry) => entry.term == stored.term,
            None => return LogMatch::Unknown,
        }
    };
    match fits {
        true => LogMatch::Same,
        false => LogMatch::Diverged(stored.index),
    }
}
