//! Rebuilds a node from its [sketch](crate::tree::sketch) and local elements, and verifies it.

use std::collections::BTreeMap;

use quorate_core::unstable::Comparison;

use super::{Accepted, Assembly, Rejected};
use crate::tree::{
    codec::Reader,
    digest::{Summary, divide, hash_leaf},
    leaf::Leaf,
    local_index::LocalNodeIndex,
    outline::Sealed,
    sketch::{
        Sketch, encode_summary, encoded_items, is_sketchable, item_fingerprint, read_item,
        read_summary,
    },
    verified::LeafHead,
};

impl Assembly {
    /// Takes the sketch of a node that an earlier outline or sketch has proven.
    ///
    /// If the node cannot be rebuilt, the result lists the node itself as missing. That is no proof
    /// of a wrong sketch, because the local state may differ too much.
    pub(super) fn offer_sketch(
        &mut self,
        range: (u64, u64),
        input: &[u8],
        local_index: &mut LocalNodeIndex,
    ) -> Result<Comparison, Rejected> {
        let sketch = Sketch::parse(input).ok_or(Rejected::Malformed)?;
        let node = *self.told.get(&range).ok_or(Rejected::Digest)?;
        let mut outlined = Comparison::default();
        if node.height == 0 {
            match self.keep_sketched_leaf(&node, &sketch, local_index)? {
                true => outlined.here.push(range),
                false => outlined.absent.push(range),
            }
            return Ok(outlined);
        }
        if node.height == 1 {
            local_index.look_around(range.0..range.1, self.tree.len);
        }
        match rebuild_children(&node, &sketch, local_index) {
            Some(children) => outlined = self.reuse(children, local_index),
            None => outlined.nodes.push(range),
        }
        Ok(outlined)
    }

    /// Returns true if the assembly has the leaf now.
    fn keep_sketched_leaf(
        &mut self,
        node: &Sealed,
        sketch: &Sketch<'_>,
        local_index: &LocalNodeIndex,
    ) -> Result<bool, Rejected> {
        // The local range may have more items, if the snapshot has removed some.
        let local: BTreeMap<_, _> = local_index
            .leaves_from(sketch.first_key, 2 * sketch.fingerprints.len())
            .flat_map(encoded_items)
            .map(|item| (item_fingerprint(&node.hash, item), item))
            .collect();
        let found: Vec<_> = sketch.fingerprints.iter().map(|it| local.get(it)).collect();
        let encoded = sketch.recover(&found, |reader| read_item(reader).map(drop));
        let leaf = encoded.as_deref().and_then(Leaf::decode);
        let Some(leaf) = leaf.filter(is_sketchable) else {
            return Ok(false);
        };
        let hashed = hash_leaf(node.count, leaf.bytes(), leaf.encoded());
        if hashed.node != node.hash {
            return Ok(false);
        }
        if !self.has(node.rank) {
            let head = LeafHead {
                count: node.count,
                bytes: leaf.bytes(),
                hashed,
            };
            let (leaf, _) = self.tree.leaf(node.rank, head, leaf.encoded())?;
            self.bytes += self.keep_node(node.rank, &leaf, &mut Accepted::default());
        }
        Ok(true)
    }
}

/// Returns the children of an inner node, if they hash to the node's proven hash.
fn rebuild_children(
    node: &Sealed,
    sketch: &Sketch<'_>,
    local_index: &LocalNodeIndex,
) -> Option<Vec<Sealed>> {
    let height = node.height - 1;
    let find = |fingerprint| local_index.find_by_fingerprint(fingerprint, height);
    let found: Vec<_> = (sketch.fingerprints.iter())
        .map(|fingerprint| find(fingerprint).map(|child| encode_summary(&child.summary())))
        .collect();
    let encoded = sketch.recover(&found, |reader| read_summary(reader).map(drop))?;
    let mut reader = Reader::new(&encoded);
    let summaries: Option<Vec<_>> = found.iter().map(|_| read_summary(&mut reader)).collect();
    let summaries = summaries?;
    let all = fold_summaries(&summaries)?;
    if all.count != node.count || all.inner_hash(node.height, found.len() as u64) != node.hash {
        return None;
    }
    let mut next = node.rank;
    let children = summaries.iter().map(|&Summary { count, hash, .. }| {
        let rank = next;
        next += count;
        Sealed {
            rank,
            count,
            height,
            hash,
        }
    });
    Some(children.collect())
}

/// Folds unverified summaries as the digest does. Returns `None` if their sums overflow.
fn fold_summaries(summaries: &[Summary]) -> Option<Summary> {
    if let [summary] = summaries {
        return Some(*summary);
    }
    let (left, right) = summaries.split_at(divide(summaries.len() as u64) as usize);
    Summary::pair(&fold_summaries(left)?, &fold_summaries(right)?)
}
