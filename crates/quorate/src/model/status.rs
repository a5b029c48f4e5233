//! [`GroupStatus`], a group's Raft state as one peer sees it.

use std::sync::Arc;

use chrono::{DateTime, Utc};
use quorate_core::{
    Bootstrap, CloseCode, Configuration, Cursor, DivergenceState, GenesisId, GroupId, GroupView,
    LearnerReason, Member, MemberView, PeerId, Role, SessionView, Term, Versions,
    membership::StuckReason,
    unstable::{is_linked, newer_voters},
};
use quorate_env::unstable as env;
use quorate_net::rendezvous::BootstrapGuard;

use super::{
    application::Programs,
    member_names::MemberNames,
    peers::{LinkState, PeerStatus},
    progress::SessionProgress,
    stall::{Absence, Stall, StallReason},
    voting::Voting,
};
use crate::{base::position::Position, data_dir::Roster};

/// A group's Raft state on this peer, as of the driver's last turn.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct GroupStatus {
    /// This peer's id.
    pub peer: PeerId,
    /// The group's id.
    pub group: GroupId,
    /// The id of the group's history, or `None` until this peer has bootstrapped or joined the
    /// group.
    pub genesis: Option<GenesisId>,
    /// This peer's id and incarnation, or `None` until the driver has opened the group.
    pub me: Option<Member>,
    /// This peer's Raft role.
    pub role: Role,
    /// The current term.
    pub term: Term,
    /// The current leader, if known. May be this peer.
    pub leader: Option<Member>,
    /// The cursor just before the first entry of the log. Earlier entries were compacted or
    /// replaced by a snapshot.
    pub base: Cursor,
    /// The cursor of the last log entry.
    pub last: Cursor,
    /// The commit index.
    pub commit: quorate_core::Index,
    /// The cursor of the last applied entry.
    pub applied: Cursor,
    /// The state machine version that applies the next command.
    pub version: u32,
    /// The state machine versions that this program supports.
    pub versions: Versions,
    /// The latest membership configuration in the log.
    pub configuration: Arc<Configuration>,
    /// Whether `configuration` is committed.
    pub configuration_committed: bool,
    /// The number of items in the state.
    pub items: u64,
    /// Bytes of keys and values in the state.
    pub bytes: u64,
    /// The part of `bytes` that the quota counts: the application's data, without the stored
    /// outcomes of idempotent writes.
    pub data_bytes: u64,
    /// The smallest [limit](crate::GroupBuilder::max_state_bytes) on `data_bytes` that a voter has
    /// announced.
    pub max_state_bytes: Option<u64>,
    /// Whether writes beyond `max_state_bytes` are refused. False for a
    /// [default](crate::GroupBuilder::default_max_state_bytes) in a group of an earlier release.
    pub enforces_quota: bool,
    /// The members that [hold upgrades](crate::GroupBuilder::hold_upgrade), with their versions.
    pub upgrade_holds: Vec<(PeerId, u32)>,
    /// The cursor of this peer's last [comparison](crate::GroupBuilder::compare_digests) of digests
    /// with another member.
    pub digests_compared: Option<Cursor>,
    /// The members whose states differed from this peer's at their last comparison. A peer that
    /// names most other members is the one that is wrong.
    pub digest_mismatches: Vec<PeerId>,
    /// Whether, for several seconds, the group has committed writes faster than this peer receives
    /// them. The peer cannot catch up while that lasts.
    pub is_outrun: bool,
    /// The rates of the writes and of this peer, while `is_outrun` is true.
    pub outrun: Option<quorate_core::membership::Outrun>,
    /// The catch-up in progress on this peer, if any.
    pub session: Option<SessionView>,
    /// The progress of that catch-up.
    pub progress: Option<SessionProgress>,
    /// The bootstrap mode with which the group was opened.
    pub form: Bootstrap,
    /// The other known peers, sorted by id: the members of this peer's groups, whether reachable or
    /// not, and discovered peers.
    pub peers: Arc<[PeerStatus]>,
    /// The members to which this peer has no link only because it needs none. The leader has a link
    /// to each. Always empty in a group of up to five members.
    pub idle_members: Vec<PeerId>,
    /// The number of further voters that may fail, whichever they are, before the group loses its
    /// quorum. A stuck voter counts as failed. `None` without a leader, or under a leader of
    /// release 0.1.2 or earlier.
    pub tolerated_failures: Option<usize>,
    /// Whether a quorum would learn of the end of the leader's process through
    /// [crash detection](crate::NetworkBuilder::crash_port). Otherwise a failover waits for an
    /// election timeout. `None` without a link to a leader, or if no quorum is left without it.
    pub detects_leader_crash: Option<bool>,
    /// The members that answer the leader but do not keep up with the log. The leader lists all of
    /// them, and any other peer the voters. Without a leader, these are the voters that report a
    /// full disk.
    pub stuck_members: Vec<(PeerId, StuckReason)>,
    /// Two voters that the leader reaches and that have no link to each other. Missing links can
    /// lower [`Self::tolerated_failures`]. If several are missing, this is one of them.
    pub unlinked_voters: Option<[PeerId; 2]>,
    /// The voters' [zones](crate::GroupBuilder::zone) whose loss the group would survive now.
    pub survivable_zones: Vec<String>,
    /// The voters' zones whose loss would stop the group.
    pub critical_zones: Vec<String>,
    /// On the leader: each learner, with the reason why it is not a voter.
    pub learners: Vec<(PeerId, LearnerReason)>,
    /// The cursors of the snapshots that this peer holds for other peers.
    pub snapshots: Vec<Cursor>,
    /// The approximate memory that those snapshots use in addition to the live state, in bytes.
    pub pinned_bytes: u64,
    /// The peer that was last refused, and the reason. A wrong group key shows up here.
    pub refused: Option<(PeerId, CloseCode)>,
    /// A peer, possibly this one, whose state digest differed from the others', and the cursor at
    /// which it did. Stays set until this peer stops.
    pub diverged: Option<(PeerId, Cursor)>,
    /// Set while this peer's state is suspected to have diverged, with the cursor at which the
    /// digests differ. No entries are applied meanwhile.
    pub doubt: Option<(DivergenceState, Cursor)>,
    /// Whether this peer has left the group since it started.
    pub left: bool,
    /// The other history of a split brain, while any member can reach it. The two histories cannot
    /// be merged, and both continue until [`crate::data_dir::step_aside`] ends one.
    pub conflict: Option<GenesisId>,
    /// The connected peers of that history. Empty if only other members can reach it.
    pub conflict_peers: Vec<PeerId>,
    /// Whether this peer has stepped aside, and waits to join another history.
    pub stepped_aside: bool,
    /// The epoch of the history: 0 at first, and higher after each disaster recovery or restore,
    /// where it is at least the Unix time in milliseconds. It is 0 until this peer has the state.
    pub epoch: u64,
    /// The history that this peer is waiting to join, after discarding its own empty history.
    pub awaits: Option<GenesisId>,
    /// Whether the log's volume is full. Until there is space, this peer serves reads, but neither
    /// leads nor accepts entries.
    pub lacks_space: bool,
    /// Whether the end of the log was lost to corruption. This peer does not lead until it has
    /// received those entries again.
    pub log_cut_short: bool,
    /// The reason why this peer has stopped participating in the group, if it has.
    pub poisoned: Option<&'static str>,
    /// Whether this peer replaces an ended incarnation of its data directory. Such a peer can join
    /// a group but does not bootstrap one automatically.
    pub succeeds: bool,
    /// Another data directory on this machine that already holds the group. While it exists, this
    /// peer does not bootstrap a second history.
    pub elsewhere: Option<BootstrapGuard>,
    /// Whether the network is closed on this peer.
    pub closed: bool,
    last_catch_up: Option<Arc<SessionProgress>>,
    pub(crate) names: MemberNames,
    pub(crate) programs: Programs,
    pub(super) voting: Voting,
    /// The bytes of the entries in memory.
    pub(crate) entry_bytes: u64,
    /// Whether the leader has no room for this peer.
    pub(super) is_group_full: bool,
    /// Whether the log is known to match the leader's.
    log_caught_up: bool,
    /// Whether this peer has lacked a committed entry for several seconds.
    pub(super) is_lagging: bool,
    /// Whether the writes that this peer forwards wait for several seconds.
    pub(super) has_slow_writes: bool,
    /// Whether the leader has announced that writes wait for a stuck voter.
    pub(super) are_writes_blocked: bool,
    /// The voters that take no part although a link to their peers is up.
    pub(super) absent: Vec<(PeerId, Absence)>,
    /// The reason for the current stall, and when it began.
    pub(super) stalled: Option<(StallReason, DateTime<Utc>)>,
}

/// The parts of a group's status that come from the driver and not from the core.
pub(crate) struct Shown<'a> {
    pub(crate) items: u64,
    pub(crate) bytes: u64,
    pub(crate) data_bytes: u64,
    pub(crate) epoch: u64,
    pub(crate) progress: Option<&'a SessionProgress>,
    pub(crate) last_catch_up: Option<&'a Arc<SessionProgress>>,
    pub(crate) members: &'a [MemberView],
    pub(crate) peers: &'a Arc<[PeerStatus]>,
    /// The peers whose links carry nothing.
    pub(crate) silent: &'a [PeerId],
    pub(crate) roster: &'a Roster,
    pub(crate) detects_leader_crash: Option<bool>,
    pub(crate) now: DateTime<Utc>,
}

impl Shown<'_> {
    fn idle_members(&self, group: &GroupView<'_>) -> Vec<PeerId> {
        let others = self.members.iter().map(|other| other.member.peer);
        others.filter(|peer| group.is_idle_member(*peer)).collect()
    }

    /// Returns the voters that take no part although a link to their peers is up.
    fn absent(&self, group: &GroupView<'_>) -> Vec<(PeerId, Absence)> {
        let others = group.reported_conflicts();
        let elsewhere = Vec::from_iter(others.flat_map(|other| group.peers_in(other)));
        let absence = |voter: Member| {
            let peer = voter.peer;
            let silent = group.leader.is_none() && self.silent.contains(&peer);
            let is_up = |it: &PeerStatus| it.peer == peer && it.link == LinkState::Up;
            if elsewhere.contains(&peer) {
                Some((peer, Absence::OtherHistory))
            } else if is_linked(group, voter) {
                silent.then_some((peer, Absence::Silent))
            } else {
                self.peers
                    .iter()
                    .any(is_up)
                    .then_some((peer, Absence::WithoutLog))
            }
        };
        let newest = newer_voters(group).unwrap_or(group.configuration);
        let voters = newest.all_voters().into_iter();
        voters.filter_map(absence).collect()
    }
}

impl GroupStatus {
    /// Returns the part that a simulation records.
    pub(crate) fn summary(&self) -> env::Status {
        let is_voter = self.me.is_some_and(|me| self.configuration.is_voter(me));
        env::Status {
            group: u64::from_le_bytes(std::array::from_fn(|at| self.group.0[at])),
            peer: self.peer.0,
            role: match self.role {
                Role::Leader => "leader",
                Role::Candidate | Role::PreCandidate => "candidate",
                Role::Follower if is_voter => "follower",
                Role::Follower => "learner",
            },
            term: self.term.0,
            leader: self.leader.map(|it| it.peer.0),
            last: self.last.index.0,
            commit: self.commit.0,
        }
    }

    pub(crate) fn new(peer: PeerId, group: GroupId, form: Bootstrap) -> Self {
        Self {
            peer,
            group,
            form,
            genesis: None,
            me: None,
            role: Role::Follower,
            term: Term::default(),
            leader: None,
            base: Cursor::ZERO,
            last: Cursor::ZERO,
            commit: quorate_core::Index::default(),
            applied: Cursor::ZERO,
            version: Versions::BEGINNING,
            versions: Versions::ONLY_THE_FIRST,
            configuration: Arc::default(),
            configuration_committed: false,
            items: 0,
            bytes: 0,
            data_bytes: 0,
            max_state_bytes: None,
            enforces_quota: false,
            upgrade_holds: Vec::new(),
            digests_compared: None,
            digest_mismatches: Vec::new(),
            is_outrun: false,
            outrun: None,
            session: None,
            progress: None,
            peers: Arc::default(),
            idle_members: Vec::new(),
            tolerated_failures: None,
            detects_leader_crash: None,
            stuck_members: Vec::new(),
            unlinked_voters: None,
            survivable_zones: Vec::new(),
            critical_zones: Vec::new(),
            is_group_full: false,
            learners: Vec::new(),
            snapshots: Vec::new(),
            pinned_bytes: 0,
            entry_bytes: 0,
            refused: None,
            diverged: None,
            doubt: None,
            left: false,
            conflict: None,
            conflict_peers: Vec::new(),
            stepped_aside: false,
            epoch: 0,
            awaits: None,
            lacks_space: false,
            log_cut_short: false,
            poisoned: None,
            succeeds: false,
            elsewhere: None,
            closed: false,
            last_catch_up: None,
            names: MemberNames::default(),
            programs: Programs::default(),
            voting: Voting::default(),
            log_caught_up: false,
            is_lagging: false,
            has_slow_writes: false,
            are_writes_blocked: false,
            absent: Vec::new(),
            stalled: None,
        }
    }

    /// Combines `cursor` with the group's history. Returns `None` if there is no history yet.
    pub fn at(&self, cursor: Cursor) -> Option<Position> {
        Some(Position::new(self.genesis?, cursor))
    }

    /// Returns the final progress of the latest finished catch-up since this peer started.
    pub fn last_catch_up(&self) -> Option<&SessionProgress> {
        self.last_catch_up.as_deref()
    }

    /// Returns true if the state has reached 80 % of [`Self::max_state_bytes`].
    pub fn is_near_quota(&self) -> bool {
        let limit = self.max_state_bytes;
        limit.is_some_and(|limit| self.data_bytes >= limit - limit / 5)
    }

    /// Returns true if this peer is the leader.
    pub fn is_leader(&self) -> bool {
        self.role == Role::Leader
    }

    /// Returns true if this peer is a voter in the latest configuration.
    pub fn is_voter(&self) -> bool {
        self.me.is_some_and(|me| self.configuration.is_voter(me))
    }

    /// Returns true if this peer is the only voter in its latest configuration.
    pub(crate) fn votes_alone(&self) -> bool {
        self.is_voter() && self.configuration.all_voters().len() == 1
    }

    /// Returns true if this peer is a learner: it replicates the log but does not vote.
    pub fn is_learner(&self) -> bool {
        self.me.is_some_and(|me| self.configuration.is_learner(me))
    }

    /// Returns true if this peer is a member whose log matches a known leader's, with no catch-up
    /// in progress, no divergence, and all committed entries applied.
    pub fn is_caught_up(&self) -> bool {
        let member = self.is_voter() || self.is_learner();
        member
            && self.log_caught_up
            && self.doubt.is_none()
            && self.leader.is_some()
            && self.session.is_none()
            && self.applied.index >= self.commit
    }

    /// Returns true if this follower still fetches entries that it has missed.
    pub(crate) fn is_replaying(&self) -> bool {
        !self.is_leader() && (self.is_lagging || self.is_outrun || !self.log_caught_up)
    }

    /// Returns true if this peer follows no leader and reaches too few voters to elect one.
    ///
    /// Local reads and change streams then stay where they are, while the other peers may go on.
    /// An election among reachable voters does not count. [`Self::stall`] has the details.
    pub fn lacks_quorum(&self) -> bool {
        use StallReason::{NoQuorum, OnlyLearner};
        matches!(
            self.stalled,
            Some((NoQuorum { .. } | OnlyLearner { .. }, _))
        )
    }

    /// Returns true if this peer has no state to which it could apply the committed entries.
    pub(crate) fn lacks_state(&self) -> bool {
        let applied = self.applied.index;
        applied < self.base.index || (applied.0 == 0 && self.commit.0 > 0)
    }

    /// Returns the reason why the group is unavailable or this peer is not following it, or `None`
    /// if all is well.
    ///
    /// An election counts as a stall while it lasts.
    pub fn stall(&self) -> Option<Stall> {
        let (cause, since) = self.stalled.clone()?;
        Some(Stall::new(cause, since, self))
    }

    /// Returns the status of another peer, if it is known.
    pub fn peer(&self, peer: PeerId) -> Option<&PeerStatus> {
        let at = self.peers.binary_search_by_key(&peer, |it| it.peer);
        self.peers.get(at.ok()?)
    }

    /// Returns true if `peer` takes part in the group, and this peer has a link to it or needs
    /// none.
    pub(crate) fn reaches(&self, peer: PeerId) -> bool {
        // A peer that has lost all its links knows nothing of the idle members.
        let mut voters = self.configuration.voters.iter();
        self.is_linked(peer)
            || (self.idle_members.contains(&peer) && voters.any(|it| self.is_linked(it.peer)))
    }

    fn is_linked(&self, peer: PeerId) -> bool {
        let linked = |it: &PeerStatus| it.link == LinkState::Up;
        let absent = self.absent.iter().any(|(it, _)| *it == peer);
        peer == self.peer || (self.peer(peer).is_some_and(linked) && !absent)
    }

    /// Returns the voters that cannot be reached.
    pub(crate) fn missing(&self) -> Vec<PeerStatus> {
        let voters = self.awaited_voters().into_iter();
        voters
            .filter(|voter| !self.reaches(voter.peer))
            .filter_map(|voter| self.peer(voter.peer).copied())
            .collect()
    }

    /// Updates the status from the core and the driver. Returns true if anything changed.
    pub(crate) fn refresh(&mut self, view: &GroupView<'_>, shown: &Shown<'_>) -> bool {
        let mut next = self.updated(view, shown);
        if *self.configuration != *view.configuration {
            next.configuration = Arc::new(view.configuration.clone());
        }
        next.look(shown.now);
        let changed = *self != next;
        if changed {
            *self = next;
        }
        changed
    }

    fn updated(&self, view: &GroupView<'_>, shown: &Shown<'_>) -> Self {
        let (conflict, quota) = (view.reported_conflicts().next(), view.max_state_bytes());
        let outrun = view.outrun();
        Self {
            genesis: view.genesis,
            me: Some(view.me),
            role: view.role,
            term: view.ballot.term,
            leader: view.leader,
            base: quorate_core::unstable::readable_base(view),
            entry_bytes: view.log_bytes() + view.staged_bytes as u64,
            last: view.last,
            commit: view.commit,
            applied: view.applied,
            version: view.version(),
            versions: view.versions(),
            configuration: Arc::clone(&self.configuration),
            configuration_committed: view.configuration_index <= view.commit,
            items: shown.items,
            bytes: shown.bytes,
            data_bytes: shown.data_bytes,
            max_state_bytes: quota.map(|it| it.0),
            enforces_quota: quota.is_some_and(|it| it.1),
            upgrade_holds: view.upgrade_holds(),
            digests_compared: view.digests_compared(),
            digest_mismatches: view.digest_mismatches().collect(),
            is_outrun: outrun.is_some(),
            outrun,
            session: view.session(),
            progress: shown.progress.cloned(),
            peers: Arc::clone(shown.peers),
            idle_members: shown.idle_members(view),
            tolerated_failures: view.fault_tolerance().map(|(failures, _)| failures),
            detects_leader_crash: shown.detects_leader_crash,
            stuck_members: quorate_core::unstable::stuck_members(view),
            unlinked_voters: quorate_core::unstable::unlinked_voters(view),
            survivable_zones: zones(view, true),
            critical_zones: zones(view, false),
            is_group_full: view.is_group_full(),
            learners: shown.members.iter().filter_map(learner_reason).collect(),
            snapshots: view.snapshots().collect(),
            pinned_bytes: view.pinned_bytes(),
            refused: self.refused,
            diverged: self.diverged,
            doubt: view.divergence(),
            succeeds: self.succeeds,
            elsewhere: self.elsewhere.clone().filter(|_| view.genesis.is_none()),
            left: view.has_left(),
            conflict,
            conflict_peers: conflict.map_or_else(Vec::new, |other| view.peers_in(other)),
            stepped_aside: view.has_stepped_aside(),
            epoch: shown.epoch,
            awaits: view.awaits(),
            lacks_space: view.lacks_space(),
            log_cut_short: view.floor().is_some(),
            poisoned: view.poisoned,
            last_catch_up: shown.last_catch_up.cloned(),
            names: self.names.updated(view, shown.roster),
            programs: self.programs.updated(view),
            voting: Voting::of(view, shown),
            log_caught_up: view.is_log_caught_up(),
            is_lagging: quorate_core::unstable::is_lagging(view),
            has_slow_writes: quorate_core::unstable::has_slow_writes(view),
            are_writes_blocked: quorate_core::unstable::are_writes_blocked(view),
            absent: shown.absent(view),
            stalled: self.stalled.clone(),
            peer: self.peer,
            group: self.group,
            form: self.form,
            closed: false,
        }
    }

    /// Records that the network is closed on this peer.
    pub(crate) fn close(&mut self, now: DateTime<Utc>) {
        self.closed = true;
        self.look(now);
    }

    /// Recomputes the stall. A stall that continues keeps its start time.
    fn look(&mut self, now: DateTime<Utc>) {
        let before = self.stalled.take();
        self.stalled = StallReason::of(self).map(|cause| {
            let same = before.filter(|(it, _)| it.is_continued_by(&cause));
            let since = same.map_or(now, |(_, since)| since);
            (cause, since)
        });
    }
}

fn learner_reason(view: &MemberView) -> Option<(PeerId, LearnerReason)> {
    Some((view.member.peer, view.followed.as_ref()?.learner?))
}

/// Returns the voters' zones whose loss the group survives, or those whose loss it does not.
fn zones(view: &GroupView<'_>, is_survived: bool) -> Vec<String> {
    let zones = view.fault_tolerance().into_iter().flat_map(|it| it.1);
    let zones = zones.filter(|it| it.1 == is_survived);
    zones.map(|it| it.0.clone()).collect()
}
