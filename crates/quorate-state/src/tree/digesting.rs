//! Computes a digest incrementally, in steps of bounded work.

use std::sync::Arc;

use quorate_core::Digest;

use super::{
    Tree,
    digest::{HASH_LEN, leaf_hash, leaf_piece_hash},
    node::{Hashed, Kind, Node},
};
use crate::limits;

/// The work that visiting one child or hashing one small node costs, in bytes hashed.
const VISIT: usize = 128;

/// A digest being computed.
///
/// It works on its own clone, so the tree may change meanwhile. The hashes are cached in the nodes,
/// which benefits every tree that shares them.
#[derive(Clone, Debug)]
pub struct Digesting {
    tree: Tree,
    /// The path from the root to the current node, with the next child to visit in each node.
    path: Vec<(Arc<Node>, usize)>,
    /// The hashes of an oversize leaf's pieces so far.
    pieces: Vec<u8>,
}

impl Tree {
    /// Starts to compute the digest; O(1).
    pub fn digesting(&self) -> Digesting {
        Digesting {
            path: vec![(self.root.node.clone(), 0)],
            tree: self.clone(),
            pieces: Vec::new(),
        }
    }
}

impl Digesting {
    /// Works for about as long as hashing `budget` bytes takes; returns the digest once it is done.
    ///
    /// The budget is exceeded by at most one piece (256 KiB), whatever the size of a leaf. The
    /// exception is an inner node, whose children are always processed in one step.
    pub fn advance(&mut self, budget: usize) -> Option<Digest> {
        let mut left = budget.max(1);
        while let Some((node, next)) = self.path.pop() {
            if node.hash.get().is_none() {
                left = left.saturating_sub(self.visit(node, next));
            } else {
                // Another tree that shares the leaf has hashed it meanwhile.
                self.pieces.clear();
            }
            if left == 0 && !self.path.is_empty() {
                return None;
            }
        }
        Some(self.tree.digest())
    }

    /// Works on one node and returns the cost. Pushes the node back if it is not finished.
    fn visit(&mut self, node: Arc<Node>, next: usize) -> usize {
        match &node.kind {
            Kind::Leaf(leaf) if leaf.encoded().len() > limits::PIECE => {
                let encoded = leaf.encoded();
                let start = self.pieces.len() / HASH_LEN * limits::PIECE;
                let end = encoded.len().min(start + limits::PIECE);
                let hash = leaf_piece_hash(&encoded[start..end]);
                self.pieces.extend_from_slice(&hash);
                if end < encoded.len() {
                    self.path.push((node, 0));
                } else {
                    let pieces = std::mem::take(&mut self.pieces).into_boxed_slice();
                    let (count, bytes) = (leaf.len() as u64, leaf.bytes());
                    node.hash.get_or_init(|| Hashed {
                        node: leaf_hash(count, bytes, end as u64, &pieces),
                        pieces,
                    });
                }
                end - start
            }
            Kind::Leaf(leaf) => {
                node.hash();
                VISIT + leaf.encoded().len()
            }
            Kind::Inner(inner) => {
                let unknown = inner.children[next..]
                    .iter()
                    .position(|child| child.node.hash.get().is_none());
                match unknown {
                    Some(skipped) => {
                        let child = inner.children[next + skipped].node.clone();
                        let cost = VISIT * (skipped + 1);
                        self.path.push((node.clone(), next + skipped + 1));
                        self.path.push((child, 0));
                        cost
                    }
                    None => {
                        node.hash();
                        VISIT * inner.children.len()
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tree::Salt;

    #[test]
    fn an_oversize_leaf_that_another_one_hashed_first_leaves_nothing_behind() {
        let insert = |tree: &mut Tree, key: u32, fill: u8| {
            let value = vec![fill; limits::PIECE / 9];
            tree.insert(&key.to_be_bytes(), &value).unwrap();
        };
        let mut before = Tree::new(Salt([3; 32]));
        (0..200).for_each(|key| insert(&mut before, key, 1));
        let mut after = before.clone();
        insert(&mut after, 199, 2);
        let mut digesting = after.digesting();
        while digesting.pieces.is_empty() {
            assert_eq!(digesting.advance(1), None);
        }
        before.digest();
        let digest = std::iter::repeat_with(|| digesting.advance(1))
            .flatten()
            .next();
        let mut anew = Tree::new(Salt([3; 32]));
        (0..199).for_each(|key| insert(&mut anew, key, 1));
        insert(&mut anew, 199, 2);
        assert_eq!(digest, Some(anew.digest()));
    }
}
