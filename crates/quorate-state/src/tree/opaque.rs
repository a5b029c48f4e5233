//! Opaque state: a machine's own data structure, held beside a tree or serialized into it.
//!
//! A state that is not a set of items must still be hashed, transferred in parts, checkpointed and
//! reloaded, and the tree does all of that for bytes. A tree therefore holds an opaque state in
//! exactly one of two forms. The *awake* form is the in-memory structure that commands change and
//! queries read. The *written* form is its serialization, stored as items. The live state is awake,
//! so it occupies memory only once. It is serialized for each snapshot, which takes O(state size).
//!
//! ```text
//! 0 10 number    a block of the bytes: 256 KiB, the last one shorter; the first is always there
//! ```
//!
//! A block is a large value of one piece, so fetching by rank and piece is fetching by offset.
//! After an in-place change, a lagging peer fetches only the affected blocks. An insertion shifts
//! all later bytes, so a machine that wants small deltas should write fixed-length records, or
//! write them in insertion order.
//!
//! Rejected alternative: one value for all bytes. Values have a size limit, the list of all piece
//! hashes would have to arrive before the first byte, and any change would change the whole value.

use std::{any::Any, fmt, io, sync::Arc};

use super::{Tree, ValueRef};
use crate::{limits::OPAQUE_BLOCK, space::OPAQUE};

/// A type-erased state. Clones share it, with copy-on-write.
#[derive(Clone)]
pub(crate) struct Opaque(Arc<dyn Held>);

/// The operations on a type-erased state.
trait Held: Any + Send + Sync {
    fn fork(&self) -> Arc<dyn Held>;
    fn write(&self, to: &mut dyn io::Write) -> io::Result<()>;
}

#[derive(Clone)]
struct Typed<S> {
    state: S,
    write: fn(&S, &mut dyn io::Write) -> io::Result<()>,
}

impl<S: Clone + Send + Sync + 'static> Held for Typed<S> {
    fn fork(&self) -> Arc<dyn Held> {
        Arc::new(self.clone())
    }

    fn write(&self, to: &mut dyn io::Write) -> io::Result<()> {
        (self.write)(&self.state, to)
    }
}

impl Opaque {
    /// Wraps a state and the function that serializes it.
    pub(crate) fn new<S: Clone + Send + Sync + 'static>(
        state: S,
        write: fn(&S, &mut dyn io::Write) -> io::Result<()>,
    ) -> Self {
        Self(Arc::new(Typed { state, write }))
    }

    /// Returns the state, if it is of this type.
    pub(crate) fn get<S: 'static>(&self) -> Option<&S> {
        let held: &dyn Any = &*self.0;
        held.downcast_ref().map(|held: &Typed<S>| &held.state)
    }

    /// Like [`Self::get`], but mutable. Clones the state first if it is shared.
    pub(crate) fn get_mut<S: 'static>(&mut self) -> Option<&mut S> {
        if Arc::get_mut(&mut self.0).is_none() {
            self.0 = self.0.fork();
        }
        let held: &mut dyn Any = Arc::get_mut(&mut self.0)?;
        held.downcast_mut()
            .map(|held: &mut Typed<S>| &mut held.state)
    }
}

impl fmt::Debug for Opaque {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Opaque").finish_non_exhaustive()
    }
}

/// How to create and deserialize a machine's opaque state. [`crate::OpaqueMachine`] provides it.
#[derive(Clone, Copy, Debug)]
pub struct OpaqueKind {
    pub(crate) begin: fn() -> Opaque,
    pub(crate) read: fn(&mut dyn io::Read) -> io::Result<Opaque>,
    pub(crate) canonical: bool,
}

impl OpaqueKind {
    /// Tells whether equal states have equal bytes.
    pub fn is_canonical(&self) -> bool {
        self.canonical
    }

    /// Attaches the machine's initial state to `tree`.
    pub(crate) fn begin(&self, mut tree: Tree) -> Tree {
        tree.opaque = Some((self.begin)());
        tree
    }

    /// Deserializes the opaque state in `tree`, and returns a tree with the awake form. Costs the
    /// machine's deserialization.
    ///
    /// # Errors
    ///
    /// Fails if the tree has no serialized state, if its blocks are malformed, or if the machine
    /// cannot read it or leaves bytes unread.
    pub fn wake(&self, tree: &Tree) -> io::Result<Tree> {
        let mut bytes = Bytes::of(tree)?;
        let opaque = (self.read)(&mut bytes)?;
        let left = bytes.left();
        if left > 0 {
            return Err(invalid(format!("{left} bytes of the state were not read")));
        }
        let mut awake = tree.clone();
        for (key, _) in tree.prefix(&OPAQUE) {
            awake.take_out(key, &mut |_| {});
        }
        awake.opaque = Some(opaque);
        Ok(awake)
    }
}

impl Tree {
    /// Clones the tree. An opaque state is cloned now, instead of at its next change.
    #[must_use]
    pub(crate) fn fork(&self) -> Self {
        let mut fork = self.clone();
        if let Some(Opaque(held)) = &mut fork.opaque {
            *held = held.fork();
        }
        fork
    }

    /// Returns the opaque state, if it is in its in-memory form.
    pub(crate) fn opaque(&self) -> Option<&Opaque> {
        self.opaque.as_ref()
    }

    /// Replaces the in-memory opaque state, and returns the previous one.
    pub(crate) fn set_opaque(&mut self, opaque: Option<Opaque>) -> Option<Opaque> {
        std::mem::replace(&mut self.opaque, opaque)
    }

    /// Returns true if the tree has an opaque state in its in-memory form.
    pub fn is_awake(&self) -> bool {
        self.opaque.is_some()
    }

    /// Returns true if the tree has an opaque state in its serialized form.
    pub(crate) fn has_opaque(&self) -> bool {
        self.contains(&key(0))
    }

    /// Returns the tree with its opaque state serialized as items; O(1) if there is none to
    /// serialize.
    ///
    /// Call this before computing a digest, a section or a range. Costs the machine's
    /// serialization, and a hash of the result.
    ///
    /// # Errors
    ///
    /// The machine fails to serialize its state.
    pub fn written(&self) -> io::Result<Self> {
        let mut tree = self.clone();
        let Some(opaque) = tree.opaque.take() else {
            return Ok(tree);
        };
        let mut blocks = Blocks {
            tree,
            number: 0,
            block: Vec::new(),
        };
        opaque.0.write(&mut blocks)?;
        blocks.put()?;
        Ok(blocks.tree)
    }

    /// Returns a tree without items that has this tree's in-memory opaque state, if any.
    #[must_use]
    pub fn only_opaque(&self) -> Self {
        let mut tree = Self::new(self.salt());
        tree.opaque.clone_from(&self.opaque);
        tree
    }

    /// Returns the tree without its opaque state, in either form.
    #[must_use]
    pub fn without_opaque(&self) -> Self {
        let mut tree = self.clone();
        tree.opaque = None;
        for (key, _) in self.prefix(&OPAQUE) {
            tree.take_out(key, &mut |_| {});
        }
        tree
    }
}

/// A writer that splits its input into blocks and inserts them into a tree.
struct Blocks {
    tree: Tree,
    number: u32,
    block: Vec<u8>,
}

impl Blocks {
    fn put(&mut self) -> io::Result<()> {
        let put = self.tree.put(&key(self.number), &self.block, &mut |_| {});
        self.block.clear();
        put.map_err(io::Error::other)
    }
}

impl io::Write for Blocks {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // A full block is stored only when more bytes follow, so that the last block is never
        // empty.
        if self.block.len() == OPAQUE_BLOCK && !bytes.is_empty() {
            self.put()?;
            let next = self.number.checked_add(1);
            self.number = next.ok_or(io::ErrorKind::FileTooLarge)?;
        }
        let taken = bytes.len().min(OPAQUE_BLOCK - self.block.len());
        self.block.extend_from_slice(&bytes[..taken]);
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The bytes of an opaque state, read from its blocks.
struct Bytes<'a> {
    blocks: Box<dyn Iterator<Item = &'a [u8]> + 'a>,
    rest: &'a [u8],
}

impl<'a> Bytes<'a> {
    /// Opens the blocks of a tree, after checking that [`Blocks`] could have written them.
    fn of(tree: &'a Tree) -> io::Result<Self> {
        let blocks = tree.prefix(&OPAQUE);
        let last = blocks.len().checked_sub(1);
        let last = last.ok_or_else(|| invalid("there is no state".to_owned()))?;
        let fits = |number: usize, value: &ValueRef<'_>| match value.len() {
            0 => last == 0,
            len if number < last => len == OPAQUE_BLOCK as u64,
            len => len <= OPAQUE_BLOCK as u64,
        };
        let is_block = |(number, (found, value)): (usize, (&[u8], ValueRef<'_>))| {
            u32::try_from(number).is_ok_and(|number| found == key(number)) && fits(number, &value)
        };
        if !blocks.clone().enumerate().all(is_block) {
            return Err(invalid(
                "a block of the state is missing or wrong".to_owned(),
            ));
        }
        Ok(Self {
            blocks: Box::new(blocks.flat_map(|(_, value)| value.slices())),
            rest: &[],
        })
    }

    /// Returns the number of unread bytes.
    fn left(self) -> usize {
        self.rest.len() + self.blocks.map(<[u8]>::len).sum::<usize>()
    }
}

impl io::Read for Bytes<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.rest.is_empty() {
            let Some(next) = self.blocks.next() else {
                return Ok(0);
            };
            self.rest = next;
        }
        self.rest.read(into)
    }
}

fn key(number: u32) -> [u8; 6] {
    let [a, b, c, d] = number.to_be_bytes();
    [OPAQUE[0], OPAQUE[1], a, b, c, d]
}

fn invalid(what: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}
