//! Binary search for a key in a node, which can start at the position of the node's last write.

use std::cmp::Ordering;

/// The position of the last write to a node.
///
/// Queues, counters and ascending ids write at or just after the previous position, where a search
/// ends after one or two comparisons. A hint is only used after such a write, so scattered keys do
/// not pay for it. A wrong hint never changes the result of a search.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Hint {
    at: u16,
    is_sequential: bool,
}

impl Hint {
    /// Records the position of a write.
    #[inline]
    pub(super) fn record(&mut self, at: usize) {
        self.is_sequential = at.wrapping_sub(self.at.into()) <= 1;
        self.at = at as u16;
    }

    /// Returns the position of the last write, if the next one is likely to be near it.
    #[inline]
    pub(super) fn get(self) -> Option<usize> {
        self.is_sequential.then_some(self.at.into())
    }
}

/// Searches `len` sorted keys, with the result of [`slice::binary_search`]. If `start` is given,
/// that position and its neighbour are compared first.
#[inline]
pub(super) fn search<'a>(
    len: usize,
    start: Option<usize>,
    key: &[u8],
    key_at: impl Fn(usize) -> &'a [u8],
) -> Result<usize, usize> {
    let (mut low, mut high) = (0, len);
    let (mut at, mut is_hinted) = match start {
        Some(start) => (start.min(len.saturating_sub(1)), true),
        None => (len / 2, false),
    };
    while low < high {
        let neighbour = match compare(key_at(at), key) {
            Ordering::Equal => return Ok(at),
            Ordering::Less => {
                low = at.wrapping_add(1);
                low
            }
            Ordering::Greater => {
                high = at;
                high.wrapping_sub(1)
            }
        };
        at = match std::mem::take(&mut is_hinted) {
            true => neighbour,
            false => low.wrapping_add(high) / 2,
        };
    }
    Err(low)
}

/// Compares as slices do, eight bytes at a time. For usual keys, a call to `memcmp` costs more than
/// the comparison.
#[inline(always)]
fn compare(a: &[u8], b: &[u8]) -> Ordering {
    let common = a.len().min(b.len());
    let (left, right) = (&a[..common], &b[..common]);
    let (Some(last_left), Some(last_right)) = (left.last_chunk(), right.last_chunk()) else {
        return a.iter().cmp(b);
    };
    let word = |bytes: &[u8; 8]| u64::from_be_bytes(*bytes);
    for (x, y) in left.as_chunks().0.iter().zip(right.as_chunks().0) {
        if x != y {
            return word(x).cmp(&word(y));
        }
    }
    // The last word overlaps bytes that are known to be equal.
    (word(last_left), a.len()).cmp(&(word(last_right), b.len()))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn keys_compare_as_slices_do(both in "[ab]{0,20}", a in "[\0a]{0,12}", b in "[\0a]{0,12}") {
            let (a, b) = (format!("{both}{a}"), format!("{both}{b}"));
            prop_assert_eq!(super::compare(a.as_bytes(), b.as_bytes()), a.cmp(&b));
        }

        #[test]
        fn no_hint_changes_the_result(
            keys in prop::collection::btree_set("[abc]{0,3}", 0..20),
            key in "[abc]{0,3}",
            start in prop::option::of(0_usize..24),
        ) {
            let keys = Vec::from_iter(keys);
            let found = super::search(keys.len(), start, key.as_bytes(), |at| keys[at].as_bytes());
            prop_assert_eq!(found, keys.binary_search(&key));
        }
    }
}
