//! A sample of the recently changed keys, which estimates the size of a difference of states.
//!
//! A hash of the key decides whether a change is sampled, so a key that is written often still
//! counts once. The probability is proportional to the item's size (threshold sampling).
//! The estimate chooses how a peer catches up, and never affects a state.

use std::collections::BTreeMap;

use quorate_core::{Index, limits::PIECE, unstable::Difference};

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

/// The bytes that it takes to compare one item near a change: its fingerprint, and its share of
/// the outlines.
const COMPARISON_BYTES: u64 = 7;

/// The items that are compared for a lone change.
const COMPARED_ITEMS: u64 = 50;

#[derive(Clone, Debug, Default)]
pub(crate) struct ChangeSample {
    /// The latest change of each sampled key, by the key's hash.
    samples: BTreeMap<u64, Sample>,
    /// The index before the first recorded change. A restore or a restart loses the earlier ones.
    since: Option<Index>,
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
    /// The pieces of the value, if it has several.
    pieces: Vec<Piece>,
}

#[derive(Clone, Copy, Debug)]
struct Piece {
    hash: blake3::Hash,
    /// The index of the earliest write since which the piece is known to be the same.
    since: Index,
}

impl Sample {
    /// Returns the most bytes of the item that a peer with the state at `after` would fetch. A
    /// restore fetches a value up to the end of its last changed piece.
    fn fetched_size(&self, after: Index) -> u64 {
        let pieces = self.pieces.iter().rev();
        match pieces.take_while(|piece| piece.since <= after).count() {
            0 => self.size,
            unchanged => (self.pieces.len() - unchanged) as u64 * PIECE + ITEM_OVERHEAD,
        }
    }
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
            self.since.get_or_insert(index.previous());
            self.latest = index;
            if hash & (threshold - 1) < size {
                let bytes = size.max(threshold);
                let key = (key.len() <= KEY_BYTES).then(|| key.into());
                let large = (size > PIECE)
                    .then(|| changes.get(position).value)
                    .flatten();
                let pieces = self.compare_pieces(hash, &large.unwrap_or_default(), index);
                self.samples.insert(
                    hash,
                    Sample {
                        key,
                        size,
                        index,
                        bytes,
                        pieces,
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

    /// Returns the pieces of the `value` that the key with this hash has got at `index`.
    fn compare_pieces(&self, key_hash: u64, value: &[u8], index: Index) -> Vec<Piece> {
        let piece = |(number, bytes): (usize, &[u8])| {
            let hash = blake3::hash(bytes);
            let earlier = self.samples.get(&key_hash);
            let earlier = earlier.and_then(|sample| sample.pieces.get(number).copied());
            let same = earlier.filter(|piece| piece.hash == hash);
            same.unwrap_or(Piece { hash, since: index })
        };
        Vec::from_iter(value.chunks(PIECE as usize).enumerate().map(piece))
    }

    /// Estimates what a snapshot would send to a peer whose state is at `after`. Returns `None` if
    /// there was no change, which is always so for an opaque state. `locate` finds a key in the
    /// present state.
    pub(crate) fn difference(
        &self,
        after: Index,
        locate: impl Fn(&[u8]) -> Location,
    ) -> Option<Difference> {
        let since = self.since.filter(|_| self.latest > after)?;
        let (mut bytes, mut compared) = (0, Vec::new());
        for sample in self.samples.values().filter(|sample| sample.index > after) {
            let items = sample.bytes / sample.size * COMPARED_ITEMS;
            let Some(key) = &sample.key else {
                bytes += sample.bytes + items * COMPARISON_BYTES;
                continue;
            };
            // A later removal, of the key or of its range, is too small to replace the sample.
            let Location { ranks, value_bytes } = locate(key);
            let size = (key.len() + value_bytes) as u64 + ITEM_OVERHEAD;
            bytes += sample.bytes * size.min(sample.fetched_size(after)) / sample.size;
            compared.push((ranks.start, ranks.end.min(ranks.start + items)));
        }
        // Changes that are close to each other share their comparisons.
        compared.sort_unstable();
        let mut covered = 0;
        for (start, end) in compared {
            bytes += end.saturating_sub(start.max(covered)) * COMPARISON_BYTES;
            covered = covered.max(end);
        }
        Some(Difference {
            after: after.max(since),
            upto: self.latest,
            bytes,
        })
    }
}

/// The place of a key in a state.
pub(crate) struct Location {
    /// The ranks from the key to the end of the state.
    pub(crate) ranks: std::ops::Range<u64>,
    /// The size of the value, or 0 if the key is absent.
    pub(crate) value_bytes: usize,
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
            let bytes_after = |index, value_bytes| {
                let ranks = || 0..0;
                let locate = |_: &[u8]| Location {
                    ranks: ranks(),
                    value_bytes,
                };
                sample.difference(Index(index), locate).map(|it| it.bytes)
            };
            let estimate = bytes_after(14_000, size).unwrap();
            assert!(
                estimate.abs_diff(exact) < exact / 4,
                "{estimate} for {exact}"
            );
            assert!(sample.samples.len() <= SAMPLES);
            assert_eq!(bytes_after(20_000, size), None);
            let after_removal = bytes_after(14_000, 0).unwrap();
            assert!(after_removal < exact / 8, "{after_removal} for {exact}");
        }
    }

    #[test]
    fn a_large_value_counts_up_to_its_last_changed_piece() {
        const SIZE: usize = 4 * PIECE as usize;
        let (mut sample, mut value) = (ChangeSample::default(), vec![0; SIZE]);
        for (index, edited) in [(10, 0), (20, SIZE - 1), (30, SIZE / 2), (40, 7)] {
            value[edited] += 1;
            let change = Change {
                cursor: Cursor::new(Term(1), Index(index)),
                key: "key".into(),
                value: Some(value.clone().into()),
            };
            sample.record(&vec![change].into(), 0);
        }
        let locate = |_: &[u8]| Location {
            ranks: 0..0,
            value_bytes: SIZE,
        };
        for (after, pieces) in [(5, 4), (10, 4), (20, 3), (30, 1)] {
            let estimate = sample.difference(Index(after), locate).unwrap();
            assert_eq!(estimate.bytes / PIECE, pieces, "after {after}");
        }
    }

    #[test]
    fn scattered_changes_cost_a_search_and_unrecorded_ones_are_left_to_the_caller() {
        const ITEMS: u64 = 2_000_000;
        let estimate = |step: u64| {
            let mut sample = ChangeSample::default();
            for number in 0..50_000 {
                let change = Change {
                    cursor: Cursor::new(Term(1), Index(100 + number)),
                    key: (number * step).to_be_bytes().to_vec().into(),
                    value: Some(vec![0; 60].into()),
                };
                sample.record(&vec![change].into(), 0);
            }
            let locate = |key: &[u8]| Location {
                ranks: u64::from_be_bytes(key.try_into().unwrap())..ITEMS,
                value_bytes: 60,
            };
            sample.difference(Index(7), locate).unwrap()
        };
        let (adjacent, scattered) = (estimate(1), estimate(40));
        assert_eq!(adjacent.after, Index(99));
        assert!(
            (4_000_000..7_000_000).contains(&adjacent.bytes),
            "{adjacent:?}"
        );
        assert!(scattered.bytes > 2 * adjacent.bytes, "{scattered:?}");
    }
}
