//! A read-only view of a group, for checkers, status and tests.

use std::collections::{BTreeMap, BTreeSet};

use super::{Group, quiescence::QuiescentSets};
use crate::{
    configuration::Configuration,
    cursor::{Cursor, Index, Term},
    disk_op::HardState,
    entries::LogEntries,
    event::Role,
    fate::HistoryStatus,
    id::{GenesisId, Member, PeerId, SessionId},
    limits,
    membership::{Hold, MemberName, Membership, StuckReason},
    raft::{Raft, status::FollowerView},
    sync::DivergenceState,
    time::Time,
    versions::Versions,
};

/// One peer's view of a group. The view borrows the group and is cheap to create.
///
/// The values that a simulation checks after every step are fields. Methods compute the rest.
#[derive(Clone, Debug)]
pub struct GroupView<'a> {
    pub(super) group: &'a Group,
    quiescent: &'a QuiescentSets,
    /// The id of this peer's history, if it has one.
    pub genesis: Option<GenesisId>,
    /// This peer and its incarnation.
    pub me: Member,
    /// This peer's role.
    pub role: Role,
    /// The hard state: the current term and vote.
    pub ballot: HardState,
    /// The known leader, which may be this peer.
    pub leader: Option<Member>,
    /// The cursor before the first entry of the log.
    pub base: Cursor,
    /// The log's entries after `base`.
    pub entries: &'a LogEntries,
    /// The last cursor of the log.
    pub last: Cursor,
    /// The last index known to be durable here.
    pub durable: Index,
    /// The commit index.
    pub commit: Index,
    /// The last cursor the state has applied.
    pub applied: Cursor,
    /// The latest configuration in the log, committed or not.
    pub configuration: &'a Configuration,
    /// The index of that configuration.
    pub configuration_index: Index,
    /// Bytes of proposed entries that are not committed.
    pub uncommitted_bytes: usize,
    /// Bytes of entries that are staged while the state is restored.
    pub staged_bytes: usize,
    /// The number of pending client requests.
    pub waiting: usize,
    /// The reason why the group is poisoned on this peer, if it is.
    pub poisoned: Option<&'static str>,
    /// The last entry applied before a state machine failure, until the state is rebuilt.
    pub state_lost: Option<Cursor>,
}

impl<'a> GroupView<'a> {
    /// Returns the term of the entry at `index`, if the log holds it or starts right after it.
    pub fn term_at(&self, index: Index) -> Option<Term> {
        if index == self.base.index {
            return Some(self.base.term);
        }
        let offset = index.0.checked_sub(self.base.index.0 + 1)?;
        Some(self.entries.get(usize::try_from(offset).ok()?)?.term)
    }

    /// Returns true once the local log matches the leader's up to the commit index that the leader
    /// reported at first contact.
    ///
    /// A restarted peer hears from a leader before it learns which entries it lacks.
    pub fn is_log_caught_up(&self) -> bool {
        let level = |raft: &Raft| raft.matched() >= raft.commit() && raft.reached_catch_up_target();
        self.raft().is_some_and(level)
    }

    /// Returns true if, for several seconds, the group has committed entries faster than this
    /// follower receives them. The follower cannot catch up while that lasts.
    pub fn is_outrun(&self) -> bool {
        self.outrun().is_some()
    }

    /// Returns the two rates while [`Self::is_outrun`] is true.
    pub fn outrun(&self) -> Option<crate::membership::Outrun> {
        self.raft()?.outrun()
    }

    /// Returns true if this peer has seen an established history, and so will not bootstrap in this
    /// incarnation.
    pub fn has_met(&self) -> bool {
        self.group.formation.has_met()
    }

    /// Returns this peer's view of each other member of the latest configuration.
    pub fn members(&self) -> Vec<MemberView> {
        let views = |raft| self.group.member_views(raft, self.quiescent);
        self.raft().map(views).unwrap_or_default()
    }

    /// Returns the members with their names, and with the leader's answer to the latest
    /// [`crate::PeerInput::QueryMembers`].
    pub fn membership(&self) -> Membership {
        self.raft().map(Raft::membership).unwrap_or_default()
    }

    /// Returns how many more voters may fail, and for each of the voters' zones whether the group
    /// survives its loss. Returns `None` without a leader, or under one of an earlier release.
    pub fn fault_tolerance(&self) -> Option<(usize, &'a [(String, bool)])> {
        let tolerance = self.raft()?.tolerance()?;
        Some((tolerance.failures, &tolerance.zones))
    }

    /// Returns true if this peer lacks a link to the member `peer` only because it needs none. The
    /// leader has a link to that member.
    pub fn is_idle_member(&self, peer: PeerId) -> bool {
        self.group.is_idle_member(peer)
    }

    /// Returns true if the leader has refused this peer, because the group has no room for it.
    pub fn is_group_full(&self) -> bool {
        self.group.joining.is_refused()
    }

    /// Returns the hold on `peer` in the latest configuration.
    pub fn hold(&self, peer: PeerId) -> Option<Hold> {
        self.raft()?.hold(peer)
    }

    /// Returns the smallest limit on the state's size that a voter has announced, and whether it
    /// is enforced. See [`crate::MemberProfile::max_state_bytes`].
    pub fn max_state_bytes(&self) -> Option<(u64, bool)> {
        quota(self).map(|quota| (quota.bytes, quota.is_enforced))
    }

    /// Returns the members that hold upgrades, each with the version at which it holds them.
    pub fn upgrade_holds(&self) -> Vec<(PeerId, u32)> {
        let Configuration {
            voters, learners, ..
        } = self.configuration;
        let profiles = self.group.profiles(voters.iter().chain(learners));
        let holds = profiles.filter_map(|(peer, it)| Some((peer, it.held_version?)));
        holds.collect()
    }

    /// Returns the last cursor at which this peer compared its digest with another member's, in a
    /// periodic comparison.
    pub fn digests_compared(&self) -> Option<Cursor> {
        self.group.state_sync.comparison.compared
    }

    /// Returns the members whose digests differed from this peer's at their last comparison.
    pub fn digest_mismatches(&self) -> impl Iterator<Item = PeerId> + 'a {
        self.group.state_sync.comparison.differing.iter().copied()
    }

    /// Returns the state machine version that applies the next command.
    pub fn version(&self) -> u32 {
        self.group.applier.version()
    }

    /// Returns the versions that the local state machine can run. If they exclude the active
    /// version, this peer replicates and votes but applies no command.
    pub fn versions(&self) -> Versions {
        self.group.applier.versions()
    }

    /// Returns the target of this leader's leadership transfer, if one is in progress.
    pub fn leader_transfer(&self) -> Option<Member> {
        self.raft().and_then(Raft::transferee)
    }

    /// Returns true if the group is idle, and link heartbeats stand in for its own.
    pub fn is_quiescent(&self) -> bool {
        self.group.is_quiescent()
    }

    /// Returns true if a request to leave the group is pending.
    pub fn is_leaving(&self) -> bool {
        self.raft().is_some_and(Raft::is_leaving)
    }

    /// Returns true if this incarnation has left the group.
    pub fn has_left(&self) -> bool {
        self.group.joining.has_left() || self.raft().is_some_and(Raft::has_left)
    }

    /// Returns the most unacknowledged appends, and bytes of entries, in flight to any one member.
    pub fn in_flight(&self) -> (usize, usize) {
        self.raft().map_or((0, 0), Raft::in_flight)
    }

    /// Returns how many bytes the log's entries have.
    pub fn log_bytes(&self) -> u64 {
        self.raft().map_or(0, |raft| raft.log().bytes())
    }

    /// Returns the catch-up in progress, if any.
    pub fn session(&self) -> Option<SessionView> {
        self.group.session_view()
    }

    /// Returns the anchors of the live snapshots, in order.
    pub fn snapshots(&self) -> impl ExactSizeIterator<Item = Cursor> + 'a {
        self.group.state_sync.anchors()
    }

    /// Returns the bytes that snapshots pin beyond the live state, as last measured.
    pub fn pinned_bytes(&self) -> u64 {
        self.group.state_sync.provider.pinned_bytes()
    }

    /// Returns the divergence that stops this peer from applying entries, and its anchor.
    pub fn divergence(&self) -> Option<(DivergenceState, Cursor)> {
        self.group.state_sync.divergence.doubt
    }

    /// Returns the cursors of the two latest checkpoints, the older one first. A missing checkpoint
    /// is [`Cursor::ZERO`].
    pub fn checkpoints(&self) -> [Cursor; 2] {
        self.group.checkpoints.kept()
    }

    /// Returns whether the local history is empty, used or dissolved.
    pub fn history_status(&self) -> HistoryStatus {
        self.group.history.status()
    }

    /// Returns other histories of the group that this one is in conflict with: both have user
    /// commands.
    pub fn conflicts(&self) -> &'a BTreeSet<GenesisId> {
        self.group.split_brain.conflicts()
    }

    /// Returns all histories that this peer reports as a conflict: [`Self::conflicts`], and those
    /// that have not dissolved in time, as when one side has no quorum.
    pub fn reported_conflicts(&self) -> impl Iterator<Item = GenesisId> + 'a {
        self.group.split_brain.reported()
    }

    /// Returns the connected peers that are members of the history `genesis`.
    pub fn peers_in(&self, genesis: GenesisId) -> Vec<PeerId> {
        self.group.peers_in(genesis)
    }

    /// Returns true if this peer has stepped aside and has not joined another history yet.
    pub fn has_stepped_aside(&self) -> bool {
        self.genesis.is_none() && self.group.split_brain.has_stepped_aside()
    }

    /// Returns the history that this peer waits to join after its own was dissolved.
    pub fn awaits(&self) -> Option<GenesisId> {
        let went_to = self.group.split_brain.went_to();
        went_to.filter(|_| self.genesis.is_none())
    }

    /// Returns each dissolved history, and the history that it dissolved into.
    pub fn tombstones(&self) -> &'a BTreeMap<GenesisId, GenesisId> {
        self.group.split_brain.tombstones()
    }

    /// Returns the vote floor: the last cursor of the log before corruption removed its end. Until
    /// the log reaches that cursor again, this peer votes as if it had, and does not campaign.
    pub fn floor(&self) -> Option<Cursor> {
        self.raft().and_then(Raft::vote_floor)
    }

    /// Returns true if the disk has no space for pending writes.
    pub fn lacks_space(&self) -> bool {
        self.raft().is_some_and(Raft::reports_full_disk)
    }

    fn raft(&self) -> Option<&'a Raft> {
        self.group.raft.as_ref()
    }
}

/// Returns the highest commit index that a leader has reported, which the log of a lagging peer has
/// not reached.
pub fn leader_commit(view: &GroupView<'_>) -> Index {
    view.raft().map_or(view.commit, Raft::leader_commit)
}

/// Returns true if this peer has lacked a committed entry for several seconds.
pub fn is_lagging(view: &GroupView<'_>) -> bool {
    view.raft().is_some_and(Raft::is_lagging)
}

/// Returns true if this follower's writes wait for the leader's answer for several seconds.
pub fn has_slow_writes(view: &GroupView<'_>) -> bool {
    view.raft().is_some_and(Raft::has_slow_writes)
}

/// On the leader: returns the rates of `member` if it cannot catch up with the writes.
pub fn outrun_member(view: &GroupView<'_>, member: Member) -> Option<crate::membership::Outrun> {
    view.raft()?.outrun_member(member)
}

/// Returns the members that have announced a name.
pub fn member_names<'a>(view: &GroupView<'a>) -> impl Iterator<Item = (PeerId, &'a MemberName)> {
    let configuration = view.configuration;
    let members = configuration.voters.iter().chain(&configuration.learners);
    let profiles = view.group.profiles(members);
    profiles.filter_map(|(peer, profile)| Some((peer, profile.name.as_ref()?)))
}

/// Returns the voters of another peer's log, if that log is more recent and no leader is known.
pub fn newer_voters<'a>(view: &GroupView<'a>) -> Option<&'a Configuration> {
    Some(&view.group.newer_voters()?.configuration)
}

/// Returns true if this peer has a link to that incarnation, which has opened the group.
pub fn is_linked(view: &GroupView<'_>, member: Member) -> bool {
    view.group.presence.linked().contains(&member)
}

/// Returns the stuck members: all on the leader, and the voters elsewhere.
pub fn stuck_members(view: &GroupView<'_>) -> Vec<(PeerId, StuckReason)> {
    view.raft().map(Raft::stuck_members).unwrap_or_default()
}

/// Returns true if the leader has announced that writes wait for a stuck voter.
pub fn are_writes_blocked(view: &GroupView<'_>) -> bool {
    let tolerance = view.raft().and_then(Raft::tolerance);
    tolerance.is_some_and(|tolerance| tolerance.is_blocked)
}

/// Returns the member that this learner has as its parent in the replication tree.
pub fn parent(view: &GroupView<'_>) -> Option<Member> {
    view.group.parent()
}

/// Returns the cursor after which the log can be read. The entries up to [`GroupView::base`] are
/// evicted, and must be read from the disk.
pub fn readable_base(view: &GroupView<'_>) -> Cursor {
    view.raft().map_or(Cursor::ZERO, Raft::readable_base)
}

/// Returns the index after which the group waits for evicted entries, if it does.
pub fn wanted_entries(view: &GroupView<'_>) -> Option<Index> {
    view.group.wanted_entries()
}

/// Returns the index of a follower's state, if the leader wants to know its difference to the own.
pub fn wanted_difference(view: &GroupView<'_>) -> Option<Index> {
    view.raft()?.wanted_difference()
}

/// Returns the progress of this peer's replay, if one is running.
pub fn replay(view: &GroupView<'_>) -> Option<crate::catch_up::ReplayView> {
    view.group.replay_view()
}

/// Returns true if a parent has sent this peer entries that no leader has confirmed.
pub fn has_unchecked_entries(view: &GroupView<'_>) -> bool {
    view.raft().is_some_and(Raft::has_unchecked_entries)
}

/// Returns the voter through which this peer reaches `member`, if the two use a tunnel.
pub fn tunnel(view: &GroupView<'_>, member: Member) -> Option<Member> {
    view.group.tunnels.via(member)
}

/// This peer's view of another member.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct MemberView {
    /// The member.
    pub member: Member,
    /// Whether this peer has a link to the member.
    pub linked: bool,
    /// When `linked` last changed, or `None` if this process never had a link to the member.
    pub since: Option<Time>,
    /// The time of the member's last Raft message, or of the last link heartbeat or ack that stood
    /// in for one. A follower tracks only its leader.
    pub heard: Option<Time>,
    /// The member's replication progress, known only on the leader.
    pub followed: Option<FollowerView>,
}

/// The progress of a catch-up.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct SessionView {
    /// The id of the catch-up.
    pub session: SessionId,
    /// The last entry that the snapshot covers, once a snapshot is chosen.
    pub anchor: Option<Cursor>,
    /// The number of items verified so far.
    pub verified: u64,
    /// The number of items in the snapshot.
    pub total: u64,
    /// The number of entries after the anchor that wait for the snapshot to be installed.
    pub staged: u64,
}

impl Group {
    /// Returns a read-only view of the group.
    #[inline(always)]
    pub(crate) fn view<'a>(&'a self, quiescent: &'a QuiescentSets) -> GroupView<'a> {
        // Checked once and not per field, because a simulation builds a view after every step.
        let Some(raft) = &self.raft else {
            return self.view_without_history(quiescent);
        };
        let (log, (configuration_index, configuration)) = (raft.log(), raft.configuration());
        GroupView {
            group: self,
            quiescent,
            genesis: self.genesis(),
            me: self.me,
            role: raft.role(),
            ballot: raft.hard_state(),
            leader: raft.leader(),
            base: log.base(),
            entries: log.entries(),
            last: log.last(),
            durable: log.durable().index(),
            commit: raft.commit(),
            applied: self.applier.applied,
            configuration,
            configuration_index,
            uncommitted_bytes: raft.uncommitted_bytes(),
            staged_bytes: raft.staged_bytes(),
            waiting: raft.waiting(),
            poisoned: raft.poisoned(),
            state_lost: self.state_lost_at(),
        }
    }

    #[inline(always)]
    fn view_without_history<'a>(&'a self, quiescent: &'a QuiescentSets) -> GroupView<'a> {
        static NO_ENTRIES: LogEntries = LogEntries::new();
        static NO_MEMBERS: Configuration = Configuration {
            voters: Vec::new(),
            outgoing: Vec::new(),
            learners: Vec::new(),
        };
        GroupView {
            group: self,
            quiescent,
            genesis: self.genesis(),
            me: self.me,
            role: self.role(),
            ballot: HardState::default(),
            leader: None,
            base: Cursor::ZERO,
            entries: &NO_ENTRIES,
            last: Cursor::ZERO,
            durable: Index(0),
            commit: Index(0),
            applied: self.applier.applied,
            configuration: &NO_MEMBERS,
            configuration_index: Index(0),
            uncommitted_bytes: 0,
            staged_bytes: 0,
            waiting: 0,
            poisoned: None,
            state_lost: self.state_lost_at(),
        }
    }

    /// Returns this peer's view of each other member.
    fn member_views(&self, raft: &Raft, quiescent: &QuiescentSets) -> Vec<MemberView> {
        let mut members = raft.configuration().1.members();
        members.retain(|member| *member != self.me);
        members
            .into_iter()
            .map(|member| MemberView {
                member,
                linked: self.presence.linked().contains(&member),
                since: self.presence.changed_at(member.peer),
                heard: quiescent.last_contact(raft, member),
                followed: raft.followed(member),
            })
            .collect()
    }
}

/// Returns two healthy voters that have no link to each other, according to the leader.
pub fn unlinked_voters(view: &GroupView<'_>) -> Option<[PeerId; 2]> {
    view.raft()?.tolerance()?.unlinked
}

/// The smallest limit on the state's size among the voters.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Quota {
    /// The limit.
    pub bytes: u64,
    /// Whether writes beyond the limit are refused.
    pub is_enforced: bool,
    /// A voter that has announced the limit.
    pub voter: PeerId,
}

/// Returns the group's quota, if a voter has announced a limit.
pub fn quota(view: &GroupView<'_>) -> Option<Quota> {
    let is_new_group = view.ballot.term.0 >= limits::FIRST_TERMS.start;
    let Configuration {
        voters, outgoing, ..
    } = view.configuration;
    let profiles = view.group.profiles(voters.iter().chain(outgoing));
    let quotas = profiles.filter_map(|(voter, profile)| {
        Some(Quota {
            bytes: profile.max_state_bytes?,
            is_enforced: is_new_group || !profile.is_default_limit,
            voter,
        })
    });
    quotas.min_by_key(|quota| (!quota.is_enforced, quota.bytes))
}

/// Returns the limit on the state's size that this peer announces.
pub fn own_state_limit(view: &GroupView<'_>) -> Option<u64> {
    view.group.directory.own.max_state_bytes
}

/// Returns true while a client waits for a checkpoint.
pub fn is_checkpoint_awaited(view: &GroupView<'_>) -> bool {
    view.group.checkpoints.is_awaited()
}

/// A snapshot that a peer does not restore, because it cannot fit into the peer's memory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Oversized {
    /// The size of the snapshot.
    pub bytes: u64,
    /// The size of the largest snapshot that the peer restores.
    pub limit: u64,
}

/// Returns the snapshot that keeps this peer from catching up, if there is one.
pub fn oversized_snapshot(view: &GroupView<'_>) -> Option<Oversized> {
    let catch_up = view.group.state_sync.session.as_ref()?;
    Some(Oversized {
        bytes: catch_up.session.oversized()?,
        limit: view.group.memory.snapshot_bytes(),
    })
}

/// Returns the voters without a disk, if the quorum needs one although another voter has a disk.
pub fn needed_memory_voters(view: &GroupView<'_>) -> Vec<PeerId> {
    let voters = &view.configuration.voters;
    let profiles = || view.group.profiles(voters.iter());
    let in_memory = || profiles().filter(|(_, profile)| profile.is_in_memory);
    let count = in_memory().count();
    if 2 * count < voters.len() || count == profiles().count() {
        return Vec::new();
    }
    in_memory().map(|(peer, _)| peer).collect()
}

/// Returns the learners in memory, if a group with a durable voter has fewer than `wanted` voters
/// that can return. A voter in memory that is gone never does.
pub fn unused_memory_learners(view: &GroupView<'_>, wanted: usize) -> Vec<PeerId> {
    let Configuration {
        voters, learners, ..
    } = view.configuration;
    let known = || view.group.profiles(voters.iter());
    let is_present = |peer: PeerId| peer == view.me.peer || view.group.is_linked(peer);
    let lost = known().filter(|(peer, profile)| profile.is_in_memory && !is_present(*peer));
    if voters.len() - lost.count() >= wanted || known().all(|(_, it)| it.is_in_memory) {
        return Vec::new();
    }
    let in_memory = view.group.profiles(learners.iter());
    let in_memory = in_memory.filter(|(peer, profile)| profile.is_in_memory && is_present(*peer));
    in_memory.map(|(peer, _)| peer).collect()
}

/// Returns the voters that the group has removed by itself without a successor, until they are
/// back, an operator has removed them, or the group has as many voters again.
pub fn dropped_voters(view: &GroupView<'_>) -> Vec<PeerId> {
    view.raft().map(Raft::dropped_voters).unwrap_or_default()
}

/// Returns the zone that has half of the voters or more, although they are in three zones.
pub fn dominant_zone<'a>(view: &GroupView<'a>) -> Option<&'a str> {
    let voters = &view.configuration.voters;
    let profiles = view.group.profiles(voters.iter());
    let mut zones = Vec::from_iter(profiles.filter_map(|(_, profile)| profile.zone.as_deref()));
    zones.sort_unstable();
    let groups = || zones.chunk_by(|one, other| one == other);
    let largest = groups().max_by_key(|zone| zone.len())?;
    (groups().count() >= 3 && 2 * largest.len() >= voters.len()).then(|| largest[0])
}

/// Returns the member that has recently lost the leadership because it was too slow.
pub fn slow_leader(view: &GroupView<'_>) -> Option<PeerId> {
    let deposed = view.raft()?.deposed()?;
    (view.leader.is_none_or(|leader| leader.peer != deposed)).then_some(deposed)
}
