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
//! | [`election`] | RequestVote and pre-vote | 5.2, 5.4.1; D 9.6 |
//! | [`timeouts`] | adaptive election timeouts and backoff | 5.6 |
//! | [`log`] | the log and its durable index | 5.3; D 10.2.1 |
//! | [`replication::leader`] | the leader's state and periodic work | 5.3 |
//! | [`replication::append_entries`] | AppendEntries: the leader's side | 5.3 |
//! | [`replication::follower`] | AppendEntries: the follower's side | 5.3 |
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
//! | [`stateless`] | a member that has its log but lost its state | ours |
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
//! - Votes, acks and the leader's own share of a commit are built from tokens of completed disk
//!   operations, so no promise leaves before it is durable.
//! - A leader that is being removed, or whose disk is slow, transfers leadership first. Writes and
//!   reads wait for the next leader meanwhile and are not refused.
//! - A candidate that is not elected repeats the pre-vote before it raises its term again.
//! - A peer that is not a voter by its own log campaigns if it may be the only one that can win.
//!   Either its removal is in an entry that others may lack (D 4.2.2 has the leader do this), or
//!   peers with shorter logs count on its vote.

mod compaction;
mod disk;
mod dispatch;
mod election;
mod log;
pub(crate) mod membership;
mod planted;
pub(crate) mod proposal;
mod quiescence;
mod read;
pub(crate) mod replication;
mod role;
mod shutdown;
mod stateless;
pub(crate) mod status;
mod timeouts;
pub(crate) mod tree;
mod upgrade;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use self::{
    election::VoteDue,
    log::Log,
    membership::{
        configurations::Configurations,
        connectivity::OwnLinks,
        directory::Directory,
        leave::{Leaver, Waiting},
        requests::MemberRequests,
        transfer::TransferRequest,
    },
    proposal::queue::Proposals,
    quiescence::Quiescent,
    read::Reads,
    replication::{delegate::Delegations, install_snapshot::Staging},
    role::RoleState,
    timeouts::Timeouts,
    tree::Tree,
    upgrade::ActiveVersion,
};
use crate::{
    canary::{Canary, Planted},
    configuration::Configuration,
    cursor::{Cursor, Index, Term},
    disk_op::{DiskId, DiskWrite, HardState},
    entry::Entry,
    event::GroupEvent,
    id::{GenesisId, Member, PeerId},
    membership::Hold,
    outbox::Outbox,
    profile::GroupProfile,
    random::{Purpose, Random},
    time::{Now, Time, Wall},
    versions::Versions,
    wire::Tolerance,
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
}

/// The consensus of one group on one peer.
#[derive(Clone, Hash, Debug)]
pub(crate) struct Raft {
    me: Member,
    planted: Planted,
    genesis: GenesisId,
    /// The profile, with the election timeouts that [`timeouts`] has adapted.
    profile: GroupProfile,
    timeouts: Timeouts,
    random: Random,
    hard_state: HardState,
    /// The newest hard state known to be durable, and the write that made it so.
    durable_hard_state: (DiskId, HardState),
    pending_hard_states: BTreeMap<DiskId, HardState>,
    votes_due: Vec<VoteDue>,
    log: Log,
    disk: disk::Disk,
    configurations: Configurations,
    commit: Index,
    role: RoleState,
    leader: Option<Member>,
    leader_contact: Time,
    election_at: Time,
    /// The randomized election timeout, in nanoseconds.
    election_wait: u64,
    /// The id of the current leader's replication stream to this peer; 0 if there is none.
    stream_id: u64,
    /// The leader that has started that stream, even if it has been silent since.
    stream_leader: Option<Member>,
    /// The last index that is known to match the leader's log in this stream.
    matched: Index,
    /// The leader's commit index at the start of this stream, or in its latest `Behind`.
    catch_up_target: Option<Index>,
    /// The highest commit index that a leader has reported, even beyond this log.
    reported_commit: Index,
    /// The highest read sequence seen in this stream.
    read_seen: u64,
    ack_due: bool,
    staging: Option<Staging>,
    delegations: Delegations,
    tree: Tree,
    proposals: Proposals,
    /// The wall-clock time of the last settle, with which entries are stamped.
    wall: Wall,
    reads: Reads,
    /// Peers that asked to become learners, by key.
    joins: BTreeMap<PeerId, Member>,
    /// On the leader: the members that asked to leave, by key.
    leaves: BTreeMap<PeerId, Leaver>,
    /// The incarnations that have a link to this peer.
    linked: Vec<Member>,
    /// The other ends of this peer's tunnels, each with the voter that passes its frames on.
    pub(crate) tunnels: BTreeMap<Member, Member>,
    /// The linked peers that may be learners but not voters.
    untrusted: BTreeSet<PeerId>,
    directory: Directory,
    own_links: OwnLinks,
    /// What the group survives, according to the leader of this term.
    tolerance: Option<(Term, Tolerance)>,
    /// Whether the history's first election skips to a term that depends on the history's id.
    pub(crate) has_distinct_terms: bool,
    member_requests: MemberRequests,
    /// Whether this peer's latest candidacy came from a leadership transfer.
    elected_by_transfer: bool,
    /// Local requests for a leadership transfer.
    transfer_requests: Vec<TransferRequest>,
    /// Local requests to leave the group.
    leaving: Vec<Waiting>,
    /// The number of this peer's latest request to leave.
    leave_request: u64,
    /// Whether this incarnation has left the group.
    left: bool,
    /// Whether a candidate counts this peer as a voter, and only this peer can lead; until a leader
    /// is heard from.
    counted: bool,
    /// After leaving: the index of the latest configuration that is known to exclude this peer.
    out_upto: Index,
    /// When this leader, which must step down, first tried to transfer leadership.
    transfer_since: Option<Time>,
    /// Set when the leader reports that it has compacted the entries that this peer needs.
    behind: Option<Behind>,
    lag: replication::lag::Lag,
    next_scan: compaction::NextScan,
    /// The version of the state machine that commands are applied by.
    active_version: ActiveVersion,
    /// The bytes of keys and values in the local state, once they are reported.
    state_bytes: Option<u64>,
    poisoned: Option<&'static str>,
    /// Whether only a snapshot can advance the local state. Either the log starts after the state,
    /// or its next entries need an unsupported version.
    lacks_state: bool,
    /// Whether the state is lost, so that only another peer can supply one.
    state_is_gone: bool,
    /// Whether digests show that the local state has diverged. It then serves no writes or reads.
    diverged: bool,
    expiry_at: Time,
    /// Present while link heartbeats stand in for this group's own.
    quiescent: Option<Quiescent>,
}

/// The leader has compacted the entries that this peer needs.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Behind {
    /// The leader's first log index.
    pub(crate) first: Index,
}

/// The interval at which pending requests are checked for expired deadlines.
const EXPIRY: Duration = Duration::from_millis(50);

impl Raft {
    /// Starts as a follower, from a recovered log that is entirely durable.
    pub(crate) fn new(mut start: RaftStart, now: Time) -> Self {
        let first_number = start.random.draw(Purpose::Run) >> 1;
        let (base, configuration) = (start.base.index, start.configuration);
        let configurations =
            Configurations::recovered(start.me, base, configuration, &start.entries);
        let mut raft = Self {
            me: start.me,
            planted: start.planted,
            genesis: start.genesis,
            timeouts: Timeouts::new(&start.profile, start.hard_state.term),
            profile: start.profile,
            random: start.random,
            hard_state: start.hard_state,
            durable_hard_state: (DiskId(0), start.hard_state),
            pending_hard_states: BTreeMap::new(),
            votes_due: Vec::new(),
            commit: start.base.index,
            log: Log::recovered(start.base, start.entries, start.planted),
            disk: disk::Disk::new(start.vote_floor),
            configurations,
            role: RoleState::Follower,
            leader: None,
            leader_contact: Time(0),
            election_at: Time::NEVER,
            election_wait: 0,
            stream_id: 0,
            stream_leader: None,
            matched: Index(0),
            catch_up_target: None,
            reported_commit: Index(0),
            read_seen: 0,
            ack_due: false,
            staging: None,
            delegations: Delegations::default(),
            tree: Tree::default(),
            proposals: Proposals::starting_at(first_number, start.planted),
            wall: Wall(0),
            reads: Reads::starting_at(first_number, start.planted),
            joins: BTreeMap::new(),
            leaves: BTreeMap::new(),
            linked: Vec::new(),
            tunnels: BTreeMap::new(),
            untrusted: BTreeSet::new(),
            directory: Directory::default(),
            own_links: OwnLinks::default(),
            tolerance: None,
            has_distinct_terms: false,
            member_requests: MemberRequests::starting_at(first_number),
            elected_by_transfer: false,
            transfer_requests: Vec::new(),
            leaving: Vec::new(),
            leave_request: 0,
            left: false,
            counted: false,
            out_upto: Index(0),
            transfer_since: None,
            behind: None,
            next_scan: Default::default(),
            active_version: ActiveVersion::new(start.versions),
            state_bytes: None,
            lag: Default::default(),
            poisoned: None,
            lacks_state: false,
            state_is_gone: false,
            diverged: false,
            expiry_at: Time::NEVER,
            quiescent: None,
        };
        raft.tree = Tree::recovered(raft.log.last().index, raft.configurations.votes());
        raft.reset_election(now);
        raft
    }

    /// Schedules the next campaign for `at`, without waiting for an election timeout.
    pub(crate) fn campaign_at(&mut self, at: Time) {
        self.election_at = at;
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
        if let Some(hard_state) = self.pending_hard_states.remove(&id) {
            self.on_hard_state_durable(now, id, hard_state, out);
        } else {
            let before = self.log.durable();
            self.log.written(id);
            // Relayed entries are acknowledged only with the leader's heartbeats.
            let is_awaited = self.parent().is_none() || before.index() < self.tree.direct_upto;
            self.ack_due |= self.log.durable() > before && is_awaited;
            self.clear_vote_floor(out);
        }
        if self.is_leader() {
            self.advance_commit(now, out);
        }
    }

    /// Runs the timers that have expired at `now`.
    pub(crate) fn tick(&mut self, now: Time, out: &mut Outbox) {
        if self.poisoned.is_some() {
            return;
        }
        if now >= self.expiry_at {
            self.proposals.expire(now, out);
            self.reads.expire(now, out);
            self.expire_transfer_requests(now, out);
            self.expire_leaving(now, out);
            self.member_requests.expire(now, out);
            self.expiry_at = Time::NEVER;
        }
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
        if self.poisoned.is_some() {
            return;
        }
        self.wall = now.wall;
        let now = now.time;
        self.adapt_timeouts(out);
        self.flush_votes(out);
        self.drive_transfer_requests(now, out);
        self.drive_member_requests(now, out);
        self.settle_tree(now, out);
        if self.is_leader() {
            self.settle_leader(now, out);
        } else {
            self.settle_follower(now, reachable, out);
        }
        if self.expiry_at == Time::NEVER && self.has_requests() {
            self.expiry_at = now.after(EXPIRY);
        }
    }

    /// Returns true if a client's request waits here.
    fn has_requests(&self) -> bool {
        !(self.proposals.is_empty()
            && self.reads.is_empty()
            && self.transfer_requests.is_empty()
            && self.member_requests.is_empty()
            && self.leaving.is_empty())
    }

    /// Returns when [`Raft::tick`] is due.
    pub(crate) fn deadline(&self) -> Time {
        if self.poisoned.is_some() {
            return Time::NEVER;
        }
        let role = match &self.role {
            _ if self.quiescent.is_some() => self.quiescent.map_or(Time::NEVER, |it| it.until),
            RoleState::Leader(leader) => leader.deadline(),
            RoleState::PreCandidate(campaign) | RoleState::Candidate(campaign) => {
                campaign.ask_again_at.min(self.election_at)
            }
            RoleState::Follower if self.leader.is_some() || self.may_campaign() => self.election_at,
            RoleState::Follower => Time::NEVER,
        };
        role.min(self.expiry_at)
    }

    /// Returns whether the leader said, since the last call, that this peer must restore.
    pub(crate) fn take_behind(&mut self) -> Option<Behind> {
        self.behind.take()
    }

    /// Sets the linked members, and the untrusted ones among them.
    pub(crate) fn is_among(&mut self, linked: &[Member], untrusted: &BTreeSet<PeerId>) {
        self.linked = linked.to_vec();
        self.own_links.checked = None;
        self.untrusted.clone_from(untrusted);
    }

    /// Sets the names, priorities and capabilities of the group's peers.
    pub(crate) fn set_directory(&mut self, directory: &Directory) {
        self.directory.clone_from(directory);
    }

    /// Returns the hold on `peer` in the latest configuration.
    pub(crate) fn hold(&self, peer: PeerId) -> Option<Hold> {
        self.configurations.holds().get(peer)
    }

    /// Handles a new link to `member`. Messages on the previous link may be lost.
    pub(crate) fn on_link(&mut self, now: Time, member: Member) {
        let next = self.log.last().index.next();
        if let RoleState::Leader(leader) = &mut self.role {
            let stream_id = self.random.draw(Purpose::Run) | 1;
            leader.relink(now, member, next, stream_id);
        }
        if self.leader == Some(member) {
            self.proposals.resend();
            self.reads.ask_again();
        }
    }

    /// Handles a graceful shutdown of `member`. If it was the leader, the next campaign does not
    /// wait for an election timeout.
    ///
    /// A campaign at any time is safe; a peer that still hears a leader refuses its pre-vote.
    pub(crate) fn on_goodbye(&mut self, now: Time, member: Member, out: &mut Outbox) {
        if self.leader != Some(member) || self.is_leader() {
            return;
        }
        out.mark("raft.leader_said_goodbye");
        self.set_leader(None, out);
        // The voters campaign in a fixed order, one heartbeat apart, because random delays would
        // sometimes split the vote. The next voter's turn comes if this log cannot win.
        let voters = self.configurations.latest().1.all_voters();
        let others = voters.into_iter().filter(|voter| *voter != member);
        let before = others.take_while(|voter| *voter < self.me).count();
        let turns = u32::try_from(before).unwrap_or(u32::MAX);
        self.election_at = now.after(self.profile.heartbeat.saturating_mul(turns));
    }

    /// Forgets the leader, because only a learner without one opens a new tunnel. The election
    /// timeout would do the same, but may outlast the link's next working period.
    pub(crate) fn on_tunnel_lost(&mut self, out: &mut Outbox) {
        out.mark("tunnel.lost");
        self.set_leader(None, out);
    }

    /// Records the size of the state.
    pub(crate) fn note_state(&mut self, bytes: u64) {
        self.state_bytes = Some(bytes);
    }

    /// Returns the current leader, which may be this peer.
    pub(crate) fn leader(&self) -> Option<Member> {
        self.leader
    }

    /// Returns true if `member` leads this peer's stream. A learner with slow heartbeats may have
    /// timed out, and must still take what its leader sends only once per stream.
    pub(crate) fn is_stream_leader(&self, member: Member) -> bool {
        self.stream_id != 0 && self.stream_leader == Some(member)
    }

    pub(crate) fn hard_state(&self) -> HardState {
        self.hard_state
    }

    pub(crate) fn commit(&self) -> Index {
        self.commit
    }

    /// Returns the last index that is known to match the leader's log.
    pub(crate) fn matched(&self) -> Index {
        if self.is_leader() {
            self.log.last().index
        } else {
            self.matched
        }
    }

    /// Returns true once the local commit index has reached the one that the leader reported at
    /// first contact.
    ///
    /// An entry of the current term must be committed too. A checkpoint also raises the commit
    /// index, and a new leader's commit index may be stale.
    pub(crate) fn reached_catch_up_target(&self) -> bool {
        let has = self.is_leader()
            || self
                .catch_up_target
                .is_some_and(|catch_up_target| catch_up_target <= self.commit);
        has && self.log.term_at(self.commit) == Some(self.hard_state.term)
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

    /// Returns the reason if the group is poisoned on this peer.
    pub(crate) fn poisoned(&self) -> Option<&'static str> {
        self.poisoned
    }

    fn set_leader(&mut self, leader: Option<Member>, out: &mut Outbox) {
        if self.leader != leader {
            self.leader = leader;
            self.own_links = OwnLinks::default();
            if let Some(leader) = leader.filter(|leader| *leader != self.me) {
                self.transfer_since = None;
                self.tell_leader_of_leave(leader, out);
            }
            self.proposals.resend();
            self.reads.ask_again();
            out.event(GroupEvent::LeaderChanged {
                term: self.hard_state.term,
                leader,
            });
        }
    }

    fn write_hard_state(&mut self, out: &mut Outbox) -> DiskId {
        let id = match out.disk.last_mut() {
            // A new term and the vote in it share one write.
            Some((id, DiskWrite::Ballot(last))) => {
                *last = self.hard_state;
                *id
            }
            _ => out.write(DiskWrite::Ballot(self.hard_state)),
        };
        self.pending_hard_states.insert(id, self.hard_state);
        id
    }

    /// Returns true if this peer may request votes.
    fn may_campaign(&self) -> bool {
        !self.left && self.disk.lets_campaign() && !self.log.is_empty() && self.can_be_needed()
    }

    /// Returns true if this peer is a voter by its own log, or may be the only peer that can win.
    fn can_be_needed(&self) -> bool {
        let may_not_be = self.configurations.latest().0 > self.commit
            && !self.planted.has(Canary::RemovedIsSilent);
        self.configurations.votes() || self.counted || (may_not_be && self.configurations.voted())
    }

    /// Raises the commit index to `commit`, but not beyond the entries that match the leader's.
    fn raise_commit(&mut self, commit: Index) {
        self.catch_up_target.get_or_insert(commit);
        self.reported_commit = self.reported_commit.max(commit);
        let matched = self.known_to_match();
        self.commit = self.commit.max(commit.min(matched));
    }
}
