//! Computes the difference between two trees, skipping the nodes that they share.
//!
//! Equal content has one shape, so two trees with the same salt that differ in a few items have all
//! other nodes in common. Equal hashes or equal addresses identify those nodes. When a snapshot
//! replaces the state, watchers receive this difference instead of the whole state.

use std::sync::Arc;

use super::{
    Tree,
    leaf::Leaf,
    node::{Child, Kind},
    value::ValueRef,
};

/// An item in which two trees differ.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Difference<'a> {
    /// The item's key.
    pub key: &'a [u8],
    /// Its value in the first tree.
    pub old: Option<ValueRef<'a>>,
    /// Its value in the second tree.
    pub new: Option<ValueRef<'a>>,
}

/// The items in which two trees differ, in key order; see [`Tree::differences`].
#[derive(Clone, Debug)]
pub struct Differences<'a> {
    old: Walk<'a>,
    new: Walk<'a>,
    compares_trailers: bool,
}

impl Tree {
    /// Iterates over the items in which `newer` differs from this tree. Trailers are ignored, so
    /// trees without differences can have different digests.
    ///
    /// Costs O(differences * log n) if one tree was derived from the other or both have been
    /// hashed, and O(n) otherwise.
    pub fn differences<'a>(&'a self, newer: &'a Self) -> Differences<'a> {
        Differences {
            old: Walk::new(&self.root),
            new: Walk::new(&newer.root),
            compares_trailers: false,
        }
    }

    /// Like [`Self::differences`], but starts at the first key at or after `from`, so that a caller
    /// can resume an iteration.
    pub fn differences_from<'a>(&'a self, newer: &'a Self, from: &[u8]) -> Differences<'a> {
        Differences {
            old: Walk::starting(&self.root, from),
            new: Walk::starting(&newer.root, from),
            compares_trailers: false,
        }
    }
}

/// An in-order traversal that can skip whole nodes.
#[derive(Clone, Debug)]
struct Walk<'a> {
    /// The nodes not yet entered, per level. The next one is the first of the last slice.
    nodes: Vec<&'a [Child]>,
    /// The current leaf, and the position in it.
    leaf: Option<(&'a Leaf, usize)>,
    /// The number of large values before that position. Recounting would be slow in a wide leaf.
    large: usize,
    #[cfg(test)]
    entered: usize,
}

impl<'a> Walk<'a> {
    fn new(root: &'a Child) -> Self {
        let mut walk = Self {
            nodes: vec![std::slice::from_ref(root)],
            leaf: None,
            large: 0,
            #[cfg(test)]
            entered: 0,
        };
        if root.count == 0 {
            walk.nodes.clear();
        }
        walk
    }

    /// Starts at the first key at or after `from`.
    fn starting(root: &'a Child, from: &[u8]) -> Self {
        let mut walk = Self::new(root);
        while let Some(child) = walk.node() {
            walk.skip();
            match &child.node.kind {
                Kind::Inner(inner) => walk.nodes.push(&inner.children[inner.covering(from)..]),
                Kind::Leaf(leaf) => {
                    let (Ok(at) | Err(at)) = leaf.search(from);
                    walk.leaf = (at < leaf.len()).then_some((leaf, at));
                    walk.large = leaf.large_before(at);
                    break;
                }
            }
        }
        walk
    }

    /// Returns the node that starts at the current position. `None` within a leaf and at the end.
    fn node(&self) -> Option<&'a Child> {
        match self.leaf {
            Some(_) => None,
            None => self.nodes.last()?.first(),
        }
    }

    /// Returns the current key, or `None` at the end. O(height).
    fn key(&self) -> Option<&'a [u8]> {
        if let Some((leaf, at)) = self.leaf {
            return Some(leaf.key(at));
        }
        let mut child = self.node()?;
        loop {
            match &child.node.kind {
                Kind::Inner(inner) => child = &inner.children[0],
                Kind::Leaf(leaf) => return Some(leaf.key(0)),
            }
        }
    }

    /// Skips the current node.
    fn skip(&mut self) {
        if let Some(list) = self.nodes.last_mut() {
            *list = &list[1..];
        }
        while self.nodes.last().is_some_and(|list| list.is_empty()) {
            self.nodes.pop();
        }
    }

    /// Descends into the current node.
    fn enter(&mut self, child: &'a Child) {
        #[cfg(test)]
        {
            self.entered += 1;
        }
        self.skip();
        match &child.node.kind {
            Kind::Inner(inner) => self.nodes.push(&inner.children),
            Kind::Leaf(leaf) => (self.leaf, self.large) = (Some((leaf, 0)), 0),
        }
    }

    /// Returns the current item and advances, descending to its leaf if necessary.
    fn item(&mut self) -> Option<(&'a [u8], ValueRef<'a>)> {
        while let Some(child) = self.node() {
            self.enter(child);
        }
        let (leaf, at) = self.leaf?;
        self.leaf = (at + 1 < leaf.len()).then_some((leaf, at + 1));
        let entry = leaf.entry(at);
        let value = leaf.value_of(entry, self.large);
        self.large += usize::from(entry.large);
        Some((entry.key, value))
    }
}

impl<'a> Differences<'a> {
    /// Also yields the items that differ only in their trailers, for the simulator's checks.
    #[doc(hidden)]
    #[must_use]
    pub fn with_trailers(mut self) -> Self {
        self.compares_trailers = true;
        self
    }

    /// Skips the current nodes if they are equal, and otherwise descends into the higher one.
    ///
    /// Returns false once the walks must compare items.
    fn pass_over(&mut self) -> bool {
        match (self.old.node(), self.new.node()) {
            (Some(old), Some(new)) => {
                let (old_height, new_height) = (old.node.height(), new.node.height());
                if same(old, new) {
                    self.old.skip();
                    self.new.skip();
                } else if old_height >= new_height && old_height > 0 {
                    self.old.enter(old);
                } else if new_height > 0 {
                    self.new.enter(new);
                } else {
                    return false;
                }
                true
            }
            _ => false,
        }
    }
}

/// Returns true if two nodes are known to be equal. Unhashed leaves are compared byte by byte,
/// which is cheaper than hashing them.
fn same(old: &Child, new: &Child) -> bool {
    let known = |child: &Child| child.node.hash.get().map(|hashed| hashed.node);
    if Arc::ptr_eq(&old.node, &new.node) {
        return true;
    }
    match (known(old), known(new), &old.node.kind, &new.node.kind) {
        (Some(old), Some(new), ..) => old == new,
        // A leaf's encoding includes the hashes of its large values.
        (.., Kind::Leaf(old), Kind::Leaf(new)) => old.encoded() == new.encoded(),
        _ => false,
    }
}

impl<'a> Iterator for Differences<'a> {
    type Item = Difference<'a>;

    fn next(&mut self) -> Option<Difference<'a>> {
        loop {
            let order = match (self.old.key(), self.new.key()) {
                (None, None) => return None,
                (Some(_), None) => std::cmp::Ordering::Less,
                (None, Some(_)) => std::cmp::Ordering::Greater,
                (Some(old), Some(new)) => old.cmp(new),
            };
            // Two nodes can only be equal if they start with the same key.
            if order.is_eq() && self.pass_over() {
                continue;
            }
            let old = if order.is_le() { self.old.item() } else { None };
            let new = if order.is_ge() { self.new.item() } else { None };
            let (key, _) = old.or(new)?;
            let difference = Difference {
                key,
                old: old.map(|(_, value)| value),
                new: new.map(|(_, value)| value),
            };
            let trailer = |value: Option<ValueRef<'a>>| value.map(|it| it.trailer());
            if difference.old != difference.new
                || (self.compares_trailers && trailer(difference.old) != trailer(difference.new))
            {
                return Some(difference);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::tree::tests::{Model, build};

    #[test]
    fn shared_nodes_are_skipped() {
        let model: Model = (0..20_000_u32)
            .map(|i| (i.to_be_bytes().to_vec(), Vec::new()))
            .collect();
        let old = build(&model);
        let mut new = old.clone();
        new.insert(&7_777_u32.to_be_bytes(), b"new").unwrap();
        let mut rebuilt = build(&model);
        rebuilt.remove(&1_u32.to_be_bytes()).unwrap();
        old.digest();
        rebuilt.digest();
        for other in [&new, &rebuilt] {
            let mut differences = old.differences(other);
            assert_eq!(differences.by_ref().count(), 1);
            // Only the path to the one or two differing leaves is entered, out of about 840.
            let entered = differences.old.entered + differences.new.entered;
            assert!(entered < 20, "{entered} nodes entered");
        }
    }
}
