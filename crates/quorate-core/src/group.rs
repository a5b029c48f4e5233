//! One Raft group on one peer: bootstrap, consensus, the state machine and state sync.
//!
//! This module only routes. It passes each input to the component that owns it, and then checks
//! once for consequences: committed entries to apply, a catch-up to start, or an announcement to
//! send.
//!
//! | Module | Subject |
//! |---|---|
//! | [`dispatch`] | routing of received messages |
//! | [`crate::raft`] | RequestVote, AppendEntries, commit and log compaction |
//! | [`bootstrap`] | creating or joining the group, and split brain |
//! | [`applier`], [`state`] | applying committed entries, and state machine failures |
//! | [`catch_up`], [`state_sync`] | snapshot transfer, which replaces the InstallSnapshot RPC |
//! | [`checkpoints`], [`compaction`] | local snapshots, which allow log compaction |
//! | [`divergence`], [`digest_comparison`] | comparison of state digests |
//! | [`members`] | names, and operator membership requests |
//! | [`quiescence`] | the timers that idle groups share |
//! | [`presence`], [`view`] | reachable peers, and the read-only status |

pub(crate) mod applier;
pub(crate) mod bootstrap;
pub(crate) mod catch_up;
pub(crate) mod checkpoints;
pub(crate) mod compaction;
mod digest_comparison;
mod dispatch;
pub(crate) mod divergence;
mod members;
pub(crate) mod presence;
pub(crate) mod quiescence;
pub(crate) mod state;
pub(crate) mod state_sync;
pub(crate) mod view;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use self::{
    applier::Applier,
    bootstrap::{
        formation::{Formation, LogStatus, Step},
        pending::PendingRequests,
        split_brain::SplitBrainResolver,
    },
    checkpoints::Checkpoints,
    state_sync::StateSync,
};
use crate::{
    canary::{Canary, Planted},
    client::{ClientOp, Reply, RequestId},
    configuration::Configuration,
    cursor::{Cursor, Index},
    disk_op::{DiskError, DiskId, HardState, RecoveredGroup},
    entry::{Body, Entry, Genesis},
    event::{GroupEvent, Role},
    fate::HistoryStatus,
    id::{GenesisId, GroupId, Member, PeerId},
    input::OpenGroup,
    outbox::Outbox,
    profile::GroupProfile,
    raft::{Raft, RaftStart, membership::directory::Directory},
    random::{Purpose, Random},
    state_op::StateOp,
    time::{Now, Time},
    wire::{GroupAnnouncement, Proposal, Slot},
};

/// One group.
#[derive(Clone, Hash, Debug)]
pub(crate) struct Group {
    me: Member,
    profile: GroupProfile,
    seed: u64,
    planted: Planted,
    random: Random,
    /// The hard state in a history that was dropped, should this peer come back to it.
    given_up: HardState,
    formation: Formation,
    pub(crate) genesis: Option<GenesisId>,
    pub(crate) raft: Option<Raft>,
    /// Other histories of the group, and those that are no more.
    split_brain: SplitBrainResolver,
    /// What has become of the history here, as its state says.
    history_status: HistoryStatus,
    /// After which entry the machine failed last, in this history.
    state_lost: Option<Cursor>,
    /// Whether the state answers for the history here: before, its answers are for another one.
    begun: bool,
    applier: Applier,
    state_sync: StateSync,
    checkpoints: Checkpoints,
    /// The free bytes on the volume, if the driver reports them.
    pub(crate) free_space: Option<u64>,
    /// When markers in the log were appended here, by index.
    markers: BTreeMap<Index, Time>,
    /// Who has proven the group's key, and is reachable.
    peers: Vec<Member>,
    told: Option<GroupAnnouncement>,
    /// When the group is asked next to let this peer in, or out.
    ask_at: Time,
    /// Whether no connected peer had a history when this peer last tried to join.
    found_nobody: bool,
    /// Whether this incarnation has asked to join, or may have done so before a restart.
    pub(crate) has_asked: bool,
    /// How often it was asked, through somebody who does not lead, to let this peer go.
    asked: usize,
    pending_requests: PendingRequests,
    /// Since when each peer has a link, or has none any more.
    links: BTreeMap<PeerId, Time>,
    /// Those of them that may learn here, and not vote.
    untrusted: BTreeSet<PeerId>,
    /// The round-trip times of linked peers that are not negligible.
    round_trips: BTreeMap<PeerId, Duration>,
    directory: Directory,
    /// Whether the first election of a new history starts at a term that depends on its id.
    has_distinct_terms: bool,
    /// Whether this peer has left before there was a history to leave.
    left: bool,
    /// The group's number in the link heartbeats that this peer sends.
    pub(crate) slot: Slot,
    /// When its peer knows it to be due.
    pub(crate) due: Time,
    /// Whether its peer knows that it is to settle.
    pub(crate) touched: bool,
    /// The configuration that was looked through for members whose boots are to be remembered.
    seen: Option<Index>,
}

/// What a group inherits from the peer that opens it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Owner {
    pub(crate) me: Member,
    /// The seed of the peer's random numbers.
    pub(crate) seed: u64,
    pub(crate) planted: Planted,
    pub(crate) has_distinct_terms: bool,
}

impl Group {
    /// Opens a group with what the durable log held of it.
    pub(crate) fn open(
        open: &OpenGroup,
        id: GroupId,
        owner: Owner,
        recovered: Option<RecoveredGroup>,
        now: Time,
        out: &mut Outbox,
    ) -> Self {
        let Owner {
            me,
            seed,
            planted,
            has_distinct_terms,
        } = owner;
        let refused = recovered
            .iter()
            .flat_map(|group| group.refused.iter().copied());
        let tombstones = recovered
            .iter()
            .flat_map(|group| group.tombstones.iter().copied())
            .filter(|_| !planted.has(Canary::TombstoneForgotten));
        let split_brain = SplitBrainResolver::new(tombstones);
        // Each group of a peer has a stream of its own.
        let seed = seed ^ u64::from_le_bytes(id.0[..8].try_into().expect("eight bytes"));
        let mut group = Self {
            me,
            profile: open.profile.clone(),
            seed,
            planted,
            random: Random::new(seed, me.peer),
            formation: Formation::new(id, me, open.form, planted, refused),
            given_up: HardState::default(),
            genesis: None,
            raft: None,
            split_brain,
            history_status: HistoryStatus::Empty,
            begun: false,
            state_lost: None,
            applier: Applier::new(open.versions, planted),
            state_sync: StateSync::new(&open.profile),
            checkpoints: Checkpoints::default(),
            free_space: None,
            markers: BTreeMap::new(),
            peers: Vec::new(),
            told: None,
            ask_at: Time(0),
            found_nobody: false,
            has_asked: false,
            asked: 0,
            pending_requests: PendingRequests::default(),
            links: BTreeMap::new(),
            untrusted: BTreeSet::new(),
            round_trips: BTreeMap::new(),
            directory: Directory::default(),
            has_distinct_terms,
            left: false,
            slot: 0,
            due: Time::NEVER,
            touched: false,
            seen: None,
        };
        if group.split_brain.has_tombstone() {
            group.formation.retire();
        }
        if let Some(recovered) = recovered {
            group.recover(recovered, now, out);
        }
        group
    }

    fn recover(&mut self, recovered: RecoveredGroup, now: Time, out: &mut Outbox) {
        let Some(genesis) = recovered.genesis else {
            self.given_up = recovered.ballot;
            return;
        };
        // A log that damage cut back to its genesis may have held much more.
        let bare = recovered.founding.filter(|_| recovered.floor.is_none());
        if let Some(founding) = bare {
            self.formation.resume(founding);
        }
        self.start(now, genesis, out, |start| RaftStart {
            hard_state: recovered.ballot,
            base: recovered.base,
            configuration: recovered.configuration,
            entries: recovered.entries,
            vote_floor: recovered.floor,
            ..start
        });
        self.state_sync
            .started_at(self.raft.as_ref().map_or(Index(0), Raft::commit));
    }

    /// Starts the consensus of a history.
    fn start(
        &mut self,
        now: Time,
        genesis: GenesisId,
        out: &mut Outbox,
        with: impl FnOnce(RaftStart) -> RaftStart,
    ) {
        // Numbers of forwards and questions begin by chance. In a history that is entered once more
        // the old ones would be taken for copies, and answered as those were.
        let seed = self.seed.rotate_left(17) ^ self.random.draw(Purpose::Run);
        let start = RaftStart {
            me: self.me,
            planted: self.planted,
            genesis,
            profile: self.profile.clone(),
            versions: self.applier.versions(),
            random: Random::new(seed, self.me.peer),
            hard_state: HardState::default(),
            base: Cursor::ZERO,
            configuration: Configuration::default(),
            entries: Vec::new(),
            vote_floor: None,
        };
        self.genesis = Some(genesis);
        let mut raft = Raft::new(with(start), now);
        raft.is_among(&self.peers, &self.untrusted);
        raft.set_round_trips(&self.round_trips);
        raft.set_directory(&self.directory);
        raft.has_distinct_terms = self.has_distinct_terms;
        self.raft = Some(raft);
        self.forget_history();
        out.state.push(StateOp::Begin { genesis });
        out.event(GroupEvent::Formed { genesis });
    }

    /// Starts the consensus of a genesis that is durable here.
    fn start_genesis(&mut self, now: Time, genesis: &Genesis, first: bool, out: &mut Outbox) {
        let entry = Entry {
            term: Genesis::CURSOR.term,
            body: Body::Configuration(Box::new(genesis.configuration())),
        };
        let me = self.me;
        let mut hard_state = HardState {
            term: Genesis::CURSOR.term,
            voted_for: genesis.voters.first().copied(),
        };
        if self.given_up.term > hard_state.term {
            // Ballots never go back, whatever they were for: a history that was given up may still
            // turn out to be established, and a vote in it be asked for once more.
            hard_state = self.given_up;
        }
        self.start(now, genesis.id(), out, |start| RaftStart {
            hard_state,
            entries: vec![entry],
            ..start
        });
        if let Some(raft) = self.raft.as_mut().filter(|_| first) {
            // The proposer's log is ready first: it campaigns as soon as others may hold it too.
            let soon = if genesis.voters == [me] {
                Duration::ZERO
            } else {
                self.profile.heartbeat
            };
            raft.campaign_at(now.after(soon));
        }
    }

    /// Takes the completion of a disk operation.
    pub(crate) fn on_disk(
        &mut self,
        now: Now,
        id: DiskId,
        result: Result<(), DiskError>,
        out: &mut Outbox,
    ) {
        if result.is_ok()
            && let Some(step) = self.formation.on_disk(id, out)
        {
            self.take_step(now.time, step, out);
        }
        if result.is_ok() {
            self.on_tombstone_durable(id, out);
        }
        if let Some(raft) = &mut self.raft {
            raft.on_disk(now.time, id, result.is_err(), out);
            // The log is dropped in slices, and an idle follower has no tick for the next one.
            if raft.log().base().index < self.checkpoints.compaction.target {
                self.compact_log(out);
            }
        }
        self.follow_up(now, out);
    }

    /// Takes note of whether there is space for what is to be written.
    pub(crate) fn on_space(&mut self, now: Now, enough: bool, out: &mut Outbox) {
        if let Some(raft) = &mut self.raft {
            raft.on_space(now.time, enough, out);
        }
        self.follow_up(now, out);
    }

    fn take_step(&mut self, now: Time, step: Step, out: &mut Outbox) {
        match step {
            Step::Start { genesis, first } => self.start_genesis(now, &genesis, first, out),
            Step::Drop(genesis) => {
                if self.genesis == Some(genesis) {
                    out.belongs_to(genesis);
                    self.genesis = None;
                    if let Some(mut raft) = self.raft.take() {
                        self.given_up = raft.hard_state();
                        raft.disband(out);
                    }
                    self.forget_history();
                }
            }
        }
    }

    /// Takes the news that this peer, and no other of the machine, may found the group.
    pub(crate) fn on_bootstrap_lock(&mut self, now: Now, out: &mut Outbox) {
        self.formation.on_bootstrap_lock();
        self.follow_up(now, out);
    }

    /// Tells whether this peer waits until it may found the group unasked.
    pub(crate) fn looks_around(&self) -> bool {
        self.raft.is_none() && self.formation.looks_around()
    }

    /// Takes note of whether a peer with a known address has neither answered nor failed to.
    pub(crate) fn note_unanswered(&mut self, unanswered: bool) {
        self.formation.note_unanswered(unanswered);
    }

    /// Takes a request of a client.
    pub(crate) fn on_client(&mut self, request: RequestId, op: ClientOp, out: &mut Outbox) {
        // Until its history has begun, the state may still be that of the one before.
        let applied = self.begun.then_some(self.applier.applied);
        match (&mut self.raft, op) {
            (Some(raft), ClientOp::Write { command, deadline }) => {
                raft.submit(request, Proposal::Command(command), deadline, out);
            }
            (Some(raft), ClientOp::Register { deadline }) => {
                raft.submit(request, Proposal::Register, deadline, out);
            }
            (
                Some(raft),
                ClientOp::Read {
                    freshness,
                    deadline,
                },
            ) => {
                raft.read(request, freshness, deadline, applied, out);
            }
            (Some(raft), ClientOp::Transfer { to, deadline }) => {
                raft.transfer(request, to, deadline, out);
            }
            (Some(raft), ClientOp::Leave { dissolve, deadline }) => {
                raft.leave(request, dissolve, deadline, out);
            }
            (None, ClientOp::Leave { .. }) if self.formation.is_unbound() && !self.has_asked => {
                // There is no seat to give up and will be none. Whoever may have one, or has asked
                // for one, waits until it knows of it and then gives it up.
                self.left = true;
                self.formation.retire();
                out.reply(request, Reply::Done);
                out.event(GroupEvent::Left);
            }
            (Some(_), ClientOp::Checkpoint { deadline }) => {
                self.ask_for_checkpoint(request, deadline, out);
            }
            (None, op) => self.pending_requests.push(request, op, out),
        }
    }

    /// Does what is due.
    pub(crate) fn tick(&mut self, now: Now, out: &mut Outbox) {
        let log = LogStatus {
            bare: self.is_bare(),
            voted: self.has_voted(),
        };
        let step = self
            .formation
            .tick(now.time, self.genesis, log, &mut self.random, out);
        if let Some(step) = step {
            self.take_step(now.time, step, out);
        }
        if let Some(raft) = &mut self.raft {
            raft.tick(now.time, out);
        }
        self.pending_requests.expire(now.time, out);
        self.tick_sync(now, out);
        self.tick_comparison(now, out);
        self.tick_checkpoints(now.time, out);
        self.tick_compaction(now.time, out);
        // What was needed when the last entry was applied may be so no more: a follower has it
        // now, or a snapshot has just expired.
        self.compact_log(out);
        self.tick_split_brain(now.time, out);
        self.ask_the_group(now.time, out);
        self.follow_up(now, out);
    }

    /// Sends what the inputs since the last call have in common.
    pub(crate) fn settle(&mut self, now: Now, out: &mut Outbox) {
        self.throttle_appends();
        if let Some(raft) = &mut self.raft {
            let peers = &self.peers;
            raft.settle(now, |member| peers.contains(&member), out);
            if self.begun {
                raft.answer_reads(self.applier.applied, out);
            }
        }
        self.plan_compaction(now.time, out);
        self.maybe_checkpoint(now, out);
        // A follower is throttled by the checkpoint that may have just begun.
        self.throttle_appends();
        self.announce(out);
    }

    /// Returns when [`Group::tick`] is due.
    pub(crate) fn deadline(&self) -> Time {
        let raft = self.raft.as_ref().map_or(Time::NEVER, Raft::deadline);
        let leads = self.raft.as_ref().is_some_and(Raft::is_leader);
        let ask = if self.wants_in() || self.wants_out() {
            self.ask_at
        } else {
            Time::NEVER
        };
        raft.min(ask)
            .min(self.formation.deadline())
            .min(self.state_sync.deadline(leads))
            .min(self.state_sync.comparison.due.unwrap_or(Time::NEVER))
            .min(self.pending_requests.deadline())
            .min(self.checkpoint_deadline())
            .min(self.split_brain.deadline())
    }

    /// Looks once at what follows from an input.
    pub(crate) fn follow_up(&mut self, now: Now, out: &mut Outbox) {
        if self.raft.is_some() && !self.pending_requests.is_empty() {
            for (request, op) in self.pending_requests.take() {
                self.on_client(request, op, out);
            }
        }
        if !out.markers.is_empty() {
            let markers = out.markers.drain(..).map(|index| (index, now.time));
            self.markers.extend(markers);
        }
        let bare = self.is_bare();
        let followed = !bare && !self.planted.has(Canary::FollowedGenesisDropped);
        if followed && self.raft.is_some() {
            self.formation.established();
        }
        if self.raft.is_none() || bare {
            let log = LogStatus {
                bare,
                voted: self.has_voted(),
            };
            let step = self
                .formation
                .tick(now.time, self.genesis, log, &mut self.random, out);
            if let Some(step) = step {
                self.take_step(now.time, step, out);
            }
        }
        if self.is_poisoned() {
            self.state_sync.divergence.ask_at = None;
            self.state_sync.comparison.due = None;
            return;
        }
        self.judge_digests(now.time, out);
        self.follow_sync(now, out);
        self.feed_state(now, out);
        self.plan_comparison(now.time);
    }

    /// Tells whether the log holds nothing but a genesis.
    fn is_bare(&self) -> bool {
        self.raft.as_ref().is_some_and(|raft| {
            raft.log().base() == Cursor::ZERO && raft.log().last().index <= Genesis::CURSOR.index
        })
    }

    /// Tells whether a vote was given, or may have been, after that which founders begin with.
    fn has_voted(&self) -> bool {
        let raft = self.raft.as_ref();
        raft.is_some_and(|raft| raft.hard_state().term > Genesis::CURSOR.term)
    }

    /// Answers everybody who waits: this peer takes no part any more.
    pub(crate) fn close(&mut self, out: &mut Outbox) {
        self.pending_requests.close(out);
        self.checkpoints.close(out);
        if let Some(raft) = &mut self.raft {
            raft.close(out);
        }
    }

    /// Returns what this peer is in the group.
    pub(crate) fn role(&self) -> Role {
        self.raft.as_ref().map_or(Role::Follower, Raft::role)
    }
}

impl Group {
    /// Tells whether the members have changed since this was last asked.
    pub(crate) fn has_new_members(&mut self) -> bool {
        let seen = self.raft.as_ref().map(|raft| raft.configuration().0);
        let news = seen.is_some() && seen != self.seen;
        if news {
            self.seen = seen;
        }
        news
    }
}
