//! The parent's end of a subscription: it sends committed entries within the child's window.
//!
//! A child names its commit index, and all members agree on the entries up to there. So a parent
//! needs no probe, and may send entries that it has not made durable yet.

use super::super::{
    Raft,
    replication::inflights::{Inflights, timeout_for},
};
use crate::{
    canary::{Bug, PartBug},
    cursor::{Cursor, Index},
    entries::Entries,
    id::Member,
    invariant::{Checked, ensure},
    limits,
    outbox::Outbox,
    time::Time,
    wire::{Append, TreeMessage},
};

/// The parent's state for one child.
#[derive(Clone, Hash, Debug)]
pub(super) struct Child {
    id: u64,
    /// The last index that was sent, or that the child has from elsewhere.
    sent: Index,
    received: Index,
    /// Whether the child waits for an append, which may be empty.
    is_probed: bool,
    inflights: Inflights,
}

impl Child {
    pub(super) fn check_invariants(&self) -> Checked {
        ensure(
            self.received <= self.sent,
            "a parent continues after the entries that its child has",
        )
    }
}

impl Raft {
    pub(super) fn on_subscribe(
        &mut self,
        now: Time,
        from: Member,
        id: u64,
        after: Index,
        out: &mut Outbox,
    ) {
        let children = &self.tree.children;
        let has_room = children.len() < limits::CHILDREN || children.contains_key(&from);
        let is_accepted = has_room && self.may_relay_to(from) && after >= self.log.base().index;
        out.tree(from, TreeMessage::Subscribed { id, is_accepted });
        let known = self
            .tree
            .children
            .remove(&from)
            .filter(|child| child.id == id);
        if !is_accepted {
            return out.mark("tree.subscription_refused");
        }
        let mut child = known.unwrap_or_else(|| Child {
            id,
            sent: after,
            received: after,
            is_probed: false,
            inflights: Inflights::new(now),
        });
        child.is_probed = true;
        self.tree.children.insert(from, child);
        self.on_received(now, from, id, after);
    }

    pub(super) fn on_received(&mut self, now: Time, from: Member, id: u64, upto: Index) {
        let timeout = self.append_timeout();
        if let Some(child) = self
            .tree
            .children
            .get_mut(&from)
            .filter(|child| child.id == id)
        {
            child.received = child.received.max(upto);
            if !self.planted.has_part_bug(PartBug::ParentResends) {
                child.sent = child.sent.max(upto);
            }
            let timeout = timeout_for(child.sent < self.commit.index(), timeout);
            child.inflights.answered(upto, now, timeout);
        }
    }

    pub(super) fn on_unsubscribe(&mut self, from: Member, id: u64) {
        if self
            .tree
            .children
            .get(&from)
            .is_some_and(|child| child.id == id)
        {
            self.tree.children.remove(&from);
            self.force_compaction_check();
        }
    }

    /// Sends each child what its window allows, and ends the subscriptions that cannot go on.
    pub(super) fn relay_entries(&mut self, now: Time, out: &mut Outbox) {
        let mut children = std::mem::take(&mut self.tree.children);
        children.retain(|member, child| {
            let is_served = self.may_relay_to(*member) && child.sent >= self.log.base().index;
            if is_served {
                self.relay_to(now, *member, child, out);
            } else {
                let (id, is_accepted) = (child.id, false);
                out.tree(*member, TreeMessage::Subscribed { id, is_accepted });
            }
            is_served
        });
        self.tree.children = children;
    }

    fn relay_to(&self, now: Time, member: Member, child: &mut Child, out: &mut Outbox) {
        // A checkpoint may have raised the commit index in a term that this peer has forgotten.
        let upto = if self.planted.has_bug(Bug::UncommittedRelayed) {
            self.log.last().index
        } else {
            self.commit.index().min(self.commit.reported())
        };
        let mut send = |before: Index, entries: Entries| {
            let append = self.log.term_at(before).map(|term| Append {
                term: self.hard_state.term(),
                run: child.id,
                previous: Cursor::new(term, before),
                commit: upto,
                read: 0,
                entries,
            });
            out.relayed.extend(append.map(|append| (member, append)));
        };
        if std::mem::take(&mut child.is_probed) {
            send(child.sent.min(upto), Entries::default());
        }
        while child.sent < upto && child.inflights.has_room() {
            let count = upto.since(child.sent).min(limits::APPEND_ENTRIES as u64) as usize;
            let limit = child.inflights.backlog_append();
            let entries = self.log.slice(child.sent.next(), count, limit);
            let (before, bytes) = (child.sent, entries.bytes());
            child.sent = Index(before.0 + entries.len() as u64);
            (child.inflights).sent(child.sent, bytes, now, self.append_timeout());
            send(before, entries);
        }
    }

    fn may_relay_to(&self, member: Member) -> bool {
        !self.is_leader()
            && !self.has_left()
            && self.serves_clients()
            && self.peers.directory().own.takes_children()
            && self.peers.is_linked(member)
            && self.configurations.latest().1.is_learner(member)
    }

    /// Returns the last index that all children have.
    pub(in crate::raft) fn received_by_children(&self) -> Option<Index> {
        self.tree
            .children
            .values()
            .map(|child| child.received)
            .min()
    }
}
