//! The driver: one task per network that owns the peer's state machine and all it acts on.
//!
//! It takes no decision. What happens (requests from handles, the transport's events, sightings of
//! peers, timers, finished work) becomes inputs of [`Peer::step`]; what the peer wants done is
//! carried out in the order in which it was asked for. One task, because every input of a peer
//! goes through one state machine anyway: locks around it would only add waiting.
//!
//! A turn takes what has gathered, steps the peer through it, settles once, and then follows up on
//! work that is done at once (the memory log, states of groups) until nothing is left or the turn
//! has had its share. So a busy peer batches and an idle one answers at once. Slices of long work
//! (hashing a snapshot, freeing one) get one per turn.
//!
//! Invariant: a reply that says "fresh enough" is turned into the read itself before the next
//! step, while the state is what the reply speaks of.

pub(crate) mod checkpoint;
mod discovery;
mod expiry;
pub(crate) mod group;
mod hosts;
mod inbound;
mod link_reports;
pub(crate) mod log;
mod log_fetch;
mod members;
mod quota;
mod silence;
mod trace;
mod turn;
mod waiters;

use std::{
    collections::{BTreeMap, VecDeque},
    future::poll_fn,
    pin::Pin,
    sync::Arc,
};

use quorate_core::{
    DiskOp, Effects, Event, GenesisId, GroupId, Input, Now, Peer, PeerId, Reply, Time,
};
use quorate_net::{Address, AnyTransport, rendezvous::DiscoveryEvent};
use quorate_store::DiskCompletion;
use tokio::{
    sync::{OwnedSemaphorePermit, mpsc, oneshot},
    time::{Instant, Sleep},
};

use self::{
    checkpoint::task::GroupOutcome,
    discovery::{addresses::Addresses, next_discovery_event, peer_exchange::PeerExchange},
    group::host::Host,
    hosts::Hosts,
};
use crate::{
    base::{
        broadcast::{Broadcast, Limit},
        clock::Clock,
    },
    data_dir::AddressBook,
    limits::{CHECKPOINT_RESULTS, LONG_TURN, SUBSCRIBER_EVENTS},
    mailbox::{
        call::CallError,
        request::{Request, WriteRequest},
        shared::Shared,
    },
    model::{
        peers::{PeerStatus, PeerTable},
        query::{Answer, Query},
    },
};
pub(crate) use discovery::{Discovery, sources::Sources, tasks::resolve_all};
use link_reports::LinkReports;
use log::Log;
use silence::Silence;
use waiters::Waiters;

/// One peer at work.
#[derive(Debug)]
pub(crate) struct Driver {
    shared: Arc<Shared>,
    peer: Peer,
    log: Log,
    transport: AnyTransport,
    events: quorate_net::Events,
    discovery: Option<Discovery>,
    /// Where peers can be dialed, as far as that is known.
    addresses: Addresses,
    sources: Sources,
    peer_exchange: PeerExchange,
    /// How the links to them stand, for people.
    peer_table: PeerTable,
    /// The peer table as the status of every group has it.
    shown_peers: Arc<[PeerStatus]>,
    hosts: Hosts,
    /// The histories in the data directory that the peers of this machine are reminded of.
    reminded: BTreeMap<GroupId, GenesisId>,
    /// The group whose state was worked on when the last turn's share was used up.
    served_last: GroupId,
    /// The results of checkpoint tasks and blocking jobs.
    outcomes: (mpsc::Sender<GroupOutcome>, mpsc::Receiver<GroupOutcome>),
    waiters: Waiters<Waiter>,
    log_fetches: log_fetch::LogFetches,
    /// Subscribers to the events of all groups.
    feed: Broadcast<Event, ()>,
    /// Work that is done, in order; inputs of the next round.
    done: VecDeque<Input>,
    /// How many requests were answered since the driver last waited.
    answered: usize,
    /// What woke the driver and was taken from its queue by it.
    first: Option<quorate_net::Event>,
    discovered: Option<DiscoveryEvent>,
    /// Ends when the driver may go on, if it is to do nothing now.
    pause: Option<oneshot::Receiver<()>>,
    /// Whether the peer has ended by itself: its endpoint has closed, or its incarnation is over.
    /// The next one is that of the network that the application opens next, in the same data
    /// directory or in memory.
    over: bool,
    /// When the present round of the turn began.
    now: Now,
    link_reports: LinkReports,
    silence: Silence,
    expiry: expiry::ExpiryTimers,
    // GroupOutcome to keep their memory.
    effects: Effects,
    disk: Vec<DiskOp>,
    written: Vec<DiskCompletion>,
    batch: Vec<Request>,
}

/// Who waits for a reply of the peer.
#[derive(Debug)]
enum Waiter {
    Write {
        group: GroupId,
        /// When it came in.
        since: Time,
        reply: oneshot::Sender<Result<Reply, CallError>>,
    },
    /// A write beyond this limit, which is refused unless it proves to be a retry.
    OverQuota(u64, Box<WriteRequest>),
    /// Somebody who is told the reply as it is.
    Told(oneshot::Sender<Reply>),
    Member(members::MemberWaiter),
    /// An expiry timer, which learns the result from the state instead.
    Tick,
    Submit {
        /// Given back with the waiter.
        _room: OwnedSemaphorePermit,
        /// Who waits until the command is taken; nobody after that.
        taken: Option<oneshot::Sender<Result<Result<(), Reply>, CallError>>>,
    },
    /// Whoever closes the network, until all groups have been left; told by its end.
    Leaving {
        _done: Arc<oneshot::Sender<()>>,
    },
    Read {
        group: GroupId,
        query: Query,
        reply: oneshot::Sender<Result<Answer, Reply>>,
    },
}

/// What a driver is made of.
pub(crate) struct Parts {
    pub(crate) shared: Arc<Shared>,
    pub(crate) peer: Peer,
    pub(crate) log: Log,
    pub(crate) transport: AnyTransport,
    pub(crate) events: quorate_net::Events,
    pub(crate) discovery: Option<Discovery>,
    pub(crate) sources: Sources,
    /// Peers that the application has named.
    pub(crate) known: Vec<(PeerId, Vec<Address>)>,
    /// Where peers of other machines were when they last said so.
    pub(crate) book: AddressBook,
}

impl Driver {
    /// Puts a driver together; it does nothing before [`Self::run`].
    pub(crate) fn new(parts: Parts) -> Self {
        let now = parts.shared.clock.now();
        let addresses = Addresses::new(parts.shared.peer, parts.known, parts.book.contacts());
        let mut peer_table = PeerTable::default();
        for peer in addresses.peers() {
            peer_table.found(peer, Clock::date(now));
        }
        Self {
            peer_table,
            now,
            done: addresses.peers().map(Input::Found).collect(),
            shared: parts.shared,
            peer: parts.peer,
            log: parts.log,
            transport: parts.transport,
            events: parts.events,
            discovery: parts.discovery,
            peer_exchange: PeerExchange::new(parts.book),
            sources: parts.sources,
            addresses,
            shown_peers: Arc::default(),
            hosts: Hosts::default(),
            reminded: BTreeMap::new(),
            served_last: GroupId([0; 16]),
            outcomes: mpsc::channel(CHECKPOINT_RESULTS),
            waiters: Waiters::default(),
            log_fetches: log_fetch::LogFetches::default(),
            feed: Broadcast::new(Limit {
                items: SUBSCRIBER_EVENTS,
                bytes: usize::MAX,
            }),
            answered: 0,
            first: None,
            discovered: None,
            pause: None,
            over: false,
            link_reports: LinkReports::default(),
            silence: Silence::default(),
            expiry: expiry::ExpiryTimers::default(),
            effects: Effects::new(),
            disk: Vec::new(),
            written: Vec::new(),
            batch: Vec::new(),
        }
    }

    /// Works until a handle asks it to stop, or the peer's incarnation or endpoint ends, or for
    /// ever.
    ///
    /// Dropping it is what a crash of the process would be to the other peers.
    pub(crate) async fn run(mut self) {
        let mut alarm = Alarm::new();
        discovery::watch_endpoint(&self.transport, &self.shared);
        let stopped = loop {
            let began = Instant::now();
            if let Some(free) = self.log.take_free_space() {
                // The turn executes the effects.
                let now = self.shared.clock.now();
                self.peer.set_free_space(now, free, &mut self.effects);
            }
            if let Some(done) = self.turn() {
                break Some(done);
            }
            if self.over {
                // That it is must be durable before anybody can know.
                self.log.close(self.shared.clock.time()).await;
                break None;
            }
            if let Some(until) = self.pause.take() {
                // Fails when the other end is dropped, which is what it waits for.
                until.await.unwrap_or_default();
            }
            // Other tasks of this thread have waited as long as the turn took.
            if !self.is_idle() || began.elapsed() >= LONG_TURN {
                tokio::task::yield_now().await;
            }
            if self.is_idle() && !self.log.has_new_free_space() {
                self.wait(&mut alarm).await;
                self.let_clients_speak().await;
            }
        };
        self.stop().await;
        if let Some(stopped) = stopped {
            // The caller may have gone; then nobody waits for the end.
            stopped.send(()).unwrap_or_default();
        }
    }

    /// Waits until there is something to do.
    async fn wait(&mut self, alarm: &mut Alarm) {
        let due = self.peer.deadline().into_iter().chain(self.log.deadline());
        let due = due.chain(self.expiry.deadline());
        alarm.set(due.chain(self.link_reports.deadline()).min(), &self.shared);
        let discovery = self.discovery.as_mut();
        tokio::select! {
            () = poll_fn(|cx| self.shared.mailbox.poll_ready(cx)) => {}
            event = self.events.recv() => self.first = event,
            () = self.log.ready() => {}
            Some(outcome) = self.outcomes.1.recv() => {
                take_outcome(&mut self.hosts, &mut self.done, outcome);
            }
            event = next_discovery_event(discovery) => self.discovered = Some(event),
            () = self.sources.ready() => {}
            () = alarm.ring() => {}
        }
    }

    /// Lets the clients that were just answered come back with what they want next, once.
    ///
    /// The first of them wakes the driver, and tokio runs what was woken last first: without this a
    /// turn would be taken for one request while the others, ready to run, wait behind it.
    async fn let_clients_speak(&mut self) {
        let answered = std::mem::take(&mut self.answered);
        if self.shared.mailbox.waiting().0 < answered {
            tokio::task::yield_now().await;
        }
    }

    /// Says goodbye to all: handles get their answers, peers a close with a reason.
    async fn stop(&mut self) {
        self.shared.mailbox.close();
        let hosts = std::mem::take(&mut self.hosts).into_values();
        let checkpoint_tasks: Vec<_> = hosts.filter_map(Host::close).collect();
        // Whoever waits for a reply learns from its dropped sender that there will be none.
        self.waiters = Waiters::default();
        self.discovery = None;
        self.sources.stop().await;
        self.transport.shutdown().await;
        self.outcomes.1.close();
        for checkpoint_task in checkpoint_tasks {
            // One that failed has ended, too.
            checkpoint_task.await.unwrap_or_default();
        }
        std::mem::take(&mut self.peer_exchange).close().await;
        self.log.close(self.shared.clock.time()).await;
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        self.shared.finished.close();
        self.shared.mailbox.close();
        for host in std::mem::take(&mut self.hosts).into_values() {
            host.close();
        }
    }
}

/// Passes the result of background work to its group, and queues the reply for the core.
fn take_outcome(hosts: &mut Hosts, done: &mut VecDeque<Input>, (group, outcome): GroupOutcome) {
    let answer = hosts
        .get_mut(&group)
        .and_then(|host| host.complete(outcome));
    done.extend(answer.map(|done| Input::State { group, done }));
}

/// The timer of the peer's deadline; set anew only when the deadline moves.
struct Alarm {
    at: Option<Time>,
    sleep: Pin<Box<Sleep>>,
}

impl Alarm {
    fn new() -> Self {
        Self {
            at: None,
            sleep: Box::pin(tokio::time::sleep_until(Instant::now())),
        }
    }

    fn set(&mut self, at: Option<Time>, shared: &Shared) {
        let at = at.filter(|at| *at != Time::NEVER);
        if self.at == at {
            return;
        }
        self.at = at;
        if let Some(instant) = at.and_then(|at| shared.clock.instant(at)) {
            self.sleep.as_mut().reset(instant);
        } else {
            self.at = None;
        }
    }

    async fn ring(&mut self) {
        match self.at {
            Some(_) => self.sleep.as_mut().await,
            None => std::future::pending().await,
        }
    }
}
