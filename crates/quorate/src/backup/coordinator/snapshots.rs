//! The worker that uploads snapshots of the state.
//!
//! A snapshot is due at once if the store has none of this history, or if the log was compacted
//! past the store's position. Otherwise snapshots are due at multiples of the interval.

use std::io;

use chrono::{DateTime, Utc};
use quorate_backup::{About, Part, Position, Writer};
use quorate_core::Digest;
use quorate_state::{
    limits::HASH_SLICE,
    tree::{Tree, section},
};
use tokio::{runtime::Handle, time::Instant};

use super::session::{Session, StepError, free, resume};
use crate::{
    backup::{boundaries::next_snapshot, tap},
    base::clock,
    driver::{checkpoint::background, group::jobs::written},
    mailbox::tap::Forked,
};

/// Uploads the next snapshot if one is due. Returns false if there is nothing to do.
pub(super) async fn step(session: &Session, writer: &Writer) -> Result<bool, StepError> {
    let position = writer.position();
    let (base, configured) = (session.group().base, session.state.borrow().configured);
    let is_cut_off = resume(&position, base).is_none();
    if (position.snapshot.is_none() || is_cut_off) && configured >= base {
        fork_now(session, is_cut_off).await;
    }
    let Some((forked, time)) = due(session, &position) else {
        return Ok(false);
    };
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
    match position.restorable.filter(|_| is_cut_off) {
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

/// Forks the current state, unless the pending fork will do. A retry reuses the pending fork, whose
/// parts may be stored already.
async fn fork_now(session: &Session, is_cut_off: bool) {
    let pending = {
        let state = session.state.borrow();
        let index = state.boundary.as_ref().map(|it| it.0.fork.anchor.index);
        index.filter(|index| !is_cut_off || *index >= state.group.base)
    };
    if pending.is_some() {
        return;
    }
    let context = &session.context;
    let forked = tap::fork(&context.shared, context.group.group).await;
    if let Some(forked) = forked.filter(|it| it.genesis == session.genesis) {
        let forked = (forked, clock::today());
        session
            .state
            .send_modify(|state| free(state.boundary.replace(forked)));
    }
}

/// Returns the pending fork, if it is due and its configuration records are stored.
fn due(session: &Session, position: &Position) -> Option<(Forked, DateTime<Utc>)> {
    let state = session.state.borrow();
    let pending = state.boundary.as_ref()?;
    let index = pending.0.fork.anchor.index;
    let (_, interval) = session.context.options.sizes();
    let is_due = match (position.snapshot, resume(position, state.group.base)) {
        (_, None) => index >= state.group.base,
        (None, _) => true,
        (Some(last), _) => index.0 >= next_snapshot(Some(last.0), index.0, interval),
    };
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
        fingerprint: format!("{}, {}", session.context.machine, section::FORMAT),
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
