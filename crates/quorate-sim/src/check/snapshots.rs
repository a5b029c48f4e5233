//! Checks snapshots: each marker produces one, the log after it is retained, and a confirmed digest
//! has more than one witness.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use quorate_core::{
    Body, Cursor, DiskWrite, GroupView, Index, PeerId, SessionId, limits,
    wire::{Control, Message},
};

use crate::util::{
    text::{list, text},
    violation::Found,
};

/// What was said and written of the snapshots of one group.
#[derive(Debug, Default)]
pub(crate) struct Snapshots {
    /// When a marker was first written, anywhere, in nanoseconds of the run.
    markers: BTreeMap<Cursor, u64>,
    /// Who has offered a session which anchor.
    offered: BTreeMap<(SessionId, Cursor), BTreeSet<PeerId>>,
    /// Anchors for which a leader has named a single voter.
    lone: BTreeSet<Cursor>,
}

impl Snapshots {
    /// Takes what a peer writes.
    pub(super) fn submitted(&mut self, at: u64, write: &DiskWrite) {
        if let DiskWrite::Append { previous, entries } = write {
            for (index, entry) in (previous.index.0 + 1..).zip(entries) {
                if matches!(entry.body, Body::Marker(_)) {
                    let cursor = Cursor::new(entry.term, Index(index));
                    self.markers.entry(cursor).or_insert(at);
                }
            }
        }
    }

    /// Takes what a peer says.
    pub(super) fn sent(&mut self, from: PeerId, message: &Control) {
        let Control::Group(envelope) = message else {
            return;
        };
        match &envelope.message {
            Message::Offer {
                session, anchor, ..
            } => {
                let who = self.offered.entry((*session, *anchor)).or_default();
                who.insert(from);
            }
            Message::Authorized { anchor, voters, .. } if voters.len() == 1 => {
                self.lone.insert(*anchor);
            }
            _ => {}
        }
    }

    /// Looks at a session that takes a digest for confirmed.
    pub(crate) fn judge_confirmed(&self, session: SessionId, anchor: Cursor) -> Result<(), Found> {
        let witnesses = self.offered.get(&(session, anchor));
        if witnesses.is_some_and(|all| all.len() > 1) || self.lone.contains(&anchor) {
            return Ok(());
        }
        let detail = text!(
            "the digest at {anchor} counts as confirmed, but only {} stated it",
            witnesses.map(list)
        );
        Err(Found::new("a-digest-has-two-witnesses", detail))
    }

    /// Looks at a peer that finds a marker too old for a snapshot which would live for `ttl`.
    pub(crate) fn judge_skipped(
        &self,
        at: u64,
        view: &GroupView<'_>,
        ttl: Duration,
    ) -> Result<(), Found> {
        let waits = |(cursor, _): &(&Cursor, &u64)| {
            cursor.index > view.applied.index && view.term_at(cursor.index) == Some(cursor.term)
        };
        let first = self.markers.iter().filter(waits).map(|(_, at)| *at).min();
        let waited = Duration::from_nanos(at - first.unwrap_or(at));
        // No clock here runs twice as fast as it should.
        if waited >= ttl / 2 {
            return Ok(());
        }
        let detail = text!(
            "a marker is skipped as too old after {}, with a snapshot lifetime of {}",
            waited,
            ttl
        );
        Err(Found::new("markers-are-cut-for", detail))
    }
}

/// Looks at a peer whose log began behind `before` when it was last looked at.
pub(super) fn judge_tail(view: &GroupView<'_>, before: Index) -> Result<(), Found> {
    let base = view.base.index;
    // An install puts the base where the state is.
    let pruned = before < base && base < view.applied.index;
    if !pruned || view.log_bytes() > limits::PINNED_BYTES / 2 {
        return Ok(());
    }
    let mut anchors = view.snapshots();
    let Some(anchor) = anchors.find(|anchor| (before..base).contains(&anchor.index)) else {
        return Ok(());
    };
    let detail = text!(
        "the log is compacted up to {}, past the live snapshot at {}",
        base,
        anchor
    );
    Err(Found::new("snapshots-keep-their-tail", detail))
}
