//! The driver: one task per network, which owns the core and executes its effects.
//!
//! The driver decides only whether its own state may answer a read or admit a write.
//! Requests from handles, transport events, discovered peers, timers
//! and finished work become inputs of the [`Peer`], and its effects are executed in order. One task
//! is enough, because all inputs pass through one `Peer` anyway, and locks would only add waiting.
//!
//! A turn takes the queued inputs and settles once. It then follows up on work that completes at
//! once, such as the in-memory log and state operations, until none is left or its time is used up.
//! A busy peer therefore batches, and an idle one answers at once. Long work, such as hashing or
//! freeing a snapshot, gets one slice per turn.
//!
//! Invariant: a read is answered as soon as the core confirms its freshness, before the next input
//! can change the state.

mod access;
mod applied;
mod catch_up;
pub(crate) mod checkpoint;
mod crash_detection;
mod discovery;
mod disk_test;
mod expiry;
pub(crate) mod group;
mod hosts;
mod inbound;
mod link_reports;
pub(crate) mod log;
mod log_fetch;
mod members;
mod memory;
mod monitor;
mod pause_filter;
mod redemption;
mod roster;
mod silence;
mod trace;
mod turn;
mod waiters;
mod writes;

use std::{
    collections::{BTreeSet, VecDeque},
    future::poll_fn,
    pin::Pin,
    sync::Arc,
    task::Poll,
    time::Duration,
};

use quorate_core::{
    Configuration, DiskOp, Event, GroupId, Input, Now, Peer, PeerId, PeerInput, PeerOutput, Reply,
    Time,
    unstable::{MemoryPolicy, newer_voters, with_memory},
};
use quorate_net::{AnyTransport, unstable::CrashDetector};
use quorate_store::DiskCompletion;
use tokio::{
    runtime::{Handle, RuntimeFlavor},
    sync::{OwnedSemaphorePermit, mpsc, oneshot},
    time::{Instant, Sleep},
};

use self::{checkpoint::task::GroupOutcome, discovery::Discovery, group::host::Host, hosts::Hosts};
use crate::{
    base::{
        broadcast::{Broadcast, Limit},
        clock::Clock,
    },
    data_dir::applied::{AppliedFiles, Records},
    limits::{
        CHECKPOINT_RESULTS, GATHER_YIELDS, GATHERED_BYTES, GATHERED_REQUESTS, LONG_TURN,
        SUBSCRIBER_EVENTS, TURN_EXTENSION,
    },
    mailbox::{call::CallError, request::Request, shared::Shared},
    model::{
        peers::PeerStatus,
        query::{Answer, Query},
    },
};
pub(crate) use discovery::{
    DiscoveryParts, LocalDiscovery, own_record::OwnRecord, sources::Sources, tasks::resolve_all,
};
use link_reports::LinkReports;
use log::Log;
use silence::Silence;
use waiters::Waiters;

/// The core of one peer, with the I/O that it acts on.
#[derive(Debug)]
pub(crate) struct Driver {
    shared: Arc<Shared>,
    peer: Peer,
    log: Log,
    transport: AnyTransport,
    events: quorate_net::Events,
    discovery: Discovery,
    crash_detection: crash_detection::CrashDetection,
    /// The peer table as the status of every group has it.
    shown_peers: Arc<[PeerStatus]>,
    hosts: Hosts,
    /// The group that was running when the last turn's time ran out.
    served_last: GroupId,
    /// The results of checkpoint tasks and blocking jobs.
    outcomes: (mpsc::Sender<GroupOutcome>, mpsc::Receiver<GroupOutcome>),
    waiters: Waiters<Waiter>,
    held: writes::HeldWrites,
    clock_rounds: members::ClockRounds,
    log_fetches: log_fetch::LogFetches,
    admissions: access::AdmissionStore,
    applied: applied::AppliedStore,
    redemptions: redemption::Redemptions,
    /// Subscribers to the events of all groups.
    feed: Broadcast<Event, ()>,
    /// The inputs of the next round, in order.
    done: VecDeque<Input>,
    /// How many requests were answered since the driver last waited.
    answered: usize,
    /// The transport event that woke the driver.
    first: Option<quorate_net::Event>,
    /// Present while a test has paused the driver.
    pause: Option<oneshot::Receiver<()>>,
    /// Whether the endpoint has closed or the incarnation has ended. The application must then
    /// build a new network.
    over: bool,
    /// The start of the current round.
    now: Now,
    link_reports: LinkReports,
    silence: Silence,
    next_memory_check: Time,
    expiry: expiry::ExpiryTimers,
    // These buffers are fields so that their allocations are reused.
    output: PeerOutput,
    disk: Vec<DiskOp>,
    written: Vec<DiskCompletion>,
    batch: Vec<Request>,
}

/// The recipient of one of the core's replies.
#[derive(Debug)]
enum Waiter {
    Write {
        group: GroupId,
        /// The arrival of the write.
        since: Time,
        reply: oneshot::Sender<Result<Reply, CallError>>,
    },
    /// A write that waits until the state is current enough to check it.
    HeldWrite(writes::HeldRead),
    /// A caller that gets the reply unchanged.
    Told(oneshot::Sender<Reply>),
    Member(members::MemberWaiter),
    /// An expiry timer, which learns the result from the state instead.
    Tick,
    Submit {
        /// Dropping the permit makes room for another submitted command.
        _room: OwnedSemaphorePermit,
        /// Present until the core has accepted the command.
        taken: Option<oneshot::Sender<Result<Result<(), Reply>, CallError>>>,
    },
    /// A closing network, which waits until all clones of the sender are dropped.
    Leaving {
        _done: Arc<oneshot::Sender<()>>,
    },
    Read {
        group: GroupId,
        query: Query,
        reply: oneshot::Sender<Result<Answer, Reply>>,
    },
}

/// The components of a new driver.
pub(crate) struct Parts {
    pub(crate) shared: Arc<Shared>,
    pub(crate) peer: Peer,
    pub(crate) log: Log,
    /// The stored records of the last known states, if there is a data directory.
    pub(crate) applied: Option<(AppliedFiles, Records)>,
    pub(crate) transport: AnyTransport,
    pub(crate) events: quorate_net::Events,
    pub(crate) discovery: DiscoveryParts,
    pub(crate) crash_detector: Option<CrashDetector>,
}

impl Driver {
    /// Creates a driver, which does nothing before [`Self::run`].
    pub(crate) fn new(parts: Parts) -> Self {
        let now = parts.shared.clock.now();
        let mut discovery =
            Discovery::new(parts.transport.clone(), parts.discovery, Clock::date(now));
        let policy = MemoryPolicy {
            evicts_entries: true,
            limit: parts.shared.memory.limit(),
        };
        Self {
            now,
            done: discovery.take_inputs().collect(),
            admissions: access::AdmissionStore::start(&parts.shared),
            applied: applied::AppliedStore::start(&parts.shared, parts.applied),
            redemptions: redemption::Redemptions::default(),
            shared: parts.shared,
            peer: with_memory(parts.peer, policy),
            log: parts.log,
            transport: parts.transport,
            events: parts.events,
            discovery,
            crash_detection: crash_detection::CrashDetection::new(parts.crash_detector),
            shown_peers: Arc::default(),
            hosts: Hosts::default(),
            served_last: GroupId([0; 16]),
            outcomes: mpsc::channel(CHECKPOINT_RESULTS),
            waiters: Waiters::default(),
            held: writes::HeldWrites::default(),
            clock_rounds: members::ClockRounds::default(),
            log_fetches: log_fetch::LogFetches::default(),
            feed: Broadcast::new(Limit {
                items: SUBSCRIBER_EVENTS,
                bytes: usize::MAX,
            }),
            answered: 0,
            first: None,
            pause: None,
            over: false,
            link_reports: LinkReports::default(),
            silence: Silence::default(),
            next_memory_check: Time(0),
            expiry: expiry::ExpiryTimers::default(),
            output: PeerOutput::default(),
            disk: Vec::new(),
            written: Vec::new(),
            batch: Vec::new(),
        }
    }

    /// Runs until a handle asks it to stop, or the peer's incarnation or endpoint ends.
    ///
    /// To the other peers, dropping the future looks like a crash.
    pub(crate) async fn run(mut self) {
        let mut timer = Timer::new();
        discovery::watch_endpoint(&self.transport, &self.shared);
        tokio::spawn(monitor::run(Arc::clone(&self.shared)));
        let mut delay = Duration::ZERO;
        let stopped = loop {
            let began = Instant::now();
            if let Some(bytes) = self.log.take_free_space() {
                // The turn executes the effects.
                let now = self.shared.clock.now();
                self.peer
                    .handle(now, PeerInput::FreeSpace { bytes }, &mut self.output);
            }
            if let Some(done) = self.turn(std::mem::take(&mut delay)) {
                break Some(done);
            }
            if self.over {
                self.applied.close().await;
                // The end of the incarnation must be durable before a handle learns of it.
                self.log.close(self.shared.clock.time()).await;
                break None;
            }
            if let Some(until) = self.pause.take() {
                // The test resumes the driver by dropping the sender.
                until.await.unwrap_or_default();
            }
            // Other tasks of this thread have waited as long as the turn took.
            if !self.is_idle() {
                let yielded = Instant::now();
                tokio::task::yield_now().await;
                delay = yielded.elapsed();
            } else if began.elapsed() >= LONG_TURN {
                tokio::task::yield_now().await;
            }
            if self.is_idle() && !self.log.has_new_free_space() {
                self.wait(&mut timer).await;
                self.yield_to_clients().await;
            }
        };
        self.stop().await;
        if let Some(stopped) = stopped {
            // The caller may have stopped waiting.
            stopped.send(()).unwrap_or_default();
        }
    }

    /// Waits until there is something to do.
    async fn wait(&mut self, timer: &mut Timer) {
        let due = self.peer.deadline().into_iter().chain(self.log.deadline());
        let due = due
            .chain(self.expiry.deadline())
            .chain(self.held.deadline());
        timer.set(due.chain(self.link_reports.deadline()).min(), &self.shared);
        tokio::select! {
            () = poll_fn(|cx| self.shared.mailbox.poll_ready(cx)) => {}
            event = self.events.recv() => self.first = event,
            () = self.log.ready() => {}
            Some(outcome) = self.outcomes.1.recv() => self.take_outcome(outcome),
            () = self.discovery.ready() => {}
            () = timer.wait() => {}
        }
    }

    /// Yields while clients keep queueing requests, so that those share a round and an fsync.
    ///
    /// The first client wakes the driver, and tokio's multi-threaded runtime runs the task that was
    /// woken last. Without a yield, each request would get a turn and an AppendEntries of its
    /// own. A lone client is not delayed: it leaves no other request open.
    async fn yield_to_clients(&mut self) {
        let answered = std::mem::take(&mut self.answered);
        let (mut queued, _) = self.shared.mailbox.waiting();
        if queued >= answered && (queued == 0 || self.waiters.is_empty()) {
            return;
        }
        let began = Instant::now();
        for _ in 0..GATHER_YIELDS {
            yield_to_all().await;
            let (requests, bytes) = self.shared.mailbox.waiting();
            let is_enough = requests >= GATHERED_REQUESTS || bytes >= GATHERED_BYTES;
            if requests == queued || is_enough || began.elapsed() >= TURN_EXTENSION {
                return;
            }
            queued = requests;
        }
    }

    /// Ends all requests, closes the links with a reason, and flushes the log.
    async fn stop(&mut self) {
        self.shared.mailbox.close();
        let hosts = std::mem::take(&mut self.hosts).into_values();
        let checkpoint_tasks: Vec<_> = hosts.filter_map(Host::close).collect();
        // A dropped sender tells its caller that no reply will come.
        self.waiters = Waiters::default();
        self.held = writes::HeldWrites::default();
        self.discovery.stop().await;
        self.transport.shutdown().await;
        self.crash_detection.close().await;
        self.outcomes.1.close();
        for checkpoint_task in checkpoint_tasks {
            // A task that has panicked has ended too.
            checkpoint_task.await.unwrap_or_default();
        }
        self.discovery.close().await;
        self.admissions.close().await;
        self.applied.close().await;
        self.log.close(self.shared.clock.time()).await;
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        self.applied.abandon();
        self.shared.finished.close();
        self.shared.mailbox.close();
        for host in std::mem::take(&mut self.hosts).into_values() {
            host.close();
        }
    }
}

/// Lets every task run that is ready.
async fn yield_to_all() {
    if Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread {
        return tokio::task::yield_now().await;
    }
    // A task that wakes itself goes to the back of the run queue. After `yield_now`, it would
    // return to the front as soon as the worker polls for I/O.
    let mut has_yielded = false;
    poll_fn(|cx| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// Returns the other members of all open groups, also those that only a newer log names.
fn other_members(peer: &Peer, hosts: &Hosts) -> BTreeSet<PeerId> {
    let mut others = BTreeSet::new();
    for view in hosts.keys().filter_map(|group| peer.view(*group)) {
        let known = newer_voters(&view).into_iter().chain([view.configuration]);
        let members = known
            .flat_map(Configuration::members)
            .map(|member| member.peer);
        others.extend(members.filter(|peer| *peer != view.me.peer));
    }
    others
}

/// The timer for the next deadline. It is reset only when the deadline changes.
struct Timer {
    at: Option<Time>,
    sleep: Pin<Box<Sleep>>,
}

impl Timer {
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

    async fn wait(&mut self) {
        match self.at {
            Some(_) => self.sleep.as_mut().await,
            None => std::future::pending().await,
        }
    }
}
