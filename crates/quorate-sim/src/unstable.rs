//! Items that only Quorate's other crates use. This module has no stable API.

pub use crate::runner::page::page_of;
use crate::util::rng::Rng;

/// Creates the generator for user `number` of `purpose`.
pub fn rng(seed: u64, purpose: &str, number: u64) -> Rng {
    Rng::new(seed, purpose, number)
}
