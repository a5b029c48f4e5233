//! The wall clock, randomness and disk space, from the system or from a simulated host.
//!
//! Code that runs in `quorate-testkit` takes these from here. Without the feature `sim`, each
//! function compiles to its system call. With the feature, only the threads that the kit starts
//! have a host, so cargo's feature unification cannot weaken a key.
//!
//! This crate has no stable API.

#![forbid(unsafe_code)]

#[doc(hidden)]
pub mod unstable;
