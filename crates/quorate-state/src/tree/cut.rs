//! Removal of a range of items in O(log n), by two splits and one concatenation.
//!
//! A split keeps the height of both halves, and may leave nodes with one child along the cut. The
//! concatenation restores the canonical shape: the first key of the right half separates the nodes
//! below its level, and the nodes from its level upwards are merged.
//!
//! The collections report a large removed range as one change, so `clear` is atomic and cannot
//! stall the driver.

use std::ops::Range;

use super::{
    Tree,
    edit::{grow, shrink},
    leaf::Leaf,
    node::{Child, Kind, edit, take},
};

impl Tree {
    /// Removes the items with these ranks, and returns them if there are any. The returned tree is
    /// not canonical and is only meant for a [`super::DropQueue`].
    pub(crate) fn remove_ranks(&mut self, ranks: Range<u64>) -> Option<Self> {
        if ranks.start >= ranks.end.min(self.len()) {
            return None;
        }
        let root = std::mem::replace(&mut self.root, Child::leaf(Leaf::default()));
        let (rest, right) = split(root, ranks.end);
        let (left, removed) = rest.map_or((None, None), |rest| split(rest, ranks.start));
        match (left, right) {
            (Some(mut left), Some(right)) => {
                let key = right.edge(false).key(0).to_vec();
                let level = self.salt.level(&key);
                if let Some(right) = concatenate(&mut left, &key, level, right) {
                    grow(&mut left, &key, level, right);
                }
                self.root = left;
            }
            (Some(only), None) | (None, Some(only)) => self.root = only,
            (None, None) => {}
        }
        shrink(&mut self.root);
        Some(Self {
            salt: self.salt,
            root: removed?,
            opaque: None,
        })
    }
}

/// Splits a node before its item number `rank`. A half without items is `None`.
fn split(mut left: Child, mut rank: u64) -> (Option<Child>, Option<Child>) {
    if rank == 0 {
        return (None, Some(left));
    }
    if rank >= left.count {
        return (Some(left), None);
    }
    let right = match edit(&mut left.node) {
        Kind::Leaf(leaf) => Child::leaf(leaf.split_off(rank as usize)),
        Kind::Inner(inner) => {
            let mut at = 0;
            while rank >= inner.children[at].count {
                rank -= inner.children[at].count;
                at += 1;
            }
            let keys = inner.keys.split_off(at);
            let after = inner.children.split_off(at + 1);
            let (first, second) = match inner.children.pop() {
                Some(divided) => split(divided, rank),
                None => unreachable!("the child at `at` is the last one"),
            };
            match first {
                Some(first) => inner.children.push(first),
                // The cut lies between two children, so the key that separated them goes.
                None => inner.keys.remove(at - 1),
            }
            Child::inner(
                inner.height,
                keys,
                second.into_iter().chain(after).collect(),
            )
        }
    };
    left.recount();
    (Some(left), Some(right))
}

/// Appends `right`, which has the same height and starts with `key`, to `left`. Returns `right`
/// instead if the key's level separates nodes of that height.
fn concatenate(left: &mut Child, key: &[u8], level: u8, right: Child) -> Option<Child> {
    if level > left.node.height() {
        return Some(right);
    }
    match (edit(&mut left.node), take(right.node)) {
        (Kind::Leaf(left), Kind::Leaf(right)) => left.append(right),
        (Kind::Inner(left), Kind::Inner(mut right)) => {
            let (last, first) = (left.children.len() - 1, right.children.remove(0));
            if let Some(first) = concatenate(&mut left.children[last], key, level, first) {
                left.insert_after(last, key, first);
            }
            left.keys.append(&right.keys);
            left.children.append(&mut right.children);
        }
        _ => unreachable!("both halves have one height"),
    }
    left.recount();
    None
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use crate::tree::tests::{Model, build};

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn removing_ranks_gives_the_tree_of_the_remaining_items(
            first in any::<u16>(),
            len in prop_oneof![0_u32..40, 0_u32..3_000],
            cuts in prop::collection::vec((0_u64..110, prop_oneof![0_u64..40, 0_u64..3_000]), 1..8),
        ) {
            let keys = (0..len).map(|i| (u32::from(first) + i).to_be_bytes().to_vec());
            let mut model: Model = keys.map(|key| (key.clone(), key)).collect();
            let mut tree = build(&model);
            for (percent, count) in cuts {
                let start = percent.saturating_sub(5) * model.len() as u64 / 100;
                let (ranks, before, digest) = (start..start + count, tree.clone(), tree.digest());
                let removed = tree.remove_ranks(ranks.clone()).map_or(0, |removed| removed.len());
                let mut rank = 0..;
                model.retain(|_, _| !ranks.contains(&rank.next().unwrap()));
                let expected = build(&model);
                prop_assert_eq!(tree.digest(), expected.digest());
                prop_assert_eq!((tree.len(), tree.bytes()), (expected.len(), expected.bytes()));
                prop_assert!(model.keys().all(|key| tree.contains(key)));
                prop_assert_eq!(removed + tree.len(), before.len());
                prop_assert_eq!(before.digest(), digest);
            }
        }
    }
}
