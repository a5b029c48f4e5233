//! Counts the items in an export of all collections, to detect one that was cut off.
//!
//! The `restore` lines come first and state each collection's size. The tally has one entry per
//! collection.

use std::collections::BTreeMap;

use quorate_api::{escape, text::count};
use serde::Deserialize;

/// The fields that tell what a line with a `kind` does.
#[derive(Debug, Deserialize)]
pub(super) struct Step {
    #[serde(rename = "kind")]
    _kind: String,
    name: String,
    format: String,
    op: String,
    size: Option<u64>,
}

impl Step {
    /// Returns true for the line that states the size of `kv`, and writes nothing.
    pub(super) fn is_kv(&self) -> bool {
        [&self.name, &self.format, &self.op] == ["kv", "text", "restore"]
    }
}

#[derive(Debug, Default)]
pub(super) struct Tally {
    /// The stated and the counted items of each collection.
    collections: BTreeMap<String, (u64, u64)>,
    /// The stated and the counted keys of `kv`.
    keys: (u64, u64),
    has_steps: bool,
}

impl Tally {
    pub(super) fn add_key(&mut self) {
        self.keys.1 += 1;
    }

    pub(super) fn add(&mut self, step: &Step) {
        self.has_steps = true;
        let size = step.size.unwrap_or(0);
        match step.op.as_str() {
            _ if step.is_kv() => self.keys.0 = self.keys.0.saturating_add(size),
            op => {
                let (stated, counted) = self.collections.entry(step.name.clone()).or_default();
                match op {
                    "restore" => *stated = stated.saturating_add(size),
                    "create" | "skip_to" => {}
                    _ => *counted += 1,
                }
            }
        }
    }

    pub(super) fn has_steps(&self) -> bool {
        self.has_steps
    }

    /// Says how much was counted, such as `2 keys and 1 collection with 3 items`.
    pub(super) fn describe(&self) -> String {
        match (count(self.keys.1, "key"), self.others()) {
            (keys, (0, 0)) => keys,
            (keys, (collections, items)) => format!(
                "{keys} and {} with {}",
                count(collections, "collection"),
                count(items, "item")
            ),
        }
    }

    /// Returns the number of collections other than `kv`, and of their items.
    pub(super) fn others(&self) -> (u64, u64) {
        let items = self.collections.values().map(|(_, counted)| counted);
        (self.collections.len() as u64, items.sum())
    }

    /// Names the first collection that has fewer items than its `restore` line states.
    pub(super) fn check(&self) -> Result<(), String> {
        let all = self
            .collections
            .iter()
            .map(|(name, it)| (name.as_str(), it));
        let mut all = all.chain([("kv", &self.keys)]);
        match all.find(|(_, (stated, counted))| counted < stated) {
            Some((name, (stated, counted))) => Err(format!(
                "only {counted} of the {stated} items of {}",
                escape::quoted(name.as_bytes())
            )),
            None => Ok(()),
        }
    }
}
