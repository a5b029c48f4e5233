//! Checks serializability: each transaction must act as if it ran alone at its place in the log.
//!
//! Every written value is unique, so a value identifies its writer. A transaction must therefore
//! commit exactly if all values that its client read are still current.

use std::collections::BTreeMap;

use quorate_state::View;

use super::{Marks, expect, mark};
use crate::{
    util::violation::Found,
    workload::requests::{self, Answer, Tables, Transaction},
};

const SERIALIZABLE: &str = "serializable";

/// The result of running the transactions one at a time.
#[derive(Debug, Default)]
pub(super) struct Transactions {
    values: BTreeMap<u32, u64>,
    committed: u64,
    last: Option<u64>,
}

impl Transactions {
    pub(super) fn starting_from(state: View<'_>) -> Self {
        let tables = requests::tables(state);
        Self {
            values: tables.values,
            committed: tables.journal_len,
            last: tables.journal_last,
        }
    }

    pub(super) fn apply(
        &mut self,
        transaction: &Transaction,
        answer: &Answer,
        marks: &mut Marks,
    ) -> Result<(), Found> {
        let reads = &transaction.reads;
        let current = Vec::from_iter(reads.iter().map(|read| self.values.get(&read.key).copied()));
        let expected = if reads.iter().map(|read| &read.value).eq(&current) {
            mark(marks, "transactions: committed");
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
