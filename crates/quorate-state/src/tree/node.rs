//! Tree nodes, which trees share by reference counting.

use std::sync::{Arc, OnceLock};

use super::{
    digest::Hash,
    leaf::Leaf,
    packed::{Packed, trim},
    search::Hint,
};

/// A node and its cached hash.
#[derive(Debug)]
pub(super) struct Node {
    pub(super) hash: OnceLock<Hashed>,
    pub(super) kind: Kind,
}

/// The cached hashes of a node.
#[derive(Clone, Debug)]
pub(super) struct Hashed {
    pub(super) node: Hash,
    /// The concatenated piece hashes of a leaf that has several pieces. They are cached because a
    /// provider sends them with every part, and computing them takes a pass over the whole leaf.
    pub(super) pieces: Box<[u8]>,
}

#[derive(Clone, Debug)]
pub(super) enum Kind {
    Leaf(Leaf),
    Inner(Inner),
}

/// An inner node. All its children are exactly one level lower.
#[derive(Clone, Debug)]
pub(super) struct Inner {
    /// Leaves are at height 0.
    pub(super) height: u8,
    /// The separators: the first key of every child except the first.
    pub(super) keys: Packed,
    pub(super) children: Vec<Child>,
    pub(super) hint: Hint,
}

/// A reference to a node, with the counts that its parent needs without dereferencing it.
#[derive(Clone, Debug)]
pub(super) struct Child {
    pub(super) node: Arc<Node>,
    /// Items below.
    pub(super) count: u64,
    /// Bytes of their keys and values.
    pub(super) bytes: u64,
}

/// A node is only cloned to be modified, so the clone has no cached hash.
impl Clone for Node {
    fn clone(&self) -> Self {
        Self {
            hash: OnceLock::new(),
            kind: self.kind.clone(),
        }
    }
}

impl Node {
    pub(super) fn height(&self) -> u8 {
        match &self.kind {
            Kind::Leaf(_) => 0,
            Kind::Inner(inner) => inner.height,
        }
    }
}

impl Child {
    /// Returns the first leaf below the node, or the last one.
    pub(super) fn edge(&self, last: bool) -> &Leaf {
        let mut node = &self.node;
        loop {
            match &node.kind {
                Kind::Leaf(leaf) => return leaf,
                Kind::Inner(inner) if last => node = &inner.children[inner.children.len() - 1].node,
                Kind::Inner(inner) => node = &inner.children[0].node,
            }
        }
    }
}

/// Makes a node writable: copies it if it is shared, and clears its cached hash.
#[inline]
pub(super) fn edit(node: &mut Arc<Node>) -> &mut Kind {
    let node = Arc::make_mut(node);
    node.hash.take();
    &mut node.kind
}

/// Takes a node's content out, or a copy of it if another tree shares it.
pub(super) fn take(node: Arc<Node>) -> Kind {
    Arc::unwrap_or_clone(node).kind
}

impl Child {
    pub(super) fn new(kind: Kind) -> Self {
        let mut child = Self {
            node: Arc::new(Node {
                hash: OnceLock::new(),
                kind,
            }),
            count: 0,
            bytes: 0,
        };
        child.recount();
        child
    }

    pub(super) fn leaf(leaf: Leaf) -> Self {
        Self::new(Kind::Leaf(leaf))
    }

    /// A leaf whose hash is known.
    pub(super) fn hashed_leaf(leaf: Leaf, hashed: Hashed) -> Self {
        let child = Self::leaf(leaf);
        child.node.hash.get_or_init(|| hashed);
        child
    }

    pub(super) fn inner(height: u8, keys: Packed, children: Vec<Self>) -> Self {
        Self::new(Kind::Inner(Inner {
            height,
            keys,
            children,
            hint: Hint::default(),
        }))
    }

    /// Recomputes `count` and `bytes` after the node has changed.
    pub(super) fn recount(&mut self) {
        (self.count, self.bytes) = match &self.node.kind {
            Kind::Leaf(leaf) => (leaf.len() as u64, leaf.bytes()),
            Kind::Inner(inner) => inner.children.iter().fold((0, 0), |(count, bytes), child| {
                (count + child.count, bytes + child.bytes)
            }),
        };
    }
}

impl Inner {
    /// The child whose span contains `key`.
    pub(super) fn covering(&self, key: &[u8]) -> usize {
        match self.keys.search(self.hint.get(), key, |first| first) {
            Ok(at) => at + 1,
            Err(at) => at,
        }
    }

    /// Inserts `child`, which begins with `key`, after the child at `at`.
    pub(super) fn insert_after(&mut self, at: usize, key: &[u8], child: Child) {
        self.keys.insert(at, &[key]);
        reserve_one(&mut self.children);
        self.children.insert(at + 1, child);
    }

    /// Splits the node after position `at`. Returns a new node with `child` and the later children.
    pub(super) fn split_after(&mut self, at: usize, child: Child) -> Child {
        let keys = self.keys.split_off(at);
        let mut children = Vec::with_capacity(self.children.len() - at);
        children.push(child);
        children.extend(self.children.drain(at + 1..));
        trim(&mut self.children);
        Child::inner(self.height, keys, children)
    }

    pub(super) fn remove(&mut self, at: usize) -> Child {
        if !self.keys.is_empty() {
            self.keys.remove(at.saturating_sub(1));
        }
        let child = self.children.remove(at);
        trim(&mut self.children);
        child
    }
}

/// Makes room for one child. The capacity grows by an eighth, as in the packed lists.
fn reserve_one(children: &mut Vec<Child>) {
    if children.len() == children.capacity() {
        children.reserve_exact(1 + children.len() / 8);
    }
}
