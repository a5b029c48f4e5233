//! [`Replica`]: one peer's copy of the catalog, as a sans-IO state machine.
//!
//! - **Order.** A record replaces one of the same peer with a lower stamp. A restarted peer that
//!   meets a higher stamp of its own continues above it, so it needs neither a disk nor a clock.
//! - **Expiry.** A record travels with the rest of its lifetime, which each holder counts down on
//!   its monotonic clock. Its peer publishes a new version after a third of the lifetime.
//! - **Suspicion.** A peer that loses a neighbor broadcasts a suspicion, which cuts the record's
//!   lifetime to [`SUSPICION_TIME`]. A live peer refutes it with a new version, as in SWIM.
//! - **Renewal after a loss.** Only neighbors suspect a peer, and a partition may take a peer
//!   together with all its neighbors. So after any record has expired, all others renew their
//!   records early, and one that does not is suspected.
//! - **Tombstones.** An expired record or a departure is kept for [`TOMBSTONE_TIME`], so that a
//!   replay does not revive the peer.
//! - **Anti-entropy.** Neighbors exchange digests, and a peer that sees another digest sends its
//!   summary to get what it lacks. A tombstone answers a live record of the same stamp with a
//!   suspicion and not with a removal, because after a partition that peer is usually alive.
//!
//! Gossip is best effort, which is why digests repair it. Suspicion finds a crash in seconds, so
//! records live for most of an hour, and an idle catalog is almost silent.

#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use quorate_core::PeerId;
use tokio::time::Instant;
use tracing::debug;

use super::{
    Content,
    message::Message,
    record::{Header, Keys, Record, Stamp},
};
use crate::limits::{
    CATALOG_BYTES, CATALOG_PEERS, DIGEST_DELAY, DIGEST_INTERVAL, IDLE_DIGEST_INTERVAL,
    PUBLISH_INTERVAL, RECORD_BYTES, RECORD_LIFETIME, RECORD_LIFETIME_PER_PEER, STATED_LIFETIME,
    SUSPICION_TIME, TOMBSTONE_TIME,
};

/// The delay before a peer overrides a newer record of its own. Two processes that share a key
/// would otherwise flood the network.
const OVERRIDE_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Replica<K> {
    keys: K,
    own: Record,
    /// The content and the version of the next own record.
    next: (Arc<Content>, u64),
    published_at: Instant,
    publish_at: Instant,
    digest_at: Instant,
    /// Whether a record has expired since the last early renewal began, and when the next one may
    /// begin.
    renewal: (bool, Instant),
    /// The other peers.
    entries: BTreeMap<PeerId, Entry>,
    bytes: usize,
    changed: BTreeSet<PeerId>,
    effects: Vec<Effect>,
}

#[derive(Debug)]
pub(super) struct Entry {
    pub(super) record: Record,
    pub(super) state: State,
    /// When a live record expires, or a tombstone is forgotten.
    until: Instant,
    /// After a loss: when the peer counts as missing, and when it is suspected.
    renewal: Option<(Instant, Instant)>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum State {
    Alive,
    Suspected,
    Gone,
}

#[derive(PartialEq, Eq, Debug)]
pub(super) enum Effect {
    Send(PeerId, Bytes),
    SendToNeighbors(Bytes),
    Broadcast(Bytes),
    /// This peer now has everything that one neighbor had.
    Synced,
}

impl Entry {
    pub(super) fn is_live(&self) -> bool {
        self.state != State::Gone
    }

    /// Returns true if the peer has not departed, but seems to be out of reach of gossip.
    pub(super) fn is_missing(&self, now: Instant) -> bool {
        let header = &self.record.header;
        let is_overdue = self.ttl(now) < header.lifetime() / 2
            || self
                .renewal
                .is_some_and(|(missing_at, _)| missing_at <= now);
        !header.is_departure() && (self.state != State::Alive || is_overdue)
    }

    fn ttl(&self, now: Instant) -> Duration {
        match self.state {
            State::Gone => Duration::ZERO,
            _ => self.until.saturating_duration_since(now),
        }
    }
}

impl<K: Keys> Replica<K> {
    pub(super) fn new(keys: K, me: PeerId, stamp: Stamp, own: Arc<Content>, now: Instant) -> Self {
        let header = Header {
            peer: me,
            stamp,
            lifetime_s: STATED_LIFETIME.as_secs() as u32,
        };
        Self {
            own: Record::sign(&keys, header, Arc::clone(&own)),
            keys,
            next: (own, stamp.version.saturating_add(1)),
            published_at: now,
            publish_at: now + STATED_LIFETIME / 3,
            renewal: (false, now),
            digest_at: now + DIGEST_INTERVAL,
            entries: BTreeMap::new(),
            bytes: 0,
            changed: BTreeSet::new(),
            effects: Vec::new(),
        }
    }

    pub(super) fn entries(&self) -> &BTreeMap<PeerId, Entry> {
        &self.entries
    }

    /// Takes the peers whose entries have changed since the last call.
    pub(super) fn take_changed(&mut self) -> BTreeSet<PeerId> {
        std::mem::take(&mut self.changed)
    }

    pub(super) fn take_effects(&mut self) -> Vec<Effect> {
        std::mem::take(&mut self.effects)
    }

    /// Returns when [`Self::wake`] has something to send.
    pub(super) fn deadline(&self) -> Instant {
        self.publish_at.min(self.digest_at)
    }

    pub(super) fn wake(&mut self, now: Instant) {
        if self.publish_at <= now {
            self.publish(now);
        }
        if self.digest_at <= now {
            self.digest_at = now + IDLE_DIGEST_INTERVAL;
            let digest = Message::Digest(self.digest()).encode();
            self.effects.push(Effect::SendToNeighbors(digest));
        }
    }

    /// Turns expired records into tombstones, and forgets old tombstones; O(peers).
    pub(super) fn expire(&mut self, now: Instant) {
        let due = self.entries.iter().filter(|(_, entry)| entry.until <= now);
        for peer in due.map(|(peer, _)| *peer).collect::<Vec<_>>() {
            if let Some(entry) = self.remove(peer).filter(Entry::is_live) {
                self.insert(entry.record, Duration::ZERO, now);
            }
        }
        let is_late = |it: &Entry| it.renewal.is_some_and(|(_, suspect_at)| suspect_at <= now);
        let late = self
            .entries
            .iter()
            .filter(|(_, it)| it.state == State::Alive && is_late(it));
        for peer in Vec::from_iter(late.map(|(peer, _)| *peer)) {
            self.suspect(peer, now);
        }
        if self.renewal.0 && self.renewal.1 <= now {
            self.begin_renewal(now);
        }
    }

    /// Renews this peer's record soon, and expects the same of the others.
    fn begin_renewal(&mut self, now: Instant) {
        let peers = self.entries.values().filter(|it| it.is_live()).count() as u32;
        let time = RECORD_LIFETIME.max(RECORD_LIFETIME_PER_PEER * (peers + 1));
        self.renewal = (false, now + time / 2);
        // The peers take turns. The first turn is late enough for all to have seen the loss.
        let turn = time / 4 * u32::from(self.own.header.peer.0[0]) / 256;
        self.publish_at = self.publish_at.min(now + SUSPICION_TIME + turn);
        let due = (now + time / 2, now + time * 3 / 4 + turn);
        for entry in self.entries.values_mut().filter(|it| it.is_live()) {
            entry.renewal.get_or_insert(due);
        }
    }

    pub(super) fn set_content(&mut self, content: &Arc<Content>) {
        if self.next.0 != *content {
            self.next.0 = Arc::clone(content);
            self.publish_after(PUBLISH_INTERVAL);
        }
    }

    /// Signs and broadcasts a new version of this peer's record.
    pub(super) fn publish(&mut self, now: Instant) {
        let message = self.sign_next(STATED_LIFETIME);
        (self.published_at, self.publish_at) = (now, now + STATED_LIFETIME / 3);
        self.digest_at = self.digest_at.min(now + DIGEST_INTERVAL);
        self.effects.push(Effect::Broadcast(message));
    }

    /// Announces this peer's departure. The replica must not be used afterwards.
    pub(super) fn depart(&mut self) {
        self.next.0 = Arc::default();
        let message = self.sign_next(Duration::ZERO);
        self.effects.push(Effect::Broadcast(message.clone()));
        // Gossip only advertises a message to most neighbors, and this peer will not be there when
        // they ask for it.
        self.effects.push(Effect::SendToNeighbors(message));
    }

    /// Starts anti-entropy, in which `peer` gets the records that it lacks.
    pub(super) fn send_digest(&mut self, peer: PeerId) {
        self.send(peer, &Message::Digest(self.digest()));
    }

    /// Suspects a peer that this peer has failed to reach.
    pub(super) fn suspect(&mut self, peer: PeerId, now: Instant) {
        if let Some(stamp) = self.entries.get(&peer).map(|it| it.record.header.stamp) {
            self.spread_suspicion(peer, stamp, now);
        }
    }

    /// Handles the payload of a broadcast.
    pub(super) fn on_broadcast(&mut self, payload: &[u8], now: Instant) {
        match Message::decode(payload) {
            Some(Message::Record { bytes, ttl_ms }) => drop(self.on_record(bytes, ttl_ms, now)),
            Some(Message::Suspect { peer, stamp, .. }) => drop(self.on_suspect(peer, stamp, now)),
            _ => debug!("ignored an invalid catalog broadcast"),
        }
    }

    /// Handles a message that `from` has sent to this peer alone.
    pub(super) fn on_message(&mut self, from: PeerId, message: Message<'_>, now: Instant) {
        match message {
            Message::Record { bytes, ttl_ms } => {
                if self.on_record(bytes, ttl_ms, now) {
                    // The other neighbors probably lack the record too.
                    self.digest_at = self.digest_at.min(now + DIGEST_DELAY);
                }
            }
            Message::Suspect { peer, stamp, .. } => self.spread_suspicion(peer, stamp, now),
            Message::Digest(digest) if digest != self.digest() => {
                self.send(from, &Message::Summary(self.summary()));
            }
            Message::Digest(_) | Message::Complete => self.effects.push(Effect::Synced),
            Message::Summary(summary) => self.on_summary(from, &summary.into_iter().collect(), now),
            Message::Gossip(_) => {}
        }
    }

    /// Returns true if the record was new and was stored.
    fn on_record(&mut self, bytes: &[u8], ttl_ms: u32, now: Instant) -> bool {
        let Some(Header { peer, stamp, .. }) = Header::peek(bytes) else {
            return false;
        };
        let is_own = peer == self.own.header.peer;
        let known = self.entries.get(&peer).map(|entry| &entry.record);
        let known = known.or(is_own.then_some(&self.own));
        // Most records are duplicates, and those need no signature check.
        if known.is_some_and(|known| stamp <= known.header.stamp) {
            return false;
        }
        let Some(record) = Record::verify(&self.keys, bytes) else {
            debug!(?peer, "ignored a forged or invalid catalog record");
            return false;
        };
        if is_own {
            self.next.1 = self.next.1.max(stamp.version.saturating_add(1));
            self.publish_after(OVERRIDE_INTERVAL);
            return false;
        }
        let ttl = Duration::from_millis(ttl_ms.into()).min(record.header.lifetime());
        self.make_room(peer, bytes.len()) && {
            self.insert(record, ttl, now);
            true
        }
    }

    /// Returns true if the suspicion was new.
    fn on_suspect(&mut self, peer: PeerId, stamp: Stamp, now: Instant) -> bool {
        if (peer, stamp) == (self.own.header.peer, self.own.header.stamp) {
            self.publish_after(PUBLISH_INTERVAL);
        }
        let entry = self.entries.get_mut(&peer);
        let entry = entry.filter(|it| it.state == State::Alive && it.record.header.stamp == stamp);
        let Some(entry) = entry else {
            return false;
        };
        entry.state = State::Suspected;
        entry.until = entry.until.min(now + SUSPICION_TIME);
        self.changed.insert(peer);
        true
    }

    fn spread_suspicion(&mut self, peer: PeerId, stamp: Stamp, now: Instant) {
        if self.on_suspect(peer, stamp, now) {
            let by = self.own.header.peer;
            let message = Message::Suspect { peer, stamp, by };
            self.effects.push(Effect::Broadcast(message.encode()));
        }
    }

    fn on_summary(&mut self, from: PeerId, theirs: &BTreeMap<PeerId, Stamp>, now: Instant) {
        let by = self.own.header.peer;
        let mut replies = Vec::new();
        if theirs.get(&by) < Some(&self.own.header.stamp) {
            let age = now.saturating_duration_since(self.published_at);
            let ttl = self.own.header.lifetime().saturating_sub(age);
            replies.push(record_message(&self.own, ttl));
        }
        for (&peer, entry) in &self.entries {
            let stamp = entry.record.header.stamp;
            match theirs.get(&peer) {
                None if !entry.is_live() => {}
                Some(known) if *known == stamp && !entry.is_live() => {
                    replies.push(Message::Suspect { peer, stamp, by }.encode());
                }
                Some(known) if *known >= stamp => {}
                _ => replies.push(record_message(&entry.record, entry.ttl(now))),
            }
        }
        replies.push(Message::Complete.encode());
        let replies = replies.into_iter().map(|reply| Effect::Send(from, reply));
        self.effects.extend(replies);
    }

    /// Evicts the oldest tombstones until a record of `peer` with `size` bytes fits. A live peer is
    /// never evicted, so a flood of new keys cannot displace the known peers.
    fn make_room(&mut self, peer: PeerId, size: usize) -> bool {
        loop {
            let replaced = self.entries.get(&peer).map(|it| it.record.bytes.len());
            let others = self.entries.len() - usize::from(replaced.is_some());
            let bytes = self.bytes - replaced.unwrap_or(0) + size;
            // One entry and one record's bytes are reserved for this peer.
            if others + 2 <= CATALOG_PEERS && bytes + RECORD_BYTES <= CATALOG_BYTES {
                return true;
            }
            let entries = self.entries.iter();
            let tombstones = entries.filter(|(id, entry)| **id != peer && !entry.is_live());
            let Some((&oldest, _)) = tombstones.min_by_key(|(_, entry)| entry.until) else {
                debug!(?peer, "ignored a record, because the catalog is full");
                return false;
            };
            self.remove(oldest);
        }
    }

    /// Stores a record, as a tombstone if `ttl` is zero.
    fn insert(&mut self, record: Record, ttl: Duration, now: Instant) {
        let peer = record.header.peer;
        self.remove(peer);
        let (state, until) = match ttl {
            Duration::ZERO => (State::Gone, now + TOMBSTONE_TIME),
            ttl if ttl <= SUSPICION_TIME => (State::Suspected, now + ttl),
            ttl => (State::Alive, now + ttl),
        };
        self.bytes += record.bytes.len();
        self.renewal.0 |= state == State::Gone && !record.header.is_departure();
        self.digest_at = self.digest_at.min(now + DIGEST_INTERVAL);
        let entry = Entry {
            record,
            state,
            until,
            renewal: None,
        };
        self.entries.insert(peer, entry);
    }

    fn remove(&mut self, peer: PeerId) -> Option<Entry> {
        self.changed.insert(peer);
        let entry = self.entries.remove(&peer)?;
        self.bytes -= entry.record.bytes.len();
        Some(entry)
    }

    fn sign_next(&mut self, lifetime: Duration) -> Bytes {
        let mut header = self.own.header;
        header.stamp.version = self.next.1;
        header.lifetime_s = lifetime.as_secs() as u32;
        self.next.1 = self.next.1.saturating_add(1);
        self.own = Record::sign(&self.keys, header, Arc::clone(&self.next.0));
        record_message(&self.own, lifetime)
    }

    /// Schedules the next version for `interval` after the last one, which may be in the past.
    fn publish_after(&mut self, interval: Duration) {
        self.publish_at = self.publish_at.min(self.published_at + interval);
    }

    fn summary(&self) -> Vec<(PeerId, Stamp)> {
        let live = self.entries.values().filter(|entry| entry.is_live());
        let records = live.map(|entry| &entry.record).chain([&self.own]);
        let mut summary: Vec<_> = records
            .map(|it| (it.header.peer, it.header.stamp))
            .collect();
        summary.sort_unstable();
        summary
    }

    fn digest(&self) -> [u8; 32] {
        blake3::hash(&Message::Summary(self.summary()).encode()).into()
    }

    fn send(&mut self, peer: PeerId, message: &Message<'_>) {
        self.effects.push(Effect::Send(peer, message.encode()));
    }
}

fn record_message(record: &Record, ttl: Duration) -> Bytes {
    let (bytes, ttl_ms) = (&record.bytes[..], ttl.as_millis() as u32);
    Message::Record { bytes, ttl_ms }.encode()
}
