//! Generators that draw a scenario from a seed.

mod access;
mod bandwidth;
pub(crate) mod families;
mod members;
mod placement;
pub(crate) mod planted;
pub(crate) mod split_bootstrap;
pub(crate) mod swarm;
mod tasks;
mod tokens;
