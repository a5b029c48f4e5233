//! Raft consensus for one group, as a pure state machine.
//!
//! The code follows the paper (Ongaro and Ousterhout, "In Search of an Understandable Consensus
//! Algorithm", extended version) and Ongaro's dissertation. Numbers are sections of the paper, and
//! D marks a section of the dissertation.
//!
//! | Module | Subject | Source |
//! |---|---|---|
//! | [`dispatch`] | routing of received messages | 5.1 |
//! | [`role`] | roles and their transitions | 5.1, figure 4 |
//! | [`hard_state`] | `currentTerm` and `votedFor` | figure 2 |
//! | [`election`] | RequestVote and pre-vote | 5.2, 5.4.1; D 9.6 |
//! | [`timeouts`] | adaptive election timeouts and backoff | 5.6 |
//! | [`log`] | the log and its durable index | 5.3; D 10.2.1 |
//! | [`replication::leader`] | the leader's state and periodic work | 5.3 |
//! | [`replication::append_entries`] | AppendEntries: the leader's side | 5.3 |
//! | [`replication::follower`] | AppendEntries: the follower's side | 5.3 |
//! | [`replication::stream`] | the follower's match with its leader | 5.3 |
//! | [`replication::progress`] | `nextIndex`, `matchIndex` and pipelining | D 10.2.2 |
//! | [`replication::inflights`] | flow control | D 10.2.2; TCP Vegas |
//! | [`replication::heartbeat`] | heartbeats and check-quorum | 5.2; D 6.2 |
//! | [`quiescence`] | idle groups without timers of their own | CockroachDB |
//! | [`replication::commit`] | the commit rule | 5.4.2, figure 8 |
//! | [`replication::delegate`] | catch-up from other followers | ours |
//! | [`replication::install_snapshot`] | InstallSnapshot, and staged entries | 7 |
//! | [`tree`] | learners that get committed entries from each other | ours |
//! | [`compaction`] | log compaction and retention | 7 |
//! | [`membership::configurations`] | the configurations in the log | 6; D 4.1 |
//! | `membership::join` | requests to become a learner | D 4.2.1 |
//! | [`membership::change`] | joint consensus | 6; D 4.3 |
//! | `membership::placement`, `membership::promotion` | the choice of voters | ours |
//! | [`membership::connectivity`], `membership::tolerance` | links between followers | ours |
//! | [`membership::leave`] | removing a member, including the leader | D 4.2.2 |
//! | [`membership::requests`], [`membership::operator`] | remove, promote, demote | ours |
//! | [`membership::priority`] | leader priority | ours |
//! | [`membership::transfer`] | leadership transfer | D 3.10 |
//! | [`proposal`] | client commands and their outcomes | 8; D 6.3 |
//! | [`read`] | linearizable reads with ReadIndex | 8; D 6.4 |
//! | [`disk`] | votes and acks after corruption or on a full disk | ours |
//! | [`local_state`] | a member that has lost its state, or cannot trust its log | ours |
//! | [`judgement`] | the leader's judgement of which members are stuck | ours |
//! | [`takeover`] | the voters' replacement of a slow leader | ours |
//! | [`peers`] | links, tunnels and announcements | ours |
//! | [`expiry`] | the deadlines of requests | ours |
//! | [`upgrade`] | state machine versions | ours |
//! | [`shutdown`] | failing pending requests when a group stops | ours |
//! | [`status`] | the leader's report on its followers | ours |
//! | [`planted`] | planted bugs for the simulator | ours |
//!
//! Deviations from the paper:
//!
//! - A voter is an incarnation of a peer. A peer that has lost its data is a new member: it joins
//!   as a learner and replaces its old incarnation by a configuration change.
//! - A peer with an empty log never campaigns, because it reads old configurations while it catches
//!   up.
//! - The leader does not push InstallSnapshot. A follower that needs compacted entries requests a
//!   snapshot and fetches it from many peers. Meanwhile the leader streams the entries after the
//!   snapshot, and the follower stages them without acknowledging them.
//! - Votes, acks and the leader's own share of a commit are built from completed disk operations,
//!   so no promise leaves before it is durable.
//! - A leader that is being removed, or whose disk is slow, transfers leadership first. Writes and
//!   reads wait for the next leader meanwhile and are not refused.
//! - A candidate that is not elected repeats the pre-vote before it raises its term again.
//! - A peer that is not a voter by its own log campaigns if it may be the only one that can win.
//!   Either its removal is in an entry that others may lack (D 4.2.2 has the leader do this), or
//!   peers with shorter logs count on its vote.

pub(crate) mod assessment;
pub(crate) mod compaction;
mod disk;
mod dispatch;
mod election;
mod expiry;
mod hard_state;
mod judgement;
pub(crate) mod local_state;
mod log;
pub(crate) mod membership;
mod peers;
mod planted;
pub(crate) mod proposal;
mod quiescence;
mod read;
pub(crate) mod replication;
mod role;
mod shutdown;
pub(crate) mod status;
mod takeover;
mod timeouts;
pub(crate) mod tree;
mod upgrade;

use self::{
    compaction::Compaction,
    disk::Disk,
    election::Election,
    expiry::Expiry,
    hard_state::HardStates,
    local_state::LocalState,
    log::Log,
    membership::{OwnMembership, configurations::Configurations},
    peers::Peers,
    proposal::queue::Proposals,
    quiescence::Quiescence,
    read::Reads,
    replication::{
        commit::Commit, delegate::Delegations, install_snapshot::PendingRestore, lag::Lag,
        stream::FollowerStream,
    },
    role::CurrentRole,
    takeover::Takeover,
    timeouts::{AdaptedProfile, Timeouts},
    tree::TreePosition,
    upgrade::ActiveVersion,
};
use crate::{
    canary::Planted,
    configuration::Configuration,
    cursor::{Cursor, Index},
    disk_op::{DiskId, HardState},
    entry::Entry,
    id::{GenesisId, Member},
    invariant::{BrokenInvariant, in_part},
    outbox::Outbox,
    profile::GroupProfile,
    random::{Purpose, Random},
    time::{Now, Time},
    versions::Versions,
};

/// The recovered state and the settings with which a [`Raft`] starts.
#[derive(Clone, Hash, Debug)]
pub(crate) struct RaftStart {
    pub(crate) me: Member,
    pub(crate) planted: Planted,
    pub(crate) genesis: GenesisId,
    pub(crate) profile: GroupProfile,
    pub(crate) versions: Versions,
    pub(crate) random: Random,
    pub(crate) hard_state: HardState,
    pub(crate) base: Cursor,
    pub(crate) configuration: Configuration,
    pub(crate) entries: Vec<Entry>,
    pub(crate) vote_floor: Option<Cursor>,
    pub(crate) has_distinct_terms: bool,
}

/// The consensus of one group on one peer.
///
/// The first three fields never change. Each other field is a *part*, whose own fields are private
/// to the module of its type. A part is created in [`Raft::new`] and never replaced.
#[derive(Clone, Hash, Debug)]
pub(crate) struct Raft {
    me: Member,
    planted: Planted,
    genesis: GenesisId,

    // The state of the paper's figure 2.
    hard_state: HardStates,
    log: Log,
    configurations: Configurations,
    commit: Commit,
    role: CurrentRole,

    // Timers.
    election: Election,
    takeover: Takeover,
    profile: AdaptedProfile,
    timeouts: Timeouts,
    quiescence: Quiescence,
    expiry: Expiry,
    random: Random,

    // The ways in which entries reach a follower.
    stream: FollowerStream,
    restore: PendingRestore,
    delegations: Delegations,
    /// The way that a simulation has chosen for every catch-up.
    forced_way: Option<crate::catch_up::Way>,
    tree: TreePosition,
    lag: Lag,

    // Requests.
    proposals: Proposals,
    reads: Reads,
    membership: OwnMembership,

    // The conditions that the group reports.
    peers: Peers,
    disk: Disk,
    compaction: Compaction,
    local_state: LocalState,
    active_version: ActiveVersion,
}

impl Raft {
    /// Starts as a follower, from a recovered log that is entirely durable.
    pub(crate) fn new(mut start: RaftStart, now: Time) -> Self {
        let first_number = start.random.draw(Purpose::Run) >> 1;
        let (base, configuration) = (start.base.index, start.configuration);
        let configurations =
            Configurations::recovered(start.me, base, configuration, &start.entries);
        let log = Log::recovered(start.base, start.entries, start.planted);
        let tree = TreePosition::recovered(log.last().index, configurations.votes());
        let timeouts = Timeouts::new(&start.profile, start.hard_state.term);
        let mut raft = Self {
            me: start.me,
            planted: start.planted,
            genesis: start.genesis,
            hard_state: HardStates::recovered(start.hard_state),
            log,
            configurations,
            commit: Commit::at(base),
            role: CurrentRole::FOLLOWER,
            election: Election::new(start.has_distinct_terms.then_some(first_number)),
            profile: start.profile.into(),
            timeouts,
            takeover: Takeover::default(),
            quiescence: Quiescence::default(),
            expiry: Expiry::default(),
            random: start.random,
            stream: FollowerStream::default(),
            restore: PendingRestore::default(),
            delegations: Delegations::default(),
            forced_way: None,
            tree,
            lag: Lag::default(),
            proposals: Proposals::starting_at(first_number, start.planted),
            reads: Reads::starting_at(first_number, start.planted),
            membership: OwnMembership::starting_at(first_number),
            peers: Peers::default(),
            disk: Disk::new(start.vote_floor),
            compaction: Compaction::default(),
            local_state: LocalState::default(),
            active_version: ActiveVersion::new(start.versions),
        };
        raft.reset_election(now);
        raft
    }

    /// Handles the completion of a disk operation.
    pub(crate) fn on_disk(&mut self, now: Time, id: DiskId, failed: bool, out: &mut Outbox) {
        if failed {
            self.poison(
                "a write to the log failed, so its contents are unknown",
                out,
            );
            return;
        }
        if self.hard_state.awaits(id) {
            self.on_hard_state_durable(now, id, out);
        } else {
            let before = self.log.durable();
            self.log.written(id);
            if self.log.durable() > before && self.tree.is_ack_awaited(before.index()) {
                self.stream.request_ack();
            }
            self.clear_vote_floor(out);
        }
        if self.is_leader() {
            self.advance_commit(now, out);
        }
    }

    /// Runs the timers that have expired at `now`.
    pub(crate) fn tick(&mut self, now: Time, out: &mut Outbox) {
        if self.local_state.is_poisoned() {
            return;
        }
        self.expire_requests(now, out);
        self.tick_takeover(now, out);
        if self.is_leader() {
            self.tick_leader(now, out);
        } else {
            self.tick_campaign(now, out);
        }
    }

    /// Sends the messages that the inputs since the last call have made due, in batches.
    ///
    /// `reachable` returns true if there is a link to a member. Messages for a leader without a
    /// link are held back, because they would be lost.
    pub(crate) fn settle(
        &mut self,
        now: Now,
        reachable: impl Fn(Member) -> bool,
        out: &mut Outbox,
    ) {
        if self.local_state.is_poisoned() {
            return;
        }
        let Now { time: now, wall } = now;
        self.adapt_timeouts(out);
        self.hard_state.flush_votes(self.planted, out);
        self.drive_transfer_requests(now, out);
        self.drive_member_requests(now, out);
        self.finish_stop(out);
        self.settle_tree(now, out);
        if self.is_leader() {
            self.settle_leader(now, wall, out);
        } else {
            self.settle_follower(now, reachable, out);
        }
        self.schedule_expiry(now);
    }

    /// Returns when [`Raft::tick`] is due.
    pub(crate) fn deadline(&self) -> Time {
        if self.local_state.is_poisoned() {
            return Time::NEVER;
        }
        let role = if let Some(quiescent) = self.quiescent() {
            quiescent.until
        } else if let Some(leader) = self.role.leader() {
            leader.deadline()
        } else {
            self.campaign_deadline()
        };
        role.min(self.expiry.deadline())
            .min(self.takeover.deadline())
    }

    /// Handles a new link to `member`. Messages on the previous link may be lost.
    pub(crate) fn on_link(&mut self, now: Time, member: Member) {
        let next = self.log.last().index.next();
        if let Some(leader) = self.role.leader_mut() {
            let stream_id = self.random.draw(Purpose::Run) | 1;
            if let Some(progress) = leader.followers.get_mut(&member) {
                progress.relink(stream_id, next, now);
            }
        }
        if self.leader() == Some(member) {
            self.proposals.resend();
            self.reads.ask_again();
        }
    }

    pub(crate) fn hard_state(&self) -> HardState {
        self.hard_state.current()
    }

    pub(crate) fn round_trip_to(&self, member: Member) -> std::time::Duration {
        self.timeouts.round_trip_to(member)
    }

    pub(crate) fn commit(&self) -> Index {
        self.commit.index()
    }

    pub(crate) fn log(&self) -> &Log {
        &self.log
    }

    /// Returns the latest configuration in the log and its index.
    pub(crate) fn configuration(&self) -> (Index, &Configuration) {
        self.configurations.latest()
    }

    /// Returns the configuration in effect at `cursor`, if that is in the log or its base.
    pub(crate) fn configuration_at(&self, cursor: Cursor) -> Option<&Configuration> {
        let held = self.log.matches(cursor);
        held.then(|| self.configurations.at(cursor.index))
    }

    /// Checks the invariants of each part. They hold between any two inputs.
    pub(crate) fn check_invariants(&self) -> Result<(), BrokenInvariant> {
        in_part("health-state", self.check_local_state())?;
        in_part("election-state", self.check_election())?;
        in_part("stream-state", self.check_stream())?;
        in_part("stream-state", self.delegations.check_invariants())?;
        in_part("leader-state", self.check_leader())?;
        in_part("progress-state", self.check_progress())?;
        in_part("takeover-state", self.takeover.check_invariants())?;
        in_part("read-state", self.check_reads())?;
        in_part("membership-state", self.check_membership())?;
        in_part("tree-state", self.check_tree())
    }
}
