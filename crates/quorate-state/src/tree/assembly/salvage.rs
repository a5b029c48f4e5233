//! Takes an abandoned assembly apart, so that the next snapshot can reuse what it has received.

use std::ops::Range;

use bytes::Bytes;

use super::{Assembly, leaf_of, with_values};
use crate::tree::{
    Tree,
    chunk::Leaves,
    codec::Reader,
    local_index::LocalNodeIndex,
    node::{Child, Hashed, Kind},
    patch::parse_items,
    sketch::read_item,
};

impl Assembly {
    /// Keeps the leading leaves of the tree without a proof. The next snapshot finds them by the
    /// hashes of their content.
    pub(crate) fn keep_leading(&mut self, leading: &Tree) {
        if (1..=self.tree.len).contains(&leading.len()) {
            for (rank, child, _) in Leaves::at(&leading.root, 0) {
                self.take_over(rank, child, &mut |_, _| ());
            }
            self.bytes += leading.bytes();
        }
    }

    /// Returns the ranges of ranks of which anything was received or reused.
    pub(in crate::tree) fn covered(&self) -> Vec<Range<u64>> {
        let nodes = self.nodes.iter().map(|(rank, child)| (*rank, child.count));
        let begun = (self.oversize.iter()).map(|(rank, leaf)| (*rank, leaf.head.count));
        let all = nodes.chain(begun).map(|(rank, count)| rank..rank + count);
        let mut covered = Vec::from_iter(all);
        covered.sort_by_key(|ranks| ranks.start);
        covered
    }

    /// Returns the first remaining leaf with its rank, without removing it.
    pub(in crate::tree) fn first_leaf(&mut self) -> Option<(u64, &Child)> {
        while let Some(first) = self.nodes.first_entry()
            && first.get().node.height() > 0
        {
            let (mut rank, parent) = first.remove_entry();
            if let Kind::Inner(inner) = &parent.node.kind {
                for child in &inner.children {
                    self.nodes.insert(rank, child.clone());
                    rank += child.count;
                }
            }
        }
        let (rank, leaf) = self.nodes.first_key_value()?;
        Some((*rank, leaf))
    }

    /// Removes the leaf that [`Self::first_leaf`] has returned, and attaches its large values.
    ///
    /// A piece that neither the assembly nor `local_index` has is empty. Such a leaf gets a hash
    /// that no snapshot has, so it is only a source of items and pieces.
    pub(in crate::tree) fn take_leaf(&mut self, local_index: &LocalNodeIndex) -> Option<Child> {
        let (rank, child) = self.nodes.pop_first()?;
        let mut is_complete = true;
        for (at, pieces) in self.values.range_mut(rank..rank + child.count) {
            local_index.fill(&leaf_of(&child)?.entry((at - rank) as usize), pieces);
            is_complete &= pieces.missing == 0;
        }
        let child = with_values(rank, child, &mut self.values);
        if is_complete {
            return Some(child);
        }
        let hashed = Hashed {
            node: blake3::derive_key("quorate incomplete leaf", child.node.hash()),
            pieces: Box::default(),
        };
        Some(Child::hashed_leaf(leaf_of(&child)?.clone(), hashed))
    }

    /// Removes the encoded items of the leaves that are incomplete.
    pub(in crate::tree) fn take_loose(&mut self) -> Vec<Bytes> {
        let mut loose = Vec::new();
        for chunk in std::mem::take(&mut self.loose) {
            loose.extend(parse_items(&chunk).map(|(_, item)| Bytes::copy_from_slice(item)));
        }
        for patch in std::mem::take(&mut self.patches).into_values() {
            loose.extend(patch.into_loose());
        }
        for leaf in std::mem::take(&mut self.oversize).into_values() {
            let leading = leaf.pieces.concat_leading();
            let mut reader = Reader::new(&leading);
            loose.extend(std::iter::from_fn(|| read_item(&mut reader)).map(Bytes::copy_from_slice));
        }
        loose
    }
}
