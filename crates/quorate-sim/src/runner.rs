//! Runners: seeds, batches, shrinking, and the search for planted bugs.

pub(crate) mod canaries;
pub(crate) mod findings;
pub(crate) mod page;
pub(crate) mod run;
pub(crate) mod shrink;
pub(crate) mod simulation;
