//! One machine of an exploration: its process, state, disk and clock.
//!
//! A host is a value. Applying an event yields a new host and the frames that the peer sends. That
//! is a pure function, so it is computed once, however many cluster states contain the host. The
//! peer settles after each input. A driver may batch its inputs in that way, and it gives the
//! fewest states.

use std::{
    collections::{BTreeMap, VecDeque},
    hash::{Hash, Hasher},
    time::Duration,
};

use bytes::Bytes;
use quorate_core::{
    Bootstrap, ClientOp, Command, Cursor, Effect, GenesisId, GroupEvent, GroupId, GroupKey,
    GroupProfile, GroupView, Incarnation, Input, Lane, Lineage, LinkId, Member, NetworkId, Now,
    OpenGroup, Peer, PeerConfig, PeerId, PeerInput, PeerOutput, Recovered, Reply, RequestId,
    StateOp, Time, Versions, Wall, canary::Planted, wire,
};
use quorate_state::{ClientLimits, Replica};

use super::{
    model_disk::{ModelDisk, Place},
    stable::Stable,
};
use crate::{
    check::{Cursors, bounds, dissolved, promises, synced::DurableLog},
    util::{
        text::{Text, text},
        violation::Found,
    },
    workload::machine,
    world::MACHINE,
};

/// What all hosts of an exploration have in common.
#[derive(Clone, Debug)]
pub(super) struct Config {
    pub(super) key: GroupKey,
    pub(super) group: GroupId,
    /// The operational parameters of every peer.
    pub(super) profile: GroupProfile,
    /// Each host's bootstrap mode at its first start, and at its restarts.
    pub(super) forms: Vec<(Bootstrap, Bootstrap)>,
    /// Whether disk writes are durable at once.
    pub(super) instant_disk: bool,
    /// Whether state operations finish at once.
    pub(super) instant_state: bool,
    /// Whether partitioned peers may each bootstrap the group.
    pub(super) apart: bool,
    /// The host that holds the bootstrap lock, for `Bootstrap::Auto`.
    pub(super) founder: Option<usize>,
    /// Varies the peers' random seeds between otherwise equal clusters.
    pub(super) salt: u64,
    /// The bug that is planted in every peer, if one is.
    pub(super) planted: Planted,
}

impl Config {
    /// Creates the configuration for hosts with these bootstrap modes.
    pub(super) fn new(
        profile: GroupProfile,
        forms: &[(Bootstrap, Bootstrap)],
        planted: Planted,
    ) -> Self {
        let key = GroupKey::named("explored");
        Self {
            group: key.group_id(MACHINE),
            key,
            profile,
            forms: forms.to_vec(),
            instant_disk: false,
            instant_state: true,
            apart: false,
            founder: None,
            salt: 0,
            planted,
        }
    }

    /// Returns the key of a host's peer. Keys sort in the order of the hosts.
    pub(super) fn peer(number: usize) -> PeerId {
        PeerId([u8::try_from(number + 1).unwrap_or(u8::MAX); 32])
    }
}

/// An event at one host.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) enum HostEvent {
    /// The process is started.
    Start,
    /// The process crashes. The first `log` log writes and `ballots` hard state writes that were
    /// pending survive.
    Crash { log: usize, ballots: usize },
    /// The process dies and the disk is lost with it.
    Wipe,
    /// A link to another host comes up.
    Up(usize),
    /// The link to another host is gone.
    Down(usize),
    /// A frame comes from another host.
    Frame {
        from: usize,
        lane: Lane,
        frame: Bytes,
    },
    /// The disk finishes its oldest pending write to the log or to the hard state.
    Finish(Place),
    /// The oldest pending state operation is executed.
    Work,
    /// The clock advances to the peer's deadline, and the timer fires.
    Wake,
    /// The clock advances, but the peer does not run.
    Pass(Duration),
    /// A client writes a value.
    Write(u8),
    /// A client registers.
    Register,
    /// An operator asks the peer to leave the group.
    Leave,
}

/// An outgoing frame.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct OutgoingFrame {
    pub(super) to: usize,
    pub(super) lane: Lane,
    pub(super) frame: Bytes,
}

/// The reply to a client's write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct WriteReply {
    /// The written value.
    pub(super) value: u8,
    /// The position at which the write took effect, or `None` if it never will.
    pub(super) stands: Option<(GenesisId, Cursor)>,
}

/// The result of an event at a host.
#[derive(Debug)]
pub(super) struct Outcome {
    pub(super) host: Host,
    pub(super) sent: Vec<OutgoingFrame>,
    pub(super) told: Vec<WriteReply>,
    pub(super) marks: Vec<&'static str>,
    pub(super) found: Option<Found>,
}

/// The state of a group at one host.
#[derive(Clone, Debug)]
pub(super) struct HostGroup {
    pub(super) replica: Replica,
    /// The history that the replica belongs to. It lags behind the peer's history while a
    /// `StateOp::Begin` is pending.
    pub(super) genesis: Option<GenesisId>,
    /// A hash of the operations with effects beyond the content, such as snapshots and restores.
    trace: u128,
}

/// Hashes the content, and the operations that the content does not reflect.
impl Hash for HostGroup {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.replica.applied().hash(state);
        self.replica.peek_tree().digest().hash(state);
        self.trace.hash(state);
    }
}

impl HostGroup {
    fn new(planted: Planted) -> Self {
        Self {
            replica: machine::replica(None, ClientLimits::default(), planted),
            genesis: None,
            trace: 0,
        }
    }

    fn note(&mut self, op: &StateOp) {
        match op {
            StateOp::Begin { genesis } => {
                self.genesis = Some(*genesis);
                self.trace = 0;
            }
            StateOp::Apply { .. } | StateOp::Recall { .. } | StateOp::Read { .. } => {}
            op => self.trace = Stable::of(&(self.trace, op)),
        }
    }
}

/// One machine.
#[derive(Clone, Hash, Debug)]
pub(super) struct Host {
    pub(super) number: usize,
    pub(super) peer: Option<Peer>,
    pub(super) now: Time,
    pub(super) model_disk: ModelDisk,
    pub(super) kept: HostGroup,
    /// The pending state operations.
    pub(super) asked: VecDeque<StateOp>,
    /// The number of disks that the machine has had. `boots` counts the starts on the current one.
    disks: u64,
    boots: u64,
    links: BTreeMap<LinkId, usize>,
    next_link: u64,
    /// The peer's history at the last check. `cursors` has its cursors at that check.
    genesis: Option<GenesisId>,
    cursors: Cursors,
}

impl Host {
    /// Makes a machine on which nothing runs yet.
    pub(super) fn new(number: usize, config: &Config) -> Self {
        Self {
            number,
            peer: None,
            now: Time(1_000_000_000),
            model_disk: ModelDisk::new(config.group),
            kept: HostGroup::new(config.planted),
            asked: VecDeque::new(),
            disks: 1,
            boots: 0,
            links: BTreeMap::new(),
            next_link: 1,
            genesis: None,
            cursors: Cursors::default(),
        }
    }

    /// Returns the host's current incarnation, even while the process is down.
    pub(super) fn member(&self) -> Member {
        Member {
            peer: Config::peer(self.number),
            incarnation: Incarnation(self.number as u64 * 0x100 + self.disks),
        }
    }

    /// Returns the peer's next deadline.
    pub(super) fn deadline(&self) -> Option<Time> {
        self.peer.as_ref()?.deadline()
    }

    /// Returns the peer's view of the group, if the process runs.
    pub(super) fn view(&self, config: &Config) -> Option<GroupView<'_>> {
        self.peer.as_ref()?.view(config.group)
    }

    /// Computes the result of an event.
    pub(super) fn after(&self, config: &Config, sim_event: HostEvent) -> Outcome {
        let mut turn = Turn {
            config,
            outcome: Outcome {
                host: self.clone(),
                sent: Vec::new(),
                told: Vec::new(),
                marks: Vec::new(),
                found: None,
            },
        };
        turn.happen(sim_event);
        turn.outcome
    }

    fn link_to(&self, other: usize) -> Option<LinkId> {
        let mut links = self.links.iter();
        links.find_map(|(link, to)| (*to == other).then_some(*link))
    }

    fn die(&mut self, config: &Config) {
        self.peer = None;
        self.kept = HostGroup::new(config.planted);
        self.asked.clear();
        self.links.clear();
        self.genesis = None;
        self.cursors = Cursors::default();
    }
}

/// The limit on instant disk and state operations that follow from one event.
const AT_ONCE: usize = 10_000;

/// The execution of one event at a host.
struct Turn<'a> {
    config: &'a Config,
    outcome: Outcome,
}

impl Turn<'_> {
    fn happen(&mut self, sim_event: HostEvent) {
        let host = &mut self.outcome.host;
        match sim_event {
            HostEvent::Start => self.start(),
            HostEvent::Crash { log, ballots } => {
                host.die(self.config);
                host.model_disk.crash(log, ballots);
            }
            HostEvent::Wipe => {
                host.die(self.config);
                host.model_disk = ModelDisk::new(self.config.group);
                host.disks += 1;
                host.boots = 0;
            }
            HostEvent::Up(other) => self.link_up(other),
            HostEvent::Down(other) => {
                if let Some(link) = host.link_to(other) {
                    host.links.remove(&link);
                    self.give(Input::LinkDown { link, code: None });
                }
            }
            HostEvent::Frame { from, lane, frame } => {
                if let Some(link) = host.link_to(from) {
                    let bytes = frame;
                    self.give(Input::Frame { link, lane, bytes });
                }
            }
            HostEvent::Finish(place) => self.finish(place),
            HostEvent::Work => self.work(),
            HostEvent::Wake => {
                if let Some(due) = host.deadline() {
                    host.now = host.now.max(due);
                    self.give(Input::Wake);
                }
            }
            HostEvent::Pass(time) => host.now = host.now.after(time),
            HostEvent::Write(value) => {
                let command = Command::anonymous(machine::insert(&[value], &[value]));
                self.ask(value, |deadline| ClientOp::Write { command, deadline });
            }
            HostEvent::Register => self.ask(0, |deadline| ClientOp::Register { deadline }),
            HostEvent::Leave => self.ask(0, |deadline| ClientOp::Leave {
                dissolve: false,
                deadline,
            }),
        }
        for _ in 0..AT_ONCE {
            let host = &self.outcome.host;
            if host.peer.is_none() || self.outcome.found.is_some() {
                return;
            }
            let places = [Place::Ballot, Place::Log];
            let place = places
                .into_iter()
                .find(|place| self.config.instant_disk && host.model_disk.under_way(*place) > 0);
            if let Some(place) = place {
                self.finish(place);
            } else if self.config.instant_state && !host.asked.is_empty() {
                self.work();
            } else {
                return;
            }
        }
    }

    fn start(&mut self) {
        let Config { key, profile, .. } = self.config;
        let host = &mut self.outcome.host;
        host.boots += 1;
        let member = host.member();
        let (first, again) = self.config.forms[host.number];
        let form = if host.disks == 1 && host.boots == 1 {
            first
        } else {
            again
        };
        let known = host.boots > 1;
        let mut lineage = Lineage::unborn();
        // Confirm every boot. No directory is copied here, so confirmations would only add states.
        for boot in 0..host.boots {
            lineage.boot(boot);
            lineage.take();
        }
        let config = PeerConfig {
            peer: member.peer,
            network: NetworkId::from_name("explored"),
            seed: (member.incarnation.0 * 0x100 + host.boots) ^ self.config.salt,
            planted: self.config.planted,
        };
        let recovered = Recovered {
            incarnation: member.incarnation,
            lineage,
            restarted: known,
            remembered: host.model_disk.remembered().to_vec(),
            succeeds: false,
            groups: known
                .then(|| host.model_disk.kept().clone())
                .into_iter()
                .collect(),
        };
        host.peer = Some(Peer::new(config, recovered).without_link_reports());
        self.give(Input::Open(Box::new(OpenGroup {
            key: key.clone(),
            machine: MACHINE.to_owned(),
            versions: Versions::ONLY_THE_FIRST,
            form,
            profile: profile.clone(),
        })));
        let Config { founder, group, .. } = self.config;
        if *founder == Some(self.outcome.host.number) {
            self.give(Input::Founder(*group));
        }
    }

    fn link_up(&mut self, other: usize) {
        let host = &mut self.outcome.host;
        let link = LinkId(host.next_link);
        host.next_link += 1;
        host.links.insert(link, other);
        let mut exporter = [0; 32];
        exporter[host.number.min(other)] = 1;
        exporter[16 + host.number.max(other)] = 1;
        let dialed = host.number < other;
        self.give(Input::LinkUp {
            link,
            peer: Config::peer(other),
            dialed,
            invited: true,
            exporter,
        });
    }

    fn finish(&mut self, place: Place) {
        if let Some(id) = self.outcome.host.model_disk.finish(place) {
            self.give(Input::Disk { id, result: Ok(()) });
        }
    }

    fn work(&mut self) {
        let host = &mut self.outcome.host;
        let Some(op) = host.asked.pop_front() else {
            return;
        };
        host.kept.note(&op);
        if let Some(done) = host.kept.replica.execute(op) {
            let group = self.config.group;
            self.give(Input::State { group, done });
        }
    }

    fn ask(&mut self, number: u8, op: impl FnOnce(Time) -> ClientOp) {
        let deadline = self.outcome.host.now.after(Duration::from_secs(3_600));
        self.give(Input::Client {
            group: self.config.group,
            request: RequestId(u64::from(number)),
            op: op(deadline),
        });
    }

    /// Gives the peer an input, lets it settle, and executes its effects.
    fn give(&mut self, input: Input) {
        let mut output = PeerOutput::default();
        let host = &mut self.outcome.host;
        let now = Now {
            time: host.now,
            wall: Wall(host.now.0 / 1_000_000),
        };
        if let Some(peer) = &mut host.peer {
            peer.handle(now, input, &mut output);
            peer.handle(now, PeerInput::Settle, &mut output);
        }
        let durable = DurableLog::of(self.outcome.host.model_disk.kept());
        for effect in output.effects {
            self.carry_out(effect, &durable);
        }
        let looked = self.look();
        self.note(looked);
    }

    fn note(&mut self, result: Result<(), Found>) {
        if let (Err(found), None) = (result, &self.outcome.found) {
            self.outcome.found = Some(found);
        }
    }

    fn carry_out(&mut self, effect: Effect, durable: &DurableLog) {
        let host = &mut self.outcome.host;
        match effect {
            Effect::Send { link, lane, frame } => {
                let Some(to) = host.links.get(&link).copied() else {
                    return;
                };
                let from = host.member();
                if lane == Lane::Control {
                    let judged = judge(from, to, &frame, durable);
                    self.note(judged);
                }
                self.outcome.sent.push(OutgoingFrame { to, lane, frame });
            }
            Effect::Disk(op) => {
                let judged = dissolved::judge_founding(host.member(), &op.write, Some(durable));
                host.model_disk.submit(op);
                self.note(judged);
            }
            Effect::Remember(boots) => host.model_disk.remember(boots),
            Effect::EndIncarnation => {
                let detail = "nothing was copied, and an incarnation is told to end".to_owned();
                self.note(Err(Found::new("boots-follow", detail)));
            }
            Effect::State { op, .. } => host.asked.push_back(op),
            Effect::Mark(mark) => self.outcome.marks.push(mark),
            Effect::Close { code, .. } => {
                let detail = format!("a link between correct peers is closed: {}", code.reason());
                self.note(Err(Found::new("links-stay", detail)));
            }
            Effect::Event(quorate_core::Event::Group { event, .. }) => self.hear(&event),
            Effect::Reply { request, reply } => self.answer(request, &reply),
            Effect::Event(_) | Effect::Dial(_) | Effect::Authenticated(_) => {}
        }
    }

    fn answer(&mut self, request: RequestId, reply: &Reply) {
        let stands = match *reply {
            // The reply belongs to the history that the host was in before its last input.
            Reply::Committed { cursor, .. } => {
                self.outcome.host.genesis.map(|genesis| (genesis, cursor))
            }
            Reply::Superseded => None,
            _ => return,
        };
        let value = u8::try_from(request.0).unwrap_or(u8::MAX);
        self.outcome.told.push(WriteReply { value, stands });
    }

    fn hear(&mut self, event: &GroupEvent) {
        let invariant = match event {
            GroupEvent::Restored { .. } => {
                self.outcome.marks.push("explorer.restored");
                return;
            }
            GroupEvent::CommittedTruncationRefused { .. } => "committed-immutable",
            GroupEvent::Diverged { .. } | GroupEvent::InDoubt { .. } => "state-machine",
            GroupEvent::Poisoned { .. } => "not-poisoned",
            _ => return,
        };
        self.note(Err(Found::new(invariant, event.text())));
    }

    /// Runs the simulator's single-peer checks.
    fn look(&mut self) -> Result<(), Found> {
        let host = &mut self.outcome.host;
        let Some(view) = host
            .peer
            .as_ref()
            .and_then(|peer| peer.view(self.config.group))
        else {
            return Ok(());
        };
        bounds::judge(&view, 0)?;
        let buried = |(one, _): &(GenesisId, GenesisId)| view.genesis == Some(*one);
        if host.model_disk.kept().tombstones.iter().any(buried) {
            let detail = text!("{} is in the dissolved {}", view.me, view.genesis);
            return Err(Found::new("buried-for-good", detail));
        }
        if host.genesis != view.genesis {
            host.genesis = view.genesis;
            host.cursors = Cursors::default();
        }
        if view.genesis.is_some() {
            host.cursors.observe(&view)?;
        }
        Ok(())
    }
}

fn judge(from: Member, to: usize, frame: &Bytes, durable: &DurableLog) -> Result<(), Found> {
    let to = Config::peer(to);
    match wire::decode_control(frame) {
        Ok(messages) => messages.iter().try_for_each(|message| {
            dissolved::judge_promise(from, message, Some(durable))?;
            promises::judge(from, to, message, Some(durable))
        }),
        Err(error) => {
            let detail = text!("{} sends a malformed frame to {}: {error}", from, to);
            Err(Found::new("frames-are-readable", detail))
        }
    }
}
