//! The bounds of a range of byte strings, for passing the range on to another system.

use super::range::KeyRange;

impl KeyRange<Vec<u8>> {
    /// Returns the inclusive lower bound and the exclusive upper bound. `None` is an open side.
    pub fn byte_bounds(&self) -> (Option<Vec<u8>>, Option<Vec<u8>>) {
        let bounds = self.bounds();
        let start = (!bounds.start.is_empty()).then(|| unescape(&bounds.start));
        (start, bounds.end.as_deref().map(unescape))
    }
}

/// A zero is stored as `0 255`. A bound can also end in a bare zero, which is not a valid key.
fn unescape(bound: &[u8]) -> Vec<u8> {
    let is_kept = |at: &usize| *at == 0 || bound[at - 1..=*at] != [0, u8::MAX];
    (0..bound.len())
        .filter(is_kept)
        .map(|at| bound[at])
        .collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn bytes() -> impl Strategy<Value = Vec<u8>> {
        prop::collection::vec(prop::sample::select(vec![0, 1, 254, 255]), 0..4)
    }

    proptest! {
        #[test]
        fn the_bounds_select_the_keys_of_the_range(limit in bytes(), key in bytes()) {
            let all = KeyRange::<Vec<u8>>::all;
            for range in [all().prefix(&limit), all().greater_than(&limit), all().at_most(&limit)] {
                let (start, end) = range.byte_bounds();
                let is_inside = start.is_none_or(|it| it <= key) && end.is_none_or(|it| key < it);
                prop_assert_eq!(is_inside, range.contains(&key));
            }
        }
    }
}
