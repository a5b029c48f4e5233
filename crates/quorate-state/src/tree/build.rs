//! A tree from sorted items, or from whole leaves, in O(n).

use super::{
    InsertError, Tree, check_lengths,
    leaf::Leaf,
    node::{Child, Inner, Kind},
    packed::Packed,
    salt::Salt,
    value::{Draft, Written},
};

/// Builds a tree from items in key order.
#[derive(Debug)]
pub struct Builder {
    salt: Salt,
    leaf: Leaf,
    /// The level of the leaf's first key.
    level: u8,
    spine: Spine,
}

/// Why an item was refused. The builder is unchanged.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BuildError {
    /// The key is not greater than the one before.
    #[error("items must come in ascending order of their keys")]
    OutOfOrder,
    /// The item is too large for any tree.
    #[error(transparent)]
    Refused(#[from] InsertError),
}

impl Builder {
    /// Starts a tree with this salt.
    pub fn new(salt: Salt) -> Self {
        Self {
            salt,
            leaf: Leaf::default(),
            level: 0,
            spine: Spine::default(),
        }
    }

    /// Adds the next item.
    ///
    /// # Errors
    ///
    /// Refuses a key that is not greater than the last one, and whatever [`Tree::insert`] refuses.
    pub fn push(&mut self, key: &[u8], value: &[u8]) -> Result<(), BuildError> {
        self.push_item(key, value.into())
    }

    /// As [`Self::push`], with a trailer.
    pub(crate) fn push_item(&mut self, key: &[u8], value: Written<'_>) -> Result<(), BuildError> {
        check_lengths(key, value.value)?;
        let mut level = 0;
        if !self.leaf.is_empty() {
            if self.leaf.key(self.leaf.len() - 1) >= key {
                return Err(BuildError::OutOfOrder);
            }
            level = self.salt.level(key);
        }
        if level > 0 {
            let leaf = std::mem::take(&mut self.leaf);
            self.spine.push(leaf, self.level);
            self.level = level;
        }
        self.leaf.insert(self.leaf.len(), Draft::new(key, value));
        Ok(())
    }

    /// Returns the tree of all items added.
    pub fn finish(mut self) -> Tree {
        self.spine.push(self.leaf, self.level);
        self.spine.finish(self.salt)
    }
}

/// The nodes that are still open, on the right edge of a tree being built from leaves.
#[derive(Clone, Default, Debug)]
pub(super) struct Spine {
    /// At position `i`, the open node of height `i + 1`.
    open: Vec<Open>,
}

#[derive(Clone, Default, Debug)]
struct Open {
    /// The first key of the node's first child.
    first: Box<[u8]>,
    keys: Packed,
    children: Vec<Child>,
}

impl Spine {
    /// Adds the next leaf. `level` is the level of its first key, and is irrelevant for the first
    /// leaf.
    pub(super) fn push(&mut self, leaf: Leaf, level: u8) {
        let first: Box<[u8]> = if leaf.is_empty() {
            Box::default()
        } else {
            leaf.key(0).into()
        };
        self.push_child(first, level, Child::leaf(leaf));
    }

    /// Adds the next subtree, of any height.
    pub(super) fn push_child(&mut self, first: Box<[u8]>, level: u8, child: Child) {
        for height in 1..level {
            self.close(height);
        }
        self.add(child.node.height() + 1, first, child);
    }

    pub(super) fn finish(mut self, salt: Salt) -> Tree {
        let mut height = 1;
        while usize::from(height) < self.open.len() {
            self.close(height);
            height += 1;
        }
        let mut root = match self.open.pop() {
            Some(top) => top.into_child(height),
            None => Child::leaf(Leaf::default()),
        };
        // The canonical root is the lowest node that holds all items.
        while let Kind::Inner(Inner { children, .. }) = &root.node.kind
            && children.len() == 1
        {
            root = children[0].clone();
        }
        Tree {
            salt,
            root,
            opaque: None,
        }
    }

    /// Closes the open node of `height` and adds it to its parent.
    fn close(&mut self, height: u8) {
        let Some(open) = self.open.get_mut(usize::from(height) - 1) else {
            return;
        };
        if open.children.is_empty() {
            return;
        }
        let mut closed = std::mem::take(open);
        let first = std::mem::take(&mut closed.first);
        self.add(height + 1, first, closed.into_child(height));
    }

    fn add(&mut self, height: u8, first: Box<[u8]>, child: Child) {
        let at = usize::from(height) - 1;
        while at >= self.open.len() {
            self.open.push(Open::default());
        }
        let open = &mut self.open[at];
        if open.children.is_empty() {
            open.first = first;
        } else {
            open.keys.insert(open.keys.len(), &[&first]);
        }
        open.children.push(child);
    }
}

impl Open {
    fn into_child(mut self, height: u8) -> Child {
        self.children.shrink_to_fit();
        Child::inner(height, self.keys, self.children)
    }
}
