//! The record of a run that the viewer draws: peer states, links, faults, messages and operations.
//!
//! Every list keeps its latest rows, because the end of a run explains a violation. The run is
//! deterministic, so its length is known from an earlier run, and events long before the end are
//! not even described. Times are in microseconds, which JavaScript's numbers hold exactly.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use quorate_core::{
    ClientOp, Effect, Event, GroupId, GroupView, Input, Lane, LinkId, PeerId, Reply, Role, wire,
};
use serde::Serialize;
use serde_json::Value;

use super::describe;
use crate::{
    limits::{PAGE_EVENTS, PAGE_ROWS, PAGE_STEPS},
    scenario::fault::FaultKind,
    util::{hash::Rolling, text::Text},
    workload::subject::Tested,
};

/// Samples of a peer's log position in one run, besides those at a change of role or term.
const SAMPLES: u64 = 1_500;

/// Characters of one description.
const TEXT_CHARS: usize = 300;

/// A peer's state from `at` on.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize)]
struct State {
    at: u64,
    peer: usize,
    role: &'static str,
    term: u64,
    leader: Option<usize>,
    last: u64,
    commit: u64,
}

#[derive(Debug, Serialize)]
struct Fault {
    at: u64,
    /// Equal to `at` for a fault without a duration, and `None` while the fault lasts.
    end: Option<u64>,
    kind: &'static str,
    text: String,
    /// The affected peers. Empty if the fault affects all.
    peers: Vec<usize>,
}

/// The time, the two peers, and whether the first now has a link to the second.
#[derive(Debug, Serialize)]
struct Link(u64, usize, usize, bool);

/// The times of sending and arrival, the sender, the receiver, and the index of the text.
#[derive(Debug, Serialize)]
struct Message(u64, Option<u64>, usize, usize, usize);

/// The start, the end, the peer, whether it succeeded, and the indexes of request and reply text.
#[derive(Debug, Serialize)]
struct Operation(u64, Option<u64>, usize, bool, usize, Option<usize>);

/// The time, the peer, and the index of the text.
#[derive(Debug, Serialize)]
struct Step(u64, usize, usize);

/// The latest [`PAGE_ROWS`] rows of a list, addressed by the order in which they were added.
#[derive(Debug, Serialize)]
struct Rows<T> {
    dropped: usize,
    rows: VecDeque<T>,
}

impl<T> Default for Rows<T> {
    fn default() -> Self {
        Self {
            dropped: 0,
            rows: VecDeque::new(),
        }
    }
}

impl<T> Rows<T> {
    fn push(&mut self, row: T) -> usize {
        if self.rows.len() == PAGE_ROWS {
            self.rows.pop_front();
            self.dropped += 1;
        }
        self.rows.push_back(row);
        self.dropped + self.rows.len() - 1
    }

    fn get(&mut self, number: usize) -> Option<&mut T> {
        self.rows.get_mut(number.checked_sub(self.dropped)?)
    }
}

/// The part of the record that is written to the page.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Recorded {
    states: Rows<State>,
    links: Rows<Link>,
    faults: Rows<Fault>,
    messages: Rows<Message>,
    operations: Rows<Operation>,
    steps: VecDeque<Step>,
    texts: Vec<String>,
}

/// Records a run.
#[derive(Debug, Default)]
pub(crate) struct Timeline {
    recorded: Recorded,
    /// The group that is shown.
    group: Option<GroupId>,
    tested: Option<Tested>,
    numbers: BTreeMap<PeerId, usize>,
    /// The inputs and effects that are still to come.
    remaining: u64,
    sample_interval: u64,
    /// Each peer's last recorded state, and a later one that is not recorded yet.
    states: BTreeMap<usize, (State, Option<State>)>,
    remotes: BTreeMap<(usize, LinkId), usize>,
    /// Messages by sender, receiver and [`identity`].
    in_flight: BTreeMap<(usize, usize, u128), usize>,
    /// Unanswered operations by peer and request.
    pending: BTreeMap<(usize, u64), usize>,
    /// The fault that each scheduled end belongs to.
    fault_ends: BTreeMap<u64, usize>,
    text_indexes: BTreeMap<String, usize>,
}

impl Timeline {
    /// Starts the record of a run that will have `events` events and last `nanos`.
    pub(crate) fn new(
        group: GroupId,
        numbers: BTreeMap<PeerId, usize>,
        tested: Option<Tested>,
        (events, nanos): (u64, u64),
    ) -> Self {
        Self {
            group: Some(group),
            numbers,
            tested,
            remaining: events,
            sample_interval: micros(nanos) / SAMPLES,
            ..Self::default()
        }
    }

    /// Returns the record, which ends with each peer's final state.
    pub(crate) fn finish(mut self) -> Recorded {
        for (_, (_, unrecorded)) in self.states {
            if let Some(state) = unrecorded {
                self.recorded.states.push(state);
            }
        }
        self.recorded
    }

    pub(crate) fn observe(&mut self, at: u64, peer: usize, group: GroupId, view: &GroupView<'_>) {
        if Some(group) != self.group {
            return;
        }
        let role = match view.role {
            Role::Leader => "leader",
            Role::Candidate => "candidate",
            Role::PreCandidate => "pre-candidate",
            Role::Follower if view.configuration.is_voter(view.me) => "follower",
            Role::Follower if view.configuration.is_learner(view.me) => "learner",
            Role::Follower => "joiner",
        };
        let leader = view.leader.and_then(|it| self.numbers.get(&it.peer));
        self.set_state(State {
            at: micros(at),
            peer,
            role,
            term: view.ballot.term.0,
            leader: leader.copied(),
            last: view.last.index.0,
            commit: view.commit.0,
        });
    }

    fn set_state(&mut self, state: State) {
        let (recorded, unrecorded) = self.states.entry(state.peer).or_default();
        let role = |it: &State| (it.role, it.term, it.leader);
        let same_role = role(recorded) == role(&state);
        if same_role && (recorded.last, recorded.commit) == (state.last, state.commit) {
            *unrecorded = None;
        } else if same_role && state.at < recorded.at + self.sample_interval {
            *unrecorded = Some(state);
        } else {
            (*recorded, *unrecorded) = (state.clone(), None);
            self.recorded.states.push(state);
        }
    }

    /// Records that a peer's process has ended.
    pub(crate) fn stopped(&mut self, at: u64, peer: usize) {
        let latest = self.states.get(&peer);
        let latest = latest.map(|(recorded, later)| later.as_ref().unwrap_or(recorded));
        self.set_state(State {
            at: micros(at),
            peer,
            role: "down",
            leader: None,
            ..latest.cloned().unwrap_or_default()
        });
        for (_, other) in self.remotes.extract_if(.., |key, _| key.0 == peer) {
            self.recorded
                .links
                .push(Link(micros(at), peer, other, false));
        }
        for (_, number) in self.pending.extract_if(.., |key, _| key.0 == peer) {
            if let Some(operation) = self.recorded.operations.get(number) {
                operation.1 = Some(micros(at));
            }
        }
    }

    pub(crate) fn input(&mut self, at: u64, peer: usize, input: &Input) {
        let at = micros(at);
        let is_step = self.next_is_step();
        let group = match input {
            Input::Frame { lane, bytes, .. } => self.group_of(*lane, bytes),
            Input::State { group, .. } | Input::Client { group, .. } => Some(*group),
            Input::Wake => return,
            _ => None,
        };
        if group.is_some() && group != self.group {
            return;
        }
        if is_step {
            let text = describe::input(input, &|link| self.remote_name(peer, link));
            self.step(at, peer, text);
        }
        match input {
            Input::LinkUp { link, peer: id, .. } => self.link_up(at, peer, *link, id),
            Input::LinkDown { link, .. } => self.link_down(at, peer, *link),
            Input::Frame { link, bytes, .. } if self.is_detailed() => {
                self.arrived(at, peer, *link, bytes);
            }
            Input::Client { request, op, .. } if self.is_detailed() => {
                let text = match (op, &self.tested) {
                    (ClientOp::Write { command, .. }, Some(it)) => it.describe(&command.bytes),
                    _ => op.text(),
                };
                let text = self.intern(text);
                let operation = Operation(at, None, peer, false, text, None);
                let number = self.recorded.operations.push(operation);
                self.pending.insert((peer, request.0), number);
            }
            _ => {}
        }
    }

    pub(crate) fn effect(&mut self, at: u64, peer: usize, effect: &Effect) {
        let at = micros(at);
        let is_step = self.next_is_step();
        let group = match effect {
            Effect::Send { lane, frame, .. } => self.group_of(*lane, frame),
            Effect::State { group, .. } | Effect::Event(Event::Group { group, .. }) => Some(*group),
            Effect::Disk(op) => Some(op.group),
            _ => None,
        };
        if group.is_some() && group != self.group {
            return;
        }
        if is_step {
            let text = describe::effect(effect, &|link| self.remote_name(peer, link));
            self.step(at, peer, text);
        }
        match effect {
            Effect::Close { link, .. } => self.link_down(at, peer, *link),
            Effect::Send { link, lane, frame } if self.is_detailed() => {
                let Some(&to) = self.remotes.get(&(peer, *link)) else {
                    return;
                };
                let text = self.intern(describe::frame(*lane, frame));
                let number = self
                    .recorded
                    .messages
                    .push(Message(at, None, peer, to, text));
                self.in_flight.insert((peer, to, identity(frame)), number);
            }
            Effect::Reply { request, reply } => self.replied(at, (peer, request.0), reply),
            _ => {}
        }
    }

    pub(crate) fn note(&mut self, at: u64, peer: usize, what: &str) {
        if self.next_is_step() {
            self.step(micros(at), peer, what.to_owned());
        }
    }

    /// Records an injected fault, which lasts until the last of `ends` has happened.
    pub(crate) fn fault(&mut self, at: u64, kind: &FaultKind, ends: std::ops::Range<u64>) {
        let number = self.recorded.faults.push(Fault {
            at: micros(at),
            end: ends.is_empty().then_some(micros(at)),
            kind: kind.display_name(),
            text: kind.to_string(),
            peers: peers_of(kind),
        });
        self.fault_ends.extend(ends.map(|end| (end, number)));
    }

    pub(crate) fn fault_ended(&mut self, at: u64, end: u64) {
        let number = self.fault_ends.remove(&end);
        if let Some(fault) = number.and_then(|number| self.recorded.faults.get(number)) {
            fault.end = Some(micros(at));
        }
    }

    /// Returns the group of a frame. A frame with messages of several groups counts for the shown
    /// one if it can.
    fn group_of(&self, lane: Lane, frame: &Bytes) -> Option<GroupId> {
        match lane {
            Lane::Entries(group) => Some(group),
            Lane::Control if self.is_detailed() => {
                let messages = wire::decode_control(frame).ok()?;
                let groups = messages.iter().filter_map(|message| match message {
                    wire::Control::Group(envelope) => Some(envelope.address.group),
                    _ => None,
                });
                groups.max_by_key(|group| Some(*group) == self.group)
            }
            Lane::Control | Lane::Bulk => None,
        }
    }

    fn link_up(&mut self, at: u64, peer: usize, link: LinkId, id: &PeerId) {
        let Some(&other) = self.numbers.get(id) else {
            return;
        };
        if !self.has_link(peer, other) {
            self.recorded.links.push(Link(at, peer, other, true));
        }
        self.remotes.insert((peer, link), other);
    }

    fn link_down(&mut self, at: u64, peer: usize, link: LinkId) {
        if let Some(other) = self.remotes.remove(&(peer, link))
            && !self.has_link(peer, other)
        {
            self.recorded.links.push(Link(at, peer, other, false));
        }
    }

    fn has_link(&self, peer: usize, other: usize) -> bool {
        let mut links = self.remotes.iter();
        links.any(|((from, _), to)| (*from, *to) == (peer, other))
    }

    fn arrived(&mut self, at: u64, peer: usize, link: LinkId, frame: &[u8]) {
        let Some(&from) = self.remotes.get(&(peer, link)) else {
            return;
        };
        let number = self.in_flight.remove(&(from, peer, identity(frame)));
        if let Some(message) = number.and_then(|number| self.recorded.messages.get(number)) {
            message.1 = Some(at);
        }
    }

    fn replied(&mut self, at: u64, request: (usize, u64), reply: &Reply) {
        let Some(number) = self.pending.remove(&request) else {
            return;
        };
        let text = self.intern(reply.text());
        if let Some(operation) = self.recorded.operations.get(number) {
            (operation.1, operation.3, operation.5) = (Some(at), is_success(reply), Some(text));
        }
    }

    /// Counts an event, and returns true if it is one of the last [`PAGE_STEPS`].
    fn next_is_step(&mut self) -> bool {
        self.remaining = self.remaining.saturating_sub(1);
        self.remaining < PAGE_STEPS
    }

    fn is_detailed(&self) -> bool {
        self.remaining < PAGE_EVENTS
    }

    fn step(&mut self, at: u64, peer: usize, text: String) {
        let text = self.intern(text);
        self.recorded.steps.push_back(Step(at, peer, text));
    }

    fn remote_name(&self, peer: usize, link: LinkId) -> String {
        let other = self.remotes.get(&(peer, link));
        other.map_or_else(|| link.text(), |number| format!("p{number}"))
    }

    /// Returns the index of a text, in which the peers' numbers replace their ids.
    fn intern(&mut self, text: String) -> usize {
        if let Some(index) = self.text_indexes.get(&text) {
            return *index;
        }
        let rename = |text: String, (id, number): (&PeerId, &usize)| {
            text.replace(&id.text(), &format!("p{number}"))
        };
        let named = self.numbers.iter().fold(text.clone(), rename);
        let index = self.recorded.texts.len();
        let texts = &mut self.recorded.texts;
        texts.push(named.chars().take(TEXT_CHARS).collect());
        self.text_indexes.insert(text, index);
        index
    }
}

fn is_success(reply: &Reply) -> bool {
    use Reply::*;
    matches!(
        reply,
        Committed { .. } | Registered { .. } | Fresh { .. } | Checkpointed { .. } | Done
    )
}

/// Returns the peers that a fault names. All kinds use the same field names in a scenario file.
fn peers_of(kind: &FaultKind) -> Vec<usize> {
    fn collect(value: &Value, peers: &mut Vec<usize>) {
        for (name, value) in value.as_object().into_iter().flatten() {
            match (name.as_str(), value) {
                ("peer" | "one" | "other", _) => peers.extend(number(value)),
                ("side", Value::Array(side)) => peers.extend(side.iter().filter_map(number)),
                _ => collect(value, peers),
            }
        }
    }
    fn number(value: &Value) -> Option<usize> {
        value.as_u64()?.try_into().ok()
    }
    let mut peers = Vec::new();
    collect(&serde_json::to_value(kind).unwrap_or_default(), &mut peers);
    peers
}

/// Identifies a frame in flight. Equal heartbeats differ in their buffer, which the simulated
/// network passes on, so a lost one is not mistaken for the next.
fn identity(frame: &[u8]) -> u128 {
    let mut hash = Rolling::new(0);
    hash.word(frame.as_ptr().addr() as u64);
    hash.bytes(frame);
    hash.value()
}

fn micros(nanos: u64) -> u64 {
    nanos / 1_000
}
