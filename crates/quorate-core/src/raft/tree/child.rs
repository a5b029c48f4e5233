//! The child's end of a subscription, and its status for the leader.
//!
//! A child keeps its parent when the leader changes, so that the tree outlives an election. It
//! gives the parent up after a refusal, a lost link or silence. The leader then sends the entries
//! itself, and names another parent.

use std::time::Duration;

use super::super::{Raft, role::Cause};
use super::Unchecked;
use crate::{
    cursor::Index,
    event::Role,
    id::{Member, PeerId},
    limits,
    outbox::Outbox,
    random::Purpose,
    time::Time,
    wire::{Append, Assignment, Capabilities, TreeMessage, TreeStatus},
};

/// How long a child lacks committed entries before it asks its parent, and between two requests.
const ASK_AFTER: Duration = Duration::from_millis(300);

/// How long a parent may leave a request unanswered, beside a few round trips.
const SILENCE: Duration = Duration::from_secs(2);

/// A child's state for its parent.
#[derive(Clone, Hash, Debug)]
pub(super) struct Subscription {
    parent: Member,
    /// A new id makes the parent start again at the child's commit index.
    id: u64,
    is_accepted: bool,
    /// When the next request is sent, unless entries arrive first.
    ask_at: Option<Time>,
    /// The time of the oldest request that the parent has not answered.
    asked: Option<Time>,
    is_ack_due: bool,
}

impl Raft {
    /// Returns the member that this learner has as its parent, or is about to have.
    pub(crate) fn parent(&self) -> Option<Member> {
        self.tree
            .subscription
            .as_ref()
            .map(|subscription| subscription.parent)
    }

    /// Returns the time that the leader's heartbeats may be further apart for this peer.
    #[inline]
    pub(in crate::raft) fn tree_slack(&self) -> Duration {
        self.parent().map_or(Duration::ZERO, |_| self.tree.slack)
    }

    pub(super) fn on_assign(&mut self, now: Time, assignment: Assignment, out: &mut Outbox) {
        self.tree.ask_for_status();
        if assignment.revision <= self.assignment_revision() {
            return;
        }
        self.tree.assigned_in = assignment.stream_id;
        self.tree.revision = assignment.revision;
        self.tree.slack = Duration::from_millis(assignment.slack_ms.into()).min(limits::IDLE_SLACK);
        if self.parent() != assignment.parent {
            self.leave_parent(out);
            self.tree.subscription = assignment.parent.map(|parent| Subscription {
                parent,
                id: self.random.draw(Purpose::Run),
                is_accepted: false,
                ask_at: Some(now),
                asked: None,
                is_ack_due: false,
            });
        }
        self.put_off_election(now);
    }

    fn assignment_revision(&self) -> u64 {
        if self.tree.assigned_in == self.stream.id() {
            self.tree.revision
        } else {
            0
        }
    }

    fn leave_parent(&mut self, out: &mut Outbox) {
        if let Some(Subscription { parent, id, .. }) = self.tree.subscription.take() {
            out.tree(parent, TreeMessage::Unsubscribe { id });
        }
    }

    fn subscription(&mut self, parent: Member, id: u64) -> Option<&mut Subscription> {
        let subscription = self.tree.subscription.as_mut();
        subscription.filter(|current| (current.parent, current.id) == (parent, id))
    }

    pub(super) fn on_subscribed(
        &mut self,
        from: Member,
        id: u64,
        is_accepted: bool,
        out: &mut Outbox,
    ) {
        match self.subscription(from, id) {
            Some(subscription) if is_accepted => {
                subscription.is_accepted = true;
                subscription.asked = None;
            }
            Some(_) => self.leave_parent(out),
            None => {}
        }
    }

    /// Records that data of `peer` is arriving. A large entry may delay a parent's answer.
    pub(in crate::raft) fn on_parent_traffic(&mut self, peer: PeerId) {
        let subscription = self.tree.subscription.as_mut();
        if let Some(subscription) = subscription.filter(|current| current.parent.peer == peer) {
            subscription.asked = None;
        }
    }

    /// Handles the committed entries that a parent sends.
    pub(crate) fn on_relayed(&mut self, now: Time, from: Member, append: Append, out: &mut Outbox) {
        let id = append.run;
        let may_take = self.may_have_parent() && !self.local_state.is_poisoned();
        if !may_take || self.subscription(from, id).is_none() {
            return out.tree(from, TreeMessage::Unsubscribe { id });
        }
        if !self.is_plausible_term(from, append.term, out) {
            return;
        }
        // A leader of an earlier term may lack these entries, so they must not count in its stream.
        if append.term > self.hard_state.term() {
            out.mark("tree.term_from_parent");
            self.become_follower(now, Cause::HigherTerm, append.term, None, out);
        }
        let has_gap = append.previous.index > self.commit.index();
        let has_room = !self.disk.is_full() && self.append_room() > 0;
        let new_id = (has_gap || !has_room).then(|| self.random.draw(Purpose::Run));
        let Some(subscription) = self.subscription(from, id) else {
            return;
        };
        subscription.is_accepted = true;
        subscription.asked = None;
        if let Some(new_id) = new_id {
            subscription.id = new_id;
            subscription.asked = Some(now);
            subscription.ask_at = Some(if has_room { now } else { now.after(ASK_AFTER) });
            return out.mark("tree.entries_lost");
        }
        if !append.entries.is_empty() {
            subscription.ask_at = None;
            subscription.is_ack_due = true;
            self.take_relayed(from, append, out);
        }
    }

    fn take_relayed(&mut self, from: Member, append: Append, out: &mut Outbox) {
        let entries = &append.entries;
        self.lag.note_entries(entries.len(), entries.bytes());
        let (previous, entries) = self.skip_known(append.previous, append.entries);
        let end = Index(previous.index.0 + entries.len() as u64);
        if !self.log.matches(previous) || !self.append_after(from, previous, &entries, out) {
            return self.leave_parent(out);
        }
        if end > self.commit.index() {
            out.mark("tree.entries_relayed");
            let after = self.commit.index();
            let unchecked = self
                .tree
                .unchecked
                .get_or_insert(Unchecked { after, upto: end });
            unchecked.after = unchecked.after.min(after);
            unchecked.upto = unchecked.upto.max(end);
            self.tree.has_relayed = true;
            self.commit.raise(end);
        }
        self.stream.extend_match(end);
        self.commit.note_reported(end);
    }

    /// A restore needs the leader's stream, in which the entries after its anchor are staged.
    fn may_have_parent(&self) -> bool {
        self.role() == Role::Follower
            && !self.configurations.votes()
            && !self.has_left()
            && !self.restore.is_staging()
    }

    /// Acknowledges the parent's entries, asks for missing ones, or gives the parent up.
    pub(super) fn settle_subscription(&mut self, now: Time, out: &mut Outbox) {
        let is_released = |leader: Member| {
            self.peers
                .lacks(leader.peer, Capabilities::REPLICATION_TREE)
        };
        let is_wanted = self.may_have_parent()
            && self.leader() != self.parent()
            && !self.leader().is_some_and(is_released);
        let after = self.commit.index();
        let lags = self.commit.reported() > self.commit.index();
        let Some(subscription) = &mut self.tree.subscription else {
            return;
        };
        let (parent, id) = (subscription.parent, subscription.id);
        let is_linked = self.peers.is_linked(parent);
        let silence = SILENCE + self.timeouts.round_trip_to(parent) * 4;
        let is_silent = subscription
            .asked
            .is_some_and(|at| now.since(at) >= silence);
        if !is_wanted || is_silent || (subscription.is_accepted && !is_linked) {
            out.mark("tree.parent_given_up");
            return self.leave_parent(out);
        }
        if std::mem::take(&mut subscription.is_ack_due) {
            out.tree(parent, TreeMessage::Received { id, upto: after });
        }
        if subscription.is_accepted && !lags && subscription.asked.is_none() {
            subscription.ask_at = None;
        }
        if is_linked && subscription.ask_at.take_if(|at| *at <= now).is_some() {
            out.mark("tree.parent_asked");
            subscription.asked.get_or_insert(now);
            out.tree(parent, TreeMessage::Subscribe { id, after });
        }
        if lags || subscription.asked.is_some() {
            subscription.ask_at.get_or_insert(now.after(ASK_AFTER));
        }
    }

    /// Tells the leader of a change of this peer's place in the tree. Until the leader has answered
    /// in this stream, the status accompanies each ack.
    #[inline]
    pub(in crate::raft) fn report_tree_status(&mut self, leader: Member, out: &mut Outbox) {
        let tree = &mut self.tree;
        if tree.subscription.is_none() && tree.unchecked.is_none() && !tree.is_asked {
            return;
        }
        tree.unchecked.take_if(|_| self.configurations.votes());
        let subscription = self.tree.subscription.as_ref();
        let status = TreeStatus {
            stream_id: self.stream.id(),
            revision: self.assignment_revision(),
            parent: self.parent(),
            is_accepted: subscription.is_some_and(|subscription| subscription.is_accepted),
            unchecked: self.unchecked_range().filter(|_| subscription.is_none()),
        };
        let is_new = self.tree.reported.replace(status) != Some(status);
        if is_new || (status.revision == 0 && self.stream.is_ack_due()) {
            out.tree(leader, TreeMessage::Status(status));
        }
        self.tree.is_asked = status.parent.is_some() || status.unchecked.is_some();
    }
}
