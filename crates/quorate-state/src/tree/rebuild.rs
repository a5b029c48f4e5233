//! Rebuilds a tree from its stored [parts](super::section), on several threads if the caller likes.
//!
//! A part may end anywhere, but almost all parts consist of whole leaves. [`DecodedPart`] therefore
//! decodes and hashes a part on the assumption that it does. [`Rebuild`] links the result only if
//! the previous part has ended with a leaf, and otherwise parses the bytes itself.

use bytes::Bytes;
use quorate_core::Digest;

use super::{
    Tree,
    build::Spine,
    codec::Reader,
    leaf::Leaf,
    node::Child,
    proof::piece_matches,
    salt::Salt,
    value::{piece_count, piece_len},
};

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
    parser: Parser,
}

/// A part whose leaves are decoded and hashed, for [`Rebuild::push_decoded`].
#[derive(Debug)]
pub struct DecodedPart {
    bytes: Bytes,
    /// The leaves, if the part consists of whole ones.
    leaves: Option<Vec<Child>>,
}

/// Turns consecutive parts into leaves.
#[derive(Debug, Default)]
struct Parser {
    /// The unparsed end of the last part: an incomplete leaf or piece.
    rest: Vec<u8>,
    open: Option<Open>,
    leaves: Vec<Child>,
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

impl DecodedPart {
    /// Decodes and hashes a part, independently of all others. Blocks for a few milliseconds.
    pub fn new(bytes: Bytes) -> Self {
        let mut parser = Parser::default();
        let is_whole = parser.take(&bytes) == Ok(bytes.len()) && parser.is_between_leaves();
        let leaves = is_whole.then_some(parser.leaves);
        for leaf in leaves.iter().flatten() {
            leaf.node.hash();
        }
        Self { bytes, leaves }
    }
}

impl Rebuild {
    /// Starts a tree with this salt.
    pub fn new(salt: Salt) -> Self {
        Self {
            salt,
            spine: Spine::default(),
            parser: Parser::default(),
        }
    }

    /// Adds the next part.
    ///
    /// # Errors
    ///
    /// Refuses malformed input, after which the rebuild is unusable. A well-formed part of another
    /// tree is only detected by [`Self::finish`].
    pub fn push(&mut self, part: &[u8]) -> Result<(), NotTheTree> {
        self.parser.push(part)?;
        let leaves = std::mem::take(&mut self.parser.leaves);
        self.link(leaves);
        Ok(())
    }

    /// As [`Self::push`], but usually costs only a short hash per leaf.
    ///
    /// # Errors
    ///
    /// As [`Self::push`].
    pub fn push_decoded(&mut self, part: DecodedPart) -> Result<(), NotTheTree> {
        match part.leaves.filter(|_| self.parser.is_between_leaves()) {
            Some(leaves) => self.link(leaves),
            None => self.push(&part.bytes)?,
        }
        Ok(())
    }

    /// Returns the tree, if it has this digest. Hashes all that no [`DecodedPart`] has hashed.
    ///
    /// # Errors
    ///
    /// Fails if the digest differs or parts are missing.
    pub fn finish(self, digest: Digest) -> Result<Tree, NotTheTree> {
        let tree = self.spine.finish(self.salt);
        let same = self.parser.is_between_leaves() && tree.digest() == digest;
        same.then_some(tree).ok_or(NotTheTree)
    }

    /// Returns the tree of the leaves that are complete so far.
    pub(crate) fn into_leading(self) -> Tree {
        self.spine.finish(self.salt)
    }

    fn link(&mut self, leaves: Vec<Child>) {
        for leaf in leaves {
            let first: Box<[u8]> = leaf.edge(false).key(0).into();
            let level = self.salt.level(&first);
            self.spine.push_child(first, level, leaf);
        }
    }
}

impl Parser {
    fn is_between_leaves(&self) -> bool {
        self.rest.is_empty() && self.open.is_none()
    }

    fn push(&mut self, part: &[u8]) -> Result<(), NotTheTree> {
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
                self.leaves.push(Child::leaf(leaf));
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
        if leaf.large_values().next().is_some() {
            self.open = Some(Open::new(leaf));
        } else {
            self.leaves.push(Child::leaf(leaf));
        }
        Ok(true)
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
