//! Splits a tree into content-addressed parts for storage.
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

pub(crate) mod owned;

use std::ops::Range;

use bytes::Bytes;

use super::{
    Tree,
    codec::{MAX_VARINT, write_varint},
    digest::{Hash, fold, section_key},
    leaf::Leaf,
    node::{Child, Kind},
};
use crate::limits;

pub use super::rebuild::{DecodedPart, NotTheTree, Rebuild};

/// The name of the parts' format, if no item has a trailer. A store records the name, and refuses
/// to read a format that it does not know.
pub const FORMAT: &str = "tree 1";

/// The name of the parts' format, if items may have trailers. [`Rebuild`] reads both formats.
pub const FORMAT_2: &str = "tree 2";

/// One stored part of a tree.
#[derive(Clone, Copy, Debug)]
pub struct Section<'a> {
    /// The section's sibling nodes.
    nodes: &'a [Child],
    /// The rank of the section's first item.
    rank: u64,
    /// The total size of all parts of the section.
    len: u64,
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
    /// The rank of the first remaining item.
    rank: u64,
    /// Sections that end at or before this rank are skipped.
    from: u64,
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
            rank: 0,
            from: 0,
            cut: None,
            most,
            part,
        }
    }
}

impl Sections<'_> {
    /// Skips the sections that end at or before `rank`, without visiting their leaves.
    #[must_use]
    pub fn after(self, rank: u64) -> Self {
        Self { from: rank, ..self }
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
            let mut section = Section {
                nodes: taken,
                rank: self.rank,
                len: 0,
                number: 0,
                part: self.part,
            };
            self.rank = section.ranks().end;
            if self.rank <= self.from {
                continue;
            }
            section.len = section.len_of_all();
            let parts = section.len.div_ceil(self.part as u64);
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

    /// Returns the ranks of the items in the section that the part belongs to.
    pub fn ranks(&self) -> Range<u64> {
        self.rank..self.rank + self.nodes.iter().map(|child| child.count).sum::<u64>()
    }

    /// Returns the part's bytes, of which there are at most [`limits::SECTION_PART`].
    pub fn encode(&self) -> Bytes {
        let mut skip = self.number * self.part as u64;
        let len = (self.len - skip).min(self.part as u64) as usize;
        // Buffers of one size let the allocator hand the same memory to every part.
        let mut out = Vec::with_capacity(match len {
            ..limits::SMALL_PART => len,
            _ => len.max(limits::PART_BUFFER),
        });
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
