//! The leader's side of the tree: its record of each follower, and the changes that it sends.
//!
//! A learner with a confirmed parent is *relayed*. The leader sends it no entries, and one
//! heartbeat per [`ROUND`]. The skipped heartbeats count as answered if the last real one was, so
//! the leader's other timeouts need no special case.

use std::{collections::VecDeque, time::Duration};

use super::{
    super::{
        Raft,
        replication::{heartbeat::aligned, progress::Progress},
    },
    shape::{Node, Shape, fan_out},
};
use crate::{
    canary::Bug,
    cursor::Index,
    id::{Member, PeerId},
    limits,
    membership::{MemberProfile, StuckReason},
    outbox::Outbox,
    raft::assessment::Duty,
    time::Time,
    wire::{Assignment, Capabilities, TreeMessage, TreeStatus},
};

/// The time between two heartbeats to a relayed learner, unless the profile's interval is longer.
pub(in crate::raft) const ROUND: Duration = Duration::from_millis(500);

/// The time that a learner gets to reach its parent: longer than one dial may take.
const TRIAL: Duration = Duration::from_secs(6);

/// How long a learner keeps a new parent although it is late, and stays with the leader once it was
/// considered for a promotion. A new leader also waits this long for an inherited parent.
const SETTLING: Duration = Duration::from_secs(3);

/// The longest backoff. A parent that has lasted this long also ends it.
const MAX_BACKOFF: Duration = Duration::from_secs(256);

/// The failed parents that are remembered for each learner.
const AVOIDED: usize = 4;

/// The leader's record of one follower's place in the tree.
#[derive(Clone, Hash, Debug, Default)]
pub(crate) struct Branch {
    parent: Option<Member>,
    revision: u64,
    /// When `parent` was assigned.
    since: Time,
    status: Option<TreeStatus>,
    /// When an unanswered assignment is repeated.
    repeat_at: Time,
    pub(super) check_at: Time,
    avoided: VecDeque<PeerId>,
    failures: u32,
    /// When the learner may get a new parent.
    move_at: Time,
    /// When the follower may get new children, after it has made all of its children late.
    serve_at: Time,
    /// Until when the learner is a candidate for a promotion.
    promote_until: Time,
    heartbeat_at: Time,
    /// When the oldest unanswered heartbeat was sent.
    unanswered: Option<Time>,
}

impl Branch {
    /// Returns the parent from which the learner has confirmed that it gets its entries.
    #[inline]
    pub(in crate::raft) fn confirmed_parent(&self) -> Option<Member> {
        let is_confirmed = |parent: &Member| {
            (self.status).is_some_and(|status| status.parent == Some(*parent) && status.is_accepted)
        };
        self.parent.filter(is_confirmed)
    }

    /// Returns true if the learner has not answered the latest assignment in full.
    pub(in crate::raft) fn is_pending(&self) -> bool {
        let is_answered = self.revision == 0 || self.answer().is_some();
        !is_answered || self.confirmed_parent() != self.parent
    }

    /// Starts again for a new stream, in which the learner reports the parent that it has.
    pub(in crate::raft) fn relink(&mut self) {
        self.parent = None;
        self.revision = 0;
        self.status = None;
    }

    #[inline]
    pub(in crate::raft) fn note_ack(&mut self) {
        self.unanswered = None;
    }

    /// Returns true if a heartbeat must be sent now, and records it.
    #[inline]
    pub(in crate::raft) fn take_heartbeat(&mut self, now: Time, interval: Duration) -> bool {
        if self.confirmed_parent().is_none() {
            return true;
        }
        let is_due = now >= self.heartbeat_at;
        if is_due {
            self.heartbeat_at = aligned(now, ROUND.max(interval));
            self.unanswered.get_or_insert(now);
        }
        is_due
    }

    /// Returns the range that a candidate for a promotion must have checked now.
    pub(super) fn due_check(&self, now: Time) -> Option<(Index, Index)> {
        let is_due = now < self.promote_until && now >= self.check_at && self.parent.is_none();
        self.answer().filter(|_| is_due)?.unchecked
    }

    fn answer(&self) -> Option<TreeStatus> {
        self.status
            .filter(|status| status.revision == self.revision)
    }

    fn assign(&mut self, now: Time, parent: Option<Member>) {
        self.parent = parent;
        self.since = now;
        self.repeat_at = now;
        self.revision += 1;
    }

    /// Returns true if the learner has given its parent up, or has not reached it in time.
    fn has_failed(&self, now: Time) -> bool {
        let is_given_up = self
            .answer()
            .is_some_and(|status| status.parent != self.parent);
        let is_unreached = self.confirmed_parent().is_none() && now.since(self.since) >= TRIAL;
        self.parent.is_some() && (is_given_up || is_unreached)
    }

    /// Avoids the current parent. From the third failure on, the next attempt waits.
    fn note_failure(&mut self, now: Time) {
        if now.since(self.since) >= MAX_BACKOFF {
            self.failures = 0;
        }
        self.failures += 1;
        self.avoided.extend(self.parent.map(|parent| parent.peer));
        self.avoided
            .drain(..self.avoided.len().saturating_sub(AVOIDED));
        if let Some(doublings) = self.failures.checked_sub(3) {
            let backoff = Duration::from_secs(2 << doublings.min(8));
            self.move_at = now.after(backoff.min(MAX_BACKOFF));
        }
    }
}

impl Raft {
    /// Takes a learner's status. The first one of a stream may name a parent, which is kept.
    pub(super) fn on_tree_status(
        &mut self,
        now: Time,
        from: Member,
        status: TreeStatus,
        out: &mut Outbox,
    ) {
        let progress = self.role.progress_mut(from);
        let Some(progress) = progress.filter(|progress| progress.stream_id() == status.stream_id)
        else {
            return;
        };
        let branch = &mut progress.branch;
        if branch
            .status
            .is_some_and(|known| known.revision > status.revision)
        {
            return;
        }
        if branch.status.replace(status).map(|known| known.unchecked) != Some(status.unchecked) {
            branch.check_at = now;
        }
        if branch.revision == 0 && (status.parent.is_some() || status.unchecked.is_some()) {
            branch.assign(now, status.parent);
        }
        self.send_check(now, from, out);
    }

    /// Has `member` leave its parent and check its relayed entries, so that it can be promoted.
    pub(in crate::raft) fn prepare_promotion(&mut self, now: Time, member: Member) {
        let progress = self.role.progress_mut(member);
        if let Some(progress) = progress.filter(|progress| progress.branch.status.is_some()) {
            progress.branch.promote_until = now.after(SETTLING);
        }
    }

    /// Returns true if every entry of `member` is known to be the leader's.
    pub(in crate::raft) fn has_checked_log(&self, member: Member) -> bool {
        let Some(leader) = self.role.leader() else {
            return false;
        };
        let is_skipped = self.planted.has_bug(Bug::RelayedLogUnchecked);
        let is_checked = |status: TreeStatus| {
            status.parent.is_none() && (status.unchecked.is_none() || is_skipped)
        };
        leader
            .followers
            .get(&member)
            .is_some_and(|progress| match progress.branch.status {
                // The member of a small group reports only if there is something to check.
                None => !self.is_sparse() || !self.knows_tree(member),
                Some(_) => {
                    progress.branch.parent.is_none()
                        && progress.branch.answer().is_some_and(is_checked)
                }
            })
    }

    /// On the leader, at each heartbeat: repairs the tree, and sends the assignments that are due.
    pub(in crate::raft) fn tick_tree(&mut self, now: Time, out: &mut Outbox) {
        let Some(leader) = self.role.leader() else {
            return;
        };
        if !self.is_sparse()
            && leader
                .followers
                .values()
                .all(|progress| progress.branch.revision == 0)
        {
            return;
        }
        let members = Vec::from_iter(leader.followers.keys().copied());
        self.observe_followers(now);
        let mut shape = self.shape(now, &members);
        let is_slow = |at: usize| shape.nodes[at].is_late && shape.nodes[at].parent.is_some();
        let suspects = (0..members.len()).filter(|at| is_slow(*at));
        let mut bottlenecks = Vec::from_iter(suspects.filter_map(|at| shape.nodes[at].parent));
        bottlenecks.retain(|at| shape.is_bottleneck(*at));
        for at in &bottlenecks {
            shape.nodes[*at].takes_children = false;
        }
        shape.improve();
        let plan = Vec::from_iter(shape.nodes.iter().map(|node| (node.parent, node.is_late)));
        for (at, (parent, is_late)) in plan.into_iter().enumerate() {
            let (member, parent) = (members[at], parent.map(|position| members[position]));
            if let Some(progress) = self
                .role
                .progress_mut(member)
                .filter(|_| bottlenecks.contains(&at))
            {
                progress.branch.serve_at = now.after(SETTLING * 4);
            }
            self.send_assignment(now, member, (parent, is_late), out);
            self.send_check(now, member, out);
        }
    }

    /// Counts skipped heartbeats as answered, and drops failed parents.
    fn observe_followers(&mut self, now: Time) {
        let Some(leader) = self.role.leader_mut() else {
            return;
        };
        for (member, progress) in leader.followers.iter_mut() {
            let round_trip = self.timeouts.round_trip_to(*member);
            let unanswered = progress.branch.unanswered;
            if progress.branch.confirmed_parent().is_some()
                && unanswered.is_none_or(|at| now.since(at) <= round_trip)
                && now.since(progress.last_contact()) <= self.profile.heartbeat * 2
            {
                progress.assume_contact(now);
            }
            let branch = &mut progress.branch;
            if branch.has_failed(now) {
                branch.note_failure(now);
                branch.assign(now, None);
            } else if branch.parent.is_none() && now.since(branch.since) >= MAX_BACKOFF {
                branch.avoided.clear();
            }
        }
    }

    /// Returns what the choice of parents depends on. `members` are the followers, in order.
    fn shape(&self, now: Time, members: &[Member]) -> Shape<'_> {
        let configuration = self.configurations.latest().1;
        // A voter of an earlier release could lead, and would promote without a check.
        let is_off = |voter: &Member| {
            self.peers.lacks(voter.peer, Capabilities::REPLICATION_TREE)
                || self
                    .profile_of(*voter)
                    .is_some_and(|profile| profile.disables_tree)
        };
        let is_on = configuration.learners.len() > limits::FEW_LEARNERS
            && !configuration.voters.iter().any(is_off);
        let followers = self.role.leader().map(|leader| leader.followers.iter());
        let node = |(member, progress): (&Member, &Progress)| {
            if is_on {
                self.node(now, *member, progress, members)
            } else {
                Node::default()
            }
        };
        Shape {
            nodes: followers.into_iter().flatten().map(node).collect(),
            fan_out: fan_out(configuration.voters.len()),
            planted: self.planted,
        }
    }

    fn node(&self, now: Time, member: Member, progress: &Progress, all: &[Member]) -> Node<'_> {
        let branch = &progress.branch;
        let profile = self.profile_of(member);
        let votes = self.configurations.latest().1.is_voter(member);
        let follows = self.knows_tree(member)
            && now.since(progress.last_contact()) < self.profile.election_max
            && !progress.is_restoring()
            && !progress.stateless();
        let is_settled = progress.is_replicating()
            && now.since(progress.stable_since()) >= self.profile.heartbeat * 4;
        let is_trusted = votes
            || self.peers.is_trusted(member.peer)
            || self.planted.has_bug(Bug::UntrustedParent);
        let is_judged = !self.planted.has_bug(Bug::StuckParentKept);
        let assessment = self.assess(now, member);
        let stuck = assessment.stuck.filter(|_| is_judged);
        // A lagging member keeps its children here, because its own parent may be the cause.
        let serves = follows
            && stuck.is_none_or(|reason| reason == StuckReason::Lagging)
            && is_trusted
            && self.peers.has_path(member)
            && profile.is_some_and(MemberProfile::takes_children)
            && !self.has_asked_to_leave(member.peer);
        let is_child = follows
            && !votes
            && now >= branch.promote_until
            && profile.is_some_and(|profile| !profile.disables_tree);
        let is_expected = !progress.spoke() && now.since(progress.stable_since()) < SETTLING;
        let has_had_time = branch.parent.is_none() || now.since(branch.since) >= SETTLING;
        // Until this leader has committed an entry, an earlier one's promotion may still prevail.
        let may_move = is_child
            && self.is_established_leader()
            && is_settled
            && has_had_time
            && branch.status.is_some()
            && now >= branch.move_at;
        let position = |peer: &PeerId| all.binary_search_by_key(peer, |other| other.peer).ok();
        let positions = |peers: &mut dyn Iterator<Item = &PeerId>| {
            if may_move {
                peers.filter_map(position).collect()
            } else {
                Vec::new()
            }
        };
        let parent = branch.parent.filter(|_| is_child);
        Node {
            parent: parent.and_then(|parent| all.binary_search(&parent).ok()),
            zone: profile.and_then(|profile| profile.zone.as_deref()),
            keeps_children: serves || is_expected,
            takes_children: serves
                && is_settled
                && assessment.can(Duty::Feed)
                && now >= branch.serve_at,
            is_late: self.is_late(member, progress),
            is_stuck: stuck.is_some(),
            has_moved: now.since(branch.since) < SETTLING && branch.failures > 0,
            may_move,
            avoided: positions(&mut branch.avoided.iter()),
            linked: positions(&mut progress.links.reported()),
        }
    }

    /// Records the parent that was chosen for `member`, and sends the assignment until the learner
    /// answers. A late learner is asked again too, in case its last status was lost.
    fn send_assignment(
        &mut self,
        now: Time,
        member: Member,
        (parent, is_late): (Option<Member>, bool),
        out: &mut Outbox,
    ) {
        let is_learner = self.configurations.latest().1.is_learner(member);
        let must_report = self.is_sparse() && is_learner && self.knows_tree(member);
        let heartbeat = self.profile.heartbeat;
        let slack = (ROUND.max(heartbeat) * 2 - heartbeat).min(limits::IDLE_SLACK);
        let repeat_at = now.after(self.append_timeout() + self.timeouts.round_trip_to(member));
        let Some(progress) = self.role.progress_mut(member) else {
            return;
        };
        let stream_id = progress.stream_id();
        let has_answered = progress.versions().is_some();
        let branch = &mut progress.branch;
        if branch.parent != parent {
            if is_late && branch.parent.is_some() {
                out.mark(match parent {
                    Some(_) => "tree.late_learner_moved",
                    None => "tree.late_learner_returned",
                });
                branch.note_failure(now);
            }
            branch.assign(now, parent);
        }
        let is_unknown = must_report && branch.status.is_none() && has_answered;
        let is_due = is_unknown || branch.is_pending() || (is_late && parent.is_some());
        if is_due && now >= branch.repeat_at {
            branch.repeat_at = repeat_at;
            let assignment = Assignment {
                stream_id,
                revision: branch.revision,
                parent,
                slack_ms: slack.as_millis() as u32,
            };
            out.tree(member, TreeMessage::Assign(assignment));
        }
    }

    fn knows_tree(&self, member: Member) -> bool {
        self.peers.has(member.peer, Capabilities::REPLICATION_TREE)
    }
}
