//! The provider's handling of a fetch: validation, clamping, the read and the response.

use bytes::Bytes;

use super::{FetchRequest, Provider};
use crate::{
    cursor::Cursor,
    event::{GroupEvent, Refusal},
    id::{Member, SessionId},
    limits,
    state_op::{FetchId, Part, StateOp},
    sync::SyncOut,
    time::Time,
    wire::Message,
};

impl Provider {
    /// Sets the anchor and the item count of the snapshot that this peer is restoring, so that the
    /// parts received so far can be served.
    pub fn note_restoring(&mut self, restoring: Option<(Cursor, u64)>) {
        self.restoring = restoring;
    }

    /// Handles a fetch: queues a read, or refuses the fetch with the reason.
    pub fn on_fetch(&mut self, now: Time, request: FetchRequest, out: &mut Vec<SyncOut>) {
        match self.check(now, request) {
            Ok(request) => {
                self.queue.push_back(request);
                self.read(now, out);
            }
            Err(reason) => refuse(&request, reason, out),
        }
    }

    /// Drops a fetch that has not been answered yet. A chunk that the transport has is still sent.
    pub(crate) fn cancel(&mut self, from: Member, session: SessionId, fetch: u64) {
        let id = (from, session, fetch);
        let is_it = |it: &FetchRequest| (it.from, it.session, it.fetch) == id;
        self.queue.retain(|it| !is_it(it));
        let reading = self.reading.iter().filter(|(_, it)| is_it(it));
        self.cancelled.extend(reading.map(|(read, _)| *read));
    }

    /// Sends the result of a read. Only a read that returns a chunk extends the snapshot's TTL.
    pub fn on_read(
        &mut self,
        now: Time,
        fetch: FetchId,
        chunk: Option<Bytes>,
        out: &mut Vec<SyncOut>,
    ) {
        let Some(request) = self.reading.remove(&fetch) else {
            return;
        };
        let snapshot = self.kept.get_mut(&request.anchor);
        match (chunk, snapshot) {
            _ if self.cancelled.remove(&fetch) => {}
            (Some(chunk), snapshot) => {
                if let Some(snapshot) = snapshot {
                    snapshot.used = now;
                }
                let (to, length) = (request.from.peer, chunk.len() as u64);
                self.limiters.spend(now, to, length);
                out.push(SyncOut::Chunk {
                    to: request.from,
                    session: request.session,
                    fetch: request.fetch,
                    anchor: request.anchor,
                    chunk,
                });
            }
            (None, Some(whole)) if whole.digest.is_some() => {
                refuse(&request, Refusal::OutOfRange, out)
            }
            (None, _) => refuse(&request, Refusal::UnknownAnchor, out),
        }
        self.read(now, out);
    }

    /// Validates a fetch and clamps it to the limits.
    fn check(&self, now: Time, request: FetchRequest) -> Result<FetchRequest, Refusal> {
        let snapshot = self
            .kept
            .get(&request.anchor)
            .filter(|snapshot| snapshot.digest.is_some() && now < snapshot.used.after(self.ttl));
        let whole = snapshot.and_then(|it| it.size).map(|(len, _)| len);
        let partial = self.restoring.filter(|(at, _)| *at == request.anchor);
        let len = whole.or(partial.map(|(_, len)| len));
        let len = len.ok_or(Refusal::UnknownAnchor)?;
        let max_items = request.max_items.clamp(1, limits::FETCH_ITEMS);
        let part = match request.part {
            Part::Items { start, end, .. } if start >= end => return Err(Refusal::EmptyRange),
            Part::Items { start, .. } if start >= len => return Err(Refusal::OutOfRange),
            Part::Items { start, end, offset } => Part::Items {
                start,
                end: end.min(start.saturating_add(max_items)).min(len),
                offset,
            },
            Part::Outline { start, end, .. } if start >= end => return Err(Refusal::EmptyRange),
            Part::Outline { start, .. } if start >= len => return Err(Refusal::OutOfRange),
            Part::Outline { start, end, told } => Part::Outline {
                start,
                end: end.min(len),
                told,
            },
            Part::Piece { rank, .. } if rank >= len => return Err(Refusal::OutOfRange),
            piece @ Part::Piece { .. } => piece,
        };
        let fetches = self.queue.iter().chain(self.reading.values());
        let same_peer = fetches.filter(|other| other.from.peer == request.from.peer);
        if same_peer.count() >= limits::FETCHES_PER_PEER {
            return Err(Refusal::Busy);
        }
        Ok(FetchRequest {
            part,
            max_items,
            max_bytes: request.max_bytes.clamp(1, limits::FETCH_BYTES),
            ..request
        })
    }

    /// Submits queued reads to the replica, within the concurrency and rate limits.
    pub(super) fn read(&mut self, now: Time, out: &mut Vec<SyncOut>) {
        let may_go = |request: &FetchRequest| self.limiters.is_open(request.from.peer, now);
        while self.reading.len() < limits::READS
            && let Some(first) = self.queue.iter().position(may_go)
            && let Some(request) = self.queue.remove(first)
        {
            self.next_read += 1;
            let fetch = FetchId(self.next_read);
            self.reading.insert(fetch, request);
            out.push(SyncOut::State(StateOp::Read {
                fetch,
                anchor: request.anchor,
                part: request.part,
                max_items: request.max_items,
                max_bytes: request.max_bytes,
            }));
        }
    }
}

pub(super) fn refuse(request: &FetchRequest, reason: Refusal, out: &mut Vec<SyncOut>) {
    out.push(SyncOut::Event(GroupEvent::FetchRefused {
        peer: request.from.peer,
        reason,
    }));
    out.push(SyncOut::Send {
        to: request.from,
        message: Message::FetchRefused {
            session: request.session,
            fetch: request.fetch,
            reason,
        },
    });
}
