//! The invariants of the replication tree.
//!
//! - `relays-only-committed`: a parent sends no entry beyond its commit index.
//! - `parent-is-trusted`: an uninvited learner sends no entries to a child.
//! - `promoted-after-check`: a promoted learner has no parent, and no unchecked relayed entry.
//! - `tree-is-steady`: without faults the parents stop changing, and form a bounded tree.

use std::{collections::BTreeSet, time::Duration};

use bytes::Bytes;
use quorate_core::{
    Configuration, Lane, Role,
    unstable::{decode_relayed, has_unchecked_entries, parent},
};

use super::World;

/// The peers of the smallest group that has a tree.
const SMALLEST: usize = 6;

/// The children of one member.
const FAN_OUT: usize = 4;

/// A time without a change of parents after which they are steady.
const STEADY: Duration = Duration::from_secs(2);

/// How many times [`STEADY`] the changes may go on.
const STEADY_ROUNDS: usize = 15;

/// What the invariants remember of a run.
#[derive(Debug, Default)]
pub(crate) struct Tree {
    /// The peers that no other peer has invited.
    pub(crate) uninvited: BTreeSet<usize>,
    /// The joint configurations that have been checked.
    checked: Vec<Configuration>,
}

impl World {
    /// Returns the peer from which the learner `peer` gets its entries, unless that is the leader.
    pub fn parent(&self, peer: usize) -> Option<usize> {
        let parent = parent(&self.view(peer)?)?;
        self.numbers.get(&parent.peer).copied()
    }

    /// Checks a frame that the peer `number` sends.
    pub(super) fn judge_relayed(&mut self, number: usize, lane: Lane, frame: &Bytes) {
        if self.peers() < SMALLEST || lane != Lane::Entries(self.group) {
            return;
        }
        let view = self.view(number).filter(|it| it.role != Role::Leader);
        let Some((view, Ok(Some((_, append))))) =
            view.map(|it| (it, decode_relayed(frame.clone())))
        else {
            return;
        };
        let last = append.previous.index.0 + append.entries.len() as u64;
        if last > view.commit.0 {
            let detail = format!("peer {number} relays entry {last}, which is not committed");
            self.found_at(number, "relays-only-committed", detail);
        } else if self.tree.uninvited.contains(&number) {
            let detail = format!("peer {number} is a parent, although it was not invited");
            self.found_at(number, "parent-is-trusted", detail);
        }
    }

    /// Checks the promotions that a leader has proposed in its last turn.
    pub(super) fn judge_relayed_logs(&mut self, number: usize) {
        if self.peers() < SMALLEST {
            return;
        }
        let is_new = |it: &Configuration| it.is_joint() && !self.tree.checked.contains(it);
        let view = self.view(number).filter(|it| it.role == Role::Leader);
        let Some(view) = view.filter(|it| is_new(it.configuration)) else {
            return;
        };
        let (joint, term) = (view.configuration.clone(), view.ballot.term);
        // A later leader may have given the learner a parent, and then this one cannot commit.
        let is_unchecked = |peer: &usize| {
            self.view(*peer).is_some_and(|it| {
                let enters = joint.voters.contains(&it.me) && !joint.outgoing.contains(&it.me);
                let is_relayed = parent(&it).is_some() || has_unchecked_entries(&it);
                enters && it.ballot.term == term && is_relayed
            })
        };
        if let Some(peer) = (0..self.peers()).find(is_unchecked) {
            let detail =
                format!("peer {peer} is promoted with entries that only a parent has sent");
            self.found_at(number, "promoted-after-check", detail);
        }
        self.tree.checked.push(joint);
    }

    /// Waits until the parents of a healed group are steady, and checks that they form a tree.
    pub(super) fn await_steady_tree(&mut self) {
        if !self.marks().contains_key("tree.entries_relayed") || !self.all_are_healed() {
            return;
        }
        let parents = |it: &Self| Vec::from_iter((0..it.peers()).map(|peer| it.parent(peer)));
        let is_steady = (0..STEADY_ROUNDS).any(|_| {
            let before = parents(self);
            (0..100).all(|_| {
                self.run_for(STEADY / 100);
                parents(self) == before
            })
        });
        let all = parents(self);
        let is_wrong = |peer: usize| {
            let mut ancestors = std::iter::successors(all[peer], |it| all[*it]);
            let children = all.iter().filter(|it| **it == Some(peer)).count();
            ancestors.nth(all.len()).is_some() || children > FAN_OUT
        };
        if !is_steady || (0..all.len()).any(is_wrong) {
            let detail = format!("the parents are no steady tree: {all:?}");
            self.found("tree-is-steady", detail);
        }
    }
}
