//! Finds the subscribed prefixes that a change concerns, without visiting the others.

use std::{collections::BTreeMap, iter, ops::Bound};

use bytes::Bytes;
use quorate_state::{
    Change,
    collections::{Event, concerns, event},
};

use crate::model::changes::overlaps;

/// The beginning of the key of a note, which describes a change beyond its key and value.
const NOTE: &[u8] = &[0xff];

/// Returns false if no change with `key` concerns any of the prefixes.
pub(super) fn may_concern<V>(prefixes: &BTreeMap<Bytes, V>, key: &[u8]) -> bool {
    key.starts_with(NOTE) || prefixes_of(prefixes, key).next().is_some()
}

/// Returns the changes for each of the prefixes that has any, in their order.
pub(super) fn route<V>(
    prefixes: &BTreeMap<Bytes, V>,
    changes: &[Change],
) -> BTreeMap<Bytes, Vec<Change>> {
    let (mut routed, mut found) = (BTreeMap::<_, Vec<_>>::new(), Vec::new());
    for (at, change) in changes.iter().enumerate() {
        found.extend(prefixes_of(prefixes, &change.key));
        if change.key.starts_with(NOTE) {
            let noted = of_note(prefixes, changes, at).into_iter();
            found.extend(noted.filter(|prefix| concerns(change, prefix)));
            found.sort_unstable();
            found.dedup();
        }
        for prefix in found.drain(..) {
            let theirs = routed.entry(prefix.clone()).or_default();
            theirs.push(change.clone());
        }
    }
    routed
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
pub(super) fn common_length(a: &[u8], b: &[u8]) -> usize {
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
    fn each_prefix_gets_the_keys_that_begin_with_it() {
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
            let prefixes = BTreeMap::from_iter(chosen.map(|at| (all[at].clone(), ())));
            let routed = route(&prefixes, &changes);
            for prefix in prefixes.keys() {
                let theirs = changes.iter().filter(|it| it.key.starts_with(prefix));
                assert!(theirs.eq(&routed[prefix]), "{prefix:?} of {prefixes:?}");
            }
        }
    }
}
