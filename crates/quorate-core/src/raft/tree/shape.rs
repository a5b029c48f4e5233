//! The choice of parents, as a pure function of what the leader knows.
//!
//! A member keeps its parent unless that parent fails, or another one is much closer to the leader.
//! So a steady tree does not change. A member without a parent gets its entries from the leader,
//! and has depth 1. The leader is also the last resort of a member that its parent holds back.

use std::{cmp::Reverse, collections::BTreeMap};

use crate::{
    canary::{Bug, Planted},
    limits,
};

/// The most links that an entry passes, which bounds the delay and ends every cycle.
const MAX_DEPTH: usize = 10;

/// One follower. Nodes name each other by their positions.
#[derive(Clone, Debug, Default)]
pub(super) struct Node<'a> {
    pub(super) parent: Option<usize>,
    pub(super) zone: Option<&'a str>,
    /// Whether the member may keep its children.
    pub(super) keeps_children: bool,
    /// Whether the member may get more children.
    pub(super) takes_children: bool,
    pub(super) is_late: bool,
    pub(super) is_stuck: bool,
    /// Whether the member has just left a parent that failed, and so may be about to catch up.
    pub(super) has_moved: bool,
    /// Whether the member may get a new parent now.
    pub(super) may_move: bool,
    /// The parents that have failed this member.
    pub(super) avoided: Vec<usize>,
    /// The members to which this member has a link.
    pub(super) linked: Vec<usize>,
}

/// The followers, and the number of children that each may have.
#[derive(Debug)]
pub(super) struct Shape<'a> {
    pub(super) nodes: Vec<Node<'a>>,
    pub(super) fan_out: usize,
    pub(super) planted: Planted,
}

/// Returns the fan-out at which no parent sends more than the leader does, within fixed bounds.
pub(super) fn fan_out(voters: usize) -> usize {
    voters.saturating_sub(1).clamp(2, limits::FAN_OUT)
}

impl Shape<'_> {
    /// Removes the parents that cannot stay, and gives a parent to each member that needs one.
    pub(super) fn improve(&mut self) {
        let mut children = self.prune();
        let mut waiting = Vec::from_iter((0..self.nodes.len()).map(|at| self.needs_parent(at)));
        // A member that finds no parent stays with the leader, and is then a parent for the rest.
        let mut order = Vec::from_iter((0..waiting.len()).filter(|at| waiting[*at]));
        order.sort_by_key(|at| Reverse((children[*at], self.nodes[*at].takes_children)));
        for child in order {
            if let Some(parent) = self.best_parent(child, &children, &waiting) {
                if let Some(old) = self.nodes[child].parent.replace(parent) {
                    children[old] -= 1;
                }
                children[parent] += 1;
            } else if self.is_held_back(child)
                && let Some(old) = self.nodes[child].parent.take()
            {
                children[old] -= 1;
            }
            waiting[child] = false;
        }
        self.lift(&children, &mut waiting);
    }

    /// Returns true if `child` is stuck below a parent that has had the time to catch up. A child
    /// that is merely late stays, because the leader's uplink may be the bottleneck.
    fn is_held_back(&self, child: usize) -> bool {
        let node = &self.nodes[child];
        node.is_stuck && node.parent.is_some_and(|at| !self.nodes[at].has_moved)
    }

    /// Moves one member up, if a parent of its zone has room at least two levels higher. Failures
    /// would otherwise leave the tree deeper each time.
    fn lift(&mut self, children: &[usize], waiting: &mut [bool]) {
        let depths = Vec::from_iter((0..self.nodes.len()).map(|at| self.path(at).count()));
        let mut highest = BTreeMap::new();
        for (at, node) in self.nodes.iter().enumerate() {
            if node.takes_children && !node.is_late && children[at] < self.fan_out {
                let depth = highest.entry(node.zone).or_insert(depths[at]);
                *depth = depths[at].min(*depth);
            }
        }
        let is_deep = |at: &usize| {
            let node = &self.nodes[*at];
            let has_room = highest
                .get(&node.zone)
                .is_some_and(|depth| depth + 3 <= depths[*at]);
            has_room && node.may_move && !node.is_late && node.avoided.is_empty()
        };
        let deep = (0..self.nodes.len()).filter(is_deep);
        if let Some(child) = deep.min_by_key(|at| depths[*at]) {
            waiting[child] = true;
            let parent = self.best_parent(child, children, waiting);
            self.nodes[child].parent = parent.or(self.nodes[child].parent);
        }
    }

    /// Returns true if `parent` is current itself, has several children, and all of them are late.
    pub(super) fn is_bottleneck(&self, parent: usize) -> bool {
        !self.nodes[parent].is_late
            && self.children(parent).count() > 1
            && self.children(parent).all(|child| child.is_late)
    }

    fn children(&self, parent: usize) -> impl Iterator<Item = &Node<'_>> {
        self.nodes
            .iter()
            .filter(move |child| child.parent == Some(parent))
    }

    /// Returns `node` and its ancestors, but no more than one beyond the deepest allowed path.
    fn path(&self, node: usize) -> impl Iterator<Item = usize> {
        std::iter::successors(Some(node), |at| self.nodes[*at].parent).take(MAX_DEPTH + 1)
    }

    /// Enforces the bounds. Returns the number of each node's children.
    fn prune(&mut self) -> Vec<usize> {
        let mut children = vec![0; self.nodes.len()];
        for child in 0..self.nodes.len() {
            let Some(parent) = self.nodes[child].parent else {
                continue;
            };
            if self.nodes[parent].keeps_children
                && children[parent] < self.fan_out
                && self.path(child).count() <= MAX_DEPTH
            {
                children[parent] += 1;
            } else {
                self.nodes[child].parent = None;
            }
        }
        children
    }

    /// Returns true if `child` has no parent, or one that makes it late. The descendants of a late
    /// member are late too, so only the first level below the cause moves.
    fn needs_parent(&self, child: usize) -> bool {
        let node = &self.nodes[child];
        let is_late = |at: usize| self.nodes[at].is_late;
        let is_cause = |parent: usize| {
            if is_late(parent) {
                !self.nodes[parent].parent.is_some_and(is_late)
            } else {
                self.children(parent).all(|sibling| sibling.is_late)
            }
        };
        node.may_move
            && node
                .parent
                .is_none_or(|parent| node.is_late && is_cause(parent))
    }

    /// Returns the best parent that is neither below `child` nor below a member that is `waiting`.
    fn best_parent(&self, child: usize, children: &[usize], waiting: &[bool]) -> Option<usize> {
        let node = &self.nodes[child];
        let is_checked = !self.planted.has_bug(Bug::ParentCycle);
        let rank = |at: usize| {
            let parent = &self.nodes[at];
            let is_able = parent.takes_children
                && !parent.is_late
                && children[at] < self.fan_out
                && node.parent != Some(at)
                && !node.avoided.contains(&at)
                && at != child
                && !(is_checked && self.path(at).any(|ancestor| waiting[ancestor]));
            let depth = is_able.then(|| self.path(at).count());
            let depth = depth.filter(|depth| *depth < MAX_DEPTH)?;
            let is_new = !node.linked.contains(&at);
            Some((parent.zone != node.zone, depth, is_new, children[at], at))
        };
        let best = (0..self.nodes.len()).filter_map(rank).min();
        best.map(|(.., at)| at)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn shape(voters: usize, learners: usize) -> Shape<'static> {
        let node = |at: usize| Node {
            keeps_children: true,
            takes_children: true,
            may_move: at >= voters - 1,
            ..Node::default()
        };
        let mut shape = Shape {
            nodes: (0..voters - 1 + learners).map(node).collect(),
            fan_out: fan_out(voters),
            planted: Planted::default(),
        };
        shape.improve();
        shape
    }

    fn parents(shape: &Shape<'_>) -> Vec<Option<usize>> {
        shape.nodes.iter().map(|node| node.parent).collect()
    }

    #[test]
    fn the_largest_group_is_shallow_and_the_leader_feeds_only_voters_or_one_learner() {
        for (voters, direct, depth) in [(1, 1, 9), (3, 2, 8), (5, 4, 4)] {
            let shape = shape(voters, limits::LEARNERS);
            let depths = (0..shape.nodes.len()).map(|at| shape.path(at).count());
            assert_eq!(depths.clone().filter(|depth| *depth == 1).count(), direct);
            assert_eq!(depths.max(), Some(depth));
        }
    }

    #[test]
    fn entries_enter_each_zone_once() {
        let mut shape = shape(3, 30);
        for (at, node) in shape.nodes.iter_mut().enumerate() {
            node.parent = None;
            node.zone = Some(["a", "b", "c"][at % 3]);
        }
        shape.improve();
        let crosses = |node: &&Node<'_>| {
            node.parent
                .is_some_and(|at| shape.nodes[at].zone != node.zone)
        };
        assert_eq!(shape.nodes.iter().filter(crosses).count(), 1);
    }

    #[test]
    fn only_the_children_of_a_slow_learner_move_and_nobody_moves_if_all_are_late() {
        let mut shape = shape(3, 28);
        let before = parents(&shape);
        for at in 0..shape.nodes.len() {
            let is_below = shape.path(at).any(|ancestor| ancestor == 2);
            shape.nodes[at].is_late = is_below;
        }
        shape.improve();
        let moved = (0..before.len()).filter(|at| shape.nodes[*at].parent != before[*at]);
        assert_eq!(Vec::from_iter(moved.map(|at| before[at])), [Some(2); 2]);
        let before = parents(&shape);
        shape.nodes.iter_mut().for_each(|node| node.is_late = true);
        shape.improve();
        assert_eq!(parents(&shape), before);
    }

    #[test]
    fn a_stuck_tree_returns_to_the_leader_one_level_at_a_time() {
        let mut shape = shape(1, 15);
        let direct = |shape: &Shape<'_>| parents(shape).iter().filter(|at| at.is_none()).count();
        for node in &mut shape.nodes {
            node.is_late = true;
            node.is_stuck = true;
            node.has_moved = node.parent.is_some();
        }
        for _ in 0..5 {
            shape.improve();
        }
        assert_eq!(direct(&shape), 3);
        for node in &mut shape.nodes {
            node.has_moved = false;
        }
        shape.improve();
        assert_eq!(direct(&shape), 7);
    }

    #[test]
    fn a_newcomer_joins_below_the_learner_that_a_single_voter_feeds() {
        for takes_children in [true, false] {
            let mut shape = shape(1, 4);
            for (node, parent) in shape.nodes.iter_mut().zip([None, None, Some(1), Some(1)]) {
                node.parent = parent;
            }
            shape.nodes[0].takes_children = takes_children;
            shape.improve();
            assert_eq!(parents(&shape), [Some(2), None, Some(1), Some(1)]);
        }
    }

    #[test]
    fn a_chain_becomes_shallow() {
        let mut shape = shape(3, 8);
        for (at, node) in shape.nodes[..10].iter_mut().enumerate().skip(2) {
            node.parent = Some(at - 1);
        }
        (0..8).for_each(|_| shape.improve());
        assert!((0..10).all(|at| shape.path(at).count() <= 4));
    }

    proptest! {
        #[test]
        fn any_inherited_parents_become_a_tree_that_stays(
            inherited in prop::collection::vec((0..60_usize, prop::bool::weighted(0.8)), 40),
        ) {
            let mut shape = shape(3, 38);
            for (node, (parent, serves)) in shape.nodes.iter_mut().zip(inherited).skip(2) {
                node.parent = (parent < 40).then_some(parent);
                node.keeps_children = serves;
                node.takes_children = serves;
            }
            (0..200).for_each(|_| shape.improve());
            let settled = parents(&shape);
            for (at, node) in shape.nodes.iter().enumerate() {
                prop_assert!(shape.path(at).count() <= MAX_DEPTH);
                prop_assert!(shape.children(at).count() <= 2 * usize::from(node.keeps_children));
            }
            shape.improve();
            prop_assert_eq!(parents(&shape), settled);
        }
    }
}
