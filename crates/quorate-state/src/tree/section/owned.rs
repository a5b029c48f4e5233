//! The sections of a tree that is freed as they are taken.
//!
//! Under scattered writes, a fork soon pins a whole copy of the state. A writer that drops each
//! section when it is done pins only the copies among the remaining ones. The digest needs no
//! separate pass over the tree, because it follows from the summaries of the sections.

use std::{sync::Arc, vec};

use quorate_core::Digest;

use super::{Section, run};
use crate::{
    limits,
    tree::{
        Salt, Tree,
        digest::{Summary, fold_with},
        node::{Child, Kind},
    },
};

/// The parts of [`Tree::sections`], each of which owns its nodes. Taking one costs its hashes.
#[derive(Debug)]
pub struct OwnedSections {
    salt: Salt,
    /// The first level holds only the root, and each further one the children of an inner node.
    path: Vec<Level>,
    /// The next part of a section that has several.
    cut: Option<OwnedSection>,
    rank: u64,
    section_bytes: u64,
    part_bytes: usize,
}

#[derive(Debug)]
struct Level {
    /// The height of the parent.
    height: u8,
    taken: Vec<Summary>,
    left: vec::IntoIter<Child>,
}

/// One stored part of a tree.
#[derive(Clone, Debug)]
pub struct OwnedSection {
    nodes: Arc<[Child]>,
    /// The part without its nodes.
    place: Section<'static>,
}

impl OwnedSection {
    /// Returns the part.
    pub fn get(&self) -> Section<'_> {
        Section {
            nodes: &self.nodes,
            ..self.place
        }
    }
}

impl Level {
    fn new(height: u8, children: Vec<Child>) -> Self {
        Self {
            height,
            taken: Vec::new(),
            left: children.into_iter(),
        }
    }

    /// Returns the parent's summary, once all children are taken.
    fn summary(&self) -> Summary {
        let children = fold_with(&self.taken, |summary| *summary);
        Summary {
            hash: children.inner_hash(self.height, self.taken.len() as u64),
            ..children
        }
    }
}

impl OwnedSections {
    /// Starts with a tree whose opaque state, if any, is serialized; O(1).
    pub fn new(tree: Tree) -> Self {
        Self::within(tree, limits::SECTION_BYTES, limits::SECTION_PART)
    }

    pub(in crate::tree) fn within(tree: Tree, section_bytes: u64, part_bytes: usize) -> Self {
        Self {
            salt: tree.salt,
            path: vec![Level::new(0, vec![tree.root])],
            cut: None,
            rank: 0,
            section_bytes,
            part_bytes,
        }
    }

    /// Returns the tree's digest, once the iterator has ended.
    pub fn digest(&self) -> Option<Digest> {
        Some(self.path.first()?.taken.first()?.root_digest(&self.salt))
    }

    /// Returns the bytes of keys and values in the remaining leaves that no other tree shares.
    /// Visits each unshared node once.
    pub fn unshared_bytes(&self) -> u64 {
        self.path
            .iter()
            .map(|level| unshared_bytes(level.left.as_slice()))
            .sum()
    }

    fn next_nodes(&mut self) -> Option<Arc<[Child]>> {
        loop {
            let (level, above) = self.path.split_last_mut()?;
            let Some(count) = run(level.left.as_slice(), self.section_bytes) else {
                above.last_mut()?.taken.push(level.summary());
                self.path.pop();
                continue;
            };
            let nodes = Arc::<[Child]>::from_iter(level.left.by_ref().take(count));
            if let [child] = &*nodes
                && child.bytes > self.section_bytes
                && let Kind::Inner(inner) = &child.node.kind
            {
                self.path
                    .push(Level::new(inner.height, inner.children.clone()));
                continue;
            }
            level.taken.extend(nodes.iter().map(Child::summary));
            // The root of an empty tree is no section.
            return (nodes[0].count > 0).then_some(nodes);
        }
    }

    fn next_section(&mut self) -> Option<OwnedSection> {
        let place = Section {
            nodes: &[],
            rank: self.rank,
            len: 0,
            number: 0,
            part: self.part_bytes,
        };
        let mut section = OwnedSection {
            nodes: self.next_nodes()?,
            place,
        };
        section.place.len = section.get().len_of_all();
        self.rank = section.get().ranks().end;
        Some(section)
    }
}

impl Iterator for OwnedSections {
    type Item = OwnedSection;

    fn next(&mut self) -> Option<OwnedSection> {
        let part = self.cut.take().or_else(|| self.next_section())?;
        if part.place.number + 1 < part.place.len.div_ceil(self.part_bytes as u64) {
            self.cut.insert(part.clone()).place.number += 1;
        }
        Some(part)
    }
}

fn unshared_bytes(children: &[Child]) -> u64 {
    let unshared = children
        .iter()
        .filter(|child| Arc::strong_count(&child.node) == 1);
    let bytes = unshared.map(|child| match &child.node.kind {
        Kind::Inner(inner) => unshared_bytes(&inner.children),
        Kind::Leaf(_) => child.bytes,
    });
    bytes.sum()
}
