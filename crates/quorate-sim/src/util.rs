//! Utilities that know nothing of a simulation: random numbers, hashes, clocks and text forms.

pub(crate) mod clock;
pub(crate) mod duration_text;
pub(crate) mod hash;
pub(crate) mod hex;
pub(crate) mod panics;
pub(crate) mod rng;
pub(crate) mod text;
pub(crate) mod violation;
