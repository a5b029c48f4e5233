//! A tree cut into parts for a place that keeps them: each is known by its content alone.
//!
//! What peers hand each other proves that it belongs to a tree (see [`super::chunk`]), so it looks
//! different as soon as anything else of the tree does. What is kept for long should not: a tree
//! that has changed a little is to share almost all of it with the one before. So a tree is cut
//! into *sections*, runs of neighbouring nodes of about a megabyte, and each has a key that follows
//! from the hashes of its nodes. Those are remembered: whether a place has a section already is
//! known without encoding it.
//!
//! Boundaries follow the nodes', so a change moves at most those within the node above it.
//!
//! All sections in order make one row of leaves: `varint(length) leaf`, and behind each leaf the
//! pieces of its large values. A section that is longer than a part, for the sake of a large value
//! or of a leaf that somebody made wide, is cut into several; whoever reads them need not know.
//!
//! *Alternative, rejected:* cutting the bytes where their own content says so, as backup tools do
//! that know nothing of what they keep. Everything would have to be encoded to find out that
//! nothing has changed.

use bytes::Bytes;
use quorate_core::Digest;

use super::{
    Tree,
    build::Spine,
    codec::{MAX_VARINT, Reader, write_varint},
    digest::{Hash, fold, section_key},
    leaf::Leaf,
    node::{Child, Kind},
    proof::piece_matches,
    salt::Salt,
    value::{piece_count, piece_len},
};
use crate::limits;

/// What the parts are: whoever keeps them says so, and reads nothing else.
pub const FORMAT: &str = "tree 1";

/// A part of a tree, to be kept somewhere.
#[derive(Clone, Copy, Debug)]
pub struct Section<'a> {
    /// Neighbours of one height.
    nodes: &'a [Child],
    /// Which part of them it is.
    number: u64,
    /// Bytes of a part, unless it is the last one.
    part: usize,
}

/// The parts of a tree, in order.
#[derive(Clone, Debug)]
pub struct Sections<'a> {
    /// What is still to come, by height.
    path: Vec<&'a [Child]>,
    /// The last part, of a section that is cut, and how many there are.
    cut: Option<(Section<'a>, u64)>,
    /// Bytes of keys and values in a section, unless it is a single leaf.
    most: u64,
    part: usize,
}

impl Tree {
    /// Cuts the tree into parts that can be kept apart; see [`mod@super::section`].
    ///
    /// Hashes what is not hashed yet, bit by bit.
    pub fn sections(&self) -> Sections<'_> {
        self.sections_within(limits::SECTION_BYTES, limits::SECTION_PART)
    }

    /// As [`Self::sections`], with other limits.
    pub(super) fn sections_within(&self, most: u64, part: usize) -> Sections<'_> {
        let root = (!self.is_empty()).then(|| std::slice::from_ref(&self.root));
        Sections {
            path: root.into_iter().collect(),
            cut: None,
            most,
            part,
        }
    }
}

impl<'a> Iterator for Sections<'a> {
    type Item = Section<'a>;

    fn next(&mut self) -> Option<Section<'a>> {
        if let Some((section, parts)) = self.cut.take() {
            let number = section.number + 1;
            let next = Section { number, ..section };
            self.cut = (number + 1 < parts).then_some((next, parts));
            return Some(next);
        }
        loop {
            let nodes = self.path.last_mut()?;
            let Some(count) = run(nodes, self.most) else {
                self.path.pop();
                continue;
            };
            let (taken, rest) = nodes.split_at(count);
            *nodes = rest;
            if let [child] = taken
                && child.bytes > self.most
                && let Kind::Inner(inner) = &child.node.kind
            {
                self.path.push(&inner.children);
                continue;
            }
            let section = Section {
                nodes: taken,
                number: 0,
                part: self.part,
            };
            let parts = section.len_of_all().div_ceil(self.part as u64);
            self.cut = (parts > 1).then_some((section, parts));
            return Some(section);
        }
    }
}

/// How many of the next nodes go together; nothing if there is none.
fn run(nodes: &[Child], most: u64) -> Option<usize> {
    let mut bytes = 0_u64;
    let fits = |child: &&Child| {
        bytes = bytes.saturating_add(child.bytes);
        bytes <= most
    };
    let count = nodes.iter().take_while(fits).count().max(1);
    (!nodes.is_empty()).then_some(count)
}

impl Section<'_> {
    /// Returns what stands for the part: equal for equal content, in whatever tree.
    ///
    /// Costs a hash of what was not hashed yet.
    pub fn key(&self) -> Hash {
        section_key(&fold(self.nodes), self.number)
    }

    /// Returns the part's bytes, of which there are at most [`limits::SECTION_PART`].
    pub fn encode(&self) -> Bytes {
        let mut skip = self.number * self.part as u64;
        let mut out = Vec::new();
        self.each_slice(&mut |slice| {
            let skipped = skip.min(slice.len() as u64);
            skip -= skipped;
            let slice = &slice[skipped as usize..];
            let room = self.part - out.len();
            out.extend_from_slice(&slice[..slice.len().min(room)]);
            out.len() < self.part
        });
        out.into()
    }

    /// The bytes of all parts that the nodes are cut into.
    fn len_of_all(&self) -> u64 {
        let mut len = 0;
        self.each_slice(&mut |slice| {
            len += slice.len() as u64;
            true
        });
        len
    }

    /// Shows what the nodes are encoded as, in order, until that is enough.
    fn each_slice(&self, show: &mut dyn FnMut(&[u8]) -> bool) {
        let mut path = vec![self.nodes];
        while let Some(nodes) = path.last_mut() {
            let Some((child, rest)) = nodes.split_first() else {
                path.pop();
                continue;
            };
            *nodes = rest;
            match &child.node.kind {
                Kind::Inner(inner) => path.push(&inner.children),
                Kind::Leaf(leaf) if !show_leaf(leaf, show) => return,
                Kind::Leaf(_) => {}
            }
        }
    }
}

fn show_leaf(leaf: &Leaf, show: &mut dyn FnMut(&[u8]) -> bool) -> bool {
    let mut head = [0; MAX_VARINT];
    let len = write_varint(&mut head, leaf.encoded().len() as u64);
    let mut pieces = leaf.large().iter().flat_map(|value| value.iter());
    show(&head[..len]) && show(leaf.encoded()) && pieces.all(|piece| show(piece))
}

/// The parts do not make the tree that was meant.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the parts do not form a valid tree")]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct NotTheTree;

/// Puts a tree together again from its parts.
#[derive(Debug)]
pub struct Rebuild {
    salt: Salt,
    spine: Spine,
    /// What is left of the last part: the beginning of something.
    rest: Vec<u8>,
    open: Option<Open>,
    empty: bool,
}

/// A leaf of which large values are to come.
#[derive(Debug)]
struct Open {
    leaf: Leaf,
    /// Which item's value comes next, and the pieces of it that are here.
    at: usize,
    pieces: Vec<Bytes>,
    values: Vec<super::value::Pieces>,
}

impl Rebuild {
    /// Starts a tree with this salt.
    pub fn new(salt: Salt) -> Self {
        Self {
            salt,
            spine: Spine::default(),
            rest: Vec::new(),
            open: None,
            empty: true,
        }
    }

    /// Takes the next part.
    ///
    /// # Errors
    ///
    /// Refuses what cannot be a part of a tree; nothing can be made of the others then. What can be
    /// but is not of the one that is meant shows at the end.
    pub fn push(&mut self, part: &[u8]) -> Result<(), NotTheTree> {
        if self.rest.is_empty() {
            let taken = self.take(part)?;
            self.rest.extend_from_slice(&part[taken..]);
        } else {
            let mut all = std::mem::take(&mut self.rest);
            all.extend_from_slice(part);
            let taken = self.take(&all)?;
            all.drain(..taken);
            self.rest = all;
        }
        Ok(())
    }

    /// Returns the tree, if it has this digest. Costs a hash of all of it.
    ///
    /// # Errors
    ///
    /// Refuses another tree, and one of which parts are missing.
    pub fn finish(self, digest: Digest) -> Result<Tree, NotTheTree> {
        let whole = self.rest.is_empty() && self.open.is_none();
        let tree = if self.empty {
            Tree::new(self.salt)
        } else {
            self.spine.finish(self.salt)
        };
        let same = whole && tree.digest() == digest;
        same.then_some(tree).ok_or(NotTheTree)
    }

    /// Takes whatever is whole; returns how many bytes that was.
    fn take(&mut self, input: &[u8]) -> Result<usize, NotTheTree> {
        let mut reader = Reader::new(input);
        loop {
            let before = input.len() - reader.remaining();
            let taken = match &mut self.open {
                Some(open) => open.take_piece(&mut reader)?,
                None => self.take_leaf(&mut reader)?,
            };
            if !taken {
                return Ok(before);
            }
            if let Some(open) = self.open.take_if(|open| open.is_whole()) {
                let Open {
                    mut leaf, values, ..
                } = open;
                leaf.set_large(values);
                self.add(leaf);
            }
        }
    }

    /// Takes a leaf, if the input has all of it.
    fn take_leaf(&mut self, reader: &mut Reader<'_>) -> Result<bool, NotTheTree> {
        let Some(encoded) = reader.varint().and_then(|len| reader.take(len)) else {
            return Ok(false);
        };
        let leaf = Leaf::decode(encoded).filter(|leaf| !leaf.is_empty());
        let leaf = leaf.ok_or(NotTheTree)?;
        if leaf.entries().any(|entry| entry.large) {
            self.open = Some(Open::new(leaf));
        } else {
            self.add(leaf);
        }
        Ok(true)
    }

    fn add(&mut self, leaf: Leaf) {
        let level = self.salt.level(leaf.key(0));
        self.spine.push(leaf, level);
        self.empty = false;
    }
}

impl Open {
    fn new(leaf: Leaf) -> Self {
        let mut open = Self {
            leaf,
            at: 0,
            pieces: Vec::new(),
            values: Vec::new(),
        };
        open.skip_small();
        open
    }

    fn is_whole(&self) -> bool {
        self.at == self.leaf.len()
    }

    fn skip_small(&mut self) {
        while self.at < self.leaf.len() && !self.leaf.entry(self.at).large {
            self.at += 1;
        }
    }

    /// Takes the next piece, if the input has all of it.
    fn take_piece(&mut self, reader: &mut Reader<'_>) -> Result<bool, NotTheTree> {
        let entry = self.leaf.entry(self.at);
        let number = self.pieces.len() as u64;
        let Some(piece) = reader.take(piece_len(entry.len, number)) else {
            return Ok(false);
        };
        let hash = entry.piece_hash(number).ok_or(NotTheTree)?;
        if !piece_matches(piece, entry.len, number, &hash) {
            return Err(NotTheTree);
        }
        let last = number + 1 == piece_count(entry.len);
        self.pieces.push(Bytes::copy_from_slice(piece));
        if last {
            self.values.push(std::mem::take(&mut self.pieces).into());
            self.at += 1;
            self.skip_small();
        }
        Ok(true)
    }
}
