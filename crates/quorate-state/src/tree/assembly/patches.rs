//! Rebuilds changed leaves from local items and [fetched ones](crate::tree::patch), and completes
//! large values from local pieces.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_core::unstable::Comparison;

use super::{Accepted, Assembly, Rejected, leaf_of};
use crate::{
    limits,
    tree::{
        digest::hash_leaf,
        leaf::Leaf,
        local_index::{LocalItem, LocalNodeIndex},
        node::Child,
        outline::{Outlined, Sealed},
        patch::{Fingerprints, parse_fingerprints, parse_items, short_fingerprint},
        verified::LeafHead,
    },
};

/// A changed leaf whose items are being collected. It is unverified until it is complete.
#[derive(Clone, Debug)]
pub(super) struct Patch {
    node: Sealed,
    items: Vec<Option<LocalItem>>,
}

impl Patch {
    /// Appends the ranks of the missing items to `list`.
    fn list_missing(&self, list: &mut Vec<(u64, u64)>) {
        for (rank, item) in (self.node.rank..).zip(&self.items) {
            if item.is_none() {
                Outlined::push(list, rank, rank + 1);
            }
        }
    }

    /// Returns the items that no local leaf has.
    pub(super) fn into_loose(self) -> impl Iterator<Item = Bytes> {
        self.items.into_iter().filter_map(|item| match item? {
            LocalItem::Loose(encoded) => Some(encoded),
            LocalItem::InLeaf(..) => None,
        })
    }
}

impl Assembly {
    /// Takes the fingerprints of leaves that an outline has proven, and finds their items locally.
    ///
    /// Costs a hash of the local items in the leaves' key ranges.
    pub(crate) fn offer_fingerprints(
        &mut self,
        chunk: &[u8],
        local_index: &LocalNodeIndex,
    ) -> Result<Comparison, Rejected> {
        let (mut result, mut position) = (Comparison::default(), 0);
        for leaf in parse_fingerprints(chunk) {
            let (start, end) = leaf.ranks;
            // The order keeps a provider from having one leaf compared many times.
            let is_leaf = |node: &&Sealed| node.height == 0 && position <= start;
            let Some(node) = self.told.get(&leaf.ranks).filter(is_leaf).copied() else {
                break;
            };
            position = end;
            if self.has(start) {
                continue;
            }
            let begun = self.patches.remove(&start);
            let patch = begun.unwrap_or_else(|| match_items(node, &leaf, local_index));
            if !local_index.is_itemized && patch.items.iter().all(Option::is_none) {
                Outlined::push(&mut result.absent, start, end);
            } else {
                self.advance_patch(patch, local_index, &mut result)?;
            }
        }
        Ok(result)
    }

    /// Takes single items for the leaves that lack them among the ranks `start..end`.
    ///
    /// Costs a hash and a copy of each leaf that becomes complete.
    pub(crate) fn offer_items(
        &mut self,
        (start, end): (u64, u64),
        chunk: &[u8],
        local_index: &LocalNodeIndex,
    ) -> Result<Comparison, Rejected> {
        let first = self.patches.range(..=start).next_back();
        let first = first.map_or(start, |(rank, _)| *rank);
        let open = self.patches.extract_if(first..end.max(first), |_, _| true);
        let mut open = BTreeMap::from_iter(open);
        for (rank, item) in parse_items(chunk) {
            let patch = open.range_mut(..=rank).next_back();
            let place = patch.and_then(|(first, patch)| {
                patch.items.get_mut(usize::try_from(rank - first).ok()?)
            });
            if let Some(place @ None) = place {
                *place = Some(LocalItem::Loose(Bytes::copy_from_slice(item)));
            }
        }
        let mut result = Comparison::default();
        for patch in open.into_values() {
            self.advance_patch(patch, local_index, &mut result)?;
        }
        Ok(result)
    }

    /// Keeps the items of a chunk without their leaves, for the next snapshot to find.
    pub(crate) fn keep_loose(&mut self, chunk: &[u8]) {
        self.bytes += chunk.len() as u64;
        self.loose.push(Bytes::copy_from_slice(chunk));
    }

    /// Keeps the patch's leaf if it is complete and correct, and adds the outcome to `result`.
    fn advance_patch(
        &mut self,
        patch: Patch,
        local_index: &LocalNodeIndex,
        result: &mut Comparison,
    ) -> Result<(), Rejected> {
        let node = patch.node;
        if patch.items.iter().any(Option::is_none) {
            patch.list_missing(&mut result.nodes);
            self.patches.insert(node.rank, patch);
            return Ok(());
        }
        let items = Vec::from_iter(patch.items.iter().flatten().map(LocalItem::encoded));
        let list = match self.rebuild_leaf(&node, &items.concat(), local_index)? {
            Some(leaf) => {
                self.take_over(node.rank, &leaf, &mut |_, _| ());
                &mut result.here
            }
            None => &mut result.absent,
        };
        Outlined::push(list, node.rank, node.rank + node.count);
        Ok(())
    }

    /// Returns the leaf with this encoding, if it has the proven hash and its large values are all
    /// here. Missing pieces need the reply to a range, which tells the session to fetch them.
    fn rebuild_leaf(
        &self,
        node: &Sealed,
        encoded: &[u8],
        local_index: &LocalNodeIndex,
    ) -> Result<Option<Child>, Rejected> {
        let Some(leaf) = Leaf::decode(encoded) else {
            return Ok(None);
        };
        let hashed = hash_leaf(node.count, leaf.bytes(), encoded);
        let large = leaf.entries().filter(|entry| entry.large);
        let values: Option<Vec<_>> = large.map(|entry| local_index.value(&entry)).collect();
        let Some(values) = values.filter(|_| hashed.node == node.hash) else {
            return Ok(None);
        };
        let head = LeafHead {
            count: node.count,
            bytes: leaf.bytes(),
            hashed,
        };
        let mut leaf = leaf;
        leaf.set_large(values);
        Ok(Some(self.tree.check_leaf(node.rank, head, leaf)?.0))
    }

    /// Completes the large values that `accepted` wants from the local values of the same keys.
    ///
    /// A value that still lacks pieces stays wanted up to the end of its last missing piece. A
    /// session fetches the pieces from the last to the first, so few of those are here already.
    pub(crate) fn reuse_pieces(&mut self, accepted: &mut Accepted, local_index: &LocalNodeIndex) {
        accepted.wanted.retain_mut(|(rank, len)| {
            let leaf = self.nodes.range(..=*rank).next_back();
            let leaf = leaf.and_then(|(first, child)| Some((*first, leaf_of(child)?)));
            let (Some((first, leaf)), Some(pieces)) = (leaf, self.values.get_mut(rank)) else {
                return true;
            };
            local_index.fill(&leaf.entry((*rank - first) as usize), pieces);
            match pieces.missing().last() {
                Some(last) => *len = (*len).min((last + 1) * limits::PIECE as u64),
                None => self.unfinished_values -= 1,
            }
            pieces.missing > 0
        });
    }
}

/// Starts the patch of a leaf with the local items that have its fingerprints.
fn match_items(node: Sealed, leaf: &Fingerprints<'_>, local_index: &LocalNodeIndex) -> Patch {
    let local: BTreeMap<_, _> = local_index
        .items_between(leaf.first_key, leaf.last_key)
        .map(|item| (short_fingerprint(&node.hash, item.encoded()), item))
        .collect();
    let found = leaf.items.iter().map(|fingerprint| local.get(fingerprint));
    let items = found.map(Option::<&LocalItem>::cloned).collect();
    Patch { node, items }
}
