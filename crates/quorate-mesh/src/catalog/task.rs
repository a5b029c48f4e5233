//! The catalog's task, which connects the replica and iroh-gossip to sessions, timers and the
//! snapshot.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::SystemTime,
};

use bytes::Bytes;
use futures::StreamExt as _;
use quorate_core::PeerId;
use quorate_env::unstable::{self as env, Locked as _};
use quorate_net::mesh::{
    MeshTransport,
    gossip::{Gossip, Input, Output, Timer},
    random,
};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep_until, timeout},
};
use tokio_util::sync::CancellationToken;
use tracing::debug;

use super::{
    Catalog,
    contacts::Contacts,
    message::Message,
    overload::Overload,
    record::{PeerKeys, Stamp},
    replica::{Effect, Replica},
    session::Report,
    sessions::Sessions,
};
use crate::{
    limits::{CATALOG_TICK, DEPARTURE_TIME, JOINS_PER_TICK, SESSION_INBOX},
    mesh::Incoming,
};

/// With fewer neighbors than this, a peer also joins through peers that it hears from.
const MIN_NEIGHBORS: usize = 2;

/// The failed sessions after which gossip's dials wait for the shared backoff of [`Contacts`].
const FAILURES: u32 = 3;

struct Task {
    catalog: Catalog,
    replica: Replica<PeerKeys>,
    gossip: Gossip,
    /// Inputs that gossip has yet to handle.
    inputs: VecDeque<Input>,
    timers: BTreeMap<(Instant, u64), Timer>,
    next_timer: u64,
    neighbors: BTreeSet<PeerId>,
    sessions: Sessions,
    contacts: Contacts,
    overload: Overload,
    /// The sessions that have failed since this peer last lost a neighbor.
    failures: u32,
    tick_at: Instant,
}

/// Runs the catalog until `closing` is cancelled, and then announces the departure.
pub(crate) async fn run(
    catalog: Catalog,
    transport: Arc<MeshTransport>,
    mut incoming: mpsc::Receiver<Incoming>,
    closing: CancellationToken,
) {
    let mut addresses = transport.watch_addresses().fuse();
    let (sender, mut reports) = mpsc::channel(SESSION_INBOX);
    let mut task = Task::new(catalog.clone(), transport, sender);
    let mut batch = Vec::new();
    loop {
        tokio::select! {
            () = closing.cancelled() => break,
            () = catalog.0.changed.notified() => task.on_local_change(),
            () = sleep_until(task.deadline()) => {}
            Some(incoming) = incoming.recv() => task.on_session(incoming),
            Some(addresses) = addresses.next() => {
                task.contacts = Contacts::new(Instant::now());
                drop(catalog.edit(|own| own.set_addresses(&addresses)));
            }
            _ = reports.recv_many(&mut batch, SESSION_INBOX) => {
                batch.drain(..).for_each(|report| task.on_report(report));
            }
        }
        task.wake();
        task.update_snapshot();
    }
    task.replica.depart();
    task.execute();
    drop(reports);
    drop(timeout(DEPARTURE_TIME, task.sessions.close(&task.neighbors)).await);
}

impl Task {
    fn new(catalog: Catalog, transport: Arc<MeshTransport>, reports: mpsc::Sender<Report>) -> Self {
        let (me, now) = (catalog.snapshot().me().clone(), Instant::now());
        // The time of day only saves a restarted peer the correction of a version that is too low.
        let since_epoch = env::wall_time()
            .duration_since(SystemTime::UNIX_EPOCH)
            .unwrap_or_default();
        let stamp = Stamp {
            version: since_epoch.as_millis() as u64,
            instance: me.instance(),
        };
        let network = catalog.0.network;
        let keys = PeerKeys { transport, network };
        Self {
            replica: Replica::new(keys, me.id(), stamp, Arc::clone(me.content()), now),
            gossip: Gossip::new(me.id(), random()),
            inputs: VecDeque::new(),
            timers: BTreeMap::new(),
            next_timer: 0,
            neighbors: BTreeSet::new(),
            sessions: Sessions::new(catalog.clone(), reports),
            contacts: Contacts::new(now),
            overload: Overload::new(now, random()),
            failures: 0,
            tick_at: now,
            catalog,
        }
    }

    fn deadline(&self) -> Instant {
        let timer = self.timers.keys().next().map_or(self.tick_at, |it| it.0);
        timer.min(self.tick_at).min(self.replica.deadline())
    }

    /// Does everything that is due.
    fn wake(&mut self) {
        let now = Instant::now();
        while let Some(timer) = self.timers.first_entry().filter(|it| it.key().0 <= now) {
            self.inputs.push_back(Input::Timer(timer.remove()));
        }
        if self.tick_at <= now {
            self.overload.note_tick(now - self.tick_at);
            self.tick_at = now + CATALOG_TICK;
            self.replica.expire(now);
            let idle = self.sessions.close_idle(&self.neighbors, now);
            self.inputs
                .extend(idle.into_iter().map(Input::Disconnected));
            self.join(now);
        }
        self.replica.wake(now);
        self.execute();
    }

    fn on_local_change(&mut self) {
        let snapshot = self.catalog.snapshot();
        self.replica.set_content(snapshot.me().content());
        if self.neighbors.is_empty() {
            self.join(Instant::now());
        }
    }

    fn on_session(&mut self, incoming: Incoming) {
        let peer = incoming.peer;
        if self.sessions.accept(incoming) {
            // The peer may have restarted. HyParView ignores the join of a peer that it has
            // answered before, unless it learns that the earlier connection is gone.
            self.inputs.push_back(Input::Disconnected(peer));
            self.replica.send_digest(peer);
        }
    }

    fn on_report(&mut self, report: Report) {
        let now = Instant::now();
        if let Report::Message(peer, _) = report {
            self.sessions.note_answer(peer);
        }
        match report {
            Report::Message(peer, frame) => match Message::decode(&frame) {
                Some(Message::Gossip(bytes)) => {
                    // A copy, because gossip caches what it gets.
                    let bytes = Bytes::copy_from_slice(bytes);
                    self.inputs.push_back(Input::Message(peer, bytes));
                }
                Some(message) => self.replica.on_message(peer, message, now),
                None => debug!(?peer, "ignored an invalid catalog message"),
            },
            Report::Ended {
                peer,
                id,
                has_failed,
            } => {
                if self.sessions.remove(peer, id) {
                    self.inputs.push_back(Input::Disconnected(peer));
                    if has_failed && !self.sessions.has(peer) {
                        self.replica.suspect(peer, now);
                        self.failures = self.failures.saturating_add(1);
                        if self.neighbors.contains(&peer) {
                            self.contacts.restart_shared_backoff(now);
                        }
                    }
                }
            }
        }
        self.execute();
    }

    /// Joins through seeds that are not in the catalog, and through peers that have gone missing.
    fn join(&mut self, now: Instant) {
        let entries = self.replica.entries();
        let is_live = |peer: &PeerId| entries.get(peer).is_some_and(|it| it.is_live());
        let seeds = self.catalog.0.seeds.locked();
        let mut candidates: BTreeSet<_> = seeds.keys().copied().filter(|it| !is_live(it)).collect();
        drop(seeds);
        let fresh = std::mem::take(&mut *self.catalog.0.fresh_seeds.locked());
        self.contacts.reset(fresh);
        let lost = entries
            .iter()
            .filter(|(_, it)| it.is_missing(now) || !it.is_live());
        self.contacts.lost = lost.map(|(peer, _)| *peer).collect();
        let has_few = self.neighbors.len() < MIN_NEIGHBORS;
        let known = entries.iter();
        let known = known.filter(|(_, it)| it.is_missing(now) || (has_few && it.is_live()));
        candidates.extend(known.map(|(peer, _)| *peer));
        let me = self.catalog.0.transport.peer();
        candidates.retain(|peer| *peer != me && !self.neighbors.contains(peer));
        let reached = match self.neighbors.len() {
            0 => 0,
            _ => entries.values().filter(|it| it.is_live()).count().max(1),
        };
        let withheld = JOINS_PER_TICK - self.overload.allowed_joins(candidates.len(), now);
        let pending = self.sessions.pending_dials(now) + withheld;
        let selected = self
            .contacts
            .select(&candidates, reached, pending, now, random);
        for peer in selected {
            self.overload.note_join(now, random());
            if !self.sessions.has(peer) {
                self.ensure_session(peer);
                self.inputs.push_back(Input::Join(peer));
            }
        }
    }

    /// Returns false if gossip must do without a new session with `peer`. After a crowd has died,
    /// HyParView would dial one of them after the other for minutes.
    fn may_dial(&mut self, peer: PeerId, now: Instant) -> bool {
        let is_new = !self.replica.entries().contains_key(&peer);
        self.failures < FAILURES
            || self.neighbors.len() < MIN_NEIGHBORS
            || (is_new && !self.contacts.is_long_missing(peer, now))
            || self.contacts.take_shared_turn(now)
    }

    /// Carries out the effects of the replica and of gossip, which may cause further ones.
    fn execute(&mut self) {
        loop {
            for effect in self.replica.take_effects() {
                self.on_effect(effect);
            }
            let Some(input) = self.inputs.pop_front() else {
                return;
            };
            let now = Instant::now();
            for output in self.gossip.handle(input, now) {
                self.on_output(output, now);
            }
        }
    }

    fn on_effect(&mut self, effect: Effect) {
        match effect {
            Effect::Send(peer, message) if self.sessions.has(peer) => self.send(peer, message),
            Effect::Send(..) => {}
            Effect::SendToNeighbors(message) => {
                for peer in self.neighbors.clone() {
                    self.send(peer, message.clone());
                }
            }
            Effect::Broadcast(payload) => self.inputs.push_back(Input::Broadcast(payload)),
            Effect::Synced if *self.catalog.0.is_synced.borrow() => {}
            Effect::Synced => {
                self.update_snapshot();
                self.catalog.0.is_synced.send_replace(true);
            }
        }
    }

    fn on_output(&mut self, output: Output, now: Instant) {
        match output {
            Output::Send(peer, _) if !self.sessions.has(peer) && !self.may_dial(peer, now) => {
                self.inputs.push_back(Input::Disconnected(peer));
            }
            Output::Send(peer, bytes) => self.send(peer, Message::Gossip(&bytes).encode()),
            Output::Schedule(after, timer) => {
                self.next_timer += 1;
                self.timers.insert((now + after, self.next_timer), timer);
            }
            Output::NeighborUp(peer) => {
                if self.neighbors.is_empty() {
                    self.replica.publish(now);
                }
                self.neighbors.insert(peer);
                self.ensure_session(peer);
                self.replica.send_digest(peer);
            }
            Output::NeighborDown(peer) => {
                self.neighbors.remove(&peer);
                self.failures = 0;
            }
            Output::Received(payload) => self.replica.on_broadcast(&payload, now),
            Output::Invalid(peer) => debug!(?peer, "ignored an invalid gossip message"),
            // The session lingers instead, because a reply is often still on its way.
            Output::Disconnect(_) => {}
        }
    }

    fn ensure_session(&mut self, peer: PeerId) {
        if !self.sessions.has(peer) && peer != self.catalog.0.transport.peer() {
            let entry = self.replica.entries().get(&peer);
            // A departure lists no addresses, and a dial to its peer fails at once.
            let last_known = entry.map(|entry| entry.record.content.parse_addresses());
            self.sessions.dial(peer, last_known);
        }
    }

    fn send(&mut self, peer: PeerId, message: Bytes) {
        self.ensure_session(peer);
        if !self.sessions.send(peer, message) {
            self.inputs.push_back(Input::Disconnected(peer));
        }
    }

    fn update_snapshot(&mut self) {
        let changed = self.replica.take_changed();
        if changed.is_empty() {
            return;
        }
        let (entries, shared) = (self.replica.entries(), &self.catalog.0);
        shared.snapshot.send_if_modified(|snapshot| {
            let mut is_modified = false;
            for peer in changed {
                is_modified |= snapshot.apply(peer, entries.get(&peer), &shared.rtt_wanted);
            }
            is_modified
        });
    }
}
