//! Everything that differs by operating system. No other module names a system.
//!
//! Fsync and private files come from [`quorate::platform`].
//!
//! This module prints nothing. Where a system cannot keep a promise, the caller gets an error or
//! the text of a warning.

pub(crate) mod files;
pub(crate) mod process;
pub(crate) mod supervisor;

pub(crate) use quorate_server::unstable::platform::{directories, resources, signals, terminal};

/// Whether the libraries may warn of a promise that this system cannot keep.
pub(crate) const HAS_WARNINGS: bool = !cfg!(target_os = "linux");
