//! Signals and child processes, as the commands use them.

pub(crate) mod supervisor;

pub(crate) use quorate_server::unstable::process::{init, signals};
