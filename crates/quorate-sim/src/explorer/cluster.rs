//! The explorer's transition system: cluster states, enabled actions and successors.
//!
//! A state is small, because its hosts, frames and ghost state are interned and it holds only their
//! ids. The successor of a host is cached by host and event, because most paths differ only in the
//! order of their events and reach the same host states many times.

mod links;

use std::{collections::BTreeMap, rc::Rc, time::Duration};

use bytes::Bytes;
use quorate_core::Lane;

use super::{
    action::{Action, Bounds, HOSTS, LaneKind, PAIRS, Queue},
    ghost_state::{Facts, GhostState, PrefixModels},
    host::{Config, Host, HostEvent, OutgoingFrame, WriteReply},
    model_disk::Place,
    stable::Stable,
};
use crate::util::violation::Found;

/// A frame in flight.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
struct Flight {
    from: u8,
    to: u8,
    way: LaneKind,
    frame: u32,
}

impl Flight {
    fn wire(&self) -> (u8, u8, LaneKind) {
        (self.from, self.to, self.way)
    }
}

/// One state of the cluster.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct State {
    hosts: [u32; HOSTS],
    /// Sorted by sender, receiver and lane, and then in the order of sending.
    flights: Vec<Flight>,
    /// The pairs that have a link, one bit each.
    links: u8,
    /// The pairs that are partitioned, one bit each.
    apart: u8,
    /// The remaining budget of spontaneous events.
    left: Bounds,
    /// The delayed queues, sorted.
    held: Vec<Queue>,
    /// The host that is processing its queued inputs. Used only if the bounds limit `holds`.
    running: Option<u8>,
    ghost: u32,
}

impl State {
    /// Heals all partitions.
    pub(super) fn reunite(&mut self) {
        self.apart = 0;
    }

    /// Returns the partitioned pairs, one bit each.
    pub(super) fn apart(&self) -> u8 {
        self.apart
    }

    /// Sets the partitioned pairs, one bit each.
    pub(super) fn keep_apart(&mut self, pairs: u8) {
        self.apart = pairs;
    }

    /// Replaces the budget of spontaneous events.
    pub(super) fn allow(&mut self, bounds: Bounds) {
        self.left = bounds;
    }
}

/// An interned host, with cached answers to frequent queries.
#[derive(Debug)]
struct InternedHost {
    host: Host,
    facts: Rc<Facts>,
    runs: bool,
    log: u8,
    ballots: u8,
    works: bool,
    due: bool,
    leads: bool,
}

#[derive(Clone, Debug)]
struct Step {
    host: u32,
    sent: Rc<[Flight]>,
    told: Rc<[WriteReply]>,
}

/// The interned hosts, frames and ghost states, and the cached transitions between them.
pub(super) struct Cluster {
    pub(super) config: Config,
    hosted: Vec<Rc<InternedHost>>,
    slot_names: BTreeMap<u128, u32>,
    frames: Vec<Bytes>,
    frame_names: BTreeMap<u128, u32>,
    ghost: Vec<Rc<GhostState>>,
    book_names: BTreeMap<u128, u32>,
    steps: BTreeMap<(u32, u128), Step>,
    judged: BTreeMap<u128, u32>,
    models: PrefixModels,
    /// The count of each coverage mark, over distinct host transitions.
    pub(super) marks: BTreeMap<&'static str, u64>,
}

impl Cluster {
    /// Makes a cluster of machines on which nothing runs yet.
    pub(super) fn new(config: Config) -> (Self, State) {
        let mut cluster = Self {
            config,
            hosted: Vec::new(),
            slot_names: BTreeMap::new(),
            frames: Vec::new(),
            frame_names: BTreeMap::new(),
            ghost: Vec::new(),
            book_names: BTreeMap::new(),
            steps: BTreeMap::new(),
            judged: BTreeMap::new(),
            models: PrefixModels::default(),
            marks: BTreeMap::new(),
        };
        let hosts = std::array::from_fn(|number| {
            let host = Host::new(number, &cluster.config);
            cluster.slot(host)
        });
        let state = State {
            hosts,
            flights: Vec::new(),
            links: 0,
            apart: 0,
            left: Bounds::default(),
            held: Vec::new(),
            running: None,
            ghost: cluster.book(GhostState::default()),
        };
        (cluster, state)
    }

    /// Returns the number of distinct host states so far.
    pub(super) fn hosted(&self) -> usize {
        self.hosted.len()
    }

    /// Returns a host of a state.
    pub(super) fn host(&self, state: &State, number: usize) -> &Host {
        &self.hosted[state.hosts[number] as usize].host
    }

    /// Returns the ghost state of a state.
    pub(super) fn ghost(&self, state: &State) -> &GhostState {
        &self.ghost[state.ghost as usize]
    }

    /// Returns true if every host's configuration still has a quorum that has not lost its disks.
    pub(super) fn has_quorums(&self, state: &State) -> bool {
        let facts = state
            .hosts
            .map(|slot| self.hosted[slot as usize].facts.clone());
        let starts = |member| facts.iter().any(|one| one.me == member);
        facts
            .iter()
            .all(|one| one.configuration.voters.is_empty() || one.configuration.quorum(starts))
    }

    /// Copies one state into a new cluster, so that a run from it leaves this cluster unchanged.
    pub(super) fn aside(&self, state: &State) -> (Self, State) {
        let (mut cluster, mut start) = Self::new(self.config.clone());
        start.hosts = state
            .hosts
            .map(|slot| cluster.slot(self.hosted[slot as usize].host.clone()));
        for flight in &state.flights {
            let frame = cluster.frame(&self.frames[flight.frame as usize]);
            start.flights.push(Flight { frame, ..*flight });
        }
        start.links = state.links;
        start.apart = state.apart;
        start.ghost = cluster.book(self.ghost(state).clone());
        cluster.models = self.models.clone();
        (cluster, start)
    }

    /// Returns the frame that an action delivers, if it delivers one.
    pub(super) fn flight_of(&self, state: &State, action: Action) -> Option<(Lane, Bytes)> {
        let Action::Deliver {
            from,
            to,
            way,
            place,
        } = action
        else {
            return None;
        };
        let wire = (from, to, way);
        let start = state.flights.partition_point(|flight| flight.wire() < wire);
        let flight = state.flights.get(start + usize::from(place))?;
        Some((self.lane(way), self.frames[flight.frame as usize].clone()))
    }

    fn lane(&self, way: LaneKind) -> Lane {
        match way {
            LaneKind::Control => Lane::Control,
            LaneKind::Entries => Lane::Entries(self.config.group),
            LaneKind::Bulk => Lane::Bulk,
        }
    }

    fn slot(&mut self, host: Host) -> u32 {
        let name = Stable::of(&host);
        if let Some(known) = self.slot_names.get(&name) {
            return *known;
        }
        let count = |place| u8::try_from(host.model_disk.under_way(place)).unwrap_or(u8::MAX);
        let view = host.view(&self.config);
        let slot = InternedHost {
            facts: Rc::new(Facts::of(&host, &self.config)),
            runs: host.peer.is_some(),
            log: count(Place::Log),
            ballots: count(Place::Ballot),
            works: !host.asked.is_empty(),
            due: host.deadline().is_some(),
            leads: view.is_some_and(|view| view.role == quorate_core::Role::Leader),
            host,
        };
        let id = number(self.hosted.len());
        self.hosted.push(Rc::new(slot));
        self.slot_names.insert(name, id);
        id
    }

    fn frame(&mut self, frame: &Bytes) -> u32 {
        let name = Stable::of(frame);
        let next = number(self.frames.len());
        let id = *self.frame_names.entry(name).or_insert(next);
        if id == next {
            self.frames.push(frame.clone());
        }
        id
    }

    fn book(&mut self, ghost: GhostState) -> u32 {
        let name = Stable::of(&ghost);
        let next = number(self.ghost.len());
        let id = *self.book_names.entry(name).or_insert(next);
        if id == next {
            self.ghost.push(Rc::new(ghost));
        }
        id
    }

    /// Lists the enabled actions.
    pub(super) fn actions(&self, state: &State) -> Vec<Action> {
        let mut queued = self.queued(state);
        let Some(holds) = state.left.holds else {
            for host in 0..HOSTS as u8 {
                self.unasked_of(state, host, &mut queued);
            }
            self.unasked(state, &mut queued);
            return queued;
        };
        queued.retain(|action| {
            let queue = action.queue().map(|(queue, _)| queue);
            queue.is_none_or(|queue| !state.held.contains(&queue))
        });
        let mut actions = Vec::new();
        let runs = |action: &Action| action.queue().map(|(_, host)| host);
        let running = state
            .running
            .filter(|host| queued.iter().any(|action| runs(action) == Some(*host)));
        for host in (0..HOSTS as u8).filter(|host| running.is_none_or(|one| one == *host)) {
            let first = queued.iter().find(|action| runs(action) == Some(host));
            if let Some((action, (queue, _))) = first.and_then(|one| Some((*one, one.queue()?))) {
                actions.push(action);
                if holds > 0 {
                    actions.push(Action::Hold { queue });
                }
            }
            self.unasked_of(state, host, &mut actions);
        }
        if running.is_some() {
            actions.retain(|action| !matches!(action, Action::Wake { .. } | Action::Write { .. }));
            return actions;
        }
        for queue in &state.held {
            actions.push(Action::Release { queue: *queue });
        }
        self.unasked(state, &mut actions);
        actions
    }

    /// Returns true if a host has pending work in a queue that is not delayed.
    fn has_work(&self, state: &State, host: u8) -> bool {
        self.queued(state).iter().any(|action| {
            let queue = action.queue();
            queue.is_some_and(|(queue, to)| to == host && !state.held.contains(&queue))
        })
    }

    /// Lists the actions that consume pending work, in the order of hosts and queues.
    fn queued(&self, state: &State) -> Vec<Action> {
        let mut actions = Vec::new();
        for host in 0..HOSTS as u8 {
            let slot = &self.hosted[state.hosts[usize::from(host)] as usize];
            for (place, count) in [(Place::Log, slot.log), (Place::Ballot, slot.ballots)] {
                if count > 0 && slot.runs {
                    actions.push(Action::Finish { host, place });
                }
            }
            if slot.works && slot.runs {
                actions.push(Action::Work { host });
            }
        }
        let mut at = 0;
        while let Some(flight) = state.flights.get(at) {
            let wire = flight.wire();
            let same = state.flights[at..].iter();
            let length = same.take_while(|other| other.wire() == wire).count();
            let reach = if flight.way == LaneKind::Bulk {
                length
            } else {
                1
            };
            for place in 0..reach {
                actions.push(Action::Deliver {
                    from: flight.from,
                    to: flight.to,
                    way: flight.way,
                    place: u8::try_from(place).unwrap_or(u8::MAX),
                });
            }
            at += length;
        }
        actions
    }

    /// Adds the spontaneous actions on links and on all clocks.
    fn unasked(&self, state: &State, actions: &mut Vec<Action>) {
        for (pair, (one, other)) in (0_u8..).zip(PAIRS) {
            let run = [one, other]
                .into_iter()
                .all(|number| self.hosted[state.hosts[number] as usize].runs);
            if state.links & (1 << pair) == 0 {
                if run && state.apart & (1 << pair) == 0 {
                    actions.push(Action::Join { pair });
                }
            } else if state.left.cuts > 0 {
                actions.push(Action::Cut { pair });
            }
        }
        if state.left.elapses > 0 {
            actions.push(Action::Elapse);
        }
    }

    /// Adds the spontaneous actions of one host.
    fn unasked_of(&self, state: &State, host: u8, actions: &mut Vec<Action>) {
        let slot = &self.hosted[state.hosts[usize::from(host)] as usize];
        let left = state.left;
        if !slot.runs {
            actions.push(Action::Start { host });
            return;
        }
        if slot.due && left.wakes[usize::from(host)] > 0 {
            actions.push(Action::Wake { host });
        }
        if slot.leads && left.writes > 0 {
            actions.push(Action::Write { host });
        }
        if left.crashes > 0 {
            for log in 0..=slot.log {
                for ballots in 0..=slot.ballots {
                    actions.push(Action::Crash { host, log, ballots });
                }
            }
        }
        if left.wipes > 0 {
            actions.push(Action::Wipe { host });
        }
    }

    /// Returns the state after an action, or the invariant that the action violates.
    pub(super) fn after(&mut self, state: &State, action: Action) -> Result<State, Found> {
        let mut state = state.clone();
        if state.left.holds.is_some() {
            state.running = action.queue().map_or(state.running, |(_, host)| Some(host));
        }
        let left = &mut state.left;
        match action {
            Action::Deliver {
                from,
                to,
                way,
                place,
            } => {
                let wire = (from, to, way);
                let start = state.flights.partition_point(|flight| flight.wire() < wire);
                let flight = state.flights.remove(start + usize::from(place));
                self.deliver(&mut state, flight)?;
            }
            Action::Finish { host, place } => {
                self.happen(&mut state, usize::from(host), &HostEvent::Finish(place))?;
            }
            Action::Work { host } => {
                self.happen(&mut state, usize::from(host), &HostEvent::Work)?
            }
            Action::Wake { host } => {
                left.wakes[usize::from(host)] -= 1;
                self.happen(&mut state, usize::from(host), &HostEvent::Wake)?;
            }
            Action::Elapse => {
                left.elapses -= 1;
                self.pass(&mut state, self.config.profile.election_max)?;
            }
            Action::Write { host } => {
                let value = left.writes;
                left.writes -= 1;
                self.happen(&mut state, usize::from(host), &HostEvent::Write(value))?;
            }
            Action::Crash { host, log, ballots } => {
                left.crashes -= 1;
                let (log, ballots) = (usize::from(log), usize::from(ballots));
                let crash = HostEvent::Crash { log, ballots };
                self.stop(&mut state, usize::from(host), &crash)?;
            }
            Action::Wipe { host } => {
                left.wipes -= 1;
                self.wipe(&mut state, usize::from(host))?;
            }
            Action::Start { host } => {
                self.happen(&mut state, usize::from(host), &HostEvent::Start)?;
            }
            Action::Cut { pair } => {
                left.cuts -= 1;
                self.part(&mut state, usize::from(pair))?;
            }
            Action::Join { pair } => self.join(&mut state, usize::from(pair))?,
            Action::Hold { queue } => {
                left.holds = left.holds.map(|left| left - 1);
                let place = state.held.partition_point(|held| *held < queue);
                state.held.insert(place, queue);
            }
            Action::Release { queue } => state.held.retain(|held| *held != queue),
        }
        if state
            .running
            .is_some_and(|host| !self.has_work(&state, host))
        {
            state.running = None;
        }
        Ok(state)
    }

    /// Crashes a host and erases its disk.
    pub(super) fn wipe(&mut self, state: &mut State, host: usize) -> Result<(), Found> {
        let facts = self.hosted[state.hosts[host] as usize].facts.clone();
        let mut ghost = self.ghost(state).clone();
        ghost.lose(&facts);
        state.ghost = self.book(ghost);
        self.stop(state, host, &HostEvent::Wipe)
    }

    /// Advances all clocks.
    pub(super) fn pass(&mut self, state: &mut State, time: Duration) -> Result<(), Found> {
        for host in 0..HOSTS {
            self.happen(state, host, &HostEvent::Pass(time))?;
        }
        Ok(())
    }

    /// Applies an event to one host, and checks the invariants.
    pub(super) fn happen(
        &mut self,
        state: &mut State,
        number: usize,
        sim_event: &HostEvent,
    ) -> Result<(), Found> {
        let before = state.hosts[number];
        let key = (before, Stable::of(sim_event));
        let step = match self.steps.get(&key) {
            Some(step) => step.clone(),
            None => {
                let step = self.work_out(before, sim_event.clone())?;
                self.steps.insert(key, step.clone());
                step
            }
        };
        state.hosts[number] = step.host;
        for flight in step.sent.iter() {
            let wire = flight.wire();
            let end = state.flights.partition_point(|other| other.wire() <= wire);
            state.flights.insert(end, *flight);
        }
        self.judge(state, number, before)?;
        if !step.told.is_empty() {
            let mut ghost = self.ghost(state).clone();
            for told in step.told.iter() {
                ghost.hear(*told)?;
            }
            state.ghost = self.book(ghost);
        }
        Ok(())
    }

    fn work_out(&mut self, slot: u32, sim_event: HostEvent) -> Result<Step, Found> {
        let slot = self.hosted[slot as usize].clone();
        let outcome = slot.host.after(&self.config, sim_event);
        if let Some(found) = outcome.found {
            return Err(found);
        }
        for mark in outcome.marks {
            *self.marks.entry(mark).or_insert(0) += 1;
        }
        let from = u8::try_from(slot.host.number).unwrap_or(u8::MAX);
        let mut sent = Vec::new();
        for OutgoingFrame { to, lane, frame } in &outcome.sent {
            sent.push(Flight {
                from,
                to: u8::try_from(*to).unwrap_or(u8::MAX),
                way: match lane {
                    Lane::Control => LaneKind::Control,
                    Lane::Entries(_) => LaneKind::Entries,
                    Lane::Bulk => LaneKind::Bulk,
                },
                frame: self.frame(frame),
            });
        }
        Ok(Step {
            host: self.slot(outcome.host),
            sent: sent.into(),
            told: outcome.told.into(),
        })
    }

    fn judge(&mut self, state: &mut State, changed: usize, before: u32) -> Result<(), Found> {
        let facts = |slot: u32| &self.hosted[slot as usize].facts;
        let was = facts(before).clone();
        if was.name == facts(state.hosts[changed]).name {
            return Ok(());
        }
        let all = state.hosts.map(|slot| facts(slot).clone());
        let names = [all[0].name, all[1].name, all[2].name];
        let key = Stable::of(&(state.ghost, changed, was.name, names));
        if let Some(ghost) = self.judged.get(&key) {
            state.ghost = *ghost;
            return Ok(());
        }
        let mut ghost = (*self.ghost[state.ghost as usize]).clone();
        let all = [&*all[0], &*all[1], &*all[2]];
        ghost.judge(changed, &was, &all, &mut self.models)?;
        if !self.config.apart {
            ghost.judge_histories()?;
        }
        state.ghost = self.book(ghost);
        self.judged.insert(key, state.ghost);
        Ok(())
    }

    fn deliver(&mut self, state: &mut State, flight: Flight) -> Result<(), Found> {
        let sim_event = HostEvent::Frame {
            from: usize::from(flight.from),
            lane: self.lane(flight.way),
            frame: self.frames[flight.frame as usize].clone(),
        };
        self.happen(state, usize::from(flight.to), &sim_event)
    }
}

fn number(length: usize) -> u32 {
    u32::try_from(length).expect("the bound on states comes long before")
}
