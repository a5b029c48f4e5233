//! The provider's handling of a fetch: validation, clamping, the read and the response.

use std::collections::VecDeque;

use bytes::Bytes;

use super::{FetchRequest, Provider};
use crate::{
    cursor::Cursor,
    event::{GroupEvent, Refusal},
    id::{Member, SessionId},
    limits,
    selection::{Query, Selection},
    state_op::{FetchId, Part, StateOp},
    sync::SyncOut,
    time::Time,
    wire::Message,
};

/// A validated fetch.
#[derive(Clone, Hash, Debug)]
pub(super) struct Job {
    pub(super) request: FetchRequest,
    /// The state of a query, whose ranges are read one after another and sent as one chunk.
    query: Option<QueryReads>,
}

#[derive(Clone, Hash, Debug)]
struct QueryReads {
    query: Query,
    unread: VecDeque<(u64, u64)>,
    answer: Vec<u8>,
}

impl Job {
    /// Returns the next read of the job.
    fn next_read(&mut self, fetch: FetchId) -> StateOp {
        let FetchRequest {
            anchor,
            mut part,
            max_items,
            mut max_bytes,
            ..
        } = self.request;
        if let Some(reads) = &mut self.query {
            part = reads
                .query
                .part(reads.unread.pop_front().unwrap_or_default());
            max_bytes -= reads.answer.len() as u64;
        }
        StateOp::Read {
            fetch,
            anchor,
            part,
            max_items,
            max_bytes,
        }
    }

    /// Adds a read to the answer of a query. Returns true if another read follows.
    fn continues_after(&mut self, chunk: Option<&Bytes>) -> bool {
        let Some((reads, chunk)) = self.query.as_mut().zip(chunk) else {
            return false;
        };
        reads.answer.extend_from_slice(chunk);
        !reads.unread.is_empty() && (reads.answer.len() as u64) < self.request.max_bytes
    }
}

impl Provider {
    /// Sets the anchor and the item count of the snapshot that this peer is restoring, so that the
    /// parts received so far can be served.
    pub fn note_restoring(&mut self, restoring: Option<(Cursor, u64)>) {
        self.restoring = restoring;
    }

    /// Handles a fetch: queues a read, or refuses the fetch with the reason.
    pub fn on_fetch(&mut self, now: Time, request: FetchRequest, out: &mut Vec<SyncOut>) {
        self.accept(now, request, None, out);
    }

    /// Handles a query like a fetch. The part of `request` spans the selection.
    pub(crate) fn on_query(
        &mut self,
        now: Time,
        request: FetchRequest,
        selection: Selection,
        out: &mut Vec<SyncOut>,
    ) {
        let reads = QueryReads {
            query: selection.query,
            unread: selection.ranges.into(),
            answer: Vec::new(),
        };
        self.accept(now, request, Some(reads), out);
    }

    fn accept(
        &mut self,
        now: Time,
        request: FetchRequest,
        query: Option<QueryReads>,
        out: &mut Vec<SyncOut>,
    ) {
        match self.check(now, request) {
            Ok(request) => {
                self.note_use(now, request.from, request.anchor, out);
                self.queue.push_back(Job { request, query });
                self.read(now, out);
            }
            Err(reason) => refuse(&request, reason, out),
        }
    }

    /// Returns true if this peer has a snapshot at `anchor`.
    pub(crate) fn has(&self, anchor: Cursor) -> bool {
        self.kept.contains_key(&anchor)
    }

    /// Drops a fetch that has not been answered yet. A chunk that the transport has is still sent.
    pub(crate) fn cancel(&mut self, from: Member, session: SessionId, fetch: u64) {
        let id = (from, session, fetch);
        let is_it =
            |Job { request, .. }: &Job| (request.from, request.session, request.fetch) == id;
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
        let Some(mut job) = self.reading.remove(&fetch) else {
            return;
        };
        if !self.cancelled.contains(&fetch) && job.continues_after(chunk.as_ref()) {
            out.push(SyncOut::State(job.next_read(fetch)));
            self.reading.insert(fetch, job);
            return;
        }
        let Job { request, query } = job;
        let answer = query
            .map(|reads| reads.answer)
            .filter(|bytes| !bytes.is_empty());
        let chunk = answer.map(Bytes::from).or(chunk);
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
        let snapshot = self.kept.get(&request.anchor).filter(|snapshot| {
            snapshot.digest.is_some() && now < self.end_of_ttl(request.anchor, snapshot)
        });
        let whole = snapshot.and_then(|kept| kept.size).map(|size| size.items);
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
        let same_peer = fetches.filter(|job| job.request.from.peer == request.from.peer);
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
        let may_go = |job: &Job| self.limiters.is_open(job.request.from.peer, now);
        while self.reading.len() < limits::READS
            && let Some(first) = self.queue.iter().position(may_go)
            && let Some(mut job) = self.queue.remove(first)
        {
            self.next_read += 1;
            let fetch = FetchId(self.next_read);
            out.push(SyncOut::State(job.next_read(fetch)));
            self.reading.insert(fetch, job);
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
