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
//!
//! An [awaited](super::awaited) outcome has no items of the kinds 6 and 7, so no eviction finds it.
//! Its term and its bytes follow the index in its number's item. A client that acknowledges has two
//! more integers, and so have the totals from the first such client on.

use std::ops::Deref;

use bytes::Bytes;
use quorate_core::{ClientSequence, Cursor, Index, Recalled, Remembered, Term, Wall};

use super::command::Detail;
use crate::{
    limits,
    tree::{Tree, ValueRef},
};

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

/// Reads an item of `N` integers, and the two that may follow them.
fn get<const N: usize>(tree: &Tree, key: &Key) -> Option<([u64; N], Option<[u64; 2]>)> {
    let item = tree.get(key)?.in_one_piece();
    let (first, rest) = item.split_at_checked(8 * N)?;
    let more = if rest.is_empty() {
        None
    } else {
        Some(words(rest)?)
    };
    Some((words(first)?, more))
}

/// The inverse of [`get`].
fn set<const N: usize>(tree: &mut Tree, key: &Key, first: [u64; N], more: Option<[u64; 2]>) {
    let Some(more) = more else {
        return put_words(tree, key, first);
    };
    let item = [value(first).as_flattened(), value(more).as_flattened()].concat();
    put(tree, key, &item);
}

/// Returns the integer with which an item starts.
fn first_word(item: ValueRef<'_>) -> Option<u64> {
    Some(u64::from_be_bytes(*item.slices().next()?.first_chunk()?))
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
    /// Bytes of outcomes that may be evicted.
    pub(super) bytes: u64,
    pub(super) awaited: Option<AwaitedTotals>,
}

/// The totals of the clients that acknowledge.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct AwaitedTotals {
    /// The [`counted`] bytes of their outcomes.
    pub(super) bytes: u64,
    /// No client whose last use is at or before this index has such bytes.
    pub(super) swept: Index,
}

impl Totals {
    pub(super) fn load(tree: &Tree) -> Option<Self> {
        let ([term, stamp, clock, clients, numbers, bytes], more) =
            get(tree, &Key::new(TOTALS, []))?;
        Some(Self {
            term: Term(term),
            stamp: Wall(stamp),
            clock,
            clients,
            numbers,
            bytes,
            awaited: more.map(|[bytes, swept]| AwaitedTotals {
                bytes,
                swept: Index(swept),
            }),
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
        let more = self.awaited.map(|all| [all.bytes, all.swept.0]);
        set(tree, &Key::new(TOTALS, []), words, more);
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
    /// Bytes of its outcomes that may be evicted.
    pub(super) bytes: u64,
    /// Present if the client acknowledges its outcomes.
    pub(super) awaited: Option<Awaited>,
}

/// The awaited outcomes of one client.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Awaited {
    /// Their [`counted`] bytes.
    pub(super) bytes: u64,
    pub(super) detail: Detail,
}

/// Returns the room that an awaited outcome of this size takes.
pub(super) fn counted(size: u64) -> u64 {
    if size > limits::SMALL_OUTCOME {
        size
    } else {
        0
    }
}

impl Record {
    pub(super) fn load(tree: &Tree, client: Index) -> Option<Self> {
        let ([used, clock, open, bytes], more) = get(tree, &Key::new(RECORDS, [client.0]))?;
        Some(Self {
            used: Index(used),
            clock,
            open,
            bytes,
            awaited: more.map(|[bytes, detail]| Awaited {
                bytes,
                detail: match detail {
                    0 => Detail::Whole,
                    _ => Detail::WithoutPrevious,
                },
            }),
        })
    }

    /// Writes the record, and moves the item of the client's last use from `written_use`.
    pub(super) fn store(&self, tree: &mut Tree, client: Index, written_use: Option<Index>) {
        let words = [self.used.0, self.clock, self.open, self.bytes];
        let more = self.awaited.map(|own| [own.bytes, own.detail as u64]);
        set(tree, &Key::new(RECORDS, [client.0]), words, more);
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

/// Returns the least recently used client whose last use is after `index`.
pub(super) fn used_after(tree: &Tree, index: Index) -> Option<(Index, Record)> {
    let start = Key::new(LAST_USES, [index.0.checked_add(1)?]);
    let found = tree.from_key(&start).next();
    let (_, client) = found.filter(|(key, _)| key.starts_with(&[0, LAST_USES]))?;
    let client = Index(first_word(client)?);
    Some((client, Record::load(tree, client)?))
}

/// The numbers and the bytes of outcomes that were forgotten.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Forgotten {
    pub(super) numbers: u64,
    pub(super) bytes: u64,
    /// The [`counted`] bytes of awaited outcomes, which are not part of `bytes`.
    pub(super) awaited: u64,
}

/// An applied command of a client.
#[derive(Clone, Debug)]
pub(super) struct Command {
    pub(super) sequence: u64,
    pub(super) cursor: Cursor,
    /// `None` if the outcome is too large to be remembered, or has been acknowledged.
    pub(super) outcome: Option<Box<[u8]>>,
    pub(super) is_awaited: bool,
}

/// Bytes of a remembered outcome's item before the outcome.
const BEFORE_OUTCOME: u64 = 24;

/// Bytes of a number's item before an awaited outcome.
const BEFORE_AWAITED: u64 = 16;

impl Command {
    /// Returns the bytes of the stored outcome.
    pub(super) fn outcome_bytes(&self) -> u64 {
        self.outcome
            .as_ref()
            .map_or(0, |outcome| outcome.len() as u64)
    }

    /// Returns the items that [`Self::store`] adds, and the bytes of their keys and values.
    pub(super) fn size(&self) -> (u64, u64) {
        // An item of `NUMBERS` has the same size as one of `ANSWERS_OF`.
        const INDEX_ITEM: u64 = 18 + 8;
        const ANSWER_ITEM: u64 = 10 + BEFORE_OUTCOME;
        match &self.outcome {
            Some(outcome) if self.is_awaited => (1, 18 + BEFORE_AWAITED + outcome.len() as u64),
            Some(outcome) => (3, 2 * INDEX_ITEM + ANSWER_ITEM + outcome.len() as u64),
            None => (1, INDEX_ITEM),
        }
    }

    pub(super) fn store(&self, tree: &mut Tree, Index(client): Index) {
        let (sequence, index) = (self.sequence, self.cursor.index.0);
        let number = Key::new(NUMBERS, [client, sequence]);
        if let Some(outcome) = self.outcome.as_deref().filter(|_| self.is_awaited) {
            let before = value([index, self.cursor.term.0]);
            put(tree, &number, &[before.as_flattened(), outcome].concat());
            return;
        }
        put_words(tree, &number, [index]);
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
    let item = tree.get(&Key::new(NUMBERS, [name.client.0, name.sequence]));
    let item = item.map(|item| item.in_one_piece()).unwrap_or_default();
    if let Some((before, outcome)) = item.split_at_checked(BEFORE_AWAITED as usize)
        && let Some([index, term]) = words(before)
    {
        return Recalled::Applied(Remembered {
            cursor: Cursor::new(Term(term), Index(index)),
            outcome: Bytes::copy_from_slice(outcome),
        });
    }
    let Some([index]) = words(&item) else {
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
    let (sequence, item) = first(tree, &Key::new(NUMBERS, [client.0]))?;
    Some((sequence, Index(first_word(item)?)))
}

/// Forgets a number that was applied at `index`, and adds it to `forgotten`.
pub(super) fn remove_number(
    tree: &mut Tree,
    client: Index,
    sequence: u64,
    index: Index,
    forgotten: &mut Forgotten,
) {
    let len = remove(tree, &Key::new(NUMBERS, [client.0, sequence]));
    forgotten.numbers += 1;
    match len.and_then(|len| len.checked_sub(BEFORE_AWAITED)) {
        Some(size) => forgotten.awaited += counted(size),
        None => forgotten.bytes += remove_answer(tree, client, index),
    }
}

/// Discards the large awaited outcomes of a client's closed numbers, and returns their bytes.
pub(super) fn discard_awaited(
    tree: &mut Tree,
    client: Index,
    is_closed: impl Fn(u64) -> bool,
) -> u64 {
    let prefix = Key::new(NUMBERS, [client.0]);
    let mut closed = Vec::new();
    let mut freed = 0;
    for (key, item) in tree.prefix(&prefix) {
        let size = counted(item.len().saturating_sub(BEFORE_AWAITED));
        if size > 0
            && let Some([sequence]) = words(&key[prefix.len()..])
            && is_closed(sequence)
            && let Some(index) = first_word(item)
        {
            closed.push((sequence, index));
            freed += size;
        }
    }
    for (sequence, index) in closed {
        put_words(tree, &Key::new(NUMBERS, [client.0, sequence]), [index]);
    }
    freed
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
    Some((Index(index), Index(first_word(answer)?)))
}

/// Returns the index of a client's oldest stored outcome.
pub(super) fn oldest_of(tree: &Tree, client: Index) -> Option<Index> {
    let (index, _) = first(tree, &Key::new(ANSWERS_OF, [client.0]))?;
    Some(Index(index))
}
