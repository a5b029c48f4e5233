//! Handling of the responses to a fetch: a chunk's first bytes, the chunk and its verification, or
//! a refusal.

use std::time::Duration;

use bytes::Bytes;

use super::{Phase, Session};
use crate::{
    canary::PartBug,
    cursor::Cursor,
    event::{GroupEvent, Refusal},
    id::{Member, SessionId},
    selection::{Comparison, Query},
    state_op::{FetchId, StateOp, Verdict},
    sync::{
        SyncOut,
        missing::{Kept, LargeValue, ResumePoint},
        restore::back_off,
    },
    time::Time,
    wire::SyncMessage,
};

/// How long a group counts as taking writes after one has arrived.
const WRITES_LAST: Duration = Duration::from_millis(100);

/// The kind of data that is arriving from a peer, in a frame that may be incomplete.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Arrival {
    Chunks,
    Entries,
}

impl Session {
    /// Records that data is arriving from a peer, which postpones the timeouts of its fetches.
    pub(crate) fn on_arrival(&mut self, now: Time, from: Member, arrival: Arrival) {
        let Some(source) = self.sources.get_mut(from) else {
            return;
        };
        match arrival {
            Arrival::Chunks => (source.heard, self.progressed_at) = (now, now),
            Arrival::Entries => source.sent_entries = now,
        }
    }

    /// Records that a client's command has arrived from the leader.
    pub(crate) fn note_write(&mut self, now: Time) {
        self.writes_until = now.after(WRITES_LAST);
    }

    /// Records the round-trip time of the link to a provider.
    pub(crate) fn note_round_trip(&mut self, member: Member, time: Duration) {
        if let Some(source) = self.sources.get_mut(member) {
            source.note_round_trip(time);
        }
    }

    /// Returns the fetches that were taken from their providers since the last call.
    pub(crate) fn take_cancelled(&mut self) -> Vec<(Member, u64)> {
        let restore = self.restore.as_mut();
        restore.map_or_else(Vec::new, |restore| std::mem::take(&mut restore.cancelled))
    }

    /// Returns the queries that must be sent. They are extensions, which [`SyncOut`] cannot hold.
    pub(crate) fn take_queries(&mut self) -> Vec<(Member, SyncMessage)> {
        let restore = self.restore.as_mut();
        restore.map_or_else(Vec::new, |restore| std::mem::take(&mut restore.queries))
    }

    /// Handles a chunk, and submits it for verification if it answers a fetch of this session.
    pub fn on_chunk(
        &mut self,
        now: Time,
        from: Member,
        (session, fetch, anchor): (SessionId, u64, Cursor),
        chunk: Bytes,
        out: &mut Vec<SyncOut>,
    ) {
        self.now = now;
        let expected = session == self.start.session && self.phase == Phase::Fetching;
        let restore = self
            .restore
            .as_mut()
            .filter(|r| expected && r.anchor == anchor);
        let bytes = chunk.len() as u64;
        let taken = restore.and_then(|restore| restore.on_chunk(now, (from, fetch), bytes, out));
        let Some((part, expected)) = taken else {
            return self.stray("session.stray_chunk", out);
        };
        self.sources.limiter.settle(now, expected, bytes);
        self.on_arrival(now, from, Arrival::Chunks);
        out.push(SyncOut::State(StateOp::Verify {
            session,
            fetch: FetchId(fetch),
            part,
            chunk,
        }));
    }

    /// Handles the result of verifying a chunk.
    pub fn on_verified(
        &mut self,
        now: Time,
        FetchId(fetch): FetchId,
        verdict: Verdict,
        out: &mut Vec<SyncOut>,
    ) {
        self.now = now;
        let Some(restore) = self.restore.as_mut() else {
            return;
        };
        // An unknown fetch belongs to an anchor that the session has abandoned.
        let Some(ended) = restore.end(now, fetch) else {
            return;
        };
        let (from, part, sample) = (ended.from, ended.part, ended.sample);
        let query = ended.selection.as_ref().map(|selection| selection.query);
        let planted = self.offers.planted;
        let answers = match verdict {
            Verdict::Kept { .. } if planted.has_part_bug(PartBug::ChunkForgotten) => true,
            Verdict::Kept {
                items,
                unfinished,
                pieces,
                bytes,
            } if query.is_none() => {
                let large_value = |(rank, pieces)| LargeValue { rank, pieces };
                let kept = Kept {
                    items: items.0..items.1,
                    unfinished: unfinished.map(|(rank, offset)| ResumePoint { rank, offset }),
                    large_values: pieces.into_iter().map(large_value).collect(),
                };
                let (new, answers) = restore.keep(part, &kept);
                out.extend((new > 0).then(|| restored_range(from, items)));
                if answers || new > 0 {
                    self.on_progress(from, sample, new, bytes, out);
                }
                answers
            }
            Verdict::Outlined {
                here,
                nodes,
                leaves,
            } => {
                let comparison = Comparison::from_lists([here, nodes, leaves]);
                let (new, answers) = restore.keep_comparison(&ended, &comparison);
                if answers {
                    out.extend(query.is_none().then_some(SyncOut::Mark("session.outline")));
                    let bytes = (query == Some(Query::Items)).then_some(sample.bytes);
                    self.on_progress(from, sample, new, bytes.unwrap_or(0), out);
                }
                answers
            }
            Verdict::Known if query.is_none() => {
                out.push(SyncOut::Mark("session.doubled_answer"));
                restore.known(part)
            }
            Verdict::Kept { .. } | Verdict::Known | Verdict::Wrong { .. } => {
                restore.put_back(part, ended.selection.as_ref());
                false
            }
        };
        if let Some(restore) = self.restore.as_mut().filter(|_| !answers) {
            restore.release(from);
            back_off(now, from, Refusal::WrongChunk, &mut self.sources, out);
        }
        self.advance(out);
    }

    /// Handles a provider's refusal to serve a fetch.
    pub fn on_fetch_refused(
        &mut self,
        now: Time,
        from: Member,
        (session, fetch): (SessionId, u64),
        reason: Refusal,
        out: &mut Vec<SyncOut>,
    ) {
        self.now = now;
        let expected = session == self.start.session;
        let Some(restore) = self.restore.as_mut().filter(|_| expected) else {
            return self.stray("session.stray_refusal", out);
        };
        if !restore.on_refused(from, fetch) {
            return self.stray("session.stray_refusal", out);
        }
        if let Some(source) = self.sources.get_mut(from) {
            source.heard = now;
        }
        match reason {
            Refusal::UnknownAnchor => {
                self.offers.withdraw(restore.anchor, from);
                // The other fetches stay, because this refusal may have overtaken their chunks.
                restore.swarm.pause(from);
                out.push(SyncOut::Mark("session.provider_lost_anchor"));
            }
            Refusal::Busy => back_off(now, from, reason, &mut self.sources, out),
            _ => {
                restore.release(from);
                back_off(now, from, reason, &mut self.sources, out);
            }
        }
        self.advance(out);
    }
}

fn restored_range(from: Member, (start, end): (u64, u64)) -> SyncOut {
    let from = from.peer;
    SyncOut::Event(GroupEvent::RangeRestored { from, start, end })
}
