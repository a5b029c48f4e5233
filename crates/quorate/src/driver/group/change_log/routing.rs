//! Finds the subscribed prefixes that a change concerns, without visiting the others.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter,
    ops::Bound,
};

use bytes::Bytes;
use quorate_state::{
    Change,
    collections::{Event, concerns, event},
};

use crate::{base::prefixes::Prefixes, model::changes::overlaps};

/// The beginning of the key of a note, which describes a change beyond its key and value.
const NOTE: &[u8] = &[0xff];

/// The subscribed sets of prefixes, under each of their prefixes.
#[derive(Debug, Default)]
pub(super) struct Routes(BTreeMap<Bytes, BTreeSet<Prefixes>>);

/// Some changes in their order, and the subscriptions that get exactly those.
pub(super) struct Delivery {
    pub(super) changes: Vec<Change>,
    pub(super) recipients: Vec<Prefixes>,
}

impl Routes {
    pub(super) fn insert(&mut self, prefixes: &Prefixes) {
        for prefix in prefixes.iter() {
            self.0
                .entry(prefix.clone())
                .or_default()
                .insert(prefixes.clone());
        }
    }

    pub(super) fn remove(&mut self, prefixes: &Prefixes) {
        for prefix in prefixes.iter() {
            if let Some(sets) = self.0.get_mut(prefix)
                && sets.remove(prefixes)
                && sets.is_empty()
            {
                self.0.remove(prefix);
            }
        }
    }

    /// Returns the bytes with which all prefixes begin.
    pub(super) fn common_prefix(&self) -> &[u8] {
        let ends = self.0.keys().next().zip(self.0.keys().next_back());
        ends.map_or(&[], |(first, last)| &first[..common_length(first, last)])
    }

    /// Returns false if no change with `key` concerns any of the prefixes.
    pub(super) fn may_concern(&self, key: &[u8]) -> bool {
        key.starts_with(NOTE) || prefixes_of(&self.0, key).next().is_some()
    }

    /// Returns the changes for each subscription that has any.
    pub(super) fn route<'a>(
        &self,
        changes: &'a [Change],
    ) -> impl Iterator<Item = Delivery> + use<'a> {
        let by_prefix = self.positions(changes);
        let mut matches = BTreeMap::<&Prefixes, Vec<usize>>::new();
        for (number, prefix) in by_prefix.keys().enumerate() {
            for prefixes in &self.0[*prefix] {
                matches.entry(prefixes).or_default().push(number);
            }
        }
        // Subscriptions that differ only in unchanged prefixes share one copy of the changes.
        let mut alike = BTreeMap::<Vec<usize>, Vec<Prefixes>>::new();
        for (prefixes, matched) in matches {
            alike.entry(matched).or_default().push(prefixes.clone());
        }
        let by_number = Vec::from_iter(by_prefix.into_values());
        alike.into_iter().map(move |(matched, recipients)| {
            let mut positions =
                Vec::from_iter(matched.iter().flat_map(|number| &by_number[*number]));
            positions.sort();
            // One note can concern several prefixes of a collection.
            positions.dedup();
            let changes = positions
                .into_iter()
                .map(|at| changes[*at].clone())
                .collect();
            Delivery {
                changes,
                recipients,
            }
        })
    }

    /// Returns the positions in `changes` for each prefix that has any.
    fn positions(&self, changes: &[Change]) -> BTreeMap<&Bytes, Vec<usize>> {
        let mut positions = BTreeMap::<_, Vec<_>>::new();
        let mut found = Vec::new();
        for (at, change) in changes.iter().enumerate() {
            found.extend(prefixes_of(&self.0, &change.key));
            if change.key.starts_with(NOTE) {
                let noted = of_note(&self.0, changes, at).into_iter();
                found.extend(noted.filter(|prefix| concerns(change, prefix)));
            }
            for prefix in found.drain(..) {
                positions.entry(prefix).or_default().push(at);
            }
        }
        positions
    }
}

impl<'a> FromIterator<&'a Prefixes> for Routes {
    fn from_iter<I: IntoIterator<Item = &'a Prefixes>>(sets: I) -> Self {
        let mut routes = Self::default();
        for prefixes in sets {
            routes.insert(prefixes);
        }
        routes
    }
}

/// Returns the prefixes for which the note `changes[at]` means something.
fn of_note<'a, V>(
    prefixes: &'a BTreeMap<Bytes, V>,
    changes: &[Change],
    at: usize,
) -> Vec<&'a Bytes> {
    let Some((.., event)) = event(changes, at) else {
        // A note without an event gives the cause of the removal that follows it.
        let next = changes.get(at + 1);
        let next = next.filter(|it| it.cursor == changes[at].cursor);
        return Vec::from_iter(next.iter().flat_map(|it| prefixes_of(prefixes, &it.key)));
    };
    let collection = &changes[at].key[NOTE.len()..];
    let inner = prefixes.range::<[u8], _>((Bound::Excluded(collection), Bound::Unbounded));
    let inner = inner.map(|(prefix, _)| prefix);
    let inner = inner.take_while(|prefix| prefix.starts_with(collection));
    let inner = inner.filter(|prefix| match &event {
        Event::RangeRemoved { range, .. } => overlaps(range, prefix),
        _ => true,
    });
    prefixes_of(prefixes, collection).chain(inner).collect()
}

/// Iterates over the prefixes of `key` in the map, longest first.
fn prefixes_of<'a, V>(
    prefixes: &'a BTreeMap<Bytes, V>,
    key: &[u8],
) -> impl Iterator<Item = &'a Bytes> {
    // Every remaining prefix is a prefix of `rest`, so it sorts at or before `rest`.
    let mut rest = Some(key);
    iter::from_fn(move || {
        loop {
            let before = (Bound::Unbounded, Bound::Included(rest?));
            let (candidate, _) = prefixes.range::<[u8], _>(before).next_back()?;
            let common = common_length(candidate, key);
            if common == candidate.len() {
                rest = common.checked_sub(1).map(|shorter| &key[..shorter]);
                return Some(candidate);
            }
            rest = Some(&key[..common]);
        }
    })
}

/// Returns the number of bytes with which both keys begin.
fn common_length(a: &[u8], b: &[u8]) -> usize {
    iter::zip(a, b).take_while(|(a, b)| a == b).count()
}

#[cfg(test)]
mod tests {
    use quorate_core::Cursor;

    use super::*;

    /// Returns every string of up to `length` of the bytes 0, 1 and 0xff.
    fn strings(length: u32) -> Vec<Bytes> {
        let string = |length, number: usize| {
            let byte = |at| [0, 1, 0xff][number / 3_usize.pow(at) % 3];
            Bytes::from_iter((0..length).map(byte))
        };
        let of_length = |length| (0..3_usize.pow(length)).map(move |it| string(length, it));
        (0..=length).flat_map(of_length).collect()
    }

    #[test]
    fn each_subscription_gets_the_keys_that_begin_with_its_prefixes() {
        let change = |key| Change {
            cursor: Cursor::ZERO,
            key,
            value: None,
        };
        let changes = Vec::from_iter(strings(4).into_iter().map(change));
        let all = strings(2);
        // The bits of `subset` select the subscribed prefixes.
        for subset in (0..1 << all.len()).step_by(7) {
            let chosen = (0..all.len()).filter(|at| subset >> at & 1 == 1);
            let chosen = Vec::from_iter(chosen.map(|at| all[at].clone()));
            let wanted = Vec::from_iter(chosen.chunks(1).chain(chosen.windows(3)));
            let sets = wanted.iter().map(|set| Prefixes::from_iter(set.to_vec()));
            let sets = Vec::from_iter(sets);
            let mut routes = Routes::from_iter(&sets);
            let deliveries = Vec::from_iter(routes.route(&changes));
            for (wanted, set) in iter::zip(wanted, &sets) {
                let is_wanted =
                    |change: &&Change| wanted.iter().any(|prefix| change.key.starts_with(prefix));
                let own = deliveries
                    .iter()
                    .filter(|delivery| delivery.recipients.contains(set));
                let delivered = own.flat_map(|delivery| &delivery.changes);
                assert!(
                    delivered.eq(changes.iter().filter(is_wanted)),
                    "{set:?} of {chosen:?}"
                );
                routes.remove(set);
            }
            assert!(routes.0.is_empty());
        }
    }
}
