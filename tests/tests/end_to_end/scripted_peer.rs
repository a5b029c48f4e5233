//! A member that a test can make slow, unresponsive, skewed in time or dishonest.
//!
//! The public API cannot misbehave, and members ignore unauthenticated peers. This module is
//! therefore a minimal driver for the real core, state and transport. A change of its [`Behaviour`]
//! takes effect at once.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::{Arc, Mutex},
    time::{Duration, SystemTime},
};

use bytes::Bytes;
use quorate::{
    Address, Bootstrap, Collections, Cursor, Digest, Event, GroupEvent, GroupId, GroupKey,
    GroupProfile, Incarnation, NetworkId, PeerId, Transport, Tuning, Versions,
    iroh::protocol::Router, presets::Loopback, testing::Cluster,
};
use quorate_core::{
    Effect, Input, Lane, Lineage, LinkId, Now, OpenGroup, Part, Peer, PeerConfig, PeerInput,
    PeerOutput, Planted, Recovered, StateOp, Time, Wall,
    wire::{BulkChunk, Control, Message, decode_bulk, decode_control, encode_bulk, encode_control},
};
use quorate_state::{Machine, Replica};
use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};

use crate::common::soon;

/// How a peer behaves.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Behaviour {
    /// The number of chunks that the peer verifies before its state blocks.
    pub(crate) verifies: u64,
    /// Whether the peer stops handling messages and timers.
    pub(crate) unresponsive: bool,
    /// Whether the next chunk that arrives is held back until this is false again.
    pub(crate) delays_chunk: bool,
    /// How the peer corrupts the snapshots that it serves.
    pub(crate) lie: Option<Lie>,
    /// The offset of the peer's wall clock, in hours.
    pub(crate) skew_hours: i32,
}

/// The behaviour of a correct peer.
pub(crate) const HONEST: Behaviour = Behaviour {
    verifies: u64::MAX,
    unresponsive: false,
    delays_chunk: false,
    lie: None,
    skew_hours: 0,
};

/// A wrong response from a snapshot provider.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Lie {
    /// The first chunk again, for every request.
    OtherChunk,
    /// A chunk with one flipped bit.
    Damaged,
    /// The first half of a chunk.
    CutShort,
    /// A chunk that is overwritten with a constant byte.
    Garbage,
    /// The right chunk with a wrong anchor.
    OtherAnchor,
    /// The right chunk with an unknown request id.
    Stray,
    /// Only the first of the requested items.
    OneItem,
    /// An offer with another digest.
    OtherDigest,
}

/// The peer's state, as a test observes it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Seen {
    pub(crate) applied: Cursor,
    pub(crate) leader: Option<PeerId>,
    /// All group events since the start.
    pub(crate) events: Vec<GroupEvent>,
    /// The coverage marks that the core has reached.
    pub(crate) marks: BTreeSet<&'static str>,
    /// The peers that have sent chunks to this peer.
    pub(crate) served_by: BTreeSet<PeerId>,
}

/// A member of a cluster's group that the test controls. Dropping it crashes the peer.
pub(crate) struct ScriptedPeer {
    transport: Transport,
    behaviour: watch::Sender<Behaviour>,
    seen: watch::Receiver<Seen>,
    state: Arc<Mutex<Replica>>,
    driver: tokio::task::JoinHandle<()>,
    _router: Router,
}

impl Drop for ScriptedPeer {
    fn drop(&mut self) {
        self.transport.crash();
        self.driver.abort();
    }
}

impl ScriptedPeer {
    /// Joins the group of a cluster. The running peers introduce any later peers.
    pub(crate) async fn join(
        cluster: &Cluster,
        profile: &GroupProfile,
        behaviour: Behaviour,
    ) -> Self {
        let running = cluster.living().into_iter().map(|i| &cluster.peer(i).net);
        let known: Vec<_> = running.map(|net| (net.peer(), net.addresses())).collect();
        let secret = quorate::iroh::SecretKey::generate().to_bytes();
        let endpoint = quorate_net::bind(Loopback::default(), &secret);
        let (transport, events) = Transport::new(endpoint.await.unwrap(), Tuning::lan());
        let router = transport.serve();
        let (behaviour, behaviours) = watch::channel(behaviour);
        let (show, seen) = watch::channel(Seen::default());
        let state = Arc::new(Mutex::new(Replica::new(Arc::new(Collections))));
        let key = GroupKey::named("cluster");
        let mut driver = Driver {
            peer: new_peer(transport.peer()),
            group: key.group_id(Collections.name()),
            transport: transport.clone(),
            known: BTreeMap::new(),
            links: BTreeMap::new(),
            state: Arc::clone(&state),
            asked: VecDeque::new(),
            done: VecDeque::new(),
            behaviour: behaviours,
            verified: 0,
            first_chunk: None,
            delayed: None,
            show,
            origin: Instant::now(),
        };
        driver.done.push_back(Input::Open(Box::new(OpenGroup {
            key,
            machine: Collections.name().to_owned(),
            versions: Versions::new(Collections.versions()).unwrap(),
            form: Bootstrap::Join,
            profile: profile.clone(),
        })));
        driver.discover(known);
        Self {
            transport,
            behaviour,
            seen,
            state,
            driver: tokio::spawn(driver.run(events)),
            _router: router,
        }
    }

    pub(crate) fn peer(&self) -> PeerId {
        self.transport.peer()
    }

    /// Changes the peer's behaviour.
    pub(crate) fn set_behaviour(&self, behaviour: Behaviour) {
        self.behaviour.send_replace(behaviour);
    }

    /// Waits until the observed state satisfies `what`.
    #[track_caller]
    pub(crate) fn wait_until(&self, what: impl FnMut(&Seen) -> bool) -> impl Future<Output = Seen> {
        let mut seen = self.seen.clone();
        soon(async move { seen.wait_for(what).await.unwrap().clone() })
    }

    /// Waits until any group event since the start satisfies `what`.
    #[track_caller]
    pub(crate) fn wait_for_event(
        &self,
        what: fn(&GroupEvent) -> bool,
    ) -> impl Future<Output = Seen> {
        self.wait_until(move |seen| seen.events.iter().any(what))
    }

    /// Checks that this peer has the same state as all peers of the cluster.
    pub(crate) async fn assert_same_state(&self, cluster: &Cluster) {
        loop {
            let held = soon(cluster.converged()).await.unwrap();
            self.wait_until(|seen| seen.applied >= held.cursor).await;
            let (cursor, digest) = self.digest();
            if cursor == held.cursor {
                return assert_eq!(digest, held.digest, "at {cursor}");
            }
        }
    }

    fn digest(&self) -> (Cursor, Digest) {
        let mut state = self.state.lock().unwrap();
        (state.applied(), state.tree().digest())
    }
}

fn new_peer(peer: PeerId) -> Peer {
    let number = u64::from_le_bytes(std::array::from_fn(|byte| peer.0[byte]));
    let config = PeerConfig {
        peer,
        network: NetworkId::from_name("cluster"),
        seed: number,
        planted: Planted::default(),
    };
    let recovered = Recovered {
        incarnation: Incarnation(number),
        lineage: Lineage::from_parts(1, vec![number], false).unwrap(),
        restarted: false,
        remembered: Vec::new(),
        succeeds: false,
        groups: Vec::new(),
    };
    Peer::new(config, recovered)
}

struct Driver {
    peer: Peer,
    group: GroupId,
    transport: Transport,
    /// The addresses of the other peers.
    known: BTreeMap<PeerId, Vec<Address>>,
    links: BTreeMap<LinkId, PeerId>,
    state: Arc<Mutex<Replica>>,
    /// The pending state operations, in order.
    asked: VecDeque<StateOp>,
    done: VecDeque<Input>,
    behaviour: watch::Receiver<Behaviour>,
    verified: u64,
    first_chunk: Option<Bytes>,
    delayed: Option<Input>,
    show: watch::Sender<Seen>,
    origin: Instant,
}

impl Driver {
    async fn run(mut self, mut events: quorate_net::Events) {
        loop {
            self.turn();
            let resumed = self
                .behaviour
                .wait_for(|behaviour| !behaviour.unresponsive)
                .await;
            if resumed.map(drop).is_err() {
                return;
            }
            let due = self.peer.deadline().filter(|due| *due != Time::NEVER);
            let due = due.map(|due| self.origin + Duration::from_nanos(due.0));
            let happens = async {
                tokio::select! {
                    event = events.recv() => event,
                    _ = self.behaviour.changed() => None,
                }
            };
            let event = match due {
                Some(due) => timeout_at(due, happens).await.unwrap_or_default(),
                None => happens.await,
            };
            let mut next = event.or_else(|| events.try_recv());
            while let Some(event) = next {
                let input = self.input_of(event);
                self.done.extend(input);
                next = events.try_recv();
            }
        }
    }

    fn now(&self) -> Now {
        let skew_hours = i64::from(self.behaviour.borrow().skew_hours) * 3_600_000;
        let wall = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64;
        Now {
            time: Time(self.origin.elapsed().as_nanos() as u64),
            wall: Wall(wall.saturating_add_signed(skew_hours)),
        }
    }

    fn input_of(&mut self, event: quorate_net::Event) -> Option<Input> {
        Some(match event {
            quorate_net::Event::LinkUp {
                link,
                peer,
                dialed,
                near,
                exporter,
            } => {
                self.links.insert(link, peer);
                Input::LinkUp {
                    link,
                    peer,
                    dialed,
                    invited: near,
                    exporter,
                }
            }
            quorate_net::Event::Frame { link, lane, bytes } => {
                let from = self.links[&link];
                self.show
                    .send_if_modified(|seen| lane == Lane::Bulk && seen.served_by.insert(from));
                let frame = Input::Frame { link, lane, bytes };
                let delays = lane == Lane::Bulk && self.behaviour.borrow().delays_chunk;
                if delays && self.delayed.is_none() {
                    self.delayed = Some(frame);
                    return None;
                }
                frame
            }
            quorate_net::Event::LinkDown { link, code, .. } => Input::LinkDown { link, code },
            quorate_net::Event::DialFailed { peer, .. } => Input::DialFailed(peer),
            quorate_net::Event::Introduced { peers, .. } => {
                self.discover(peers);
                return None;
            }
            _ => return None,
        })
    }

    fn discover(&mut self, peers: Vec<(PeerId, Vec<Address>)>) {
        let found = peers.iter().map(|(peer, _)| Input::Found(*peer));
        self.done.extend(found);
        self.known.extend(peers);
    }

    /// Handles inputs until the core has no more effects.
    fn turn(&mut self) {
        let mut output = PeerOutput::default();
        if !self.behaviour.borrow().delays_chunk {
            self.done.extend(self.delayed.take());
        }
        let now = self.now().time;
        if self.peer.deadline().is_some_and(|due| due <= now) {
            self.done.push_back(Input::Wake);
        }
        loop {
            let now = self.now();
            self.work();
            while let Some(input) = self.done.pop_front() {
                self.peer.handle(now, input, &mut output);
            }
            self.peer.handle(now, PeerInput::Settle, &mut output);
            if output.effects.is_empty() {
                break;
            }
            for effect in output.effects.drain(..) {
                self.execute(effect);
            }
        }
        let applied = self.state.lock().unwrap().applied();
        let view = self.peer.view(self.group);
        let leader = view.and_then(|view| view.leader).map(|leader| leader.peer);
        self.show.send_if_modified(|seen| {
            let news = (seen.applied, seen.leader) != (applied, leader);
            (seen.applied, seen.leader) = (applied, leader);
            news
        });
    }

    /// Executes state operations, up to the first chunk beyond [`Behaviour::verifies`].
    fn work(&mut self) {
        let Behaviour { verifies, lie, .. } = *self.behaviour.borrow();
        let mut state = self.state.lock().unwrap();
        while let Some(mut op) = self.asked.pop_front() {
            match &mut op {
                StateOp::Verify { .. } if self.verified >= verifies => {
                    return self.asked.push_front(op);
                }
                StateOp::Verify { .. } => self.verified += 1,
                StateOp::Read {
                    part: Part::Items { start, end, .. },
                    max_items,
                    ..
                } if lie == Some(Lie::OneItem) => (*end, *max_items) = (*start + 1, 1),
                _ => {}
            }
            let group = self.group;
            let done = state.execute(op);
            self.done
                .extend(done.map(|done| Input::State { group, done }));
        }
    }

    fn execute(&mut self, effect: Effect) {
        match effect {
            Effect::Send { link, lane, frame } => {
                let frame = match self.behaviour.borrow().lie {
                    Some(lie) if lane == Lane::Bulk => {
                        let first = self.first_chunk.get_or_insert_with(|| frame.clone());
                        corrupt_chunk(&frame, first, lie)
                    }
                    Some(Lie::OtherDigest) if lane == Lane::Control => with_other_digests(&frame),
                    _ => frame,
                };
                // A send fails only if the link is down, which an event reports.
                self.transport.send(link, lane, frame).unwrap_or_default();
            }
            Effect::Dial(peer) => {
                let addresses = self.known[&peer].clone();
                self.transport.dial(peer, addresses).unwrap();
            }
            Effect::Close { link, code } => self.transport.close(link, code, code.reason()),
            Effect::Authenticated(link) => {
                self.transport.authenticate(link);
                let me = (self.transport.peer(), self.transport.addresses());
                self.transport.introduce(link, &[me]);
            }
            Effect::Disk(op) => self.done.push_back(Input::Disk {
                id: op.id,
                result: Ok(()),
            }),
            Effect::State { op, .. } => self.asked.push_back(op),
            Effect::Event(Event::Group { event, .. }) => {
                self.show.send_modify(|seen| seen.events.push(event));
            }
            Effect::Mark(mark) => {
                self.show.send_if_modified(|seen| seen.marks.insert(mark));
            }
            _ => {}
        }
    }
}

/// Returns the chunk in `frame`, corrupted according to `lie`.
fn corrupt_chunk(frame: &Bytes, first: &Bytes, lie: Lie) -> Bytes {
    let mut sent = decode_bulk(frame.clone()).unwrap();
    let mut bytes = sent.chunk.to_vec();
    match lie {
        Lie::OtherChunk => bytes = decode_bulk(first.clone()).unwrap().chunk.to_vec(),
        Lie::Damaged => *bytes.last_mut().unwrap() ^= 1,
        Lie::CutShort => bytes.truncate(bytes.len() / 2),
        Lie::Garbage => bytes.fill(0xa5),
        Lie::OtherAnchor => sent.anchor.index = sent.anchor.index.next(),
        Lie::Stray => sent.fetch += 1_000_000,
        Lie::OneItem | Lie::OtherDigest => {}
    }
    let chunk = bytes.into();
    encode_bulk(&BulkChunk { chunk, ..sent })
}

/// Returns `frame` with a wrong digest in each snapshot offer.
fn with_other_digests(frame: &Bytes) -> Bytes {
    let mut messages = decode_control(frame).unwrap();
    // An extension frame has no messages.
    if messages.is_empty() {
        return frame.clone();
    }
    for message in &mut messages {
        if let Control::Group(envelope) = message
            && let Message::Offer { digest, .. } = &mut envelope.message
        {
            digest.0[0] ^= 1;
        }
    }
    let mut frames = Vec::new();
    encode_control(&messages, |frame| frames.push(frame));
    assert_eq!(frames.len(), 1, "the size is unchanged");
    frames.swap_remove(0)
}
