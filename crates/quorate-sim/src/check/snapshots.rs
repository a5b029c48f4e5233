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

/// The markers and offers of one group's snapshots.
#[derive(Debug, Default)]
pub(crate) struct Snapshots {
    /// When each marker was first written by any peer, in nanoseconds of the run.
    markers: BTreeMap<Cursor, u64>,
    /// The peers that have offered each anchor to each session.
    offered: BTreeMap<(SessionId, Cursor), BTreeSet<PeerId>>,
    /// Anchors for which a leader has named a single voter.
    lone: BTreeSet<Cursor>,
}

impl Snapshots {
    /// Records the markers in a peer's disk write.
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

    /// Records the offers and authorizations that a peer sends.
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

    /// Checks that a digest which a session treats as confirmed has two witnesses, or a sole voter.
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

    /// Checks a peer that skips a marker as too old. `ttl` is the lifetime of a snapshot.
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
        // No simulated clock runs at twice the true rate.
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

/// Checks that compaction has not passed a live snapshot. `before` is the log's previous base.
pub(super) fn judge_tail(view: &GroupView<'_>, before: Index) -> Result<(), Found> {
    let base = view.base.index;
    // An install moves the base to the applied index, and is not a compaction.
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
