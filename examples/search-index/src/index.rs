//! The search index: which documents contain which words.

use std::collections::BTreeSet;

use quorate::history::{BoxError, Change, Handler};
use redb::{
    MultimapTableDefinition, ReadableDatabase as _, ReadableMultimapTable as _, ReadableTable as _,
    ReadableTableMetadata as _, TableDefinition, WriteTransaction,
};

use super::database::Database;

/// The text of each document, which says what to remove from [`WORDS`] when the document changes.
const DOCUMENTS: TableDefinition<'_, &str, &str> = TableDefinition::new("documents");
const WORDS: MultimapTableDefinition<'_, &str, &str> = MultimapTableDefinition::new("words");
/// Sums, which would be wrong if anything took effect twice.
const COUNTERS: TableDefinition<'_, &str, u64> = TableDefinition::new("counters");

/// Buffers the changes between two saves: each document's name, and its text unless it was removed.
#[derive(Default)]
pub(crate) struct Indexer {
    unsaved: Vec<(String, Option<String>)>,
}

impl Handler for Indexer {
    type Transaction = WriteTransaction;
    const NAME: &'static str = "search-index";

    async fn load(&mut self, _: &mut WriteTransaction) -> Result<(), BoxError> {
        self.unsaved.clear();
        Ok(())
    }

    async fn handle_change(&mut self, change: &Change) -> Result<(), BoxError> {
        let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
        let document = (text(change.key()?), change.value()?.map(text));
        self.unsaved.push(document);
        Ok(())
    }

    async fn save(&mut self, transaction: &mut WriteTransaction) -> Result<(), BoxError> {
        for (name, text) in &self.unsaved {
            update(transaction, name, text.as_deref())?;
        }
        add(transaction, "changes", self.unsaved.len() as u64)
    }

    fn saved(&mut self) {
        self.unsaved.clear();
    }

    async fn finalize(&mut self, transaction: &mut WriteTransaction) -> Result<(), BoxError> {
        add(transaction, "builds", 1)
    }

    async fn reset(&mut self, transaction: &mut WriteTransaction) -> Result<(), BoxError> {
        transaction.delete_table(DOCUMENTS)?;
        transaction.delete_multimap_table(WORDS)?;
        transaction.open_table(COUNTERS)?.remove("changes")?;
        Ok(())
    }
}

fn words_of(text: &str) -> BTreeSet<String> {
    let words = text.split(|c: char| !c.is_alphanumeric());
    let words = words.filter(|word| !word.is_empty());
    words.map(str::to_lowercase).collect()
}

fn update(transaction: &WriteTransaction, name: &str, text: Option<&str>) -> Result<(), BoxError> {
    let mut documents = transaction.open_table(DOCUMENTS)?;
    let mut words = transaction.open_multimap_table(WORDS)?;
    let old = match text {
        Some(text) => documents.insert(name, text)?,
        None => documents.remove(name)?,
    };
    for word in old.iter().flat_map(|old| words_of(old.value())) {
        words.remove(word.as_str(), name)?;
    }
    for word in text.into_iter().flat_map(words_of) {
        words.insert(word.as_str(), name)?;
    }
    Ok(())
}

fn add(transaction: &WriteTransaction, counter: &str, amount: u64) -> Result<(), BoxError> {
    let mut counters = transaction.open_table(COUNTERS)?;
    let before = counters.get(counter)?.map_or(0, |count| count.value());
    counters.insert(counter, before + amount)?;
    Ok(())
}

/// Describes a complete index in one line.
pub(crate) fn summary(database: &Database) -> Result<String, BoxError> {
    let transaction = database.0.begin_write()?;
    let counters = transaction.open_table(COUNTERS)?;
    let count = |name| counters.get(name).map(|it| it.map_or(0, |it| it.value()));
    let (changes, builds) = (count("changes")?, count("builds")?);
    let documents = transaction.open_table(DOCUMENTS)?.len()?;
    Ok(format!(
        "build {builds} is complete: {documents} documents after {changes} changes"
    ))
}

/// Returns the names of the documents that contain `word`.
pub(crate) fn search(database: &Database, word: &str) -> Result<Vec<String>, BoxError> {
    let words = match database.0.begin_read()?.open_multimap_table(WORDS) {
        Err(redb::TableError::TableDoesNotExist(_)) => return Ok(Vec::new()),
        opened => opened?,
    };
    let names = words.get(word.to_lowercase().as_str())?;
    names.map(|name| Ok(name?.value().to_owned())).collect()
}
