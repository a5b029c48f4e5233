//! A simulated peer's turn: it steps the core through its inbox and carries out the effects.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::{
    Effect, Effects, Input, Lane, LinkId, PeerInput, PeerOutput, Reply, RequestId,
    unstable::decode_tunneled,
};
use quorate_store::DiskCompletion;

use super::{
    SimEvent, World,
    clients::{access::ACCESS_OPS, extra_groups::BESIDE, operator::ADMIN_OPS, sessions::TRIES},
    faults::inject::FaultEnd,
    host::HostId,
};
use crate::{
    env::gate::Gate,
    scenario::operation::Action,
    util::{clock::nanos, violation::Spot},
};

/// The most consecutive turns in which an overdue peer may do nothing.
pub(crate) const IDLE_TURNS: u32 = 3;

/// The maximum number of inputs in one turn.
const TURN_INPUTS: u64 = 32;

impl World {
    /// Returns the current time and event number at a peer, for a violation.
    pub(crate) fn spot(&self, peer: usize) -> Spot {
        Spot {
            at: self.at,
            event: self.trace.events(),
            peer,
        }
    }

    /// Runs one turn: a batch of inputs from the peer's inbox, and a settle.
    pub(crate) fn turn(&mut self, number: usize, process: u64) {
        let node = &mut self.nodes[number];
        let paused = node.paused > 0;
        // The size of a driver's batch is random.
        let most = node.rng.steps.between(1, TURN_INPUTS);
        let delay = node.step_delay();
        let Some(living) = node.living(process) else {
            return;
        };
        living.awake = false;
        if paused {
            return;
        }
        let mut idle = true;
        let mut output = std::mem::take(&mut self.output);
        self.pass_admission(number, process, &mut output);
        self.pass_placement(number, process, &mut output);
        self.pass_options(number, process, &mut output);
        self.pass_log_limit(number, process, &mut output);
        self.report_links(number, process, &mut output);
        self.tell_free_space(number, process, &mut output);
        for _ in 0..most {
            let Some(input) = self.nodes[number]
                .living(process)
                .and_then(|living| living.inbox.pop_front())
            else {
                break;
            };
            idle &= matches!(input, Input::Wake);
            idle &= self.step(number, process, input, &mut output) == 0;
        }
        self.read_evicted(number, process, &mut output);
        self.inform_catch_ups(number, process, &mut output);
        idle &= self.let_settle(number, process, &mut output) == 0;
        output.clock_readings.clear();
        self.output = output;
        self.take_member_replies(number);
        self.judge_promotions(number);
        self.judge_voter_change(number);
        self.judge_relayed_logs(number);
        self.end_host_turns(number, process);
        self.poll_expiry(number, process);
        let Some(living) = self.nodes[number].living(process) else {
            return;
        };
        let now = living.clock.now(self.at).time;
        let late = living.peer.deadline().filter(|due| *due <= now);
        living.idle_turns = match late {
            Some(_) if idle => living.idle_turns + 1,
            _ => 0,
        };
        if let Some(due) = late.filter(|_| living.idle_turns > IDLE_TURNS) {
            let detail = format!(
                "the peer was woken at {} ns, but its deadline is still {} ns",
                now.0, due.0
            );
            return self.found_at(number, "a-wake-is-used", detail);
        }
        if !living.inbox.is_empty() {
            living.awake = true;
            self.schedule(
                self.at + delay(),
                SimEvent::Turn {
                    peer: number,
                    process,
                },
            );
        }
        self.plan_wake(number, process);
    }

    /// Puts the log and the checkpoints of a peer on a volume of `bytes`, from its next turn on.
    ///
    /// The peer is then told the free space, and its writes fail when there is none. A smaller size
    /// stands for another program that fills the volume. Volumes are unlimited by default.
    ///
    /// # Panics
    /// If there is no such peer.
    pub fn set_volume(&mut self, peer: usize, bytes: u64) {
        self.nodes[peer].disk.set_volume(bytes);
        self.checkers.limited_volumes.insert(peer);
        self.each_extra_group(|checkers| {
            checkers.limited_volumes.insert(peer);
        });
    }

    /// Returns the bytes that the log and the checkpoints of a peer take.
    ///
    /// # Panics
    /// If there is no such peer.
    pub fn used_space(&self, peer: usize) -> u64 {
        self.nodes[peer].disk.used_space()
    }

    /// Tells a peer the free space of its volume, if that has changed.
    fn tell_free_space(&mut self, number: usize, process: u64, output: &mut PeerOutput) {
        let node = &mut self.nodes[number];
        if let Some(bytes) = node.disk.take_free_space() {
            self.handle(number, process, PeerInput::FreeSpace { bytes }, output);
        }
    }

    /// Wakes a peer if its deadline has come.
    pub(crate) fn wake(&mut self, number: usize, process: u64) {
        let at = self.at;
        let node = &mut self.nodes[number];
        let paused = node.paused > 0;
        let Some(living) = node.living(process) else {
            return;
        };
        if living.wake == at {
            living.wake = u64::MAX;
        }
        let due = living.peer.deadline();
        if paused || due.is_none_or(|due| living.clock.now(at).time < due) {
            // The deadline has moved, or the peer is paused.
            self.plan_wake(number, process);
            return;
        }
        self.give(number, process, Input::Wake);
    }

    /// Schedules the next wake-up, unless an earlier one is scheduled.
    fn plan_wake(&mut self, number: usize, process: u64) {
        let node = &mut self.nodes[number];
        if node.paused > 0 {
            return;
        }
        let Some(living) = node.living(process) else {
            return;
        };
        let due = living.peer.deadline();
        let Some(due) = due.and_then(|due| living.clock.when(due)) else {
            return;
        };
        let due = due.max(self.at);
        if due < living.wake {
            living.wake = due;
            self.schedule(
                due,
                SimEvent::Wake {
                    peer: number,
                    process,
                },
            );
        }
    }

    /// Ends one pause of a peer. The peer resumes when no pause is left.
    pub(crate) fn resume(&mut self, number: usize) {
        let node = &mut self.nodes[number];
        node.paused = node.paused.saturating_sub(1);
        if node.paused > 0 {
            return;
        }
        let Some(living) = node.process.as_mut() else {
            return;
        };
        let process = living.number;
        if !living.awake {
            living.awake = true;
            self.schedule(
                self.at,
                SimEvent::Turn {
                    peer: number,
                    process,
                },
            );
        }
    }

    /// Gives a peer one input from its inbox. Returns the number of effects.
    fn step(
        &mut self,
        number: usize,
        process: u64,
        input: Input,
        output: &mut PeerOutput,
    ) -> usize {
        if self.violation().is_some() {
            return 0;
        }
        if self.is_for_another_history(number, &input) {
            return 1;
        }
        self.handle(number, process, PeerInput::Io(input), output)
    }

    /// Tells a peer the round-trip times and bulk traffic of its links, as the driver does.
    fn report_links(&mut self, number: usize, process: u64, output: &mut PeerOutput) {
        if self.violation().is_some() {
            return;
        }
        let Some(since) = self.network.take_report_due(self.at, number) else {
            return;
        };
        let Some(living) = self.nodes[number].living(process) else {
            return;
        };
        let now = living.clock.now(self.at);
        for (&link, &(wire, side)) in &living.links {
            let sample = self.network.round_trip(self.at, wire, side);
            let round_trip = sample.map(|sample| PeerInput::RoundTrip { link, sample });
            let is_busy = self.network.is_receiving_bulk(self.at, wire, side);
            let traffic = is_busy.then_some(PeerInput::BulkTraffic { link, at: now.time });
            let [entries, bulk] = self.network.arriving(since, wire, side);
            let arriving = (entries || bulk).then_some(PeerInput::Arriving {
                link,
                entries,
                bulk,
            });
            for input in round_trip.into_iter().chain(traffic).chain(arriving) {
                self.trace.input(self.at, number, &input);
                living.peer.handle(now, input, output);
            }
        }
        self.stepped(number, process, output);
    }

    /// Ends a peer's batch of inputs. Returns the number of effects.
    fn let_settle(&mut self, number: usize, process: u64, output: &mut PeerOutput) -> usize {
        if self.violation().is_some() {
            return 0;
        }
        self.handle(number, process, PeerInput::Settle, output)
    }

    /// Records an input, gives it to a running peer and executes the effects. Returns their number.
    ///
    /// `output` is a buffer, which is empty before and after the call.
    #[inline]
    pub(crate) fn handle(
        &mut self,
        number: usize,
        process: u64,
        input: PeerInput,
        output: &mut PeerOutput,
    ) -> usize {
        let Some(living) = self.nodes[number].living(process) else {
            return 0;
        };
        self.trace.input(self.at, number, &input);
        living.peer.handle(living.clock.now(self.at), input, output);
        self.stepped(number, process, output)
    }

    /// Checks a peer after an input, and executes the effects. Returns their number.
    fn stepped(&mut self, number: usize, process: u64, output: &mut PeerOutput) -> usize {
        if !output.member_replies.is_empty()
            && let Some(living) = self.nodes[number].living(process)
        {
            living.member_replies.append(&mut output.member_replies);
        }
        if let Some(living) = self.nodes[number].process.as_ref()
            && let Err(broken) = quorate_core::unstable::check_invariants(&living.peer)
        {
            let detail = format!("this does not hold: {}", broken.statement);
            self.found_at(number, broken.part, detail);
        }
        let spot = self.spot(number);
        if let Some(living) = self.nodes[number].process.as_ref()
            && let Some(view) = living.peer.view(self.group)
            && self.checkers.has_changed(number, &view)
        {
            self.trace
                .record(|timeline| timeline.observe(spot.at, number, self.group, &view));
            // The move makes the compiler build the whole view only in this branch.
            self.checkers.observe(spot, &{ view });
            if self.access.is_some() {
                self.judge_members(number);
            }
        }
        if !output.changed_admissions.is_empty() {
            output.changed_admissions.clear();
            self.admission_changed(number, process);
        }
        if !self.beside.is_empty() {
            self.observe_extra_groups(spot);
        }
        let wanted = output.effects.len();
        if wanted > 0 {
            self.carry_out_all(number, process, &mut output.effects);
        }
        wanted
    }

    fn carry_out_all(&mut self, number: usize, process: u64, effects: &mut Effects) {
        for effect in effects.drain(..) {
            if let Some((left, away)) = self.nodes[number].doomed {
                self.nodes[number].doomed = Some((left.saturating_sub(1), away));
                if left == 0 && self.crash(number, away) {
                    break;
                }
            }
            self.trace.effect(self.at, number, &effect);
            self.carry_out(number, process, effect);
            if self.nodes[number].living(process).is_none() {
                // The effect has ended the process.
                break;
            }
        }
    }

    fn carry_out(&mut self, number: usize, process: u64, effect: Effect) {
        let at = self.at;
        match effect {
            Effect::Send { link, lane, frame } => self.send(number, process, link, lane, frame),
            Effect::Disk(op) => {
                let spot = self.spot(number);
                self.checkers.submitted(spot, &op);
                self.each_extra_group(|checkers| checkers.submitted(spot, &op));
                self.check_compaction(number, process, &op);
                let mut done = Vec::new();
                self.nodes[number].disk.submit(op, &mut done);
                self.finish_disk(number, process, done);
            }
            Effect::Remember(boots) => {
                let mut done = Vec::new();
                self.nodes[number].disk.remember(boots, &mut done);
                self.finish_disk(number, process, done);
            }
            Effect::EndIncarnation => {
                let mut done = Vec::new();
                self.nodes[number].disk.end_incarnation(&mut done);
                self.finish_disk(number, process, done);
            }
            Effect::State { group, op } => {
                let (peer, place) = (number, self.place_of(group));
                self.push_state_op(
                    HostId {
                        peer,
                        process,
                        place,
                    },
                    op,
                );
            }
            Effect::Reply { request, reply } if request.0 >= BESIDE => {
                self.answered_extra_group(number, request, &reply);
            }
            Effect::Reply { request, reply } if request.0 >= ADMIN_OPS => {
                self.admin_op_done(number, request.0, reply);
            }
            Effect::Reply { request, reply } if request.0 >= ACCESS_OPS => {
                self.access_replied(request.0, reply);
            }
            Effect::Reply { request, reply } if request.0 >= TRIES => {
                self.try_done(number, request.0, &reply);
            }
            Effect::Reply { request, reply } => self.answered(number, request, &reply),
            Effect::Dial(peer) => {
                if let Some(to) = self.numbers.get(&peer).copied() {
                    self.network.dial(at, number, process, to, &mut self.later);
                    self.schedule_network();
                }
            }
            Effect::Close { link, code } => {
                self.judge_close(number, link, code);
                self.close(number, process, link, code);
            }
            Effect::Event(event) => {
                self.notify_host(number, process, &event);
                self.take_event(number, event);
            }
            Effect::Mark(name) => self.take_mark(number, name),
            Effect::Authenticated(link) => self.open_gate(number, process, link),
        }
    }

    /// Delivers the frames that arrived on a link before the other side authenticated.
    fn open_gate(&mut self, number: usize, process: u64, id: LinkId) {
        let early = (self.nodes[number].living(process))
            .and_then(|living| living.links.get(&id).copied())
            .and_then(|(link, side)| self.network.gate(link, side))
            .map(Gate::open);
        for (lane, bytes) in early.unwrap_or_default() {
            let link = id;
            self.give(number, process, Input::Frame { link, lane, bytes });
        }
    }

    fn send(&mut self, number: usize, process: u64, link: LinkId, lane: Lane, frame: Bytes) {
        let Some(living) = self.nodes[number].living(process) else {
            return;
        };
        let Some((link, side)) = living.links.get(&link).copied() else {
            return;
        };
        let spot = self.spot(number);
        self.checkers.count_frame(spot);
        self.judge_relayed(number, lane, &frame);
        if let Some(amplification) = &mut self.amplification {
            amplification.count(lane, &frame);
        }
        if let Some(copies) = &mut self.copies {
            copies.count(lane, &frame);
        }
        if let Some(end) = self.network.far_end(link, side) {
            let to = self.nodes[end].peer;
            self.checkers.sent(spot, to, lane, &frame);
            self.judge_receiver(number, to, lane, &frame);
            self.each_extra_group(|checkers| checkers.sent(spot, to, lane, &frame));
        }
        if let Some((to, inner)) = (lane == Lane::Control)
            .then(|| decode_tunneled(&frame))
            .flatten()
        {
            self.checkers.sent(spot, to.peer, lane, &inner);
            self.judge_receiver(number, to.peer, lane, &inner);
            self.each_extra_group(|checkers| checkers.sent(spot, to.peer, lane, &inner));
        }
        if let Some(sent) = self.as_sent(number, link, side, lane, frame) {
            let at = self.at;
            self.network
                .send(at, link, side, lane, sent, &mut self.later);
            self.schedule_network();
        }
    }

    fn answered(&mut self, number: usize, request: RequestId, reply: &Reply) {
        let spot = self.spot(number);
        if let Some(living) = self.nodes[number].process.as_ref() {
            let (reply, replica) = (living.hosted[0].client_reply(reply), living.replica());
            let operation = usize::try_from(request.0).unwrap_or(usize::MAX);
            self.checkers.replied(spot, operation, &reply, replica);
        }
    }

    fn close(&mut self, number: usize, process: u64, link: LinkId, code: quorate_core::CloseCode) {
        let Some(living) = self.nodes[number].living(process) else {
            return;
        };
        if let Some((link, side)) = living.links.remove(&link) {
            let code = Some(code);
            self.network
                .close(self.at, link, side, code, &mut self.later);
            self.schedule_network();
        }
    }

    /// Counts a coverage mark.
    pub(crate) fn mark(&mut self, name: &'static str) {
        *self.marks.entry(name).or_insert(0) += 1;
    }

    /// Schedules the end of a running sync.
    fn schedule_sync(&mut self, number: usize, process: u64) {
        let node = &mut self.nodes[number];
        let delay = node.disk_delay();
        if node.disk.is_busy()
            && let Some(living) = node.living(process)
            && !std::mem::replace(&mut living.writing, true)
        {
            self.schedule(
                self.at + delay(),
                SimEvent::Disk {
                    peer: number,
                    process,
                },
            );
        }
    }

    /// Schedules the store timer's deadline, unless an earlier event is scheduled.
    fn schedule_store_timer(&mut self, number: usize, process: u64) {
        let node = &mut self.nodes[number];
        let Some(living) = node
            .process
            .as_mut()
            .filter(|living| living.number == process)
        else {
            return;
        };
        let deadline = node.disk.update_timer(living.clock.now(self.at).time);
        let due = deadline.and_then(|deadline| living.clock.when(deadline));
        let due = due.map_or(u64::MAX, |due| due.max(self.at));
        if due < living.store_timer_at {
            living.store_timer_at = due;
            self.schedule(
                due,
                SimEvent::StoreTimer {
                    peer: number,
                    process,
                },
            );
        }
    }

    /// Finishes the running fsync of a peer's disk.
    pub(crate) fn work_disk(&mut self, number: usize, process: u64) {
        let node = &mut self.nodes[number];
        let Some(living) = node.living(process) else {
            return;
        };
        living.writing = false;
        let mut done = Vec::new();
        node.disk.work(&mut done);
        self.finish_disk(number, process, done);
    }

    /// Seals a peer's log or retries a write, if that is due.
    pub(crate) fn tick_store(&mut self, number: usize, process: u64) {
        let (at, node) = (self.at, &mut self.nodes[number]);
        let Some(living) = node.living(process).filter(|it| it.store_timer_at == at) else {
            return;
        };
        living.store_timer_at = u64::MAX;
        let now = living.clock.now(at).time;
        let mut done = Vec::new();
        node.disk.tick(now, &mut done);
        self.finish_disk(number, process, done);
    }

    fn finish_disk(&mut self, number: usize, process: u64, done: Vec<DiskCompletion>) {
        // A failed disk ends the process even if no operation of the core waits for it.
        if self.nodes[number].disk.has_failed() && self.checkers.disk_failed(number) {
            self.each_extra_group(|checkers| {
                checkers.disk_failed(number);
            });
            self.mark("disk: failed under a peer");
            self.end_fault_after(
                Duration::from_millis(1),
                FaultEnd::DiskLost(number, process),
            );
        }
        for DiskCompletion { id, result } in done {
            if result.is_ok() {
                self.checkers.finished(number, id);
                self.each_extra_group(|checkers| checkers.finished(number, id));
            }
            let input = Input::Disk { id, result };
            let node = &mut self.nodes[number];
            match node.late_reports {
                None => self.give(number, process, input),
                // Each completion has its own delay, so completions are reordered.
                Some(span) => {
                    let late = nanos(node.rng.reports.span(span));
                    self.tell(self.at + late, number, process, input);
                }
            }
        }
        if self.nodes[number].disk.has_ended() {
            return self.begin_anew(number);
        }
        for cold in self.nodes[number].disk.wants_copies(self.group) {
            self.give(number, process, Input::Cold(cold));
        }
        if let Some(enough) = self.nodes[number].disk.take_space_change() {
            self.give(number, process, Input::Space { enough });
        }
        self.schedule_sync(number, process);
        self.schedule_store_timer(number, process);
    }

    /// Starts a client operation at a running peer, and returns its number.
    pub(crate) fn begin(&mut self, number: usize, action: Action, patience: Duration) -> usize {
        let genesis = self.checkers.genesis(number);
        let (operation, asked) = self.checkers.clients.begin(number, genesis, action, false);
        let Some(living) = self.nodes[number].process.as_ref() else {
            return operation;
        };
        let deadline = living.clock.now(self.at).time.after(patience);
        let input = Input::Client {
            group: self.group,
            request: RequestId(operation as u64),
            op: asked.into_op(deadline),
        };
        let process = living.number;
        self.give(number, process, input);
        operation
    }
}
