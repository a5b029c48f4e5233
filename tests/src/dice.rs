//! Reproducible randomness. Set `QUORATE_TEST_SEED` to the seed that a failed test printed.

use std::{
    hash::{BuildHasher as _, RandomState},
    time::Duration,
};

/// A seeded random number generator (SplitMix64).
#[derive(Clone, Debug)]
pub struct Dice {
    /// The seed to print if the test fails. `None` for a fixed or derived seed.
    seed: Option<u64>,
    state: u64,
}

impl Dice {
    /// Uses the seed in `QUORATE_TEST_SEED`, or else a new seed.
    pub fn from_env() -> Self {
        let set = std::env::var("QUORATE_TEST_SEED").ok();
        let seed = set.map_or_else(
            || RandomState::new().hash_one("seed") >> 32,
            |text| text.parse().unwrap(),
        );
        Self {
            seed: Some(seed),
            state: seed,
        }
    }

    /// Starts from a fixed seed.
    pub fn new(state: u64) -> Self {
        Self { seed: None, state }
    }

    /// Derives the seed from another generator.
    pub fn of(other: &mut Self) -> Self {
        Self::new(other.below(usize::MAX) as u64)
    }

    /// Returns a number below `end`, or 0 if `end` is 0.
    pub fn below(&mut self, end: usize) -> usize {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.state;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((z ^ (z >> 31)) % end.max(1) as u64) as usize
    }

    /// Returns a duration shorter than `end`.
    pub fn time(&mut self, end: Duration) -> Duration {
        Duration::from_millis(self.below(end.as_millis() as usize) as u64)
    }

    pub fn shuffle<T>(&mut self, things: &mut [T]) {
        for at in (1..things.len()).rev() {
            things.swap(at, self.below(at + 1));
        }
    }
}

impl Drop for Dice {
    fn drop(&mut self) {
        if let Some(seed) = self.seed.filter(|_| std::thread::panicking()) {
            eprintln!("--- replay with QUORATE_TEST_SEED={seed}");
        }
    }
}
