//! The worker that uploads snapshots of the state.
//!
//! A snapshot is due at once if the store has none of this history, if the log was compacted past
//! the store's position, or if the newest point is damaged. Otherwise snapshots are due at
//! multiples of the interval.

use std::io;

use chrono::{DateTime, Utc};
use quorate_backup::{About, Part, Position, Writer};
use quorate_core::{Digest, Index};
use quorate_state::{limits::HASH_SLICE, tree::Tree};
use tokio::{runtime::Handle, time::Instant};

use super::{
    segments,
    session::{Session, StepError, free, resume},
};
use crate::{
    backup::{boundaries::next_snapshot, status::BackupRole, tap},
    base::stored_tree::fingerprint,
    driver::{checkpoint::background, group::jobs::written},
    limits::{BACKUP_TAIL_ENTRIES, MEMORY_PER_UPLOAD},
    mailbox::tap::Forked,
};

/// Uploads the next snapshot if one is due. Returns false if there is nothing to do.
pub(super) async fn step(session: &Session, writer: &Writer) -> Result<bool, StepError> {
    let position = writer.position();
    let (base, configured) = (session.base(), session.state.borrow().configured);
    let required = required_index(session, &position);
    if let Some(least) = required.filter(|least| configured >= base.max(*least)) {
        fork_now(session, least).await;
    }
    let Some((forked, time)) = due(session, &position, required) else {
        return Ok(false);
    };
    match store_log(session, writer, forked.fork.anchor.index).await {
        Ok(true) => {}
        other => {
            free(Some(forked));
            return other;
        }
    }
    let gap_after = position.restorable.filter(|it| {
        let is_cut_off = resume(&position, base).is_none();
        is_cut_off || Some(*it) < position.log
    });
    let began = Instant::now();
    let uploaded = upload(session, writer, &forked, time).await;
    let index = forked.fork.anchor.index.0;
    free(Some(forked));
    let (bytes, took) = (uploaded?, began.elapsed());
    session.context.show_upload(bytes);
    let (group, took_ms) = (
        session.context.group.label.as_str(),
        took.as_millis() as u64,
    );
    match gap_after {
        Some(after) => tracing::warn!(
            target: "quorate::backup", group, after = after.0, before = index,
            "the backup has a gap, because the log was compacted before it was uploaded"
        ),
        None => tracing::debug!(
            target: "quorate::backup", group, index, bytes, took_ms, "stored a snapshot"
        ),
    }
    Ok(true)
}

/// Returns the least index of a snapshot that is needed at once, if there is one.
fn required_index(session: &Session, position: &Position) -> Option<Index> {
    let state = session.state.borrow();
    let is_cut_off = resume(position, state.base()).is_none();
    let reasons = [
        position.snapshot.is_none().then_some(Index(0)),
        is_cut_off.then_some(state.base()),
        // The log has resumed after a gap, and its snapshot is missing.
        position
            .tip
            .as_ref()
            .map(|tip| tip.first.index)
            .filter(|_| position.restorable < position.log),
        state.repair_at.filter(|it| position.snapshot < Some(*it)),
    ];
    reasons.into_iter().max().flatten()
}

/// Waits until the entry at `index` is stored. After a gap, stores the last entries up to it.
/// Returns false if the log has been compacted beyond it.
async fn store_log(session: &Session, writer: &Writer, index: Index) -> Result<bool, StepError> {
    let mut changes = session.state.subscribe();
    session.context.flush(index);
    loop {
        let (position, base) = (writer.position(), session.base());
        if position.log >= Some(index) {
            return Ok(true);
        }
        if resume(&position, base).is_none() {
            let after = Index(index.0.saturating_sub(BACKUP_TAIL_ENTRIES)).max(base);
            if after >= index {
                return Ok(after == index);
            }
            if !segments::upload(session, writer, after, index).await? {
                return Ok(false);
            }
        } else if changes.changed().await.is_err()
            || changes.borrow_and_update().role != BackupRole::Writer
        {
            return Ok(false);
        }
    }
}

/// Forks the current state, unless the pending fork is at `least` or later. A retry reuses the
/// pending fork, whose parts may be stored already.
async fn fork_now(session: &Session, least: Index) {
    let pending = {
        let state = session.state.borrow();
        let index = state.boundary.as_ref().map(|it| it.0.fork.anchor.index);
        index.filter(|index| *index >= least)
    };
    if pending.is_some() {
        return;
    }
    let context = &session.context;
    let forked = tap::fork(&context.shared, context.group.group).await;
    if let Some(forked) = forked.filter(|it| it.genesis == session.genesis) {
        let forked = (forked, context.options.store.now());
        session
            .state
            .send_modify(|state| free(state.boundary.replace(forked)));
    }
}

/// Returns the pending fork, if it is due and its configuration records are stored.
fn due(
    session: &Session,
    position: &Position,
    required: Option<Index>,
) -> Option<(Forked, DateTime<Utc>)> {
    let state = session.state.borrow();
    let pending = state.boundary.as_ref()?;
    let index = pending.0.fork.anchor.index;
    let (_, interval) = session.context.options.sizes();
    let regular = Index(next_snapshot(
        position.snapshot.map(|it| it.0),
        index.0,
        interval,
    ));
    let is_due = index >= required.unwrap_or(regular) && Some(index) > position.snapshot;
    (is_due && index <= state.configured).then(|| pending.clone())
}

/// Stores a fork, and returns the number of bytes that were uploaded.
async fn upload(
    session: &Session,
    writer: &Writer,
    forked: &Forked,
    time: DateTime<Utc>,
) -> Result<u64, StepError> {
    let tree = written(&forked.fork.tree).await.map_err(StepError::State)?;
    let about = About {
        identifier: None,
        fingerprint: fingerprint(&session.context.machine, &tree),
        cursor: forked.fork.anchor,
        commands: None,
        items: tree.len(),
        state_bytes: tree.bytes(),
        digest: digest(&tree).await.map_err(StepError::State)?.0,
        created: time,
    };
    let parts: Vec<Part<'_>> = tree
        .sections()
        .map(|section| Part::new(section.key(), move || section.encode()))
        .collect();
    let writer = writer.with_uploads(session.context.shared.memory.share(MEMORY_PER_UPLOAD));
    let uploaded = writer.add_snapshot(about, forked.version, parts.into_iter());
    Ok(uploaded.await?.bytes)
}

/// Hashes a tree on the low-priority thread. The tree caches the hashes that its sections need.
async fn digest(tree: &Tree) -> io::Result<Digest> {
    let mut digesting = tree.digesting();
    let runtime = background::handle().cloned();
    let hashing = runtime.unwrap_or_else(Handle::current).spawn(async move {
        loop {
            if let Some(digest) = digesting.advance(HASH_SLICE) {
                return digest;
            }
            tokio::task::yield_now().await;
        }
    });
    hashing.await.map_err(io::Error::other)
}
