//! Splits a tree into content-addressed parts for storage, and rebuilds it from them.
//!
//! A chunk (see [`super::chunk`]) includes a proof, so its bytes change whenever any other part of
//! the tree does. That is unsuitable for storage, where a slightly changed tree should share almost
//! all its parts with the previous one. So a tree is split into *sections*: runs of sibling nodes
//! of about a megabyte. A section's key is derived from the cached hashes of its nodes, so a store
//! can check whether it already has the section without encoding it.
//!
//! Section boundaries are node boundaries, so a write moves at most the boundaries within the
//! parent node.
//!
//! The concatenated sections are a sequence of leaves, each encoded as `varint(length) leaf` and
//! followed by the pieces of its large values. A large value or a very wide leaf can make a section
//! longer than one part. Such a section is split into several parts, which a reader simply
//! concatenates.
//!
//! Rejected alternative: content-defined chunking of the bytes, as in generic backup tools. The
//! whole tree would have to be encoded just to find that nothing has changed.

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

/// The name of the parts' format. A store records it, and refuses to read any other format.
pub const FORMAT: &str = "tree 1";

/// One stored part of a tree.
#[derive(Clone, Copy, Debug)]
pub struct Section<'a> {
    /// The section's sibling nodes.
    nodes: &'a [Child],
    /// The index of this part within the section.
    number: u64,
    /// The size of every part except the last.
    part: usize,
}

/// The parts of a tree, in order.
#[derive(Clone, Debug)]
pub struct Sections<'a> {
    /// The remaining nodes at each height.
    path: Vec<&'a [Child]>,
    /// While a section is being split: the part returned last, and the number of parts.
    cut: Option<(Section<'a>, u64)>,
    /// The most bytes of keys and values in a section, unless it is a single leaf.
    most: u64,
    part: usize,
}

impl Tree {
    /// Splits the tree into parts that can be stored separately; see [`mod@super::section`].
    ///
    /// Hashes that are not cached are computed lazily, one section at a time.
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

/// Returns how many of the leading `nodes` form the next section, or `None` if there are none.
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
    /// Returns the part's key, which is equal for equal content in any tree.
    ///
    /// Costs the hashes that are not cached.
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

    /// Returns the total size of all parts of the section.
    fn len_of_all(&self) -> u64 {
        let mut len = 0;
        self.each_slice(&mut |slice| {
            len += slice.len() as u64;
            true
        });
        len
    }

    /// Passes the section's encoding to `show`, slice by slice, until `show` returns false.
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

/// The parts do not form the expected tree.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the parts do not form a valid tree")]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct NotTheTree;

/// Rebuilds a tree from its parts.
#[derive(Debug)]
pub struct Rebuild {
    salt: Salt,
    spine: Spine,
    /// The unparsed end of the last part: an incomplete leaf or piece.
    rest: Vec<u8>,
    open: Option<Open>,
    empty: bool,
}

/// A leaf that is waiting for its large values.
#[derive(Debug)]
struct Open {
    leaf: Leaf,
    /// The position of the item whose value is being read into `pieces`.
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

    /// Adds the next part.
    ///
    /// # Errors
    ///
    /// Refuses malformed input, after which the rebuild is unusable. A well-formed part of another
    /// tree is only detected by [`Self::finish`].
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

    /// Returns the tree, if it has this digest. Costs a hash of the whole tree.
    ///
    /// # Errors
    ///
    /// Fails if the digest differs or parts are missing.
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

    /// Parses all complete leaves and pieces in `input`. Returns the number of bytes consumed.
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

    /// Parses a leaf. Returns false if the input ends first.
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

    /// Parses the next piece. Returns false if the input ends first.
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
