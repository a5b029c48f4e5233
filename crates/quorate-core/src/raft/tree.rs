//! The replication tree: in a large group, learners get committed entries from each other.
//!
//! ```text
//! leader                    learner                       parent
//!   Assign {parent} ------->  Subscribe {after} --------->
//!   <--------------- Status   <--------------- Subscribed
//!   (stops sending entries)   <-------- committed entries
//!   Heartbeat, rarely ----->  Received {upto} ----------->
//!   <------------------ Ack
//! ```
//!
//! | Module | Subject |
//! |---|---|
//! | [`assignment`] | the leader's record of each learner, and its slow heartbeats |
//! | [`shape`] | the choice of parents, as a pure function |
//! | [`child`], [`parent`] | the two ends of a subscription |
//! | [`check`] | the comparison of relayed entries before a promotion |
//!
//! Neither end of a subscription has a timer. The leader's heartbeats tell a child that it lacks
//! entries, and the child then asks its parent. An idle tree therefore sends nothing.
//! ARCHITECTURE.md has the reasons why the tree is safe.

pub(in crate::raft) mod assignment;
mod check;
mod child;
mod parent;
mod shape;

use std::{collections::BTreeMap, time::Duration};

use self::{child::Subscription, parent::Child};
use super::Raft;
use crate::{
    cursor::Index,
    id::Member,
    invariant::{Checked, ensure},
    limits,
    outbox::Outbox,
    time::Time,
    wire::{TreeMessage, TreeStatus},
};

/// A follower's place in the tree.
#[derive(Clone, Hash, Debug, Default)]
pub(super) struct TreePosition {
    subscription: Option<Subscription>,
    children: BTreeMap<Member, Child>,
    /// The stream in which the latest assignment came.
    assigned_in: u64,
    /// The revision of that assignment.
    revision: u64,
    slack: Duration,
    /// The end of the last append that came from the leader itself.
    direct_upto: Index,
    /// The range of entries that a parent may have sent, and that no leader has confirmed.
    unchecked: Option<Unchecked>,
    /// Whether a parent has sent entries since the start.
    has_relayed: bool,
    reported: Option<TreeStatus>,
    /// Whether the leader must be told a status that is the default.
    is_asked: bool,
}

/// The entries after one index, up to and including another.
#[derive(Clone, Copy, Hash, Debug)]
struct Unchecked {
    after: Index,
    upto: Index,
}

impl TreePosition {
    /// Returns the state after a start. The log does not record which entries were relayed, so all
    /// entries of a learner count.
    pub(super) fn recovered(last: Index, votes: bool) -> Self {
        Self {
            unchecked: (!votes && last > Index(0)).then_some(Unchecked {
                after: Index(0),
                upto: last,
            }),
            ..Self::default()
        }
    }

    fn ask_for_status(&mut self) {
        self.reported = None;
        self.is_asked = true;
    }

    pub(super) fn note_direct_append(&mut self, upto: Index) {
        self.direct_upto = upto;
    }

    /// Returns true if the leader waits for an ack of the entry after `durable`. Relayed entries
    /// are acknowledged only with the leader's heartbeats.
    pub(super) fn is_ack_awaited(&self, durable: Index) -> bool {
        self.subscription.is_none() || durable < self.direct_upto
    }
}

impl Raft {
    /// Handles a control message of the tree.
    pub(in crate::raft) fn on_tree_message(
        &mut self,
        now: Time,
        from: Member,
        message: TreeMessage,
        out: &mut Outbox,
    ) {
        if self.local_state.is_poisoned() {
            return;
        }
        let stream = self.leader().map(|leader| (leader, self.stream.id()));
        match message {
            TreeMessage::Assign(assignment) if stream == Some((from, assignment.stream_id)) => {
                self.on_assign(now, assignment, out);
            }
            TreeMessage::Check {
                stream_id,
                previous,
                last,
                hash,
            } if stream == Some((from, stream_id)) => self.on_check(previous, last, hash, out),
            TreeMessage::Parents { number, rows } if self.leader() == Some(from) => {
                self.on_parent_rows(number, rows);
            }
            TreeMessage::Status(status) => self.on_tree_status(now, from, status, out),
            TreeMessage::Subscribe { id, after } => self.on_subscribe(now, from, id, after, out),
            TreeMessage::Subscribed { id, is_accepted } => {
                self.on_subscribed(from, id, is_accepted, out);
            }
            TreeMessage::Received { id, upto } => self.on_received(now, from, id, upto),
            TreeMessage::Unsubscribe { id } => self.on_unsubscribe(from, id),
            _ => {}
        }
    }

    /// Sends what is due to this peer's parent and children.
    #[inline]
    pub(in crate::raft) fn settle_tree(&mut self, now: Time, out: &mut Outbox) {
        if self.tree.subscription.is_some() {
            self.settle_subscription(now, out);
        }
        if !self.tree.children.is_empty() {
            self.relay_entries(now, out);
        }
    }

    pub(super) fn check_tree(&self) -> Checked {
        ensure(
            self.parent() != Some(self.me),
            "a peer is not its own parent",
        )?;
        ensure(
            self.tree.children.len() <= limits::CHILDREN,
            "the children are within their limit",
        )?;
        if let Some(unchecked) = self.tree.unchecked {
            ensure(
                unchecked.after < unchecked.upto,
                "the unchecked range has an entry",
            )?;
        }
        self.tree
            .children
            .values()
            .try_for_each(Child::check_invariants)
    }
}
