//! The effect of queued writes on the stored items of a map, a set or a counter.

use std::collections::BTreeMap;

use quorate_api::wire::CollectionItem;
use quorate_outbox::Entry;
use redb::ReadableTable as _;
use serde::de::DeserializeOwned;
use serde_json::{Value, value::to_raw_value};

use super::{
    follow::Follower,
    store::{Items, key_bytes},
};
use crate::{collections::Fields, error::Error};

/// An item or its absence, and whether that is the effect of a pending write.
pub(super) type Slot = (Option<CollectionItem>, bool);

/// The changes that hide stored items.
#[derive(Debug, Default)]
pub(super) struct Overlay {
    pub(super) keys: BTreeMap<Vec<u8>, Slot>,
    /// The removed prefixes, each with whether its removal is pending. They precede `keys`.
    removed: Vec<(Vec<u8>, bool)>,
}

impl Overlay {
    /// Returns the slot of a key if the overlay hides the stored item.
    pub(super) fn hides(&self, key: &[u8]) -> Option<Slot> {
        let removal = || self.removed.iter().find(|it| key.starts_with(&it.0));
        let slot = self.keys.get(key).cloned();
        slot.or_else(|| removal().map(|it| (None, it.1)))
    }

    pub(super) fn get(&self, of: &Follower, items: &Items, key: &[u8]) -> Result<Slot, Error> {
        if let Some(slot) = self.hides(key) {
            return Ok(slot);
        }
        let stored = items.get(key).map_err(|it| of.store.failure(it))?;
        let item = stored
            .map(|it| serde_json::from_slice(it.value()))
            .transpose();
        Ok((item.map_err(|it| of.store.failure(it))?, false))
    }

    /// Applies the branch of `write` that has run, or that runs if its conditions hold.
    pub(super) fn add(&mut self, of: &Follower, items: &Items, write: &Entry) -> Result<(), Error> {
        let branch = match &write.receipt {
            Some(receipt) if receipt.refusal.is_some() && receipt.detail.is_some() => "else",
            Some(receipt) if receipt.refusal.is_some() => return Ok(()),
            None if write.is_withdrawn => return Ok(()),
            _ => "then",
        };
        if !matches!(of.handle.kind, "map" | "set" | "counter") {
            return Ok(());
        }
        let lists = serde_json::from_slice::<BTreeMap<String, Vec<Fields>>>(&write.payload);
        for step in lists.unwrap_or_default().remove(branch).unwrap_or_default() {
            let is = |name, wanted: &str| field::<String>(&step, name).as_deref() == Some(wanted);
            if is("kind", of.handle.kind) && is("name", &of.handle.name) {
                self.apply(of, items, &step, write.receipt.is_none())?;
            }
        }
        Ok(())
    }

    fn apply(
        &mut self,
        of: &Follower,
        items: &Items,
        step: &Fields,
        pending: bool,
    ) -> Result<(), Error> {
        let mut item = CollectionItem {
            key: step.get("key").cloned(),
            key_base64: field(step, "key_base64"),
            value: step.get("value").cloned(),
            value_base64: field(step, "value_base64"),
            ..CollectionItem::default()
        };
        let key = key_bytes(item.key.as_deref(), item.key_base64.as_deref());
        // The group returns a value of `kv` as text if it can.
        let bytes = item
            .value_base64
            .as_deref()
            .map(|it| key_bytes(None, Some(it)));
        if let Some(Ok(text)) = bytes.map(String::from_utf8) {
            (item.value, item.value_base64) = (to_raw_value(&text).ok(), None);
        }
        let old = self.get(of, items, &key)?.0;
        let old_value = || serde_json::from_str::<Value>(old.as_ref()?.value.as_ref()?.get()).ok();
        let number = |number: Option<i64>| CollectionItem {
            value: number.and_then(|it| to_raw_value(&it).ok()),
            ..CollectionItem::default()
        };
        let new = match field::<String>(step, "op").unwrap_or_default().as_str() {
            "insert" | "set" => Some(item),
            "insert_if_absent" if old.is_none() => Some(item),
            "compare_exchange" if field(step, "expect") == old_value() => {
                (item.value.is_some() || item.value_base64.is_some()).then_some(item)
            }
            "remove" => None,
            "add" => {
                let bound = |name, default| field(step, name).unwrap_or(default);
                let sum = old_value().and_then(|it| it.as_i64()?.checked_add(bound("delta", 0)));
                match sum.filter(|it| (bound("min", *it)..=bound("max", *it)).contains(it)) {
                    None => return Ok(()),
                    sum => Some(number(sum)),
                }
            }
            "drop" if of.handle.kind == "counter" => Some(number(Some(0))),
            "remove_prefix" | "clear" | "drop" => {
                let prefix = field::<String>(step, "prefix")
                    .unwrap_or_default()
                    .into_bytes();
                self.keys.retain(|key, _| !key.starts_with(&prefix));
                self.removed.push((prefix, pending));
                return Ok(());
            }
            _ => return Ok(()),
        };
        if key.starts_with(of.prefix.as_deref().unwrap_or_default().as_bytes()) {
            self.keys.insert(key, (new, pending));
        }
        Ok(())
    }
}

fn field<T: DeserializeOwned>(step: &Fields, name: &str) -> Option<T> {
    serde_json::from_str(step.get(name)?.get()).ok()
}
