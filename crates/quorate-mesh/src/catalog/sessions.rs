//! [`Sessions`]: the catalog's sessions, one per peer, each with a bounded send queue.
//!
//! Sending never waits, so a slow peer delays no other. If two peers dial each other at once, the
//! session that the lower id has dialed survives.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bytes::Bytes;
use quorate_core::PeerId;
use quorate_net::Address;
use tokio::{
    sync::{Semaphore, mpsc},
    task::{AbortHandle, JoinSet},
    time::Instant,
};

use super::{
    Catalog,
    session::{Origin, Queued, Report, SessionTask},
};
use crate::{
    limits::{JOIN_PATIENCE, SESSION_LINGER, SESSION_MESSAGE_COST, SESSION_QUEUE_BYTES, SESSIONS},
    mesh::Incoming,
};

pub(super) struct Sessions {
    catalog: Catalog,
    current: BTreeMap<PeerId, Session>,
    /// Accepted sessions that lost against this peer's own dial, kept in case that dial fails.
    spare: BTreeMap<PeerId, Session>,
    tasks: JoinSet<()>,
    reports: mpsc::Sender<Report>,
    next_id: u64,
}

/// The sending side of a session. Dropping it ends the session after the queued messages.
struct Session {
    id: u64,
    queue: mpsc::Sender<Queued>,
    room: Arc<Semaphore>,
    task: AbortHandle,
    dialed_at: Option<Instant>,
    has_answered: bool,
    /// When the session began, or when its peer was last a neighbor.
    needed_at: Instant,
}

impl Sessions {
    pub(super) fn new(catalog: Catalog, reports: mpsc::Sender<Report>) -> Self {
        Self {
            catalog,
            current: BTreeMap::new(),
            spare: BTreeMap::new(),
            tasks: JoinSet::new(),
            reports,
            next_id: 0,
        }
    }

    pub(super) fn has(&self, peer: PeerId) -> bool {
        self.current.contains_key(&peer)
    }

    pub(super) fn note_answer(&mut self, peer: PeerId) {
        if let Some(session) = self.current.get_mut(&peer) {
            session.has_answered = true;
        }
    }

    /// Returns the number of recent dials that have had no answer yet.
    pub(super) fn pending_dials(&self, now: Instant) -> usize {
        let unanswered = self.current.values().filter(|it| !it.has_answered);
        let dials = unanswered.filter_map(|session| session.dialed_at);
        dials.filter(|at| now < *at + JOIN_PATIENCE).count()
    }

    /// Dials `peer`, at its `last_known` addresses if the catalog has none.
    pub(super) fn dial(&mut self, peer: PeerId, last_known: Option<Vec<Address>>) {
        if self.has_room() {
            let session = self.start(peer, Origin::Dial(self.catalog.clone(), last_known));
            self.current.insert(peer, session);
        }
    }

    /// Takes a session that another peer has opened. Returns true if it replaces an earlier one.
    pub(super) fn accept(&mut self, Incoming { peer, send, recv }: Incoming) -> bool {
        if !self.has_room() {
            return false;
        }
        let session = self.start(peer, Origin::Accepted(Box::new((send, recv))));
        // An older session does not win, because its peer has evidently lost it or restarted.
        let dialed_at = self.current.get(&peer).and_then(|it| it.dialed_at);
        let is_race = dialed_at.is_some_and(|at| at.elapsed() < SESSION_LINGER);
        if is_race && self.catalog.0.transport.peer() < peer {
            self.spare.insert(peer, session);
            return false;
        }
        self.current.insert(peer, session).is_some()
    }

    /// Queues a message. Returns false if there is no session, or if its queue was full and it has
    /// been aborted.
    pub(super) fn send(&mut self, peer: PeerId, message: Bytes) -> bool {
        let Some(session) = self.current.get(&peer) else {
            return false;
        };
        let cost = message.len().max(SESSION_MESSAGE_COST) as u32;
        let Ok(permit) = Arc::clone(&session.room).try_acquire_many_owned(cost) else {
            session.task.abort();
            self.remove(peer, session.id);
            return false;
        };
        // The queue is closed only if the session has failed, which its task reports.
        drop(session.queue.try_send((message, permit)));
        true
    }

    /// Forgets a session that has ended. Returns true if messages to `peer` were sent on it.
    pub(super) fn remove(&mut self, peer: PeerId, id: u64) -> bool {
        self.spare.retain(|_, session| session.id != id);
        let is_current = self.current.get(&peer).is_some_and(|it| it.id == id);
        if is_current {
            self.current.remove(&peer);
            self.current.extend(self.spare.remove_entry(&peer));
        }
        is_current
    }

    /// Ends the sessions with peers that have long been no neighbors, and returns those peers.
    pub(super) fn close_idle(&mut self, neighbors: &BTreeSet<PeerId>, now: Instant) -> Vec<PeerId> {
        let mut closed = Vec::new();
        self.current.retain(|peer, session| {
            if neighbors.contains(peer) {
                session.needed_at = now;
            }
            // A dial gets its full time, so that its failure is noticed.
            let linger = SESSION_LINGER * if session.dialed_at.is_some() { 2 } else { 1 };
            let is_idle = now >= session.needed_at + linger;
            closed.extend(is_idle.then_some(*peer));
            !is_idle
        });
        self.spare.retain(|peer, _| !closed.contains(peer));
        closed
    }

    /// Ends all sessions, and waits until their messages are delivered.
    pub(super) async fn close(mut self, neighbors: &BTreeSet<PeerId>) {
        for (peer, session) in std::mem::take(&mut self.current) {
            // The session may be a dial that would take seconds to fail.
            if !neighbors.contains(&peer) && session.dialed_at.is_some() {
                session.task.abort();
            }
        }
        self.spare.clear();
        while self.tasks.join_next().await.is_some() {}
    }

    fn has_room(&mut self) -> bool {
        while self.tasks.try_join_next().is_some() {}
        self.tasks.len() < SESSIONS
    }

    fn start(&mut self, peer: PeerId, origin: Origin) -> Session {
        let (sender, queue) = mpsc::channel(SESSION_QUEUE_BYTES / SESSION_MESSAGE_COST);
        let (id, now) = (self.next_id, Instant::now());
        self.next_id += 1;
        let task = SessionTask {
            peer,
            id,
            queue,
            reports: self.reports.clone(),
        };
        Session {
            id,
            queue: sender,
            room: Arc::new(Semaphore::new(SESSION_QUEUE_BYTES)),
            dialed_at: matches!(origin, Origin::Dial(..)).then_some(now),
            has_answered: false,
            needed_at: now,
            task: self.tasks.spawn(task.run(origin)),
        }
    }
}
