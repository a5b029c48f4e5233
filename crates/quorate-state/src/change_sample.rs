//! A sample of the recently changed keys, which estimates the size of a difference of states.
//!
//! A hash of the key decides whether a change is sampled, so a key that is written often still
//! counts once. The probability is proportional to the item's size (threshold sampling).
//! The estimate chooses how a peer catches up, and never affects a state.

use std::collections::BTreeMap;

use quorate_core::Index;

use crate::PackedChanges;

/// The samples that a change of the whole state gives.
const SAMPLES_PER_STATE: u64 = 1_024;

/// The most samples. The newer half stands for more bytes than the state has.
const SAMPLES: usize = 4 * SAMPLES_PER_STATE as usize;

/// The fewest bytes per sample, so that a small group keeps few.
const LEAST_THRESHOLD: u64 = 16 << 10;

/// The longest key that a sample keeps.
const KEY_BYTES: usize = 256;

/// The bytes that a changed item costs beside its key and its value.
const ITEM_OVERHEAD: u64 = 32;

#[derive(Clone, Debug, Default)]
pub(crate) struct ChangeSample {
    /// The latest change of each sampled key, by the key's hash.
    samples: BTreeMap<u64, Sample>,
    /// The index of the latest change of any key.
    latest: Index,
}

#[derive(Clone, Debug)]
struct Sample {
    /// The key, unless it is too long to keep.
    key: Option<Box<[u8]>>,
    /// The size of the item as it was written.
    size: u64,
    index: Index,
    /// The bytes of all changes that this one stands for.
    bytes: u64,
}

impl ChangeSample {
    pub(crate) fn record(&mut self, changes: &PackedChanges, state_bytes: u64) {
        // A key that a threshold samples is then also sampled by each smaller one.
        let threshold = (state_bytes / SAMPLES_PER_STATE)
            .max(LEAST_THRESHOLD)
            .next_power_of_two();
        for position in 0..changes.len() {
            let index = changes.cursor(position).index;
            let size = changes.size(position) as u64 + ITEM_OVERHEAD;
            let key = changes.key(position);
            let hash = hash(key);
            self.latest = index;
            if hash & (threshold - 1) < size {
                let bytes = size.max(threshold);
                let key = (key.len() <= KEY_BYTES).then(|| key.into());
                self.samples.insert(
                    hash,
                    Sample {
                        key,
                        size,
                        index,
                        bytes,
                    },
                );
            }
        }
        if self.samples.len() > SAMPLES {
            let mut samples = Vec::from_iter(std::mem::take(&mut self.samples));
            samples.sort_by_key(|(_, sample)| sample.index);
            self.samples = samples.into_iter().rev().take(SAMPLES / 2).collect();
        }
    }

    /// Returns about how many bytes the items that changed after `after` have. Returns `None` if
    /// there was no change, which is always so for an opaque state. `value_bytes` returns the
    /// present size of a value, or 0 if its key is absent.
    pub(crate) fn bytes_after(
        &self,
        after: Index,
        value_bytes: impl Fn(&[u8]) -> usize,
    ) -> Option<u64> {
        // A later removal, of the key or of its range, is too small to replace the sample.
        let remaining = |sample: &Sample| {
            let size = sample.key.as_deref().map_or(sample.size, |key| {
                (key.len() + value_bytes(key)) as u64 + ITEM_OVERHEAD
            });
            sample.bytes * size.min(sample.size) / sample.size
        };
        let later = self.samples.values().filter(|sample| sample.index > after);
        (self.latest > after).then(|| later.map(remaining).sum())
    }
}

/// A multiplicative hash. Every write pays for it, and a collision only blurs an estimate.
fn hash(key: &[u8]) -> u64 {
    let mix = |value: u64| {
        let product = value.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        product ^ (product >> 32)
    };
    let word = |bytes: &[u8]| {
        bytes
            .iter()
            .fold(1, |word, byte| word << 8 | u64::from(*byte))
    };
    mix(key.chunks(7).fold(0, |hash, bytes| mix(hash ^ word(bytes))))
}

#[cfg(test)]
mod tests {
    use quorate_core::{Cursor, Term};

    use super::*;
    use crate::Change;

    #[test]
    fn the_estimate_follows_the_distinct_keys_and_the_sample_stays_small() {
        for (keys, size) in [(3, 20_000), (5_000, 500), (20_000, 500), (u64::MAX, 5_000)] {
            let mut sample = ChangeSample::default();
            let value = bytes::Bytes::from(vec![0; size]);
            for index in 1..=20_000 {
                let change = Change {
                    cursor: Cursor::new(Term(1), Index(index)),
                    key: format!("key{:05}", index % keys).into(),
                    value: Some(value.clone()),
                };
                sample.record(&vec![change].into(), 0);
            }
            let exact = keys.min(6_000) * (8 + size as u64 + ITEM_OVERHEAD);
            let estimate = sample.bytes_after(Index(14_000), |_| size).unwrap();
            assert!(
                estimate.abs_diff(exact) < exact / 4,
                "{estimate} for {exact}"
            );
            assert!(sample.samples.len() <= SAMPLES);
            assert_eq!(sample.bytes_after(Index(20_000), |_| size), None);
            let after_removal = sample.bytes_after(Index(14_000), |_| 0).unwrap();
            assert!(after_removal < exact / 8, "{after_removal} for {exact}");
        }
    }
}
