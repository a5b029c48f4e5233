//! One turn of the driver: it passes inputs to the core and executes the effects, in rounds.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use chrono::{DateTime, Utc};
use quorate_core::{
    Bootstrap, CheckpointPolicy, ClientOp, Command, Cursor, Effect, Event, Freshness, GroupEvent,
    GroupId, Input, Now, OpenGroup, PeerInput, Reply, RequestId, Role, StateOp, Time,
    unstable::{Scrub, is_checkpoint_awaited, readable_base},
};
use quorate_net::AnyBatch;
use quorate_state::Machine;
use quorate_state::unstable::has_guards;
use tokio::{sync::oneshot, time::Instant};

use super::{
    Driver, Waiter,
    checkpoint::task::{CheckpointOptions, CheckpointTask, GroupOutcome, Outcome},
    discovery::bootstrap_lock,
    group::{
        change_log::Pending,
        host::{Host, last_known::LastKnownState},
        jobs::BlockingJobs,
    },
    other_members, trace,
    writes::Write,
};
use crate::{
    base::clock::Clock,
    limits::{LONG_TURN, TURN_EXTENSION, TURN_ROUNDS, TURN_STATE},
    mailbox::{
        group_shared::{GroupShared, Safeguards},
        members::MemberOp,
        request::{CheckpointChoices, ReadRequest, Request, SubmitRequest, WriteRequest},
    },
    model::event::is_streamed,
    model::{event::EventsSubscriber, meter::CheckpointMeter},
};

impl Driver {
    /// Runs one turn. Returns the reply channel of a request to stop, if one has arrived.
    ///
    /// `delay` is the time for which the last turn's unfinished work has waited for other tasks.
    pub(super) fn turn(&mut self, delay: Duration) -> Option<oneshot::Sender<()>> {
        let now = self.shared.clock.now();
        self.now = now;
        self.note_turn();
        self.discovery.set_date(Clock::date(now));
        self.shared.meters.driver.turns.inc();
        self.release_writes(now);
        let stop = self.take_requests(now);
        self.report_memory(now);
        self.take_events(now);
        self.estimate_differences(now);
        self.discovery.take_updates();
        while let Ok(outcome) = self.outcomes.1.try_recv() {
            self.take_outcome(outcome);
        }
        self.report_links(now);
        if self.peer.deadline().is_some_and(|due| due <= now.time) {
            self.step(now, Input::Wake);
        }
        self.settle(now);
        let until = Instant::now() + TURN_STATE;
        for _ in 0..TURN_ROUNDS {
            if !self.round(until) {
                break;
            }
        }
        if delay > TURN_STATE {
            self.extend_turn(delay.min(TURN_EXTENSION));
        }
        let has_released = self.review_precedence();
        if self.propose_ticks() || has_released {
            self.settle(self.now);
        }
        self.discovery
            .review_members(|| other_members(&self.peer, &self.hosts));
        self.done.extend(self.discovery.take_inputs());
        self.share_roster();
        self.announce_crash_detection();
        self.show();
        self.answer_member_requests();
        stop
    }

    /// Runs further slices of long work for up to `time`.
    ///
    /// Requests that saturate the thread leave few turns. With one slice in each, a dropped
    /// snapshot would keep its memory for many seconds.
    fn extend_turn(&mut self, time: Duration) {
        let until = Instant::now() + time;
        // The clock of a simulated host stands still during a turn, so the slices are counted too.
        for _ in 0..time.as_micros() / LONG_TURN.as_micros() {
            self.hosts.retain_active(|_, host| {
                host.begin_turn();
                true
            });
            if !self.round(until) || Instant::now() >= until {
                break;
            }
        }
    }

    /// Takes the result of background work.
    pub(super) fn take_outcome(&mut self, (group, outcome): GroupOutcome) {
        if let Outcome::Cost { bytes } = outcome {
            let now = self.shared.clock.now();
            return self.step(now, PeerInput::CheckpointCost { group, bytes });
        }
        if let Outcome::Scrub(scrub) = outcome {
            self.step(self.shared.clock.now(), PeerInput::Scrub(group, scrub));
            let view = self.peer.view(group);
            if view.is_some_and(|view| is_checkpoint_awaited(&view))
                && let Some(host) = self.hosts.get(&group)
            {
                host.report_checkpoint_headway();
            }
            return;
        }
        if let Outcome::Served(served) = outcome {
            return self.finish_serving(*served);
        }
        if let Outcome::Read(read) = &outcome {
            self.step(
                self.shared.clock.now(),
                PeerInput::Memory(group, read.clone()),
            );
        }
        let is_blocked = matches!(outcome, Outcome::NeedsSpace);
        if is_blocked || matches!(outcome, Outcome::Written { .. }) {
            let now = self.shared.clock.now();
            self.step(now, PeerInput::RestoreBlocked { group, is_blocked });
        }
        let host = self.hosts.get_mut(&group);
        let done = host.and_then(|host| host.complete(outcome));
        self.done
            .extend(done.map(|done| Input::State { group, done }));
    }

    /// Returns true if no work can be done without a new event.
    pub(super) fn is_idle(&self) -> bool {
        self.first.is_none()
            && self.done.is_empty()
            && self.group_with_ready_write().is_none()
            && self.hosts.active().all(|(_, host)| host.is_idle())
    }

    /// Passes finished work to the core, and runs queued state operations. Returns false if there
    /// was neither.
    fn round(&mut self, until: Instant) -> bool {
        let now = self.shared.clock.now();
        self.now = now;
        let mut any = self.take_access_changes();
        self.done.extend(self.discovery.take_inputs());
        self.take_written();
        // The loss comes before the failed writes, because the first reason is the one that stays.
        if self.log.take_loss() {
            any = true;
            self.applied.stop_saving();
            self.step(now, PeerInput::FilesLost);
        }
        for _ in 0..self.done.len() {
            if let Some(input) = self.done.pop_front() {
                any = true;
                match input {
                    Input::Found(peer) if self.discovery.is_running_here(peer) => {
                        self.step(now, PeerInput::FoundRunning(peer));
                    }
                    input => self.step(now, input),
                }
            }
        }
        any |= self.work(until);
        if any {
            self.settle(now);
        }
        any
    }

    /// Runs state operations until `until`. The group that was running then comes last in the next
    /// turn, so that a busy group cannot starve the others.
    fn work(&mut self, until: Instant) -> bool {
        let mut any = false;
        let stopped = self.hosts.visit_after(self.served_last, |group, host| {
            while let Some(done) = host.work() {
                any = true;
                let state = done.map(|done| Input::State { group, done });
                self.done.extend(state);
                if Instant::now() >= until {
                    return true;
                }
            }
            false
        });
        self.served_last = stopped.unwrap_or(self.served_last);
        any
    }

    pub(super) fn step(&mut self, now: Now, input: impl Into<PeerInput>) {
        self.peer.handle(now, input, &mut self.output);
        self.execute();
    }

    fn settle(&mut self, now: Now) {
        self.hosts.activate(self.peer.unsettled_groups());
        self.step(now, PeerInput::Settle);
    }

    /// Executes the core's effects in order.
    fn execute(&mut self) {
        if self.output.effects.is_empty() {
            return;
        }
        let mut effects = std::mem::take(&mut self.output.effects);
        let transport = self.transport.clone();
        // The frames of one step are sent as one batch.
        let mut batch = transport.batch();
        for effect in effects.drain(..) {
            self.carry_out(effect, &mut batch);
        }
        drop(batch);
        self.output.effects = effects;
        if !self.disk.is_empty() || self.log.has_more() {
            let ops = self.disk.drain(..);
            self.log.submit_all(ops, self.now.time, &mut self.written);
            self.note_written();
        }
    }

    /// Queues the completed disk writes as inputs.
    fn take_written(&mut self) {
        self.log.work(self.now.time, &mut self.written);
        self.note_written();
        if let Some(enough) = self.log.space() {
            self.done.push_back(Input::Space { enough });
        }
    }

    fn note_written(&mut self) {
        let done = self.written.drain(..).map(|done| Input::Disk {
            id: done.id,
            result: done.result,
        });
        self.done.extend(done);
        self.done
            .extend(self.log.take_cold().into_iter().map(Input::Cold));
    }

    fn carry_out(&mut self, effect: Effect, batch: &mut AnyBatch<'_>) {
        match effect {
            Effect::Send { link, lane, frame } => {
                // A send fails only if the link is closing, which arrives as an event.
                batch.send(link, lane, frame).unwrap_or_default();
            }
            // The operations of one step are collected into one write.
            Effect::Disk(op) => {
                let view = self.peer.view(op.group);
                let guard = self.discovery.on_disk_op(&op, view.as_ref());
                self.log.write_guard(guard);
                self.disk.push(op);
            }
            Effect::Remember(boots) => self.log.remember(boots),
            Effect::EndIncarnation => {
                self.log.end_incarnation();
                self.over = true;
                self.shared.over.store(true, Ordering::Release);
            }
            Effect::State { group, op } => {
                if let Some(host) = self.hosts.get_mut(&group) {
                    if matches!(op, StateOp::Begin { .. }) {
                        let view = self.peer.view(group);
                        host.note_pruned(
                            view.is_some_and(|view| readable_base(&view) > Cursor::ZERO),
                        );
                    }
                    host.push(op);
                }
            }
            Effect::Reply { request, reply } => self.reply(request, reply),
            Effect::Event(event) => self.tell(&event),
            Effect::Dial(peer) => {
                let addresses = self.discovery.start_dial(peer);
                if self.transport.dial(peer, addresses).is_err() {
                    self.done.push_back(Input::DialFailed(peer));
                }
            }
            Effect::Authenticated(link) => {
                let quic = self.transport.transport();
                if let Some(quic) = quic.filter(|_| self.peer.compresses(link)) {
                    quic.allow_compression(link);
                }
                self.transport.authenticate(link);
                self.discovery.on_authenticated(link);
                if let Some(peer) = self.discovery.peer_exchange.proven_peer(link) {
                    self.crash_detection.on_authenticated(link, peer);
                }
            }
            Effect::Close { link, code } => self.transport.close(link, code, code.reason()),
            Effect::Mark(what) => tracing::trace!(target: "quorate::mark", what),
        }
    }

    fn reply(&mut self, request: RequestId, reply: Reply) {
        let Some(waiter) = self.waiters.take(request) else {
            return;
        };
        self.answered += 1;
        // A caller that has dropped its receiver no longer wants the reply.
        match waiter {
            Waiter::Write {
                group,
                since,
                reply: waiting,
            } => {
                let host = self.hosts.get_mut(&group);
                if let (Reply::Committed { cursor, .. }, Some(host)) = (&reply, host) {
                    host.acknowledged = cursor.index.max(host.acknowledged);
                    host.committed(self.now.time.since(since));
                }
                waiting.send(Ok(reply)).unwrap_or_default();
            }
            Waiter::HeldWrite(read) => self.held.finish_read(&read, reply),
            Waiter::Told(waiting) => waiting.send(reply).unwrap_or_default(),
            Waiter::Submit {
                taken: Some(taken), ..
            } => {
                let taking = match reply {
                    Reply::Committed { .. } => Ok(()),
                    refused => Err(refused),
                };
                taken.send(Ok(taking)).unwrap_or_default();
            }
            Waiter::Submit { taken: None, .. } => {
                if !matches!(reply, Reply::Committed { .. }) {
                    tracing::debug!(target: "quorate::group", ?reply, "a submitted write failed");
                }
            }
            Waiter::Leaving { .. } | Waiter::Member(_) | Waiter::Tick => {}
            Waiter::Read {
                group,
                query,
                reply: waiting,
            } => {
                let answer = match self.hosts.get_mut(&group) {
                    Some(host) => host.finish_read(request, reply, &query),
                    None => Err(reply),
                };
                waiting.send(answer).unwrap_or_default();
            }
        }
    }

    /// Passes an event to subscribers, to discovery and to the groups that it concerns.
    fn tell(&mut self, event: &Event) {
        if is_streamed(event) {
            self.feed.push(event, 0, &());
        }
        let news = self.discovery.on_event(event);
        if let Event::Group {
            group,
            event: GroupEvent::Left,
        } = event
        {
            self.log.write_guard(self.discovery.set_guard(*group, None));
        }
        trace::link(event, news);
        if let Event::Group { group, .. } = event {
            if let Some(host) = self.hosts.get_mut(group) {
                host.tell(event, self.now);
            }
        } else {
            self.hosts.activate_all();
            self.hosts.retain_active(|_, host| {
                host.tell(event, self.now);
                true
            });
        }
    }

    fn take_requests(&mut self, now: Now) -> Option<oneshot::Sender<()>> {
        let mut batch = std::mem::take(&mut self.batch);
        self.shared.mailbox.take(&mut batch);
        let mut stop = None;
        for request in batch.drain(..) {
            match request {
                Request::Stop { done } => stop = Some(done),
                request => self.take_request(now, request),
            }
        }
        self.batch = batch;
        if stop.is_some() {
            // The last record of an idle group needs the time of its latest heartbeat.
            self.hosts.activate_all();
        }
        stop
    }

    fn take_request(&mut self, now: Now, request: Request) {
        match request {
            Request::Write(write) => self.take_new_write(now, Write::Awaited(write)),
            Request::Submit(feed) => self.take_new_write(now, Write::Submitted(feed)),
            Request::Read(read) => self.take_read(now, read),
            Request::Admin { group, op, reply } => {
                if matches!(*op, ClientOp::Checkpoint { .. }) {
                    self.start_scrub(now, group);
                }
                self.admin(now, group, *op, Waiter::Told(reply));
            }
            Request::Access(request) => self.take_access_request(*request),
            Request::Members(group, op) => self.take_member_op(now, group, *op),
            Request::Open {
                group,
                open,
                member,
                machine,
                checkpoints,
                reply,
            } => {
                let is_new = self.hosts.get(&group).is_none();
                let group_shared = self.open(now, group, open, machine, checkpoints);
                if let Some(group_shared) = &group_shared {
                    group_shared.safeguards.get_or_init(|| Safeguards {
                        held_version: member.held_version,
                        is_built_in: member.tree_2_version.is_some(),
                        has_quota: member.max_state_bytes.is_some(),
                    });
                }
                if is_new {
                    self.take_member_op(now, group, MemberOp::SetProfile(*member));
                }
                reply.send(group_shared).unwrap_or_default();
            }
            Request::BootstrapLock { group, lock } => {
                if let Some(host) = self.hosts.get_mut(&group) {
                    host.hold_bootstrap_lock(lock);
                    self.step(now, Input::Founder(group));
                }
            }
            Request::BootstrapGuard { group, of } => {
                if let Some(host) = self.hosts.get_mut(&group) {
                    host.set_existing_data_dir(of);
                }
            }
            Request::Leave {
                deadline,
                is_asked,
                done,
            } => self.leave(now, deadline, is_asked, done),
            watch => self.take_watch(watch),
        }
    }

    /// Verifies a group's checkpoints, which a requested one may reuse in part or as a whole.
    fn start_scrub(&mut self, now: Now, group: GroupId) {
        let Some(host) = self.hosts.get(&group) else {
            return;
        };
        host.report_checkpoint_headway();
        if let Some(checkpoints) = &host.group_shared().checkpoints {
            // A full queue already holds a request.
            checkpoints.scrubs.try_send(()).unwrap_or_default();
            self.step(now, PeerInput::Scrub(group, Scrub::Started));
        }
    }

    /// Handles a request that is no input of the core.
    fn take_watch(&mut self, request: Request) {
        match request {
            Request::CheckFiles(reply) => self.log.check_files(reply),
            Request::FetchLog(fetch) => self.fetch_log(*fetch),
            Request::LastKnown(group, reply) => {
                if let Some(host) = self.hosts.get_mut(&group) {
                    host.ask_last_known(reply);
                }
            }
            Request::Events { group, reply } => {
                if let Some(subscriber) = self.subscribe(group) {
                    reply.send(subscriber).unwrap_or_default();
                }
            }
            Request::Changes {
                group,
                prefixes,
                since,
                reply,
            } => self.take_changes(
                group,
                Pending::Subscribe {
                    prefixes,
                    since,
                    reply,
                },
            ),
            Request::Resume(resume) => self.take_changes(resume.group, Pending::Resume(resume)),
            Request::Discovery(request) => self.discovery.take_request(*request),
            #[cfg(feature = "backup")]
            Request::Tap(group, request) => self.take_tap(group, *request),
            Request::Pause { paused, until } => {
                self.pause = Some(until);
                paused.send(()).unwrap_or_default();
            }
            Request::EndpointClosed { why } => {
                trace::endpoint_closed(&why);
                // An endpoint closes only once.
                self.shared.endpoint_failure.set(why).unwrap_or_default();
                self.over = true;
            }
            _ => {}
        }
    }

    #[cfg(feature = "backup")]
    fn take_tap(&mut self, group: GroupId, request: crate::mailbox::tap::TapRequest) {
        if let Some((host, view)) = self.hosts.get_mut(&group).zip(self.peer.view(group))
            && let Some(hold) = host.tap(request, &view)
        {
            let (after, max_bytes) = (hold.after, hold.bytes);
            self.step(
                self.now,
                PeerInput::HoldLog {
                    group,
                    after,
                    max_bytes,
                },
            );
        }
    }

    fn take_changes(&mut self, group: GroupId, pending: Pending) {
        if matches!(pending, Pending::Resume(_)) {
            // The replay may have failed to read, which changes the answer.
            self.hosts.activate(&[group]);
            self.report_memory(self.now);
        }
        if let Some((host, view)) = self.hosts.get_mut(&group).zip(self.peer.view(group)) {
            host.changes(pending, &view);
        }
    }

    pub(super) fn take_write(&mut self, now: Now, write: WriteRequest) {
        let command = self.command_of(&write);
        let (group, deadline, reply) = (write.group, write.deadline, write.reply);
        match command {
            Ok(command) => {
                let op = ClientOp::Write { command, deadline };
                let since = now.time;
                let waiter = Waiter::Write {
                    group,
                    since,
                    reply,
                };
                self.admin(now, group, op, waiter);
            }
            Err(refused) => reply.send(Ok(refused)).unwrap_or_default(),
        }
    }

    pub(super) fn take_submit(&mut self, now: Now, feed: SubmitRequest) {
        let SubmitRequest {
            group,
            command,
            deadline,
            room,
            taken,
        } = feed;
        let command = Command::anonymous(command);
        let op = ClientOp::Write { command, deadline };
        let waiter = Waiter::Submit {
            _room: room,
            taken: Some(taken),
        };
        let request = self.admin(now, group, op, waiter);
        // The waiter is still there unless the core refused the command at once.
        if let Some(Waiter::Submit { taken, .. }) = self.waiters.get_mut(request)
            && let Some(taken) = taken.take()
        {
            taken.send(Ok(Ok(()))).unwrap_or_default();
        }
    }

    /// Passes a client operation to the core. `waiter` gets the reply.
    pub(super) fn admin(
        &mut self,
        now: Now,
        group: GroupId,
        op: ClientOp,
        waiter: Waiter,
    ) -> RequestId {
        let request = self.waiters.add(waiter);
        self.step(now, Input::Client { group, request, op });
        request
    }

    /// Returns the command of a write, with its guard and its idempotency key. The write must have
    /// passed the [read barrier](super::writes).
    pub(super) fn command_of(&self, write: &WriteRequest) -> Result<Command, Reply> {
        let (group, name) = (write.group, write.name.as_deref());
        let is_guarded = || (self.hosts.get(&group)).is_some_and(|it| has_guards(it.replica()));
        let bytes = match &write.guard {
            // The core refuses a command that is too large.
            Some(guard) if write.command.len() <= crate::limits::COMMAND && is_guarded() => {
                guard.wrap(&write.command)
            }
            _ => write.command.clone(),
        };
        let Some(name) = name else {
            return Ok(Command::anonymous(bytes));
        };
        let view = self.peer.view(group).ok_or(Reply::Closed)?;
        // A client is known in the history that registered it and in no other.
        let genesis = view.genesis.ok_or(Reply::Unavailable)?;
        let client = name.sequence().filter(|_| name.client.genesis == genesis);
        let client = client.ok_or(Reply::Expired)?;
        Ok(Command { client, bytes })
    }

    /// Leaves all groups. A peer with a data directory only transfers its leadership, because it
    /// can return, unless it was told to leave. `done` is dropped when all groups have answered.
    fn leave(&mut self, now: Now, deadline: Time, is_asked: bool, done: oneshot::Sender<()>) {
        let done = Arc::new(done);
        for group in self.hosts.keys().copied().collect::<Vec<_>>() {
            let host = self.hosts.get(&group);
            let leaves = host
                .is_some_and(|host| host.group_shared().leaves_on_close.load(Ordering::Relaxed));
            let leads = (self.peer.view(group)).is_some_and(|view| view.role == Role::Leader);
            // A peer in memory cannot keep a vote, so it leaves for good in any case.
            if is_asked && (!leaves || self.shared.disk.is_none()) {
                continue;
            }
            if is_asked {
                self.step(now, PeerInput::Stopping(group));
            }
            let op = if is_asked || self.shared.disk.is_none() {
                let dissolve = false;
                ClientOp::Leave { dissolve, deadline }
            } else if leads {
                ClientOp::Transfer { to: None, deadline }
            } else {
                continue;
            };
            let _done = Arc::clone(&done);
            self.admin(now, group, op, Waiter::Leaving { _done });
        }
    }

    /// Answers a local read at once, and passes any other read to the core.
    ///
    /// A local read of a state that is not ready becomes a linearizable read. The core then keeps
    /// it until the state is current or the deadline passes.
    fn take_read(&mut self, now: Now, read: ReadRequest) {
        let ReadRequest {
            group,
            freshness,
            deadline,
            query,
            reply,
        } = read;
        let Some(host) = self.hosts.get_mut(&group) else {
            return reply.send(Err(Reply::Closed)).unwrap_or_default();
        };
        if freshness.is_none() && !host.defers_local_reads() {
            return reply.send(host.answer(&query)).unwrap_or_default();
        }
        let request = self.waiters.add(Waiter::Read {
            group,
            query,
            reply,
        });
        if freshness.is_none() {
            host.defer(request);
        }
        let op = ClientOp::Read {
            freshness: freshness.unwrap_or(Freshness::Linearizable),
            deadline,
        };
        self.step(now, Input::Client { group, request, op });
    }

    fn open(
        &mut self,
        now: Now,
        group: GroupId,
        open: Box<OpenGroup>,
        machine: Arc<dyn Machine>,
        choices: CheckpointChoices,
    ) -> Option<Arc<GroupShared>> {
        if let Some(host) = self.hosts.get(&group) {
            return Some(host.group_shared());
        }
        if self.hosts.len() >= quorate_core::limits::GROUPS {
            return None;
        }
        let mut open = open;
        // The core does the same. Here it keeps the peer from taking the bootstrap lock.
        if self
            .peer
            .admission(group)
            .is_some_and(|it| it.0.genesis.is_some())
        {
            open.form = Bootstrap::Join;
        }
        // A restart rebuilds from the log whatever no checkpoint holds.
        let disk = self.shared.disk.as_deref();
        open.profile.keep_log |= disk.is_some();
        // An installed snapshot always needs a checkpoint, because the log starts after it.
        let never = CheckpointPolicy::ONLY_RESTORED;
        open.profile.checkpoints = disk.map(|_| open.profile.checkpoints.unwrap_or(never));
        let label = self.hosts.unused_label(group, &open);
        let checkpoint_task = disk.zip(open.profile.checkpoints).map(|(disk, policy)| {
            let meter = CheckpointMeter::new(&self.shared.meters, &label);
            let options = CheckpointOptions {
                policy,
                choices,
                opaque: machine.opaque(),
                watch: self.log.watch(),
                memory: Arc::clone(&self.shared.memory),
            };
            let told = self.outcomes.0.clone();
            CheckpointTask::start(disk, group, &open.machine, options, meter, told)
        });
        let jobs = BlockingJobs {
            group,
            told: self.outcomes.0.clone(),
        };
        let known = LastKnownState::new(&self.applied.latest, group, now);
        let shared = &self.shared;
        let weak_machine = Arc::downgrade(&machine);
        let host = Host::new(shared, jobs, &open, &label, machine, checkpoint_task, known);
        let group_shared = host.group_shared();
        shared.add_group(&group_shared, weak_machine);
        if let (Bootstrap::Auto { locked: true }, Some(rendezvous)) =
            (open.form, self.discovery.rendezvous())
        {
            bootstrap_lock::seek(
                rendezvous,
                &self.shared,
                &group_shared,
                self.discovery.sources.has_lan(),
            );
        }
        self.discovery.sources.open(group, &open.key);
        host.publish_access(self.peer.admission(group));
        self.hosts.insert(group, host);
        self.step(now, Input::Open(open));
        self.report_applied(now, group);
        let view = self.peer.view(group);
        let guard = self.discovery.on_opened(group, view.as_ref());
        self.log.write_guard(guard);
        Some(group_shared)
    }

    fn subscribe(&mut self, group: Option<GroupId>) -> Option<EventsSubscriber> {
        match group {
            None => Some(self.feed.subscribe()),
            Some(group) => self.hosts.get_mut(&group).map(Host::subscribe),
        }
    }

    /// Publishes the status of the active groups, and ends the turn for them.
    fn show(&mut self) {
        let date = Clock::date(self.now);
        self.hosts.activate(self.peer.unsettled_groups());
        let leaderless = self.show_active(date);
        // Every status includes the peer table.
        let peers = self.discovery.peer_table.show();
        if !Arc::ptr_eq(&peers, &self.shown_peers) {
            self.shown_peers = peers;
            self.hosts.activate_all();
            self.show_active(date);
        }
        self.silence
            .observe(self.now.time, &self.transport, leaderless);
        if let Some(quic) = self.transport.transport() {
            quorate_net::unstable::set_has_leaders(quic, !leaderless);
        }
    }

    /// Returns true if a group has no leader. Such a group stays active, because its status depends
    /// on [`super::Silence`].
    fn show_active(&mut self, date: DateTime<Utc>) -> bool {
        let mut leaderless = false;
        self.hosts.retain_active(|group, host| {
            let Some(view) = self.peer.view(group) else {
                return true;
            };
            leaderless |= view.leader.is_none();
            let members = view.members();
            self.discovery.note_members(&view, &members);
            let peers = self.discovery.peer_table.show();
            host.follow_eviction(&view, &self.log);
            host.detects_leader_crash = self.crash_detection.follow(&view);
            host.show(
                &view,
                &members,
                &peers,
                self.silence.peers(),
                self.discovery.peer_exchange.roster(),
                (self.now.time, date),
            );
            host.show_last_known(&view, &members, self.now);
            host.begin_turn();
            view.leader.is_none() || !host.is_idle()
        });
        leaderless
    }
}
