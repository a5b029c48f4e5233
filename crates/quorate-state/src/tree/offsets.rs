//! The offsets of the strings in a [`super::packed::Packed`] list, in the smallest form that fits.
//!
//! An eight-byte offset would be a large part of a small item. Strings of equal length need no
//! offsets, and most other lists are shorter than 64 KiB. The form is never hashed or sent.

use std::ops::Range;

use super::packed::{reserve, trim, with_room};

#[derive(Clone, Debug)]
pub(super) enum Offsets {
    /// `count` strings of `width` bytes each.
    Uniform {
        count: usize,
        width: usize,
    },
    Narrow(Ends<u16>),
    /// Boxed, because this form is rare and would make every node larger.
    Wide(Box<Ends<usize>>),
}

/// The end of each string. A string starts where the previous one ends.
#[derive(Debug)]
pub(super) struct Ends<T>(Vec<T>);

/// An integer type that holds offsets.
pub(super) trait Offset: Copy + Into<usize> {
    /// Keeps the low bits of `offset`, so that wrapping arithmetic gives the same result.
    fn truncated(offset: usize) -> Self;
}

impl Offset for u16 {
    fn truncated(offset: usize) -> Self {
        offset as Self
    }
}

impl Offset for usize {
    fn truncated(offset: usize) -> Self {
        offset
    }
}

const NARROW: usize = u16::MAX as usize;

impl Default for Offsets {
    fn default() -> Self {
        Self::Uniform { count: 0, width: 0 }
    }
}

impl Offsets {
    /// Returns the smallest form for strings of these lengths, without spare capacity.
    pub(super) fn of(lengths: impl Iterator<Item = usize> + Clone) -> Self {
        let width = lengths.clone().next().unwrap_or(0);
        let (mut count, mut total, mut is_uniform) = (0, 0, true);
        for length in lengths.clone() {
            count += 1;
            total += length;
            is_uniform &= length == width;
        }
        match total {
            _ if is_uniform => Self::Uniform { count, width },
            ..=NARROW => Self::Narrow(Ends::of(lengths, count)),
            _ => Self::Wide(Box::new(Ends::of(lengths, count))),
        }
    }

    #[inline]
    pub(super) fn len(&self) -> usize {
        match self {
            Self::Uniform { count, .. } => *count,
            Self::Narrow(ends) => ends.0.len(),
            Self::Wide(ends) => ends.0.len(),
        }
    }

    /// Returns where string `at` starts, or the total length if `at` is the number of strings.
    #[inline]
    pub(super) fn start(&self, at: usize) -> usize {
        match self {
            Self::Uniform { width, .. } => at * width,
            Self::Narrow(ends) => ends.start(at),
            Self::Wide(ends) => ends.start(at),
        }
    }

    #[inline]
    pub(super) fn span(&self, at: usize) -> Range<usize> {
        match self {
            Self::Uniform { width, .. } => at * width..(at + 1) * width,
            Self::Narrow(ends) => ends.span(at),
            Self::Wide(ends) => ends.span(at),
        }
    }

    pub(super) fn lengths(&self, range: Range<usize>) -> impl Iterator<Item = usize> + Clone {
        range.map(|at| self.span(at).len())
    }

    /// Replaces the strings in `range` by one string of length `new`, or by none.
    pub(super) fn splice(&mut self, range: Range<usize>, new: Option<usize>) {
        let len = self.len();
        let upper_bound = self.start(len) + new.unwrap_or(0);
        match self {
            Self::Uniform { count, width } if new.is_none_or(|new| new == *width) => {
                *count = *count - range.len() + usize::from(new.is_some());
            }
            Self::Narrow(ends) if upper_bound <= NARROW => ends.splice(range, new),
            // The margin keeps a list near the limit from changing its form at every write.
            Self::Wide(ends) if upper_bound > NARROW / 2 => ends.splice(range, new),
            _ => {
                let before = self.lengths(0..range.start);
                *self = Self::of(before.chain(new).chain(self.lengths(range.end..len)));
            }
        }
    }

    /// Returns the bytes that are allocated.
    pub(super) fn allocated(&self) -> usize {
        match self {
            Self::Uniform { .. } => 0,
            Self::Narrow(ends) => ends.0.capacity() * size_of::<u16>(),
            Self::Wide(ends) => size_of::<Ends<usize>>() + ends.0.capacity() * size_of::<usize>(),
        }
    }
}

impl<T: Offset> Ends<T> {
    fn of(lengths: impl Iterator<Item = usize>, count: usize) -> Self {
        let (mut ends, mut end) = (Vec::with_capacity(count), 0);
        ends.extend(lengths.map(|length| {
            end += length;
            T::truncated(end)
        }));
        Self(ends)
    }

    #[inline]
    pub(super) fn span(&self, at: usize) -> Range<usize> {
        self.start(at)..self.0[at].into()
    }

    #[inline]
    fn start(&self, at: usize) -> usize {
        at.checked_sub(1).map_or(0, |before| self.0[before].into())
    }

    fn splice(&mut self, range: Range<usize>, new: Option<usize>) {
        let end = self.start(range.start) + new.unwrap_or(0);
        // Wrapping arithmetic needs no overflow checks, so the loop is vectorized.
        let shift = end.wrapping_sub(self.start(range.end));
        for later in &mut self.0[range.end..] {
            *later = T::truncated(shift.wrapping_add((*later).into()));
        }
        match (new, range.len()) {
            (Some(_), 1) => self.0[range.start] = T::truncated(end),
            (Some(_), _) => {
                self.0.drain(range.clone());
                reserve(&mut self.0, 1);
                self.0.insert(range.start, T::truncated(end));
            }
            (None, _) => {
                self.0.drain(range);
                trim(&mut self.0);
            }
        }
    }
}

impl<T: Copy> Clone for Ends<T> {
    fn clone(&self) -> Self {
        Self(with_room(&self.0))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_smallest_form_is_chosen() {
        let allocated = |lengths: &[usize]| Offsets::of(lengths.iter().copied()).allocated();
        assert_eq!(allocated(&[]), 0);
        assert_eq!(allocated(&[NARROW; 3]), 0);
        assert_eq!(allocated(&[1, NARROW - 1]), 4);
        assert!(allocated(&[1, NARROW]) > 16);
    }

    fn length() -> impl Strategy<Value = usize> {
        prop_oneof![6 => Just(5), 2 => 0_usize..3, 1 => 32_765_usize..32_770]
    }

    proptest! {
        #[test]
        fn every_form_has_the_spans_of_a_plain_list(
            steps in prop::collection::vec(
                (
                    any::<prop::sample::Index>(),
                    0_usize..2,
                    prop::option::of(length()),
                ),
                0..40,
            )
        ) {
            let (mut offsets, mut model) = (Offsets::default(), Vec::new());
            for (at, removed, new) in steps {
                let at = at.index(model.len() + 1);
                let range = at..model.len().min(at + removed);
                offsets.splice(range.clone(), new);
                model.splice(range, new);
                prop_assert_eq!(&Vec::from_iter(offsets.lengths(0..offsets.len())), &model);
                prop_assert_eq!(offsets.start(model.len()), model.iter().sum::<usize>());
            }
        }
    }
}
