//! Everything that differs by operating system. No other module names a system.
//!
//! Fsync and private files come from [`quorate::platform`].
//!
//! This module prints nothing. Where a system cannot keep a promise, the caller gets an error or
//! the text of a warning.

pub(crate) mod allocator;
pub mod directories;
pub(crate) mod memory;
pub mod permissions;
pub mod resources;
pub mod signals;
pub mod terminal;
