//! The transfer of one chosen snapshot from all of its providers: the fetches in flight.
//!
//! A fetch times out only if its provider is silent. A fetch that is taken from its provider is
//! cancelled there, and its answer is still accepted. That is safe because the replica verifies
//! each chunk against the digest and ignores duplicates.
//!
//! A fetch counts against the window until the replica has verified the answer, so slow
//! verification applies backpressure.

mod schedule;

use std::{collections::BTreeMap, time::Duration};

pub(super) use self::schedule::ScheduleContext;
use super::{
    SyncOut,
    missing::{Kept, Missing},
    offers::SnapshotMeta,
    sources::Sources,
    swarm::SwarmPeers,
    window::Sample,
};
use crate::{
    cursor::Cursor,
    event::Refusal,
    id::Member,
    invariant::Checked,
    limits,
    selection::{Comparison, Query, Selection},
    state_op::Part,
    time::Time,
    wire::{Message, SyncMessage},
};

/// The expected size of the first outline.
const FIRST_OUTLINE_BYTES: u64 = 4 << 10;

/// One chosen snapshot and what is still missing of it.
#[derive(Clone, Hash, Debug)]
pub(super) struct Restore {
    pub(super) anchor: Cursor,
    pub(super) meta: SnapshotMeta,
    /// Whether enough voters state the digest.
    pub(super) confirmed: bool,
    pub(super) swarm: SwarmPeers,
    /// The fetches whose providers must be told that they are no longer awaited.
    pub(super) cancelled: Vec<(Member, u64)>,
    /// The queries that must be sent.
    pub(super) queries: Vec<(Member, SyncMessage)>,
    missing: Missing,
    under_way: BTreeMap<u64, Fetch>,
    /// The ranges of the fetches under way that are queries.
    selections: BTreeMap<u64, Selection>,
    late: BTreeMap<u64, Fetch>,
    /// When the scheduler may have work although no answer has arrived.
    wake_at: Option<Time>,
    /// When the last chunk arrived.
    answered_at: Time,
    /// The number of steals since then.
    steals: u32,
    /// The expected bytes of all stolen fetches, which may arrive twice.
    stolen: u64,
    /// The smoothed size of an outline, which a request cannot know.
    outline_bytes: u64,
    /// The smoothed size of a piece.
    piece_bytes: u64,
    /// The smoothed size of a changed item, which may be far from the snapshot's average.
    item_bytes: u64,
    /// Requested bytes that will not arrive, to be refunded to the rate limiter.
    unspent: u64,
}

#[derive(Clone, Copy, Hash, Debug)]
struct Fetch {
    from: Member,
    part: Part,
    /// The requested limit on the answer's size.
    bytes: u64,
    /// The estimated size of the answer, in bytes.
    expected: u64,
    asked: Time,
    /// See [`Sample::delivered_before`].
    delivered_before: u64,
    /// See [`Sample::was_used`].
    was_used: bool,
    /// The size of the answer, while it is being verified.
    received: Option<u64>,
}

/// A fetch whose chunk was verified.
pub(super) struct Ended {
    pub(super) from: Member,
    pub(super) part: Part,
    /// The ranges, if the fetch is a query.
    pub(super) selection: Option<Selection>,
    pub(super) sample: Sample,
}

impl Restore {
    pub(super) fn new(now: Time, anchor: Cursor, meta: SnapshotMeta, confirmed: bool) -> Self {
        Self {
            anchor,
            meta,
            confirmed,
            swarm: SwarmPeers::default(),
            cancelled: Vec::new(),
            queries: Vec::new(),
            missing: Missing::new(meta.items),
            under_way: BTreeMap::new(),
            selections: BTreeMap::new(),
            late: BTreeMap::new(),
            wake_at: None,
            answered_at: now,
            steals: 0,
            stolen: 0,
            outline_bytes: FIRST_OUTLINE_BYTES,
            piece_bytes: limits::PIECE,
            item_bytes: (meta.bytes / meta.items.max(1)).max(1),
            unspent: 0,
        }
    }

    pub(super) fn check_invariants(&self) -> Checked {
        self.missing.check_invariants(&self.elsewhere())
    }

    /// Makes the restore start with outlines, unless fetching has already begun.
    pub(super) fn start_with_outlines(&mut self) {
        if self.missing.verified() == 0 && self.under_way.is_empty() {
            self.missing.start_with_outlines();
        }
    }

    /// Makes the comparison begin where that of an `earlier` restore has stopped.
    pub(super) fn continue_after(&mut self, earlier: &Self) {
        self.missing.continue_after(&earlier.missing);
    }

    /// Records the result of an outline or a query. Returns the number of newly verified items, and
    /// whether the chunk answers the fetch.
    pub(super) fn keep_comparison(&mut self, ended: &Ended, result: &Comparison) -> (u64, bool) {
        let before = self.missing.verified();
        let answers = match &ended.selection {
            Some(selection) => self.missing.keep_repairs(selection, result),
            None => (self.missing).keep_outline(ended.part, result, &self.elsewhere()),
        };
        if let Some(selection) = ended.selection.as_ref().filter(|_| answers)
            && selection.query == Query::Items
        {
            let size = ended.sample.bytes / selection.count().max(1);
            self.item_bytes = (self.item_bytes + size).div_ceil(2);
        }
        (self.missing.verified() - before, answers)
    }

    /// Returns how many items are verified.
    pub(super) fn verified(&self) -> u64 {
        self.missing.verified()
    }

    /// Tells whether everything is verified.
    pub(super) fn is_complete(&self) -> bool {
        self.missing.is_complete()
    }

    /// Tells whether any answer is awaited or being verified.
    pub(super) fn is_waiting(&self) -> bool {
        !self.under_way.is_empty()
    }

    /// Returns the number of fetches in flight to `member`, including those being verified.
    pub(super) fn busy(&self, member: Member) -> usize {
        self.under_way.values().filter(|f| f.from == member).count()
    }

    /// Tells the swarm of newly verified ranges, if that is due.
    pub(super) fn announce(&mut self, now: Time, out: &mut Vec<SyncOut>) {
        let (held, total) = (self.missing.servable_count(), self.meta.items);
        if self.swarm.take_announcement(now, held, total) {
            self.swarm.tell(&self.holds(), out);
        }
    }

    /// Returns the message that announces the verified ranges to the swarm.
    pub(super) fn holds(&self) -> Message {
        Message::Holds {
            anchor: self.anchor,
            digest: self.meta.digest,
            ranks: self.missing.servable(),
        }
    }

    /// Matches a chunk of `bytes` to its fetch. Returns the requested part and its expected size,
    /// or `None` if the chunk is unsolicited or a duplicate.
    pub(super) fn on_chunk(
        &mut self,
        now: Time,
        (from, fetch): (Member, u64),
        bytes: u64,
        out: &mut Vec<SyncOut>,
    ) -> Option<(Part, u64)> {
        if self.late.get(&fetch).is_some_and(|it| it.from == from) {
            self.under_way.extend(self.late.remove_entry(&fetch));
            out.push(SyncOut::Mark("session.late_answer"));
        }
        let known = self.under_way.get_mut(&fetch);
        let known = known.filter(|it| it.from == from && !it.is_answered())?;
        known.received = Some(bytes);
        (self.answered_at, self.steals) = (now, 0);
        let smooth = |size: &mut u64| *size = (*size + bytes).div_ceil(2);
        match known.part {
            Part::Outline { .. } => smooth(&mut self.outline_bytes),
            Part::Piece { .. } => smooth(&mut self.piece_bytes),
            Part::Items { .. } => {}
        }
        Some((known.part, known.expected))
    }

    /// Ends a fetch whose chunk was verified.
    pub(super) fn end(&mut self, now: Time, fetch: u64) -> Option<Ended> {
        let ended = *self.under_way.get(&fetch)?;
        let sample = Sample {
            bytes: ended.received?,
            took: now.since(ended.asked),
            delivered_before: ended.delivered_before,
            was_used: ended.was_used,
        };
        self.under_way.remove(&fetch);
        Some(Ended {
            from: ended.from,
            part: ended.part,
            selection: self.selections.remove(&fetch),
            sample,
        })
    }

    /// Records the data that was kept from the answer to `part`. Returns the number of new items,
    /// and whether the chunk answers `part`.
    pub(super) fn keep(&mut self, part: Part, kept: &Kept) -> (u64, bool) {
        let before = self.missing.verified();
        self.missing.keep(part, kept, &self.elsewhere());
        let answers = self.missing.is_answered(part, kept.unfinished);
        (self.missing.verified() - before, answers)
    }

    /// Records that the chunk for `part` added nothing new. Returns true if an earlier chunk has
    /// already answered `part`.
    pub(super) fn known(&mut self, part: Part) -> bool {
        self.missing.known(part, &self.elsewhere());
        self.missing.is_answered(part, None)
    }

    /// Returns the work of a fetch to the pool, so that it is requested again.
    pub(super) fn put_back(&mut self, part: Part, selection: Option<&Selection>) {
        match selection {
            Some(selection) => self.missing.put_back_selection(selection),
            None => self.missing.put_back(part, &self.elsewhere()),
        }
    }

    /// Ends a refused fetch. Returns false if `from` has no such fetch pending.
    pub(super) fn on_refused(&mut self, from: Member, fetch: u64) -> bool {
        if self.late.get(&fetch).is_some_and(|f| f.from == from) {
            self.late.remove(&fetch);
            return true;
        }
        match self.under_way.get(&fetch) {
            Some(f) if f.from == from && !f.is_answered() => {
                let part = f.part;
                self.unspent += f.expected;
                self.under_way.remove(&fetch);
                let selection = self.selections.remove(&fetch);
                self.put_back(part, selection.as_ref());
                true
            }
            _ => false,
        }
    }

    /// Returns all of a provider's unanswered fetches to the pool. Late answers are still accepted,
    /// except to a query, whose ranges are about to be grouped differently.
    pub(super) fn release(&mut self, member: Member) {
        let owed: Vec<u64> = self
            .under_way
            .iter()
            .filter(|(_, f)| f.from == member && !f.is_answered())
            .map(|(fetch, _)| *fetch)
            .collect();
        for fetch in owed {
            if let Some(mut owed) = self.under_way.remove(&fetch) {
                self.unspent += std::mem::take(&mut owed.expected);
                let selection = self.selections.remove(&fetch);
                self.put_back(owed.part, selection.as_ref());
                if selection.is_none() {
                    self.late.insert(fetch, owed);
                }
                self.cancelled.push((member, fetch));
            }
        }
        while self.late.len() > limits::LATE_FETCHES {
            self.late.pop_first();
        }
        self.cancelled.truncate(limits::LATE_FETCHES);
    }

    /// Returns the providers that have an overdue fetch.
    pub(super) fn overdue(
        &self,
        now: Time,
        sources: &Sources,
        fetch_timeout: Duration,
    ) -> Vec<Member> {
        let mut overdue: Vec<Member> = self
            .under_way
            .values()
            .filter(|f| !f.is_answered() && f.due(sources, fetch_timeout) <= now)
            .map(|f| f.from)
            .collect();
        overdue.sort_unstable();
        overdue.dedup();
        overdue
    }

    /// Returns when the next fetch is overdue, the scheduler has work, or an announcement is due.
    pub(super) fn deadline(&self, sources: &Sources, fetch_timeout: Duration) -> Option<Time> {
        self.under_way
            .values()
            .filter(|f| !f.is_answered())
            .map(|f| f.due(sources, fetch_timeout))
            .chain(self.wake_at)
            .chain(self.swarm.deadline())
            .min()
    }

    fn elsewhere(&self) -> Vec<Part> {
        let parts = self.under_way.values().map(|fetch| fetch.part);
        parts.filter(|part| Query::of(*part).is_none()).collect()
    }
}

impl Fetch {
    fn is_answered(&self) -> bool {
        self.received.is_some()
    }

    /// Returns when the answer is overdue.
    fn due(&self, sources: &Sources, fetch_timeout: Duration) -> Time {
        let source = sources.get(self.from);
        // The provider's entries have priority on the link.
        source.map_or(self.asked, |source| {
            source.due(self.asked, source.sent_entries, fetch_timeout)
        })
    }
}

/// Puts a provider into backoff and reports the reason.
pub(super) fn back_off(
    now: Time,
    member: Member,
    reason: Refusal,
    sources: &mut Sources,
    out: &mut Vec<SyncOut>,
) {
    if let Some(source) = sources.get_mut(member) {
        source.back_off(now, reason);
        if reason == Refusal::Busy {
            out.push(SyncOut::Mark("session.provider_busy"));
        } else {
            out.push(SyncOut::Event(crate::event::GroupEvent::ProviderSetAside {
                peer: member.peer,
                reason,
            }));
        }
    }
}
