//! Checks serializability: each transaction must act as if it ran alone at its place in the log.
//!
//! Every written value is unique, so a value identifies its writer. A transaction must therefore
//! commit exactly if all values that its client read are still current.

use std::collections::BTreeMap;

use quorate_core::Cursor;
use quorate_state::{View, collections::Revision};

use super::{Marks, expect, mark};
use crate::{
    util::violation::Found,
    workload::requests::{self, Answer, KeyRead, Tables, Transaction},
};

const SERIALIZABLE: &str = "serializable";

/// The result of running the transactions one at a time.
#[derive(Debug, Default)]
pub(super) struct Transactions {
    values: BTreeMap<u32, u64>,
    committed: u64,
    last: Option<u64>,
    /// The cursor at which each value was written in this history.
    written: BTreeMap<u64, Cursor>,
    is_recovered: bool,
}

impl Transactions {
    pub(super) fn starting_from(state: View<'_>) -> Self {
        let tables = requests::tables(state);
        Self {
            values: tables.values,
            committed: tables.journal_len,
            last: tables.journal_last,
            written: BTreeMap::new(),
            is_recovered: true,
        }
    }

    pub(super) fn apply(
        &mut self,
        transaction: &Transaction,
        cursor: Cursor,
        answer: &Answer,
        marks: &mut Marks,
    ) -> Result<(), Found> {
        let reads = &transaction.reads;
        let current = Vec::from_iter(reads.iter().map(|read| self.values.get(&read.key).copied()));
        let holds = |(read, current): (&KeyRead, &Option<u64>)| {
            read.value == *current || (transaction.by_cursor && self.collides(read, *current))
        };
        let expected = if reads.iter().zip(&current).all(holds) {
            self.written.insert(transaction.id, cursor);
            mark(marks, "transactions: committed");
            if !reads.iter().map(|read| &read.value).eq(&current) {
                mark(marks, "transactions: equal revision in another history");
            }
            self.values
                .extend(reads.first().map(|read| (read.key, transaction.id)));
            (self.committed, self.last) = (self.committed + 1, Some(transaction.id));
            Answer::Committed(self.committed)
        } else {
            mark(marks, "transactions: conflict");
            Answer::Conflict(current)
        };
        expect(SERIALIZABLE, transaction, answer, &expected)
    }

    /// Returns true if `read` is from the other side of a split brain, and has the revision of
    /// `current`. Simulated histories all start at term 2, unlike those of the real driver; see
    /// [`quorate_core::Peer::with_distinct_terms`].
    fn collides(&self, read: &KeyRead, current: Option<u64>) -> bool {
        let is_foreign = read.value.is_some_and(|it| !self.written.contains_key(&it));
        let cursor = current.and_then(|it| self.written.get(&it));
        let is_equal = cursor.is_some_and(|it| read.modified == Some(Revision::new(0, *it)));
        is_foreign && is_equal && !self.is_recovered
    }

    /// Checks that the state has all writes of each committed transaction, and no others.
    pub(super) fn compare(&self, state: View<'_>) -> Result<(), Found> {
        let Tables {
            values,
            counter,
            journal_len,
            journal_last,
        } = requests::tables(state);
        let differs = if values != self.values {
            "map"
        } else if u64::try_from(counter) != Ok(self.committed) {
            "counter"
        } else if (journal_len, journal_last) != (self.committed, self.last) {
            "list"
        } else {
            return Ok(());
        };
        let count = self.committed;
        let detail = format!("the {differs} is not the result of the {count} transactions so far");
        Err(Found::new(SERIALIZABLE, detail))
    }
}
