//! The formats that `quorate-http`, `quorate-client` and the `quorate` command share.
//!
//! This crate is an implementation detail. **It has no stable API:** any release may change any
//! item, so its dependents require exactly their own version. Depend on `quorate-client` or
//! `quorate-http` instead.

#![forbid(unsafe_code)]
#![allow(
    clippy::exhaustive_enums,
    clippy::exhaustive_structs,
    reason = "dependents require an exact version"
)]

#[doc(hidden)]
pub mod batch;
#[doc(hidden)]
pub mod connection_string;
#[doc(hidden)]
pub mod encoding;
#[doc(hidden)]
pub mod entry;
#[doc(hidden)]
pub mod escape;
#[doc(hidden)]
pub mod escaped_path;
#[doc(hidden)]
pub mod failure;
#[doc(hidden)]
pub mod limits;
#[doc(hidden)]
pub mod parse;
#[doc(hidden)]
pub mod pem;
#[doc(hidden)]
pub mod text;
#[doc(hidden)]
pub mod wire;
