//! What the callers of one peer know about other peers: connections, idle streams and load.
//!
//! A dial runs on its own task. A call can therefore stop waiting for a dead peer, while the result
//! of the dial still informs later calls.

use std::{
    collections::BTreeMap,
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher},
    sync::{Arc, Mutex, Weak},
};

use quorate_core::PeerId;
use quorate_env::unstable::{self as env, Locked as _};
use quorate_net::mesh::{Connection, Protocol, RecvStream, SendStream};
use tokio::{
    sync::Notify,
    time::{Instant, sleep},
};

use super::selection::{self, Candidate, Link};
use crate::{
    CatalogSnapshot, Mesh, PeerInfo,
    limits::{CALL_DIAL_WAIT, CALL_IDLE_STREAMS, CALL_LOAD_AGE, CALL_REDIAL, CONNECTION_IDLE},
};

pub(super) type Channel = (SendStream, RecvStream);

#[derive(Default)]
pub(super) struct Pool {
    state: Mutex<State>,
    /// Notified when a dial ends.
    pub(super) dialed: Notify,
}

#[derive(Default)]
struct State {
    remotes: BTreeMap<PeerId, Remote>,
    attempts: u64,
    /// Orders untried handlers differently on each peer.
    shuffle: Option<u64>,
}

#[derive(Default)]
struct Remote {
    /// The run of the peer's process that the other fields describe.
    instance: u64,
    connection: Option<Connection>,
    /// `Dialing` or `Failed`, while there is no connection.
    dial: Option<Link>,
    idle: Vec<Channel>,
    /// Shared with every [`Attempt`] in flight, so the reference count is their number.
    in_flight: Arc<()>,
    /// The load in the peer's latest reply, and its time.
    reported: Option<(u32, Instant)>,
    last_attempt: u64,
}

/// One attempt at a handler. It counts towards the handler's load until it is dropped.
pub(super) struct Attempt {
    pub(super) peer: PeerId,
    in_flight: Arc<()>,
}

impl Pool {
    /// Ranks `handlers`, which are peers of `catalog`, best first.
    pub(super) fn rank(
        &self,
        now: Instant,
        catalog: &CatalogSnapshot,
        handlers: &[&PeerInfo],
    ) -> Vec<Candidate> {
        let me = catalog.me().id();
        // Reading a round trip can lock the catalog, so it happens before the pool is locked.
        let rtts: Vec<_> = handlers.iter().map(|info| info.rtt()).collect();
        let mut state = self.state.locked();
        if state.remotes.len() > catalog.len() {
            state.remotes.retain(|peer, _| catalog.get(*peer).is_some());
        }
        let mut candidates = Vec::with_capacity(handlers.len());
        for (info, rtt) in handlers.iter().zip(rtts) {
            let peer = info.id();
            let salt = *state.shuffle.get_or_insert_with(env::random);
            let shuffled = BuildHasherDefault::<DefaultHasher>::default().hash_one((salt, peer));
            let remote = state.remotes.entry(peer).or_default();
            remote.refresh(info.instance());
            let fresh = |(_, at): &(u32, Instant)| now < *at + CALL_LOAD_AGE;
            let reported = remote.reported.filter(fresh).map_or(0, |(load, _)| load);
            let in_flight = Arc::strong_count(&remote.in_flight) - 1;
            candidates.push(Candidate {
                peer,
                rtt: rtt.or_else(|| remote.connection.as_ref()?.rtt()),
                load: reported.saturating_add(u32::try_from(in_flight).unwrap_or(u32::MAX)),
                turn: match remote.connection {
                    Some(_) => remote.last_attempt,
                    None => shuffled,
                },
                suspected: info.is_suspected(),
                link: match remote.connection {
                    _ if peer == me => Link::Local,
                    Some(_) => Link::Connected,
                    None => remote.dial.unwrap_or(Link::Unconnected),
                },
            });
        }
        drop(state);
        selection::rank(&mut candidates);
        candidates
    }

    /// Starts a dial to a candidate.
    pub(super) fn dial(self: &Arc<Self>, mesh: &Mesh, now: Instant, candidate: &Candidate) {
        let peer = candidate.peer;
        let mut state = self.state.locked();
        let remote = state.remotes.entry(peer).or_default();
        remote.dial = Some(Link::Dialing(match remote.dial {
            Some(Link::Dialing(_)) => return,
            // No call waits for a peer that was unreachable the last time.
            Some(_) => now,
            None => now + CALL_DIAL_WAIT + 4 * candidate.rtt.unwrap_or_default(),
        }));
        let identity = Arc::downgrade(&remote.in_flight);
        drop(state);
        let (pool, dialer) = (Arc::clone(self), mesh.clone());
        mesh.spawn(async move {
            let result = dialer.connect(peer, Protocol::Functions).await;
            let is_connected = result.is_ok();
            if let Some(remote) = pool.state.locked().remote(peer, &identity) {
                let failed = Link::Failed(Instant::now() + CALL_REDIAL);
                remote.dial = result.is_err().then_some(failed);
                remote.connection = result.ok();
            }
            pool.dialed.notify_waiters();
            if is_connected {
                pool.release_when_idle(peer, &identity).await;
            }
        });
    }

    /// Forgets a peer's connection and streams once no call has used them for [`CONNECTION_IDLE`].
    async fn release_when_idle(&self, peer: PeerId, identity: &Weak<()>) {
        let mut seen = None;
        loop {
            sleep(CONNECTION_IDLE).await;
            let mut state = self.state.locked();
            let Some(remote) = state.remote(peer, identity) else {
                return;
            };
            let is_unused = seen.replace(remote.last_attempt) == Some(remote.last_attempt);
            if is_unused && Arc::strong_count(&remote.in_flight) == 1 {
                state.remotes.remove(&peer);
                return;
            }
        }
    }

    /// Starts an attempt, and returns an idle stream to the peer if there is one.
    pub(super) fn attempt(&self, peer: PeerId) -> (Attempt, Option<Channel>) {
        let mut state = self.state.locked();
        state.attempts += 1;
        let attempts = state.attempts;
        let remote = state.remotes.entry(peer).or_default();
        remote.last_attempt = attempts;
        let in_flight = Arc::clone(&remote.in_flight);
        (Attempt { peer, in_flight }, remote.idle.pop())
    }

    /// Records the load in a call's last message, and keeps the stream for another call.
    pub(super) fn finish(&self, attempt: &Attempt, load: u32, channel: Option<Channel>) {
        let mut state = self.state.locked();
        let Some(remote) = state.remote(attempt.peer, &Arc::downgrade(&attempt.in_flight)) else {
            return;
        };
        // The report includes this peer's other calls, which `in_flight` counts more precisely.
        let own = u32::try_from(Arc::strong_count(&remote.in_flight) - 2).unwrap_or(u32::MAX);
        remote.reported = Some((load.saturating_sub(own), Instant::now()));
        if remote.idle.len() < CALL_IDLE_STREAMS {
            remote.idle.extend(channel);
        }
    }
}

#[cfg(test)]
impl Pool {
    pub(super) fn idle_streams(&self, peer: PeerId) -> usize {
        let state = self.state.locked();
        state.remotes.get(&peer).map_or(0, |it| it.idle.len())
    }
}

impl State {
    /// Returns a peer's entry, unless it has been reset since `identity` was its `in_flight`.
    fn remote(&mut self, peer: PeerId, identity: &Weak<()>) -> Option<&mut Remote> {
        let remote = self.remotes.get_mut(&peer);
        remote.filter(|it| Arc::as_ptr(&it.in_flight) == identity.as_ptr())
    }
}

impl Remote {
    /// Forgets a closed connection, and everything about an earlier run of the peer.
    fn refresh(&mut self, instance: u64) {
        if self.instance != instance || self.connection.as_ref().is_some_and(Connection::is_closed)
        {
            *self = Self {
                instance,
                ..Self::default()
            };
        }
    }
}
