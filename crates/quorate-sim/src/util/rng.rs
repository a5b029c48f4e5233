//! The simulator's random numbers: each a pure function of (seed, purpose, number, counter).
//!
//! With a single generator, every draw would depend on all earlier ones. Removing one fault from a
//! failing run would then change the rest of the run, and shrinking would not work. So each purpose
//! (the frame delay between two peers, a disk's latency, the order of simultaneous events) has its
//! own RNG. An RNG's key comes from the core's [`Random`]. A draw only mixes the key with a
//! counter, because a run makes millions of draws, and a keyed hash for each would take a third of
//! its time.

use std::time::Duration;

use quorate_core::{PeerId, Purpose, Random};

/// A deterministic random number generator, derived from the seed and a purpose.
#[derive(Clone, Debug)]
pub struct Rng {
    key: u64,
    counter: u64,
}

/// Probabilities are given in parts per million.
pub(crate) const MILLION: u32 = 1_000_000;

impl Rng {
    /// Creates the generator for user `number` of `purpose`.
    pub(crate) fn new(seed: u64, purpose: &str, number: u64) -> Self {
        let mut hasher = blake3::Hasher::new_derive_key("quorate 2026 simulator dice");
        hasher
            .update(&number.to_le_bytes())
            .update(purpose.as_bytes());
        let name = PeerId(*hasher.finalize().as_bytes());
        Self {
            key: Random::new(seed, name).draw(Purpose::Run),
            counter: 0,
        }
    }

    /// Draws 64 bits.
    pub fn draw(&mut self) -> u64 {
        self.counter = self.counter.wrapping_add(1);
        // The finalizer of splitmix64 over a Weyl sequence that starts at the key.
        let mut word = self
            .key
            .wrapping_add(self.counter.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        word = (word ^ (word >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        word = (word ^ (word >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        word ^ (word >> 31)
    }

    /// Draws a number in `0..bound`. Returns 0 if `bound` is 0.
    pub fn below(&mut self, bound: u64) -> u64 {
        let draw = self.draw();
        ((u128::from(draw) * u128::from(bound)) >> 64) as u64
    }

    /// Draws an index below `len`.
    pub fn index(&mut self, len: usize) -> usize {
        self.below(len as u64) as usize
    }

    /// Draws a number in `low..=high`.
    pub fn between(&mut self, low: u64, high: u64) -> u64 {
        low + self.below(high.saturating_sub(low).saturating_add(1))
    }

    /// Draws a number in `low..=high` on a log scale, so that each power of two is equally likely.
    pub fn scaled(&mut self, low: u64, high: u64) -> u64 {
        if high <= low {
            return low;
        }
        let floor = low.max(1);
        // Counts the doublings without a division, because most of a run's draws come through here.
        let octaves = high.ilog2() - floor.ilog2();
        let octaves = octaves - u32::from(floor << octaves > high);
        let start = floor << self.below(u64::from(octaves) + 1);
        let drawn = self.between(start, high.min(start.saturating_mul(2)));
        if low == 0 && self.draw() & 15 == 0 {
            0
        } else {
            drawn
        }
    }

    /// Returns true with a probability of `parts` per million.
    pub fn chance(&mut self, parts: u32) -> bool {
        parts > 0 && self.below(u64::from(MILLION)) < u64::from(parts)
    }

    /// Returns true or false with equal probability.
    pub fn coin(&mut self) -> bool {
        self.draw() >> 63 == 1
    }

    /// Draws a duration from the range, on a log scale.
    pub fn span(&mut self, span: DurationRange) -> Duration {
        Duration::from_nanos(self.nanos(span))
    }

    /// Draws a number of nanoseconds of the span, on a log scale.
    pub(crate) fn nanos(&mut self, span: DurationRange) -> u64 {
        self.scaled(span.low, span.high)
    }

    /// Returns a closure that computes a [`Self::nanos`] draw only if it is called.
    ///
    /// Later draws are the same whether or not it is called.
    pub(crate) fn nanos_if_needed(&mut self, span: DurationRange) -> impl FnOnce() -> u64 + use<> {
        let mut rng = self.clone();
        if span.high > span.low {
            let draws = if span.low == 0 { 3 } else { 2 };
            self.counter = self.counter.wrapping_add(draws);
        }
        move || rng.nanos(span)
    }

    /// Puts `list` in a random order.
    pub fn shuffle<T>(&mut self, list: &mut [T]) {
        for at in (1..list.len()).rev() {
            let other = self.index(at + 1);
            list.swap(at, other);
        }
    }
}

/// A range of durations, both ends included.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct DurationRange {
    /// The lower bound, in nanoseconds.
    pub low: u64,
    /// The upper bound, in nanoseconds.
    pub high: u64,
}

impl DurationRange {
    /// Returns the range between two numbers of microseconds.
    pub const fn micros(low: u64, high: u64) -> Self {
        Self {
            low: low * 1_000,
            high: high * 1_000,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn draws_depend_on_seed_purpose_number_and_counter_alone() {
        let draws = |seed, purpose: &str, number| {
            let mut rng = Rng::new(seed, purpose, number);
            (0..4).map(|_| rng.draw()).collect::<Vec<_>>()
        };
        assert_eq!(draws(1, "a", 0), draws(1, "a", 0));
        assert_ne!(draws(1, "a", 0), draws(2, "a", 0));
        assert_ne!(draws(1, "a", 0), draws(1, "b", 0));
        assert_ne!(draws(1, "a", 0), draws(1, "a", 1));
    }

    #[test]
    fn draws_stay_in_their_range_and_reach_its_ends() {
        let mut rng = Rng::new(3, "range", 0);
        let mut seen = [false; 5];
        for _ in 0..200 {
            let drawn = rng.between(10, 14);
            seen[usize::try_from(drawn - 10).unwrap()] = true;
        }
        assert_eq!(seen, [true; 5]);
        assert_eq!(rng.below(0), 0);
        assert_eq!(rng.between(7, 7), 7);
    }

    #[test]
    fn octaves_are_counted_as_by_a_division() {
        let mut rng = Rng::new(3, "octaves", 0);
        for _ in 0..2_000 {
            let shift = rng.below(63);
            let low = (rng.draw() >> 1 >> shift).max(1);
            let high = low.saturating_add(rng.draw() >> rng.below(63));
            let mut other = rng.clone();
            let octaves = if high > low { (high / low).ilog2() } else { 0 };
            let drawn = rng.scaled(low, high);
            if high > low {
                let start = low << other.below(u64::from(octaves) + 1);
                assert_eq!(
                    drawn,
                    other.between(start, high.min(start.saturating_mul(2)))
                );
            }
        }
    }

    #[test]
    fn a_lazy_draw_advances_the_generator_like_an_eager_one() {
        let mut rng = Rng::new(3, "needed", 0);
        for span in [(0, 0), (0, 1), (0, 9), (1, 1), (1, 9), (5, 4), (5, 1_000)] {
            let (low, high) = span;
            let mut other = rng.clone();
            let late = rng.nanos_if_needed(DurationRange { low, high });
            assert_eq!(late(), other.nanos(DurationRange { low, high }));
            assert_eq!(rng.draw(), other.draw(), "after {span:?}");
        }
    }

    #[test]
    fn a_log_scale_gives_small_and_large_numbers_alike() {
        let mut rng = Rng::new(3, "scale", 0);
        let drawn: Vec<u64> = (0..2_000).map(|_| rng.scaled(10, 10_240)).collect();
        assert!(drawn.iter().all(|number| (10..=10_240).contains(number)));
        let small = drawn.iter().filter(|number| **number < 320).count();
        assert!(
            (700..1_300).contains(&small),
            "{small} of 2000 in the lower half"
        );
    }
}
