//! Real peers in one thread, with real states and instant disks: what they say to each other is
//! what a search begins with.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use quorate_core::{
    Bootstrap, ClientOp, Effect, Effects, Event, GroupEvent, GroupId, GroupKey, GroupProfile,
    GroupView, Incarnation, Input, Lane, Lineage, LinkId, NetworkId, Now, OpenGroup, Peer,
    PeerConfig, PeerId, PeerInput, PeerOutput, Planted, Recovered, RequestId, Role, StateDone,
    Time, Versions, Wall,
};
use quorate_state::{Collections, Machine as _, Replica};

use crate::limits::{LIVES, ROUNDS};

/// A peer and its state.
#[derive(Clone)]
pub(crate) struct Node {
    pub(crate) peer: Peer,
    replica: Replica,
    inbox: VecDeque<PeerInput>,
}

/// A frame that a peer has sent.
#[derive(Clone)]
pub(crate) struct Sent {
    pub(crate) at: Time,
    /// From which peer to which.
    pub(crate) way: (usize, usize),
    pub(crate) lane: Lane,
    pub(crate) frame: Bytes,
}

/// Peers of one group, and the links between them.
#[derive(Clone)]
pub(crate) struct Cluster {
    pub(crate) now: Now,
    pub(crate) nodes: Vec<Node>,
    links: BTreeMap<LinkId, (usize, usize)>,
    pub(crate) sent: Vec<Sent>,
}

/// Returns the group that they all are in.
pub(crate) fn group() -> GroupId {
    GroupKey::named("fuzz").group_id(Collections.name())
}

/// Has a peer live for a few seconds, alone, with what its disk held. That may contradict itself,
/// and the group be poisoned; nothing else may come of it.
pub(crate) fn live(recovered: Recovered) {
    let mut node = Node::with(PeerId([1; 32]), Bootstrap::Join, recovered);
    let mut now = at(Time(1));
    for _ in 0..LIVES {
        node.turn(now, |peer, inputs| {
            let mut effects = step(peer, now, inputs);
            let poisoned = peer
                .view(group())
                .is_some_and(|view| view.poisoned.is_some());
            effects.retain(|effect| !poisoned || !matches!(effect, Effect::Event(_)));
            effects
        });
        let Some(due) = node.peer.deadline() else {
            return;
        };
        now = at(due.max(now.time));
        node.push(Input::Wake);
    }
}

impl Node {
    fn new(number: u8, form: Bootstrap) -> Self {
        let lineage = Lineage::from_parts(1, vec![1], false);
        let recovered = Recovered {
            incarnation: Incarnation(u64::from(number)),
            lineage: lineage.expect("one boot"),
            restarted: false,
            remembered: Vec::new(),
            succeeds: false,
            groups: Vec::new(),
        };
        Self::with(PeerId([number; 32]), form, recovered)
    }

    fn with(peer: PeerId, form: Bootstrap, recovered: Recovered) -> Self {
        let config = PeerConfig {
            peer,
            network: NetworkId::from_name("fuzz"),
            seed: 7,
            planted: Planted::default(),
        };
        let open = OpenGroup {
            key: GroupKey::named("fuzz"),
            machine: Collections.name().to_owned(),
            versions: Versions::ONLY_THE_FIRST,
            form,
            // Little is kept of the log, so that who comes late needs a snapshot.
            profile: GroupProfile {
                reserve_entries: 4,
                reserve_bytes: 1 << 10,
                ..GroupProfile::lan()
            },
        };
        Self {
            peer: Peer::new(config, recovered),
            replica: Replica::new(Arc::new(Collections)),
            inbox: VecDeque::from([Input::Open(Box::new(open)).into()]),
        }
    }

    /// Queues an input for the next turn.
    pub(crate) fn push(&mut self, input: impl Into<PeerInput>) {
        self.inbox.push_back(input.into());
    }

    /// Returns what the peer knows of the group.
    pub(crate) fn view(&self) -> GroupView<'_> {
        self.peer.view(group()).expect("it is open")
    }

    /// Has the peer take its inbox and all that follows from it here; returns what others are to
    /// notice, in order. `step` runs it for each batch of inputs.
    ///
    /// # Panics
    ///
    /// If the group is poisoned, if its machine fails, or if it never ends.
    pub(crate) fn turn(
        &mut self,
        now: Now,
        mut step: impl FnMut(&mut Peer, Vec<PeerInput>) -> Effects,
    ) -> Effects {
        let mut outside = Effects::new();
        for _ in 0..ROUNDS {
            if self.inbox.is_empty() {
                return outside;
            }
            let inputs = self.inbox.drain(..).collect();
            for effect in step(&mut self.peer, inputs) {
                self.carry_out(now, effect, &mut outside);
            }
        }
        panic!("it talks to itself for ever");
    }

    fn carry_out(&mut self, now: Now, effect: Effect, outside: &mut Effects) {
        match effect {
            Effect::Disk(op) => {
                let (id, result) = (op.id, Ok(()));
                self.push(Input::Disk { id, result });
            }
            Effect::State { group, op } => {
                let done = self.replica.execute(op);
                if let Some(StateDone::Failed { text, .. }) = &done {
                    panic!("the machine failed: {text}");
                }
                let done = done.map(|done| Input::State { group, done });
                self.inbox.extend(done.map(PeerInput::Io));
            }
            Effect::Event(Event::Group {
                event: GroupEvent::Poisoned { reason },
                ..
            }) => panic!("the group is poisoned at {now:?}: {reason}"),
            Effect::Dial(_) | Effect::Close { .. } | Effect::Send { .. } => outside.push(effect),
            _ => {}
        }
    }
}

/// Has a peer take a batch of inputs.
pub(crate) fn step(peer: &mut Peer, now: Now, inputs: Vec<PeerInput>) -> Effects {
    let mut output = PeerOutput::default();
    for input in inputs {
        peer.handle(now, input, &mut output);
    }
    peer.handle(now, PeerInput::Settle, &mut output);
    output.effects
}

impl Cluster {
    /// Starts a peer that founds the group.
    pub(crate) fn new() -> Self {
        let now = Now {
            time: Time(1),
            wall: Wall(1),
        };
        let mut cluster = Self {
            now,
            nodes: vec![Node::new(1, Bootstrap::Alone)],
            links: BTreeMap::new(),
            sent: Vec::new(),
        };
        cluster.pass();
        cluster.until(|cluster| cluster.nodes[0].view().role == Role::Leader);
        cluster
    }

    /// Adds a peer that joins; it has no links yet.
    pub(crate) fn add(&mut self) -> usize {
        let number = self.nodes.len();
        self.nodes
            .push(Node::new(number as u8 + 1, Bootstrap::Join));
        self.pass();
        number
    }

    /// Lets two peers have a link, which neither has noticed yet.
    pub(crate) fn link(&mut self, from: usize, to: usize) -> LinkId {
        let link = LinkId(self.links.len() as u64 + 1);
        self.links.insert(link, (from, to));
        for (end, far, dialed) in [(from, to, true), (to, from, false)] {
            let up = up(link, self.nodes[far].peer.me().peer, dialed);
            self.nodes[end].push(up);
        }
        link
    }

    /// Has a client ask something.
    pub(crate) fn ask(&mut self, number: usize, op: ClientOp) {
        let (group, request) = (group(), RequestId(self.now.time.0));
        let input = Input::Client { group, request, op };
        self.nodes[number].push(input);
    }

    /// Lets time pass until something is so.
    ///
    /// # Panics
    ///
    /// If that takes more than a minute.
    #[track_caller]
    pub(crate) fn until(&mut self, mut done: impl FnMut(&Self) -> bool) {
        let end = self.now.time.after(Duration::from_secs(60));
        while !done(self) {
            assert!(self.now.time < end, "it never comes to that");
            self.pass();
        }
    }

    /// Lets everybody take what has come; once nothing has, lets time pass until somebody is due.
    pub(crate) fn pass(&mut self) {
        if self.nodes.iter().all(|node| node.inbox.is_empty()) {
            let due = self.nodes.iter().filter_map(|node| node.peer.deadline());
            let due = due.min().unwrap_or(self.now.time);
            self.now = at(due.max(self.now.time.after(Duration::from_micros(10))));
            for node in &mut self.nodes {
                node.push(Input::Wake);
            }
        }
        let now = self.now;
        for number in 0..self.nodes.len() {
            let effects = self.nodes[number].turn(now, |peer, inputs| step(peer, now, inputs));
            for effect in effects {
                self.deliver(number, effect);
            }
        }
    }

    fn deliver(&mut self, from: usize, effect: Effect) {
        let (link, input) = match effect {
            Effect::Send { link, lane, frame } => {
                let bytes = frame.clone();
                if let Some(to) = self.far(link, from) {
                    let (at, way) = (self.now.time, (from, to));
                    self.sent.push(Sent {
                        at,
                        way,
                        lane,
                        frame,
                    });
                }
                (link, Input::Frame { link, lane, bytes })
            }
            Effect::Close { link, code } => {
                let code = Some(code);
                (link, Input::LinkDown { link, code })
            }
            Effect::Dial(peer) => {
                return self.nodes[from].push(Input::DialFailed(peer));
            }
            _ => return,
        };
        if let Some(to) = self.far(link, from) {
            self.nodes[to].push(input);
        }
    }

    fn far(&self, link: LinkId, end: usize) -> Option<usize> {
        let (a, b) = *self.links.get(&link)?;
        Some(if a == end { b } else { a })
    }
}

/// Returns what a peer is told of a new link.
pub(crate) fn up(link: LinkId, peer: PeerId, dialed: bool) -> Input {
    Input::LinkUp {
        link,
        peer,
        dialed,
        invited: true,
        exporter: [link.0 as u8; 32],
    }
}

/// Returns a moment, with the wall clock that belongs to it.
pub(crate) fn at(time: Time) -> Now {
    Now {
        time,
        wall: Wall(time.0 / 1_000_000),
    }
}
