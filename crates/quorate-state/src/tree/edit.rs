//! Insert and remove, in place where nothing is shared.
//!
//! Inserting a boundary key splits each node on its path whose height is below the key's level.
//! Removing it joins those nodes again. The tree's first key is the exception: it starts the first
//! node at every height, so its level only matters once a smaller key is inserted.

use std::sync::Arc;

use super::{
    leaf::Leaf,
    node::{Child, Inner, Kind, Node, edit, take},
    packed::Packed,
    salt::Salt,
    value::{Draft, ValueRef, Written},
};

/// What an insert did to a node.
enum Put {
    /// The node did not split.
    Done,
    /// The node now ends before `key`. `right` starts with `key` and is the node's new right
    /// sibling.
    Split {
        key: Box<[u8]>,
        level: u8,
        right: Child,
    },
}

/// Receives a value just before it is removed.
pub(super) type Last<'a> = &'a mut dyn FnMut(ValueRef<'_>);

/// Receives the value of a key, if there is one, and returns the new value. `None` changes nothing.
pub(super) type Make<'a, 'value> =
    &'a mut dyn FnMut(Option<ValueRef<'_>>) -> Option<Written<'value>>;

/// Sets `key` to the value that `make` returns, in the tree under `root`.
pub(super) fn insert(root: &mut Child, salt: &Salt, key: &[u8], make: Make<'_, '_>) {
    if let Put::Split { key, level, right } = put(root, salt, key, make) {
        grow(root, &key, level, right);
    }
}

fn put(child: &mut Child, salt: &Salt, key: &[u8], make: Make<'_, '_>) -> Put {
    let inner = match edit(&mut child.node) {
        Kind::Leaf(leaf) => {
            let put = put_in_leaf(leaf, salt, key, make);
            (child.count, child.bytes) = (leaf.len() as u64, leaf.bytes());
            return put;
        }
        Kind::Inner(inner) => inner,
    };
    let at = inner.covering(key);
    inner.hint.record(at);
    let below = &mut inner.children[at];
    let (count, bytes) = (below.count, below.bytes);
    let put = match put(below, salt, key, make) {
        Put::Split { key, level, right } if level > inner.height => Put::Split {
            key,
            level,
            right: inner.split_after(at, right),
        },
        Put::Split { key, right, .. } => {
            inner.insert_after(at, &key, right);
            Put::Done
        }
        Put::Done => {
            // Only this child has changed, so a full recount is unnecessary.
            child.count = child.count - count + below.count;
            child.bytes = child.bytes - bytes + below.bytes;
            return Put::Done;
        }
    };
    child.recount();
    put
}

fn put_in_leaf(leaf: &mut Leaf, salt: &Salt, key: &[u8], make: Make<'_, '_>) -> Put {
    let found = leaf.search(key);
    let (Ok(at) | Err(at)) = found;
    leaf.hint.record(at);
    let old = found.is_ok().then(|| leaf.value(at));
    let Some(value) = make(old) else {
        return Put::Done;
    };
    let lengths = (value.value.len() as u64, value.trailer.len());
    match old {
        Some(old) if old.pieces().is_none() && (old.len(), old.trailer().len()) == lengths => {
            leaf.overwrite(at, value);
        }
        Some(_) => leaf.replace(at, Draft::new(key, value)),
        None => return insert_in_leaf(leaf, salt, at, Draft::new(key, value)),
    }
    Put::Done
}

fn insert_in_leaf(leaf: &mut Leaf, salt: &Salt, at: usize, draft: Draft<'_>) -> Put {
    // Position 0 occurs only in the tree's first leaf, because any other leaf is reached only by
    // keys at or after its first key.
    if at == 0 && !leaf.is_empty() {
        return put_first(leaf, salt, draft);
    }
    let level = if leaf.is_empty() {
        0
    } else {
        salt.level(draft.key)
    };
    if level == 0 {
        leaf.insert(at, draft);
        return Put::Done;
    }
    let key = draft.key.into();
    let mut right = leaf.split_off(at);
    right.insert(0, draft);
    Put::Split {
        key,
        level,
        right: Child::leaf(right),
    }
}

/// Inserts a new first key. The former first key now splits the leaf if it is a boundary.
fn put_first(leaf: &mut Leaf, salt: &Salt, draft: Draft<'_>) -> Put {
    let level = salt.level(leaf.key(0));
    if level == 0 {
        leaf.insert(0, draft);
        return Put::Done;
    }
    let right = std::mem::take(leaf);
    leaf.insert(0, draft);
    Put::Split {
        key: right.key(0).into(),
        level,
        right: Child::leaf(right),
    }
}

/// Adds a new root at height `level` above `root` and `right`, which starts with `key`.
pub(super) fn grow(root: &mut Child, key: &[u8], level: u8, mut right: Child) {
    let mut left = root.clone();
    for height in root.node.height() + 1..level {
        left = Child::inner(height, Packed::default(), vec![left]);
        right = Child::inner(height, Packed::default(), vec![right]);
    }
    let mut keys = Packed::default();
    keys.insert(0, &[key]);
    *root = Child::inner(level, keys, vec![left, right]);
}

/// Removes `key`, which must be in the tree under `root`, and passes its value to `last`.
pub(super) fn remove(root: &mut Child, key: &[u8], last: Last<'_>) {
    take_out(root, key, last);
    shrink(root);
}

/// Lowers the root until it is a leaf or has several children.
pub(super) fn shrink(root: &mut Child) {
    loop {
        let only = match &root.node.kind {
            Kind::Inner(Inner { children, .. }) if children.len() == 1 => children[0].clone(),
            _ => return,
        };
        *root = only;
    }
}

fn take_out(from: &mut Child, key: &[u8], last: Last<'_>) {
    let inner = match edit(&mut from.node) {
        Kind::Leaf(leaf) => {
            let at = leaf.search(key).expect("looked up before it is removed");
            leaf.remove(at, last);
            return from.recount();
        }
        Kind::Inner(inner) => inner,
    };
    let at = inner.covering(key);
    inner.hint.record(at);
    if at > 0 && inner.keys.get(at - 1) == key {
        // The key separates this child from the previous one, so its removal joins them.
        let right = inner.remove(at);
        let left = &mut inner.children[at - 1];
        join(&mut left.node, right.node, last);
        left.recount();
        return from.recount();
    }
    let child = &mut inner.children[at];
    let (count, bytes) = (child.count, child.bytes);
    take_out(child, key, last);
    // Only this child has changed, so a full recount is unnecessary.
    from.count = from.count - count + child.count;
    from.bytes = from.bytes - bytes + child.bytes;
    if child.count == 0 {
        inner.remove(at);
    }
}

/// Appends `right` without its first item to `left`, its neighbour of the same height.
fn join(left: &mut Arc<Node>, right: Arc<Node>, last: Last<'_>) {
    match (edit(left), take(right)) {
        (Kind::Leaf(left), Kind::Leaf(mut right)) => {
            right.remove(0, last);
            left.append(right);
        }
        (Kind::Inner(left), Kind::Inner(mut right)) => {
            let first = right.children.remove(0);
            let end = left.children.last_mut();
            let end = end.expect("an inner node has a child");
            join(&mut end.node, first.node, last);
            end.recount();
            left.keys.append(&right.keys);
            left.children.append(&mut right.children);
        }
        _ => unreachable!("neighbours have one height"),
    }
}
