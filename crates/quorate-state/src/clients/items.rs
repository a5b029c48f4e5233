//! The items of the client table in the tree, and their encodings.
//!
//! All integers are eight bytes, big-endian, so that the keys sort numerically:
//!
//! ```text
//! 0 3                   the table's clock and totals
//! 0 4 client            a client: last use, lowest open number, bytes of outcomes
//! 0 5 client number     the index at which the number was applied
//! 0 6 index             client, number, term and outcome of the command applied there
//! 0 7 client index      the same indexes by client, to find its oldest outcome
//! 0 8 index             the client last used at that index, to find the longest idle one
//! ```
//!
//! A lookup goes from the number to the index at which it was applied, and from there to the
//! outcome. Eviction also goes by index, so no operation scans the table. A snapshot is verified
//! only against its digest, so an item may be missing or have the wrong length. Such an item reads
//! as absent.

use std::ops::Deref;

use bytes::Bytes;
use quorate_core::{ClientSequence, Cursor, Index, Recalled, Remembered, Term, Wall};

use crate::tree::{Tree, ValueRef};

const TOTALS: u8 = 3;
const RECORDS: u8 = 4;
const NUMBERS: u8 = 5;
const ANSWERS: u8 = 6;
const ANSWERS_OF: u8 = 7;
const LAST_USES: u8 = 8;

/// A key of the tree, or a prefix: a kind and at most two integers.
struct Key {
    bytes: [u8; 18],
    len: usize,
}

impl Key {
    fn new<const N: usize>(kind: u8, words: [u64; N]) -> Self {
        let (mut bytes, len) = ([0; 18], 2 + 8 * N);
        bytes[1] = kind;
        bytes[2..len].copy_from_slice(value(words).as_flattened());
        Self { bytes, len }
    }
}

impl Deref for Key {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes[..self.len]
    }
}

pub(super) fn value<const N: usize>(words: [u64; N]) -> [[u8; 8]; N] {
    words.map(u64::to_be_bytes)
}

/// Decodes `bytes` as exactly `N` integers.
pub(super) fn words<const N: usize>(bytes: &[u8]) -> Option<[u64; N]> {
    let (words, rest) = bytes.as_chunks::<8>();
    let words: &[[u8; 8]; N] = words.try_into().ok()?;
    rest.is_empty().then(|| words.map(u64::from_be_bytes))
}

fn get<const N: usize>(tree: &Tree, key: &Key) -> Option<[u64; N]> {
    words(&tree.get(key)?.in_one_piece())
}

fn put(tree: &mut Tree, key: &Key, value: &[u8]) {
    tree.put(key, value, &mut |_| {})
        .expect("keys have a few bytes, and an outcome the limit of a client's outcomes");
}

fn put_words<const N: usize>(tree: &mut Tree, key: &Key, words: [u64; N]) {
    put(tree, key, value(words).as_flattened());
}

/// Removes an item, and returns the length of its value.
fn remove(tree: &mut Tree, key: &Key) -> Option<u64> {
    let mut len = None;
    tree.take_out(key, &mut |value| len = Some(value.len()));
    len
}

/// Returns the first item whose key is `prefix` and one more integer, with that integer.
fn first<'a>(tree: &'a Tree, prefix: &Key) -> Option<(u64, ValueRef<'a>)> {
    let (key, value) = tree.first(prefix)?;
    let [last] = words(&key[prefix.len()..])?;
    Some((last, value))
}

/// The table's totals and its clock.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Totals {
    /// The term of the last timestamp.
    term: Term,
    /// The last timestamp of a leader.
    stamp: Wall,
    /// The table's clock, in milliseconds.
    pub(super) clock: u64,
    /// Clients.
    pub(super) clients: u64,
    /// Numbers remembered as applied.
    pub(super) numbers: u64,
    /// Bytes of outcomes.
    pub(super) bytes: u64,
}

impl Totals {
    pub(super) fn load(tree: &Tree) -> Option<Self> {
        let [term, stamp, clock, clients, numbers, bytes] = get(tree, &Key::new(TOTALS, []))?;
        Some(Self {
            term: Term(term),
            stamp: Wall(stamp),
            clock,
            clients,
            numbers,
            bytes,
        })
    }

    pub(super) fn store(&self, tree: &mut Tree) {
        let words = [
            self.term.0,
            self.stamp.0,
            self.clock,
            self.clients,
            self.numbers,
            self.bytes,
        ];
        put_words(tree, &Key::new(TOTALS, []), words);
    }

    /// Advances the clock by the time since the same leader's last timestamp, by at most `step`.
    pub(super) fn tick(&mut self, term: Term, at: Wall, step: u64) {
        if term == self.term {
            let passed = at.0.saturating_sub(self.stamp.0).min(step);
            self.clock = self.clock.saturating_add(passed);
        }
        self.term = term;
        self.stamp = at;
    }
}

/// A client in the table.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Record {
    /// The index of the client's last entry.
    pub(super) used: Index,
    /// The table's clock at that entry.
    pub(super) clock: u64,
    /// The lowest number that the client may still retry.
    pub(super) open: u64,
    /// Bytes of its remembered outcomes.
    pub(super) bytes: u64,
}

impl Record {
    pub(super) fn load(tree: &Tree, client: Index) -> Option<Self> {
        let [used, clock, open, bytes] = get(tree, &Key::new(RECORDS, [client.0]))?;
        Some(Self {
            used: Index(used),
            clock,
            open,
            bytes,
        })
    }

    /// Writes the record, and moves the item of the client's last use from `written_use`.
    pub(super) fn store(&self, tree: &mut Tree, client: Index, written_use: Option<Index>) {
        let words = [self.used.0, self.clock, self.open, self.bytes];
        put_words(tree, &Key::new(RECORDS, [client.0]), words);
        if written_use != Some(self.used) {
            if let Some(used) = written_use {
                remove(tree, &Key::new(LAST_USES, [used.0]));
            }
            put_words(tree, &Key::new(LAST_USES, [self.used.0]), [client.0]);
        }
    }

    /// Removes the record and the item of the client's last use.
    pub(super) fn remove(&self, tree: &mut Tree, client: Index) {
        remove(tree, &Key::new(LAST_USES, [self.used.0]));
        remove(tree, &Key::new(RECORDS, [client.0]));
    }
}

/// Returns the least recently used client.
pub(super) fn least_recently_used(tree: &Tree) -> Option<(Index, Record)> {
    let (_, client) = first(tree, &Key::new(LAST_USES, []))?;
    let [client] = words(&client.in_one_piece())?;
    Some((Index(client), Record::load(tree, Index(client))?))
}

/// An applied command of a client.
#[derive(Clone, Debug)]
pub(super) struct Command {
    pub(super) sequence: u64,
    pub(super) cursor: Cursor,
    /// `None` if the outcome is too large to be remembered.
    pub(super) outcome: Option<Box<[u8]>>,
}

/// Bytes of a remembered outcome's item before the outcome.
const BEFORE_OUTCOME: u64 = 24;

impl Command {
    /// Returns the items that [`Self::store`] adds, and the bytes of their keys and values.
    pub(super) fn size(&self) -> (u64, u64) {
        // An item of `NUMBERS` has the same size as one of `ANSWERS_OF`.
        const INDEX_ITEM: u64 = 18 + 8;
        const ANSWER_ITEM: u64 = 10 + BEFORE_OUTCOME;
        match &self.outcome {
            Some(outcome) => (3, 2 * INDEX_ITEM + ANSWER_ITEM + outcome.len() as u64),
            None => (1, INDEX_ITEM),
        }
    }

    pub(super) fn store(&self, tree: &mut Tree, Index(client): Index) {
        let (sequence, index) = (self.sequence, self.cursor.index.0);
        put_words(tree, &Key::new(NUMBERS, [client, sequence]), [index]);
        if let Some(outcome) = &self.outcome {
            let before = value([client, sequence, self.cursor.term.0]);
            let answer = [before.as_flattened(), outcome].concat();
            put(tree, &Key::new(ANSWERS, [index]), &answer);
            put_words(tree, &Key::new(ANSWERS_OF, [client, index]), [sequence]);
        }
    }
}

/// Returns what the tree knows of a number that is still open.
pub(super) fn find(tree: &Tree, name: ClientSequence) -> Recalled {
    let Some([index]) = get(tree, &Key::new(NUMBERS, [name.client.0, name.sequence])) else {
        return Recalled::NotSeen;
    };
    answer(tree, Index(index)).map_or(Recalled::Dropped, Recalled::Applied)
}

fn answer(tree: &Tree, index: Index) -> Option<Remembered> {
    let answer = tree.get(&Key::new(ANSWERS, [index.0]))?.in_one_piece();
    let (before, outcome) = answer.split_at_checked(BEFORE_OUTCOME as usize)?;
    let [_, _, term] = words(before)?;
    Some(Remembered {
        cursor: Cursor::new(Term(term), index),
        outcome: Bytes::copy_from_slice(outcome),
    })
}

/// Returns a client's lowest applied number, and where it was applied.
pub(super) fn lowest_number(tree: &Tree, client: Index) -> Option<(u64, Index)> {
    let (sequence, index) = first(tree, &Key::new(NUMBERS, [client.0]))?;
    let [index] = words(&index.in_one_piece())?;
    Some((sequence, Index(index)))
}

/// Forgets a number that was applied at `index`; returns the bytes of the outcome that this frees.
pub(super) fn remove_number(tree: &mut Tree, client: Index, sequence: u64, index: Index) -> u64 {
    remove(tree, &Key::new(NUMBERS, [client.0, sequence]));
    remove_answer(tree, client, index)
}

/// Removes the outcome at `index`, if it is remembered, and returns its bytes.
pub(super) fn remove_answer(tree: &mut Tree, client: Index, index: Index) -> u64 {
    // Removed in any case, so that a search for the oldest outcome cannot find it again.
    remove(tree, &Key::new(ANSWERS_OF, [client.0, index.0]));
    let len = remove(tree, &Key::new(ANSWERS, [index.0]));
    len.map_or(0, |len| len.saturating_sub(BEFORE_OUTCOME))
}

/// Planted bug: clears the whole client table.
pub(crate) fn drop_all(tree: &mut Tree) {
    let start = tree.prefix_ranks(&Key::new(TOTALS, [])).start;
    let table = start..tree.prefix_ranks(&Key::new(LAST_USES, [])).end;
    let keys: Vec<Vec<u8>> = tree.range(table).map(|(key, _)| key.to_vec()).collect();
    for key in keys {
        tree.remove(&key);
    }
}

/// Returns the index and the client of the oldest stored outcome.
pub(super) fn oldest(tree: &Tree) -> Option<(Index, Index)> {
    let (index, answer) = first(tree, &Key::new(ANSWERS, []))?;
    let [client] = words(answer.slices().next()?.get(..8)?)?;
    Some((Index(index), Index(client)))
}

/// Returns the index of a client's oldest stored outcome.
pub(super) fn oldest_of(tree: &Tree, client: Index) -> Option<Index> {
    let (index, _) = first(tree, &Key::new(ANSWERS_OF, [client.0]))?;
    Some(Index(index))
}
