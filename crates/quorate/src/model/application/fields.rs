//! Finds the fields that a type loses when it decodes a stored value.
//!
//! The value is decoded and encoded again, and the CBOR within both encodings is compared. A list
//! of the fields that serde has ignored would miss those in flattened structs and tagged enums.

use quorate_state::value::{decode_value, encode_value};
use serde::{Serialize, de::DeserializeOwned};

/// Returns the paths of the fields in `stored` that `V` does not keep. The empty path stands for a
/// whole value that does not decode. Costs one decoding and one encoding.
pub fn unknown_fields<V: Serialize + DeserializeOwned>(stored: &[u8]) -> Vec<String> {
    let Ok(value) = decode_value::<V>(stored) else {
        return vec![String::new()];
    };
    match encode_value(&value) {
        // Only `Cbor` stores the names of fields.
        #[cfg(feature = "cbor")]
        Ok(encoded) if encoded != stored => {
            let both = cbor::strings::<V>(stored).zip(cbor::strings::<V>(&encoded));
            let is_ignored = |text: &str| {
                let other = decode_value::<V>(&cbor::with_other_text(stored, text));
                let other = other.ok().and_then(|other| encode_value(&other).ok());
                // A type that only normalizes a text, as by trimming it, keeps the new one.
                other.is_some_and(|other| cbor::marks(&other) == cbor::marks(&encoded))
            };
            both.map_or_else(Vec::new, |(before, after)| {
                cbor::missing(&before, &after, &is_ignored)
            })
        }
        _ => Vec::new(),
    }
}

#[cfg(feature = "cbor")]
mod cbor {
    use std::collections::{BTreeMap, BTreeSet};

    use ciborium::Value;
    use postcard::de_flavors::{Flavor, Slice};
    use serde::de::DeserializeOwned;

    use crate::limits::DROPPED_FIELDS;

    /// Postcard's input, which notes the strings in a value. Each `Cbor` is one of them.
    struct Strings<'a> {
        input: Slice<'a>,
        taken: Vec<&'a [u8]>,
    }

    impl<'a> Flavor<'a> for Strings<'a> {
        type Remainder = Vec<&'a [u8]>;
        type Source = &'a [u8];

        fn pop(&mut self) -> postcard::Result<u8> {
            self.input.pop()
        }

        fn size_hint(&self) -> Option<usize> {
            self.input.size_hint()
        }

        fn try_take_n(&mut self, count: usize) -> postcard::Result<&'a [u8]> {
            let string = self.input.try_take_n(count)?;
            self.taken.push(string);
            Ok(string)
        }

        fn finalize(self) -> postcard::Result<Self::Remainder> {
            Ok(self.taken)
        }
    }

    pub(super) fn strings<V: DeserializeOwned>(bytes: &[u8]) -> Option<Vec<&[u8]>> {
        let mut input = postcard::Deserializer::from_flavor(Strings {
            input: Slice::new(bytes),
            taken: Vec::new(),
        });
        V::deserialize(&mut input).ok()?;
        input.finalize().ok()
    }

    /// Says whether the type takes any other text in place of this one.
    type IsIgnored<'a> = &'a dyn Fn(&str) -> bool;

    const MARK: u8 = b'?';

    /// Counts the bytes that [`with_other_text`] may have written.
    pub(super) fn marks(bytes: &[u8]) -> usize {
        bytes.iter().filter(|byte| **byte == MARK).count()
    }

    /// Returns `stored` with a text of equal length, which no variant has, in place of `text`.
    pub(super) fn with_other_text(stored: &[u8], text: &str) -> Vec<u8> {
        let (mut pattern, mut changed) = (Vec::new(), stored.to_vec());
        if ciborium::into_writer(text, &mut pattern).is_ok() {
            for (at, window) in stored.windows(pattern.len()).enumerate() {
                if window == pattern {
                    let end = at + pattern.len();
                    changed[end - text.len()..end].fill(MARK);
                }
            }
        }
        changed
    }

    /// Compares the strings that have changed. A hash map may have reordered the others.
    pub(super) fn missing(
        before: &[&[u8]],
        after: &[&[u8]],
        is_ignored: IsIgnored<'_>,
    ) -> Vec<String> {
        let changed = |strings: &[&[u8]], others: &[&[u8]]| {
            let others = BTreeSet::from_iter(others);
            let own = strings.iter().filter(|string| !others.contains(string));
            Vec::from_iter(own.map(|string| ciborium::from_reader::<Value, _>(*string).ok()))
        };
        let mut lost = Lost::default();
        let partners = changed(after, before);
        let changed = changed(before, after);
        if changed.len() != partners.len() {
            // Some string has become equal to another one, so only the positions tell.
            return missing_by_position(before, after, is_ignored);
        }
        for (old, new) in changed.into_iter().zip(partners) {
            if let (Some(old), Some(new)) = (old, new) {
                walk(&old, &new, "", &mut lost);
            }
        }
        let variants = lost.texts.into_iter().filter(|(_, text)| is_ignored(text));
        lost.paths
            .extend(variants.map(|(path, text)| join(&path, &text)));
        lost.paths.into_iter().collect()
    }

    /// What a value has lost in its decoding.
    #[derive(Default)]
    struct Lost {
        paths: BTreeSet<String>,
        /// The texts that have changed, after their paths. Such a text is an alias of a variant, or
        /// an unknown variant that `serde(other)` has taken.
        texts: BTreeSet<(String, String)>,
    }

    fn join(path: &str, name: &str) -> String {
        match path {
            "" => name.to_owned(),
            outer => format!("{outer}.{name}"),
        }
    }

    fn missing_by_position(
        before: &[&[u8]],
        after: &[&[u8]],
        is_ignored: IsIgnored<'_>,
    ) -> Vec<String> {
        let pairs = before.iter().zip(after);
        let paths = pairs.flat_map(|(old, new)| missing(&[old], &[new], is_ignored));
        BTreeSet::from_iter(paths).into_iter().collect()
    }

    fn walk(old: &Value, new: &Value, path: &str, lost: &mut Lost) {
        match (old, new) {
            (Value::Array(old), Value::Array(new)) => {
                for (old, new) in old.iter().zip(new) {
                    walk(old, new, path, lost);
                }
            }
            (Value::Map(old), Value::Map(new)) => {
                let [old, new] = [old, new].map(|entries| {
                    BTreeMap::from_iter(entries.iter().map(|(key, value)| (name(key), value)))
                });
                // A field with `serde(alias)` returns under another name.
                let added = new.iter().filter(|(name, _)| !old.contains_key(*name));
                let added = Vec::from_iter(added.map(|(_, value)| *value));
                for (name, value) in &old {
                    let path = join(path, name);
                    match new.get(name) {
                        Some(kept) => walk(value, kept, &path, lost),
                        None if value.is_null() || added.contains(value) => {}
                        None if lost.paths.len() < DROPPED_FIELDS => drop(lost.paths.insert(path)),
                        None => {}
                    }
                }
            }
            (Value::Text(old), Value::Text(new))
                if old != new && lost.texts.len() < DROPPED_FIELDS =>
            {
                lost.texts.insert((path.to_owned(), old.clone()));
            }
            _ => {}
        }
    }

    fn name(key: &Value) -> String {
        match key {
            Value::Text(name) => name.clone(),
            Value::Integer(number) => i128::from(*number).to_string(),
            other => serde_json::to_string(other).unwrap_or_default(),
        }
    }
}

#[cfg(test)]
#[cfg(feature = "cbor")]
mod tests {
    use std::collections::HashMap;

    use quorate_state::Cbor;
    use serde::Deserialize;
    use serde_json::{Value, json};

    use super::*;

    #[derive(Serialize, Deserialize)]
    struct Task {
        #[serde(alias = "name")]
        title: String,
        #[serde(default)]
        steps: Vec<Step>,
    }

    #[derive(Serialize, Deserialize)]
    #[serde(tag = "kind")]
    enum Step {
        Call { phone: String },
    }

    fn unknown(stored: Value) -> Vec<String> {
        unknown_fields::<Cbor<Task>>(&encode_value(&Cbor(stored)).unwrap())
    }

    #[test]
    fn a_field_is_found_at_any_depth() {
        assert_eq!(unknown(json!({"title": "a", "done": false})), ["done"]);
        assert_eq!(unknown(json!("no task")), [""]);
        let step = json!({"kind": "Call", "phone": "1", "hour": 9});
        assert_eq!(
            unknown(json!({"title": "a", "steps": [step]})),
            ["steps.hour"]
        );
    }

    #[test]
    fn a_default_an_alias_and_a_null_lose_nothing() {
        for stored in [
            json!({"title": "a"}),
            json!({"name": "a"}),
            json!({"title": "a", "due": null}),
        ] {
            assert_eq!(unknown(stored.clone()), [""; 0], "{stored}");
        }
    }

    #[test]
    fn a_variant_is_lost_in_a_catch_all_and_kept_by_an_alias() {
        #[derive(Serialize, Deserialize)]
        enum Lenient {
            Open,
            #[serde(other)]
            Other,
        }
        #[derive(Serialize, Deserialize)]
        enum Renamed {
            #[serde(alias = "Paused")]
            Waiting,
        }
        let stored = |state: &str| encode_value(&Cbor(json!({"state": state}))).unwrap();
        let lenient = unknown_fields::<Cbor<HashMap<String, Lenient>>>;
        assert_eq!(lenient(&stored("Paused")), ["state.Paused"]);
        assert_eq!(lenient(&stored("Open")), [""; 0]);
        let renamed = unknown_fields::<Cbor<HashMap<String, Renamed>>>;
        assert_eq!(renamed(&stored("Paused")), [""; 0]);
    }

    #[test]
    fn cbor_is_found_within_a_plain_value() {
        let task = |extra: bool| match extra {
            true => Cbor(json!({"title": "a", "steps": [], "due": 1})),
            false => Cbor(json!({"title": "a", "steps": []})),
        };
        let list = encode_value(&(7_u8, vec![task(false), task(true)])).unwrap();
        assert_eq!(unknown_fields::<(u8, Vec<Cbor<Task>>)>(&list), ["due"]);
        let plain = HashMap::<_, _>::from_iter((0..50).map(|key| (key.to_string(), key)));
        let plain = encode_value(&plain).unwrap();
        assert!(unknown_fields::<HashMap<String, i32>>(&plain).is_empty());
    }
}
