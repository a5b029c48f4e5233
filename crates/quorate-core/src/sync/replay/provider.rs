//! Any member's side of a replay: it serves committed entries from its memory and its disk.
//!
//! A request waits for the rate limits and for the disk. It is refused, with an empty answer, if
//! this peer lacks the entries or has too many requests.
//!
//! The log keeps the entries after a replay's latest request, as it does after a snapshot's anchor.
//! Under writes, a provider would otherwise compact the gap and leave it to the leader.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;

use crate::{
    cursor::{Cursor, Index},
    entries::Entries,
    id::{Member, PeerId, SessionId},
    limits,
    outbox::{Chunk, Outbox},
    profile::GroupProfile,
    raft::{
        Raft,
        replication::disk_replay::{ReadCache, Segment},
    },
    sync::rate_limiter::RateLimiters,
    time::Time,
    wire::{Replayed, Replication, encode_entry},
};

/// The time after its last request at which a replay counts as ended, and its segments are freed.
const IDLE: Duration = Duration::from_secs(5);

/// One peer's queue of requests for entries.
#[derive(Clone, Hash, Debug)]
pub(crate) struct EntryProvider {
    waiting: Vec<Request>,
    replays: BTreeMap<PeerId, ServedReplay>,
    limiters: RateLimiters,
    cache: ReadCache,
    /// The bytes that were sent since the start of a heartbeat interval, which bound the queues.
    served_bytes: usize,
    served_since: Time,
    wake_at: Time,
}

#[derive(Clone, Copy, Hash, Debug)]
struct ServedReplay {
    /// The last index that the rate limit covers.
    limited_upto: Index,
    /// The index before the entries of the latest request.
    position: Index,
    ends_at: Time,
}

/// The part of the encoded entries that a request asks for.
#[derive(Clone, Copy, Hash, Debug)]
pub(crate) struct Piece {
    pub(crate) session: SessionId,
    pub(crate) fetch: u64,
    pub(crate) range: (u64, u64),
}

#[derive(Clone, Hash, Debug)]
struct Request {
    from: Member,
    previous: Cursor,
    last: Cursor,
    piece: Option<Piece>,
    arrived: Time,
    /// The entries so far. The requested ones may lie in several segments, and in memory.
    found: Entries,
    awaits_disk: bool,
}

impl Request {
    fn reached(&self) -> Index {
        Index(self.previous.index.0 + self.found.len() as u64)
    }

    /// Adds the entries that are at hand. Returns false if the request cannot be answered.
    fn collect(&mut self, raft: &Raft, cache: &ReadCache) -> bool {
        let count = self.last.index.since(self.previous.index);
        let is_held = self.last.index <= raft.commit()
            && raft.stores(self.previous)
            && raft.stores(self.last);
        if !is_held || !(1..=limits::APPEND_ENTRIES as u64).contains(&count) {
            return false;
        }
        self.awaits_disk = false;
        while self.reached() < self.last.index {
            let Some(room) = limits::APPEND_BYTES.checked_sub(self.found.bytes()) else {
                return false;
            };
            let (after, count) = (self.reached(), count as usize - self.found.len());
            let entries = raft.entries_at_hand(after, count, room);
            let Some(entries) = entries.or_else(|| cache.slice(after, count, room)) else {
                self.awaits_disk = true;
                break;
            };
            self.found = if self.found.is_empty() {
                entries
            } else {
                self.found.iter().chain(&entries).cloned().collect()
            };
        }
        true
    }

    fn refuse(&self, out: &mut Outbox) {
        self.answer(Entries::default(), out);
    }

    /// Sends the entries, or the piece of them that was asked for. Returns its size.
    fn answer(&self, entries: Entries, out: &mut Outbox) -> usize {
        if let Some(piece) = self.piece {
            let chunk = piece.cut_from(&entries).unwrap_or_default();
            let bytes = chunk.len();
            out.chunks.push(Chunk {
                to: self.from,
                session: piece.session,
                fetch: piece.fetch,
                anchor: self.last,
                chunk,
            });
            return bytes;
        }
        let bytes = entries.bytes();
        let replayed = Replayed {
            previous: self.previous,
            last: self.last,
            entries,
        };
        out.frame(self.from, Replication::Replayed(replayed));
        bytes
    }
}

impl Piece {
    /// Returns the bytes of this piece, if the entries have them. The entries are encoded for each
    /// piece, which is cheap beside the link that makes pieces necessary.
    fn cut_from(&self, entries: &Entries) -> Option<Bytes> {
        let start = usize::try_from(self.range.0).ok()?;
        let end = usize::try_from(self.range.1).ok()?;
        let mut encoded = Vec::with_capacity(entries.bytes());
        for entry in entries {
            encode_entry(&mut encoded, entry);
        }
        encoded.get(start..end).map(Bytes::copy_from_slice)
    }
}

impl EntryProvider {
    pub(crate) fn new(profile: &GroupProfile) -> Self {
        Self {
            waiting: Vec::new(),
            replays: BTreeMap::new(),
            limiters: RateLimiters::new(profile.serve_rate),
            cache: ReadCache::default(),
            served_bytes: 0,
            served_since: Time(0),
            wake_at: Time::NEVER,
        }
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.replays.is_empty()
    }

    /// Returns the index after which a replay may still ask for entries.
    pub(crate) fn needed_after(&self) -> Option<Index> {
        let replays = self.replays.values().map(|replay| replay.position);
        let waiting = self.waiting.iter().map(Request::reached);
        replays.chain(waiting).min()
    }

    /// Returns when [`Self::serve`] is due.
    pub(crate) fn deadline(&self) -> Time {
        self.wake_at
    }

    /// Queues a request for the entries after `previous` up to `last`, or for a piece of them.
    pub(crate) fn on_fetch(
        &mut self,
        now: Time,
        from: Member,
        (previous, last): (Cursor, Cursor),
        piece: Option<Piece>,
        raft: &Raft,
        out: &mut Outbox,
    ) {
        let request = Request {
            from,
            previous,
            last,
            piece,
            arrived: now,
            found: Entries::default(),
            awaits_disk: false,
        };
        let own = self.waiting.iter().filter(|it| it.from.peer == from.peer);
        if own.count() >= limits::REPLAY_APPENDS || self.waiting.len() >= limits::REPLAY_REQUESTS {
            return request.refuse(out);
        }
        let replay = self.replays.entry(from.peer).or_insert(ServedReplay {
            limited_upto: raft.commit(),
            position: previous.index,
            ends_at: now,
        });
        replay.position = previous.index;
        replay.ends_at = now.after(IDLE);
        self.waiting.push(request);
    }

    /// Returns the index after which the oldest request waits for evicted entries.
    pub(crate) fn wanted_entries(&self) -> Option<Index> {
        let waiting = self.waiting.iter().find(|request| request.awaits_disk);
        waiting.map(Request::reached)
    }

    /// Takes the result of a read if a request waits for it, and keeps at most `most` of them.
    pub(crate) fn on_segment_read(&mut self, segment: &Segment, most: usize) {
        let wants = |request: &Request| request.awaits_disk && segment.continues(request.reached());
        if self.waiting.iter().any(wants) {
            self.cache.insert(segment.clone(), most);
        }
    }

    /// Answers the requests that need not wait any longer.
    pub(crate) fn serve(&mut self, now: Time, raft: &Raft, out: &mut Outbox) {
        let profile = raft.profile();
        if now.since(self.served_since) >= profile.heartbeat {
            self.served_since = now;
            self.served_bytes = 0;
        }
        self.wake_at = Time::NEVER;
        for mut request in std::mem::take(&mut self.waiting) {
            let peer = request.from.peer;
            let expires = request.arrived.after(profile.request_timeout);
            let opens = self.opens(&request, profile).min(expires);
            if now >= expires || (now >= opens && !request.collect(raft, &self.cache)) {
                request.refuse(out);
            } else if now < opens || request.awaits_disk {
                request.awaits_disk &= now >= opens;
                self.wake_at = self.wake_at.min(if now < opens { opens } else { expires });
                self.waiting.push(request);
            } else {
                let bytes = request.answer(request.found.clone(), out);
                self.served_bytes += bytes;
                self.limiters.spend(now, peer, bytes as u64);
            }
            if let Some(replay) = self.replays.get_mut(&peer) {
                replay.ends_at = now.after(IDLE);
            }
        }
        let is_waiting = |peer: &PeerId| self.waiting.iter().any(|it| it.from.peer == *peer);
        (self.replays).retain(|peer, replay| replay.ends_at > now || is_waiting(peer));
        let ends = self.replays.values().map(|replay| replay.ends_at);
        self.wake_at = ends.fold(self.wake_at, Time::min);
        if self.replays.is_empty() {
            self.cache = ReadCache::default();
        }
    }

    /// Returns when the rate limits allow an answer to `request`.
    fn opens(&self, request: &Request, profile: &GroupProfile) -> Time {
        let peer = request.from.peer;
        let is_limited = |replay: &ServedReplay| request.previous.index < replay.limited_upto;
        let own = self.replays.get(&peer).filter(|replay| is_limited(replay));
        let own = own.and_then(|_| self.limiters.opens(peer));
        let is_spent = self.served_bytes >= limits::REPLAYED_BYTES;
        let shared = is_spent.then(|| self.served_since.after(profile.heartbeat));
        own.max(shared).unwrap_or_default()
    }
}
