//! One Raft group on one peer: bootstrap, consensus, the state machine and state sync.
//!
//! This module starts and ends a history's Raft instance, and passes each input to the part that
//! owns it. It then checks once for consequences: committed entries to apply, a catch-up to start,
//! or an announcement to send.
//!
//! | Module | Subject |
//! |---|---|
//! | [`dispatch`] | routing of received messages |
//! | [`crate::raft`] | RequestVote, AppendEntries, commit and log compaction |
//! | [`bootstrap`] | creating or joining the group, and split brain |
//! | [`history`] | the current history, and how far the state has followed it |
//! | [`applier`], [`state`] | applying committed entries, and state machine failures |
//! | [`catch_up`], [`state_sync`] | snapshot transfer, which replaces the InstallSnapshot RPC |
//! | [`replay`] | the transfer of missed entries from any member |
//! | [`checkpoints`], [`compaction`] | local snapshots, which allow log compaction |
//! | [`memory`] | eviction of entries, and shortages of memory |
//! | [`divergence`], [`digest_comparison`] | comparison of state digests |
//! | [`members`] | names, and operator membership requests |
//! | [`newest_voters`] | the voters for which a peer with an outdated log waits |
//! | [`clocks`] | readings of the voters' wall clocks |
//! | [`links`] | the peers to which the group needs links |
//! | [`tunnel`] | the path to the leader through a voter |
//! | [`quiescence`] | the timers that idle groups share |
//! | [`presence`], [`view`] | reachable peers, and the read-only status |

pub(crate) mod applier;
pub(crate) mod bootstrap;
pub(crate) mod catch_up;
pub(crate) mod checkpoints;
pub(crate) mod clocks;
pub(crate) mod compaction;
mod digest_comparison;
mod dispatch;
pub(crate) mod divergence;
mod history;
pub(crate) mod links;
mod members;
mod memory;
mod newest_voters;
pub(crate) mod presence;
pub(crate) mod program;
pub(crate) mod quiescence;
mod replay;
pub(crate) mod snapshot_sharing;
pub(crate) mod state;
pub(crate) mod state_sync;
pub(crate) mod tunnel;
pub(crate) mod view;

use std::time::Duration;

use self::{
    applier::Applier,
    bootstrap::{
        announcement::Announcer,
        formation::{Formation, LogStatus, Step},
        join::Joining,
        pending::PendingRequests,
        split_brain::SplitBrainResolver,
    },
    checkpoints::Checkpoints,
    history::History,
    links::LinkNeeds,
    presence::Presence,
    state_sync::StateSync,
    tunnel::Tunnels,
};
use crate::{
    canary::{Canary, Planted},
    client::{ClientOp, Reply, RequestId},
    configuration::Configuration,
    cursor::{Cursor, Index},
    disk_op::{DiskError, DiskId, HardState, RecoveredGroup},
    entry::{Body, Entry, Genesis},
    event::{GroupEvent, Role},
    id::{GenesisId, GroupId, Member},
    input::OpenGroup,
    invariant::{BrokenInvariant, in_part},
    memory::MemoryPolicy,
    outbox::Outbox,
    profile::GroupProfile,
    raft::{Raft, RaftStart, membership::directory::Directory},
    random::{Purpose, Random},
    state_op::StateOp,
    time::{Now, Time},
    wire::{LastVoters, Proposal, Slot},
};

/// One group.
///
/// The fields of `history`, `presence`, `joining` and `announcer` are private to the modules of
/// their types, like those of the parts of [`Raft`].
#[derive(Clone, Hash, Debug)]
pub(crate) struct Group {
    // These never change.
    me: Member,
    profile: GroupProfile,
    seed: u64,
    planted: Planted,
    memory: MemoryPolicy,
    /// Whether the first election of a new history starts at a term that depends on its id.
    has_distinct_terms: bool,

    // The way into a history, and out of it.
    random: Random,
    formation: Formation,
    joining: Joining,
    announcer: Announcer,
    pending_requests: PendingRequests,
    /// Tracks the group's other histories, including the dissolved ones.
    split_brain: SplitBrainResolver,

    // The current history.
    history: History,
    pub(crate) raft: Option<Raft>,
    applier: Applier,
    state_sync: StateSync,
    checkpoints: Checkpoints,

    // The other peers.
    presence: Presence,
    directory: Directory,
    /// The voters of the most recent log that other peers have told of.
    heard_voters: Option<LastVoters>,
    link_needs: LinkNeeds,
    pub(crate) tunnels: Tunnels,

    // The owning peer's records.
    /// The free bytes on the volume, if the driver reports them.
    pub(crate) free_space: Option<u64>,
    /// The group's number in the link heartbeats that this peer sends.
    pub(crate) slot: Slot,
    /// The deadline that the owning peer has recorded for this group.
    pub(crate) due: Time,
    /// Whether the owning peer has queued this group for the next `settle`.
    pub(crate) touched: bool,
    /// The index of the last configuration that was scanned for members whose boots must be stored.
    seen: Option<Index>,
}

/// The values that a group inherits from the peer that opens it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Owner {
    pub(crate) me: Member,
    /// The seed of the peer's random numbers.
    pub(crate) seed: u64,
    pub(crate) planted: Planted,
    pub(crate) has_distinct_terms: bool,
    pub(crate) memory: MemoryPolicy,
    /// Whether this incarnation has run before.
    pub(crate) has_restarted: bool,
}

impl Group {
    /// Opens a group, with the state recovered from the WAL if there is any.
    pub(crate) fn open(
        open: &OpenGroup,
        id: GroupId,
        owner: Owner,
        recovered: Option<RecoveredGroup>,
        now: Time,
        out: &mut Outbox,
    ) -> Self {
        let Owner {
            me, seed, planted, ..
        } = owner;
        let refused = recovered
            .iter()
            .flat_map(|group| group.refused.iter().copied());
        let tombstones = recovered
            .iter()
            .flat_map(|group| group.tombstones.iter().copied())
            .filter(|_| !planted.has(Canary::TombstoneForgotten));
        let split_brain = SplitBrainResolver::new(tombstones);
        // Each group of a peer has its own random stream.
        let seed = seed ^ u64::from_le_bytes(id.0[..8].try_into().expect("eight bytes"));
        let mut group = Self {
            me,
            profile: open.profile.clone(),
            seed,
            planted,
            random: Random::new(seed, me.peer),
            formation: Formation::new(id, me, open.form, planted, refused),
            history: History::default(),
            raft: None,
            split_brain,
            applier: Applier::new(open.versions, planted),
            state_sync: StateSync::new(&open.profile),
            checkpoints: Checkpoints::default(),
            memory: owner.memory,
            free_space: None,
            presence: Presence::default(),
            announcer: Announcer::default(),
            joining: Joining::new(owner.has_restarted),
            pending_requests: PendingRequests::default(),
            directory: Directory::for_bootstrap(open.form),
            heard_voters: None,
            link_needs: LinkNeeds::default(),
            tunnels: Tunnels::default(),
            has_distinct_terms: owner.has_distinct_terms,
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
            self.history.keep_hard_state(recovered.ballot);
            return;
        };
        // A log that corruption truncated to its genesis may have held more entries, so it does not
        // resume the bootstrap.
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

    /// Starts Raft for a history.
    fn start(
        &mut self,
        now: Time,
        genesis: GenesisId,
        out: &mut Outbox,
        with: impl FnOnce(RaftStart) -> RaftStart,
    ) {
        // The ids of forwarded writes and of reads start at random values. Each start needs a new
        // seed: if a peer re-entered a history with its old ids, its requests would be taken for
        // duplicates and get the old replies.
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
            has_distinct_terms: self.has_distinct_terms,
        };
        self.history.enter(genesis);
        let mut raft = Raft::new(with(start), now);
        raft.set_links(self.presence.linked(), self.presence.untrusted());
        raft.set_round_trips(self.presence.round_trips());
        raft.set_directory(&self.directory);
        self.raft = Some(raft);
        self.forget_history();
        out.state.push(StateOp::Begin { genesis });
        out.event(GroupEvent::Formed { genesis });
    }

    /// Starts Raft from a genesis that is durable on this peer.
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
        if self.history.dropped_hard_state().term > hard_state.term {
            // The hard state must never move backwards. A dropped history may still turn out to be
            // established, and this peer may be asked to vote in it again.
            hard_state = self.history.dropped_hard_state();
        }
        self.start(now, genesis.id(), out, |start| RaftStart {
            hard_state,
            entries: vec![entry],
            ..start
        });
        if let Some(raft) = self.raft.as_mut().filter(|_| first) {
            // The proposer's log is ready first, so it campaigns as soon as the other voters may
            // have the genesis too.
            let soon = if genesis.voters == [me] {
                Duration::ZERO
            } else {
                self.profile.heartbeat
            };
            raft.campaign_at(now.after(soon));
        }
    }

    /// Handles the completion of a disk operation.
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
            let is_idle = raft.log().last() == self.applier.applied;
            if is_idle || raft.stored_base().index < self.checkpoints.compaction.target {
                self.compact_log(out);
            }
        }
        self.follow_up(now, out);
    }

    /// Keeps up to `max_bytes` of the entries after `after` from compaction.
    pub(crate) fn hold_log(&mut self, after: Index, max_bytes: u64, out: &mut Outbox) {
        if let Some(raft) = &mut self.raft {
            raft.hold_log((max_bytes > 0).then_some((after, max_bytes)));
        }
        self.compact_log(out);
    }

    /// Records whether the disk has space for pending writes.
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
                if self.history.genesis() == Some(genesis) {
                    out.belongs_to(genesis);
                    self.history.end();
                    if let Some(mut raft) = self.raft.take() {
                        self.history.keep_hard_state(raft.hard_state());
                        raft.disband(out);
                    }
                    self.forget_history();
                }
            }
        }
    }

    /// Records that this peer holds the bootstrap lock, so that no other peer on this machine may
    /// bootstrap the group.
    pub(crate) fn on_bootstrap_lock(&mut self, now: Now, out: &mut Outbox) {
        self.formation.on_bootstrap_lock();
        self.follow_up(now, out);
    }

    /// Returns true if this peer has no history or genesis yet, and may bootstrap the group
    /// automatically.
    pub(crate) fn looks_around(&self) -> bool {
        self.raft.is_none() && self.formation.looks_around()
    }

    /// Records whether a dial to a peer with a known address is still pending.
    pub(crate) fn note_unanswered(&mut self, unanswered: bool) {
        self.formation.note_unanswered(unanswered);
    }

    /// Handles a client request.
    pub(crate) fn on_client(
        &mut self,
        now: Time,
        request: RequestId,
        op: ClientOp,
        out: &mut Outbox,
    ) {
        // Until the current history has begun, the state may still belong to the previous one.
        let applied = self.history.has_begun().then_some(self.applier.applied);
        match (&mut self.raft, op) {
            (Some(raft), ClientOp::Write { .. })
                if raft.pending_bytes() as u64 >= self.memory.queued_bytes() =>
            {
                out.reply(request, Reply::Busy);
            }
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
            (None, ClientOp::Leave { .. })
                if self.formation.is_unbound() && !self.joining.may_be_member() =>
            {
                // This peer is not a member and will not become one. A peer that may be a member,
                // or has asked to join, instead waits for its history and then leaves through the
                // log.
                self.joining.leave();
                self.formation.retire();
                out.reply(request, Reply::Done);
                out.event(GroupEvent::Left);
            }
            (Some(_), ClientOp::Checkpoint { deadline }) => {
                self.ask_for_checkpoint(now, request, deadline, out);
            }
            (None, op) => self.pending_requests.push(request, op, out),
        }
    }

    /// Runs the bootstrap protocol.
    fn tick_formation(&mut self, now: Time, out: &mut Outbox) {
        let log = LogStatus {
            bare: self.is_bare(),
            voted: self.has_voted(),
        };
        let (formation, genesis) = (&mut self.formation, self.history.genesis());
        formation.note_linked(self.presence.linked().len());
        if let Some(step) = formation.tick(now, genesis, log, &mut self.random, out) {
            self.take_step(now, step, out);
        }
    }

    /// Runs the timers that are due.
    pub(crate) fn tick(&mut self, now: Now, out: &mut Outbox) {
        self.tick_formation(now.time, out);
        if let Some(raft) = &mut self.raft {
            raft.tick(now.time, out);
        }
        self.pending_requests.expire(now.time, out);
        self.expire_limits(now.time);
        self.tick_sync(now, out);
        self.follow_replays(now, out);
        self.tick_comparison(now, out);
        self.tick_checkpoints(now.time, out);
        self.tick_compaction(now.time, out);
        // Entries that had to be kept at the last apply may be removable now, because a follower
        // has received them or a snapshot has expired.
        self.compact_log(out);
        self.tick_split_brain(now.time, out);
        self.ask_the_group(now.time, out);
        self.follow_up(now, out);
    }

    /// Does the work that all inputs since the last call share, such as sending one batch of
    /// entries.
    pub(crate) fn settle(&mut self, now: Now, out: &mut Outbox) {
        self.throttle_appends();
        self.follow_replays(now, out);
        if let Some(raft) = &mut self.raft {
            let (peers, tunnels) = (self.presence.linked(), &self.tunnels);
            let is_reachable = |it| peers.contains(&it) || tunnels.via(it).is_some();
            raft.settle(now, is_reachable, out);
            if self.history.has_begun() {
                raft.answer_reads(self.applier.applied, out);
            }
        }
        self.evict_entries(now.time, out);
        self.plan_compaction(now.time, out);
        self.maybe_checkpoint(now, out);
        // A follower is throttled by the checkpoint that may have just begun.
        self.throttle_appends();
        self.announce(out);
        self.review_tunnels();
    }

    /// Returns when [`Group::tick`] or [`Group::review_needs`] is due.
    pub(crate) fn deadline(&self) -> Time {
        self.tick_deadline().min(self.link_needs.due)
    }

    /// Returns when [`Group::tick`] is due.
    pub(crate) fn tick_deadline(&self) -> Time {
        let raft = self.raft.as_ref().map_or(Time::NEVER, Raft::deadline);
        let leads = self.raft.as_ref().is_some_and(Raft::is_leader);
        raft.min(self.join_deadline())
            .min(self.presence.deadline())
            .min(self.formation.deadline())
            .min(self.state_sync.deadline(leads))
            .min(self.state_sync.replay_deadline())
            .min(self.state_sync.comparison.due.unwrap_or(Time::NEVER))
            .min(self.pending_requests.deadline())
            .min(self.checkpoint_deadline())
            .min(self.split_brain.deadline())
    }

    /// Acts on the consequences of an input: queued requests, bootstrap, divergence, catch-up and
    /// committed entries.
    pub(crate) fn follow_up(&mut self, now: Now, out: &mut Outbox) {
        if self.raft.is_some() && !self.pending_requests.is_empty() {
            for (request, op) in self.pending_requests.take() {
                self.on_client(now.time, request, op, out);
            }
        }
        if !out.markers.is_empty() {
            self.history.note_markers(now.time, out.markers.drain(..));
        }
        let bare = self.is_bare();
        let followed = !bare && !self.planted.has(Canary::FollowedGenesisDropped);
        if followed && self.raft.is_some() {
            self.formation.established();
        }
        if self.raft.is_none() || bare {
            self.tick_formation(now.time, out);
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

    /// Returns true if the log holds only the genesis.
    fn is_bare(&self) -> bool {
        self.raft.as_ref().is_some_and(|raft| {
            raft.log().base() == Cursor::ZERO && raft.log().last().index <= Genesis::CURSOR.index
        })
    }

    /// Returns true if this peer may have voted in a term after the genesis term.
    fn has_voted(&self) -> bool {
        let raft = self.raft.as_ref();
        raft.is_some_and(|raft| raft.hard_state().term > Genesis::CURSOR.term)
    }

    /// Fails all pending requests, because this peer no longer takes part in the group.
    pub(crate) fn close(&mut self, out: &mut Outbox) {
        self.pending_requests.close(out);
        self.checkpoints.close(out);
        if let Some(raft) = &mut self.raft {
            raft.close(out);
        }
    }

    pub(crate) fn role(&self) -> Role {
        self.raft.as_ref().map_or(Role::Follower, Raft::role)
    }

    pub(crate) fn check_invariants(&self) -> Result<(), BrokenInvariant> {
        if let Some(catch_up) = &self.state_sync.session {
            in_part("restore-state", catch_up.session.check_invariants())?;
        }
        let raft = self.raft.as_ref();
        in_part("history-state", self.history.check_invariants(raft))?;
        in_part("joining-state", self.joining.check_invariants(raft))?;
        in_part("presence-state", self.check_presence())?;
        raft.map_or(Ok(()), Raft::check_invariants)
    }

    pub(crate) fn genesis(&self) -> Option<GenesisId> {
        self.history.genesis()
    }

    /// Returns true if the configuration has changed since the last call.
    pub(crate) fn has_new_members(&mut self) -> bool {
        let seen = self.raft.as_ref().map(|raft| raft.configuration().0);
        let news = seen.is_some() && seen != self.seen;
        if news {
            self.seen = seen;
        }
        news
    }
}
