//! The handling of the sources' answers in a replay: whole blocks, and pieces of them.

use std::time::Duration;

use super::{
    Replay,
    block::{Block, Fetch, FetchState, Part, Pieces},
};
use crate::{
    event::{GroupEvent, Refusal},
    id::Member,
    outbox::Outbox,
    raft::{Raft, replication::delegate::Delivery},
    sync::{
        SyncOut,
        restore::back_off,
        window::{LEAST, Sample},
    },
    time::Time,
    wire::Replayed,
};

/// The time within which a driver reports a link's round trip. A slower answer on a link without
/// one shows a thin link, and not a long one.
const LINK_REPORT: Duration = Duration::from_millis(100);

impl Replay {
    /// Records that data is arriving from a peer, which postpones the timeouts of its fetches.
    pub(crate) fn on_arrival(&mut self, now: Time, from: Member) {
        let paused = self.loads().filter(|load| load.has_paused(now));
        for member in Vec::from_iter(paused.map(|load| load.member)) {
            self.sources.note_pause(now, member, member == from);
        }
        if let Some(source) = self.sources.get_mut(from) {
            source.heard = now;
        }
    }

    /// Passes a source's entries to Raft, if this replay has asked for them.
    pub(crate) fn on_replayed(
        &mut self,
        now: Time,
        (from, replayed): (Member, Replayed),
        raft: &mut Raft,
        effects: &mut Vec<SyncOut>,
        out: &mut Outbox,
    ) {
        self.on_arrival(now, from);
        let is_answered = |block: &Block, fetch: &Fetch| {
            let append = block.delegation.append;
            (append.previous, append.last) == (replayed.previous, replayed.last)
                && (fetch.from, fetch.part) == (from, Part::Whole)
        };
        let Some((place, fetch)) = self.end_fetch(is_answered) else {
            return out.mark("referral.late_answer");
        };
        let entries = replayed.entries.len() as u64;
        let bytes = replayed.entries.bytes() as u64;
        self.sources.limiter.settle(now, fetch.expected, bytes);
        match raft.on_replayed(replayed, out) {
            Delivery::Verified => {
                self.measure(
                    now,
                    &fetch,
                    self.blocks[place].size().unwrap_or(bytes),
                    raft,
                );
                self.entry_bytes = Some(bytes / entries);
                out.event(GroupEvent::Replayed {
                    from: from.peer,
                    entries,
                    bytes,
                });
            }
            Delivery::Refused => self.on_refusal(now, from, effects, out),
            Delivery::Wrong => self.on_wrong_answer(now, from, effects),
            Delivery::Late => out.mark("referral.late_answer"),
        }
    }

    /// Stores a piece, and passes its block to Raft once that is complete.
    pub(crate) fn on_piece(
        &mut self,
        now: Time,
        (from, id): (Member, u64),
        piece: &[u8],
        raft: &mut Raft,
        effects: &mut Vec<SyncOut>,
        out: &mut Outbox,
    ) {
        self.on_arrival(now, from);
        let is_answered = |_: &Block, fetch: &Fetch| {
            (fetch.from, fetch.id) == (from, id) && fetch.part != Part::Whole
        };
        let Some((place, fetch)) = self.end_fetch(is_answered) else {
            return out.mark("referral.late_answer");
        };
        let bytes = piece.len() as u64;
        self.sources.limiter.settle(now, fetch.expected, bytes);
        if bytes == 0 {
            return self.on_refusal(now, from, effects, out);
        }
        if bytes != fetch.expected {
            return self.on_wrong_answer(now, from, effects);
        }
        out.mark("referral.piece");
        self.measure(now, &fetch, bytes, raft);
        let block = &mut self.blocks[place];
        block.fetches.retain(|other| other.id != id);
        let Some(pieces) = block.add(from, fetch.part.start(), piece) else {
            return;
        };
        let replayed = block.decode(&pieces);
        let entries = replayed.as_ref().map_or(0, |it| it.entries.len() as u64);
        match replayed.map(|replayed| raft.on_replayed(replayed, out)) {
            Some(Delivery::Verified) => report(&pieces, entries, out),
            Some(Delivery::Late) => out.mark("referral.late_answer"),
            Some(Delivery::Refused | Delivery::Wrong) | None => {
                self.takes_pieces = false;
                self.blocks.iter_mut().for_each(Block::forget_pieces);
                self.interrupted.clear();
                if pieces.senders.len() == 1 {
                    self.on_wrong_answer(now, from, effects);
                }
            }
        }
    }

    /// Ends the open request that `is_answered` selects. Returns it, and the place of its block.
    fn end_fetch(
        &mut self,
        is_answered: impl Fn(&Block, &Fetch) -> bool,
    ) -> Option<(usize, Fetch)> {
        (self.blocks.iter_mut().enumerate()).find_map(|(place, block)| {
            let is_ended = |it: &Fetch| it.state != FetchState::Failed && is_answered(block, it);
            let number = block.fetches.iter().position(is_ended)?;
            let fetch = block.fetches[number];
            block.fetches[number].state = FetchState::Failed;
            Some((place, fetch))
        })
    }

    /// Adapts the window and the source's record to an answer of `bytes`.
    fn measure(&mut self, now: Time, fetch: &Fetch, bytes: u64, raft: &Raft) {
        // One pause would otherwise make a source slow for long. An overdue one is in its backoff.
        let is_excused = self.sources.excuses(now, fetch.from, fetch.asked);
        if is_excused || fetch.state == FetchState::Overdue {
            return;
        }
        let sample = Sample {
            bytes,
            took: now.since(fetch.asked),
            delivered_before: fetch.delivered_before,
            was_used: fetch.was_window_used,
        };
        // A new link may not have been measured yet, and a window for no distance is small.
        let is_unmeasured = raft.round_trip_to(fetch.from).is_zero() && sample.took < LINK_REPORT;
        if let Some(source) = self.sources.get_mut(fetch.from) {
            source.brought.bytes += bytes;
            if is_unmeasured {
                source.note_round_trip(sample.took);
            }
            // A small answer measures only the round trip.
            let delivered = source.brought.bytes - fetch.brought_before;
            if delivered >= LEAST / 4 {
                source.note_pace(sample, delivered, fetch.was_forgotten);
            }
        }
        self.sources.on_answer(fetch.from, sample);
        // The source works again, so it may be asked once more for what it has left out.
        let is_lost = |other: &Fetch| {
            other.from == fetch.from && other.id < fetch.id && other.state == FetchState::Overdue
        };
        for block in &mut self.blocks {
            block.fetches.retain(|other| !is_lost(other));
        }
    }

    fn on_refusal(
        &mut self,
        now: Time,
        from: Member,
        effects: &mut Vec<SyncOut>,
        out: &mut Outbox,
    ) {
        out.mark("referral.refused");
        back_off(now, from, Refusal::Busy, &mut self.sources, effects);
        if let Some(source) = self.sources.get_mut(from) {
            source.refuse_entries();
        }
    }

    fn on_wrong_answer(&mut self, now: Time, from: Member, effects: &mut Vec<SyncOut>) {
        back_off(now, from, Refusal::WrongChunk, &mut self.sources, effects);
        let fetches = self.blocks.iter_mut().flat_map(|block| &mut block.fetches);
        for fetch in fetches.filter(|fetch| fetch.from == from) {
            fetch.state = FetchState::Failed;
        }
    }
}

/// Reports each source's share of a verified block. The first source is credited with its entries.
fn report(pieces: &Pieces, mut entries: u64, out: &mut Outbox) {
    for (from, &bytes) in pieces.senders.iter().filter(|(_, bytes)| **bytes > 0) {
        out.event(GroupEvent::Replayed {
            from: from.peer,
            entries: std::mem::take(&mut entries),
            bytes,
        });
    }
}
