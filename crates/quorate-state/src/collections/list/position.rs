//! Positions: the keys of a list's values, with room for another key between any two.
//!
//! A position is a sequence of big-endian 64-bit digits, none of which ends it with zero. Pushes at
//! the ends, and runs of inserts that go in one direction, step through one digit. Only inserts
//! that keep halving one gap add a digit, once in about 32 inserts.

/// Bytes of a digit.
pub(super) const DIGIT: usize = 8;

const MIDDLE: u64 = 1 << 63;

/// The distance to a neighbor if the other side is open.
const STEP: u64 = 1 << 32;

/// Returns a position after `low` and before `high`, which is not a prefix of `high`. Every
/// extension of the result therefore lies between the two as well. `None` is an end of the list.
pub(super) fn between(low: Option<&[u8]>, high: Option<&[u8]>) -> Vec<u8> {
    let (mut low, mut high) = (digits(low), digits(high));
    let mut position = Vec::with_capacity(DIGIT);
    let mut below_high = false;
    loop {
        let (low, high) = (low.next(), high.next().filter(|_| !below_high));
        let free = match (low, high) {
            (None, None) => Some(MIDDLE),
            (Some(low), None) => Some(low + STEP.min((u64::MAX - low) / 2)),
            (None, Some(high)) => Some(high - STEP.min(high / 2)),
            (Some(low), Some(high)) => Some(low.midpoint(high)),
        };
        let free = free.filter(|digit| Some(*digit) != low && Some(*digit) != high);
        let digit = free.or(low).unwrap_or(0);
        position.extend_from_slice(&digit.to_be_bytes());
        if free.is_some() {
            return position;
        }
        below_high |= Some(digit) != high;
    }
}

/// Returns position `number` of `count` evenly spaced extensions of `base`.
pub(super) fn spread(base: &[u8], number: u64, count: u64) -> Vec<u8> {
    let digit = u64::MAX / (count + 1) * (number + 1);
    [base, &digit.to_be_bytes()].concat()
}

fn digits(position: Option<&[u8]>) -> impl Iterator<Item = u64> {
    let (digits, _) = position.unwrap_or_default().as_chunks::<DIGIT>();
    digits.iter().map(|digit| u64::from_be_bytes(*digit))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn position() -> impl Strategy<Value = Vec<u8>> {
        let digit = prop_oneof![0_u64..4, u64::MAX - 3..=u64::MAX, any::<u64>()];
        prop::collection::vec(digit, 1..4)
            .prop_filter("ends with zero", |digits| digits.last() != Some(&0))
            .prop_map(|digits| digits.into_iter().flat_map(u64::to_be_bytes).collect())
    }

    proptest! {
        #[test]
        fn a_new_position_and_its_extensions_lie_between(a in position(), b in position()) {
            prop_assume!(a != b);
            let (low, high) = (Some(&(&a).min(&b)[..]), Some(&(&a).max(&b)[..]));
            for (low, high) in [(low, high), (None, high), (low, None)] {
                let new = between(low, high);
                prop_assert!(!new.ends_with(&[0; DIGIT]));
                prop_assert!(low.is_none_or(|low| low < &new[..]));
                prop_assert!(high.is_none_or(|high| &spread(&new, 0, 1)[..] < high));
                prop_assert!(high.is_none_or(|high| !high.starts_with(&new)));
            }
        }
    }
}
